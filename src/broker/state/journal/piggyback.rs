//! Rows that are worth no write of their own: they go with the next batch that somebody waits for, which is
//! written anyway.
//!
//! Bound: [`PIGGYBACK_ROWS_MAX`] rows; the newest value of each.

use tidegate_model::storage::{Op, RowSpace};

use super::Journal;

/// The most rows that wait to go along with a disk write that something else causes. Beyond that the oldest
/// is dropped.
const PIGGYBACK_ROWS_MAX: usize = 64;

impl Journal {
    /// Stores a row with the next disk write that somebody waits for, and causes no write itself. The row is
    /// lost if neither such a write nor a clean stop follows.
    pub(crate) fn put_with_next(&mut self, space: RowSpace, key: Box<[u8]>, value: Box<[u8]>) {
        let is_same = |op: &Op| matches!(op, Op::Put { space: other, key: known, .. } if *other == space && *known == key);
        self.piggyback_rows.retain(|op| !is_same(op));
        if self.piggyback_rows.len() >= PIGGYBACK_ROWS_MAX {
            self.piggyback_rows.remove(0);
        }
        self.piggyback_rows.push(Op::Put { space, key, value });
    }

    /// Sets operations that go in front of the next batch. They cause no commit by themselves.
    pub(crate) fn set_preamble(&mut self, ops: Vec<Op>) {
        self.preamble = ops;
    }

    #[cold]
    pub(super) fn take_preamble(&mut self, ops: &mut Vec<Op>) {
        ops.splice(..0, std::mem::take(&mut self.preamble));
    }

    /// Moves the rows of [`put_with_next`](Self::put_with_next) into the open batch.
    pub(crate) fn add_piggyback_rows(&mut self) {
        for op in self.piggyback_rows.drain(..) {
            let memory = if let Op::Put { key, value, .. } = &op { key.len() + value.len() } else { 0 };
            self.batch.push(op, memory);
        }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Now;

    use super::*;

    #[test]
    fn a_preamble_waits_for_the_next_batch_of_any_kind_and_comes_first() {
        let mut journal = Journal::new(0, u64::MAX);
        journal.set_preamble(vec![Op::Delete { space: RowSpace::Broker, key: [7].into() }]);
        assert!(journal.take_batch(Now::default()).is_none());
        journal.put(RowSpace::Broker, [1].into(), [0].into());
        assert!(matches!(
            journal.take_batch(Now::default()).unwrap().ops[..],
            [Op::Delete { .. }, Op::Put { .. }]
        ));
        assert!(journal.preamble.is_empty());
    }

    #[test]
    fn a_row_that_is_worth_no_write_goes_with_the_next_one() {
        let mut journal = Journal::new(0, u64::MAX);
        for value in [1, 2] {
            journal.put_with_next(RowSpace::Broker, [7].into(), [value].into());
        }
        assert!(journal.take_batch(Now::default()).is_none() && journal.memory() == 0);
        journal.put(RowSpace::Broker, [1].into(), [0].into());
        assert_eq!(journal.take_batch(Now::default()).unwrap().ops.len(), 1, "nobody waits for this one");
        journal.put(RowSpace::Broker, [1].into(), [1].into());
        journal.make_urgent();
        let batch = journal.take_batch(Now::default()).unwrap();
        let values = batch.ops.iter().map(|op| match op {
            Op::Put { value, .. } => value[0],
            other => panic!("{other:?}"),
        });
        assert_eq!(values.collect::<Vec<_>>(), [1, 2]);
        assert!(journal.piggyback_rows.is_empty(), "it goes once");
        for key in 0..100 {
            journal.put_with_next(RowSpace::Broker, [key].into(), [0].into());
        }
        assert_eq!(journal.piggyback_rows.len(), PIGGYBACK_ROWS_MAX);
    }
}
