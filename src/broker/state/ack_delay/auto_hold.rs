//! `durability.hold = "auto"`: how long a publisher's acknowledgement is held.
//!
//! A *hold* delays the write of a message and its acknowledgement. That spares the card, and costs only a
//! publisher that is blocked by it. So each publisher has a *credit* of time. It earns [`CREDIT_PERCENT`] of
//! the pause before each of its messages, and pays for the time that it was silent while held. A message is
//! held for the credit, at most for [`AUTO_HOLD_MILLIS_MAX`]. A publisher therefore keeps more than three
//! quarters of its rate, whatever its window is.
//!
//! - A device that sends once a second earns a full hold for each message.
//! - A publisher that waits for each acknowledgement and sends on at once earns almost nothing.
//! - A publisher that sends on regardless is not blocked. Silence that is no longer than its own intervals
//!   during the hold is free.
//!
//! The last kind looks like the second if each acknowledgement comes before its next message. A *trial* tells
//! them apart: the acknowledgement of one message is delayed for a full hold, even if it could leave sooner. A
//! publisher that keeps sending gets full credit, without a write. Any other one pays for the trial, and gets one
//! ever more rarely. A trial fills a window of one, whose publisher may skip readings meanwhile. So a connection
//! that has never had two messages in flight gets only one trial.
//!
//! Consumers that are no slower than a commit need neither credit nor a trial: any publisher gets a
//! [short hold](super::short_hold) for them. An acknowledgement within that time costs no credit, since a
//! commit would have taken as long. Otherwise a steady stream would have no credit left when its consumer is
//! late once. Only a *tight loop* pays: a connection that has always waited for its acknowledgement, and sends
//! on at once. Its debt spares it the trials, each of which would stall it.
//!
//! Holds and trials end early, before they fill the [client's window](super::client_window).
//!
//! A few commits wear no card, so [`FreeCommits`] are made without a hold. A first try by hand is quick.
//! Nor is a lone publisher held on a [quiet site](super::quiet_site).
//!
//! A battery device connects for its readings, and stays awake until they are acknowledged. So the credit ends with
//! the connection. For [`WAKING_MILLIS`] from its first message, a connection earns none and gets no trial.

use std::time::Duration;

use tidegate_model::Mono;
use tidegate_model::limits::AUTO_HOLD_MILLIS_MAX;

use super::ConsumerSpeed;
use super::client_window::ClientWindow;
use super::short_hold::ShortHoldBackoff;
use crate::state::journal::{AckPolicy, CommitPoint};

const HOLD_MICROS_MAX: i64 = AUTO_HOLD_MILLIS_MAX as i64 * 1000;
/// Less credit earns no hold: it would gather few messages, and timers are too coarse for it.
const HOLD_MICROS_MIN: i64 = 5_000;
/// The most that a timer fires late. This counts as part of the hold.
const TIMER_SLACK_MICROS: u64 = 2_000;
/// The longest pause of a tight loop between an acknowledgement and its next message.
const TIGHT_LOOP_PAUSE_MICROS_MAX: u64 = 1_000;
/// The part of each pause that a publisher earns as credit.
const CREDIT_PERCENT: i64 = 30;
/// The most credit: a little more than one hold, so that one does not shorten the next.
const CREDIT_MICROS_MAX: i64 = HOLD_MICROS_MAX + 50_000;
/// A publisher passes a trial that blocks it for no longer than this.
const TRIAL_BLOCKED_MICROS_MAX: i64 = HOLD_MICROS_MAX / 5;
/// A connection that has published for no longer than this may be that of a battery device.
const WAKING_MILLIS: u64 = 1_000;
/// The time between two trials. Each trial that blocks the publisher multiplies it, up to the maximum.
const TRIAL_BACKOFF_MILLIS_MIN: u32 = 1_000;
const TRIAL_BACKOFF_MILLIS_MAX: u32 = 60_000;
const TRIAL_BACKOFF_FACTOR: u32 = 4;
/// The most free commits in a row.
const FREE_COMMITS_MAX: u64 = 20;
/// The time after which one more commit is free.
const FREE_COMMIT_MILLIS: u64 = 60_000;

/// One connection's credit, trial and window. Call [`on_publish`](Self::on_publish) for each of its messages
/// that is to be stored. For each acknowledgement that must wait, call [`on_wait`](Self::on_wait), and
/// [`on_ack`](Self::on_ack) when it leaves.
#[derive(Debug)]
pub struct HoldCredit {
    /// The credit. Negative after a trial that blocked the publisher.
    micros: i64,
    /// When the connection begins to earn credit.
    earns_from: Mono,
    /// The time of the publisher's last message or acknowledgement.
    last_event: Mono,
    /// The longest interval between the publisher's messages since the last acknowledgement. `None`: no
    /// message has come since.
    interval_micros: Option<u64>,
    /// When the latest hold ends. A longer wait is caused by the disk, and costs no credit.
    held_until: Mono,
    /// The end of the latest short hold that a message qualified for. Until then waiting costs no credit.
    free_until: Mono,
    /// Whether this connection has ever published while an acknowledgement was outstanding.
    has_sent_ahead: bool,
    /// Whether a trial has blocked this connection for a whole hold.
    has_failed_trial: bool,
    /// How quickly the consumers of the last message were expected to settle it.
    consumers: ConsumerSpeed,
    window: ClientWindow,
    misses: ShortHoldBackoff,
    /// The acknowledgement of the running trial, and those behind it. They wait even after a commit.
    in_trial: u32,
    trial: TrialState,
    trial_backoff_millis: u32,
    passed_last_trial: bool,
}

#[derive(Clone, Copy, Debug)]
enum TrialState {
    NotBefore(Mono),
    RunsUntil(Mono),
    /// The publisher gets only short holds, and no trial.
    Never,
}

impl HoldCredit {
    /// A publisher whose first message arrives `now`. It has no credit yet.
    pub fn new(now: Mono) -> Self {
        let earns_from = now.plus_millis(WAKING_MILLIS);
        Self {
            micros: 0,
            earns_from,
            last_event: now,
            interval_micros: None,
            held_until: Mono(0),
            free_until: Mono(0),
            has_sent_ahead: false,
            has_failed_trial: false,
            consumers: ConsumerSpeed::WithinHold,
            window: ClientWindow::default(),
            misses: ShortHoldBackoff::default(),
            in_trial: 0,
            trial: TrialState::NotBefore(earns_from),
            trial_backoff_millis: TRIAL_BACKOFF_MILLIS_MIN,
            passed_last_trial: false,
        }
    }

    /// A publisher that gets only short holds, because it is known to wait for each acknowledgement.
    pub fn only_short_holds() -> Self {
        Self { trial: TrialState::Never, ..Self::new(Mono(0)) }
    }

    /// The time since the publisher's last message or acknowledgement.
    #[inline]
    pub(super) fn silent_millis(&self, now: Mono) -> u64 {
        now.millis_since(self.last_event)
    }

    /// Decides how long a new message is held. `is_free` says whether the message may have a commit of its
    /// own, and is called only if it would otherwise be held.
    #[inline]
    pub(super) fn on_publish(
        &mut self,
        now: Mono,
        consumers: ConsumerSpeed,
        is_free: impl FnOnce() -> bool,
    ) -> AckPolicy {
        self.consumers = consumers;
        let short_hold = consumers.short_hold();
        let pause = now.0.saturating_sub(std::mem::replace(&mut self.last_event, now).0);
        self.interval_micros = Some(self.interval_micros.map_or(0, |longest| longest.max(pause)));
        let earned = if now < self.earns_from { 0 } else { signed(pause) * CREDIT_PERCENT / 100 };
        self.micros = (self.micros + earned).min(CREDIT_MICROS_MAX);

        self.has_sent_ahead |= !self.window.is_empty();
        let is_tight_loop = !self.has_sent_ahead && pause <= TIGHT_LOOP_PAUSE_MICROS_MAX;
        if let Some(hold) = short_hold
            && !is_tight_loop
        {
            self.free_until = now + hold;
        }

        let policy = match self.trial {
            // Hold the messages that follow during a trial too, so that a stream causes no commit.
            TrialState::RunsUntil(end) if now < end => AckPolicy::Held(after(now, HOLD_MICROS_MAX)),
            _ => match self.wanted_policy(now, short_hold) {
                wanted if wanted == AckPolicy::Sync || is_free() => AckPolicy::Sync,
                wanted => wanted,
            },
        };

        self.held_until = match policy {
            AckPolicy::Held(until) | AckPolicy::Short(until) | AckPolicy::Trial(until) => {
                Mono(until.0 + TIMER_SLACK_MICROS)
            }
            _ => Mono(0),
        };
        match policy {
            AckPolicy::Trial(end) => self.trial = TrialState::RunsUntil(end),
            AckPolicy::Short(until) => self.misses.on_hold(until, now),
            _ => {}
        }
        policy
    }

    /// The longest hold that the publisher can bear, or a trial to find out. No trial is running.
    #[inline]
    fn wanted_policy(&self, now: Mono, short_hold: Option<Duration>) -> AckPolicy {
        // Grant a hold only for enough credit. A device that pauses between its messages has earned it, and a
        // publisher that sends right after each PUBACK has not.
        let has_credit = self.micros >= HOLD_MICROS_MIN && !matches!(self.trial, TrialState::Never);
        let earned_until = has_credit.then(|| after(now, self.micros.min(HOLD_MICROS_MAX)));

        if let Some(hold) = short_hold {
            let short_until = self.misses.allow_hold(now).then(|| now + hold);
            if let Some(until) = short_until
                && short_until > earned_until
            {
                return AckPolicy::Short(until);
            }
        } else if self.is_trial_due(now) {
            return AckPolicy::Trial(after(now, HOLD_MICROS_MAX));
        }
        earned_until.map_or(AckPolicy::Sync, AckPolicy::Held)
    }

    /// Whether to start a trial. With less credit than a full hold, the publisher may wait for each
    /// acknowledgement, or be a fast stream that would not notice a hold. One that is in debt gets no trial.
    #[inline]
    fn is_trial_due(&self, now: Mono) -> bool {
        matches!(self.trial, TrialState::NotBefore(at) if at <= now)
            && (0..HOLD_MICROS_MAX).contains(&self.micros)
            && (self.has_sent_ahead || !self.has_failed_trial)
    }

    /// Counts an acknowledgement that begins to wait for the commit point `open`. Returns whether the
    /// hold, and any trial, must end to leave room in the window.
    #[inline]
    pub(crate) fn on_wait(&mut self, open: CommitPoint, now: Mono) -> bool {
        let is_in_trial = matches!(self.trial, TrialState::RunsUntil(end) if now < end);
        self.in_trial = if is_in_trial { self.in_trial + 1 } else { 0 };
        self.window.on_message(open, now);
        let must_end = now < self.held_until && self.window.needs_room(self.in_trial, self.consumers, now);
        if must_end {
            self.end_early(now);
        }
        must_end
    }

    /// Ends a hold during which the publisher has kept sending. A trial that ends so is too short to earn
    /// credit: the publisher may still wait after a few more messages. But the next may follow at once.
    fn end_early(&mut self, now: Mono) {
        self.held_until = Mono(0);
        if std::mem::take(&mut self.in_trial) > 0 {
            self.trial = TrialState::NotBefore(now);
            self.trial_backoff_millis = TRIAL_BACKOFF_MILLIS_MIN;
        }
    }

    /// Charges the time that the publisher may have been blocked by the acknowledgement that leaves now.
    #[inline]
    pub(crate) fn on_ack(&mut self, now: Mono) {
        // Count the publisher as blocked only from when its next message was due, by its own interval.
        let blocked_from = self.last_event.0 + self.interval_micros.take().unwrap_or(0);
        let blocked = signed(now.min(self.held_until).0.saturating_sub(blocked_from));
        if now > self.free_until {
            self.micros = (self.micros - blocked).max(-CREDIT_MICROS_MAX);
        }

        self.misses.on_ack(now);
        self.window.on_ack(now);
        if self.window.is_empty() {
            self.held_until = Mono(0);
        }
        self.last_event = now;
        if matches!(self.trial, TrialState::RunsUntil(end) if end <= now) {
            self.end_trial(blocked, now);
        }
    }

    /// Frees the place in the window of a PUBCOMP that has waited and leaves now.
    pub(crate) fn on_pubcomp(&mut self, now: Mono) {
        self.window.on_ack(now);
    }

    /// Evaluates a trial that blocked the publisher for `blocked_micros`, and schedules the next.
    fn end_trial(&mut self, blocked_micros: i64, now: Mono) {
        self.in_trial = 0;
        let has_passed = blocked_micros <= TRIAL_BLOCKED_MICROS_MAX;
        let had_passed = std::mem::replace(&mut self.passed_last_trial, has_passed);
        let wait_millis = if has_passed {
            // Grant full credit: the publisher is a stream that keeps sending without acknowledgements.
            self.micros = CREDIT_MICROS_MAX;
            self.trial_backoff_millis = TRIAL_BACKOFF_MILLIS_MIN;
            0
        } else if had_passed {
            // Forgive one failed trial after a passed one: a busy machine or network delays a message now and then.
            self.micros = self.micros.max(0);
            0
        } else if blocked_micros < HOLD_MICROS_MAX - TRIAL_BLOCKED_MICROS_MAX {
            // Repeat the trial soon: the publisher kept sending for only a part of it, which proves nothing.
            TRIAL_BACKOFF_MILLIS_MIN
        } else {
            // Back off: the publisher waits for each acknowledgement, so every trial stalls it for a whole hold.
            self.has_failed_trial = true;
            self.trial_backoff_millis =
                (self.trial_backoff_millis * TRIAL_BACKOFF_FACTOR).min(TRIAL_BACKOFF_MILLIS_MAX);
            self.trial_backoff_millis
        };
        self.trial = TrialState::NotBefore(now.plus_millis(wait_millis.into()));
    }
}

#[inline]
fn after(now: Mono, micros: i64) -> Mono {
    Mono(now.0 + micros.unsigned_abs())
}

/// A time in microseconds, cut to an hour so that sums of it cannot overflow.
#[inline]
fn signed(micros: u64) -> i64 {
    micros.min(3_600_000_000).cast_signed()
}

/// The commits that are made without a hold. One token bucket serves all publishers.
#[derive(Debug, Default)]
pub(super) struct FreeCommits {
    /// When the bucket is full again.
    full_at: Mono,
}

impl FreeCommits {
    pub(super) fn has_one(&self, now: Mono) -> bool {
        self.full_at <= now.plus_millis((FREE_COMMITS_MAX - 1) * FREE_COMMIT_MILLIS)
    }

    pub(super) fn take(&mut self, now: Mono) -> bool {
        let has_one = self.has_one(now);
        if has_one {
            self.full_at = self.full_at.max(now).plus_millis(FREE_COMMIT_MILLIS);
        }
        has_one
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Mono {
        Mono(millis * 1000)
    }

    /// A connection that earns credit at once, and whose first trial is due after a second.
    fn settled() -> HoldCredit {
        HoldCredit { earns_from: at(0), ..HoldCredit::new(at(0)) }
    }

    #[test]
    fn a_connection_is_not_held_in_its_first_second() {
        let mut credit = HoldCredit::new(at(5000));
        for millis in [5000, 5300, 5600, 5999] {
            assert_eq!(credit.on_publish(at(millis), ConsumerSpeed::WithinHold, || false), AckPolicy::Sync);
            credit.on_ack(at(millis));
        }
        assert_eq!(
            credit.on_publish(at(7000), ConsumerSpeed::WithinHold, || false),
            AckPolicy::Held(at(7250))
        );
    }

    #[test]
    fn twenty_commits_are_free_at_once_and_then_one_a_minute() {
        let mut free = FreeCommits::default();
        let mut taken = |millis| (0..100).filter(|_| free.take(at(millis))).count();
        assert_eq!([0, 59_000, 60_000, 240_000, 86_400_000].map(&mut taken), [20, 0, 1, 3, 20]);
    }

    #[test]
    fn a_publisher_is_held_for_a_part_of_its_pause_and_pays_only_until_its_acknowledgement() {
        let mut credit = settled();
        assert_eq!(credit.on_publish(at(0), ConsumerSpeed::WithinHold, || false), AckPolicy::Sync);
        credit.on_ack(at(5));
        assert_eq!(credit.on_publish(at(105), ConsumerSpeed::WithinHold, || false), AckPolicy::Held(at(135)));
        credit.on_ack(at(115));
        assert_eq!(credit.on_publish(at(115), ConsumerSpeed::WithinHold, || false), AckPolicy::Held(at(135)));
        credit.on_ack(at(140));
        assert_eq!(credit.on_publish(at(140), ConsumerSpeed::WithinHold, || false), AckPolicy::Sync);
        credit.on_ack(at(145));
        assert_eq!(
            credit.on_publish(at(5000), ConsumerSpeed::WithinHold, || false),
            AckPolicy::Held(at(5250))
        );
    }

    #[test]
    fn a_stream_that_one_probe_finds_silent_is_probed_again_at_once() {
        let mut credit = settled();
        credit.on_ack(at(900));
        assert_eq!(
            credit.on_publish(at(1000), ConsumerSpeed::WithinHold, || false),
            AckPolicy::Trial(at(1250))
        );
        for millis in [1100, 1200] {
            credit.on_publish(at(millis), ConsumerSpeed::WithinHold, || false);
        }
        credit.on_ack(at(1250));
        assert_eq!(
            credit.on_publish(at(1300), ConsumerSpeed::WithinHold, || false),
            AckPolicy::Held(at(1550))
        );
        credit.on_ack(at(1500));
        for millis in [1500, 1750] {
            assert_eq!(
                credit.on_publish(at(millis), ConsumerSpeed::WithinHold, || false),
                AckPolicy::Trial(at(millis + 250))
            );
            credit.on_ack(at(millis + 250));
        }
        assert_eq!(credit.on_publish(at(2000), ConsumerSpeed::WithinHold, || false), AckPolicy::Sync);
    }

    #[test]
    fn a_publisher_that_probes_block_is_probed_again_only_if_it_has_sent_ahead() {
        assert_eq!(seconds_of_probes(settled()), [1]);
        let has_sent_ahead = HoldCredit { has_sent_ahead: true, ..settled() };
        assert_eq!(seconds_of_probes(has_sent_ahead), [1, 5, 21, 81, 142]);
    }

    fn seconds_of_probes(mut credit: HoldCredit) -> Vec<u64> {
        let mut now = at(0);
        let mut probes = vec![];
        while now < at(200_000) {
            match credit.on_publish(now, ConsumerSpeed::WithinHold, || false) {
                AckPolicy::Trial(end) => probes.push(std::mem::replace(&mut now, end).as_millis() / 1000),
                AckPolicy::Held(until) => now = until,
                _ => {}
            }
            credit.on_ack(now);
            now = now.plus_millis(10);
        }
        probes
    }
}
