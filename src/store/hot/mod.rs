//! The index in memory of everything that the ring holds, and the settled state of all queues.
//!
//! One `Hot` is shared by the writer (applies batches), the page loader (reads) and the checkpoint (forgets
//! what it has moved to the cold tier), behind one mutex that is held briefly. Between the writer's commits
//! it equals what is durable: that is when a [`Snapshot`] may be taken.

pub(crate) mod extents;
pub(crate) mod packed;
pub(crate) mod queue;
mod snapshot;
pub(crate) mod sums;

use std::cmp::Reverse;
use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::message::Message;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::storage::{Op, QueueId, RecoveredQueue, Row, Seq, Space, Target};
use tidegate_model::time::Wall;

use crate::error::StoreError;
use crate::ring::Point;
use crate::ring::record::Lsn;
use extents::Extents;
use queue::{Contradiction, HotQueue, Part, Stamp};
pub(crate) use snapshot::{FoldEntry, FoldedQueue, QueueFold, Snapshot};
use sums::Sums;

/// Settled runs of all queues that are remembered, about; each takes some 40 bytes of memory. Beyond it,
/// checkpoints pack the segments anew in which the runs lie, and forget the runs. With twice as many, batches
/// wait for such a checkpoint that is in progress.
pub const SETTLED_RUNS_MAX: usize = 16_384;

/// A queue with fewer runs than this part of the bound is not worth a look when segments are packed anew.
const RUNS_WORTH_PART: usize = 1024;

/// A row's name.
pub type RowKey = (Space, Box<[u8]>);

/// A row's new value; `None`: it is deleted.
pub type RowChange = (RowKey, Option<Box<[u8]>>);

/// Everything in memory.
#[derive(Debug, Default)]
pub struct Hot {
    /// All queues.
    pub queues: HashMap<QueueId, HotQueue>,
    /// Rows that the cold tier does not have yet; `None`: deleted.
    pub rows: HashMap<RowKey, Option<Box<[u8]>>>,
    /// Queues that the next checkpoint looks at, each once.
    dirty: Vec<QueueId>,
    /// Scratch queues with messages that are in memory alone.
    spilling: Vec<QueueId>,
    /// Parts of the scratch file that nobody needs any more.
    pub freed: Vec<u32>,
    /// Queues that were deleted since the last checkpoint.
    deleted: Vec<QueueId>,
    /// What those had in other files.
    gone: Vec<(QueueId, Part)>,
    /// The files for backlogs that queues name, by their places in the configuration.
    pub places: HashMap<QueueId, u8>,
    /// The next snapshot is to say what all queues have in other files.
    pub wants_standing: bool,
    /// The lowest identifier that no queue ever had.
    pub next_queue: u32,
    /// The newest time seen.
    pub newest_wall: Wall,
    /// What selectors ask queues for. Other queues' segments get no filters.
    pub asked: HashMap<QueueId, Arc<IndexedHeaders>>,
    /// Bytes of the cold tier that were settled since the last checkpoint.
    pub dead_bytes: u64,
    /// What all queues but scratch queues have together.
    pub sums: Sums,
    /// The bound on them.
    pub runs_max: usize,
    /// Packing has not helped before: the next attempt is made with so many runs.
    runs_futile: usize,
}

/// How a checkpoint packs segments anew that consumers have left holes in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packing {
    /// Settled runs that are to go.
    pub excess: usize,
    /// Segments that are less than half empty may be packed too.
    pub full_too: bool,
}

/// What packing has made of one queue.
#[derive(Debug)]
pub struct PackedQueue {
    /// The queue.
    pub queue: QueueId,
    /// Everything below is settled.
    pub floor: Seq,
    /// Runs that need not be remembered.
    pub forgotten: Vec<(Seq, Seq)>,
}

impl Hot {
    /// Nothing, with a bound on what is remembered of settled messages.
    #[must_use]
    pub fn with_runs_max(runs_max: usize) -> Self {
        Self { runs_max, ..Self::default() }
    }

    /// Takes up a queue as the cold tier knows it.
    pub fn take_up(&mut self, id: QueueId, queue: HotQueue) {
        let has_segments = queue.segments > 0 || !queue.parts.is_empty();
        self.queues.insert(id, queue);
        if has_segments {
            self.touch(id);
        }
    }

    /// Counts everything afresh.
    pub fn count(&mut self) {
        self.sums = Sums::default();
        self.queues.values().for_each(|queue| self.sums.change(Sums::default(), queue));
    }

    /// There are more settled runs than are to be remembered.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.sums.runs > self.runs_max.max(self.runs_futile)
    }

    /// There are so many that nothing more is to be settled before the checkpoint that packs segments has
    /// ended.
    #[must_use]
    pub fn is_overcrowded(&self) -> bool {
        self.sums.runs > 2 * self.runs_max
    }

    /// Applies one operation whose record is at `lsn`. At replay, what the cold tier knows already is
    /// skipped.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] when the operation contradicts the state.
    pub fn apply(&mut self, op: Op, lsn: Lsn, replay: bool) -> Result<(), StoreError> {
        match op {
            Op::Enqueue { message, mut targets } => {
                // The last target takes the message itself: most messages have one.
                let Some(last) = targets.pop() else { return Ok(()) };
                for target in targets {
                    self.enqueue(target, message.clone(), lsn, replay)?;
                }
                self.enqueue(last, message, lsn, replay)?;
            }
            Op::Settle { queue, first, count, bytes } => self.settle(queue, first, count, bytes, replay)?,
            Op::CreateQueue { queue } => {
                self.next_queue = self.next_queue.max(queue.0.saturating_add(1));
                self.queues.entry(queue).or_default();
                self.touch(queue);
            }
            Op::CreateScratch { queue } => {
                self.next_queue = self.next_queue.max(queue.0.saturating_add(1));
                let scratch = HotQueue { extents: Some(Box::default()), ..HotQueue::default() };
                self.queues.insert(queue, scratch);
            }
            Op::SplitPoint => {}
            Op::Place { queue, backlog } => drop(self.places.insert(queue, backlog)),
            Op::DeleteQueue { queue } => self.delete_queue(queue),
            Op::Put { space, key, value } => {
                self.note_asked(space, &key, &value);
                self.rows.insert((space, key), Some(value));
            }
            Op::Delete { space, key } => {
                if let Some(queue) = IndexedHeaders::queue_of(space, &key) {
                    self.asked.remove(&queue);
                }
                self.rows.insert((space, key), None);
            }
        }
        Ok(())
    }

    /// A row may say what a queue is asked for.
    pub fn note_asked(&mut self, space: Space, key: &[u8], value: &[u8]) {
        if let Some(queue) = IndexedHeaders::queue_of(space, key) {
            self.asked.insert(queue, Arc::new(IndexedHeaders::decode(value)));
        }
    }

    fn enqueue(
        &mut self,
        target: Target,
        message: Message,
        lsn: Lsn,
        replay: bool,
    ) -> Result<(), StoreError> {
        let id = target.queue;
        let Some(queue) = self.queues.get_mut(&id) else { return unknown_queue(id, replay) };
        let before = Sums::of(queue);
        queue.enqueue(target.seq, lsn, target.options, message).map_err(|e| contradiction(id, &e))?;
        if queue.extents.is_some() {
            if !std::mem::replace(&mut queue.dirty, true) {
                self.spilling.push(id);
            }
            return Ok(());
        }
        self.sums.change(before, queue);
        if !queue.dirty {
            queue.dirty = true;
            self.dirty.push(id);
        }
        Ok(())
    }

    fn settle(
        &mut self,
        id: QueueId,
        first: Seq,
        count: u64,
        bytes: u64,
        replay: bool,
    ) -> Result<(), StoreError> {
        let Some(queue) = self.queues.get_mut(&id) else { return unknown_queue(id, replay) };
        let before = Sums::of(queue);
        let dead = queue.settle(first, count, bytes).map_err(|e| contradiction(id, &e))?;
        if let Some(extents) = &mut queue.extents {
            extents.forget_below(queue.floor, queue.cold_messages == 0, &mut self.freed);
            return Ok(());
        }
        self.dead_bytes += dead;
        self.sums.change(before, queue);
        if !queue.dirty {
            queue.dirty = true;
            self.dirty.push(id);
        }
        Ok(())
    }

    fn delete_queue(&mut self, id: QueueId) {
        self.places.remove(&id);
        if let Some(queue) = self.queues.remove(&id) {
            if let Some(extents) = &queue.extents {
                return self.freed.extend(extents.places());
            }
            self.sums.change(Sums::of(&queue), &HotQueue::default());
            self.dead_bytes += queue.cold_bytes;
            self.gone.extend(queue.parts.iter().map(|part| (id, *part)));
        }
        if self.asked.remove(&id).is_some() {
            self.rows.insert((Space::Broker, IndexedHeaders::key(id)), None);
        }
        self.deleted.push(id);
    }

    /// Forgets what queues were asked for that an older program has ended.
    pub fn forget_unasked(&mut self) {
        let gone: Vec<QueueId> =
            self.asked.keys().filter(|id| !self.queues.contains_key(*id)).copied().collect();
        for id in gone {
            self.asked.remove(&id);
            self.rows.insert((Space::Broker, IndexedHeaders::key(id)), None);
        }
    }

    /// The next checkpoint looks at this queue.
    pub fn touch(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.get_mut(&id)
            && !queue.dirty
        {
            queue.dirty = true;
            self.dirty.push(id);
        }
    }

    /// A scratch queue with messages that are in memory alone.
    #[must_use]
    pub fn next_spilling(&self) -> Option<QueueId> {
        self.spilling.last().copied()
    }

    /// All of the queue is in the scratch file, the newest part where `more` says.
    pub fn spilled(&mut self, id: QueueId, more: Option<Extents>) {
        self.spilling.retain(|other| *other != id);
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.dirty = false;
        queue.forget_before(Lsn::MAX);
        if let (Some(extents), Some(more)) = (&mut queue.extents, more) {
            extents.join(more);
        }
    }

    /// Where in the scratch file up to `len` bytes of the queue are, from `at` on; `None`: the queue is gone.
    #[must_use]
    pub fn scratch_parts(&self, id: QueueId, at: u64, len: u64) -> Option<Vec<(u64, u64)>> {
        self.queues.get(&id)?.extents.as_ref().map(|extents| extents.parts(at, len))
    }

    /// The queue was read up to the message `seq`, which begins at `at` in its trail, or behind it.
    pub fn read_to(&mut self, id: QueueId, seq: Seq, at: u64) {
        if let Some(extents) = self.queues.get_mut(&id).and_then(|queue| queue.extents.as_mut()) {
            extents.note(seq, at);
        }
    }

    /// Some change is not in the cold tier yet.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        let is_clean = self.dirty.is_empty() && self.deleted.is_empty() && self.rows.is_empty();
        !is_clean || self.wants_standing
    }

    /// The record of the oldest unsettled hot message.
    #[must_use]
    pub fn oldest_live(&self) -> Option<Lsn> {
        let first = |queue: &HotQueue| queue.entries.iter().find(|e| e.message.is_some()).map(|e| e.lsn);
        self.queues
            .values()
            .filter(|queue| queue.hot_messages > 0 && queue.extents.is_none())
            .filter_map(first)
            .min()
    }

    /// Takes everything that a checkpoint at `point` must write. The caller makes sure that all applied
    /// operations are durable and that no other checkpoint is in progress. With `packing` the point is the
    /// ring's head.
    pub fn snapshot(&mut self, point: Point, packing: Option<Packing>) -> Snapshot {
        let worth = packing.map(|_| (self.runs_max / RUNS_WORTH_PART).max(1));
        if let Some(worth) = worth {
            self.touch_holey(worth);
        }
        let dirty = std::mem::take(&mut self.dirty);
        let queues = dirty.into_iter().filter_map(|id| {
            let queue = self.queues.get_mut(&id)?;
            queue.dirty = false;
            if worth.is_some_and(|worth| queue.runs.len() >= worth) {
                // Its row changes with its segments.
                queue.written = None;
            }
            let (asked, place) = (self.asked.get(&id).cloned(), self.places.get(&id).copied());
            Some(QueueFold { asked, place, ..fold_queue(id, queue, point.lsn) })
        });
        Snapshot {
            point,
            queues: queues.collect(),
            deleted: std::mem::take(&mut self.deleted),
            gone: std::mem::take(&mut self.gone),
            standing: self.take_standing(),
            known: None,
            // With its memory: there may have been many.
            rows: std::mem::take(&mut self.rows).into_iter().collect(),
            next_queue: self.next_queue,
            newest_wall: self.newest_wall,
            dead_bytes: std::mem::take(&mut self.dead_bytes),
            packing,
            is_last: false,
        }
    }

    fn take_standing(&mut self) -> Option<HashMap<QueueId, Vec<Part>>> {
        let wanted = std::mem::take(&mut self.wants_standing);
        wanted.then(|| self.queues.iter().map(|(id, queue)| (*id, queue.parts.clone())).collect())
    }

    /// The next checkpoint looks at all queues with so many runs, and at those with most of them first.
    fn touch_holey(&mut self, worth: usize) {
        let holey =
            self.queues.iter().filter(|(_, queue)| queue.extents.is_none() && queue.runs.len() >= worth);
        let holey: Vec<QueueId> = holey.map(|(id, _)| *id).collect();
        holey.into_iter().for_each(|id| self.touch(id));
        let runs = |id: &QueueId| self.queues.get(id).map_or(0, |queue| queue.runs.len());
        self.dirty.sort_by_key(|id| Reverse(runs(id)));
    }

    /// Segments were packed anew, and the checkpoint is durable: forgets what they tell.
    pub fn forget_packed(&mut self, packing: Packing, packed: &[PackedQueue]) {
        let runs = self.sums.runs;
        for done in packed {
            let Some(queue) = self.queues.get_mut(&done.queue) else { continue };
            let before = Sums::of(queue);
            queue.forget_runs(&done.forgotten);
            queue.raise_floor(done.floor);
            self.sums.change(before, queue);
        }
        let is_futile = packing.full_too && self.sums.runs >= runs;
        self.runs_futile = if is_futile { self.sums.runs + self.runs_max / 4 } else { 0 };
    }

    /// The checkpoint is durable: forgets what the cold tier has now.
    pub fn finish(&mut self, point: Point, folded: &[FoldedQueue]) {
        for done in folded {
            let Some(queue) = self.queues.get_mut(&done.queue) else {
                // It was deleted meanwhile, and nobody else knows what it has elsewhere.
                self.gone.extend(done.parts.iter().map(|part| (done.queue, *part)));
                continue;
            };
            let before = Sums::of(queue);
            queue.forget_before(point.lsn);
            self.sums.change(before, queue);
            queue.segments = done.segments;
            queue.parts.clone_from(&done.parts);
            if let Some(swept) = done.swept {
                queue.swept = swept;
            }
            if done.swept.is_none() || !queue.entries.is_empty() {
                self.touch(done.queue);
            }
        }
    }

    /// The checkpoint failed: everything it was to write is still to be written.
    pub fn put_back(&mut self, snapshot: Snapshot) {
        for fold in &snapshot.queues {
            if let Some(queue) = self.queues.get_mut(&fold.queue) {
                queue.written = None;
                queue.swept = queue.swept.min(fold.floor.saturating_sub(1));
                for (start, _) in fold.sweeps.iter().skip(1) {
                    queue.touched.push(*start);
                }
            }
            self.touch(fold.queue);
        }
        self.deleted.extend(snapshot.deleted);
        self.gone.extend(snapshot.gone);
        self.wants_standing |= snapshot.standing.is_some();
        for (key, value) in snapshot.rows {
            self.rows.entry(key).or_insert(value);
        }
        self.dead_bytes += snapshot.dead_bytes;
    }

    /// All queues as [`tidegate_model::storage::Recovered`] lists them.
    #[must_use]
    pub fn recovered_queues(&self) -> Vec<RecoveredQueue> {
        let mut all: Vec<_> = self
            .queues
            .iter()
            .map(|(id, queue)| {
                let (messages, bytes) = queue.total();
                RecoveredQueue { queue: *id, head: queue.floor, tail: queue.tail, messages, bytes }
            })
            .collect();
        all.sort_unstable_by_key(|queue| queue.queue);
        all
    }

    /// What the ring has changed of the rows in the wanted spaces.
    #[must_use]
    pub fn row_changes(&self, is_wanted: impl Fn(Space) -> bool) -> Vec<RowChange> {
        let wanted = self.rows.iter().filter(|(key, _)| is_wanted(key.0));
        wanted.map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

/// Applies `changes` to `rows` and orders them by space and key, without a second copy of them.
pub fn merge_rows(rows: &mut Vec<Row>, mut changes: Vec<RowChange>) {
    changes.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    rows.retain(|row| {
        changes.binary_search_by(|((space, key), _)| (space, key).cmp(&(&row.0, &row.1))).is_err()
    });
    rows.reserve_exact(changes.len());
    rows.extend(changes.into_iter().filter_map(|((space, key), value)| Some((space, key, value?))));
    rows.sort_unstable_by(|one, other| (one.0, &one.1).cmp(&(other.0, &other.1)));
    rows.shrink_to_fit();
}

fn fold_queue(id: QueueId, queue: &mut HotQueue, lsn: Lsn) -> QueueFold {
    let passed = queue.entries_before(lsn);
    let entries: Vec<FoldEntry> = queue
        .entries
        .iter()
        .take(passed)
        .enumerate()
        .filter_map(|(i, entry)| {
            let message = entry.message.clone()?;
            Some(FoldEntry { seq: queue.hot_first + i as u64, options: entry.options.clone(), message })
        })
        .collect();
    let stamp = Stamp {
        floor: queue.floor,
        tail: queue.hot_first + passed as u64,
        messages: queue.cold_messages + entries.len() as u64,
        bytes: queue.cold_bytes + entries.iter().map(|e| u64::from(e.message.size())).sum::<u64>(),
        runs_changed: queue.runs_changed,
    };
    let row = (queue.written != Some(stamp) || !queue.parts.is_empty())
        .then(|| (stamp, queue.runs.iter().map(|(start, end)| (*start, *end)).collect()));
    queue.written = Some(stamp);
    QueueFold {
        queue: id,
        entries,
        place: None,
        parts: queue.parts.clone(),
        is_unswept: false,
        packed: Vec::new(),
        is_scattered: queue.parts.len() + usize::from(queue.segments > 0) > 1,
        asked: None,
        row,
        segments: queue.segments,
        sweeps: sweeps(queue),
        floor: queue.floor,
    }
}

/// Ranges in which settled segments may be: first the one below the floor, then runs that grew.
fn sweeps(queue: &mut HotQueue) -> Vec<(Seq, Seq)> {
    let touched = std::mem::take(&mut queue.touched);
    let mut sweeps = Vec::new();
    if queue.segments == 0 && queue.parts.is_empty() {
        return sweeps;
    }
    if queue.floor > queue.swept || !touched.is_empty() {
        sweeps.push((0, queue.floor));
    }
    for start in touched {
        // The run may have been joined to an earlier one, or have become part of the floor.
        if let Some((start, end)) = queue.runs.range(..=start).next_back().filter(|(_, end)| start < **end) {
            sweeps.push((*start, *end));
        }
    }
    sweeps
}

fn unknown_queue(id: QueueId, replay: bool) -> Result<(), StoreError> {
    // The cold tier may know already that a later record deletes the queue.
    if replay { Ok(()) } else { Err(StoreError::Damaged(format!("queue {} does not exist", id.0))) }
}

fn contradiction(id: QueueId, what: &Contradiction) -> StoreError {
    StoreError::Damaged(format!("queue {}: {}", id.0, what.0))
}
