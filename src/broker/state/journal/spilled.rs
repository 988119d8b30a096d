//! Messages that are stored for want of memory alone need not be durable before they are acknowledged:
//! recovery would throw them away.
//!
//! So whoever publishes to a consumer that keeps up and to one that lags does not wait for the disk. Bound:
//! what is on its way to the disk in this way, [`SPILLED_BYTES_MAX`]; beyond that publishers wait for the
//! commit after all, and go at the pace of the disk.

use std::collections::VecDeque;

use tidegate_model::storage::BatchId;

use super::Journal;

/// The most bytes that may be acknowledged but not yet written, of messages that go to disk only for lack of
/// memory.
const SPILLED_BYTES_MAX: u64 = 1 << 20;

/// Counts the messages that go to disk only for lack of memory, and are acknowledged but not yet written.
#[derive(Debug, Default)]
pub(super) struct SpilledBytes {
    /// For each batch that is not durable yet, the bytes of its messages that go to disk only for lack of
    /// memory.
    batches: VecDeque<(BatchId, u64)>,
    bytes: u64,
}

impl SpilledBytes {
    /// Counts `bytes` for `batch`. Returns `false`, and counts nothing, if that would exceed the limit.
    fn take(&mut self, batch: BatchId, bytes: u64) -> bool {
        if self.bytes + bytes > SPILLED_BYTES_MAX {
            return false;
        }
        self.bytes += bytes;
        match self.batches.back_mut() {
            Some((last, sum)) if *last == batch => *sum += bytes,
            _ => self.batches.push_back((batch, bytes)),
        }
        true
    }

    /// Stops counting the batches up to `through`, which are durable.
    pub(super) fn release(&mut self, through: BatchId) {
        while let Some(&(batch, bytes)) = self.batches.front()
            && batch <= through
        {
            self.batches.pop_front();
            self.bytes -= bytes;
        }
    }
}

impl Journal {
    /// Whether a message of `bytes` that goes to disk only for lack of memory may be acknowledged before it
    /// is written. If so, it counts against the limit for such messages.
    pub(crate) fn admit_spilled(&mut self, bytes: u32) -> bool {
        self.spilled.take(self.open, bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_much_is_taken_as_is_on_its_way() {
        let mut spilled = SpilledBytes::default();
        let part = SPILLED_BYTES_MAX / 4;
        assert!((1..=4).all(|batch| spilled.take(BatchId(batch / 2), part)));
        assert!(!spilled.take(BatchId(3), 1));
        spilled.release(BatchId(0));
        assert!(spilled.take(BatchId(3), part) && !spilled.take(BatchId(3), 1));
        spilled.release(BatchId(3));
        assert!(spilled.take(BatchId(4), SPILLED_BYTES_MAX) && spilled.batches.len() == 1);
    }
}
