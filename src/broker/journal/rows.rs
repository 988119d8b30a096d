//! Rows that nobody needs any more before they are written.

use tidegate_model::storage::{BatchId, Op, Space};

use super::Journal;

/// Where a row stands in the batch that it was put into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowPlace(BatchId, u32);

impl Journal {
    /// As [`put`](Self::put), for a row that may be [taken back](Self::take_back).
    pub fn put_for_now(&mut self, space: Space, key: Box<[u8]>, value: Box<[u8]>) -> Option<RowPlace> {
        let place = u32::try_from(self.ops.len()).ok()?;
        self.put(space, key, value);
        Some(RowPlace(self.building, place))
    }

    /// Takes the row out of the batch being built. `false`: it has left already or stands before a split
    /// point, and has to be deleted.
    pub fn take_back(&mut self, RowPlace(batch, place): RowPlace) -> bool {
        let is_behind_split_point = place as usize >= self.last_split_point.ops;
        let op = self.ops.get_mut(place as usize).filter(|_| batch == self.building && is_behind_split_point);
        let Some(Op::Put { key, value, .. }) = op else { return false };
        (*key, *value) = Default::default();
        self.void += 1;
        true
    }
}
