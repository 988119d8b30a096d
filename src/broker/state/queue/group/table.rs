//! All groups: who is a member of which, where the router finds them, and when they end.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

use hashbrown::HashMap;
use tidegate_model::api::ConsumerId;
use tidegate_model::api::table::Table;
use tidegate_model::memory::{Charge, Pool, heap_bytes};
use tidegate_model::storage::RowSpace;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::topic;
use tidegate_model::{BrokerConfig, GroupKey, Qos, QueueId, QueueKey, Seq, SessionKey, SubscribeOptions};

use super::named::AUTO_DELETE_KEY;
use super::unused::{PinCount, QueuePins, UseOrder};
use super::{Group, Member};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::queue::Queue;
use crate::state::queue::table::Queues;
use crate::state::router::{Router, Sink};
use crate::state::session::in_flight::DeliverySlot;
use crate::state::session::table::Sessions;

/// Shared subscriptions and named queues, by key and by name, and the in-memory queues of sessions.
#[derive(Debug)]
pub(crate) struct Groups {
    table: Table<GroupKey, Group>,
    by_name: HashMap<Box<str>, GroupKey>,
    named_count: u32,
    /// The memory of the groups in `by_name`.
    charge: Charge,
    /// When the newest named queue is durable.
    named_at: CommitPoint,
    /// `auto-delete` queues whose last consumer has gone. One stays here while a session or a prepared
    /// transaction has a message of it.
    unused: BTreeSet<GroupKey>,
    use_order: UseOrder,
    /// The pins on all named queues at once.
    pins_on_all: PinCount,
}

/// Memory of a shared subscription or a named queue without members and messages, in the broker and in the
/// store.
pub(crate) fn group_bytes(name: &str) -> usize {
    const GROUP_BYTES: usize = 2480;
    GROUP_BYTES + 3 * heap_bytes(name.len())
}

/// Routes the messages that match `filter` to the group, as they were published.
pub(crate) fn bind(key: GroupKey, filter: &str, router: &mut Router) {
    let all = SubscribeOptions { qos: Qos::ExactlyOnce, retain_as_published: true, ..Default::default() };
    router.subscribe(filter, Sink::Group(key), all, None);
}

impl Groups {
    pub(crate) fn new(pool: &Pool) -> Self {
        Self {
            table: Table::default(),
            by_name: HashMap::new(),
            named_count: 0,
            charge: pool.charge(),
            named_at: CommitPoint::PAST,
            unused: BTreeSet::new(),
            use_order: UseOrder::default(),
            pins_on_all: PinCount::default(),
        }
    }

    pub(crate) fn insert(&mut self, group: Group, router: &mut Router) -> GroupKey {
        bind(self.next_key(), group.filter(), router);
        self.charge.add(group_bytes(group.name()));
        if group.is_named() {
            self.named_count += 1;
        }
        self.by_name.insert(group.name().into(), self.table.next_key());
        self.table.insert(group)
    }

    /// Inserts a named queue that the store does not have yet.
    pub(crate) fn insert_named(
        &mut self,
        group: Group,
        router: &mut Router,
        journal: &mut Journal,
    ) -> GroupKey {
        group.put_named_row(journal);
        self.named_at = journal.commit_point();
        let key = self.insert(group, router);
        self.record_use(key);
        key
    }

    /// For a session's in-memory queue, which nobody may find by name.
    pub(crate) fn insert_unlisted(&mut self, group: Group) -> GroupKey {
        self.table.insert(group)
    }

    /// Removes a group and its rows. Returns its queue, which the caller removes.
    pub(crate) fn remove(
        &mut self,
        key: GroupKey,
        queues: &Queues,
        router: &mut Router,
        journal: &mut Journal,
    ) -> QueueKey {
        let group = self.table.remove(key);
        if self.by_name.remove(group.name()).is_some() {
            self.charge.release(group_bytes(group.name()));
        }
        router.unsubscribe(group.filter(), Sink::Group(key));
        if let Some(named) = &group.named {
            self.named_count -= 1;
            named.delete_rows(group.name(), journal);
        } else if queues[group.queue].is_persistent() {
            journal.delete(RowSpace::Group, group.name().as_bytes().into());
        }
        group.queue
    }

    /// Adds a member, or changes its options.
    pub(crate) fn join(&mut self, key: GroupKey, member: Member, sessions: &mut Sessions) {
        sessions[member.session].join_group(key);
        self.table[key].join(member);
    }

    /// Removes a member. Returns whether it was the last one of a shared subscription, which must then be
    /// removed.
    pub(crate) fn leave(
        &mut self,
        key: GroupKey,
        session: SessionKey,
        consumer: Option<ConsumerId>,
        sessions: &mut Sessions,
    ) -> bool {
        self.record_use(key);
        let group = &mut self.table[key];
        group.leave(session, consumer);
        if !group.has_member(session) {
            sessions[session].leave_group(key);
        }
        if group.is_unused() {
            self.unused.insert(key);
        }
        group.members.is_empty() && !group.is_named()
    }

    /// The `auto-delete` queues that are to be deleted now: they have no member, and nothing is in flight.
    pub(crate) fn take_unused(&mut self, has_in_flight: impl Fn(QueueKey) -> bool) -> Vec<GroupKey> {
        self.unused.retain(|key| self.table.get(*key).is_some_and(Group::is_unused));
        let is_idle = |key: &GroupKey| !has_in_flight(self.table[*key].queue);
        let idle = self.unused.iter().copied().filter(is_idle).collect();
        self.unused.retain(|key| !is_idle(key));
        idle
    }

    /// Makes a named queue the last one that is deleted as [unused](super::unused).
    #[inline]
    pub(crate) fn record_use(&mut self, key: GroupKey) {
        if let Some(named) = &mut self.table[key].named {
            named.last_use = self.use_order.next_use();
        }
    }

    /// Adds to `pins` the named queue with this `topic`, if there is one.
    pub(crate) fn pin(&self, topic: &str, pins: &mut QueuePins) {
        if topic::is_queue(topic)
            && let Some(key) = self.by_name.get(topic)
            && let Some(named) = &self.table[*key].named
        {
            pins.queues.push(named.pins.clone());
        }
    }

    /// Adds to `pins` every named queue, also those that are created later.
    pub(crate) fn pin_all(&self, pins: &mut QueuePins) {
        pins.all = Some(self.pins_on_all.clone());
    }

    /// The [dispensable](super::unused) named queue that has been unused for longest. The caller deletes it.
    pub(crate) fn take_dispensable(&mut self, queues: &Queues, limits: &BrokerConfig) -> Option<GroupKey> {
        if self.pins_on_all.is_pinned() {
            return None;
        }
        let last_use = |key| self.table.get(key)?.last_use_if_dispensable(queues, limits);
        let spared = self.spared();
        self.use_order.take_oldest(self.table.iter().map(|(key, _)| key), spared, last_use)
    }

    /// Whether [`take_dispensable`](Self::take_dispensable) would find a queue.
    pub(crate) fn has_dispensable(&self, queues: &Queues, limits: &BrokerConfig) -> bool {
        let is_dispensable = |group: &Group| group.last_use_if_dispensable(queues, limits).is_some();
        let mut dispensable = self.table.iter().filter(|(_, group)| is_dispensable(group));
        !self.pins_on_all.is_pinned() && dispensable.nth(self.spared()).is_some()
    }

    /// How many [dispensable](super::unused) queues stay at a limit.
    fn spared(&self) -> usize {
        self.named_count() as usize / super::unused::SPARED_DIVISOR
    }

    /// Frees the room of an ended delivery in its consumer's window.
    #[inline]
    pub(crate) fn free_consumer(&mut self, session: SessionKey, slot: &DeliverySlot, queues: &Queues) {
        if let Some(id) = slot.redelivery_copy.as_ref().and_then(|redelivery_copy| redelivery_copy.consumer)
            && let Some(key) = queues.group_of(slot.queue)
            && let Some(consumer) = self.table[key].consumer_mut(session, id)
        {
            consumer.remove_in_flight(slot.size);
        }
    }

    /// Forgets the redelivery count and the out-of-turn mark of a message that has left `queue`.
    #[inline]
    pub(crate) fn forget_message(&mut self, queue: &mut Queue, seq: Seq) {
        queue.settled_out_of_turn(seq);
        let Some(key) = queue.owner().group() else { return };
        let group = &mut self.table[key];
        if let Some(named) = &mut group.named {
            named.forget(seq);
            group.forget_postponed(seq);
        }
    }

    /// Forgets the redelivery counts of the messages `run`, which have left `queue` unread.
    pub(crate) fn forget_run(&mut self, queue: &Queue, run: &std::ops::Range<Seq>) {
        if let Some(key) = queue.owner().group()
            && let Some(named) = &mut self.table[key].named
        {
            named.forget_run(run);
        }
    }

    /// The named queue that a delivery comes from.
    pub(crate) fn named_queue_of(&self, slot: &DeliverySlot, queues: &Queues) -> Option<&Group> {
        queues.group_of(slot.queue).map(|key| &self.table[key]).filter(|group| group.is_named())
    }

    /// Restores a row of [`RowSpace::Broker`], if it marks a queue as `auto-delete`.
    pub(crate) fn restore_auto_delete(
        &mut self,
        row: &[u8],
        queues: &Queues,
        limits: &BrokerConfig,
        journal: &mut Journal,
    ) {
        let Some(id) = row.strip_prefix(AUTO_DELETE_KEY).and_then(|id| id.try_into().ok()) else { return };
        if let Some(key) = queues.group_of_id(QueueId(u32::from_be_bytes(id)))
            && let Some(named) = self.table[key].unless_configured(limits)
        {
            named.auto_delete = true;
            self.unused.insert(key);
        } else {
            journal.delete_leftover(RowSpace::Broker, row.into());
        }
    }

    /// Restores which headers the store indexes for the queue `id`.
    pub(crate) fn restore_indexed_headers(
        &mut self,
        id: QueueId,
        value: &[u8],
        queues: &Queues,
        journal: &mut Journal,
    ) {
        match queues.group_of_id(id).and_then(|key| self.table[key].named.as_mut()) {
            Some(named) => named.indexed = IndexedHeaders::decode(value),
            // Delete the row of indexed headers, since its named queue no longer exists.
            None => journal.delete(RowSpace::Broker, IndexedHeaders::key(id)),
        }
    }

    /// When the newest named queue is durable.
    pub(crate) fn named_at(&self) -> CommitPoint {
        self.named_at
    }

    #[inline]
    pub(crate) fn by_name(&self) -> &HashMap<Box<str>, GroupKey> {
        &self.by_name
    }

    /// The number of named queues.
    pub(crate) fn named_count(&self) -> u32 {
        self.named_count
    }

    #[inline]
    pub(crate) fn get(&self, key: GroupKey) -> Option<&Group> {
        self.table.get(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (GroupKey, &Group)> {
        self.table.iter()
    }

    /// The key that the next group will get.
    pub(crate) fn next_key(&self) -> GroupKey {
        self.table.next_key()
    }
}

impl Index<GroupKey> for Groups {
    type Output = Group;

    #[inline]
    fn index(&self, key: GroupKey) -> &Group {
        &self.table[key]
    }
}

impl IndexMut<GroupKey> for Groups {
    #[inline]
    fn index_mut(&mut self, key: GroupKey) -> &mut Group {
        &mut self.table[key]
    }
}
