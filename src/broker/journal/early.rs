//! Messages that are acknowledged before they are durable, for a bounded time: those of topics whose rule
//! says `relaxed`.
//!
//! The bound is kept from two sides. What was acknowledged goes to the disk after three quarters of its time,
//! whoever waits. And if the disk takes longer than the last quarter, nobody else is acknowledged early until
//! it has caught up. So a power cut or a kill takes at most what was acknowledged within that time.
//!
//! Nothing is owed for a message that its consumers have settled. So the time runs from the oldest one that
//! is left, and a steady flow that is settled in time causes no write, even if some of it is always in
//! flight.
//!
//! Bounds: one entry for each batch that is in flight to the disk, and one for each [`STRETCH_MILLIS`] of the
//! batch being built, which is held for at most [`RENEWED_MILLIS_MAX`] in this way.

use std::collections::VecDeque;

use tidegate_model::storage::{BatchId, Op};
use tidegate_model::time::{Mono, Now};

use super::{Journal, is_void};

/// Messages that come within this time share one debt, in milliseconds.
const STRETCH_MILLIS: u64 = 10;
/// After this time a batch is written although nothing in it is due, in milliseconds: the settlements in it
/// must not wait for ever.
const RENEWED_MILLIS_MAX: u64 = 60_000;

/// What is owed to publishers that were told early.
#[derive(Clone, Copy, Debug)]
struct Debt {
    /// The store must be told to write by then.
    write_by: Mono,
    /// All of it is to be durable by then.
    due: Mono,
}

impl Debt {
    fn and(self, other: Self) -> Self {
        Self { write_by: self.write_by.min(other.write_by), due: self.due.min(other.due) }
    }
}

/// Operations of the batch being built that share a debt: those behind the stretch before, up to the place
/// `end`.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    end: usize,
    began: Mono,
    debt: Debt,
}

/// Debts, of the batch being built and of those that the store has.
#[derive(Debug, Default)]
pub(super) struct Early {
    /// The sum of the debts of `stretches`.
    building: Option<Debt>,
    stretches: VecDeque<Stretch>,
    /// Where the first stretch begins, and when the batch got its first debt.
    start: Option<(usize, Mono)>,
    /// When batches that are not durable should be. Both numbers ascend: of two batches the later one says
    /// nothing new if it has more time.
    submitted: VecDeque<(BatchId, Mono)>,
    /// The store believes to have time for some of them. It has until then.
    lingers_until: Option<Mono>,
    /// Planted: nothing is ever overdue.
    #[cfg(any(test, feature = "simulation"))]
    trusts_disk: bool,
}

impl Early {
    /// Some of what was acknowledged should be durable and is not.
    fn is_overdue(&self, now: Mono) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if self.trusts_disk {
            return false;
        }
        let submitted = self.submitted.front().map(|(_, due)| *due);
        submitted.into_iter().chain(self.building.map(|debt| debt.due)).any(|due| due < now)
    }

    /// The batch being built, which has `end` operations, is due within this time.
    fn owe(&mut self, end: usize, within_millis: u16, now: Mono) {
        let millis = u64::from(within_millis);
        let debt = Debt { write_by: now.plus_millis(millis - millis / 4), due: now.plus_millis(millis) };
        self.building = Some(self.building.map_or(debt, |sum| sum.and(debt)));
        self.start.get_or_insert((0, now));
        match self.stretches.back_mut().filter(|last| now < last.began.plus_millis(STRETCH_MILLIS)) {
            Some(last) => (last.end, last.debt) = (end, last.debt.and(debt)),
            None => self.stretches.push_back(Stretch { end, began: now, debt }),
        }
    }

    /// The batch being built, which holds `ops`, may be due: the debts for its first operations end if those
    /// need no write any more.
    #[inline]
    pub(super) fn renew(&mut self, ops: &[Op], now: Mono) {
        if self.write_by().is_some_and(|by| by <= now) {
            self.forget_settled(ops, now);
        }
    }

    #[inline(never)]
    fn forget_settled(&mut self, ops: &[Op], now: Mono) {
        let is_recent = |(_, since): &&mut (usize, Mono)| now.millis_since(*since) < RENEWED_MILLIS_MAX;
        let Some((from, _)) = self.start.as_mut().filter(is_recent) else { return };
        // A settlement that a power cut takes only repeats a message. To write it would write what is in
        // flight, whose settlements follow.
        let can_wait = |op: &Op| is_void(op) || matches!(op, Op::Settle { .. });
        while let Some(first) = self.stretches.front()
            && ops.get(*from..first.end).is_some_and(|ops| ops.iter().all(can_wait))
        {
            *from = first.end;
            self.stretches.pop_front();
        }
        self.building = self.stretches.iter().map(|stretch| stretch.debt).reduce(Debt::and);
    }

    /// When the batch being built must be written for this reason.
    pub(super) fn write_by(&self) -> Option<Mono> {
        self.building.map(|debt| debt.write_by)
    }

    /// When the store must be told that it has no more time.
    pub(super) fn lingers_until(&self) -> Option<Mono> {
        self.lingers_until
    }

    /// Nothing is left of the batch being built.
    pub(super) fn forget_building(&mut self) {
        (self.building, self.start) = (None, None);
        self.stretches.clear();
    }

    /// The batch being built goes to the store, which writes everything at once if it is `urgent`.
    pub(super) fn submit(&mut self, batch: BatchId, urgent: bool) {
        let debt = self.building;
        self.forget_building();
        if urgent {
            self.lingers_until = None;
        } else if let Some(debt) = debt {
            self.lingers_until = Some(self.lingers_until.map_or(debt.write_by, |at| at.min(debt.write_by)));
        }
        if let Some(Debt { due, .. }) = debt {
            while self.submitted.back().is_some_and(|(_, other)| *other >= due) {
                self.submitted.pop_back();
            }
            self.submitted.push_back((batch, due));
        }
    }

    /// The store is told to write everything that it has.
    pub(super) fn hurry(&mut self) {
        self.lingers_until = None;
    }

    /// Everything up to `through` is durable.
    pub(super) fn release(&mut self, through: BatchId) {
        while self.submitted.front().is_some_and(|(batch, _)| *batch <= through) {
            self.submitted.pop_front();
        }
        if self.submitted.is_empty() {
            self.lingers_until = None;
        }
    }
}

impl Journal {
    /// For a test that must notice it: nobody looks whether what was acknowledged early is durable in time.
    #[cfg(any(test, feature = "simulation"))]
    pub fn trust_disk(&mut self) {
        self.early.trusts_disk = true;
    }

    /// A message of the batch being built may be acknowledged before it is durable. `false`: not now, because
    /// something that was acknowledged earlier should be durable and is not. Then everything is to be written
    /// at once.
    pub fn owe(&mut self, within_millis: u16, now: Mono) -> bool {
        self.early.owe(self.ops.len(), within_millis, now);
        let is_in_time = !self.early.is_overdue(now);
        if !is_in_time {
            self.make_urgent();
        }
        is_in_time
    }

    /// An acknowledgement that may leave early, and has waited for others of its connection, may leave now.
    pub(super) fn may_leave_early(&mut self, batch: BatchId, now: Now) -> bool {
        let is_in_time = !self.early.is_overdue(now.mono);
        if !is_in_time && batch == self.building {
            self.make_urgent();
        } else if !is_in_time {
            self.need(batch);
        }
        is_in_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_debt_that_is_not_durable_counts() {
        let mut early = Early::default();
        let at = Mono(0).plus_millis(0);
        early.owe(1, 1000, at);
        assert_eq!(early.write_by(), Some(at.plus_millis(750)));
        early.submit(BatchId(1), true);
        early.owe(1, 5000, at.plus_millis(100));
        early.submit(BatchId(2), true);
        assert!(!early.is_overdue(at.plus_millis(1000)) && early.is_overdue(at.plus_millis(1001)));
        early.release(BatchId(1));
        assert!(!early.is_overdue(at.plus_millis(5100)) && early.is_overdue(at.plus_millis(5101)));
        // One with less time comes behind it.
        early.owe(1, 1000, at.plus_millis(200));
        early.submit(BatchId(3), true);
        assert!(early.is_overdue(at.plus_millis(1201)) && early.submitted.len() == 1);
        early.release(BatchId(3));
        assert!(!early.is_overdue(Mono(u64::MAX)));
    }

    #[test]
    fn a_store_that_believes_to_have_time_is_told_in_time() {
        let mut early = Early::default();
        early.owe(1, 1000, Mono(0));
        early.submit(BatchId(1), false);
        early.owe(1, 2000, Mono(0));
        early.submit(BatchId(2), false);
        assert_eq!(early.lingers_until(), Some(Mono(0).plus_millis(750)));
        early.submit(BatchId(3), true);
        assert_eq!(early.lingers_until(), None);
    }
}
