//! Runs checkpoints and frees disk space, one job at a time. The writer takes the snapshot and waits for the
//! outcome.

use std::sync::atomic::Ordering;

use crate::backlogs::{Backlogs, catch_damage};
use crate::cold::write::{CheckpointResult, write_checkpoint};
use crate::cold::{CheckpointMeta, ColdTier};
use crate::counters::{add, set};
use crate::error::StoreError;
use crate::hot::CheckpointSnapshot;
use crate::media::Media;
use crate::media::layout::BLOCK_BYTES;
use crate::state::SharedState;
use crate::wal::WalPoint;

/// The file must be this many times larger than what it holds before space is given back.
const COMPACT_RATIO: u64 = 4;

/// The least unused space that is worth a compaction.
const COMPACT_BYTES_MIN: u64 = 16 << 20;

/// The most live data that an automatic compaction moves, because page loads wait meanwhile.
const COMPACT_LIVE_BYTES_MAX: u64 = 16 << 20;

/// How a checkpoint ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointOutcome {
    /// The checkpoint is durable.
    Done {
        /// The checkpoint's position, up to which the WAL is free.
        point: WalPoint,
        /// Whether another checkpoint should follow, as when settled segments are left to remove.
        again: bool,
    },
    /// The disk is full: nothing has changed.
    NoSpace,
}

/// Writes the snapshot and forgets what it moved.
///
/// # Errors
/// Any failure but a full disk: the store must stop.
pub fn run(
    shared: &SharedState,
    backlogs: &Backlogs,
    mut snapshot: CheckpointSnapshot,
) -> Result<CheckpointOutcome, StoreError> {
    // Write and sync the backlog files first, before the main file refers to their messages (I10).
    let moved = backlogs.write(shared, &mut snapshot);
    let before = CheckpointMeta { next_shared_block: moved.next_shared_block, ..*shared.meta() };
    match write_own(shared, backlogs, &before, &snapshot) {
        Ok(mut written) => {
            written.again |= moved.again;
            Ok(finish(shared, backlogs, &snapshot, &written))
        }
        Err(error) if error.is_no_space() => {
            backlogs.mark_orphans(shared);
            no_space(shared, backlogs, snapshot, before.serial + 1)
        }
        Err(error) => Err(error),
    }
}

fn write_own(
    shared: &SharedState,
    backlogs: &Backlogs,
    before: &CheckpointMeta,
    snapshot: &CheckpointSnapshot,
) -> Result<CheckpointResult, StoreError> {
    if snapshot.queues.iter().any(|plan| !plan.parts.is_empty()) {
        backlogs.mark_format(&*shared.media)?;
    }
    shared.make_room(shared.need_of(&snapshot.queues));
    write_checkpoint(&shared.cold, before, snapshot, &shared.pending_filters.take())
}

fn finish(
    shared: &SharedState,
    backlogs: &Backlogs,
    snapshot: &CheckpointSnapshot,
    written: &CheckpointResult,
) -> CheckpointOutcome {
    *shared.meta() = written.meta;
    shared.is_meta_whole.store(snapshot.is_last, Ordering::Release);
    backlogs.end_checkpoint(true);
    if written.removed > 0 || !written.repacked.is_empty() {
        shared.cold.next_generation();
    }
    shared.cold.region().space().record_checkpoint();
    let count = shared.cold.region().page_count();
    let mut hot = shared.hot();
    // Update the page count under the hot tier's lock, so that moved messages are counted exactly once.
    shared.cold.region().space().record_pages(count);
    written.record_follow_up(shared.cold.region().space(), &mut hot);
    hot.finish(snapshot.point, &written.queues);
    if let Some(repacking) = snapshot.repacking {
        hot.forget_repacked(repacking, &written.repacked);
    }
    drop(hot);
    add(&shared.counters.checkpoints, 1);
    add(&shared.counters.messages_folded, written.messages);
    add(&shared.counters.packs_written, written.shared_blocks);
    add(&shared.counters.segments_removed, written.removed);
    add(&shared.counters.filter_bytes, written.filter_bytes);
    add(&shared.counters.segments_packed, written.repacked_segments);
    shared.make_room(0);
    backlogs.check_capacity(shared);
    // Request another checkpoint if the ballast is incomplete after a removal: redb lists the pages as free only
    // one commit later.
    let lacks_ballast = || shared.cold.region().space().excess(shared.scratch.bytes(), 0) > 0;
    let again = written.again || (written.removed > 0 && lacks_ballast());
    CheckpointOutcome::Done { point: snapshot.point, again }
}

/// Reopens redb after a full disk. The failed commit may be durable all the same, which its serial tells. It
/// then counts as done, with an overestimated segment count and sweeps to repeat.
fn no_space(
    shared: &SharedState,
    backlogs: &Backlogs,
    snapshot: CheckpointSnapshot,
    serial: u64,
) -> Result<CheckpointOutcome, StoreError> {
    add(&shared.counters.checkpoints_failed, 1);
    if snapshot.queues.iter().all(|plan| plan.entries.is_empty()) {
        shared.cold.region().space().record_failed_removal();
    }
    shared.cold.reopen(|| backlogs.wait_for_space(shared))?;
    shared.scratch.release_unused();
    shared.make_room(0);
    backlogs.on_no_space(shared);
    let meta = shared.cold.meta()?;
    if meta.serial != serial {
        backlogs.end_checkpoint(false);
        shared.hot().put_back(snapshot);
        return Ok(CheckpointOutcome::NoSpace);
    }
    let queues = snapshot.queues.iter().map(|plan| crate::hot::WrittenQueue {
        queue: plan.queue,
        segments: plan.segments + plan.entries.len() as u64,
        parts: plan.parts.clone(),
        swept: None,
    });
    let written =
        CheckpointResult { queues: queues.collect(), again: true, meta, ..CheckpointResult::default() };
    Ok(finish(shared, backlogs, &snapshot, &written))
}

/// Gives space back to the disk if the file is much larger than what it holds and little has to be moved for
/// it.
///
/// # Errors
/// Any failure but a full disk.
pub(crate) fn give_space_back(shared: &SharedState, backlogs: &Backlogs) -> Result<bool, StoreError> {
    for file in backlogs.files() {
        if is_worth_compacting(&*file.media, &file.cold, file.meta().stored_bytes).unwrap_or(false)
            && let Err(error) = catch_damage(|| file.cold.compact_if_idle())
        {
            backlogs.reopen_or_fail(shared, &file, &error);
        }
    }
    if !is_worth_compacting(&*shared.media, &shared.cold, shared.meta().stored_bytes)? {
        return Ok(false);
    }
    match shared.cold.compact_if_idle() {
        Ok(true) => {}
        Ok(false) => return Ok(false),
        Err(error) if error.is_no_space() => {
            shared.cold.reopen(|| backlogs.wait_for_space(shared))?;
            return Ok(false);
        }
        Err(error) => return Err(error),
    }
    add(&shared.counters.compactions, 1);
    set(&shared.counters.file_bytes, shared.media.size().unwrap_or(0));
    backlogs.check_capacity(shared);
    Ok(true)
}

/// Whether the file has little live data, and is much larger than that data and the free pages that it keeps.
fn is_worth_compacting(media: &dyn Media, cold: &ColdTier, stored: u64) -> Result<bool, StoreError> {
    let file = media.size().map_err(StoreError::io("read its file's length"))?;
    let file = file.saturating_sub(cold.region().base() + cold.region().space().kept_bytes());
    let live = stored + stored / 2 + 64 * BLOCK_BYTES;
    Ok(live <= COMPACT_LIVE_BYTES_MAX && file >= COMPACT_BYTES_MIN + COMPACT_RATIO * live)
}
