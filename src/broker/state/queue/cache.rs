//! The part of a queue that is in memory, and the budget that all caches share.
//!
//! Invariant: the memory of every entry in every cache, of every message that lies in a cache, however many
//! they are, and of every message that a group member keeps unsettled (as not volatile, whatever its queue),
//! is counted in [`MemoryBudget::used`] exactly once; what page requests may bring is counted as reserved
//! until the page is there. So is the message of a delivery that waits for the store, until that leaves.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, VecDeque};

use tidegate_model::memory::ids_bytes;
use tidegate_model::{DeliveryOptions, Message, Seq};

use super::cached_topics::CachedTopics;

/// One message of a queue, waiting to be handed out.
#[derive(Clone, Debug)]
pub struct QueueEntry {
    pub seq: Seq,
    pub message: Message,
    /// The QoS, RETAIN flag and subscription identifiers of the delivery.
    pub options: DeliveryOptions,
}

impl QueueEntry {
    /// The entry's memory without the message, in bytes.
    #[inline]
    pub(crate) fn own_memory(&self) -> usize {
        size_of::<Self>() + ids_bytes(&self.options)
    }
}

/// Memory that an entry for `message` keeps alive, in bytes, without subscription identifiers: those count
/// once it is in a cache.
#[inline]
pub(crate) fn entry_memory(message: &Message) -> usize {
    message.memory() + size_of::<QueueEntry>()
}

/// What one more entry for `message` adds to the memory of all caches, in bytes.
pub(crate) fn added_memory(message: &Message) -> usize {
    size_of::<QueueEntry>() + if message.is_in_cache() { 0 } else { message.memory() }
}

/// The memory budget that the caches of all queues share.
#[derive(Debug, Default)]
pub struct MemoryBudget {
    bytes_max: usize,
    used: usize,
    reserved: usize,
    volatile: usize,
    /// The part of `used` that members of groups keep unsettled, or that is delayed.
    unsettled: usize,
    /// The part of `reserved` that deliveries use while they wait for the store.
    pending: usize,
    /// The number of deliveries that wait for the store, by the address of their message.
    pending_deliveries: BTreeMap<usize, u32>,
    /// `bytes_max` plus the allowed overshoot.
    ceiling: usize,
    /// Counts whatever makes room in a queue or on the disk.
    room: u64,
}

impl MemoryBudget {
    /// A budget of `bytes_max` that allows no overshoot.
    pub fn new(bytes_max: u64) -> Self {
        Self::with_overshoot(bytes_max, 0)
    }

    /// A budget in which deliveries continue, one at a time, until they use `overshoot_bytes` beyond
    /// `bytes_max`.
    pub(crate) fn with_overshoot(bytes_max: u64, overshoot_bytes: u64) -> Self {
        Self {
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),

            ceiling: usize::try_from(bytes_max.saturating_add(overshoot_bytes)).unwrap_or(usize::MAX),
            ..Self::default()
        }
    }

    /// Signals to waiting publishers that a queue or the disk has gained room.
    pub fn make_room(&mut self) {
        self.room += 1;
    }

    /// A counter that changes whenever a queue or the disk gains room.
    pub fn room_made(&self) -> u64 {
        self.room
    }

    /// Charges an entry that joins a cache. Returns the bytes that it keeps alive.
    fn enter(&mut self, entry: &QueueEntry, volatile: bool) -> usize {
        let own = entry.own_memory();
        let all = own + entry.message.memory();
        self.add(if entry.message.enter_cache(volatile) { all } else { own }, volatile);
        all
    }

    /// Releases an entry that leaves its cache. Returns the bytes that it has kept alive.
    fn leave(&mut self, entry: &QueueEntry, volatile: bool) -> usize {
        let own = entry.own_memory();
        let shared = entry.message.memory();
        self.sub(own, volatile);
        if let Some(was_volatile) = entry.message.leave_cache() {
            self.sub(shared, was_volatile);
        }
        own + shared
    }

    /// Charges `bytes`. `volatile` says whether their queue has no copy in the store.
    pub fn add(&mut self, bytes: usize, volatile: bool) {
        self.used += bytes;
        self.volatile += if volatile { bytes } else { 0 };
    }

    /// Releases `bytes` that [`add`](Self::add) has charged.
    pub fn sub(&mut self, bytes: usize, volatile: bool) {
        assert!(self.used >= bytes, "I5: memory is released once");
        self.used -= bytes;
        if volatile {
            assert!(self.volatile >= bytes, "memory of a volatile queue is released once");
            self.volatile -= bytes;
        }
    }

    /// Charges a message that a group member keeps until it is settled or returned.
    #[inline]
    pub(crate) fn add_unsettled(&mut self, bytes: usize) {
        self.add(bytes, false);
        self.unsettled += bytes;
    }

    /// Whether a durable subscription may keep `bytes` more, and still leave half of the memory to others.
    /// The `delayed_bytes` come out of that half, so that one failing worker costs no other its redeliveries.
    pub(crate) fn may_keep_for_nack(&self, bytes: usize, delayed_bytes: usize) -> bool {
        self.unreclaimable() + bytes <= self.bytes_max / 2 + delayed_bytes
    }

    /// Releases a message that a group member has settled or returned.
    #[inline]
    pub(crate) fn sub_unsettled(&mut self, bytes: usize) {
        self.sub(bytes, false);
        self.unsettled -= bytes;
    }

    /// Reserves memory for a delivery that waits for the store. A message counts once for all its deliveries.
    pub(crate) fn add_pending(&mut self, message: &Message) {
        let deliveries = self.pending_deliveries.entry(message.address()).or_default();
        *deliveries += 1;
        if *deliveries == 1 {
            self.pending += message.memory();
            self.reserve(message.memory());
        }
    }

    /// Ends a delivery's wait for the store. Returns whether it was the message's last, so that memory was
    /// freed.
    pub(crate) fn sub_pending(&mut self, message: &Message) -> bool {
        let MapEntry::Occupied(mut deliveries) = self.pending_deliveries.entry(message.address()) else {
            return false;
        };
        *deliveries.get_mut() -= 1;
        if *deliveries.get() > 0 {
            return false;
        }
        deliveries.remove();
        self.pending -= message.memory();
        self.unreserve(message.memory());
        true
    }

    /// Whether the memory that cannot be reclaimed exceeds the limit. A single message is loaded even then,
    /// so a member that has one gets no second one. Caches that can be loaded again do not count: two queues
    /// would evict each other's pages without end.
    #[inline]
    pub(crate) fn is_exhausted(&self) -> bool {
        self.unreclaimable() > self.bytes_max
    }

    /// Whether the memory that cannot be reclaimed exceeds even the overshoot. No group member then gets a
    /// message that it would have to keep.
    #[inline]
    pub(crate) fn is_at_ceiling(&self) -> bool {
        self.unreclaimable() > self.ceiling
    }

    /// Whether all used and reserved memory together exceeds the limit and the overshoot.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.used + self.reserved > self.ceiling
    }

    /// Whether any memory is charged to caches that can be loaded again.
    pub(crate) fn has_stored_caches(&self) -> bool {
        self.used > self.volatile + self.unsettled
    }

    /// Whether all loading must wait until a commit releases deliveries. Without such deliveries a single
    /// message is always loaded, so that consumers of groups never stop the queue of a session.
    pub(crate) fn awaits_commit(&self) -> bool {
        self.pending > 0 && self.is_at_ceiling()
    }

    #[inline]
    fn unreclaimable(&self) -> usize {
        self.unsettled + self.volatile + self.pending
    }

    /// Whether `bytes` more fit.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.used + self.reserved + bytes <= self.bytes_max
    }

    /// Whether `bytes` more fit into the half that queues without a copy in the store may take, so that they
    /// cannot starve the others.
    pub(crate) fn fits_volatile_half(&self, bytes: usize) -> bool {
        self.volatile + bytes <= self.bytes_max / 2
    }

    /// Whether a queue without a copy in the store may take `bytes` more.
    pub(crate) fn has_volatile_room(&self, bytes: usize) -> bool {
        self.fits_volatile_half(bytes) && self.has_room(bytes)
    }

    /// Bytes that a queue may still take; `volatile`: one without a copy in the store.
    pub fn free(&self, volatile: bool) -> usize {
        let all = self.bytes_max.saturating_sub(self.used + self.reserved);
        if volatile { all.min((self.bytes_max / 2).saturating_sub(self.volatile)) } else { all }
    }

    /// Counts the entries of `cache` as volatile, since its queue is no longer stored. Their messages count
    /// as before until they leave.
    pub(super) fn become_volatile(&mut self, cache: &Cache) {
        self.volatile += cache.iter().map(QueueEntry::own_memory).sum::<usize>();
    }

    /// Counts the messages of `cache` as volatile, including those that were first charged to a stored
    /// queue.
    pub(super) fn count_as_volatile(&mut self, cache: &Cache) {
        let marked = cache.iter().filter(|entry| entry.message.mark_volatile());
        self.volatile += marked.map(|entry| entry.message.memory()).sum::<usize>();
    }

    /// Reserves memory for a requested page or a waiting delivery.
    pub fn reserve(&mut self, bytes: usize) {
        self.reserved += bytes;
    }

    /// Releases memory that [`reserve`](Self::reserve) has reserved.
    pub(crate) fn unreserve(&mut self, bytes: usize) {
        assert!(self.reserved >= bytes, "I5: a reservation is released once");
        self.reserved -= bytes;
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The bytes in use, without reservations.
    pub fn used(&self) -> usize {
        self.used
    }

    /// Bytes used by queues whose entries the store has too.
    pub(crate) fn reclaimable(&self) -> usize {
        self.used - self.volatile
    }
}

/// Entries in ascending order of sequence numbers, with their memory counted.
#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: VecDeque<QueueEntry>,
    memory: usize,
    /// Allocated for the first search by topic.
    topics: Option<Box<CachedTopics>>,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn front(&self) -> Option<&QueueEntry> {
        self.entries.front()
    }

    pub(super) fn back(&self) -> Option<&QueueEntry> {
        self.entries.back()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &QueueEntry> {
        self.entries.iter()
    }

    /// The first entry from `seq` on.
    pub(super) fn from(&self, seq: Seq) -> Option<&QueueEntry> {
        self.entries.get(self.entries.partition_point(|entry| entry.seq < seq))
    }

    /// The position of the last entry with the topic of `message`, among the first `reach`.
    pub(super) fn last_of_topic(&mut self, message: &Message, reach: usize) -> Option<usize> {
        if reach == 0 {
            return None;
        }
        self.topics.get_or_insert_default().last_of_topic(&self.entries, reach, message)
    }

    /// Takes the entry `seq` out.
    pub(super) fn take(&mut self, seq: Seq, budget: &mut MemoryBudget, volatile: bool) -> Option<QueueEntry> {
        let at = self.entries.binary_search_by_key(&seq, |entry| entry.seq).ok()?;
        self.remove(at, budget, volatile)
    }

    pub(super) fn push_back(&mut self, entry: QueueEntry, budget: &mut MemoryBudget, volatile: bool) {
        assert!(self.back().is_none_or(|last| last.seq < entry.seq), "I2: a window is in order");
        self.memory += budget.enter(&entry, volatile);
        self.entries.push_back(entry);
    }

    /// Puts an entry back where its number belongs.
    pub(super) fn insert(&mut self, entry: QueueEntry, budget: &mut MemoryBudget, volatile: bool) {
        let at = self.entries.partition_point(|other| other.seq < entry.seq);
        assert!(
            self.entries.get(at).is_none_or(|other| other.seq != entry.seq),
            "I6: an entry comes back once"
        );
        self.memory += budget.enter(&entry, volatile);
        self.entries.insert(at, entry);
        self.topics = None;
    }

    pub(super) fn remove(
        &mut self,
        at: usize,
        budget: &mut MemoryBudget,
        volatile: bool,
    ) -> Option<QueueEntry> {
        let entry = if at == 0 { self.entries.pop_front() } else { self.entries.remove(at) }?;
        self.released(&entry, budget, volatile);
        Some(entry)
    }

    pub(super) fn pop_back(&mut self, budget: &mut MemoryBudget, volatile: bool) -> Option<QueueEntry> {
        let entry = self.entries.pop_back()?;
        self.released(&entry, budget, volatile);
        Some(entry)
    }

    /// Frees the places of entries that have left.
    pub(super) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }

    pub(super) fn clear(&mut self, budget: &mut MemoryBudget, volatile: bool) {
        for entry in std::mem::take(&mut self.entries) {
            budget.leave(&entry, volatile);
        }
        self.memory = 0;
        self.topics = None;
    }

    fn released(&mut self, entry: &QueueEntry, budget: &mut MemoryBudget, volatile: bool) {
        self.memory -= budget.leave(entry, volatile);
        self.topics.take_if(|topics| topics.is_outdated(self.entries.len()));
        if self.entries.is_empty() && self.entries.capacity() > IDLE_CAPACITY_MAX {
            self.entries = VecDeque::new();
        }
    }
}

impl Drop for Cache {
    /// A message may outlive the broker, in a test's store for example, and is in no cache then.
    fn drop(&mut self) {
        for entry in &self.entries {
            entry.message.leave_cache();
        }
    }
}

/// Slots that an empty cache may keep allocated.
const IDLE_CAPACITY_MAX: usize = 16;
