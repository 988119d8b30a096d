//! Logs each change of the reason for which a link blocks messages, at `debug`. A reason can come and go
//! with each message, as with packs, so below `trace` its repeats are counted (`log_pace`).
//!
//! The reason is read from the link's parts after a turn; of several, the first in a list counts. So the
//! way of a message pays nothing for it, and the log cannot change what the link does.

use std::collections::BTreeMap;

use tidegate_model::{Mono, Priority};
use tracing::debug;
use tracing::level_filters::LevelFilter;

use super::Link;
use super::log_pace::LogRateLimiter;
use super::send_permission::SendPermission;

const LOG_TARGET: &str = "tidegate_bridge::holds";
const BUDGET: &str = "its data budget, which is spread over the month, cannot pay for the next one yet";

/// Remembers the present reason, and how often each one was logged.
#[derive(Debug, Default)]
pub(crate) struct BlockedReasonLog {
    reason: Option<&'static str>,
    /// Whether the last line says that messages are blocked.
    is_block_logged: bool,
    paces: BTreeMap<&'static str, LogRateLimiter>,
}

impl BlockedReasonLog {
    /// Call it when the link has sent all that it can.
    #[inline]
    pub(crate) fn follow(&mut self, link: &Link, now: Mono) {
        if LevelFilter::current() >= LevelFilter::DEBUG {
            self.log_change(link, now);
        } else if !self.paces.is_empty() {
            // Reset the state while debug logging is off, so that a reload that turns it on logs the current reason.
            *self = Self::default();
        }
    }

    #[cold]
    #[inline(never)]
    fn log_change(&mut self, link: &Link, now: Mono) {
        let reason = link.blocked_reason(now);
        if std::mem::replace(&mut self.reason, reason) == reason {
            return;
        }
        let bridge = link.config.name.as_str();
        let Some(reason) = reason else {
            if std::mem::take(&mut self.is_block_logged) {
                debug!(target: LOG_TARGET, bridge, "the bridge holds no message back any more");
            }
            return;
        };
        let pace = self.paces.entry(reason).or_default();
        pace.count_event();
        if LevelFilter::current() == LevelFilter::TRACE {
            pace.end_pause();
        }
        let Some(count) = pace.take_line(now) else { return };
        self.is_block_logged = true;
        let budget = if reason == BUDGET { link.budget.status() } else { None };
        debug!(
            target: LOG_TARGET,
            bridge,
            count,
            in_flight = link.window.in_flight(),
            budget_bytes = budget.map(|budget| budget.total_bytes()),
            available_bytes = budget.map(|budget| budget.saved_bytes),
            next_bytes = budget.and_then(|budget| Some(budget.held?.next_bytes)),
            "the bridge holds messages back: {reason}"
        );
    }
}

impl Link {
    /// Why the next queued message is not sent. `None`: the link has none, and has room for one.
    fn blocked_reason(&self, now: Mono) -> Option<&'static str> {
        let Self { window, rejections, .. } = self;
        let has_unsent = window.unsettled() > window.in_flight();
        let has_unpacked = self
            .packer
            .as_ref()
            .is_some_and(|packer| self.sendable_priorities().any(|priority| packer.waiting(priority).0 > 0));
        // Handle the case that no message waits in the link. With a full window, some may wait in the local queue.
        if !has_unsent && !has_unpacked && !window.is_at_flight_limit() {
            let has_low_pack = self.packer.as_ref().is_some_and(|packer| packer.waiting(Priority::Low).0 > 0);
            let for_price =
                (window.has_held() || has_low_pack).then_some("low priority waits for an unmetered link");
            return self.clock_wait.is_buffering().then_some("the clock may not be set").or(for_price);
        }
        let blocks = |permission| permission != SendPermission::Now;
        let budget_hold = self.budget.status().and_then(|budget| budget.held);
        let follows_subscribe = window
            .selected()
            .is_some_and(|next| blocks(self.subscribe_first.send_permission(next.message())));
        let is_retrying = rejections.is_isolating(window)
            || rejections.has_deferred(window)
            || blocks(rejections.pause_permission(now));
        let is_unrouted = self.subscribers.blocks_until().is_some();
        let reasons = [
            (!self.connector.is_up(), "it is not connected"),
            (blocks(self.connector.send_permission()), "it is stopping"),
            (blocks(self.rate_limit.send_permission(now)), "rate_max or bytes_per_second_max is reached"),
            (self.inbound.wants_resend() || self.connector.wants_to_leave(), "it is about to reconnect"),
            (is_unrouted, "those tried so far had no subscriber at the central broker"),
            (budget_hold.is_some_and(|hold| hold.next_bytes > 0), BUDGET),
            (self.subscribers.is_waiting(), "it tests whether the central broker has a subscriber"),
            (follows_subscribe, "an earlier subscription must reach the central broker first"),
            (is_retrying, "it retries messages that were rejected or interrupted"),
            (self.rate_discovery.limit().is_some(), "the central broker accepts no higher rate"),
            (!has_unsent && has_unpacked, "the next pack is not due, or earlier packs are not confirmed"),
            (window.in_flight() > 0, "the central broker has yet to acknowledge those in flight"),
            (self.outbox.is_syncing() || self.outbox.awaits_jobs(), "it waits for the disk"),
        ];
        let first = reasons.into_iter().find(|(applies, _)| *applies);
        Some(first.map_or("the uplink has yet to take earlier bytes", |(_, reason)| reason))
    }
}
