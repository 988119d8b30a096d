//! Large messages of which the last piece has not come yet.
//!
//! Each has a queue in the store with its bytes so far, and a row that names the queue. A piece joins that
//! queue in the batch that its acknowledgement waits for. A cache holds the bytes of a few messages; for any
//! other the last piece comes back to wait while they are loaded. The last piece is never stored.
//!
//! ```text
//! "unpack/pieces/" queue u32 BE
//!     -> 1 | run | number | size | CRC-32 (varints) | the gateway's queue | pack topic
//! ```
//!
//! If such a queue is missing after a start, the gateway is told to
//! start again, as after an expiry. Room for a whole message is reserved with its first piece, so one that
//! has begun can end whatever others do.

use std::collections::BTreeMap;

use tidegate_model::limits::unpack::{
    INCOMPLETE_DISK_BYTES_MAX, INCOMPLETE_EXPIRY_MILLIS, INCOMPLETE_IDLE_MILLIS, INCOMPLETE_PER_TOPIC_MAX,
};
use tidegate_model::message::MessageId;
use tidegate_model::pack::{self, PackHead, Piece, UnpackedMessage};
use tidegate_model::storage::{EnqueueTarget, EnqueueTargets, RecoveredQueue, RowSpace};
use tidegate_model::varint::{put_bytes, put_varint, take_bytes, take_varint};
use tidegate_model::{
    BrokerConfig, DeliveryOptions, Message, MessageHead, Mono, Page, PageRequest, QueueId, Seq, SharedSort,
};

use super::UnpackError;
use crate::core::{Dispatcher, Timer};

/// The key prefix of the rows that describe incomplete messages.
pub(super) const ROW: &[u8] = b"unpack/pieces/";
const VERSION: u8 = 1;
/// The topic of a piece in the store.
const STORED_TOPIC: &str = "$piece";
/// Memory of an incomplete message beside its names, here and in the store, in bytes.
const INDEX_BYTES: u64 = 1024;
/// The most bytes that are loaded as one page. The page's last piece may exceed this.
const PAGE_BYTES_MAX: u32 = 256 << 10;
/// The most pieces that are loaded as one page.
const PAGE_PIECES_MAX: u32 = 512;
/// How long the loaded pieces of a large message stay in memory to await its final piece: longer than a
/// bridge pauses before it offers that again. Also the interval of the check for expired incomplete messages.
const PIN_MILLIS: u64 = 15_000;

/// What the pieces of one message have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LargeMessageKey {
    topic: Box<str>,
    queue: Box<str>,
    /// The message's ID, or run 0 and number 0 if it has none: size and checksum tell such messages apart.
    id: MessageId,
    size: u32,
    crc32: u32,
}

/// What became of a piece.
pub(super) enum PieceOutcome {
    /// The piece is new, and is written with the next batch.
    Stored,
    /// The piece is a duplicate: all its bytes had come before.
    Known,
    /// The piece was the last one, and this is the whole payload. The stored pieces stay until they are
    /// [removed](IncompleteMessages::remove).
    Complete(Vec<u8>),
    /// The piece cannot be used, for this reason. The gateway must resend the message from its first piece.
    Unusable(&'static str),
}

#[derive(Debug)]
struct Incomplete {
    queue: QueueId,
    /// The number of pieces in the queue.
    count: Seq,
    /// The payload bytes that have arrived so far.
    len: usize,
    /// When the latest piece came, or this process began.
    touched: Mono,
    cache: Option<Cache>,
}

#[derive(Debug)]
struct Cache {
    /// The payload of all stored pieces. Incomplete while `is_loading` is set.
    bytes: Vec<u8>,
    is_loading: bool,
    /// The bytes are not evicted before this time.
    pinned_until: Mono,
}

/// The large messages of which some pieces have arrived, but not all.
#[derive(Debug, Default)]
pub(super) struct IncompleteMessages {
    incomplete: BTreeMap<LargeMessageKey, Incomplete>,
    /// The incomplete messages whose stored pieces are being read, by their queue in the store. A message may
    /// be gone when its page arrives.
    loading: BTreeMap<QueueId, LargeMessageKey>,
    has_timer: bool,
    dropped: u64,
}

impl IncompleteMessages {
    pub(super) fn messages(&self) -> usize {
        self.incomplete.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.incomplete.values().map(|message| message.len as u64).sum()
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(super) fn memory(&self) -> u64 {
        self.incomplete.keys().map(LargeMessageKey::index_bytes).sum::<u64>() + self.cached_bytes()
    }

    /// Whether [`Timer::Pieces`] is set.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn has_timer(&self) -> bool {
        self.has_timer
    }

    /// Adds a piece, which has the `bytes` of the message `key` from `offset` on.
    pub(super) fn add(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: &LargeMessageKey,
        offset: u32,
        bytes: &[u8],
        now: Mono,
    ) -> Result<PieceOutcome, UnpackError> {
        let offset = offset as usize;
        let len = self.incomplete.get(key).map_or(0, |message| message.len);
        if offset > len {
            return Ok(PieceOutcome::Unusable("the pieces before it have expired or never arrived"));
        }
        // Reset the idle time at each piece, so that the stored ones do not expire while the last waits for room.
        if let Some(message) = self.incomplete.get_mut(key) {
            message.touched = now;
        }
        if offset + bytes.len() >= key.size as usize {
            return self.complete(dispatcher, key, offset, bytes, now);
        }
        let Some(new) = bytes.get(len - offset..).filter(|new| !new.is_empty()) else {
            return Ok(PieceOutcome::Known);
        };
        if dispatcher.view().disk.is_full() {
            return Err(UnpackError::NoRoom("the disk is full"));
        }
        dispatcher.journal.split_point();
        if len == 0 {
            self.begin(dispatcher, key, now)?;
        }
        self.incomplete.get_mut(key).expect("it has bytes, or has just begun").append(dispatcher, new);
        Ok(PieceOutcome::Stored)
    }

    /// Deletes the stored pieces of a message that is unpacked or discarded.
    pub(super) fn remove(&mut self, dispatcher: &mut Dispatcher, key: &LargeMessageKey) {
        let Some(message) = self.incomplete.remove(key) else { return };
        dispatcher.journal.split_point();
        dispatcher.journal.delete(RowSpace::Broker, row_key(message.queue));
        dispatcher.journal.delete_queue(message.queue);
        // Wake the waiting packs: the last piece of another message may wait for room in the cache.
        dispatcher.wake_publishers();
    }

    /// Discards the messages that have had no piece for too long, at [`Timer::Pieces`].
    pub(super) fn expire(&mut self, dispatcher: &mut Dispatcher, now: Mono) {
        self.has_timer = false;
        for key in self.idle_for(INCOMPLETE_EXPIRY_MILLIS, now) {
            self.discard(dispatcher, &key);
        }
        if !self.incomplete.is_empty() {
            // Wake the packs that wait for the cache, since cached pieces may have become evictable.
            dispatcher.wake_publishers();
            self.set_timer(dispatcher, now);
        }
    }

    /// Whether `page` was requested for an incomplete message, and so is for [`take_page`](Self::take_page).
    #[inline]
    pub(super) fn awaits_page(&self, page: &Page) -> bool {
        self.loading.contains_key(&page.queue)
    }

    /// Adds the pieces that the store has read to their message's cache, and requests the next page if there
    /// is one. At the end the waiting final piece may try again; a message that lacks bytes is discarded.
    pub(super) fn take_page(&mut self, dispatcher: &mut Dispatcher, page: &Page, now: Mono) {
        let Some(key) = self.loading.remove(&page.queue) else { return };
        let message = self.incomplete.get_mut(&key).filter(|message| message.queue == page.queue);
        let Some(Incomplete { count, len, cache: Some(cache), .. }) = message else { return };
        for entry in &page.entries {
            cache.bytes.extend_from_slice(entry.message.payload());
        }
        if page.next > page.from && page.next <= *count {
            return self.load(dispatcher, key, page.queue, page.next);
        }
        cache.is_loading = false;
        cache.pinned_until = now.plus_millis(PIN_MILLIS);
        if cache.bytes.len() != *len {
            self.discard(dispatcher, &key);
        }
        dispatcher.wake_publishers();
    }

    /// Restores an incomplete message from its row. `None`: the row cannot be read, or its queue lacks
    /// pieces.
    pub(super) fn restore(
        &mut self,
        dispatcher: &mut Dispatcher,
        row: &[u8],
        value: &[u8],
        find: impl FnOnce(QueueId) -> Option<RecoveredQueue>,
        now: Mono,
    ) -> Option<()> {
        let queue = QueueId(u32::from_be_bytes(row.strip_prefix(ROW)?.try_into().ok()?));
        let key = LargeMessageKey::decode(value).filter(|key| !self.incomplete.contains_key(key))?;
        let found = find(queue)?;
        let len = found.bytes.saturating_sub(found.messages * u64::from(stored(&[]).size()));
        let lacks_pieces = found.messages + 1 != found.tail;
        if lacks_pieces || len == 0 || len >= key.size.into() {
            dispatcher.journal.delete_queue(queue);
            return None;
        }
        let len = usize::try_from(len).ok()?;
        self.incomplete
            .insert(key, Incomplete { queue, count: found.messages, len, touched: now, cache: None });
        self.set_timer(dispatcher, now);
        Some(())
    }

    /// Joins the stored pieces of a large message with its `last` piece, which begins at `offset`, and
    /// verifies the checksum. `Busy`: the stored pieces must be loaded first.
    fn complete(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: &LargeMessageKey,
        offset: usize,
        last: &[u8],
        now: Mono,
    ) -> Result<PieceOutcome, UnpackError> {
        let cache = self.incomplete.get_mut(key).and_then(|message| message.cache.as_mut());
        let payload = match cache {
            _ if offset == 0 => last.to_vec(),
            Some(cache) if !cache.is_loading => {
                // Unpin the cache, so that a message whose destination is full does not keep it from other sites.
                cache.pinned_until = now;
                [&cache.bytes[..offset], last].concat()
            }
            Some(_) => return Err(UnpackError::Busy),
            None => {
                self.start_loading(dispatcher, key, now);
                return Err(UnpackError::Busy);
            }
        };
        if payload.len() != key.size as usize || pack::checksum(&payload) != key.crc32 {
            self.discard(dispatcher, key);
            return Ok(PieceOutcome::Unusable("the checksum of the whole message is wrong"));
        }
        Ok(PieceOutcome::Complete(payload))
    }

    /// Reserves room for a large message whose first piece has come, and creates its queue and row in the
    /// store. Idle incomplete messages may be discarded for it.
    fn begin(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: &LargeMessageKey,
        now: Mono,
    ) -> Result<(), UnpackError> {
        // Limit the incomplete messages of one pack topic. A gateway has one for each queue, and any others were
        // left behind when it changed its address.
        let of_topic = || self.incomplete.iter().filter(|(other, _)| other.topic == key.topic);
        if of_topic().count() >= INCOMPLETE_PER_TOPIC_MAX
            && let Some((oldest, _)) = of_topic().min_by_key(|(_, message)| (message.touched, message.queue))
        {
            self.discard(dispatcher, &oldest.clone());
        }
        // Discard idle incomplete messages until the new one fits: their sites have gone offline midway.
        while !self.has_room_for(key, &dispatcher.limits) {
            let idle = self.idle_for(INCOMPLETE_IDLE_MILLIS, now);
            let why = "incomplete large messages have reached their storage limit";
            self.discard(dispatcher, idle.first().ok_or(UnpackError::NoRoom(why))?);
        }
        let queue = dispatcher.create_staging_queue();
        dispatcher.journal.put(RowSpace::Broker, row_key(queue), key.encode());
        let cache = self.new_cache(&dispatcher.limits, key, now);
        self.incomplete.insert(key.clone(), Incomplete { queue, count: 0, len: 0, touched: now, cache });
        self.set_timer(dispatcher, now);
        Ok(())
    }

    fn has_room_for(&self, new: &LargeMessageKey, limits: &BrokerConfig) -> bool {
        let all = || self.incomplete.keys().chain([new]);
        all().map(LargeMessageKey::index_bytes).sum::<u64>() <= limits.incomplete_index_bytes_max()
            && all().map(|key| u64::from(key.size)).sum::<u64>() <= INCOMPLETE_DISK_BYTES_MAX
    }

    /// The messages that have had no piece for so long, the oldest first.
    fn idle_for(&self, millis: u64, now: Mono) -> Vec<LargeMessageKey> {
        let idle = self.incomplete.iter().filter(|(_, message)| now.millis_since(message.touched) >= millis);
        let mut idle: Vec<_> = idle.collect();
        idle.shared_sort_by_key(|(_, message)| message.touched);
        idle.into_iter().map(|(key, _)| key.clone()).collect()
    }

    fn discard(&mut self, dispatcher: &mut Dispatcher, key: &LargeMessageKey) {
        if self.incomplete.contains_key(key) {
            self.dropped += 1;
        }
        self.remove(dispatcher, key);
    }

    fn set_timer(&mut self, dispatcher: &mut Dispatcher, now: Mono) {
        if !self.has_timer {
            self.has_timer = true;
            dispatcher.timers.set(now.plus_millis(PIN_MILLIS), Timer::Pieces);
        }
    }

    /// Starts to load the stored pieces of a message into the cache. Does nothing while the cache has no
    /// room.
    fn start_loading(&mut self, dispatcher: &mut Dispatcher, key: &LargeMessageKey, now: Mono) {
        let Some(cache) = self.new_cache(&dispatcher.limits, key, now) else { return };
        let Some(message) = self.incomplete.get_mut(key) else { return };
        message.cache = Some(Cache { is_loading: true, ..cache });
        let queue = message.queue;
        self.load(dispatcher, key.clone(), queue, 1);
    }

    fn load(&mut self, dispatcher: &mut Dispatcher, key: LargeMessageKey, queue: QueueId, from: Seq) {
        self.loading.insert(queue, key);
        dispatcher.stats.loads += 1;
        let bytes_max = PAGE_BYTES_MAX;
        let messages_max = PAGE_PIECES_MAX;
        let request =
            PageRequest { queue, from, bytes_max, messages_max, skip_condition: None, is_browse: false };
        dispatcher.load_past_consumers(request);
    }

    /// Allocates the cache for a message, and evicts those that have been idle longest if necessary. `None`:
    /// pinned or loading messages fill the cache.
    fn new_cache(&mut self, limits: &BrokerConfig, key: &LargeMessageKey, now: Mono) -> Option<Cache> {
        while self.cached_bytes() + u64::from(key.size) > limits.piece_cache_bytes_max() {
            let may_go = |cache: &Cache| !cache.is_loading && cache.pinned_until <= now;
            let cached =
                self.incomplete.values_mut().filter(|other| other.cache.as_ref().is_some_and(may_go));
            cached.min_by_key(|other| other.touched)?.cache = None;
        }
        Some(Cache { bytes: Vec::with_capacity(key.size as usize), is_loading: false, pinned_until: now })
    }

    fn cached_bytes(&self) -> u64 {
        let cached = self.incomplete.iter().filter(|(_, message)| message.cache.is_some());
        cached.map(|(key, _)| u64::from(key.size)).sum()
    }
}

impl Incomplete {
    fn append(&mut self, dispatcher: &mut Dispatcher, bytes: &[u8]) {
        self.count += 1;
        self.len += bytes.len();
        let target =
            EnqueueTarget { queue: self.queue, seq: self.count, options: DeliveryOptions::default() };
        dispatcher.journal.enqueue(stored(bytes), EnqueueTargets::from_elem(target, 1));
        // Append to the cache unless it is still loading, in which case a later page brings these bytes.
        if let Some(cache) = self.cache.as_mut().filter(|cache| !cache.is_loading) {
            debug_assert!(
                cache.bytes.len() + bytes.len() == self.len,
                "a loaded cache has all stored pieces"
            );
            cache.bytes.extend_from_slice(bytes);
        }
    }
}

impl LargeMessageKey {
    pub(super) fn new(topic: &str, head: &PackHead, entry: &UnpackedMessage, piece: Piece) -> Self {
        let id = entry.id.unwrap_or(MessageId { run: 0, number: 0 });
        Self {
            topic: topic.into(),
            queue: head.queue.as_str().into(),
            id,
            size: piece.size,
            crc32: piece.crc32,
        }
    }

    fn index_bytes(&self) -> u64 {
        INDEX_BYTES + (self.topic.len() + self.queue.len()) as u64
    }

    fn encode(&self) -> Box<[u8]> {
        let mut out = vec![VERSION];
        for number in [self.id.run, self.id.number, self.size.into(), self.crc32.into()] {
            put_varint(&mut out, number);
        }
        put_bytes(&mut out, self.queue.as_bytes());
        put_bytes(&mut out, self.topic.as_bytes());
        out.into()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let input = &mut value.strip_prefix(&[VERSION])?;
        let id = MessageId { run: take_varint(input)?, number: take_varint(input)? };
        let size = take_varint(input)?.try_into().ok()?;
        let crc32 = take_varint(input)?.try_into().ok()?;
        let queue = std::str::from_utf8(take_bytes(input)?).ok()?.into();
        let topic = std::str::from_utf8(take_bytes(input)?).ok()?.into();
        Some(Self { topic, queue, id, size, crc32 })
    }
}

/// Wraps a piece in a message for the store. The overhead in size is the same for all pieces.
fn stored(bytes: &[u8]) -> Message {
    Message::new(STORED_TOPIC, bytes, MessageHead::default())
}

fn row_key(queue: QueueId) -> Box<[u8]> {
    [ROW, &queue.0.to_be_bytes()].concat().into()
}
