//! What earlier checkpoints have left in the cold tier, beyond the settled bytes that are counted.
//!
//! A store that is short of room reclaims it when it is idle. Publishers may be waiting for that room, so no
//! other checkpoint need ever come. Each reason ends with the checkpoint that it causes, unless that one
//! fails or makes progress, so an idle store stops writing.
//!
//! "Short of room" means three quarters full, and "idle" a pause of `IDLE_AFTER`. Typical gains are the space
//! between the messages that a selector has left, and that of retained messages which were deleted or replaced
//! by much shorter ones.

use super::CheckpointSnapshot;

/// The reasons for another checkpoint.
#[derive(Debug)]
pub(crate) struct CheckpointLeftovers {
    may_sweep: bool,
    may_repack: bool,
    /// Whether the running checkpoint has left half-empty segments for a later one.
    has_skipped: bool,
    /// The messages that the running checkpoint moves to the cold tier.
    moving: u64,
}

impl Default for CheckpointLeftovers {
    /// The previous process may have left anything.
    fn default() -> Self {
        Self { may_sweep: true, may_repack: true, has_skipped: false, moving: 0 }
    }
}

impl CheckpointLeftovers {
    /// Whether there may be segments whose messages are all settled.
    pub(crate) fn may_sweep(&self) -> bool {
        self.may_sweep
    }

    /// Whether there may be segments of which half is settled.
    pub(crate) fn may_repack(&self) -> bool {
        self.may_repack
    }

    /// A checkpoint begins. Each one sweeps, but only that of an idle store repacks for the sake of room.
    pub(super) fn begin(&mut self, snapshot: &CheckpointSnapshot) {
        let repacks_for_room = snapshot.repacking.is_some_and(|repacking| !repacking.full_too);
        self.may_repack = !repacks_for_room && (self.may_repack || snapshot.dead_bytes > 0);
        self.may_sweep = false;
        self.has_skipped = false;
        self.moving = snapshot.queues.iter().map(|plan| plan.entries.len() as u64).sum();
    }

    /// Repacking has stopped at the bound for one checkpoint.
    pub(crate) fn record_skipped(&mut self) {
        self.has_skipped = true;
    }

    /// Repacking has made progress, so another checkpoint would get to the segments that it has skipped.
    pub(crate) fn record_repacked(&mut self) {
        self.may_repack |= self.has_skipped;
    }

    /// The checkpoint is durable, and so many of the messages that it has moved are still `unsettled`. The
    /// others were settled while they counted as hot, so nobody has counted their bytes in the cold tier.
    pub(super) fn finish(&mut self, unsettled: u64) {
        debug_assert!(unsettled <= self.moving, "I4: only messages that the checkpoint wrote become cold");
        if unsettled < self.moving {
            *self = Self::default();
        }
    }

    /// The checkpoint has found no space.
    pub(super) fn fail(&mut self) {
        *self = Self::default();
    }
}
