//! When the writer starts a checkpoint, at which position of the WAL, and what follows from its outcome.

use tidegate_model::Capacity;

use super::Writer;
use crate::counters::set;
use crate::engine::checkpoint::CheckpointOutcome;
use crate::hot::{CheckpointSnapshot, HotTier, RepackGoal};
use crate::wal::WalPoint;

/// A checkpoint stays this far behind the head (or an eighth of the WAL): what is settled quickly never gets
/// to redb.
const LAG_BYTES: u64 = 1 << 20;

/// Unsettled bytes beyond the lag that are worth a checkpoint (or an eighth of the WAL).
const CHECKPOINT_BYTES: u64 = 1 << 20;

/// Settled bytes in the cold tier that are worth a checkpoint.
const DEAD_BYTES: u64 = 32 << 20;

/// Settled bytes that are worth a checkpoint when there is nothing else to do.
const IDLE_DEAD_BYTES: u64 = 1 << 20;

/// Why a checkpoint is to be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointCause {
    /// A routine check, which starts a checkpoint only if a threshold is reached.
    Threshold,
    /// The store is idle, so lower thresholds apply.
    Idle,
    /// A record of this many bytes waits for room.
    Room(u64),
    /// Everything must move to the cold tier, as when the store closes or a backup begins.
    Close,
}

impl Writer {
    /// Takes a snapshot if `cause` calls for one, nothing is staged and no checkpoint is in progress.
    pub(crate) fn start_checkpoint(&mut self, cause: CheckpointCause) -> Option<CheckpointSnapshot> {
        if self.is_checkpointing || self.staged.is_some() {
            return None;
        }
        debug_assert!(
            self.encoder.is_empty() || self.shared.has_failed(),
            "a snapshot has no unwritten record"
        );
        let snapshot = if self.has_unlogged() {
            self.snapshot_unlogged()?
        } else {
            let mut hot = self.shared.hot();
            let (point, repacking) = self.checkpoint_point(&hot, cause)?;
            hot.snapshot(point, repacking)
        };

        debug_assert!(
            (self.wal.tail()..=self.wal.head()).contains(&snapshot.point.lsn),
            "a checkpoint stands inside the WAL"
        );
        debug_assert!(
            snapshot.repacking.is_none() || snapshot.point.lsn == self.wal.head(),
            "a checkpoint that repacks stands at the WAL's head, so that no settlement is replayed"
        );
        self.is_checkpointing = true;
        self.is_repacking = snapshot.repacking.is_some();
        Some(CheckpointSnapshot { is_last: cause == CheckpointCause::Close, ..snapshot })
    }

    fn checkpoint_point(
        &self,
        hot: &HotTier,
        cause: CheckpointCause,
    ) -> Option<(WalPoint, Option<RepackGoal>)> {
        let sweep = self.is_worth_a_sweep(hot, cause);
        if let Some(repacking) = self.repacking(hot, cause, sweep) {
            return Some((self.wal.head_point(), Some(repacking)));
        }
        let advance = match cause {
            CheckpointCause::Threshold => self.wal_threshold_reached(hot),
            CheckpointCause::Idle => self.shared.pending_filters.has_read(),
            CheckpointCause::Room(_) => true,
            CheckpointCause::Close => {
                hot.has_changes() || self.wal.used() > 0 || !self.shared.pending_filters.is_empty()
            }
        };
        if !sweep && !advance {
            return None;
        }
        let point = self.choose_point(hot, cause);
        let has_more = sweep || cause == CheckpointCause::Close || self.shared.pending_filters.has_read();
        (has_more || point.lsn > self.wal.tail()).then_some((point, None))
    }

    /// Whether removing settled segments is worth a checkpoint. The less room there is, the lower the
    /// threshold.
    fn is_worth_a_sweep(&self, hot: &HotTier, cause: CheckpointCause) -> bool {
        let room_report = &self.shared.room_report;
        if cause == CheckpointCause::Idle && room_report.is_tight() && self.may_gain_room(hot) {
            return true;
        }
        let dead_min = if cause == CheckpointCause::Threshold { DEAD_BYTES } else { IDLE_DEAD_BYTES };
        let is_worth = self.sweep_again || hot.dead_bytes >= dead_min.min(room_report.sweep_bytes());
        is_worth && !(self.sweep_failed && self.is_cold_full())
    }

    /// Whether an idle checkpoint may gain any room at all.
    fn may_gain_room(&self, hot: &HotTier) -> bool {
        let would_repack =
            hot.leftovers.may_repack() && self.repacking(hot, CheckpointCause::Idle, true).is_some();
        would_repack
            || hot.has_removals()
            || self.shared.cold.region().space().is_stale()
            || self.backlogs.files().iter().any(|file| file.may_gain_room())
    }

    /// How much to repack, if there are too many settled runs or an idle store can gain space. Repacking
    /// first needs space, so a full disk postpones it.
    pub(super) fn repacking(&self, hot: &HotTier, cause: CheckpointCause, sweep: bool) -> Option<RepackGoal> {
        if self.shared.capacity() == Capacity::Full {
            return None;
        }
        let crowded = hot
            .needs_repack()
            .then(|| RepackGoal { excess: hot.sums.runs - hot.runs_max / 2, full_too: true });
        match cause {
            CheckpointCause::Threshold => crowded,
            // Repack for a waiting batch only once, because repacking may not help.
            CheckpointCause::Room(_) if hot.needs_repack_first() && !self.is_repacking => crowded,
            CheckpointCause::Idle if sweep && hot.sums.runs > 0 => {
                Some(RepackGoal { excess: hot.sums.runs, full_too: false })
            }
            _ => None,
        }
    }

    /// Whether the limits on memory or on the ballast require moving everything to the cold tier.
    fn must_empty_wal(&self, hot: &HotTier) -> bool {
        self.overhead(hot) >= self.wal.size() / 2 || self.are_rows_full(hot) || self.outgrows_ballast(hot)
    }

    fn lag(&self) -> u64 {
        LAG_BYTES.min(self.wal.size() / 8)
    }

    fn wal_threshold_reached(&self, hot: &HotTier) -> bool {
        let worth_bytes = self.lag() + CHECKPOINT_BYTES.min(self.wal.size() / 8);
        let is_half_full = self.wal.used() >= self.wal.size() / 2;
        let has_backlog = self.wal.used() >= worth_bytes && hot.sums.live_bytes >= worth_bytes;
        self.must_empty_wal(hot) || is_half_full || has_backlog
    }

    /// Chooses the checkpoint's position: the usual lag behind the head, or closer if room is needed.
    fn choose_point(&self, hot: &HotTier, cause: CheckpointCause) -> WalPoint {
        let tail = self.wal.tail();
        let target = self.wal.head().saturating_sub(self.lag());
        let usual = self.wal.point_at_or_before(target).filter(|p| p.lsn >= tail);
        let usual = usual.unwrap_or_else(|| self.wal.point_at_or_after(tail));
        let point = match cause {
            _ if self.must_empty_wal(hot) => self.wal.head_point(),
            CheckpointCause::Threshold | CheckpointCause::Idle => usual,
            CheckpointCause::Close => self.wal.head_point(),
            CheckpointCause::Room(need) => {
                let end = self.wal.head() + need + self.wal.reserve();
                let least = self.wal.point_at_or_after(end.saturating_sub(self.wal.size()));
                if least.lsn > usual.lsn { least } else { usual }
            }
        };
        // If redb has no room, stop the checkpoint at the oldest unsettled message, so that it moves none.
        let limit = if self.keeps_messages_in_wal(cause) { hot.oldest_live() } else { None };
        match limit {
            Some(oldest) if oldest < point.lsn => self.wal.point_at_or_before(oldest).unwrap_or(usual),
            _ => point,
        }
    }

    /// Whether messages must stay in the WAL, because the cold tier has no room for them.
    fn keeps_messages_in_wal(&self, cause: CheckpointCause) -> bool {
        // Risk a full store's last blocks only if somebody waits for the checkpoint. It needs them to delete
        // messages, and each failed checkpoint loses blocks to a program that keeps the disk full.
        let is_awaited = matches!(cause, CheckpointCause::Room(_) | CheckpointCause::Close);
        let has_last_blocks =
            self.shared.capacity() == Capacity::Full && self.shared.cold.region().space().was_nearly_full();
        self.is_cold_full() || (has_last_blocks && !is_awaited)
    }

    /// Applies the outcome of the running checkpoint, and frees the WAL up to its position if it succeeded.
    pub(crate) fn end_checkpoint(&mut self, outcome: CheckpointOutcome) {
        debug_assert!(self.is_checkpointing, "only a checkpoint that was started has an outcome");
        self.is_checkpointing = false;
        match outcome {
            CheckpointOutcome::Done { point, again } => {
                self.wal.release(point.lsn);
                self.sweep_again = again;
                self.cold_full = self.is_cold_full() && !self.shared.wal_fits();
                self.sweep_failed = false;
                // Keep the flag only if the repacking itself fell short: runs that later batches added do not count.
                self.is_repacking &= self.shared.hot().has_repack_fallen_short;
            }
            CheckpointOutcome::NoSpace => {
                self.sweep_failed = self.cold_full;
                self.cold_full = true;
                if let Some(unlogged) = &mut self.unlogged {
                    unlogged.record_no_space();
                }
            }
        }
        let hot = self.shared.hot();
        self.messages_full = self.overhead(&hot) >= self.wal.size() || self.outgrows_ballast(&hot);
        self.rows_full = self.are_rows_full(&hot);
        self.coming_bytes = hot.sums.disk_bytes();
        self.reported_coming_bytes = self.coming_bytes;
        drop(hot);
        set(&self.shared.counters.ring_used_bytes, self.wal.used());
        self.backlogs.report_room(&self.shared);
    }
}
