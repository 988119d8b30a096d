//! Places where the store may part a batch that is too large for one record.
//!
//! Invariant: no operation before a split point grows by what happens behind it.

use tidegate_model::storage::{Op, Space};

use super::Journal;

/// Seams of a batch are at least so far apart, in bytes of memory. A small batch needs none.
pub(super) const PART_BYTES_MIN: usize = 64 << 10;

/// How large the batch was at a split point.
#[derive(Debug, Default)]
pub(super) struct SplitPoint {
    pub(super) ops: usize,
    memory: usize,
}

impl Journal {
    /// For simulations, whose batches are small: there is a split point wherever one may be.
    #[cfg(any(test, feature = "simulation"))]
    pub fn split_everywhere(&mut self) {
        self.part_bytes_min = 1;
    }

    /// Deletes a row that nothing refers to. A crash may leave it, and the next start deletes it.
    pub fn delete_leftover(&mut self, space: Space, key: Box<[u8]>) {
        self.split_point();
        self.delete(space, key);
    }

    /// Says that a restart could begin with what the batch holds so far. Work without a small bound calls
    /// this between its steps, because a record of the store has a bound.
    pub fn split_point(&mut self) {
        if self.whole.is_none() && self.memory >= self.last_split_point.memory + self.part_bytes_min {
            self.add(Op::SplitPoint, 0);
            // A batch of split points alone is not written.
            self.void += 1;
            self.last_split_point = SplitPoint { ops: self.ops.len(), memory: self.memory };
        }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::storage::QueueId;
    use tidegate_model::time::Now;

    use super::*;
    use crate::journal::Marks;

    fn large() -> Journal {
        let mut journal = Journal::new(0);
        journal.put(Space::Will, [1].into(), vec![0; PART_BYTES_MIN].into());
        journal
    }

    #[test]
    fn what_is_settled_behind_a_split_point_stays_behind_it() {
        let (mut journal, mut marks) = (large(), Marks::default());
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
        let outer = journal.begin_whole();
        journal.split_point();
        journal.end_whole(outer);
        assert_eq!(journal.take_batch(Now::default()).unwrap().ops.len(), 1);
    }
}
