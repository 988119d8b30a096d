//! The retained messages: the last one of each topic that was published with RETAIN.
//!
//! Messages lie in slots. A hash table finds a topic's slot, which makes the replacement of a value, the
//! common case, cheap; an ordered index of the topics serves filters; an ordered index of expiry times serves
//! [`RetainedTable::expire`].
//!
//! The order of topics is by level: a topic comes directly before the topics below it (`/` sorts before every
//! other byte), so that what a filter's first levels select is one run of the index, and a scan can jump over
//! what cannot match.
//!
//! Invariants: every slot in use is in both indices once, and in the expiry index if its message expires; the
//! byte counter is the sum of [`RetainedTable::cost`] over all messages. Bounds: the two limits, the
//! [growth](BrokerConfig::retained_growth_bytes_max) of existing values, and the configuration for
//! [exempt](RetainedTable::exempt) topics; [`RETAINED_SCAN_STEPS_MAX`] bounds one slice of a scan.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::ops::Bound;

use hashbrown::{DefaultHashBuilder, HashTable};
use memchr::memchr;
use tidegate_model::memory::heap_bytes;
use tidegate_model::{BrokerConfig, Message, Wall, topic};

use crate::state::demand::TableGrowth;
use crate::state::router::reserve_one;

/// The most topics that one call of [`RetainedTable::matching_after`] examines, whether they match or not.
pub(crate) const RETAINED_SCAN_STEPS_MAX: usize = 1024;

/// Memory of one entry beside its message and the text of its topic: the slot, its places in the hash table
/// and in the ordered index at their lowest fill, and what the allocator adds to its head.
const ENTRY_BYTES: usize = 92;
/// The bytes of an entry in the expiry index.
const EXPIRY_BYTES: usize = 42;
/// The lowest overhead in bytes that any release has charged for a retained message.
const COUNTED_BYTES_MIN: u64 = 128;

type Slot = u32;

/// What [`RetainedTable::set`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOutcome {
    /// The message is retained.
    Stored {
        /// Whether the topic had a retained message before.
        replaced: bool,
    },
    /// Nothing has changed: an older message of the topic is still there.
    Rejected(RetainedLimit),
}

/// The bound that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedLimit {
    /// `retained_messages_max`.
    Messages,
    /// `retained_bytes_max`.
    Bytes,
}

/// A part of the messages that match a filter.
#[derive(Clone, Debug, Default)]
pub struct RetainedSlice {
    /// The matching messages in the order of their topics. May be empty although more follow.
    pub messages: Vec<Message>,
    /// The `after` argument for the next slice. `None` if this slice is the last.
    pub resume: Option<Box<str>>,
}

/// All retained messages.
#[derive(Debug, Default)]
pub struct RetainedTable {
    /// See [`mark_incomplete_until`](Self::mark_incomplete_until).
    incomplete_until: Option<Wall>,
    messages_max: usize,
    bytes_max: u64,
    growth_bytes_max: u64,
    bytes: u64,
    /// The room that large commits still need. It counts against the limits, and is never negative.
    pub(super) reserved: TableGrowth,
    /// The bytes of the restored messages, with the lowest overhead that any release has charged.
    restored_bytes: u64,
    /// Topics that the limits neither count nor reject.
    exempt: BTreeSet<Box<str>>,
    slots: Vec<Option<Message>>,
    free: Vec<Slot>,
    hasher: DefaultHashBuilder,
    by_topic: HashTable<Slot>,
    ordered: BTreeMap<Box<[u8]>, Slot>,
    expiring: BTreeSet<(Wall, Slot)>,
}

impl RetainedTable {
    /// An empty set, limited by `retained_messages_max` and `retained_bytes_max`.
    pub fn new(limits: &BrokerConfig) -> Self {
        Self {
            messages_max: usize::try_from(limits.retained_messages_max).unwrap_or(usize::MAX),
            bytes_max: limits.retained_bytes_max,
            growth_bytes_max: limits.retained_growth_bytes_max(),
            ..Self::default()
        }
    }

    /// Takes the topic's messages out of both limits from now on.
    pub(crate) fn exempt(&mut self, topic: &str) {
        self.exempt.insert(topic.into());
    }

    /// Retains `message` in place of the topic's older one. An empty payload means [`remove`](Self::remove)
    /// [MQTT-3.3.1-6]; telling these apart is the caller's business.
    pub fn set(&mut self, message: Message) -> SetOutcome {
        let slot = self.find(message.topic());
        match self.bytes_with(&message, slot) {
            Ok(bytes) => self.bytes = bytes,
            Err(limit) => return SetOutcome::Rejected(limit),
        }
        match slot {
            Some(slot) => self.replace(slot, message),
            None => self.insert(message),
        }
        SetOutcome::Stored { replaced: slot.is_some() }
    }

    /// Adds a stored message. Everything that was once accepted is restored, even if it now costs
    /// more or the default limit has been halved. New values then find no room until some are removed.
    pub fn restore(&mut self, message: Message) -> SetOutcome {
        let restored = self.restored_bytes + u64::from(message.size()) + COUNTED_BYTES_MIN;
        if restored > self.bytes_max.saturating_mul(2) {
            return SetOutcome::Rejected(RetainedLimit::Bytes);
        }
        if self.len() >= self.messages_max {
            return SetOutcome::Rejected(RetainedLimit::Messages);
        }
        // Remove an earlier value first: after damage, two rows may have the same topic.
        let replaced = self.remove(message.topic()).is_some();
        self.bytes += Self::cost(&message);
        self.restored_bytes = restored;
        self.insert(message);
        SetOutcome::Stored { replaced }
    }

    /// Records that the values of messages that were published up to `time` may be missing for lack of room.
    pub(crate) fn mark_incomplete_until(&mut self, time: Wall) {
        self.incomplete_until = self.incomplete_until.max(Some(time));
    }

    /// Whether the message's value may be missing although nobody has deleted it.
    pub(crate) fn may_lack(&self, message: &Message) -> bool {
        self.incomplete_until.is_some_and(|time| message.published() <= time)
    }

    /// Whether a scan that has stopped after the topic `after` has yet to reach `topic`.
    pub(crate) fn is_ahead(topic: &str, after: Option<&str>) -> bool {
        after.is_none_or(|after| key_of(topic) > key_of(after))
    }

    /// Whether [`set`](Self::set) would not reject the message.
    pub(crate) fn has_room_for(&self, message: &Message) -> bool {
        self.bytes_with(message, self.find(message.topic())).is_ok()
    }

    /// Memory of all messages with this one, in place of that in `slot` if there is one.
    fn bytes_with(&self, message: &Message, slot: Option<Slot>) -> Result<u64, RetainedLimit> {
        let freed = slot.map_or(0, |slot| Self::cost(self.message(slot)));
        let bytes = self.bytes - freed + Self::cost(message);
        let is_new = slot.is_none();
        let may_lack_slot = is_new && self.len() + self.reserved.topics as usize >= self.messages_max;
        let may_lack_bytes =
            bytes + self.reserved.bytes as u64 > self.bytes_max && Self::cost(message) > freed;
        let is_near_limit = may_lack_slot || may_lack_bytes;
        if is_near_limit && !self.exempt.contains(message.topic()) {
            self.check_limits(TableGrowth::default().with(freed, Self::cost(message)), is_new)?;
        }
        Ok(bytes)
    }

    /// Whether a message of this [`cost`](Self::cost) would fit under a topic that has none yet.
    pub(crate) fn has_room_for_new_topic(&self, cost: u64) -> bool {
        self.allows(TableGrowth::default().with(0, cost), true)
    }

    /// Whether the limits allow this `growth`, whose last step makes a message larger or `adds_topic`.
    pub(super) fn allows(&self, growth: TableGrowth, adds_topic: bool) -> bool {
        self.check_limits(growth, adds_topic).is_ok()
    }

    /// See [`allows`](Self::allows). Exempt topics do not count.
    fn check_limits(&self, growth: TableGrowth, adds_topic: bool) -> Result<(), RetainedLimit> {
        let growth = growth + self.reserved;
        let topics = (self.counted_messages() as u64).saturating_add_signed(growth.topics);
        if adds_topic && topics > self.messages_max as u64 {
            return Err(RetainedLimit::Messages);
        }
        // Allow no growth beyond the byte limit while topics are reserved, which would then find no room.
        let growth_max = if adds_topic || self.reserved.topics > 0 { 0 } else { self.growth_bytes_max };
        if self.counted_bytes().saturating_add_signed(growth.bytes)
            > self.bytes_max.saturating_add(growth_max)
        {
            return Err(RetainedLimit::Bytes);
        }
        Ok(())
    }

    /// The number of messages that count against `retained_messages_max`.
    pub fn counted_messages(&self) -> usize {
        self.len() - self.exempt_messages().count()
    }

    /// The bytes that count against `retained_bytes_max`.
    pub fn counted_bytes(&self) -> u64 {
        self.bytes - self.exempt_bytes()
    }

    fn exempt_bytes(&self) -> u64 {
        self.exempt_messages().map(Self::cost).sum()
    }

    fn exempt_messages(&self) -> impl Iterator<Item = &Message> {
        self.exempt.iter().filter_map(|topic| self.get(topic))
    }

    /// Forgets the topic's message and hands it back.
    pub fn remove(&mut self, topic: &str) -> Option<Message> {
        let hash = self.hasher.hash_one(topic);
        let slots = &self.slots;
        let entry = self.by_topic.find_entry(hash, |slot| topic_at(slots, *slot) == topic.as_bytes()).ok()?;
        let (slot, _) = entry.remove();
        self.ordered.remove(&key_of(topic));
        let message = self.slots[slot as usize].take().expect("a slot in the table is in use");
        self.free.push(slot);
        self.bytes -= Self::cost(&message);
        if let Some(at) = message.expires() {
            self.expiring.remove(&(at, slot));
        }
        Some(message)
    }

    /// The topic's message.
    pub fn get(&self, topic: &str) -> Option<&Message> {
        self.find(topic).map(|slot| self.message(slot))
    }

    /// The next messages that `filter` (without `$share/<group>/`) matches, at most `messages_max` (at least
    /// 1), after the place `after` in the order of topics. What is retained or removed between two slices is
    /// seen or not seen depending on its place; everything else comes exactly once. Expired messages are not
    /// left out.
    pub(crate) fn matching_after(
        &self,
        filter: &str,
        after: Option<&str>,
        messages_max: usize,
    ) -> RetainedSlice {
        let mut slice = RetainedSlice::default();
        if !topic::has_wildcard(filter) {
            if after.is_none() {
                slice.messages.extend(self.get(filter).cloned());
            }
            return slice;
        }
        let after = after.map(key_of);
        let start = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut run = self.ordered.range::<[u8], _>((start, Bound::Unbounded));
        let mut next = run.next();
        for step in 1.. {
            let Some((key, slot)) = next else { break };
            next = match scan_step(filter, key) {
                ScanStep::Match => {
                    slice.messages.push(self.message(*slot).clone());
                    run.next()
                }
                ScanStep::Next => run.next(),
                ScanStep::From(target) => match run.next() {
                    Some((near, _)) if near[..] < target[..] => {
                        run = self.ordered.range::<[u8], _>((Bound::Included(&target[..]), Bound::Unbounded));
                        run.next()
                    }
                    near => near,
                },
                ScanStep::End => None,
            };
            if next.is_some() && (slice.messages.len() >= messages_max || step >= RETAINED_SCAN_STEPS_MAX) {
                slice.resume = Some(self.message(*slot).topic().into());
                break;
            }
        }
        slice
    }

    /// Every retained message, in the order of topics; those below `$` names too.
    #[cfg(test)]
    pub fn iter(&self) -> impl Iterator<Item = &Message> {
        self.ordered.values().map(|slot| self.message(*slot))
    }

    /// The retained messages behind the topic `after`, in the order of topics.
    pub(crate) fn iter_after(&self, after: Option<&str>) -> impl Iterator<Item = &Message> + use<'_> {
        let start = after.map_or(Bound::Unbounded, |topic| Bound::Excluded(key_of(topic)));
        self.ordered.range((start, Bound::Unbounded)).map(|(_, slot)| self.message(*slot))
    }

    /// Removes messages that have expired at `wall`, at most `messages_max`, the oldest expiry first, and
    /// hands their topics back. The cost is that of the removals alone.
    pub fn expire(&mut self, wall: Wall, messages_max: usize) -> Vec<Box<str>> {
        let mut topics = Vec::new();
        while topics.len() < messages_max
            && let Some(&(at, slot)) = self.expiring.first()
            && at <= wall
        {
            let topic: Box<str> = self.message(slot).topic().into();
            self.remove(&topic);
            topics.push(topic);
        }
        topics
    }

    /// When the next message expires.
    pub(crate) fn next_expiry(&self) -> Option<Wall> {
        self.expiring.first().map(|(at, _)| *at)
    }

    /// The number of retained messages.
    pub fn len(&self) -> usize {
        self.by_topic.len()
    }

    /// Whether nothing is retained.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Memory in bytes: the sum of [`cost`](Self::cost).
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What retaining `message` counts against `retained_bytes_max`.
    pub fn cost(message: &Message) -> u64 {
        let expiry = message.expires().map_or(0, |_| EXPIRY_BYTES);
        let topic = message.topic_bytes().len();
        let data = topic + message.payload().len();
        (message.memory() + (heap_bytes(data) - data) + heap_bytes(topic) + ENTRY_BYTES + expiry) as u64
    }

    fn find(&self, topic: &str) -> Option<Slot> {
        let hash = self.hasher.hash_one(topic);
        self.by_topic.find(hash, |slot| topic_at(&self.slots, *slot) == topic.as_bytes()).copied()
    }

    fn message(&self, slot: Slot) -> &Message {
        self.slots[slot as usize].as_ref().expect("a slot in an index is in use")
    }

    fn insert(&mut self, message: Message) {
        assert!(!message.topic_bytes().contains(&LEVEL_END), "a topic is checked before it is retained");
        let key = key_of(message.topic());
        let hash = self.hasher.hash_one(message.topic());
        let slot = self.free.pop().unwrap_or_else(|| {
            reserve_one(&mut self.slots);
            self.slots.push(None);
            Slot::try_from(self.slots.len() - 1).expect("the limit on messages is a 32-bit number")
        });
        if let Some(at) = message.expires() {
            self.expiring.insert((at, slot));
        }
        self.slots[slot as usize] = Some(message);
        let Self { by_topic, slots, hasher, .. } = self;
        by_topic.insert_unique(hash, slot, |slot| hash_at(hasher, slots, *slot));
        self.ordered.insert(key, slot);
    }

    fn replace(&mut self, slot: Slot, message: Message) {
        if let Some(at) = message.expires() {
            self.expiring.insert((at, slot));
        }
        let expires = message.expires();
        let old = self.slots[slot as usize].replace(message).expect("a slot in the table is in use");
        if let Some(at) = old.expires()
            && old.expires() != expires
        {
            self.expiring.remove(&(at, slot));
        }
    }
}

fn topic_at(slots: &[Option<Message>], slot: Slot) -> &[u8] {
    slots[slot as usize].as_ref().expect("a slot in the table is in use").topic_bytes()
}

fn hash_at(hasher: &DefaultHashBuilder, slots: &[Option<Message>], slot: Slot) -> u64 {
    let message = slots[slot as usize].as_ref().expect("a slot in the table is in use");
    hasher.hash_one(message.topic())
}

/// A topic as a key: `/` becomes U+0000, which no topic contains, so that the order of bytes is the order by
/// level.
fn key_of(topic: &str) -> Box<[u8]> {
    topic.bytes().map(|byte| if byte == b'/' { LEVEL_END } else { byte }).collect()
}

/// What stands for `/` in a key.
const LEVEL_END: u8 = 0;
/// The least byte that does not end a level: `key + AFTER_LEVEL` sorts after the key and everything below it.
const AFTER_LEVEL: u8 = 1;

/// How a scan of the ordered index continues after comparing a key with the filter.
enum ScanStep {
    /// The filter matches the key.
    Match,
    /// The filter does not match the key, but may match the next one.
    Next,
    /// No key before this one can match.
    From(Vec<u8>),
    /// No later key can match.
    End,
}

fn scan_step(filter: &str, key: &[u8]) -> ScanStep {
    if key.first() == Some(&b'$') && filter.starts_with(['+', '#']) {
        return ScanStep::From(vec![b'$' + 1]);
    }
    let mut at = 0;
    let mut last_plus_end = None;
    for level in filter.split('/') {
        if level == "#" {
            return ScanStep::Match;
        }
        if at > key.len() {
            // The key has fewer levels than the filter, so continue with the topics below it.
            return if level == "+" {
                ScanStep::Next
            } else {
                ScanStep::From([key, &[LEVEL_END], level.as_bytes()].concat())
            };
        }
        let end = memchr(LEVEL_END, &key[at..]).map_or(key.len(), |length| at + length);
        if level == "+" {
            last_plus_end = Some(end);
        } else {
            match key[at..end].cmp(level.as_bytes()) {
                Ordering::Less => return ScanStep::From([&key[..at], level.as_bytes()].concat()),
                Ordering::Equal => {}
                Ordering::Greater => {
                    return last_plus_end.map_or(ScanStep::End, |end| beyond(&key[..end]));
                }
            }
        }
        at = end + 1;
    }
    if at > key.len() { ScanStep::Match } else { beyond(&key[..at - 1]) }
}

fn beyond(key: &[u8]) -> ScanStep {
    ScanStep::From([key, &[AFTER_LEVEL]].concat())
}
