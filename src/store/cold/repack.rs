//! Repacks segments in which settled messages lie between unsettled ones.
//!
//! Selectors leave such runs. Each run must be remembered while its messages are in a segment, and a
//! segment's space is freed only with its last message. So a checkpoint drops settled messages from segments,
//! those with most runs first, and merges the rest. The runs are then forgotten, in memory and in the queue's
//! row.
//!
//! This is safe only if no WAL record settles the same message again at the next start, so such a checkpoint
//! stands at the WAL's head. Bounds: [`SEGMENTS_MAX`] for each
//! checkpoint, and the messages of two segments in memory.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use redb::ReadableTable;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{Message, QueueId, Seq};

use super::read::{find, is_settled};
use super::segment::{
    SEGMENT_MESSAGES_MAX, SegmentIndex, SegmentKey, StoredBody, StoredEntry, VALUE_BYTES_MAX, decode_segment,
    segment_key, split_key,
};
use super::shared_blocks::SharedBlockPlan;
use super::write::{CheckpointResult, WriteTables, decode_share, encode_share};
use super::{damaged, redb_error};
use crate::error::StoreError;
use crate::hot::{QueuePlan, RepackGoal, RepackedQueue};

/// Segments that one checkpoint repacks.
const SEGMENTS_MAX: u64 = 512;

/// The result of repacking a queue.
pub(crate) struct RepackResult {
    /// All messages below this sequence number are settled.
    pub floor: Seq,
    /// Runs that are still to be remembered.
    pub runs: Vec<(Seq, Seq)>,
    /// The number of segments written.
    pub added: u64,
    /// The number of segments removed.
    pub removed: u64,
}

/// A segment in whose range settled runs lie.
struct SparseSegment {
    key: SegmentKey,
    index: SegmentIndex,
    /// The indexes, in the queue's list, of the settled runs that overlap the segment.
    runs: Range<usize>,
    is_half_empty: bool,
}

/// The state of repacking one queue: the unsettled messages of removed segments, which are to be rewritten.
struct Repack {
    queue: QueueId,
    indexed: Option<Arc<IndexedHeaders>>,
    /// All messages below this sequence number are settled, even those in no run.
    floor: Seq,
    entries: Vec<StoredEntry>,
    bytes: usize,
    /// One more than the last sequence number of the last removed segment.
    end: Seq,
    /// Whether another file may have messages between any two segments, which therefore must not be merged.
    is_scattered: bool,
    /// Shared blocks to which the old segments referred, once for each.
    released: Vec<u64>,
    added: u64,
    removed: u64,
}

impl WriteTables<'_> {
    /// Repacks segments of the queue, if the checkpoint has repacking left to do. The queue's new segments
    /// must be written first.
    pub(crate) fn repack_queue(
        &mut self,
        plan: &QueuePlan,
        written: &mut CheckpointResult,
    ) -> Result<Option<RepackResult>, StoreError> {
        let Some((queue_row, runs)) = &plan.row else { return Ok(None) };
        let Some(repacking) = self.repacking.filter(|repacking| repacking.excess > 0 && !runs.is_empty())
        else {
            return Ok(None);
        };
        // Find where this checkpoint's new segments begin: they have no settled message, and are not repacked.
        let fresh = plan.entries.first().map_or(Seq::MAX, |entry| entry.seq);
        let sparse = self.sparse_segments(plan.queue, runs, fresh)?;
        let chosen = choose(&sparse, repacking, SEGMENTS_MAX.saturating_sub(written.repacked_segments));
        let mut stay: Vec<bool> = runs.iter().map(|run| plan.is_needed_elsewhere(run)).collect();
        let mut repack = Repack::new(plan, queue_row.floor);
        for (segment, is_chosen) in sparse.iter().zip(chosen) {
            written.has_skipped |= segment.is_half_empty && !is_chosen;
            if !is_chosen || !self.take_segment(&mut repack, segment, &runs[segment.runs.clone()], written)? {
                stay[segment.runs.clone()].fill(true);
            }
        }
        self.write_rest(&mut repack, written)?;
        for shared_block in &repack.released {
            self.release_shared_block(*shared_block, written)?;
        }
        // Raise the floor to the first segment only if the queue is in one file: another may have older ones.
        let first = if plan.is_scattered { Some(0) } else { self.first_segment(plan.queue)? };
        let first = first.unwrap_or(queue_row.tail);
        let floor = floor_of(queue_row.floor.max(first), runs).min(plan.floor_elsewhere(queue_row.floor));
        let (kept, forgotten): (Vec<_>, Vec<_>) = runs.iter().zip(stay).partition(|(_, stays)| *stays);
        let plain =
            |runs: Vec<(&(Seq, Seq), bool)>| runs.into_iter().map(|(run, _)| *run).collect::<Vec<_>>();
        let mut runs = plain(kept);
        let forgotten = plain(forgotten);
        runs.retain(|(start, _)| *start > floor);
        self.repacking =
            Some(RepackGoal { excess: repacking.excess.saturating_sub(forgotten.len()), ..repacking });
        written.repacked_segments += repack.removed;
        written.repacked.push(RepackedQueue { queue: plan.queue, floor, forgotten });
        Ok(Some(RepackResult { floor, runs, added: repack.added, removed: repack.removed }))
    }

    /// The segments below `fresh` in whose ranges some of the runs lie, in order.
    fn sparse_segments(
        &self,
        queue: QueueId,
        runs: &[(Seq, Seq)],
        fresh: Seq,
    ) -> Result<Vec<SparseSegment>, StoreError> {
        let mut found = Vec::new();
        let mut at = 0;
        let mut next = 0;
        loop {
            at += runs[at..].partition_point(|(_, end)| *end <= next);
            let Some((start, _)) = runs.get(at) else { return Ok(found) };
            let Some((key, index)) = find(&self.index, queue, next.max(*start))? else { return Ok(found) };
            let (_, first) = split_key(&key);
            if first >= fresh {
                return Ok(found);
            }
            next = index.last + 1;
            let from = at + runs[at..].partition_point(|(_, end)| *end <= first);
            let until = from + runs[from..].partition_point(|(start, _)| *start < next);
            if from < until {
                let inside = |(start, end): &(Seq, Seq)| end.min(&next) - start.max(&first);
                let settled: u64 = runs[from..until].iter().map(inside).sum();
                let is_half_empty = settled * 2 >= u64::from(index.count);
                found.push(SparseSegment { key, index, runs: from..until, is_half_empty });
            }
        }
    }

    /// Removes a segment from its table and moves its unsettled messages to `repack`. One without a settled
    /// message stays. `false`: it is unreadable, so its runs are still needed.
    fn take_segment(
        &mut self,
        repack: &mut Repack,
        segment: &SparseSegment,
        mut runs: &[(Seq, Seq)],
        written: &mut CheckpointResult,
    ) -> Result<bool, StoreError> {
        let SparseSegment { key, index, .. } = segment;
        let (queue, first) = split_key(key);
        let value = self.segment.get(key).map_err(redb_error("read"))?;
        let Some(entries) = value.and_then(|value| decode_segment(first, value.value()).ok()) else {
            return Ok(false);
        };
        let (settled, live): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .partition(|entry| entry.seq < repack.floor || is_settled(&mut runs, entry.seq));
        if settled.is_empty() {
            return Ok(true);
        }
        let is_next =
            !repack.is_scattered && repack.end <= first && !self.has_segment_in(queue, repack.end..first)?;
        if !is_next {
            self.write_rest(repack, written)?;
        }
        for entry in settled.iter().filter(|entry| matches!(entry.body, StoredBody::Chunked(_))) {
            self.remove_bodies(queue, entry.seq, entry.seq)?;
        }
        self.segment.remove(key).map_err(redb_error("remove"))?;
        self.index.remove(key).map_err(redb_error("remove"))?;
        self.filter.remove(key).map_err(redb_error("remove"))?;
        written.meta.stored_bytes = written.meta.stored_bytes.saturating_sub(index.stored);
        repack.take(live, index);
        while repack.is_full() {
            self.write_one(repack, written)?;
        }
        Ok(true)
    }

    /// Whether a segment of `queue` begins in `range`.
    fn has_segment_in(&self, queue: QueueId, range: Range<Seq>) -> Result<bool, StoreError> {
        let from = segment_key(queue, range.start);
        let to = segment_key(queue, range.end);
        Ok(self.index.range(&from..&to).map_err(redb_error("read"))?.next().is_some())
    }

    fn write_rest(&mut self, repack: &mut Repack, written: &mut CheckpointResult) -> Result<(), StoreError> {
        while !repack.entries.is_empty() {
            self.write_one(repack, written)?;
        }
        debug_assert!(repack.bytes == 0, "I4: the byte count covers exactly the entries left to rewrite");
        Ok(())
    }

    /// Writes a segment of the first entries.
    fn write_one(&mut self, repack: &mut Repack, written: &mut CheckpointResult) -> Result<(), StoreError> {
        let mut builder = std::mem::take(&mut self.builder);
        let key = segment_key(repack.queue, repack.entries[0].seq);
        let (count, index, value) = builder.build(&repack.entries, &SharedBlockPlan::default());
        self.insert_segment(&key, &index, value, &mut written.meta)?;
        self.builder = builder;
        for shared_block in &index.shared_blocks {
            self.retain_shared_block(*shared_block)?;
        }
        if let Some(indexed) = &repack.indexed
            && let Some(messages) = inline(&repack.entries[..count])
        {
            self.make_filter(indexed, &key, &index, &messages);
        }
        let gone: usize = repack.entries.drain(..count).map(|entry| weight(&entry)).sum();
        repack.bytes -= gone;
        repack.added += 1;
        Ok(())
    }

    /// Increments the reference count of `shared_block`.
    fn retain_shared_block(&mut self, shared_block: u64) -> Result<(), StoreError> {
        let row = self.share.get(shared_block).map_err(redb_error("read"))?;
        let (references, bytes) =
            row.and_then(|row| decode_share(row.value())).ok_or_else(|| damaged("a pack's count"))?;
        let row = encode_share(references + 1, bytes);
        self.share.insert(shared_block, row.as_slice()).map_err(redb_error("write"))?;
        Ok(())
    }

    /// Where the queue's first segment begins.
    fn first_segment(&self, queue: QueueId) -> Result<Option<Seq>, StoreError> {
        Ok(find(&self.index, queue, 0)?.map(|(key, _)| split_key(&key).1))
    }
}

impl Repack {
    fn new(plan: &QueuePlan, floor: Seq) -> Self {
        Self {
            queue: plan.queue,
            indexed: plan.indexed.clone(),
            floor,
            entries: Vec::new(),
            bytes: 0,
            end: 0,
            is_scattered: plan.is_scattered,
            released: Vec::new(),
            added: 0,
            removed: 0,
        }
    }

    fn take(&mut self, live: Vec<StoredEntry>, index: &SegmentIndex) {
        self.bytes += live.iter().map(weight).sum::<usize>();
        self.entries.extend(live);
        self.end = index.last + 1;
        self.released.extend(&index.shared_blocks);
        self.removed += 1;
    }

    /// Whether the collected entries exceed one segment.
    fn is_full(&self) -> bool {
        self.bytes > VALUE_BYTES_MAX || self.entries.len() > SEGMENT_MESSAGES_MAX
    }
}

/// The messages of `entries`; `None` if any is stored outside its segment, in chunks or in a shared block.
pub(crate) fn inline(entries: &[StoredEntry]) -> Option<Vec<&Message>> {
    let mut messages = Vec::with_capacity(entries.len());
    for entry in entries {
        let StoredBody::Inline(message) = &entry.body else { return None };
        messages.push(message);
    }
    Some(messages)
}

/// The approximate size of an entry in a segment, in bytes.
fn weight(entry: &StoredEntry) -> usize {
    const HEAD_BYTES: usize = 8;
    match &entry.body {
        StoredBody::Inline(message) => HEAD_BYTES + message.size() as usize,
        StoredBody::Chunked(_) | StoredBody::Shared(_) => 2 * HEAD_BYTES,
    }
}

/// Chooses the segments to repack: those with most runs, until the excess is gone.
fn choose(sparse: &[SparseSegment], repacking: RepackGoal, most: u64) -> Vec<bool> {
    let runs = |at: &usize| sparse[*at].runs.len();
    let mut order: Vec<usize> =
        (0..sparse.len()).filter(|at| repacking.full_too || sparse[*at].is_half_empty).collect();
    order.sort_by_key(|at| Reverse(runs(at)));
    let mut chosen = vec![false; sparse.len()];
    let mut sum = 0;
    for at in order.into_iter().take(usize::try_from(most).unwrap_or(usize::MAX)) {
        if sum >= repacking.excess {
            break;
        }
        sum += runs(&at);
        chosen[at] = true;
    }
    chosen
}

/// Advances `floor` to the end of a settled run that contains it.
fn floor_of(floor: Seq, runs: &[(Seq, Seq)]) -> Seq {
    runs.iter().take_while(|(start, _)| *start <= floor).fold(floor, |floor, (_, end)| floor.max(*end))
}
