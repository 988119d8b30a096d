//! Chooses what to try, and when, while only deferred or quarantined messages are left to send.

use tidegate_model::Mono;

use super::state::SuspicionEvent;
use super::{DEFERRALS_MAX, RejectionTracker, STREAK_AT_END};
use crate::config::LinkConfig;
use crate::link::send_permission::SendPermission;
use crate::link::window::{Entry, Window};

/// The number of timed retries in a cycle, while only failing messages are left to send. Two retries of each
/// cycle may try later messages, and the others resend a failed one.
const RETRY_CYCLE: usize = DEFERRALS_MAX;
/// Which timed retry of each [`RETRY_CYCLE`] skips a window full of failing messages, to try those queued
/// behind.
const LOOK_AHEAD_TURN: usize = 2;
/// Which timed retry of each [`RETRY_CYCLE`] lets later messages overtake a failing one on the same topic.
const SAME_TOPIC_TURN: usize = 3;

impl RejectionTracker {
    /// Retries or gives up the messages that were suspended for repeated failures. Call it when nothing is in
    /// flight and nothing else can be sent. Returns when to look for a message to send again.
    ///
    /// A suspended message is *deferred* while the broker may be at fault, and *quarantined* once it has
    /// failed although a later one was accepted.
    #[inline]
    pub(crate) fn idle(&mut self, window: &mut Window, config: &LinkConfig, now: Mono) -> SendPermission {
        debug_assert!(
            window.in_flight() == 0,
            "suspended messages are retried only when nothing is in flight"
        );
        let accepted_in_a_row = std::mem::take(&mut self.accepted_in_a_row);
        if window.quarantined() == 0 && !self.has_deferred(window) {
            return SendPermission::OnEvent;
        }
        // Make dead letters of the quarantined messages if the broker has accepted all others. A short streak is
        // enough here, since a site with little traffic never sends many in a row.
        if accepted_in_a_row >= STREAK_AT_END && window.quarantined() > 0 && !self.is_congested(now) {
            self.apply_to_all(window, SuspicionEvent::ProvenAtFault);
            return SendPermission::Now;
        }
        self.next_try(window, config, now)
    }

    /// Chooses what to try when only messages that keep failing are left, and those behind them on their
    /// topics. The latter go first, and then retries follow with growing pauses. Returns when to look for a
    /// message to send again.
    #[inline(never)]
    fn next_try(&mut self, window: &mut Window, config: &LinkConfig, now: Mono) -> SendPermission {
        // Allow no overtaking at a congested broker, whose full queue would accept a later message out of order.
        let may_overtake = window.deferred() > 0 && !self.is_congested(now);
        // Let later messages overtake a deferred one on its topic, since only its payload may be at fault.
        if may_overtake && self.has_few_deferred(window) && window.release_topics() {
            return SendPermission::Now;
        }
        // Continue the look-ahead, which has skipped the failing messages to try those queued behind them.
        if self.look_ahead.is_active() || window.unsettled() == 0 {
            self.continue_look_ahead(window, now);
            return self.look_ahead.until().map_or(SendPermission::OnEvent, SendPermission::At);
        }
        let due = self.retry_due(config);
        if now < due {
            return SendPermission::At(due);
        }
        self.retries += 1;
        self.failed_at = now;
        self.retries_ahead = true;
        match self.retries as usize % RETRY_CYCLE {
            // Skip the whole window, since it may be full of bad messages while good ones are queued behind it.
            LOOK_AHEAD_TURN if may_overtake && self.may_hide_others(window, config) => {
                self.look_ahead.bypass_window(window, &mut self.actions, now);
            }
            // Let later messages overtake on the same topic, so that a run of bad ones cannot block it for ever.
            SAME_TOPIC_TURN if may_overtake && window.release_topics() => {}
            // Retry one suspended message, since the broker may only have been full.
            _ => self.retry_one(window),
        }
        SendPermission::Now
    }

    /// Whether few enough messages are suspended for repeated failures that later messages on their topics
    /// may be tried without a pause. Without this bound, a broker that accepts nothing would be sent the
    /// whole backlog, at several connections for each message.
    fn has_few_deferred(&self, window: &Window) -> bool {
        window.deferred() + self.look_ahead.suspended() <= DEFERRALS_MAX
    }

    /// Continues the search for an acceptable message further back in the queue: skips the window's messages,
    /// which have failed too, or ends the search if the local broker has delivered no more in time.
    fn continue_look_ahead(&mut self, window: &mut Window, now: Mono) {
        let Some(until) = self.look_ahead.until() else { return };
        if window.unsettled() > 0 {
            self.look_ahead.bypass_window(window, &mut self.actions, now);
        } else if until <= now {
            self.look_ahead.end(&mut self.actions);
        }
    }

    /// When a message that keeps failing is next retried. The pause doubles from `backoff_min` up to
    /// `backoff_max`.
    fn retry_due(&self, config: &LinkConfig) -> Mono {
        let pause = config.backoff_min_millis.saturating_mul(1 << self.retries.min(32));
        self.failed_at.plus_millis(pause.min(config.backoff_max_millis))
    }

    /// Whether the local broker may have more messages that do not fit into the window. A large message can
    /// wait behind a window that does not look full, so after one cycle of retries that is always assumed.
    fn may_hide_others(&self, window: &Window, config: &LinkConfig) -> bool {
        window.is_full(config) || self.retries as usize > RETRY_CYCLE
    }

    /// Lets one message be sent again that was suspended for repeated failures: the oldest in
    /// [`Deferred`](super::state::SuspicionState::Deferred), or else the one whose latest try is longest ago.
    pub(super) fn retry_one(&mut self, window: &mut Window) {
        let suspended = window.entries().filter(|(_, entry)| entry.state().is_suspended());
        let rank = |entry: &Entry| entry.state().is_in_quarantine().then(|| entry.sequence());
        if let Some((tag, _)) = suspended.min_by_key(|(_, entry)| rank(entry)) {
            self.apply(window, tag, SuspicionEvent::Retry);
        }
    }
}
