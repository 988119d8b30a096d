//! Messages that are acknowledged before they are durable, for a bounded time: those of `relaxed` topics. A
//! QoS 0 message that a bridge keeps is written as early, but nothing is promised for it.
//!
//! The bound is kept from two sides. Such a message goes to the store after three quarters of its time,
//! unless it is cancelled. If the disk takes longer than the last quarter, nobody else is acknowledged early
//! until it has caught up. So a power cut or a kill takes at most what was acknowledged within that time.
//!
//! Bound: one entry for each batch that is on its way to the disk.

use std::collections::VecDeque;

use tidegate_model::Mono;
use tidegate_model::storage::BatchId;

use super::holds::WriteDeadline;
use super::{Journal, OpIndex};

/// When the submitted batches are promised to be durable.
#[derive(Debug, Default)]
pub(super) struct RelaxedDeadlines {
    /// Batches with their promised times. Both ascend: a batch needs no entry if a later one is due sooner.
    submitted: VecDeque<(BatchId, Mono)>,
    /// The time of the latest promise, in milliseconds.
    pub(super) within_millis: u16,
    /// A fault that a test injects: messages are acknowledged before their write even while the disk is
    /// behind.
    #[cfg(any(test, feature = "simulation"))]
    trusts_disk: bool,
}

impl RelaxedDeadlines {
    /// Records the time by which a batch that goes to the store is promised to be durable, if there is one.
    pub(super) fn submit(&mut self, batch: BatchId, durable_by: Option<Mono>) {
        let Some(by) = durable_by else { return };
        debug_assert!(
            self.submitted.back().is_none_or(|(last, _)| *last < batch),
            "batches are submitted in order"
        );
        while self.submitted.back().is_some_and(|(_, other)| *other >= by) {
            self.submitted.pop_back();
        }
        self.submitted.push_back((batch, by));
    }

    /// Forgets the promises of the batches up to `through`, which are durable.
    pub(super) fn release(&mut self, through: BatchId) {
        while self.submitted.front().is_some_and(|(batch, _)| *batch <= through) {
            self.submitted.pop_front();
        }
    }

    fn is_overdue(&self, now: Mono) -> bool {
        self.submitted.front().is_some_and(|(_, by)| *by < now)
    }
}

impl Journal {
    /// Plants a fault for a test that must notice it: early acknowledgements go on while the disk stalls.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn trust_disk(&mut self) {
        self.relaxed.trusts_disk = true;
    }

    /// Promises that the open batch is durable within `within_millis`, unless the operation at `op_index` is
    /// cancelled. Returns whether the publisher may be acknowledged now. If not, the batch is written at
    /// once.
    pub(crate) fn write_within(&mut self, op_index: Option<OpIndex>, within_millis: u16, now: Mono) -> bool {
        let write_by = write_time(within_millis, now);
        let durable_by = Some(now.plus_millis(within_millis.into()));
        self.holds.add(WriteDeadline { write_by, op_index, durable_by });
        self.relaxed.within_millis = within_millis;
        self.may_ack_early(self.open, now)
    }

    /// As [`write_within`](Self::write_within) without the promise, for a kept QoS 0 message. Its publisher
    /// goes on in a stall, so withholding the acknowledgements of others would not bound its loss.
    pub(crate) fn write_unacknowledged(&mut self, op_index: Option<OpIndex>, within_millis: u16, now: Mono) {
        let write_by = write_time(within_millis, now);
        self.holds.add(WriteDeadline { write_by, op_index, durable_by: None });
    }

    /// Whether all that is promised to be durable by now is so. If not, the open batch is written at once.
    pub(crate) fn keeps_up(&mut self, now: Mono) -> bool {
        self.may_ack_early(self.open, now)
    }

    /// Whether a `relaxed` message of `batch` may be acknowledged now. If not, that batch is written at once.
    pub(super) fn may_ack_early(&mut self, batch: BatchId, now: Mono) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if self.relaxed.trusts_disk {
            return true;
        }
        // Stop acknowledging early while a promised write is overdue: each ack would add to what a power cut loses.
        let is_overdue = self.relaxed.is_overdue(now) || self.holds.is_overdue(&self.batch, now);
        if is_overdue {
            self.need(batch);
        }
        !is_overdue
    }
}

/// When a message goes to the store. The last quarter of its time is left for the disk.
#[inline]
pub(crate) fn write_time(within_millis: u16, now: Mono) -> Mono {
    let millis = u64::from(within_millis);
    now.plus_millis(millis - millis / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_promise_that_is_not_kept_yet_counts() {
        let mut relaxed = RelaxedDeadlines::default();
        let at = |millis| Mono(0).plus_millis(millis);
        relaxed.submit(BatchId(1), Some(at(1000)));
        relaxed.submit(BatchId(2), Some(at(5100)));
        assert!(!relaxed.is_overdue(at(1000)) && relaxed.is_overdue(at(1001)));
        relaxed.release(BatchId(1));
        assert!(!relaxed.is_overdue(at(5100)) && relaxed.is_overdue(at(5101)));
        // One with less time comes behind it.
        relaxed.submit(BatchId(3), Some(at(1200)));
        assert!(relaxed.is_overdue(at(1201)) && relaxed.submitted.len() == 1);
        relaxed.release(BatchId(3));
        assert!(!relaxed.is_overdue(Mono(u64::MAX)));
    }
}
