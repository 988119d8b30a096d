//! Places where the store may split a batch that is too large for one record.
//!
//! A start, a stop, the end of a session or many wills at once can exceed one record of the write-ahead log.
//! Such work marks the places at which a restart could begin. An atomic step has none.
//!
//! Invariant: no row or settlement before a split point changes by what happens behind it.

use tidegate_model::storage::RowSpace;

use super::batch::OpenBatch;
use super::{Journal, OpIndex};

/// The least distance between two points at which the store may split a batch into separate writes, in bytes
/// of memory. It is a sixteenth of the smallest write-ahead log, which a record has to spare beside the largest
/// message.
const PART_BYTES_MIN: u64 = 64 << 10;

/// The latest point at which the store may split the current batch into separate writes, or else the batch's
/// start.
#[derive(Debug)]
pub(super) struct SplitPoints {
    /// The first operation after the split point.
    next: OpIndex,
    /// The value of [`OpenBatch::added`] at the split point.
    added: u64,
    part_bytes_min: u64,
}

impl Default for SplitPoints {
    fn default() -> Self {
        Self { next: OpIndex::default(), added: 0, part_bytes_min: PART_BYTES_MIN }
    }
}

impl SplitPoints {
    /// Records the batch's current end as the latest point at which the store may split it.
    pub(super) fn restart(&mut self, batch: &OpenBatch) {
        self.next = batch.end();
        self.added = batch.added();
    }

    /// Whether all split points of the batch lie before `op_index`.
    #[inline]
    pub(super) fn is_before(&self, op_index: OpIndex) -> bool {
        self.next <= op_index
    }
}

impl Journal {
    /// Replaces [`PART_BYTES_MIN`]. For simulations, whose batches and write-ahead logs are small.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn split_every(&mut self, bytes: u64) {
        self.split_points.part_bytes_min = bytes;
    }

    /// Deletes a row that nothing refers to. A crash may leave it, and the next start deletes it.
    pub(crate) fn delete_leftover(&mut self, space: RowSpace, key: Box<[u8]>) {
        self.split_point();
        self.delete(space, key);
    }

    /// Lets the store split the batch here, because the operations so far are consistent even if a crash
    /// loses the rest. Long work calls this between its steps, since one record of the store has a limited
    /// size.
    pub(crate) fn split_point(&mut self) {
        let part_bytes = self.batch.added() - self.split_points.added;
        if self.atomic.is_none() && part_bytes >= self.split_points.part_bytes_min {
            self.batch.push_split_point();
            self.split_points.restart(&self.batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::storage::Op;
    use tidegate_model::{Now, QueueId};

    use super::*;
    use crate::state::journal::BatchMarks;

    fn large() -> Journal {
        let mut journal = Journal::new(0, u64::MAX);
        journal.put(RowSpace::Will, [1].into(), vec![0; PART_BYTES_MIN as usize].into());
        journal
    }

    #[test]
    fn what_is_settled_behind_a_split_point_stays_behind_it() {
        let mut journal = large();
        let mut marks = BatchMarks::default();
        for seq in 1..=3 {
            journal.settle(&mut marks, QueueId(1), seq, 10);
            journal.split_point();
        }
        let ops = journal.take_batch(Now::default()).unwrap().ops;
        assert!(matches!(
            ops[1..],
            [Op::Settle { count: 1, .. }, Op::SplitPoint, Op::Settle { count: 2, .. }]
        ));
    }

    #[test]
    fn a_transaction_has_no_split_point() {
        let mut journal = large();
        let outer = journal.begin_atomic();
        journal.split_point();
        journal.end_atomic(outer);
        assert_eq!(journal.take_batch(Now::default()).unwrap().ops.len(), 1);
    }
}
