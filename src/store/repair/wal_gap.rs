//! Replays the records that lie behind a damaged part of the WAL, a *gap*.
//!
//! Each record is durable before the next one is written, so a sound record behind a gap proves that the gap
//! held acknowledged ones. They may have held any operation:
//!
//! | lost | outcome |
//! |---|---|
//! | an enqueue | Its number is missing, and counts as settled. |
//! | a settlement | The message is delivered again. |
//! | the creation of a queue | It is created. If no row owns it, its messages become dead letters. |
//! | the release of a QoS 2 message | All older such states end: a stale one would swallow a new message. |
//! | the commit of a transaction on disk | What it moved goes back to its queue, which has no owner. |
//! | a step of such a move | The move goes on with what that step held. |
//!
//! A checkpoint may be ahead of the gap in rows and settlements. If it knows a part of a lost commit, the
//! transaction stays committed: the messages that it has settled may be deleted already, so nothing could
//! undo it. What the record held of its messages is then lost and reported like any other message.
//!
//! Bound: the records behind the first gap are in memory together, at most the WAL.

use std::ops::Range;

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use tidegate_model::storage::{EnqueueTarget, Op, Row, RowSpace, SalvageInfo};
use tidegate_model::varint::{put_varint, take_varint};
use tidegate_model::{DeliveryOptions, Message, QueueId, Seq};

use crate::cold::ColdTier;
use crate::error::StoreError;
use crate::hot::HotTier;
use crate::hot::queue::{HotQueue, Inconsistency, SKIPPED_MAX};
use crate::hot::sums::HotTotals;
use crate::wal::Wal;
use crate::wal::record::{Lsn, RecordItem, decode_body};

/// The smallest size of an enqueue in a record.
const ENQUEUE_BYTES_MIN: u64 = 8;

/// The smallest size of a queue's creation in a record.
const CREATE_BYTES_MIN: u64 = 2;

const VERSION: u8 = 1;

/// The result of salvaging a WAL.
#[derive(Debug)]
pub(crate) struct WalSalvageResult {
    /// A lower bound on the messages that are lost.
    pub messages: u64,
    /// Where the last gap ends.
    pub through: Lsn,
    /// What the broker needs to repair its own state.
    pub salvage: SalvageInfo,
}

/// A sound record behind a gap.
struct Record {
    lsn: Lsn,
    body: Bytes,
    /// Bytes of the gap right before it; 0: there is none.
    gap_bytes: u64,
}

/// Continues the replay beyond any gaps. `stored` are the checkpoint's rows, and `first_new` is the lowest
/// queue that the checkpoint does not know. Returns `None` if the WAL is undamaged.
///
/// # Errors
/// If the medium fails, or a sound record contradicts the state in a way that no gap explains.
pub(crate) fn salvage(
    wal: &mut Wal,
    hot: &mut HotTier,
    cold: &ColdTier,
    stored: &[Row],
    first_new: QueueId,
) -> Result<Option<WalSalvageResult>, StoreError> {
    let records = records_behind_gaps(wal)?;
    if records.is_empty() && !hot.queues.values().any(|queue| settled_end(queue) > queue.tail) {
        return Ok(None);
    }
    let moving: HashSet<QueueId> =
        keys_of(RowSpace::Moving, stored, hot).filter_map(|key| id_of(&key)).collect();
    let uncommitted = uncommitted(&records, moving.clone())?;
    if !records.is_empty() {
        end_stored_qos2_states(cold, hot)?;
    }
    let mut replay = Replay { hot, moving, uncommitted, found: Findings::default(), first_new };
    for record in &records {
        replay.record(record)?;
    }
    if let Some(last) = records.last() {
        // Take back the moves of uncommitted transactions that are still open: a crash has interrupted them.
        let unfinished: Vec<QueueId> = replay.uncommitted.keys().copied().collect();
        for id in unfinished {
            replay.take_back(id, last.lsn)?;
        }
    }
    let through = records.iter().rfind(|record| record.gap_bytes > 0).map_or(wal.head(), |last| last.lsn);
    replay.finish(wal.head()).map(|(messages, salvage)| Some(WalSalvageResult { messages, through, salvage }))
}

/// Deletes the checkpoint's inbound QoS 2 states, which are older than any gap. They are read from the file,
/// because opening may have deferred them.
fn end_stored_qos2_states(cold: &ColdTier, hot: &mut HotTier) -> Result<(), StoreError> {
    cold.for_each_row(|space, key, _| {
        if space == RowSpace::InboundQos2 {
            hot.rows.insert((space, key.into()), None);
        }
    })
}

fn records_behind_gaps(wal: &mut Wal) -> Result<Vec<Record>, StoreError> {
    let mut records = Vec::new();
    while let Some(mut gap_bytes) = wal.skip_gap() {
        wal.replay(|lsn, body| {
            records.push(Record { lsn, body, gap_bytes: std::mem::take(&mut gap_bytes) });
            Ok(())
        })?;
    }
    Ok(records)
}

/// Transactions on disk whose commits a gap held. Each step of a move deletes the move's row, and all but the
/// last put it again. So these are the rows that are deleted without being there.
fn uncommitted(
    records: &[Record],
    mut moving: HashSet<QueueId>,
) -> Result<HashMap<QueueId, Vec<Message>>, StoreError> {
    let mut found = HashMap::new();
    for record in records {
        decode_body(&record.body, |item| {
            match item {
                RecordItem::Op(Op::Put { space: RowSpace::Moving, key, .. }) => moving.extend(id_of(&key)),
                RecordItem::Op(Op::Delete { space: RowSpace::Moving, key }) => {
                    if let Some(id) = id_of(&key)
                        && !moving.remove(&id)
                    {
                        found.insert(id, Vec::new());
                    }
                }
                _ => {}
            }
            Ok::<(), StoreError>(())
        })?;
    }
    Ok(found)
}

/// A range of sequence numbers that a queue lacks after a gap.
struct Hole {
    numbers: Range<Seq>,
    /// A consumer has settled the hole's sequence numbers below this one.
    settled_below: Seq,
    /// Whether the gaps are large enough to have contained all of the missing messages.
    fits: bool,
}

#[derive(Default)]
struct Findings {
    gap_bytes: u64,
    holes: HashMap<QueueId, Vec<Hole>>,
    /// Queues that were created or enqueued to after the last gap.
    continued: HashSet<QueueId>,
    /// Queues of the transactions whose messages were being moved when a gap began.
    interrupted: HashSet<QueueId>,
    prepared_later: HashSet<u32>,
}

struct Replay<'a> {
    hot: &'a mut HotTier,
    first_new: QueueId,
    /// Queues of committed transactions.
    moving: HashSet<QueueId>,
    /// Queues of transactions whose commits are lost, and what was taken back from their targets.
    uncommitted: HashMap<QueueId, Vec<Message>>,
    found: Findings,
}

impl Replay<'_> {
    fn record(&mut self, record: &Record) -> Result<(), StoreError> {
        if record.gap_bytes > 0 {
            self.gap(record.gap_bytes);
        }
        let mut ops = Vec::new();
        decode_body(&record.body, |item| {
            match item {
                RecordItem::Op(op) => ops.push(op),
                RecordItem::Wall(wall) => self.hot.newest_wall = self.hot.newest_wall.max(wall),
                RecordItem::Skip => {}
            }
            Ok::<(), StoreError>(())
        })?;
        let taken_back = self.moved_without_commit(&ops);
        for (at, op) in ops.into_iter().enumerate() {
            match (op, taken_back.get(&at)) {
                (Op::Enqueue { message, targets }, Some(origin)) => {
                    self.uncommitted.entry(*origin).or_default().push(message);
                    for target in targets {
                        self.reach(target.queue, target.seq, record.lsn)?;
                        self.skip(target.queue, target.seq + 1, record.lsn)?;
                    }
                }
                (op, _) => self.apply(op, record.lsn)?,
            }
        }
        Ok(())
    }

    fn gap(&mut self, bytes: u64) {
        self.found.gap_bytes += bytes;
        self.found.continued.clear();
        self.found.interrupted.extend(&self.moving);
        let stale: Vec<_> = keys_of(RowSpace::InboundQos2, &[], self.hot).collect();
        self.hot.rows.extend(stale.into_iter().map(|key| ((RowSpace::InboundQos2, key), None)));
    }

    /// Finds the enqueues of transactions whose commit is lost: their indexes, with the transaction's queue.
    /// A step of a move is its enqueues and then its settlement. If some of its messages had no target,
    /// earlier enqueues are taken instead; they become dead letters too and are not lost.
    fn moved_without_commit(&self, ops: &[Op]) -> HashMap<usize, QueueId> {
        let mut found = HashMap::new();
        let mut enqueues = Vec::new();
        for (at, op) in ops.iter().enumerate() {
            match op {
                Op::Enqueue { .. } => enqueues.push(at),
                Op::Settle { queue, count, .. }
                    if self.uncommitted.contains_key(queue) && self.hot.queues.contains_key(queue) =>
                {
                    let kept = enqueues.len().saturating_sub(usize::try_from(*count).unwrap_or(usize::MAX));
                    found.extend(enqueues.drain(kept..).map(|at| (at, *queue)));
                }
                _ => {}
            }
        }
        found
    }

    fn apply(&mut self, op: Op, lsn: Lsn) -> Result<(), StoreError> {
        match &op {
            Op::Enqueue { targets, .. } => {
                for target in targets {
                    self.reach(target.queue, target.seq, lsn)?;
                }
            }
            Op::Settle { queue, first, count, bytes } => {
                return self.settle(*queue, *first..first.saturating_add(*count), *bytes, lsn);
            }
            Op::CreateQueue { queue } => drop(self.found.continued.insert(*queue)),
            Op::DeleteQueue { queue } => return self.delete_queue(*queue, lsn),
            Op::Put { space: RowSpace::Moving, key, .. } => match id_of(key) {
                Some(id) if self.uncommitted.contains_key(&id) => return Ok(()),
                id => self.moving.extend(id),
            },
            Op::Put { space: RowSpace::Prepared, key, .. } => {
                self.found.prepared_later.extend(key.first_chunk().copied().map(u32::from_be_bytes));
            }
            Op::Delete { space: RowSpace::Moving, key } => match id_of(key) {
                Some(id) if self.is_unfinished(id) => return Ok(()),
                Some(id) => {
                    self.moving.remove(&id);
                }
                None => {}
            },
            _ => {}
        }
        self.hot.apply(op, lsn, true)
    }

    /// Whether the transaction's queue `id` still has messages, because a step of its move was lost in a gap.
    fn is_unfinished(&self, id: QueueId) -> bool {
        let has_messages = self.hot.queues.get(&id).is_some_and(|queue| queue.total().0 > 0);
        has_messages && self.found.interrupted.contains(&id)
    }

    fn delete_queue(&mut self, id: QueueId, lsn: Lsn) -> Result<(), StoreError> {
        let is_unfinished = self.is_unfinished(id);
        self.found.interrupted.remove(&id);
        if self.take_back(id, lsn)? || is_unfinished {
            return Ok(());
        }
        self.hot.apply(Op::DeleteQueue { queue: id }, lsn, true)
    }

    /// Moves the messages of a transaction whose commit is lost back to its queue `id`. Returns `false` if
    /// `id` is not the queue of such a transaction.
    fn take_back(&mut self, id: QueueId, lsn: Lsn) -> Result<bool, StoreError> {
        let tail = self.hot.queues.get(&id).map(|queue| queue.tail);
        let Some((messages, tail)) = self.uncommitted.remove(&id).zip(tail) else { return Ok(false) };
        for (seq, message) in (tail..).zip(messages) {
            let targets = [EnqueueTarget { queue: id, seq, options: DeliveryOptions::default() }];
            self.hot.apply(Op::Enqueue { message, targets: targets.into_iter().collect() }, lsn, true)?;
        }
        Ok(true)
    }

    /// Makes the queue ready for the message `seq`. The numbers that it lacks before that are a hole, if a
    /// gap explains them.
    fn reach(&mut self, id: QueueId, seq: Seq, lsn: Lsn) -> Result<(), StoreError> {
        // Create a missing queue only from `first_new` on: an older one was deleted before the checkpoint.
        if id >= self.first_new && !self.hot.queues.contains_key(&id) {
            self.hot.apply(Op::CreateQueue { queue: id }, lsn, true)?;
        }
        let Some(tail) = self.hot.queues.get(&id).map(|queue| queue.tail) else { return Ok(()) };
        let is_first = self.found.continued.insert(id);
        let fits = seq.saturating_sub(tail) <= self.found.gap_bytes / ENQUEUE_BYTES_MIN;
        if is_first && seq > tail {
            self.found.holes.entry(id).or_default().push(Hole { numbers: tail..seq, settled_below: 0, fits });
        }
        if !fits && seq - tail > SKIPPED_MAX {
            // Settle all older messages, as the gap must have: the broker skips so far only in an empty queue.
            self.settle_in_wal(id, 0..tail, lsn)?;
            self.change(id, |queue| queue.lose(&[(queue.floor.min(tail), tail)], 0, 0));
        }
        self.skip(id, seq, lsn)
    }

    /// Advances the queue's next sequence number to at least `seq`. The skipped numbers count as settled.
    fn skip(&mut self, id: QueueId, seq: Seq, lsn: Lsn) -> Result<(), StoreError> {
        let skipped = self.change(id, |queue| {
            while queue.tail < seq {
                let is_empty = queue.floor >= queue.tail;
                queue.skip_to(if is_empty { seq } else { seq.min(queue.tail + SKIPPED_MAX) }, lsn)?;
            }
            Ok(())
        });
        let damaged = |what: Inconsistency| StoreError::Damaged(what.0.to_owned());
        skipped.unwrap_or(Ok(())).map_err(damaged)
    }

    fn change<T>(&mut self, id: QueueId, work: impl FnOnce(&mut HotQueue) -> T) -> Option<T> {
        let queue = self.hot.queues.get_mut(&id)?;
        let before = HotTotals::of(queue);
        let done = work(queue);
        self.hot.sums.change(before, queue);
        self.hot.touch(id);
        Some(done)
    }

    fn settle(&mut self, id: QueueId, run: Range<Seq>, bytes: u64, lsn: Lsn) -> Result<(), StoreError> {
        let is_new = id >= self.first_new && !self.hot.queues.contains_key(&id);
        if is_new || self.hot.queues.get(&id).is_some_and(|queue| run.end > queue.tail) {
            self.reach(id, run.end, lsn)?;
            // Allow another hole at the queue's next enqueue: the gap may have contained further messages.
            self.found.continued.remove(&id);
        }
        let holes = self.found.holes.get_mut(&id).into_iter().flatten();
        let overlapping = holes.filter(|hole| hole.numbers.start < run.end && run.start < hole.numbers.end);
        for hole in overlapping {
            hole.settled_below = hole.settled_below.max(run.end);
        }
        if self.hot.queues.get(&id).is_some_and(|queue| !queue.is_settled_partly(run.start, run.end)) {
            let op = Op::Settle { queue: id, first: run.start, count: run.end - run.start, bytes };
            return self.hot.apply(op, lsn, true);
        }
        // Settle only the run's messages in the WAL. `bytes` includes missing messages, so it does not tell the
        // size of the cold tier's part, which stays.
        self.settle_in_wal(id, run, lsn)
    }

    fn settle_in_wal(&mut self, id: QueueId, run: Range<Seq>, lsn: Lsn) -> Result<(), StoreError> {
        let Some(queue) = self.hot.queues.get(&id) else { return Ok(()) };
        let size = |seq: Seq| {
            let entry = queue.entries.get(usize::try_from(seq - queue.hot_first).ok()?)?;
            Some((seq, u64::from(entry.message.as_ref()?.size())))
        };
        let waiting: Vec<_> =
            (run.start.max(queue.hot_first)..run.end.min(queue.tail)).filter_map(size).collect();
        for (first, bytes) in waiting {
            self.hot.apply(Op::Settle { queue: id, first, count: 1, bytes }, lsn, true)?;
        }
        Ok(())
    }

    /// Returns a lower bound on the lost messages, and what the broker has to know.
    fn finish(mut self, head: Lsn) -> Result<(u64, SalvageInfo), StoreError> {
        // Advance each tail past its settled numbers, so that new messages do not reuse them (I2): a checkpoint
        // knows of settlements beyond its place in the WAL.
        let ahead = self.hot.queues.iter().filter(|(_, queue)| settled_end(queue) > queue.tail);
        let ends: Vec<_> = ahead.map(|(id, queue)| (*id, settled_end(queue))).collect();
        for (id, end) in ends {
            self.skip(id, end, head)?;
        }
        // Skip as many queue IDs as the gaps can have created: rows behind a gap may refer to them.
        let unknown = u32::try_from(self.found.gap_bytes / CREATE_BYTES_MIN).unwrap_or(u32::MAX);
        self.hot.next_queue = self.hot.next_queue.max(1).saturating_add(unknown);
        // Take the largest loss of any queue, not the sum: one message may have been in all queues.
        let mut messages: u64 = 0;
        for (id, holes) in &self.found.holes {
            let Some(queue) = self.hot.queues.get(id) else { continue };
            let lost: u64 = holes.iter().map(|hole| hole.lost(queue)).sum();
            if lost > 0 {
                tracing::error!(
                    queue = id.0,
                    at_least = lost,
                    "messages of a queue are lost in the damaged write-ahead log"
                );
            }
            messages = messages.max(lost);
        }
        // Subtract the messages that unfinished moves still have: they get to their targets after all.
        let moves = self.moving.iter().filter_map(|id| self.hot.queues.get(id));
        let messages = messages.saturating_sub(moves.map(|queue| queue.total().0).sum::<u64>());
        let Findings { continued, prepared_later, .. } = self.found;
        let salvage = SalvageInfo {
            first_new: self.first_new,
            continued: continued.into_iter().collect(),
            prepared_later: prepared_later.into_iter().collect(),
            ..SalvageInfo::default()
        };
        Ok((messages, salvage))
    }
}

impl Hole {
    /// A lower bound on the messages lost in the hole. Numbers are also skipped for messages that a consumer
    /// acknowledged before they were written, so the whole hole counts only if the consumer had not reached
    /// it.
    fn lost(&self, queue: &HotQueue) -> u64 {
        let Range { start, end } = self.numbers;
        if !self.fits || self.settled_below >= end || queue.is_settled(end) {
            return 0;
        }
        if queue.is_settled(start - 1) || self.settled_below > start { 1 } else { end - start }
    }
}

/// One more than the last settled number.
fn settled_end(queue: &HotQueue) -> Seq {
    queue.runs.last_key_value().map_or(queue.floor, |(_, end)| *end)
}

/// The keys of all rows in `space`, with the WAL's changes.
fn keys_of<'a>(space: RowSpace, stored: &'a [Row], hot: &'a HotTier) -> impl Iterator<Item = Box<[u8]>> + 'a {
    let old = stored.iter().filter(move |row| row.0 == space).map(|row| row.1.clone());
    let old = old.filter(move |key| !hot.rows.contains_key(&(space, key.clone())));
    let new = hot.rows.iter().filter(move |((of, _), value)| *of == space && value.is_some());
    old.chain(new.map(|((_, key), _)| key.clone()))
}

/// The queue that a key of [`RowSpace::Moving`] names.
fn id_of(key: &[u8]) -> Option<QueueId> {
    key.try_into().ok().map(|raw| QueueId(u32::from_be_bytes(raw)))
}

/// The stored form: a version, `first_new`, and the two sets, each with its length; all varints.
pub(crate) fn encode_salvage(salvage: &SalvageInfo) -> Box<[u8]> {
    let sets: [Vec<u32>; 2] =
        [salvage.continued.iter().map(|id| id.0).collect(), salvage.prepared_later.iter().copied().collect()];
    let mut out = vec![VERSION];
    put_varint(&mut out, salvage.first_new.0.into());
    for set in sets {
        put_varint(&mut out, set.len() as u64);
        for number in set {
            put_varint(&mut out, number.into());
        }
    }
    out.into()
}

/// Decodes what [`encode_salvage`] wrote. The field `gone` is filled from the settled runs in `hot`.
pub(crate) fn decode_salvage(raw: &[u8], hot: &HotTier) -> Option<SalvageInfo> {
    let mut rest = raw.strip_prefix(&[VERSION])?;
    let mut next = || take_varint(&mut rest).and_then(|number| u32::try_from(number).ok());
    let first_new = QueueId(next()?);
    let mut set = || (0..next()?).map(|_| next()).collect::<Option<Vec<u32>>>();
    let runs =
        hot.queues.iter().flat_map(|(id, queue)| queue.runs.iter().map(|(at, end)| ((*id, *at), *end)));
    Some(SalvageInfo {
        first_new,
        gone: runs.collect(),
        continued: set()?.into_iter().map(QueueId).collect(),
        prepared_later: set()?.into_iter().collect(),
    })
}
