//! The ids that were unpacked, for each pack topic, queue and run.
//!
//! It holds exactly the ids that were inserted, and infers nothing from their order. A gap may be a message
//! of another queue, or a dead letter that will be sent later. Queue positions would have no gaps, but a
//! restored backup uses them again. So the only error is to forget an id, and then a message comes twice.
//!
//! Ranges are appended to blocks. Each block is one row of the store, so a pack rewrites less than 1 KiB
//! however many gaps there are. The block that was written longest ago is forgotten first.
//!
//! ```text
//! key:   serial u64, big-endian
//! value: pack topic | queue (each: length varint, bytes) | written varint | run varint | range+
//! range: first - last of the range before, zigzag varint | last - first varint
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::SharedSort;
use crate::message::{BadRecord, MessageId};
use crate::varint::{put_bytes, put_varint, take_bytes, take_varint};

/// The size from which a block accepts no new range. Most ranges need two bytes.
const BLOCK_BYTES_MAX: usize = 490;
/// The most blocks of one pack topic. Together they hold more than 100,000 ranges.
const BLOCKS_PER_TOPIC_MAX: usize = 512;
/// A topic's entries in both maps, and its allocations.
const TOPIC_OVERHEAD_BYTES: usize = 192;
/// A block's allocations.
const BLOCK_OVERHEAD_BYTES: usize = 32;

/// The ids of all pack topics. [`restore`](Self::restore) the stored rows first. Then, for each pack, call
/// [`among`](Self::among) once, [`insert`](Self::insert) for its new messages, and commit
/// [`take_changes`](Self::take_changes) with them.
#[derive(Debug)]
pub struct SeenIds {
    /// The blocks of each topic, ordered by [`Block::written`].
    topics: BTreeMap<Arc<str>, Vec<Block>>,
    /// The topics in eviction order: the last one loses a block when memory is short.
    ranks: BTreeSet<Rank>,
    /// Rows by serial: the topic of one to put, `None` for one to delete.
    changes: BTreeMap<u64, Option<Arc<str>>>,
    /// The last value of [`Block::serial`] and [`Block::written`].
    counter: u64,
    memory_bytes: usize,
    memory_bytes_max: usize,
}

/// The number of a topic's blocks, and when its oldest was written.
type Rank = (usize, Reverse<u64>, Arc<str>);

impl SeenIds {
    /// An empty set. Above `memory_bytes_max`, the topic with the most blocks forgets its oldest block.
    pub fn new(memory_bytes_max: usize) -> Self {
        Self {
            topics: BTreeMap::new(),
            ranks: BTreeSet::new(),
            changes: BTreeMap::new(),
            counter: 0,
            memory_bytes: 0,
            memory_bytes_max,
        }
    }

    /// Takes a stored row, in any order.
    ///
    /// # Errors
    /// [`BadRecord`] if it is not a row of [`take_changes`](Self::take_changes).
    pub fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), BadRecord> {
        let (topic, block) = Block::decode(key, value).ok_or(BadRecord("ids of a pack topic"))?;
        self.counter = self.counter.max(block.serial).max(block.written);
        self.edit(&topic.into(), |blocks| {
            blocks.insert(blocks.partition_point(|other| other.written < block.written), block);
        });
        self.forget_excess(topic);
        Ok(())
    }

    /// Whether the message with this id was unpacked before.
    pub fn contains(&self, pack_topic: &str, queue: &str, id: MessageId) -> bool {
        !self.among(pack_topic, queue, vec![id]).is_empty()
    }

    /// The `ids` that were unpacked before, sorted. Each block is read once, whatever the order of `ids`.
    pub fn among(&self, pack_topic: &str, queue: &str, mut ids: Vec<MessageId>) -> Vec<MessageId> {
        ids.shared_sort();
        ids.dedup();
        let mut is_seen = vec![false; ids.len()];
        let blocks = self.topics.get(pack_topic).into_iter().flatten();
        for block in blocks.filter(|block| *block.queue == *queue) {
            let near = indexes_within(&ids, block.run, block.span);
            if near.is_empty() {
                continue;
            }
            let ids = &ids[near.clone()];
            let is_seen = &mut is_seen[near];
            for range in ranges(&mut &block.closed[..]).chain([block.open]) {
                is_seen[indexes_within(ids, block.run, range)].fill(true);
            }
        }
        ids.into_iter().zip(is_seen).filter_map(|(id, is_seen)| is_seen.then_some(id)).collect()
    }

    /// Records that the message with this id was unpacked.
    pub fn insert(&mut self, pack_topic: &str, queue: &str, id: MessageId) {
        let newest = self.topics.get_mut(pack_topic).and_then(|blocks| blocks.last_mut());
        if let Some(block) = newest.filter(|block| block.accepts(queue, id))
            && self.changes.contains_key(&block.serial)
        {
            let before = block.memory();
            block.add(id.number, id.number);
            self.memory_bytes += block.memory() - before;
        } else {
            self.insert_as_newest(pack_topic, queue, id);
        }
        self.forget_excess(pack_topic);
    }

    /// The rows to put, and with `None` to delete, since the last call.
    pub fn take_changes(&mut self) -> Vec<([u8; 8], Option<Vec<u8>>)> {
        let changes = std::mem::take(&mut self.changes);
        let row = |serial: u64, topic: &str| {
            let block = self.topics.get(topic)?.iter().rfind(|block| block.serial == serial)?;
            Some(block.encode(topic))
        };
        changes
            .into_iter()
            .map(|(serial, topic)| (serial.to_be_bytes(), topic.and_then(|t| row(serial, &t))))
            .collect()
    }

    /// The memory of all remembered ids, in bytes.
    pub fn memory(&self) -> usize {
        self.memory_bytes
    }

    /// The number of pack topics.
    pub fn topics(&self) -> usize {
        self.topics.len()
    }

    /// Adds `id` to a block that then counts as the topic's newest, and as changed.
    fn insert_as_newest(&mut self, pack_topic: &str, queue: &str, id: MessageId) {
        let topic =
            self.topics.get_key_value(pack_topic).map_or_else(|| pack_topic.into(), |(t, _)| t.clone());
        self.counter += 1;
        let written = self.counter;
        let serial = self.edit(&topic, |blocks| {
            let known = blocks.iter().rposition(|block| block.accepts(queue, id)).map(|at| blocks.remove(at));
            let block = match known {
                Some(mut block) => {
                    block.add(id.number, id.number);
                    Block { written, ..block }
                }
                None => Block::new(written, queue, id.run, Range { first: id.number, last: id.number }),
            };
            let serial = block.serial;
            blocks.push(block);
            serial
        });
        self.changes.insert(serial, Some(topic));
    }

    fn forget_excess(&mut self, grown: &str) {
        if let Some((topic, blocks)) = self.topics.get_key_value(grown)
            && blocks.len() > BLOCKS_PER_TOPIC_MAX
        {
            self.forget_oldest(&topic.clone());
        }
        while self.memory_bytes > self.memory_bytes_max
            && let Some((.., topic)) = self.ranks.last()
        {
            self.forget_oldest(&topic.clone());
        }
    }

    fn forget_oldest(&mut self, topic: &Arc<str>) {
        let serial = self.edit(topic, |blocks| blocks.remove(0).serial);
        self.changes.insert(serial, None);
    }

    /// Changes the blocks of a topic, and keeps its rank and the sum of memory.
    fn edit<T>(&mut self, topic: &Arc<str>, change: impl FnOnce(&mut Vec<Block>) -> T) -> T {
        let rank = |blocks: &[Block]| Some((blocks.len(), Reverse(blocks.first()?.written), topic.clone()));
        let memory = |blocks: &[Block]| {
            TOPIC_OVERHEAD_BYTES + topic.len() + blocks.iter().map(Block::memory).sum::<usize>()
        };
        let mut blocks = self.topics.remove(topic).unwrap_or_default();
        if let Some(rank) = rank(&blocks) {
            self.ranks.remove(&rank);
            self.memory_bytes -= memory(&blocks);
        }
        let result = change(&mut blocks);
        if let Some(rank) = rank(&blocks) {
            blocks.shrink_to_fit();
            self.ranks.insert(rank);
            self.memory_bytes += memory(&blocks);
            self.topics.insert(topic.clone(), blocks);
        }
        debug_assert!(
            self.ranks.len() == self.topics.len(),
            "each topic has one place in the eviction order"
        );
        debug_assert!(!self.topics.is_empty() || self.memory_bytes == 0, "an empty set counts no memory");
        result
    }
}

/// Consecutive message numbers, both ends included.
#[derive(Clone, Copy, Debug)]
struct Range {
    first: u64,
    last: u64,
}

/// Ranges of one queue and run, in the order in which they came.
#[derive(Debug)]
struct Block {
    serial: u64,
    /// The value of [`SeenIds::counter`] when the block last became its topic's newest.
    written: u64,
    queue: Box<str>,
    run: u64,
    /// All ranges but `open`, as they are stored.
    closed: Vec<u8>,
    /// The last number in `closed`.
    base: u64,
    /// The newest range, which may still grow.
    open: Range,
    /// The lowest and the highest number.
    span: Range,
}

impl Block {
    fn new(serial: u64, queue: &str, run: u64, open: Range) -> Self {
        Self {
            serial,
            written: serial,
            queue: queue.into(),
            run,
            closed: Vec::new(),
            base: 0,
            open,
            span: open,
        }
    }

    fn accepts(&self, queue: &str, id: MessageId) -> bool {
        self.run == id.run
            && (self.closed.len() < BLOCK_BYTES_MAX || self.continues_with(id.number))
            && *self.queue == *queue
    }

    fn continues_with(&self, number: u64) -> bool {
        self.open.last.checked_add(1) == Some(number)
    }

    fn add(&mut self, first: u64, last: u64) {
        if !self.continues_with(first) {
            put_range(&mut self.closed, self.base, self.open);
            self.base = self.open.last;
            self.open.first = first;
        }
        self.open.last = last;
        self.span.first = self.span.first.min(first);
        self.span.last = self.span.last.max(last);
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + BLOCK_OVERHEAD_BYTES + self.queue.len() + self.closed.capacity()
    }

    fn encode(&self, topic: &str) -> Vec<u8> {
        let mut row = Vec::new();
        put_bytes(&mut row, topic.as_bytes());
        put_bytes(&mut row, self.queue.as_bytes());
        put_varint(&mut row, self.written);
        put_varint(&mut row, self.run);
        row.extend_from_slice(&self.closed);
        put_range(&mut row, self.base, self.open);
        row
    }

    fn decode<'a>(key: &[u8], mut row: &'a [u8]) -> Option<(&'a str, Self)> {
        let serial = u64::from_be_bytes(key.try_into().ok()?);
        let topic = std::str::from_utf8(take_bytes(&mut row)?).ok()?;
        let queue = std::str::from_utf8(take_bytes(&mut row)?).ok()?;
        let written = take_varint(&mut row)?;
        let run = take_varint(&mut row)?;
        let mut block = Self { written, ..Self::new(serial, queue, run, take_range(&mut row, 0)?) };
        while !row.is_empty() {
            let Range { first, last } = take_range(&mut row, block.open.last)?;
            block.add(first, last);
        }
        // Reject a row with a huge serial: the counter continues from it, and must not overflow.
        (serial.max(written) < u64::MAX / 2).then_some((topic, block))
    }
}

/// The indexes of the sorted `ids` that belong to `run` and lie within `range`.
fn indexes_within(ids: &[MessageId], run: u64, range: Range) -> std::ops::Range<usize> {
    let start = ids.partition_point(|id| (id.run, id.number) < (run, range.first));
    start..start + ids[start..].partition_point(|id| (id.run, id.number) <= (run, range.last))
}

fn put_range(out: &mut Vec<u8>, base: u64, range: Range) {
    let step = range.first.wrapping_sub(base).cast_signed();
    put_varint(out, ((step << 1) ^ (step >> 63)).cast_unsigned());
    put_varint(out, range.last - range.first);
}

fn take_range(input: &mut &[u8], base: u64) -> Option<Range> {
    let zigzag = take_varint(input)?;
    let first = base.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
    Some(Range { first, last: first.checked_add(take_varint(input)?)? })
}

fn ranges(input: &mut &[u8]) -> impl Iterator<Item = Range> {
    std::iter::successors(take_range(input, 0), move |previous| take_range(input, previous.last))
}
