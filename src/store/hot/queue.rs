//! One queue of the hot tier: its settled messages, and those whose records are in the WAL.
//!
//! `entries` holds `hot_first..tail` without gaps; a settled message leaves an empty entry until it reaches
//! the front. Unsettled messages below `hot_first` are in the cold tier. A number there that is in no segment
//! is settled even without a run, see `cold::repack`. Bounds: entries by the WAL's size, and the runs of all
//! queues by [`SETTLED_RUNS_MAX`](super::SETTLED_RUNS_MAX).

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::memory::{USER_PROPERTY_BYTES, further_ids_bytes};
use tidegate_model::storage::disk_bytes;
use tidegate_model::{DeliveryOptions, Message, Seq};

use super::extents::Extents;
use crate::wal::record::Lsn;

/// Bound on the changed runs that are tracked between checkpoints. Segments of further runs are removed when
/// the floor passes them.
const TOUCHED_RUNS_MAX: usize = 256;

/// Sequence numbers that may be skipped at once behind unsettled messages. The broker skips far fewer.
pub(crate) const SKIPPED_MAX: u64 = 1 << 20;

/// A queue's `entries` are not shrunk after a burst unless their capacity exceeds this number.
const SPARE_PLACES_MAX: usize = 1024;

/// A message whose record is in the WAL.
#[derive(Debug)]
pub struct HotEntry {
    /// The position of the WAL record that contains the message.
    pub lsn: Lsn,
    pub options: DeliveryOptions,
    /// The message; `None` once it is settled.
    pub message: Option<Message>,
}

/// The values of a queue's stored row. The row is rewritten only if they change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueRow {
    /// All messages below this sequence number are settled.
    pub floor: Seq,
    /// One more than the last message before the checkpoint.
    pub tail: Seq,
    /// Unsettled messages in the cold tier.
    pub messages: u64,
    /// Total size of the unsettled messages in the cold tier.
    pub bytes: u64,
    /// The number of changes to the settled runs so far.
    pub runs_changed: u64,
}

/// The part of a queue that is stored in one backlog file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogPart {
    /// The file, by the number that the store has given it.
    pub file: u8,
    /// One more than the queue's last sequence number in that file. Later segments are orphans of an
    /// incomplete checkpoint, and are ignored.
    pub end: Seq,
}

/// The in-memory state of one queue: its messages in the WAL, what is settled, and its cold tier's counts.
#[derive(Debug)]
pub struct HotQueue {
    /// Messages from `hot_first` on.
    pub entries: VecDeque<HotEntry>,
    /// Sequence number of the first entry.
    pub hot_first: Seq,
    /// The next message's number.
    pub tail: Seq,
    /// All messages below this sequence number are settled.
    pub floor: Seq,
    /// Settled runs above the floor, start to end (exclusive); never adjacent.
    pub runs: BTreeMap<Seq, Seq>,
    /// Unsettled messages in the cold tier.
    pub cold_messages: u64,
    /// Total size of the unsettled messages in the cold tier. Releases differ by a byte in the size of some
    /// messages, so the sum may be a little off after another release has settled messages. It is exact again
    /// once the cold tier is empty, or after [`correct_bytes`](Self::correct_bytes).
    pub cold_bytes: u64,
    /// Whether a scan has corrected `cold_bytes` since the store was opened.
    pub is_recounted: bool,
    /// Unsettled entries.
    pub hot_messages: u64,
    /// Total size of the unsettled messages in `entries`.
    pub hot_bytes: u64,
    /// Disk space that the unsettled messages in `entries` will need in addition to `hot_bytes`.
    pub padding_bytes: u64,
    /// Memory used by the user properties and subscription identifiers of the unsettled entries.
    pub lists_bytes: u64,
    /// Segments in the main file, settled ones included until a checkpoint removes them.
    pub segments: u64,
    /// The queue's parts in backlog files, as of the last checkpoint.
    pub parts: Vec<BacklogPart>,
    /// The floor up to which settled segments were removed.
    pub swept: Seq,
    /// Starts of runs that grew since the last checkpoint, below `hot_first`.
    pub touched: Vec<Seq>,
    /// Counts changes of `runs`.
    pub runs_changed: u64,
    /// The values of the queue's stored row. `None` makes the next checkpoint rewrite the row.
    pub written: Option<QueueRow>,
    /// Whether the queue is listed for the next checkpoint, or for the next write to the scratch file.
    pub dirty: bool,
    /// Set for a scratch queue, whose cold tier is the scratch file. Nothing of it is in the WAL.
    pub extents: Option<Box<Extents>>,
}

/// A settle operation that contradicts the queue's state.
#[derive(Debug)]
pub struct Inconsistency(pub &'static str);

impl Default for HotQueue {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            hot_first: 1,
            tail: 1,
            floor: 1,
            runs: BTreeMap::new(),
            cold_messages: 0,
            cold_bytes: 0,
            is_recounted: false,
            hot_messages: 0,
            hot_bytes: 0,
            padding_bytes: 0,
            lists_bytes: 0,
            segments: 0,
            parts: Vec::new(),
            swept: 0,
            touched: Vec::new(),
            runs_changed: 0,
            written: None,
            dirty: false,
            extents: None,
        }
    }
}

impl HotQueue {
    /// Appends a message. A number below the tail was seen before a restart and is skipped; numbers left out
    /// before it count as settled.
    pub fn enqueue(
        &mut self,
        seq: Seq,
        lsn: Lsn,
        options: DeliveryOptions,
        message: Message,
    ) -> Result<(), Inconsistency> {
        if seq < self.tail {
            return Ok(());
        }
        if seq > self.tail {
            self.skip_to(seq, lsn)?;
        }
        debug_assert!(
            self.entries.back().is_none_or(|last| last.lsn <= lsn),
            "a queue's entries are in the order of their WAL records"
        );
        let settled = self.is_settled(seq);
        self.tail = seq + 1;
        if !settled {
            self.hot_messages += 1;
            self.hot_bytes += u64::from(message.size());
            self.padding_bytes += padding(&message);
            self.lists_bytes += lists_bytes(&message, &options);
        }
        let options = if settled { DeliveryOptions::default() } else { options };
        self.entries.push_back(HotEntry { lsn, options, message: (!settled).then_some(message) });
        self.drop_below_floor();
        Ok(())
    }

    /// Skips the numbers up to `seq`, which were settled before they reached the store. Behind unsettled
    /// messages they take empty entries.
    pub(crate) fn skip_to(&mut self, seq: Seq, lsn: Lsn) -> Result<(), Inconsistency> {
        let first = self.tail;
        if self.floor >= first {
            self.tail = seq;
            self.hot_first = seq;
            self.entries.clear();
            self.add_settled(first, seq);
            return Ok(());
        }
        if seq - first > SKIPPED_MAX {
            return Err(Inconsistency("a queue's numbers have a gap"));
        }
        for _ in first..seq {
            self.entries.push_back(HotEntry { lsn, options: DeliveryOptions::default(), message: None });
        }
        self.tail = seq;
        self.add_settled(first, seq);
        self.drop_below_floor();
        Ok(())
    }

    /// After damage: sets the cold counts to what survived, and settles the ranges in `holes`.
    pub fn lose(&mut self, holes: &[(Seq, Seq)], messages: u64, bytes: u64) {
        for (first, end) in holes {
            self.add_settled(*first, *end);
        }
        self.cold_messages = messages;
        self.cold_bytes = bytes;
        self.drop_below_floor();
    }

    /// Marks `first..end` as settled. After a restart, runs loaded from the cold tier may overlap the range
    /// or extend beyond it.
    fn add_settled(&mut self, first: Seq, end: Seq) {
        let mut start = first;
        let mut end = end;
        while let Some((s, e)) = self.runs.range(..=end).next_back().map(|(s, e)| (*s, *e))
            && e >= start
        {
            self.runs.remove(&s);
            start = start.min(s);
            end = end.max(e);
        }
        self.runs_changed += 1;
        if start <= self.floor {
            self.floor = self.floor.max(end);
        } else {
            self.runs.insert(start, end);
        }
    }

    pub fn is_settled(&self, seq: Seq) -> bool {
        seq < self.floor || self.runs.range(..=seq).next_back().is_some_and(|(_, end)| seq < *end)
    }

    /// Whether the floor or a single settled run covers all of `first..end`.
    pub(crate) fn is_settled_whole(&self, first: Seq, end: Seq) -> bool {
        end <= self.floor || self.runs.range(..=first).next_back().is_some_and(|(_, e)| end <= *e)
    }

    /// Whether any message of `first..end` is settled.
    pub(crate) fn is_settled_partly(&self, first: Seq, end: Seq) -> bool {
        first < self.floor || self.runs.range(..end).next_back().is_some_and(|(_, e)| first < *e)
    }

    /// Settles `count` messages. Returns the bytes that became dead in the cold tier. With `is_lenient`,
    /// another release may have counted `bytes`, so they need not be the sizes of the messages.
    pub fn settle(
        &mut self,
        first: Seq,
        count: u64,
        bytes: u64,
        is_lenient: bool,
    ) -> Result<u64, Inconsistency> {
        let end = first.checked_add(count).ok_or(Inconsistency("a settled run is too long"))?;
        if count == 0 || self.is_settled_whole(first, end) {
            return Ok(0);
        }
        if self.is_settled_partly(first, end) {
            return Err(Inconsistency("a settled run overlaps an earlier one"));
        }
        // Reject a run beyond the tail: only what was enqueued can be settled, and replay sees enqueues first.
        if end > self.tail {
            return Err(Inconsistency("a settled run ends behind the queue's tail"));
        }
        let hot = self.settle_hot(first, end)?;
        let cold_count = end.min(self.hot_first).saturating_sub(first);
        let cold = if cold_count == 0 { 0 } else { bytes.saturating_sub(hot) };
        let is_plausible = if cold_count == 0 { bytes == hot } else { cold > 0 };
        if !is_plausible && !is_lenient {
            return Err(Inconsistency("a settled run's bytes are not its messages' sizes"));
        }
        let too_many = Inconsistency("a settled run is larger than the queue");
        self.cold_messages = self.cold_messages.checked_sub(cold_count).ok_or(too_many)?;
        self.cold_bytes = self.cold_bytes.saturating_sub(cold);
        self.extend_settled(first, end);
        self.pass_empty_segments();
        self.drop_below_floor();
        Ok(cold)
    }

    /// If the cold tier has no unsettled message, resets its byte sum and raises the floor past it. The floor
    /// may not get there by itself, because repacking forgets settled runs.
    pub(crate) fn pass_empty_segments(&mut self) {
        if self.cold_messages == 0 {
            self.cold_bytes = 0;
            self.raise_floor(self.hot_first);
        }
    }

    /// Corrects `cold_bytes` after a scan has counted `bytes` for the stored `row`. The difference between
    /// the two still applies, unless the cold tier has been empty since or an earlier scan has corrected it.
    pub(crate) fn correct_bytes(&mut self, row: QueueRow, bytes: u64) {
        if self.floor < row.tail && !self.is_recounted {
            self.cold_bytes = (self.cold_bytes + bytes).saturating_sub(row.bytes);
            self.is_recounted = true;
        }
    }

    /// Marks all messages below `to` as settled.
    pub(crate) fn raise_floor(&mut self, to: Seq) {
        if to <= self.floor {
            return;
        }
        self.floor = to;
        while let Some(run) = self.runs.first_entry().filter(|run| *run.key() <= self.floor) {
            self.floor = self.floor.max(run.remove());
            self.runs_changed += 1;
        }
        self.drop_below_floor();
    }

    /// Forgets runs whose messages are in no segment any more. A run that has grown meanwhile stays.
    pub(crate) fn forget_runs(&mut self, runs: &[(Seq, Seq)]) {
        for (start, end) in runs {
            if self.runs.get(start) == Some(end) {
                self.runs.remove(start);
            }
        }
    }

    /// Drops the messages of the entries in `first..end`, and returns their total size.
    fn settle_hot(&mut self, first: Seq, end: Seq) -> Result<u64, Inconsistency> {
        let mut bytes = 0;
        for seq in first.max(self.hot_first)..end.max(self.hot_first) {
            let entry =
                &mut self.entries[usize::try_from(seq - self.hot_first).expect("entries are in memory")];
            let message = entry.message.take().ok_or(Inconsistency("a message is settled twice"))?;
            self.lists_bytes -= lists_bytes(&message, &std::mem::take(&mut entry.options));
            bytes += u64::from(message.size());
            self.padding_bytes -= padding(&message);
            self.hot_messages -= 1;
        }
        self.hot_bytes -= bytes;
        Ok(bytes)
    }

    fn extend_settled(&mut self, first: Seq, end: Seq) {
        if first == self.floor {
            self.floor = end;
            if let Some(next) = self.runs.remove(&end) {
                self.floor = next;
                self.runs_changed += 1;
            }
            return;
        }
        self.runs_changed += 1;
        let end = self.runs.remove(&end).unwrap_or(end);
        let before =
            self.runs.range(..first).next_back().filter(|(_, e)| **e == first).map(|(start, _)| *start);
        let start = before.unwrap_or(first);
        self.runs.insert(start, end);
        if start < self.hot_first {
            self.touch_run(start);
        }
    }

    /// Lets the next checkpoint look for settled segments in the run that begins at `start`.
    pub(super) fn touch_run(&mut self, start: Seq) {
        if self.touched.len() < TOUCHED_RUNS_MAX && !self.touched.contains(&start) {
            self.touched.push(start);
        }
    }

    fn drop_below_floor(&mut self) {
        debug_assert!(
            self.hot_first + self.entries.len() as u64 == self.tail,
            "I2: each sequence number from `hot_first` up to the tail has exactly one entry"
        );
        while self.hot_first < self.floor && self.entries.pop_front().is_some() {
            self.hot_first += 1;
        }
        if self.entries.is_empty() {
            self.hot_first = self.tail;
        }
        // Shrink a mostly unused deque, to free the memory of a past burst even if the queue never runs empty.
        let used = self.entries.len();
        let places = self.entries.capacity();
        if places > SPARE_PLACES_MAX && used < places / 8 {
            self.entries.shrink_to((2 * used).max(64));
        }
    }

    /// How many entries have records before `lsn`.
    pub(crate) fn entries_before(&self, lsn: Lsn) -> usize {
        self.entries.partition_point(|entry| entry.lsn < lsn)
    }

    /// Drops the entries before `lsn` and counts them as cold. A checkpoint at `lsn` must be durable.
    pub(crate) fn forget_before(&mut self, lsn: Lsn) {
        for _ in 0..self.entries_before(lsn) {
            let Some(entry) = self.entries.pop_front() else { break };
            self.hot_first += 1;
            if let Some(message) = entry.message {
                let size = u64::from(message.size());
                self.hot_messages -= 1;
                self.hot_bytes -= size;
                self.padding_bytes -= padding(&message);
                self.lists_bytes -= lists_bytes(&message, &entry.options);
                self.cold_messages += 1;
                self.cold_bytes += size;
            }
        }
        self.drop_below_floor();
        // Shrink the deque at each checkpoint, which bounds the spare capacity of all queues together.
        self.entries.shrink_to(2 * self.entries.len());
        self.pass_empty_segments();
    }

    /// Unsettled messages and their bytes.
    pub fn total(&self) -> (u64, u64) {
        (self.cold_messages + self.hot_messages, self.cold_bytes + self.hot_bytes)
    }
}

#[inline]
fn padding(message: &Message) -> u64 {
    disk_bytes(message.size()) - u64::from(message.size())
}

#[inline]
fn lists_bytes(message: &Message, options: &DeliveryOptions) -> u64 {
    let properties = message.properties().map_or(0, |properties| properties.user.len() * USER_PROPERTY_BYTES);
    (properties + options.subscription_ids.as_deref().map_or(0, further_ids_bytes)) as u64
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;

    fn filled(n: u64) -> (HotQueue, u64) {
        let mut queue = HotQueue::default();
        let message = Message::new("t", b"payload", MessageHead::default());
        let size = u64::from(message.size());
        for seq in 1..=n {
            queue.enqueue(seq, seq * 4096, DeliveryOptions::default(), message.clone()).unwrap();
        }
        (queue, size)
    }

    #[test]
    fn settling_in_any_order_ends_with_an_empty_queue_and_no_runs() {
        let (mut queue, size) = filled(10);
        for seq in [5, 7, 6, 1, 10, 2, 3, 9, 8, 4] {
            queue.settle(seq, 1, size, false).unwrap();
            assert!(queue.is_settled(seq));
        }
        assert_eq!((queue.floor, queue.tail, queue.total()), (11, 11, (0, 0)));
        assert!(queue.runs.is_empty() && queue.entries.is_empty());
    }

    #[test]
    fn a_run_that_is_settled_again_changes_nothing_and_an_overlap_is_refused() {
        let (mut queue, size) = filled(10);
        queue.settle(4, 3, 3 * size, false).unwrap();
        queue.settle(5, 1, size, false).unwrap();
        assert_eq!(queue.total(), (7, 7 * size));
        assert!(queue.settle(6, 2, 2 * size, false).is_err());
    }

    #[test]
    fn a_run_that_another_release_has_counted_is_replayed_but_refused_from_this_one() {
        for counted in [|size: u64| 3 * size - 3, |size: u64| 3 * size + 3] {
            let (mut queue, size) = filled(5);
            queue.settle(1, 3, counted(size), true).unwrap();
            assert_eq!(queue.total(), (2, 2 * size));
            assert!(filled(5).0.settle(1, 3, counted(size), false).is_err());
        }
    }

    #[test]
    fn a_scan_corrects_nothing_once_the_cold_tier_has_been_empty() {
        let (mut queue, size) = filled(5);
        queue.forget_before(4 * 4096);
        let row = QueueRow { tail: 4, messages: 3, bytes: 3 * size + 7, ..QueueRow::default() };
        queue.settle(1, 3, 3 * size, false).unwrap();
        queue.forget_before(6 * 4096);
        queue.correct_bytes(row, 3 * size);
        assert_eq!(queue.total(), (2, 2 * size));
    }

    #[test]
    fn numbers_that_are_left_out_count_as_settled() {
        let (mut queue, size) = filled(3);
        let message = Message::new("t", b"payload", MessageHead::default());
        queue.enqueue(7, 9 * 4096, DeliveryOptions::default(), message.clone()).unwrap();
        assert!((4..7).all(|seq| queue.is_settled(seq)) && !queue.is_settled(7));
        assert_eq!((queue.tail, queue.total()), (8, (4, 4 * size)));
        queue.settle(1, 3, 3 * size, false).unwrap();
        assert_eq!((queue.floor, queue.entries.len()), (7, 1));
        queue.settle(7, 1, size, false).unwrap();
        queue.enqueue(5_000_000, 10 * 4096, DeliveryOptions::default(), message).unwrap();
        assert_eq!((queue.floor, queue.tail, queue.total()), (5_000_000, 5_000_001, (1, size)));
        assert!(queue.runs.is_empty());
    }

    #[test]
    fn a_queue_whose_runs_were_forgotten_is_empty_once_its_last_message_is_settled() {
        let (mut queue, size) = filled(9);
        queue.forget_before(10 * 4096);
        for seq in [2, 4, 6, 8] {
            queue.settle(seq, 1, size, false).unwrap();
        }
        queue.settle(1, 1, size, false).unwrap();
        queue.forget_runs(&[(4, 5), (6, 7), (8, 9)]);
        assert!(queue.runs.is_empty() && queue.floor == 3);
        for seq in [3, 5, 9, 7] {
            assert!(queue.floor <= 4, "a message that waits is not passed");
            queue.settle(seq, 1, size, false).unwrap();
        }
        assert_eq!((queue.floor, queue.tail, queue.total()), (10, 10, (0, 0)));
        assert!(queue.runs.is_empty());
    }

    #[test]
    fn a_queue_that_never_runs_empty_gives_back_the_memory_of_a_burst() {
        let (mut queue, _) = filled(20_000);
        queue.forget_before(19_990 * 4096);
        assert_eq!(queue.entries.len(), 11);
        assert!(queue.entries.capacity() <= SPARE_PLACES_MAX, "{} places", queue.entries.capacity());
    }

    #[test]
    fn a_run_across_the_border_is_counted_on_both_sides() {
        let (mut queue, size) = filled(10);
        queue.forget_before(6 * 4096);
        assert_eq!((queue.cold_messages, queue.hot_messages, queue.hot_first), (5, 5, 6));
        assert_eq!(queue.settle(4, 4, 4 * size, false).unwrap(), 2 * size);
        assert_eq!((queue.cold_messages, queue.hot_messages), (3, 3));
        assert_eq!((queue.cold_bytes, queue.hot_bytes), (3 * size, 3 * size));
    }
}
