//! One checkpoint's transaction: moves messages to segments, writes changed queues and rows, removes settled
//! segments.

use hashbrown::HashMap;
use redb::{Durability, ReadableTable, Table, WriteTransaction};
use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_varint, take_varint};
use tidegate_model::{Message, QueueId, Seq};

use super::backlog_ids::KNOWN_KEY;
use super::filter::pending::{LentFilters, PendingFilter};
use super::segment::{
    INLINE_BYTES_MAX, SHARED_BLOCKS, SegmentBuilder, SegmentIndex, SegmentKey, VALUE_BYTES_MAX, chunk_key,
    segment_key, split_key,
};
use super::shared_blocks::SharedBlockPlan;
use super::{
    BODY, CheckpointMeta, ColdTier, DELETED, FILTER, META, META_KEY, QUEUE, ROW, SEGMENT, SEGMENT_INDEX,
    SHARE, damaged, encode_queue, redb_error,
};
use crate::error::StoreError;
use crate::hot::large_rows::is_much_shorter;
use crate::hot::queue::QueueRow;
use crate::hot::{
    CheckpointEntry, CheckpointSnapshot, HotTier, QueuePlan, RepackGoal, RepackedQueue, WrittenQueue,
};
use crate::media::space::FileSpace;

/// Segments that one checkpoint removes at most; the rest is left for the next one.
pub(crate) const SWEEP_SEGMENTS_MAX: usize = 2048;

/// The result of a checkpoint.
#[derive(Debug, Default)]
pub struct CheckpointResult {
    /// The result for each queue of the snapshot.
    pub queues: Vec<WrittenQueue>,
    /// Whether settled segments are left for another checkpoint to remove.
    pub again: bool,
    /// The number of messages moved to the cold tier, counted per queue.
    pub messages: u64,
    /// Segments removed.
    pub removed: u64,
    /// Shared blocks written.
    pub shared_blocks: u64,
    /// Queues that were repacked.
    pub repacked: Vec<RepackedQueue>,
    /// Segments that were repacked.
    pub repacked_segments: u64,
    /// Whether repacking has left half-empty segments for another checkpoint.
    pub has_skipped: bool,
    /// Bytes of filters written.
    pub filter_bytes: u64,
    pub meta: CheckpointMeta,
}

impl CheckpointResult {
    /// Records the work that this leaves for another checkpoint. `space` must have the new page count.
    pub(crate) fn record_follow_up(&self, space: &FileSpace, hot: &mut HotTier) {
        if self.removed > 0 || self.repacked_segments > 0 {
            space.record_removal();
        }
        if self.has_skipped {
            hot.leftovers.record_skipped();
        }
        if self.repacked_segments > 0 {
            hot.leftovers.record_repacked();
        }
    }
}

/// Writes the snapshot as checkpoint number `before.serial + 1`.
///
/// # Errors
/// If redb fails. It is then unknown whether the checkpoint is durable.
pub(crate) fn write_checkpoint(
    cold: &ColdTier,
    before: &CheckpointMeta,
    snapshot: &CheckpointSnapshot,
    found: &LentFilters<'_>,
) -> Result<CheckpointResult, StoreError> {
    debug_assert!(snapshot.point.lsn >= before.lsn, "a checkpoint never stands before the previous one");
    let database = cold.access()?;
    cold.region().check_system_tables()?;
    cold.region().begin_commit();
    let mut tx = database.begin_write().map_err(redb_error("begin"))?;
    tx.set_durability(Durability::Immediate).map_err(redb_error("begin"))?;
    tx.set_quick_repair(true);
    let meta = CheckpointMeta {
        serial: before.serial + 1,
        lsn: snapshot.point.lsn,
        epoch: snapshot.point.epoch,
        next_queue: snapshot.next_queue,
        newest_wall: snapshot.newest_wall,
        stored_bytes: before.stored_bytes,
        next_shared_block: before.next_shared_block,
    };
    let mut written = CheckpointResult { meta, ..CheckpointResult::default() };
    let filters;
    {
        let mut tables = WriteTables::open(&tx)?;
        tables.repacking = snapshot.repacking;
        tables.shares = SharedBlockPlan::plan(&snapshot.queues, written.meta.next_shared_block);
        tables.write_shared_blocks(&mut written)?;
        for plan in &snapshot.queues {
            let done = tables.write_queue(plan, &mut written)?;
            written.queues.push(done);
        }
        tables.write_shares()?;
        filters = tables.write_filters(found, snapshot.is_last, &mut written)?;
        tables.remove_queues(&snapshot.deleted, &mut written)?;
        // Sort the rows by key, so that each page is written once. In another order the small cache writes a page
        // for nearly every row.
        let mut rows: Vec<_> = snapshot.rows.iter().collect();
        rows.sort_unstable_by_key(|((space, key), _)| (*space as u8, key));
        for ((space, key), value) in rows {
            tables.write_row(*space as u8, key, value.as_deref(), &mut written.meta)?;
        }
        let mut table = tx.open_table(META).map_err(redb_error("open a table"))?;
        table.insert(META_KEY, written.meta.encode().as_slice()).map_err(redb_error("write"))?;
        if let Some(known) = &snapshot.known {
            table.insert(KNOWN_KEY, known.as_slice()).map_err(redb_error("write"))?;
        }
    }
    tx.commit().map_err(redb_error("commit"))?;
    found.forget(&filters);
    Ok(written)
}

/// The tables of one checkpoint's transaction.
pub(crate) struct WriteTables<'tx> {
    pub(crate) segment: Table<'tx, &'static SegmentKey, &'static [u8]>,
    pub(crate) filter: Table<'tx, &'static SegmentKey, &'static [u8]>,
    pub(crate) index: Table<'tx, &'static SegmentKey, &'static [u8]>,
    body: Table<'tx, &'static [u8; 16], &'static [u8]>,
    pub(crate) share: Table<'tx, u64, &'static [u8]>,
    queue: Table<'tx, u32, &'static [u8]>,
    pub(crate) deleted: Table<'tx, u32, ()>,
    row: Table<'tx, &'static [u8], &'static [u8]>,
    pub(crate) shares: SharedBlockPlan,
    /// Segments that refer to each new shared block.
    references: HashMap<u64, u64>,
    pub(crate) builder: SegmentBuilder,
    /// Filters of new segments.
    pub(crate) new_filters: Vec<PendingFilter>,
    buffer: Vec<u8>,
    sweeps_left: usize,
    /// The remaining repacking work.
    pub(crate) repacking: Option<RepackGoal>,
}

impl<'tx> WriteTables<'tx> {
    pub(crate) fn open(tx: &'tx WriteTransaction) -> Result<Self, StoreError> {
        let failed = "open a table";
        Ok(Self {
            segment: tx.open_table(SEGMENT).map_err(redb_error(failed))?,
            filter: tx.open_table(FILTER).map_err(redb_error(failed))?,
            index: tx.open_table(SEGMENT_INDEX).map_err(redb_error(failed))?,
            body: tx.open_table(BODY).map_err(redb_error(failed))?,
            share: tx.open_table(SHARE).map_err(redb_error(failed))?,
            queue: tx.open_table(QUEUE).map_err(redb_error(failed))?,
            deleted: tx.open_table(DELETED).map_err(redb_error(failed))?,
            row: tx.open_table(ROW).map_err(redb_error(failed))?,
            shares: SharedBlockPlan::default(),
            references: HashMap::new(),
            builder: SegmentBuilder::default(),
            new_filters: Vec::new(),
            buffer: Vec::new(),
            sweeps_left: SWEEP_SEGMENTS_MAX,
            repacking: None,
        })
    }

    fn write_queue(
        &mut self,
        plan: &QueuePlan,
        written: &mut CheckpointResult,
    ) -> Result<WrittenQueue, StoreError> {
        let mut done = self.write_messages(plan, written)?;
        if let Some((queue_row, runs)) = &plan.row {
            let row = match self.repack_queue(plan, written)? {
                Some(repacked) => {
                    done.segments = (done.segments + repacked.added).saturating_sub(repacked.removed);
                    let queue_row = QueueRow { floor: repacked.floor, ..*queue_row };
                    encode_queue(&queue_row, done.segments, &repacked.runs, &plan.parts)
                }
                None => encode_queue(queue_row, done.segments, runs, &plan.parts),
            };
            self.queue.insert(plan.queue.0, row.as_slice()).map_err(redb_error("write"))?;
        }
        Ok(done)
    }

    /// Writes the queue's new segments, and removes settled ones.
    pub(crate) fn write_messages(
        &mut self,
        plan: &QueuePlan,
        written: &mut CheckpointResult,
    ) -> Result<WrittenQueue, StoreError> {
        let mut segments = plan.segments + self.write_segments(plan, written)?;
        written.messages += plan.entries.len() as u64;
        let mut swept = (!plan.is_unswept).then_some(plan.floor);
        for (start, end) in &plan.sweeps {
            let removed = self.sweep(plan.queue, *start, *end, written)?;
            segments = segments.saturating_sub(removed);
            if self.sweeps_left == 0 {
                swept = None;
                written.again = true;
                break;
            }
        }
        Ok(WrittenQueue { queue: plan.queue, segments, parts: plan.parts.clone(), swept })
    }

    fn write_segments(
        &mut self,
        plan: &QueuePlan,
        written: &mut CheckpointResult,
    ) -> Result<u64, StoreError> {
        let queue = plan.queue;
        let mut entries = plan.entries.as_slice();
        let mut segments = 0;
        let mut builder = std::mem::take(&mut self.builder);
        while let Some(first) = entries.first() {
            let key = segment_key(queue, first.seq);
            let (count, index, value) = builder.build(entries, &self.shares);
            let (now, rest) = entries.split_at(count);
            if index.chunked > 0 {
                self.write_chunks(queue, now)?;
            }
            self.insert_segment(&key, &index, value, &mut written.meta)?;
            if let Some(indexed) = &plan.indexed {
                let messages: Vec<&Message> = now.iter().map(|entry| &entry.message).collect();
                self.make_filter(indexed, &key, &index, &messages);
            }
            for shared_block in &index.shared_blocks {
                *self.references.entry(*shared_block).or_default() += 1;
            }
            entries = rest;
            segments += 1;
        }
        self.builder = builder;
        Ok(segments)
    }

    pub(crate) fn insert_segment(
        &mut self,
        key: &SegmentKey,
        index: &SegmentIndex,
        value: &[u8],
        meta: &mut CheckpointMeta,
    ) -> Result<(), StoreError> {
        self.segment.insert(key, value).map_err(redb_error("write"))?;
        self.index.insert(key, index.encode().as_slice()).map_err(redb_error("write"))?;
        meta.stored_bytes += index.stored;
        Ok(())
    }

    fn write_chunks(&mut self, queue: QueueId, entries: &[CheckpointEntry]) -> Result<(), StoreError> {
        for entry in entries.iter().filter(|e| e.message.size() as usize > INLINE_BYTES_MAX) {
            if self.shares.place(&entry.message).is_none() {
                self.write_large(queue, entry.seq, &entry.message)?;
            }
        }
        Ok(())
    }

    /// Writes a message's chunks straight from its payload: only the first one is put together in memory.
    fn write_large(&mut self, queue: QueueId, number: u64, message: &Message) -> Result<(), StoreError> {
        let mut first = Vec::with_capacity(VALUE_BYTES_MAX);
        message.encode_head(&mut first);
        let mut payload = message.payload();
        if first.len() < VALUE_BYTES_MAX {
            let (front, rest) = payload.split_at(payload.len().min(VALUE_BYTES_MAX - first.len()));
            first.extend_from_slice(front);
            payload = rest;
        }
        let parts = first.chunks(VALUE_BYTES_MAX).chain(payload.chunks(VALUE_BYTES_MAX));
        for (chunk, part) in (0u32..).zip(parts) {
            let key = chunk_key(queue, number, chunk);
            self.body.insert(&key, part).map_err(redb_error("write"))?;
        }
        Ok(())
    }

    pub(crate) fn write_shared_blocks(&mut self, written: &mut CheckpointResult) -> Result<(), StoreError> {
        let shares = std::mem::take(&mut self.shares);
        let mut buffer = std::mem::take(&mut self.buffer);
        for shared_block in shares.shared_blocks() {
            buffer.clear();
            match shared_block.messages.as_slice() {
                [large] if large.size() as usize > INLINE_BYTES_MAX => {
                    self.write_large(SHARED_BLOCKS, shared_block.id, large)?
                }
                messages => {
                    for message in messages {
                        message.encode(&mut buffer);
                    }
                    let key = chunk_key(SHARED_BLOCKS, shared_block.id, 0);
                    self.body.insert(&key, buffer.as_slice()).map_err(redb_error("write"))?;
                }
            }
            written.meta.next_shared_block = shared_block.id + 1;
            written.meta.stored_bytes += shared_block.bytes();
            written.shared_blocks += 1;
        }
        self.shares = shares;
        self.buffer = buffer;
        Ok(())
    }

    /// Writes the reference count of each new shared block. All segments that refer to the shared blocks must
    /// be written first.
    pub(crate) fn write_shares(&mut self) -> Result<(), StoreError> {
        for shared_block in self.shares.shared_blocks() {
            let references = self.references.get(&shared_block.id).copied().unwrap_or(0);
            assert!(references > 0, "a shared block is made for segments of this checkpoint");
            let row = encode_share(references, shared_block.bytes());
            self.share.insert(shared_block.id, row.as_slice()).map_err(redb_error("write"))?;
        }
        Ok(())
    }

    /// Drops one reference to `shared_block`, and the shared block with the last one.
    pub(crate) fn release_shared_block(
        &mut self,
        shared_block: u64,
        written: &mut CheckpointResult,
    ) -> Result<(), StoreError> {
        let row = self.share.get(shared_block).map_err(redb_error("read"))?;
        let (references, bytes) =
            row.and_then(|row| decode_share(row.value())).ok_or_else(|| damaged("a pack's count"))?;
        if references > 1 {
            let row = encode_share(references - 1, bytes);
            self.share.insert(shared_block, row.as_slice()).map_err(redb_error("write"))?;
            return Ok(());
        }
        self.share.remove(shared_block).map_err(redb_error("remove"))?;
        written.meta.stored_bytes = written.meta.stored_bytes.saturating_sub(bytes);
        self.remove_bodies(SHARED_BLOCKS, shared_block, shared_block)
    }

    pub(crate) fn remove_bodies(&mut self, queue: QueueId, first: u64, last: u64) -> Result<(), StoreError> {
        let from = chunk_key(queue, first, 0);
        let to = chunk_key(queue, last, u32::MAX);
        self.body.retain_in(&from..=&to, |_, _| false).map_err(redb_error("remove"))
    }

    /// Removes the segments that lie entirely within `start..end`, in order, up to the checkpoint's limit.
    /// Returns their number.
    pub(crate) fn sweep(
        &mut self,
        queue: QueueId,
        start: Seq,
        end: Seq,
        written: &mut CheckpointResult,
    ) -> Result<u64, StoreError> {
        let mut found = Vec::new();
        let range = segment_key(queue, start)..segment_key(queue, end);
        for item in self.index.range(&range.start..&range.end).map_err(redb_error("read"))? {
            if found.len() >= self.sweeps_left {
                break;
            }
            let (key, raw) = item.map_err(redb_error("read"))?;
            let index = SegmentIndex::decode(raw.value()).ok_or_else(|| damaged("a segment's index"))?;
            if index.last >= end {
                break;
            }
            found.push((*key.value(), index));
        }
        for (key, index) in &found {
            self.remove_segment(key, index, written)?;
            written.meta.stored_bytes = written.meta.stored_bytes.saturating_sub(index.stored);
        }
        self.sweeps_left -= found.len();
        written.removed += found.len() as u64;
        Ok(found.len() as u64)
    }

    pub(crate) fn remove_segment(
        &mut self,
        key: &SegmentKey,
        index: &SegmentIndex,
        written: &mut CheckpointResult,
    ) -> Result<(), StoreError> {
        self.segment.remove(key).map_err(redb_error("remove"))?;
        self.index.remove(key).map_err(redb_error("remove"))?;
        self.filter.remove(key).map_err(redb_error("remove"))?;
        if index.chunked > 0 {
            let (queue, first) = split_key(key);
            self.remove_bodies(queue, first, index.last)?;
        }
        for shared_block in &index.shared_blocks {
            self.release_shared_block(*shared_block, written)?;
        }
        Ok(())
    }

    pub(crate) fn remove_queues(
        &mut self,
        deleted: &[QueueId],
        written: &mut CheckpointResult,
    ) -> Result<(), StoreError> {
        for queue in deleted {
            self.queue.remove(queue.0).map_err(redb_error("remove"))?;
            self.deleted.insert(queue.0, ()).map_err(redb_error("write"))?;
        }
        while self.sweeps_left > 0 {
            let Some(queue) = self.deleted.first().map_err(redb_error("read"))?.map(|(id, _)| id.value())
            else {
                return Ok(());
            };
            self.sweep(QueueId(queue), 0, Seq::MAX, written)?;
            if self.sweeps_left > 0 {
                self.deleted.remove(queue).map_err(redb_error("remove"))?;
            }
        }
        written.again |= self.deleted.first().map_err(redb_error("read"))?.is_some();
        Ok(())
    }

    fn write_row(
        &mut self,
        space: u8,
        key: &[u8],
        value: Option<&[u8]>,
        meta: &mut CheckpointMeta,
    ) -> Result<(), StoreError> {
        let mut name = Vec::with_capacity(key.len() + 1);
        name.push(space);
        name.extend_from_slice(key);
        let old = match value {
            Some(value) => self.row.insert(name.as_slice(), value).map_err(redb_error("write"))?,
            None => self.row.remove(name.as_slice()).map_err(redb_error("remove"))?,
        };
        let old = old.map_or(0, |old| old.value().len() + name.len());
        meta.stored_bytes = meta.stored_bytes.saturating_sub(old as u64);
        meta.stored_bytes += value.map_or(0, |value| value.len() + name.len()) as u64;

        // Remove and reinsert a much shorter retained value: redb merges sparse pages only at a removal.
        if let Some(value) = value
            && space == RowSpace::Retained as u8
            && is_much_shorter(value.len(), old.saturating_sub(name.len()))
        {
            self.row.remove(name.as_slice()).map_err(redb_error("remove"))?;
            self.row.insert(name.as_slice(), value).map_err(redb_error("write"))?;
        }
        Ok(())
    }
}

/// Encodes a shared block's reference count and stored size as two varints.
pub(crate) fn encode_share(references: u64, bytes: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, references);
    put_varint(&mut out, bytes);
    out
}

/// How many segments refer to a shared block, and its stored size.
pub(crate) fn decode_share(mut raw: &[u8]) -> Option<(u64, u64)> {
    Some((take_varint(&mut raw)?, take_varint(&mut raw)?))
}
