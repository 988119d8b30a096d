//! The writer: stages batches into one WAL record, commits it, takes snapshots and frees room.
//!
//! It has no threads, so tests drive it directly: `stage` until a batch is not taken, `flush`,
//! `start_checkpoint`, and `end_checkpoint` with the outcome. A staged batch is in the index at once, where page
//! loads see it, and durable after `flush`. Snapshots are taken only when nothing is staged, so they contain only
//! durable state. The exception is a batch that no record takes: see [`unlogged`].

mod checkpoints;
mod unlogged;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hashbrown::HashSet;
use tidegate_model::storage::{Batch, BatchId, CommitReceipt, Op};
use tidegate_model::{Capacity, QueueId};

use crate::backlogs::Backlogs;
use crate::counters::{add, set};
use crate::error::StoreError;
use crate::hot::HotTier;
use crate::media::layout::BLOCK_BYTES;
use crate::state::SharedState;
use crate::state::scratch_write::write_scratch;
use crate::wal::Wal;
use crate::wal::frame::Frame;
use crate::wal::record::RecordEncoder;
pub use checkpoints::CheckpointCause;
use unlogged::UnloggedBatch;

/// The largest record that several batches may share.
const GROUP_BYTES_MAX: u64 = 1 << 20;

/// The padding that the WAL's messages will need in redb's pages is limited to the WAL's size divided by this
/// number.
const PADDING_DIVISOR: u64 = 4;

/// Approximate memory of a message in the WAL for each of its queues: its entry, and a second one during a
/// checkpoint.
const PLACE_BYTES: u64 = 150;

/// The approximate memory of a message, without its topic and payload.
const MESSAGE_BYTES: u64 = 200;

/// The largest ratio between the memory of user properties and their stored size.
const LISTS_FACTOR_MAX: u64 = 32;

/// The approximate memory of a changed row, without its key and value.
const ROW_BYTES: u64 = 160;

/// The approximate size of the smallest message in the WAL, which bounds the number of messages there.
const RECORD_BYTES_MIN: u64 = 32;

/// The disk is checked whenever the scratch file has grown by this much.
const SCRATCH_CHECK_BYTES: u64 = 16 << 20;

/// Room is reported again when the space in use has changed by the WAL's size divided by this number.
const ROOM_REPORT_DIVISOR: u64 = 32;

/// The result of staging a batch.
#[derive(Debug)]
pub enum StageOutcome {
    /// The batch is part of the next record.
    Taken,
    /// The batch does not fit beside the staged ones: flush, then stage it again.
    FlushFirst(Batch),
    /// The batch must wait for a checkpoint: the WAL has no room for a record of this many bytes, the
    /// bound on memory or settled runs is reached, or an unlogged batch is ahead.
    NoRoom(Batch, u64),
}

/// The writer of one store.
pub struct Writer {
    shared: Arc<SharedState>,
    backlogs: Arc<Backlogs>,
    wal: Wal,
    encoder: RecordEncoder,
    /// Queues that go to the scratch file instead of the WAL.
    scratch: HashSet<QueueId>,
    /// Total size of the messages that are staged for scratch queues.
    scratch_bytes: u64,
    scratch_frame: Frame,
    /// Size of the scratch file when the disk's room was last looked at.
    scratch_seen: u64,
    staged: Option<BatchId>,
    unlogged: Option<UnloggedBatch>,
    batches: u64,
    is_checkpointing: bool,
    /// Whether the running checkpoint repacks segments, or the last one has tried that and left too many runs.
    is_repacking: bool,
    /// Whether the last batch has left so many settled runs that the next must wait for repacking.
    needed_repack_first: bool,
    sweep_again: bool,
    cold_full: bool,
    /// Whether even a checkpoint that moves no message has failed for lack of space.
    sweep_failed: bool,
    /// Disk space that the messages in the WAL will need in the cold tier.
    coming_bytes: u64,
    /// The value of `coming_bytes` when room was last reported.
    reported_coming_bytes: u64,
    /// Whether extents of the scratch file were allocated or freed since room was last reported.
    scratch_changed: bool,
    /// Whether the changed rows have reached their memory limit.
    rows_full: bool,
    /// Whether the messages in the WAL have reached their memory limit, or would fill the ballast.
    messages_full: bool,
}

impl Writer {
    /// Creates the writer for a WAL that recovery has replayed.
    pub fn new(shared: Arc<SharedState>, backlogs: Arc<Backlogs>, wal: Wal) -> Self {
        set(&shared.counters.ring_size_bytes, wal.size());
        set(&shared.counters.ring_used_bytes, wal.used());
        shared.head.store(wal.head(), Ordering::Release);
        Self {
            shared,
            backlogs,
            wal,
            encoder: RecordEncoder::default(),
            scratch: HashSet::new(),
            scratch_bytes: 0,
            scratch_frame: Frame::default(),
            scratch_seen: 0,
            staged: None,
            unlogged: None,
            batches: 0,
            is_checkpointing: false,
            is_repacking: false,
            needed_repack_first: false,
            sweep_again: false,
            cold_full: false,
            sweep_failed: false,
            coming_bytes: 0,
            reported_coming_bytes: 0,
            scratch_changed: false,
            rows_full: false,
            messages_full: false,
        }
    }

    /// Whether a batch waits for [`flush`](Self::flush).
    pub(crate) fn has_staged(&self) -> bool {
        self.staged.is_some()
    }

    /// Bytes that the staged batches will take in the WAL.
    pub(crate) fn staged_bytes(&self) -> u64 {
        if self.encoder.is_empty() { 0 } else { self.encoder.frame_bytes() }
    }

    /// Bytes that the next commit will write, to the WAL and the scratch file together.
    pub(crate) fn gathered_bytes(&self) -> u64 {
        self.staged_bytes() + self.scratch_bytes
    }

    pub fn wal_bytes(&self) -> u64 {
        self.wal.size()
    }

    /// The size of the largest WAL record.
    pub fn record_bytes_max(&self) -> u64 {
        self.wal.record_bytes_max()
    }

    /// The size of the largest record that several batches may share.
    pub(crate) fn group_bytes_max(&self) -> u64 {
        GROUP_BYTES_MAX.min(self.wal.size() / 4)
    }

    /// The WAL positions of the records that no checkpoint has freed yet.
    pub fn needed(&self) -> std::ops::Range<u64> {
        self.wal.tail()..self.wal.head()
    }

    /// Whether a checkpoint has started and not yet ended.
    pub(crate) fn checkpoint_running(&self) -> bool {
        self.is_checkpointing
    }

    /// Fault injection: frees WAL space before the checkpoint is durable.
    #[cfg(any(test, feature = "simulation"))]
    pub fn release_early(&mut self, point: crate::wal::WalPoint) {
        self.wal.release(point.lsn);
    }

    /// Adds a batch to the record to come.
    ///
    /// # Errors
    /// The batch contradicts the state: the store must stop.
    pub fn stage(&mut self, batch: Batch) -> Result<StageOutcome, StoreError> {
        if self.has_unlogged() || (self.needed_repack_first && self.waits_for_repacking(&self.shared.hot())) {
            let waits = self.staged.is_none();
            return Ok(if waits { StageOutcome::NoRoom(batch, 0) } else { StageOutcome::FlushFirst(batch) });
        }

        let was_empty = self.encoder.is_empty();
        let mark = self.encoder.mark();
        let new_scratch_bytes = self.record_scratch_queues(&batch);
        let has_staged_scratch = self.staged.is_some() && self.scratch_bytes > 0;
        if has_staged_scratch && self.scratch_bytes + new_scratch_bytes > GROUP_BYTES_MAX {
            return Ok(StageOutcome::FlushFirst(batch));
        }

        // Encode the batch to learn its size. If it does not fit, it is removed from the record again.
        if !batch.ops.is_empty() {
            self.encoder.add(&batch, &self.scratch);
        }
        let encoded_bytes = self.staged_bytes();
        let is_unlogged = was_empty && encoded_bytes > self.wal.record_bytes_max();
        let record_bytes = if is_unlogged { BLOCK_BYTES } else { encoded_bytes };

        let no_room = !self.has_room(record_bytes);
        if !was_empty && (no_room || record_bytes > self.group_bytes_max()) {
            self.encoder.rewind(mark);
            return Ok(StageOutcome::FlushFirst(batch));
        }
        if no_room {
            self.encoder.clear();
            add(&self.shared.counters.ring_waits, 1);
            return Ok(StageOutcome::NoRoom(batch, record_bytes));
        }

        let id = batch.id;
        self.scratch_bytes += new_scratch_bytes;
        self.apply(batch)?;
        if is_unlogged {
            self.begin_unlogged(id, encoded_bytes);
        }
        Ok(StageOutcome::Taken)
    }

    /// Whether there are too many settled runs, and the running or next checkpoint repacks their segments.
    fn waits_for_repacking(&self, hot: &HotTier) -> bool {
        if !hot.needs_repack_first() {
            return false;
        }
        if self.is_repacking {
            self.is_checkpointing
        } else {
            self.repacking(hot, CheckpointCause::Room(0), false).is_some()
        }
    }

    /// Whether the current record, of `need` bytes, fits into the WAL, and its content into memory.
    fn has_room(&self, need: u64) -> bool {
        let enqueues = self.encoder.has_enqueues();
        let is_memory_full = self.rows_full || (enqueues && self.messages_full);
        // Ignore the memory limit on a full disk: no checkpoint can free memory, so waiting would not help.
        let has_memory = !is_memory_full || self.is_cold_full();
        has_memory && need <= self.wal.room(enqueues)
    }

    /// Whether a checkpoint has failed for lack of space, and the store is still full.
    fn is_cold_full(&self) -> bool {
        self.cold_full && self.shared.capacity() == Capacity::Full
    }

    /// Records the scratch queues that `batch` creates. Returns the bytes that it enqueues to any scratch
    /// queue.
    fn record_scratch_queues(&mut self, batch: &Batch) -> u64 {
        let mut bytes = 0;
        for op in &batch.ops {
            match op {
                Op::CreateScratch { queue } => drop(self.scratch.insert(*queue)),
                Op::Enqueue { message, targets } if !self.scratch.is_empty() => {
                    let ours = targets.iter().filter(|target| self.scratch.contains(&target.queue)).count();
                    bytes += ours as u64 * u64::from(message.size());
                }
                _ => {}
            }
        }
        bytes
    }

    /// Lets the next checkpoint try again to move messages, although the disk was full.
    pub(crate) fn retry_after_full(&mut self) {
        self.cold_full = false;
        self.sweep_failed = false;
    }

    fn apply(&mut self, batch: Batch) -> Result<(), StoreError> {
        let lsn = self.wal.head();
        let mut tally = Tally::default();
        let mut hot = self.shared.hot();

        if !batch.ops.is_empty() {
            hot.newest_wall = hot.newest_wall.max(batch.wall);
        }
        for op in batch.ops {
            tally.count(&op);
            if let Op::DeleteQueue { queue } = &op {
                self.scratch.remove(queue);
            }
            hot.apply(op, lsn, false)?;
        }

        let mut freed = std::mem::take(&mut hot.freed);
        self.messages_full = self.overhead(&hot) >= self.wal.size() || self.outgrows_ballast(&hot);
        self.rows_full = self.are_rows_full(&hot);
        self.needed_repack_first = hot.needs_repack_first();
        self.coming_bytes = hot.sums.disk_bytes();
        drop(hot);

        self.scratch_changed |= !freed.is_empty();
        self.shared.scratch.give_back(&mut freed);
        tally.add_to(&self.shared);

        self.staged = Some(batch.id);
        self.batches += 1;
        Ok(())
    }

    /// Commits everything staged: one write, one sync. An unlogged batch gets its receipt from the first call
    /// after its checkpoint.
    ///
    /// # Errors
    /// The write has failed, or the disk has no room for an unlogged batch: the store must stop.
    pub fn flush(&mut self) -> Result<Option<CommitReceipt>, StoreError> {
        let Some(through) = self.staged else { return self.end_unlogged() };
        let counters = self.shared.counters.clone();

        if !self.encoder.is_empty() {
            debug_assert!(!self.has_unlogged(), "no record follows an unlogged batch before its checkpoint");
            let shared = &self.shared;
            let backlogs = &self.backlogs;
            let written = self.wal.append(&mut self.encoder, || backlogs.wait_for_space(shared));
            let bytes = written.map_err(StoreError::io("write its write-ahead log"))?;
            add(&counters.ring_syncs, 1);
            add(&counters.ring_bytes, bytes);
            debug_assert!(
                self.wal.head() > self.shared.head.load(Ordering::Acquire),
                "I7: a receipt follows only a record that was written and synced without an error"
            );
            self.shared.head.store(self.wal.head(), Ordering::Release);
        }
        if self.scratch_bytes > 0 {
            self.write_scratch()?;
        }

        self.encoder.clear();
        self.encoder.shrink(2 * GROUP_BYTES_MAX as usize);
        self.staged = None;
        add(&counters.commits, 1);
        add(&counters.batches, std::mem::take(&mut self.batches));
        set(&counters.ring_used_bytes, self.wal.used());

        let has_room_changed =
            self.coming_bytes.abs_diff(self.reported_coming_bytes) >= self.wal.size() / ROOM_REPORT_DIVISOR;
        if std::mem::take(&mut self.scratch_changed) || has_room_changed {
            self.reported_coming_bytes = self.coming_bytes;
            self.backlogs.report_room(&self.shared);
        }

        Ok((!self.has_unlogged()).then(|| CommitReceipt::through_batch(through)))
    }

    /// Writes the messages that wait for the scratch file. On a full disk they stay in memory, and the store
    /// counts as full until they are written.
    ///
    /// # Errors
    /// Any failure but a full disk.
    pub(crate) fn write_scratch(&mut self) -> Result<(), StoreError> {
        self.scratch_bytes = 0;
        self.scratch_changed = true;
        let written = write_scratch(&self.shared, &mut self.scratch_frame)?;
        let was_stuck = self.shared.scratch.set_stuck(!written);
        if self.scratch.is_empty() {
            self.scratch_frame = Frame::default();
        }
        let bytes = self.shared.scratch.bytes();
        if !written {
            self.backlogs.on_no_space(&self.shared);
        } else if was_stuck || bytes >= self.scratch_seen + SCRATCH_CHECK_BYTES {
            self.backlogs.check_capacity(&self.shared);
            self.scratch_seen = bytes;
        }
        self.scratch_seen = self.scratch_seen.min(bytes);
        Ok(())
    }

    /// Bytes of memory that the WAL's messages use in addition to their topics and payloads, which the WAL's
    /// size bounds. Messages that are small, have many properties or are in many queues use more memory than
    /// WAL space.
    fn overhead(&self, hot: &HotTier) -> u64 {
        let places = hot.sums.places as u64;
        // Cap the memory of properties by the WAL's content: the sum counts a message once for each queue.
        let lists = hot.sums.lists_bytes.min(self.wal.used() * LISTS_FACTOR_MAX);
        places * PLACE_BYTES + places.min(self.wal.used() / RECORD_BYTES_MIN) * MESSAGE_BYTES + lists
    }

    /// Whether the WAL's messages need more padding than the ballast allows for.
    ///
    /// Some messages need twice their size in redb's pages. The ballast must cover the messages in the WAL
    /// and those that wait for it. Otherwise the checkpoint fails when another program fills the disk, and
    /// settlements wait behind a batch that never finds room.
    fn outgrows_ballast(&self, hot: &HotTier) -> bool {
        // Cap the padding by the WAL's content: the sum counts a message once for each queue.
        hot.sums.padding_bytes.min(self.wal.used()) >= self.wal.size() / PADDING_DIVISOR
    }

    /// Whether the changed rows have reached their memory limit. Small rows use several times as much memory
    /// as WAL space.
    fn are_rows_full(&self, hot: &HotTier) -> bool {
        hot.rows.len() as u64 * ROW_BYTES >= self.wal.size() / 2
    }
}

/// Numbers of one batch, added to the counters at once.
#[derive(Default)]
struct Tally {
    enqueued: u64,
    bytes: u64,
    settled: u64,
}

impl Tally {
    fn count(&mut self, op: &Op) {
        match op {
            Op::Enqueue { message, targets } => {
                self.enqueued += targets.len() as u64;
                self.bytes += targets.len() as u64 * u64::from(message.size());
            }
            Op::Settle { count, .. } | Op::SettleUnread { count, .. } => self.settled += count,
            _ => {}
        }
    }

    fn add_to(&self, shared: &SharedState) {
        add(&shared.counters.messages_enqueued, self.enqueued);
        add(&shared.counters.message_bytes_enqueued, self.bytes);
        add(&shared.counters.messages_settled, self.settled);
    }
}
