//! Notices a disk that hangs: Linux can wait for a write for ever, without an error.
//!
//! Time is counted in checks, not read from a clock, so a suspend or a stopped process adds only one
//! interval. Each commit starts the count anew, so a slow card does not add up. A hang is only reported:
//! a restart would wait for the same disk, and end the traffic that needs none.

use std::time::Duration;

use tidegate_model::storage::BatchId;

use super::Journal;

/// How often the driver must call [`Broker::check_hang`](crate::Broker::check_hang).
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A healthy commit can wait for a disk to spin up, or for a slow card to take the whole write-ahead log.
const HANGS_AFTER: Duration = Duration::from_secs(30);

/// Measures how long the store has owed one receipt.
#[derive(Debug, Default)]
pub(super) struct HangWatch {
    batch: Option<BatchId>,
    /// For how long the store was free to delay `batch`.
    lingered: Duration,
    /// For how long `batch` has been due since.
    waited: Duration,
}

/// The oldest batch for which the store owes a receipt.
#[derive(Clone, Copy, Debug)]
struct PendingCommit {
    batch: BatchId,
    /// Whether the store was told to write it at once. Otherwise it may linger.
    is_urgent: bool,
}

/// What one check finds.
#[derive(Clone, Copy, Debug)]
struct Check {
    pending: Option<PendingCommit>,
    /// `store.linger`.
    linger: Duration,
    /// A commit may then be waiting for room, which is another problem.
    is_disk_full: bool,
}

/// A change that the log tells, with the time that the commit has waited.
#[derive(Debug, PartialEq, Eq)]
pub enum HangChange {
    /// The commit has become overdue.
    Began(Duration),
    /// The disk has responded.
    Ended(Duration),
}

impl Journal {
    /// Counts one [`DISK_CHECK_INTERVAL`]. `linger` is `store.linger`.
    pub(crate) fn check_hang(&mut self, linger: Duration, is_disk_full: bool) -> Option<HangChange> {
        let batch = BatchId(self.durable.0 + 1);
        let is_urgent = batch <= self.urgent_through;
        let pending = (batch < self.open).then_some(PendingCommit { batch, is_urgent });
        self.hang.check(Check { pending, linger, is_disk_full })
    }

    pub(crate) fn hangs_for(&self) -> Option<Duration> {
        self.hang.hangs_for()
    }
}

impl HangWatch {
    fn check(&mut self, check: Check) -> Option<HangChange> {
        let before = self.hangs_for();
        let batch = check.pending.map(|pending| pending.batch);
        if batch != self.batch {
            *self = Self { batch, ..Self::default() };
            return before.map(HangChange::Ended);
        }
        let pending = check.pending?;
        if before.is_some() {
            self.waited += DISK_CHECK_INTERVAL;
            return None;
        }
        if check.is_disk_full {
            self.waited = Duration::ZERO;
        } else if !pending.is_urgent && self.lingered < check.linger {
            self.lingered += DISK_CHECK_INTERVAL;
        } else {
            self.waited += DISK_CHECK_INTERVAL;
        }
        self.hangs_for().map(HangChange::Began)
    }

    /// For how long the disk has not responded, if that counts as a hang.
    fn hangs_for(&self) -> Option<Duration> {
        (self.waited >= HANGS_AFTER).then_some(self.waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Check = Check { pending: None, linger: Duration::from_secs(60), is_disk_full: false };

    fn owing(batch: u64, is_urgent: bool) -> Check {
        Check { pending: Some(PendingCommit { batch: BatchId(batch), is_urgent }), ..IDLE }
    }

    /// Repeats a check, and returns each change with its second.
    fn repeat(watch: &mut HangWatch, check: Check, seconds: u64) -> Vec<(u64, HangChange)> {
        (0..seconds).filter_map(|second| Some((second, watch.check(check)?))).collect()
    }

    #[test]
    fn each_hang_is_told_once_after_30_seconds_and_ends_with_the_receipt() {
        let mut watch = HangWatch::default();
        for batch in 1..=2 {
            assert_eq!(repeat(&mut watch, owing(batch, true), 101), [(30, HangChange::Began(HANGS_AFTER))]);
            assert_eq!(watch.hangs_for(), Some(Duration::from_secs(100)));
            assert_eq!(repeat(&mut watch, IDLE, 100), [(0, HangChange::Ended(Duration::from_secs(100)))]);
            assert_eq!(watch.hangs_for(), None);
        }
    }

    #[test]
    fn a_slow_card_that_is_always_busy_does_not_hang() {
        let mut watch = HangWatch::default();
        for batch in 1..10 {
            assert_eq!(repeat(&mut watch, owing(batch, true), 29), []);
        }
    }

    #[test]
    fn the_time_for_which_a_batch_may_linger_does_not_count() {
        let mut watch = HangWatch::default();
        assert_eq!(repeat(&mut watch, owing(1, false), 50), []);
        assert_eq!(repeat(&mut watch, owing(1, true), 29), []);
        assert_eq!(repeat(&mut watch, owing(2, false), 100), [(90, HangChange::Began(HANGS_AFTER))]);
    }

    #[test]
    fn a_full_disk_neither_begins_a_hang_nor_ends_one() {
        let mut watch = HangWatch::default();
        let full = Check { is_disk_full: true, ..owing(1, true) };
        assert_eq!(repeat(&mut watch, full, 100), []);
        assert_eq!(repeat(&mut watch, owing(1, true), 30), [(29, HangChange::Began(HANGS_AFTER))]);
        assert_eq!(repeat(&mut watch, full, 100), []);
        assert!(watch.hangs_for().is_some());
    }
}
