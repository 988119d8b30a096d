//! Unsettled deliveries of one session, by delivery identifier.
//!
//! The identifier of a message from the session's own queue follows from its place there, so that it is the
//! same again after a restart, of which nothing was stored. Where that one is in use, and for messages of
//! shared subscriptions, identifiers are handed out in sequence, wrap around and skip those still in use. The
//! table is a power of two in size and at most half full, as long as it can be; an identifier lies at its low
//! bits or in the first free slot behind, so looking one up costs no hashing. Bound: 65,536 slots, and in
//! practice twice the session's window and what waits to be resent. A table grows only as far as its pool
//! allows; a smaller table means a smaller window.
//!
//! Identifiers belong to the session and not to the connection: those of QoS 2 must survive a crash (MQTT
//! 5.0, 4.1), and they mean the same to any protocol with acknowledgements.

use std::num::NonZeroU16;

use tidegate_model::api::ConsumerId;
use tidegate_model::memory::{Charge, Pool, ids_bytes};
use tidegate_model::{DeliveryId, DeliveryOptions, Message, QueueKey, Seq, Wall};

use crate::state::journal::CommitPoint;
use crate::state::queue::QueueRef;
use crate::state::queue::cache::{QueueEntry, entry_memory};

/// What a delivery waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitedAck {
    /// PUBACK.
    Ack,
    /// PUBACK of a [further copy](super::copies), which settles nothing.
    AckOfCopy,
    /// PUBREC.
    Received,
    /// PUBCOMP; the message itself is settled.
    Completed,
    /// The connection is gone; the message waits in its queue, and its next delivery will use this identifier
    /// again.
    Resend,
}

/// A message of a shared queue, kept by the member that has it in case it has to go back.
#[derive(Clone, Debug)]
pub struct RedeliveryCopy {
    pub message: Message,
    /// The options of the message's entry in the group's queue.
    pub options: DeliveryOptions,
    /// The consumer that got the message. `None` for a subscription.
    pub consumer: Option<ConsumerId>,
    /// How often the message has failed before; at least 1 if it was delivered before.
    pub redeliveries: u32,
    /// The delivery's number among those of its group, from 1; 0 if no group has sent it in this run. A
    /// message that has returned keeps its early place in the queue, but gets a late number.
    pub number: u64,
}

impl RedeliveryCopy {
    /// A copy that is with no consumer of a named queue.
    pub(crate) fn new(message: Message, options: DeliveryOptions, redeliveries: u32) -> Self {
        Self { message, options, consumer: None, redeliveries, number: 0 }
    }

    /// The bytes that the message is charged in the memory budget of queues.
    #[inline]
    pub fn memory(&self) -> usize {
        entry_memory(&self.message) + ids_bytes(&self.options)
    }

    /// The message as the entry `seq` of its queue.
    pub(crate) fn into_entry(self, seq: Seq) -> QueueEntry {
        QueueEntry { seq, message: self.message, options: self.options }
    }
}

/// One unsettled delivery.
#[derive(Clone, Debug)]
pub struct DeliverySlot {
    pub id: DeliveryId,
    pub stage: AwaitedAck,
    /// Whether the delivery is stored, as one with QoS 2 to a durable session is.
    pub has_row: bool,
    /// The message's size in bytes.
    pub size: u32,
    /// When the message was published; 0: not known.
    pub published: Wall,
    /// The message's sequence number in `queue`.
    pub seq: Seq,
    pub queue: QueueRef,
    /// When the last change to the delivery's row is durable.
    pub stored_at: CommitPoint,
    /// The message itself, if it comes from a group's queue or a durable subscription, and may be rejected.
    pub redelivery_copy: Option<Box<RedeliveryCopy>>,
}

impl DeliverySlot {
    /// See [`RedeliveryCopy::number`].
    pub(crate) fn number(&self) -> u64 {
        self.redelivery_copy.as_ref().map_or(0, |redelivery_copy| redelivery_copy.number)
    }
}

/// The unsettled deliveries of one session, in an open-addressing table by packet identifier.
#[derive(Debug, Default)]
pub struct InFlight {
    slots: Vec<Option<DeliverySlot>>,
    used: usize,
    /// The number of slots that are not at their ideal index. While it is 0, a removal moves no other slot.
    displaced: usize,
    count: u16,
    bytes: u64,
    last: u16,
    charge: Charge,
}

const SLOTS_MIN: usize = 4;
const SLOTS_MAX: usize = 1 << 16;
/// The most deliveries in flight to one client. The other packet identifiers are left for deliveries that
/// wait to be resent.
pub(crate) const WINDOW_MESSAGES_MAX: u16 = 32_767;

/// The bytes charged for a table of `slots` slots. The smallest table is part of every session's fixed cost.
fn table_bytes(slots: usize) -> usize {
    // The memory per slot outside this table. Every second slot may be in use, with an entry in `resend` or a
    // `RedeliveryCopy`, and one in a STOMP connection's table.
    const BESIDE_BYTES: usize = 64;
    slots.saturating_sub(SLOTS_MIN) * (size_of::<Option<DeliverySlot>>() + BESIDE_BYTES)
}

impl InFlight {
    /// An empty table that counts against `pool`.
    pub fn new(pool: &Pool) -> Self {
        Self { slots: Vec::new(), used: 0, displaced: 0, count: 0, bytes: 0, last: 0, charge: pool.charge() }
    }

    /// Whether one more delivery has a slot, or the table may grow for it. One message is always allowed.
    #[inline]
    pub(crate) fn has_slot(&self) -> bool {
        usize::from(self.count) * 2 < self.slots.len() || self.may_grow()
    }

    #[inline(never)]
    fn may_grow(&self) -> bool {
        self.count == 0 || self.charge.pool().has_fair_room(table_bytes(self.slots.len() * 2))
    }

    /// Deliveries that count against the window: all but those that wait to be resent.
    pub fn count(&self) -> u16 {
        self.count
    }

    /// Bytes of the messages in flight.
    #[cfg(test)]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether nothing is unsettled, and nothing waits to be resent.
    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Whether a message of `size` bytes fits; one message is always allowed.
    #[inline]
    pub fn has_room(&self, size: u32, messages_max: u16, bytes_max: u32) -> bool {
        self.count == 0 || (self.count < messages_max && self.bytes + u64::from(size) <= u64::from(bytes_max))
    }

    /// The packet identifier for the message `seq` of the session's own queue. It is derived from `seq`,
    /// unless that identifier is in use. Only [`insert`](Self::insert) reserves it. `None` if all are in use.
    pub(crate) fn id_for(&mut self, seq: Seq) -> Option<DeliveryId> {
        let id =
            u16::try_from(seq.saturating_sub(1) % u64::from(u16::MAX)).expect("a remainder of 65,535 fits");
        let id = NonZeroU16::MIN.saturating_add(id);
        if self.get(id).is_none() { Some(id) } else { self.next_id() }
    }

    /// The next free packet identifier. Only [`insert`](Self::insert) reserves it. `None` if all are in use.
    pub fn next_id(&mut self) -> Option<DeliveryId> {
        for _ in 0..u16::MAX {
            self.last = self.last.checked_add(1).unwrap_or(1);
            let id = NonZeroU16::new(self.last).expect("it wraps around to 1");
            if self.get(id).is_none() {
                return Some(id);
            }
        }
        None
    }

    fn ideal_index(&self, id: DeliveryId) -> usize {
        usize::from(id.get()) & (self.slots.len() - 1)
    }

    fn after(&self, at: usize) -> usize {
        (at + 1) & (self.slots.len() - 1)
    }

    #[inline]
    fn find(&self, id: DeliveryId) -> Option<usize> {
        if self.slots.is_empty() {
            return None;
        }
        // Search linearly up to a free slot. There always is one, since the largest table exceeds the number of
        // identifiers.
        let mut at = self.ideal_index(id);
        loop {
            match &self.slots[at] {
                None => return None,
                Some(slot) if slot.id == id => return Some(at),
                Some(_) => at = self.after(at),
            }
        }
    }

    fn put(&mut self, slot: DeliverySlot) {
        let mut at = self.ideal_index(slot.id);
        while self.slots[at].is_some() {
            at = self.after(at);
        }
        if at != self.ideal_index(slot.id) {
            self.displaced += 1;
        }
        self.slots[at] = Some(slot);
    }

    fn grow(&mut self) {
        let len = (self.slots.len() * 2).clamp(SLOTS_MIN, SLOTS_MAX);
        if len == self.slots.len() {
            return;
        }
        let old = std::mem::take(&mut self.slots);
        self.slots.resize_with(len, || None);
        self.charge.set(table_bytes(len));
        self.displaced = 0;
        for slot in old.into_iter().flatten() {
            self.put(slot);
        }
    }

    /// Adds a delivery whose identifier comes from [`next_id`](Self::next_id) or [`id_for`](Self::id_for).
    pub fn insert(&mut self, slot: DeliverySlot) {
        assert!(self.get(slot.id).is_none(), "I8: an identifier is used once at a time");
        if self.used * 2 >= self.slots.len() {
            self.grow();
        }
        self.count_in(&slot);
        self.used += 1;
        self.put(slot);
    }

    /// Adds a stored delivery. Returns `false` if its identifier is already in use.
    pub fn restore(&mut self, slot: DeliverySlot) -> bool {
        if self.get(slot.id).is_some() {
            return false;
        }
        self.last = self.last.max(slot.id.get());
        self.insert(slot);
        true
    }

    fn count_in(&mut self, slot: &DeliverySlot) {
        if slot.stage != AwaitedAck::Resend {
            self.count += 1;
        }
        if matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received) {
            self.bytes += u64::from(slot.size);
        }
    }

    fn count_out(&mut self, stage: AwaitedAck, size: u32) {
        if stage != AwaitedAck::Resend {
            self.count -= 1;
        }
        if matches!(stage, AwaitedAck::Ack | AwaitedAck::Received) {
            self.bytes -= u64::from(size);
        }
    }

    /// The delivery under `id`.
    pub fn get(&self, id: DeliveryId) -> Option<&DeliverySlot> {
        self.slots[self.find(id)?].as_ref()
    }

    /// Ends the delivery under `id`.
    pub fn remove(&mut self, id: DeliveryId) -> Option<DeliverySlot> {
        let at = self.find(id)?;
        let slot = self.slots[at].take()?;
        if at != self.ideal_index(id) {
            self.displaced -= 1;
        }
        self.close_gap(at);
        self.count_out(slot.stage, slot.size);
        self.used -= 1;
        // Free an empty table only if its pool is half full. Otherwise keep it, since it will grow again.
        if self.used == 0 && self.charge.bytes() > 0 && !self.charge.pool().has_room_above(0, 2) {
            self.shrink();
        }
        Some(slot)
    }

    /// Moves the slots behind `gap` up, but none before its ideal index. Identifiers are sequential, so the
    /// table is usually one long run without a displaced slot, which is not walked. Returns the number of
    /// slots examined.
    fn close_gap(&mut self, mut gap: usize) -> usize {
        let distance = |from: usize, to: usize, len: usize| to.wrapping_sub(from) & (len - 1);
        let len = self.slots.len();
        let mut at = self.after(gap);
        let mut steps = 0;
        while self.displaced > 0
            && let Some(slot) = &self.slots[at]
        {
            steps += 1;
            if distance(self.ideal_index(slot.id), at, len) >= distance(gap, at, len) {
                // Count one displaced slot less if this move brings the slot to its ideal index.
                if self.ideal_index(slot.id) == gap {
                    self.displaced -= 1;
                }
                self.slots.swap(gap, at);
                gap = at;
            }
            at = self.after(at);
        }
        steps
    }

    /// Moves the delivery under `id` to another stage; its row is `stored_at` that commit point.
    pub(crate) fn set_stage(&mut self, id: DeliveryId, stage: AwaitedAck, stored_at: CommitPoint) {
        let Some(at) = self.find(id) else { return };
        let Some(mut slot) = self.slots[at].take() else { return };
        self.count_out(slot.stage, slot.size);
        slot.stage = stage;
        slot.stored_at = stored_at;
        self.count_in(&slot);
        self.slots[at] = Some(slot);
    }

    /// Changes the sequence number of the message that `id` delivers.
    pub(crate) fn set_seq(&mut self, id: DeliveryId, seq: Seq) {
        if let Some(at) = self.find(id)
            && let Some(slot) = &mut self.slots[at]
        {
            slot.seq = seq;
        }
    }

    /// Replaces the message that the delivery `id` keeps, and returns the former one.
    pub(crate) fn replace_redelivery_copy(
        &mut self,
        id: DeliveryId,
        redelivery_copy: Option<Box<RedeliveryCopy>>,
    ) -> Option<Box<RedeliveryCopy>> {
        let at = self.find(id)?;
        std::mem::replace(&mut self.slots[at].as_mut()?.redelivery_copy, redelivery_copy)
    }

    /// All deliveries, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &DeliverySlot> {
        self.slots.iter().flatten()
    }

    /// When each unacknowledged delivery of a queue was published, as far as it is known.
    pub(crate) fn publication_times(&self, queue: QueueKey) -> impl Iterator<Item = Wall> {
        let waits = |slot: &&DeliverySlot| matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received);
        let own =
            self.iter().filter(waits).filter(move |slot| slot.queue.key == queue && slot.published > Wall(0));
        own.map(|slot| slot.published)
    }

    /// Gives the table's memory back when nothing is in it.
    pub fn shrink(&mut self) {
        if self.used == 0 {
            self.slots = Vec::new();
            self.charge.set(0);
        }
    }

    /// Counts everything again and compares.
    ///
    /// # Panics
    /// When a counter is wrong.
    #[cfg(any(test, feature = "simulation"))]
    pub fn check(&self) {
        let live = self.iter().filter(|slot| slot.stage != AwaitedAck::Resend).count();
        assert_eq!((live, self.iter().count()), (usize::from(self.count), self.used), "I4: deliveries");
        let in_flight = |slot: &&DeliverySlot| matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received);
        let bytes: u64 = self.iter().filter(in_flight).map(|slot| u64::from(slot.size)).sum();
        assert_eq!(bytes, self.bytes, "I4: bytes in flight");
        let places = self.slots.iter().enumerate().filter_map(|(at, slot)| Some((at, slot.as_ref()?.id)));
        let displaced = places.filter(|(at, id)| *at != self.ideal_index(*id)).count();
        assert_eq!(displaced, self.displaced, "I4: slots that are not at their ideal index");
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;

    use super::*;

    fn slot(id: DeliveryId, stage: AwaitedAck) -> DeliverySlot {
        let queue = QueueRef { key: QueueKey::at(0), serial: 0 };
        DeliverySlot {
            id,
            stage,
            has_row: false,
            size: 10,
            published: Wall(0),
            seq: 1,
            queue,
            stored_at: CommitPoint::PAST,
            redelivery_copy: None,
        }
    }

    fn take(table: &mut InFlight) -> u16 {
        let id = table.next_id().unwrap();
        table.insert(slot(id, AwaitedAck::Ack));
        table.check();
        id.get()
    }

    #[test]
    fn identifiers_run_in_sequence_wrap_around_and_skip_those_in_use() {
        let mut table = InFlight::default();
        let kept = take(&mut table);
        assert_eq!(kept, 1);
        let mut last = 1;
        for _ in 0..200_000 {
            let id = take(&mut table);
            assert!(id != kept && (id > last || last > 65_000));
            last = id;
            assert!(table.remove(NonZeroU16::new(id).unwrap()).is_some());
        }
        assert_eq!(table.count(), 1);
    }

    #[test]
    fn a_place_in_the_queue_has_the_same_identifier_again_unless_it_is_in_use() {
        let id = |table: &mut InFlight, seq| table.id_for(seq).unwrap().get();
        let mut table = InFlight::default();
        for (seq, expected) in
            [(1, 1), (2, 2), (65_535, 65_535), (65_536, 1), (65_537, 2), (u64::MAX, 65_535)]
        {
            assert_eq!(id(&mut table, seq), expected);
        }
        let redelivery_copy = table.id_for(7).unwrap();
        table.insert(slot(redelivery_copy, AwaitedAck::Received));
        let other = id(&mut table, 7 + 65_535);
        assert_ne!(other, 7);
        for seq in 8..70_000 {
            let id = table.id_for(seq).unwrap();
            assert_ne!(id, redelivery_copy);
            table.insert(slot(id, AwaitedAck::Ack));
            table.check();
            table.remove(id);
        }
    }

    #[test]
    fn the_table_behaves_like_a_map_whatever_lies_side_by_side() {
        let mut table = InFlight::default();
        let mut map = std::collections::BTreeMap::new();
        let mut random = tidegate_model::Random(1);
        for step in 0..200_000u64 {
            // Few low bits, so that many identifiers have the same ideal index.
            let raw = random.number() as u16 & 0x0f0f | 0x10;
            let id = NonZeroU16::new(raw).unwrap();
            if map.remove(&id).is_some() {
                assert_eq!(table.remove(id).map(|slot| slot.id), Some(id));
            } else if map.len() < 40 {
                map.insert(id, ());
                table.insert(slot(id, AwaitedAck::Ack));
            }
            assert_eq!(table.get(id).is_some(), map.contains_key(&id));
            if step % 97 == 0 {
                table.check();
                assert!(map.keys().all(|id| table.get(*id).is_some_and(|slot| slot.id == *id)));
            }
        }
    }

    #[test]
    fn acknowledgements_in_order_move_nothing_however_many_are_in_progress() {
        let mut table = InFlight::default();
        let ids: Vec<_> = (1..=5000).map(|seq| table.id_for(seq).unwrap()).collect();
        for id in &ids {
            table.insert(slot(*id, AwaitedAck::Ack));
        }
        table.check();
        for id in ids {
            let at = table.find(id).unwrap();
            table.slots[at] = None;
            assert_eq!(
                table.close_gap(at),
                0,
                "a free slot in a run of slots at their ideal index is not followed"
            );
        }
    }

    #[test]
    fn every_identifier_can_be_in_use_at_once_and_then_none_is_left() {
        let mut table = InFlight::default();
        let mut seen = vec![false; 65_536];
        for _ in 0..65_535 {
            let id = table.next_id().unwrap();
            table.insert(slot(id, AwaitedAck::Ack));
            assert!(!std::mem::replace(&mut seen[usize::from(id.get())], true));
        }
        assert_eq!(table.next_id(), None);
    }

    #[test]
    fn parked_deliveries_keep_their_identifier_and_leave_the_window() {
        let mut table = InFlight::default();
        let id = NonZeroU16::new(take(&mut table)).unwrap();
        table.set_stage(id, AwaitedAck::Resend, CommitPoint::PAST);
        table.check();
        assert_eq!((table.count(), table.bytes(), table.is_empty()), (0, 0, false));
        assert_ne!(take(&mut table), id.get());
    }

    #[test]
    fn one_message_is_always_allowed_whatever_its_size() {
        let mut table = InFlight::default();
        assert!(table.has_room(u32::MAX, 1, 1));
        take(&mut table);
        assert!(!table.has_room(1, 10, 10));
        assert!(table.has_room(1, 10, 11));
    }

    #[test]
    fn identifiers_that_the_store_remembers_are_taken_into_use() {
        let mut table = InFlight::default();
        for id in [5, 1, 65_535, 9] {
            assert!(table.restore(slot(NonZeroU16::new(id).unwrap(), AwaitedAck::Completed)));
            assert!(!table.restore(slot(NonZeroU16::new(id).unwrap(), AwaitedAck::Completed)));
        }
        table.check();
        assert_eq!(take(&mut table), 2);
    }
}
