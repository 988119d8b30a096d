//! How the cold tier stores messages: many in one value.
//!
//! ```text
//! segment key    queue u32 | first sequence number u64, big-endian
//! segment value  entry*, or compressed (see the module `compress`).
//!                entry: gap varint | options | (length << 1 | chunked) varint | message, unless chunked
//!                gap: settled messages since the previous entry
//!                (length 0, chunked): shared block varint, place varint and length varint of a shared message follow
//! index value    last u64 | count u32 | chunked u32 | stored u64 | earliest expiry u64, little-endian,
//!                then the shared blocks that are referred to, ascending: varints, each less the one before
//! body key       queue u32 | seq u64 | chunk u32, big-endian; value: at most 65,000 bytes of a message
//!                queue 0 (none has that number) | shared block u64 | chunk u32: a shared block
//! share          shared block u64 -> segments that refer to it varint | stored bytes varint
//! ```
//! Values stay just below redb's page sizes, which are powers of two. A segment is never changed, only
//! removed, or repacked with others without what is settled (see `repack`); a shared block is removed with the
//! last segment that refers to it.

use bytes::Bytes;
use tidegate_model::message::BadRecord;
use tidegate_model::varint::{put_varint, take_varint};
use tidegate_model::{DeliveryOptions, Message, QueueId, Seq};

use super::compress::{Compressor, plain};
use super::filter::{ALL, BUCKET_MESSAGES, BucketMask};
use super::shared_blocks::{SharedBlockLocation, SharedBlockPlan};
use crate::hot::CheckpointEntry;
use crate::media::layout::{le32, le64};

/// Largest value: just under a 64 KiB page.
pub(crate) const VALUE_BYTES_MAX: usize = 65_000;

/// Messages longer than this are stored in chunks of their own.
pub(crate) const INLINE_BYTES_MAX: usize = 60_000;

/// The most messages in one segment. This bounds a reader's memory when messages are tiny or shared.
pub(crate) const SEGMENT_MESSAGES_MAX: usize = 2048;

/// The queue under whose number shared blocks are stored.
pub(crate) const SHARED_BLOCKS: QueueId = QueueId(0);

/// Sizes just under redb's page sizes, largest first.
pub(crate) const FILL_BYTES: [usize; 5] = [VALUE_BYTES_MAX, 32_600, 16_300, 8_100, 4_050];

pub type SegmentKey = [u8; 12];

/// The key of the segment of `queue` that begins with `first`.
pub(crate) fn segment_key(queue: QueueId, first: Seq) -> SegmentKey {
    let mut key = [0; 12];
    key[..4].copy_from_slice(&queue.0.to_be_bytes());
    key[4..].copy_from_slice(&first.to_be_bytes());
    key
}

pub(crate) fn split_key(key: &SegmentKey) -> (QueueId, Seq) {
    let queue = u32::from_be_bytes(key[..4].try_into().expect("four bytes"));
    (QueueId(queue), u64::from_be_bytes(key[4..].try_into().expect("eight bytes")))
}

/// The key of a chunk of a large message.
pub(crate) fn chunk_key(queue: QueueId, seq: Seq, chunk: u32) -> [u8; 16] {
    let mut key = [0; 16];
    key[..12].copy_from_slice(&segment_key(queue, seq));
    key[12..].copy_from_slice(&chunk.to_be_bytes());
    key
}

/// The summary of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentIndex {
    /// The sequence number of the segment's last message.
    pub last: Seq,
    pub count: u32,
    /// The number of messages that are stored in chunks.
    pub chunked: u32,
    /// Bytes of the segment and its chunks.
    pub stored: u64,
    /// A lower bound on the expiry times of the segment's messages, in milliseconds; `u64::MAX` if none
    /// expires.
    pub min_expiry: u64,
    /// The shared blocks that the segment refers to, ascending.
    pub shared_blocks: Vec<u64>,
}

pub(crate) const INDEX_BYTES: usize = 32;

/// A message on its way into a segment.
pub(crate) trait SegmentEntry {
    fn seq(&self) -> Seq;
    fn options(&self) -> &DeliveryOptions;
    /// How a segment stores the message.
    fn body(&self, shares: &SharedBlockPlan) -> SegmentBody<'_>;
    /// A lower bound on the message's expiry time, in milliseconds; `u64::MAX` if it never expires.
    fn expires(&self) -> u64;
}

/// How a segment stores a message.
pub enum SegmentBody<'a> {
    /// The whole message is in the segment.
    Inline(&'a Message),
    /// The segment has only the message's length; the bytes are in chunk rows.
    Chunked(u64),
    /// The segment has only the message's location in a shared block.
    Shared(SharedBlockLocation),
}

fn expiry(message: &Message) -> u64 {
    message.expires().map_or(u64::MAX, |wall| wall.0)
}

impl SegmentEntry for CheckpointEntry {
    fn seq(&self) -> Seq {
        self.seq
    }

    fn options(&self) -> &DeliveryOptions {
        &self.options
    }

    fn body(&self, shares: &SharedBlockPlan) -> SegmentBody<'_> {
        match shares.place(&self.message) {
            Some(place) => SegmentBody::Shared(place),
            None if self.message.size() as usize > INLINE_BYTES_MAX => {
                SegmentBody::Chunked(u64::from(self.message.size()))
            }
            None => SegmentBody::Inline(&self.message),
        }
    }

    fn expires(&self) -> u64 {
        expiry(&self.message)
    }
}

impl SegmentEntry for StoredEntry {
    fn seq(&self) -> Seq {
        self.seq
    }

    fn options(&self) -> &DeliveryOptions {
        &self.options
    }

    fn body(&self, _: &SharedBlockPlan) -> SegmentBody<'_> {
        match &self.body {
            StoredBody::Inline(message) => SegmentBody::Inline(message),
            StoredBody::Chunked(len) => SegmentBody::Chunked(*len),
            StoredBody::Shared(place) => SegmentBody::Shared(*place),
        }
    }

    fn expires(&self) -> u64 {
        match &self.body {
            StoredBody::Inline(message) => expiry(message),
            // Return the lowest bound: the expiry of a body outside the segment is not known here.
            StoredBody::Chunked(_) | StoredBody::Shared(_) => 0,
        }
    }
}

impl SegmentIndex {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(INDEX_BYTES + 2 * self.shared_blocks.len());
        out.extend_from_slice(&self.last.to_le_bytes());
        out.extend_from_slice(&self.count.to_le_bytes());
        out.extend_from_slice(&self.chunked.to_le_bytes());
        out.extend_from_slice(&self.stored.to_le_bytes());
        out.extend_from_slice(&self.min_expiry.to_le_bytes());
        let mut before = 0;
        for shared_block in &self.shared_blocks {
            put_varint(&mut out, shared_block - before);
            before = *shared_block;
        }
        out
    }

    /// Decodes a segment's index; `None` if it is malformed.
    pub fn decode(raw: &[u8]) -> Option<Self> {
        let (fixed, mut list) = raw.split_at_checked(INDEX_BYTES)?;
        let mut shared_blocks = Vec::new();
        let mut shared_block = 0u64;
        while !list.is_empty() {
            shared_block = shared_block.checked_add(take_varint(&mut list)?)?;
            shared_blocks.push(shared_block);
        }
        Some(Self {
            last: le64(fixed),
            count: le32(&fixed[8..]),
            chunked: le32(&fixed[12..]),
            stored: le64(&fixed[16..]),
            min_expiry: le64(&fixed[24..]),
            shared_blocks,
        })
    }
}

/// Makes segments; keeps its working memory between them.
#[derive(Default)]
pub(crate) struct SegmentBuilder {
    plain: Vec<u8>,
    /// Where each entry of `plain` ends.
    ends: Vec<usize>,
    compressor: Compressor,
}

impl SegmentBuilder {
    /// Builds a segment from the front of `entries`, which is not empty. Returns the number of entries taken,
    /// the index and the value.
    pub(crate) fn build(
        &mut self,
        entries: &[impl SegmentEntry],
        shares: &SharedBlockPlan,
    ) -> (usize, SegmentIndex, &[u8]) {
        self.put_entries(entries, shares);
        let Self { plain, ends, compressor } = self;
        let (count, value) = match compressor.fill(plain, ends) {
            Some(compressed) => compressed,
            None => {
                let target = FILL_BYTES.into_iter().find(|fill| *fill <= plain.len());
                let target = target.unwrap_or(FILL_BYTES[FILL_BYTES.len() - 1]);
                let count = ends.partition_point(|end| *end <= target).max(1);
                (count, &plain[..ends[count - 1]])
            }
        };
        (count, index_of(&entries[..count], shares, value.len()), value)
    }

    /// Encodes as many entries into `plain` as fit into the largest segment.
    fn put_entries(&mut self, entries: &[impl SegmentEntry], shares: &SharedBlockPlan) {
        self.plain.clear();
        self.ends.clear();
        let mut expected = entries[0].seq();
        for entry in entries.iter().take(SEGMENT_MESSAGES_MAX) {
            put_varint(&mut self.plain, entry.seq() - expected);
            entry.options().encode(&mut self.plain);
            put_body(&entry.body(shares), &mut self.plain);
            if self.plain.len() > VALUE_BYTES_MAX && !self.ends.is_empty() {
                let end = self.ends[self.ends.len() - 1];
                return self.plain.truncate(end);
            }
            self.ends.push(self.plain.len());
            expected = entry.seq() + 1;
        }
    }
}

/// The index of a segment of these entries whose value has `len` bytes.
pub(crate) fn index_of(entries: &[impl SegmentEntry], shares: &SharedBlockPlan, len: usize) -> SegmentIndex {
    let last = entries[entries.len() - 1].seq();
    let count = u32::try_from(entries.len()).expect("a segment's messages are bounded");
    let mut index = SegmentIndex {
        last,
        count,
        chunked: 0,
        stored: len as u64,
        min_expiry: u64::MAX,
        shared_blocks: Vec::new(),
    };
    for entry in entries {
        index.min_expiry = index.min_expiry.min(entry.expires());
        match entry.body(shares) {
            SegmentBody::Inline(_) => {}
            SegmentBody::Shared(place) => index.shared_blocks.push(place.shared_block),
            SegmentBody::Chunked(len) => {
                index.chunked += 1;
                index.stored += len;
            }
        }
    }
    index.shared_blocks.sort_unstable();
    index.shared_blocks.dedup();
    index
}

fn put_body(body: &SegmentBody<'_>, out: &mut Vec<u8>) {
    match body {
        SegmentBody::Shared(place) => {
            out.push(SHARED_WORD);
            for number in [place.shared_block, u64::from(place.at), u64::from(place.len)] {
                put_varint(out, number);
            }
        }
        SegmentBody::Chunked(len) => put_varint(out, len << 1 | 1),
        SegmentBody::Inline(message) => {
            put_varint(out, u64::from(message.size()) << 1);
            message.encode(out);
        }
    }
}

/// The length word of a shared message: chunked and of length 0, which no chunked message has.
const SHARED_WORD: u8 = 1;

/// The largest page size that values of these sizes fill.
pub(crate) fn fill_target(sizes: impl Iterator<Item = usize>) -> usize {
    let mut total = 0;
    for size in sizes {
        total += size;
        if total >= FILL_BYTES[0] {
            return FILL_BYTES[0];
        }
    }
    FILL_BYTES.into_iter().find(|fill| *fill <= total).unwrap_or(FILL_BYTES[4])
}

/// Where a stored message's bytes are.
#[derive(Clone, Debug)]
pub enum StoredBody {
    /// In the segment.
    Inline(Message),
    /// In chunk rows, this many bytes.
    Chunked(u64),
    /// In a shared block.
    Shared(SharedBlockLocation),
}

/// One message of a segment.
#[derive(Clone, Debug)]
pub struct StoredEntry {
    pub seq: Seq,
    pub options: DeliveryOptions,
    pub body: StoredBody,
}

/// Reads a segment that begins with `first`.
///
/// # Errors
/// [`BadRecord`] when the value is no segment.
pub fn decode_segment(first: Seq, value: &[u8]) -> Result<Vec<StoredEntry>, BadRecord> {
    decode_buckets(first, value, ALL)
}

/// As [`decode_segment`], but decodes only the messages in `buckets`.
///
/// # Errors
/// As [`decode_segment`].
pub(crate) fn decode_buckets(
    first: Seq,
    value: &[u8],
    buckets: BucketMask,
) -> Result<Vec<StoredEntry>, BadRecord> {
    let value = plain(value)?;
    let mut entries = Vec::new();
    let mut place = 0;
    let mut input = &*value;
    let mut seq = first;
    while !input.is_empty() {
        let gap = take_varint(&mut input).ok_or(BadRecord("gap"))?;
        seq = seq.checked_add(gap).ok_or(BadRecord("gap"))?;
        let options = DeliveryOptions::decode(&mut input)?;
        let word = take_varint(&mut input).ok_or(BadRecord("message length"))?;
        let is_wanted = buckets.checked_shr(place / BUCKET_MESSAGES as u32).is_some_and(|bits| bits & 1 == 1);
        place += 1;
        let body = if word == u64::from(SHARED_WORD) {
            StoredBody::Shared(take_place(&mut input)?)
        } else if word & 1 == 1 {
            StoredBody::Chunked(word >> 1)
        } else {
            let len = usize::try_from(word >> 1).map_err(|_| BadRecord("message length"))?;
            let (record, rest) = input.split_at_checked(len).ok_or(BadRecord("message length"))?;
            input = rest;
            if !is_wanted {
                seq = seq.checked_add(1).ok_or(BadRecord("sequence number"))?;
                continue;
            }
            // Copy the message, so that a slow consumer does not keep the whole segment in memory.
            StoredBody::Inline(Message::decode(&Bytes::copy_from_slice(record))?)
        };
        if is_wanted {
            entries.push(StoredEntry { seq, options, body });
        }
        seq = seq.checked_add(1).ok_or(BadRecord("sequence number"))?;
    }
    Ok(entries)
}

fn take_place(input: &mut &[u8]) -> Result<SharedBlockLocation, BadRecord> {
    let mut number = || take_varint(input).ok_or(BadRecord("shared message"));
    let shared_block = number()?;
    let at = number()?;
    let len = number()?;
    let narrow = |n: u64| u32::try_from(n).map_err(|_| BadRecord("shared message"));
    Ok(SharedBlockLocation { shared_block, at: narrow(at)?, len: narrow(len)? })
}
