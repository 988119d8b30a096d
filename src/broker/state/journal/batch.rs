//! The operations of the open batch.
//!
//! An operation keeps its [`OpIndex`] until the batch is submitted. A cancelled one frees its memory at once
//! and leaves a placeholder. A steady flow that is settled in time keeps one batch open for hours, so
//! [`compact`](OpenBatch::compact) removes the placeholders at the front.

use tidegate_model::QueueId;
use tidegate_model::storage::{Op, RowSpace};

use super::COPY_BYTES;

/// The most operations for which the next batch is preallocated, judging from the last one.
const OPS_KEPT_MAX: usize = 4096;
/// The fewest operations that join a batch between two removals of its cancelled operations.
const COMPACT_OPS_MIN: usize = 256;

/// Identifies an operation for the store by its position among all operations. Indexes ascend and are never
/// reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpIndex(u64);

/// The operations that have not been submitted to the store yet.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    ops: Vec<Op>,
    /// The index that corresponds to the first of `ops`.
    offset: u64,
    /// The first index that can still be looked up. Earlier operations were submitted, or were removed or
    /// moved when cancelled ones were cleared away.
    first: OpIndex,
    /// The number of entries in `ops` that write nothing: cancelled operations, and marks where the store may
    /// split the batch.
    fillers: usize,
    memory: usize,
    /// Memory of all operations that have ever joined a batch, in bytes. It never falls.
    added: u64,
    /// Length of `ops` after cancelled operations were last removed from its front.
    compacted: usize,
}

impl OpenBatch {
    /// Appends an operation. `memory` is what it keeps alive beside itself, in bytes.
    #[inline]
    pub(super) fn push(&mut self, op: Op, memory: usize) -> OpIndex {
        let op_index = self.end();
        let memory = memory + size_of::<Op>();
        self.memory += memory;
        self.added += memory as u64;
        self.ops.push(op);
        op_index
    }

    /// Charges `memory` more bytes for the next operation. They count until the batch ends.
    #[inline]
    pub(super) fn count(&mut self, memory: usize) {
        self.memory += memory;
        self.added += memory as u64;
    }

    pub(super) fn push_split_point(&mut self) {
        self.push(Op::SplitPoint, 0);
        self.fillers += 1;
    }

    #[inline]
    pub(super) fn end(&self) -> OpIndex {
        OpIndex(self.offset + self.ops.len() as u64)
    }

    #[inline]
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn added(&self) -> u64 {
        self.added
    }

    /// Whether the batch has an operation that must be written.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        self.ops.len() > self.fillers
    }

    /// Whether an operation of the batch may have been cancelled.
    #[inline]
    pub(super) fn has_cancelled(&self) -> bool {
        self.fillers > 0 || self.compacted > 0
    }

    #[inline]
    fn index(&self, op_index: OpIndex) -> Option<usize> {
        (op_index >= self.first).then(|| (op_index.0 - self.offset) as usize)
    }

    #[inline]
    pub(super) fn op(&self, op_index: OpIndex) -> Option<&Op> {
        self.ops.get(self.index(op_index)?)
    }

    #[inline]
    pub(super) fn op_mut(&mut self, op_index: OpIndex) -> Option<&mut Op> {
        self.index(op_index).and_then(|at| self.ops.get_mut(at))
    }

    /// Whether the message or row at `op_index`, which has joined this batch, was cancelled and will not be
    /// written.
    #[inline]
    pub(super) fn is_cancelled(&self, op_index: OpIndex) -> bool {
        self.op(op_index).is_none_or(is_placeholder)
    }

    /// Removes `queue` from the targets of the message at `op_index`. Returns whether that has cancelled the
    /// message, because no target is left.
    pub(super) fn cancel_target(&mut self, op_index: OpIndex, queue: QueueId) -> bool {
        let Some(Op::Enqueue { message, targets }) = self.op_mut(op_index) else { return false };
        targets.retain(|target| target.queue != queue);
        if !targets.is_empty() {
            self.memory -= COPY_BYTES;
            return false;
        }

        let memory = message.memory();
        self.cancel(op_index, memory);
        true
    }

    /// Takes back the write or deletion of a row at `op_index`, so that the store never sees it. `false`: it is
    /// not in this batch.
    pub(super) fn cancel_row(&mut self, op_index: OpIndex) -> bool {
        let memory = match self.op(op_index) {
            Some(Op::Put { key, value, .. }) if !key.is_empty() => key.len() + value.len(),
            Some(Op::Delete { key, .. }) => key.len(),
            _ => return false,
        };
        self.cancel(op_index, memory);
        true
    }

    fn cancel(&mut self, op_index: OpIndex, memory: usize) {
        if let Some(op) = self.op_mut(op_index) {
            *op = Op::Put { space: RowSpace::Broker, key: Box::default(), value: Box::default() };
            self.memory -= memory;
            self.fillers += 1;
        }
    }

    /// Removes the cancelled operations at the front each time the batch has doubled, so that a batch that
    /// stays open for hours does not grow.
    #[inline]
    pub(super) fn compact(&mut self) {
        if self.ops.len() >= 2 * self.compacted + COMPACT_OPS_MIN {
            self.remove_leading_fillers();
        }
    }

    /// Removes the cancelled operations and split points before the first other operation that is not a
    /// settlement. Later operations keep their indexes.
    #[inline(never)]
    fn remove_leading_fillers(&mut self) {
        let is_filler = |op: &Op| is_placeholder(op) || matches!(op, Op::SplitPoint);
        let front_len =
            self.ops.iter().take_while(|op| is_filler(op) || matches!(op, Op::Settle { .. })).count();
        self.first = self.first.max(OpIndex(self.offset + front_len as u64));

        let removed = self.ops.extract_if(..front_len, |op| is_filler(op)).count();
        self.offset += removed as u64;
        self.fillers -= removed;
        self.memory -= removed * size_of::<Op>();
        self.compacted = self.ops.len();
    }

    /// Takes the operations for the store, without the cancelled ones. [`clear`](Self::clear) must follow.
    pub(super) fn take(&mut self) -> Vec<Op> {
        self.offset = self.end().0;
        let next_capacity = self.ops.len().min(OPS_KEPT_MAX);
        let mut ops = std::mem::replace(&mut self.ops, Vec::with_capacity(next_capacity));

        if self.fillers > 0 {
            ops.retain(|op| !is_placeholder(op));
        }
        ops
    }

    pub(super) fn clear(&mut self) {
        self.first = self.end();
        self.offset = self.first.0;
        self.ops.clear();
        self.fillers = 0;
        self.memory = 0;
        self.compacted = 0;
    }
}

/// Whether `op` is what a cancelled operation leaves behind. No real row has an empty key.
#[inline]
fn is_placeholder(op: &Op) -> bool {
    matches!(op, Op::Put { key, .. } if key.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(batch: &mut OpenBatch, key: u8) -> OpIndex {
        batch.push(Op::Put { space: RowSpace::Will, key: [key].into(), value: [0; 9].into() }, 10)
    }

    #[test]
    fn places_stay_valid_while_cancelled_operations_leave_the_front() {
        let mut batch = OpenBatch::default();
        let settle = batch.push(Op::Settle { queue: QueueId(1), first: 1, count: 1, bytes: 1 }, 0);
        let mut last = put(&mut batch, 0);
        for key in (0..=u8::MAX).cycle().take(10_000) {
            let older = std::mem::replace(&mut last, put(&mut batch, key));
            assert!(!batch.is_cancelled(older) && batch.cancel_row(older) && !batch.cancel_row(older));
            batch.compact();
            assert!(batch.is_cancelled(older) && !batch.is_cancelled(last));
            assert!(batch.memory() < 2 * COMPACT_OPS_MIN * size_of::<Op>());
        }
        assert!(batch.op(settle).is_none(), "it has moved");
        assert!(matches!(batch.take()[..], [Op::Settle { .. }, Op::Put { .. }]));
        batch.clear();
        assert!(put(&mut batch, 0) > last && !batch.cancel_row(last));
    }
}
