//! The *short hold*: a hold for the time of one commit, for consumers that are no slower than the disk.
//!
//! A publisher that waits for each acknowledgement has no [credit](super::auto_hold), and neither has a device
//! that connects for one message. Each of their messages would cost a commit. But they would wait for that
//! commit anyway, so they lose nothing by waiting as long for their consumers.
//!
//! Two things could make that wrong, and each has its part:
//!
//! - The disk has become quicker than its estimate. [`CommitTime`] errs low, and times a commit again.
//! - The consumer acknowledges only after the publisher has been acknowledged, as in a program that is both.
//!   [`ShortHoldBackoff`] makes short holds ever rarer for a publisher whose holds run out.

use std::time::Duration;

use tidegate_model::Mono;

use crate::state::journal::CommitPoint;

/// The longest short hold, however slow the disk is.
const HOLD_MILLIS_MAX: u16 = 20;
/// Consumers this quick cost a publisher little, even if the disk has become quicker than its estimate.
const FREE_LAG_MILLIS_MAX: u16 = 2;
/// Once publishers have waited this long for slower consumers, a commit is timed again.
const WAITED_MILLIS_MAX: u16 = 250;
/// The longest backoff after a miss, in multiples of the time that the miss took. So misses cost a publisher
/// under 2 % of its time.
const BACKOFF_FACTOR_MAX: u32 = 63;

/// An estimate of the time of a commit. It times one urgent batch at a time, from its submission to its
/// receipt.
///
/// Nothing corrects the estimate while nothing is written. So it falls at once, and rises by only a
/// millisecond for each commit: a stall of the disk does not make slow consumers look quick.
#[derive(Debug, Default)]
pub(super) struct CommitTime {
    /// Rounded up, and at most [`HOLD_MILLIS_MAX`]. 0 until the first commit.
    millis: u16,
    /// The batch that is being timed, and when it was submitted.
    timed: Option<(CommitPoint, Mono)>,
    /// What publishers have waited for consumers since the last timed commit, beyond
    /// [`FREE_LAG_MILLIS_MAX`] for each message.
    waited_millis: u16,
}

impl CommitTime {
    /// Records that the store was told to write `batch` at once.
    pub(super) fn on_submit(&mut self, batch: CommitPoint, now: Mono) {
        self.timed.get_or_insert((batch, now));
    }

    /// Records a commit, after which `is_durable` says which batches are on disk.
    pub(super) fn on_receipt(&mut self, is_durable: impl FnOnce(CommitPoint) -> bool, now: Mono) {
        let Some((_, submitted)) = self.timed.take_if(|(batch, _)| is_durable(*batch)) else { return };

        let took_millis = now.0.saturating_sub(submitted.0).div_ceil(1000);
        let millis_max = HOLD_MILLIS_MAX.min(self.millis + 1);
        self.millis = took_millis.min(millis_max.into()) as u16;
        self.waited_millis = 0;
    }

    /// The short hold for a message whose consumers take `lag_millis`. `None`: they are slower than the disk,
    /// or the estimate is too old.
    #[inline]
    pub(super) fn short_hold(&mut self, lag_millis: u16) -> Option<Duration> {
        let is_current = self.millis > 0 && self.waited_millis <= WAITED_MILLIS_MAX;
        if lag_millis > self.millis || !is_current {
            return None;
        }

        self.waited_millis += lag_millis.saturating_sub(FREE_LAG_MILLIS_MAX);
        Some(Duration::from_millis(self.millis.into()))
    }
}

/// One publisher's backoff after *misses*: short holds that ran out, so that it waited for the disk as well.
///
/// The first miss is forgiven, since any consumer is late now and then.
#[derive(Debug, Default)]
pub(super) struct ShortHoldBackoff {
    /// The start and the end of the latest short hold, until an acknowledgement has left.
    running: Option<(Mono, Mono)>,
    /// The factor for the next miss: 0, 1, 3, 7 and so on.
    backoff_factor: u32,
    backoff_until: Mono,
}

impl ShortHoldBackoff {
    /// Whether the publisher may get a short hold.
    #[inline]
    pub(super) fn allow_hold(&self, now: Mono) -> bool {
        self.backoff_until <= now
    }

    /// Records a short hold that begins `now`.
    #[inline]
    pub(super) fn on_hold(&mut self, until: Mono, now: Mono) {
        self.running = Some((now, until));
    }

    /// Records an acknowledgement that leaves `now`.
    #[inline]
    pub(super) fn on_ack(&mut self, now: Mono) {
        let Some((start, end)) = self.running.take() else { return };
        if now <= end {
            self.backoff_factor = 0;
            return;
        }

        // Cap the measured time at three holds, so that a disk stall does not disable short holds for minutes.
        let took_micros = (now.0 - start.0).min(3 * (end.0 - start.0));
        self.backoff_until = Mono(now.0 + took_micros * u64::from(self.backoff_factor));
        self.backoff_factor = BACKOFF_FACTOR_MAX.min(2 * self.backoff_factor + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Mono {
        Mono(millis * 1000)
    }

    fn commit(time: &mut CommitTime, millis: u64) {
        time.on_submit(CommitPoint::PAST, at(0));
        time.on_receipt(|_| true, at(millis));
    }

    fn after_commits(millis: &[u64]) -> CommitTime {
        let mut time = CommitTime::default();
        for took in millis {
            commit(&mut time, *took);
        }
        time
    }

    fn hold_millis(time: &mut CommitTime, lag_millis: u16) -> Option<u128> {
        time.short_hold(lag_millis).map(|hold| hold.as_millis())
    }

    #[test]
    fn nobody_is_held_before_a_commit_has_been_timed() {
        assert_eq!(hold_millis(&mut CommitTime::default(), 0), None);
    }

    #[test]
    fn only_consumers_that_are_no_slower_than_a_commit_get_a_hold() {
        let mut time = after_commits(&[10; 12]);
        assert_eq!([0, 10, 11].map(|lag| hold_millis(&mut time, lag)), [Some(10), Some(10), None]);
    }

    #[test]
    fn a_stall_raises_the_estimate_by_one_millisecond() {
        assert_eq!(hold_millis(&mut after_commits(&[2, 2, 2, 5000]), 0), Some(3));
    }

    #[test]
    fn one_quick_commit_lowers_the_estimate_at_once() {
        let mut time = after_commits(&[100; 50]);
        assert_eq!(hold_millis(&mut time, 0), Some(20));
        commit(&mut time, 2);
        assert_eq!(hold_millis(&mut time, 0), Some(2));
    }

    #[test]
    fn the_receipt_of_an_earlier_batch_times_nothing() {
        let mut time = after_commits(&[10; 12]);
        time.on_submit(CommitPoint::PAST, at(0));
        time.on_receipt(|_| false, at(1));
        assert_eq!(hold_millis(&mut time, 0), Some(10));
    }

    #[test]
    fn waiting_for_slower_consumers_ages_the_estimate_until_the_next_commit() {
        let mut time = after_commits(&[20; 20]);
        let mut holds = |lag| (0..1000).filter(|_| time.short_hold(lag).is_some()).count();
        assert_eq!([holds(2), holds(12), holds(2)], [1000, 26, 0]);
        commit(&mut time, 20);
        assert_eq!(hold_millis(&mut time, 12), Some(20));
    }

    #[test]
    fn the_backoff_doubles_with_each_miss_in_a_row() {
        let mut misses = ShortHoldBackoff::default();
        let mut backoff_after = |took_millis| {
            misses.on_hold(at(5), at(0));
            misses.backoff_until = at(took_millis);
            misses.on_ack(at(took_millis));
            (0..).find(|millis| misses.allow_hold(at(took_millis + millis))).unwrap()
        };
        assert_eq!([10; 8].map(&mut backoff_after), [0, 10, 30, 70, 150, 310, 630, 630]);
        assert_eq!([5, 10, 60_000].map(&mut backoff_after), [0, 0, 15]);
    }
}
