//! Commits a batch that is larger than any record of the WAL.
//!
//! Such a batch is *unlogged*: it goes into the hot tier like any other, but one unwritten block of the WAL
//! stands for its record. A checkpoint at the WAL's head then stores all of it in one transaction, and the
//! receipt follows that checkpoint. So the broker may build a batch of any size.
//!
//! Invariants: nothing is staged behind an unlogged batch, because a replay would end at the unwritten block.
//! No checkpoint stands before that block while the batch is in the hot tier, because it would store the
//! batch's settlements and rows without its messages.

use std::sync::atomic::Ordering;

use tidegate_model::storage::{BatchId, CommitReceipt};

use super::Writer;
use crate::error::StoreError;
use crate::hot::CheckpointSnapshot;

/// The store stops once so many checkpoints have found no room for an unlogged batch. No settlement can pass
/// the batch to free space, whereas a restart goes on without the batch.
const FAILURES_MAX: u32 = 3;

/// The batch that waits for its checkpoint.
#[derive(Debug)]
pub(super) struct UnloggedBatch {
    batch: BatchId,
    /// Whether a checkpoint has taken the batch. One that was running before has not.
    is_taken: bool,
    /// Checkpoints that have found no room for the batch.
    failures: u32,
}

impl UnloggedBatch {
    /// The running checkpoint has found no room.
    pub(super) fn record_no_space(&mut self) {
        self.failures += u32::from(self.is_taken);
    }
}

impl Writer {
    /// Whether a batch waits for a checkpoint instead of a record.
    pub(crate) fn has_unlogged(&self) -> bool {
        self.unlogged.is_some()
    }

    /// Leaves the staged `batch`, whose record would have `bytes`, to a checkpoint.
    pub(super) fn begin_unlogged(&mut self, batch: BatchId, bytes: u64) {
        tracing::debug!(bytes, "a batch is larger than a record, so a checkpoint commits it");
        self.encoder.clear();
        self.wal.leave_gap();
        self.shared.unlogged_bytes.store(bytes, Ordering::Relaxed);
        self.unlogged = Some(UnloggedBatch { batch, is_taken: false, failures: 0 });

        // Forget that an earlier checkpoint found the disk full: there may be room for this batch now.
        self.retry_after_full();
    }

    /// The snapshot that commits the unlogged batch. `None`: the last attempt has found no room, and the next
    /// one waits for [`retry_after_full`](Self::retry_after_full).
    pub(super) fn snapshot_unlogged(&mut self) -> Option<CheckpointSnapshot> {
        if self.cold_full {
            return None;
        }
        self.unlogged.as_mut()?.is_taken = true;

        // Take the snapshot without removals from backlog files, which commit before the main file. A power cut
        // in between would keep the removal of what this batch settles, and lose the batch.
        let mut hot = self.shared.hot();
        let mut snapshot = hot.snapshot(self.wal.head_point(), None);
        hot.defer_backlog_removals(&mut snapshot);
        drop(hot);
        self.backlogs.mark_orphans(&self.shared);

        Some(snapshot)
    }

    /// The receipt for the unlogged batch, if there is one and its checkpoint is durable.
    ///
    /// # Errors
    /// After [`FAILURES_MAX`] checkpoints without room.
    pub(super) fn end_unlogged(&mut self) -> Result<Option<CommitReceipt>, StoreError> {
        let Some(UnloggedBatch { batch, failures, .. }) = self.unlogged else { return Ok(None) };
        if failures >= FAILURES_MAX {
            let bytes = self.shared.unlogged_bytes.load(Ordering::Relaxed);
            return Err(StoreError::NoRoomForBatch { bytes });
        }
        // Withhold the receipt until the WAL is empty: only a durable checkpoint frees the batch's block.
        if self.wal.used() > 0 {
            return Ok(None);
        }

        debug_assert!(
            self.unlogged.as_ref().is_some_and(|unlogged| unlogged.is_taken),
            "I1: an unlogged batch gets its receipt only after a checkpoint that contains it"
        );
        self.unlogged = None;
        self.shared.unlogged_bytes.store(0, Ordering::Relaxed);
        self.shared.head.store(self.wal.head(), Ordering::Release);
        Ok(Some(CommitReceipt::through_batch(batch)))
    }
}
