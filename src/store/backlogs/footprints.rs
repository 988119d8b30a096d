//! Measures what each queue takes of the disk, so that the broker knows who fills it.
//!
//! The figures come from the index of segments, so nothing is stored for them, and they are known after a restart.
//! The index does not show the [empty part of pages](PageSlack), which is divided among the small segments.
//!
//! Bounds: nothing is measured until a file is half full. A measurement reads about a thousandth of what the queues
//! hold, and the next one is due when the files have changed by their room divided by [`CHANGE_DIVISOR`].

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use redb::{ReadableDatabase, ReadableTable};
use tidegate_model::storage::disk_bytes;
use tidegate_model::storage::footprint::QueueFootprint;
use tidegate_model::{QueueId, Seq, StoreEvent};

use super::{Backlogs, catch_damage};
use crate::cold::database::catch_panic::guard_pages;
use crate::cold::segment::{FILL_BYTES, SegmentIndex, segment_key};
use crate::cold::write::decode_share;
use crate::cold::{ColdTier, SEGMENT_INDEX, SHARE, damaged, redb_error};
use crate::error::StoreError;
use crate::hot::queue::BacklogPart;
use crate::state::SharedState;

const CHANGE_DIVISOR: u64 = 64;
/// The sizes of so many shared blocks of a queue are looked up. Of the later ones, an ever smaller sample is.
const EXACT_BLOCKS: u64 = 256;
/// The largest value that shares a page with others.
const SHARED_PAGE_BYTES_MAX: u64 = 2048;
/// A segment of fewer bytes is small: its pages may be half empty.
const SMALL_SEGMENT_BYTES: u64 = FILL_BYTES[2] as u64;

/// The totals of all files, by which a change is noticed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileTotals {
    written_bytes: u64,
    stored_bytes: u64,
    files: usize,
}

/// A queue that has messages behind the write-ahead log.
struct ColdQueue {
    id: QueueId,
    floor: Seq,
    cold_bytes: u64,
    parts: Vec<BacklogPart>,
}

/// The part of one file's pages that no stored value explains. Thousands of small backlogs have small segments, which
/// are inserted all over the B-tree, so its pages are split and stay partly empty.
#[derive(Debug)]
struct PageSlack {
    bytes: u64,
    /// The bytes that are to blame: small segments, and the stored values that belong to no measured queue.
    blamed_bytes: u64,
    /// Each queue's part of those bytes.
    blamed_by_queue: Vec<(QueueId, u64)>,
}

impl PageSlack {
    fn new(cold: &ColdTier, stored_bytes: u64) -> Self {
        let bytes = cold.region().space().room(0).used.saturating_sub(stored_bytes);
        Self { bytes, blamed_bytes: stored_bytes, blamed_by_queue: Vec::new() }
    }

    /// Records a segment of `stored_bytes`, for which its queue is charged `own_bytes`.
    fn add_segment(&mut self, queue: QueueId, stored_bytes: u64, own_bytes: u64) {
        self.bytes = self.bytes.saturating_sub(own_bytes.saturating_sub(stored_bytes));
        // A value that has a page of its own causes slack only in the page that it splits.
        let is_small = stored_bytes < SMALL_SEGMENT_BYTES;
        let blamed_bytes = if is_small { stored_bytes.min(SHARED_PAGE_BYTES_MAX) } else { 0 };
        self.blamed_bytes = self.blamed_bytes.saturating_sub(stored_bytes - blamed_bytes);
        match self.blamed_by_queue.last_mut() {
            Some((last, sum)) if *last == queue => *sum += blamed_bytes,
            _ => self.blamed_by_queue.push((queue, blamed_bytes)),
        }
    }

    /// Each queue's part of the slack. It is at most the bytes that are to blame, since a split leaves a page half
    /// full.
    fn parts(&self) -> impl Iterator<Item = (QueueId, u64)> {
        let percent = (self.bytes * 100).checked_div(self.blamed_bytes).unwrap_or(0).min(100);
        self.blamed_by_queue.iter().map(move |&(queue, bytes)| (queue, bytes * percent / 100))
    }
}

impl Backlogs {
    /// Reports the footprints of the queues to the driver, if they are due. No checkpoint may be running.
    pub(crate) fn report_footprints(&self, shared: &SharedState) {
        if !self.take_due_measurement(shared) {
            return;
        }

        // Skip a queue that cannot be measured: the next read of its messages finds the fault, and reports it.
        let mut slack_by_file = BTreeMap::new();
        let measure = |queue: ColdQueue| Some((queue.id, self.measure(shared, &queue, &mut slack_by_file)?));
        let mut footprints: BTreeMap<_, _> = cold_queues(shared).into_iter().filter_map(measure).collect();
        for (queue, slack_bytes) in slack_by_file.values().flat_map(PageSlack::parts) {
            footprints.entry(queue).and_modify(|footprint| footprint.own_bytes += slack_bytes);
        }
        shared.events.push(StoreEvent::Footprints(footprints.into_values().collect()));
    }

    fn take_due_measurement(&self, shared: &SharedState) -> bool {
        let Some(room_bytes) = shared.room_report.least_half_full_bytes() else { return false };
        let mut now = FileTotals {
            written_bytes: shared.counters.cold_bytes.load(Ordering::Relaxed),
            stored_bytes: shared.meta().stored_bytes,
            files: 1,
        };
        for file in self.files() {
            now.written_bytes += file.counters.cold_bytes.load(Ordering::Relaxed);
            now.stored_bytes += file.meta().stored_bytes;
            now.files += 1;
        }

        let mut then = self.measured_at.lock().unwrap_or_else(PoisonError::into_inner);
        let written_bytes = now.written_bytes.abs_diff(then.written_bytes);
        let changed_bytes = written_bytes.max(now.stored_bytes.abs_diff(then.stored_bytes));
        let is_due = changed_bytes > room_bytes / CHANGE_DIVISOR || now.files != then.files;
        if is_due {
            *then = now;
        }
        is_due
    }

    /// `slack_by_file` has the store's own file under `None`.
    fn measure(
        &self,
        shared: &SharedState,
        queue: &ColdQueue,
        slack_by_file: &mut BTreeMap<Option<u8>, PageSlack>,
    ) -> Option<QueueFootprint> {
        let mut footprint =
            QueueFootprint { queue: queue.id, message_bytes: queue.cold_bytes, ..QueueFootprint::default() };
        let slack = slack_by_file
            .entry(None)
            .or_insert_with(|| PageSlack::new(&shared.cold, shared.meta().stored_bytes));
        guard_pages(|| add_segments(&shared.cold, queue, Seq::MAX, &mut footprint, slack)).ok()?;
        for part in queue.parts.iter().filter(|part| part.end > queue.floor) {
            let file = self.file(part.file)?;
            let slack = slack_by_file
                .entry(Some(part.file))
                .or_insert_with(|| PageSlack::new(&file.cold, file.meta().stored_bytes));
            catch_damage(|| add_segments(&file.cold, queue, part.end, &mut footprint, slack)).ok()?;
        }
        Some(footprint)
    }
}

fn cold_queues(shared: &SharedState) -> Vec<ColdQueue> {
    let hot = shared.hot();
    let cold = hot.queues.iter().filter(|(_, queue)| queue.extents.is_none() && queue.cold_bytes > 0);
    cold.map(|(id, queue)| ColdQueue {
        id: *id,
        floor: queue.floor,
        cold_bytes: queue.cold_bytes,
        parts: queue.parts.clone(),
    })
    .collect()
}

/// Adds the queue's segments in `cold` that begin before `end`, and the shared blocks that they refer to.
fn add_segments(
    cold: &ColdTier,
    queue: &ColdQueue,
    end: Seq,
    footprint: &mut QueueFootprint,
    slack: &mut PageSlack,
) -> Result<(), StoreError> {
    let database = cold.access()?;
    let tx = database.begin_read().map_err(redb_error("begin"))?;
    let indexes = tx.open_table(SEGMENT_INDEX).map_err(redb_error("open a table"))?;
    let shares = tx.open_table(SHARE).map_err(redb_error("open a table"))?;

    let keys = segment_key(queue.id, 0)..segment_key(queue.id, end);
    let mut last_block = None;
    let mut blocks = 0;
    for item in indexes.range(&keys.start..&keys.end).map_err(redb_error("read"))? {
        let (_, raw) = item.map_err(redb_error("read"))?;
        let index = SegmentIndex::decode(raw.value()).ok_or_else(|| damaged("a segment's index"))?;
        if index.last < queue.floor {
            continue;
        }

        let values = u64::from(index.chunked.max(1));
        let own_bytes = values * page_bytes(index.stored / values);
        footprint.own_bytes += own_bytes;
        slack.add_segment(queue.id, index.stored, own_bytes);
        for block in index.shared_blocks {
            // Count a block once, although neighbouring segments may both refer to it.
            if last_block >= Some(block) {
                continue;
            }
            last_block = Some(block);
            let stride = 1 + blocks / EXACT_BLOCKS;
            if blocks % stride == 0 {
                footprint.shared_bytes += stride * shared_block_bytes(&shares, block)?;
            }
            blocks += 1;
        }
    }
    footprint.last_shared_block = footprint.last_shared_block.max(last_block);
    Ok(())
}

fn shared_block_bytes(
    shares: &impl ReadableTable<u64, &'static [u8]>,
    block: u64,
) -> Result<u64, StoreError> {
    let row = shares.get(block).map_err(redb_error("read"))?;
    let share = row.and_then(|row| decode_share(row.value()));
    share.map(|(_, bytes)| page_bytes(bytes)).ok_or_else(|| damaged("a shared block's count"))
}

/// The pages that one stored value of so many bytes takes. Small values share a page, and a larger one has its own,
/// whose size is a power of two.
fn page_bytes(bytes: u64) -> u64 {
    let size = u32::try_from(bytes).unwrap_or(u32::MAX);
    if (SHARED_PAGE_BYTES_MAX + 1..=FILL_BYTES[1] as u64).contains(&bytes) {
        bytes.next_power_of_two()
    } else {
        disk_bytes(size)
    }
}
