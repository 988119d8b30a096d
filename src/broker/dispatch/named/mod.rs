//! Named queues: making them, finding them, taking them up again.
//!
//! A named queue is a group without an end: its queue is always a durable one, and its row remembers beside
//! the queue's number how far it was handed out. It gets the messages published to its topic, and those of
//! the filters that its definition binds. Bounds: `named_queues_max` and `subscriptions_bytes_max`.
//!
//! Adapters reach it by its topic, `$queue/<name>`, so publishing needs nothing special. It stores QoS 0
//! messages too: otherwise it would lose them whenever no consumer is connected.

pub(super) mod auto_delete;
mod consume;
pub(crate) mod dead_letters;
mod groups;
mod indexed_headers;
mod selective;
mod transfer;

use tidegate_model::api::table::{GroupKey, QueueKey};
use tidegate_model::api::{ConsumeOutcome, PublishOutcome, SubscribeOptions, SubscribeOutcome};
use tidegate_model::glob::pattern_matches;
use tidegate_model::limits::{QueueDef, QueueLimits};
use tidegate_model::message::Qos;
use tidegate_model::storage::{Seq, Space};
use tidegate_model::topic::{self, QUEUE_PREFIX};

use super::Dispatcher;
use super::placement::limits_of_client;
use crate::journal::Moment;
use crate::queue::Owner;
use crate::queue::group::Group;
use crate::queue::named::Named;
use crate::queue::table::group_bytes;
use crate::session::rows::encode_named;

/// Why there is no such queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoQueue {
    /// The topic names none.
    NameInvalid,
    /// A limit is reached, or the store is full.
    QuotaExceeded,
}

impl From<NoQueue> for PublishOutcome {
    fn from(reason: NoQueue) -> Self {
        match reason {
            NoQueue::NameInvalid => Self::TopicInvalid,
            NoQueue::QuotaExceeded => Self::QuotaExceeded,
        }
    }
}

impl From<NoQueue> for SubscribeOutcome {
    fn from(reason: NoQueue) -> Self {
        match reason {
            NoQueue::NameInvalid => Self::FilterInvalid,
            NoQueue::QuotaExceeded => Self::QuotaExceeded,
        }
    }
}

impl From<NoQueue> for ConsumeOutcome {
    fn from(reason: NoQueue) -> Self {
        match reason {
            NoQueue::NameInvalid => Self::NameInvalid,
            NoQueue::QuotaExceeded => Self::QuotaExceeded,
        }
    }
}

impl Dispatcher {
    /// The named queue behind `topic`, which is made if it does not exist.
    pub(crate) fn named_queue(&mut self, topic: &str) -> Result<GroupKey, NoQueue> {
        if let Some(&key) = self.groups.by_name().get(topic) {
            return Ok(key);
        }
        let name = topic.strip_prefix(QUEUE_PREFIX).ok_or(NoQueue::NameInvalid)?;
        if name.is_empty() || topic::check_name(topic, &self.limits).is_err() {
            return Err(NoQueue::NameInvalid);
        }
        if self.disk.store_is_full()
            || self.groups.named_count() >= self.limits.named_queues_max
            || !self.has_room_for_queue(topic)
        {
            return Err(NoQueue::QuotaExceeded);
        }
        let key = self.groups.next_key();
        let queue = self.create_queue(Owner::Group(key), true, topic);
        let named = Named::new(self.queue_def(topic), 0, &self.pools.subscriptions);
        Ok(self.add_named(topic, queue, named))
    }

    /// The memory of subscriptions has room for a new queue behind `topic`.
    pub(super) fn has_room_for_queue(&self, topic: &str) -> bool {
        self.pools.subscriptions.has_room(group_bytes(topic) + self.router.growth(topic))
    }

    fn add_named(&mut self, topic: &str, queue: QueueKey, named: Named) -> GroupKey {
        let key = self.add_group(Group::named(topic, queue, named));
        self.put_named_row(key);
        self.named_at = self.journal.moment();
        key
    }

    /// Restores a queue that the store has.
    pub(crate) fn restore_named(&mut self, topic: &str, queue: QueueKey, mark: Seq) {
        let tail = self.queues[queue].tail();
        let named = Named::new(self.queue_def(topic), mark.min(tail), &self.pools.subscriptions);

        self.add_group(Group::named(topic, queue, named));
    }

    fn put_named_row(&mut self, key: GroupKey) {
        let group = &self.groups[key];
        let Some(named) = group.as_named() else { return };
        if let Some(id) = self.queues[group.queue()].id() {
            let row = encode_named(id, named.mark());
            self.journal.put(Space::NamedQueue, group.name().as_bytes().into(), row);
        }
    }

    /// Makes the queues that are defined, and binds their filters. What cannot be made now is made on first
    /// use. Topics that are in memory alone leave the store.
    pub(crate) fn define_queues(&mut self) {
        self.classes.forget_stored_values(self.retained.values(), &mut self.router, &mut self.journal);
        let defs = self.limits.queue_defs.clone();
        for def in defs.iter().filter(|def| !def.name.contains('*')) {
            let Ok(key) = self.named_queue(&format!("{QUEUE_PREFIX}{}", def.name)) else { continue };
            let all = SubscribeOptions {
                qos: Qos::ExactlyOnce,
                retain_as_published: true,
                ..SubscribeOptions::default()
            };
            for filter in &def.bind {
                self.router.subscribe(filter, Group::sink(key), all, None);
            }
        }
    }

    /// What is known of the queue behind `topic`.
    pub(crate) fn queue_def(&self, topic: &str) -> QueueDef {
        let name = topic.strip_prefix(QUEUE_PREFIX).unwrap_or(topic);
        let found = self.limits.queue_defs.iter().find(|def| pattern_matches(&def.name, name));
        found.cloned().unwrap_or_else(|| QueueDef { limits: self.limits.queue, ..QueueDef::default() })
    }

    /// The bounds of the queue called `name`: a client identifier, `$share/<group>/<filter>`, or a named
    /// queue's topic.
    pub(crate) fn limits_of_queue(&self, name: &str) -> QueueLimits {
        if topic::is_queue(name) { self.queue_def(name).limits } else { limits_of_client(&self.limits, name) }
    }

    /// A message of a named queue is about to leave: the queue's mark moves on. Returns when it may.
    fn mark_handed_out(&mut self, key: GroupKey, seq: Seq) -> Moment {
        let group = &mut self.groups[key];
        let queue = &self.queues[group.queue()];
        let Some(named) = group.as_named_mut() else { return Moment::PAST };
        let moved = named.advance(seq, &self.journal);
        let is_old = queue.is_in_an_earlier_batch(seq, &self.journal);
        let after = if is_old { named.leaves_at(seq) } else { Moment::PAST };
        if moved {
            self.put_named_row(key);
        }
        after
    }

    /// How often the message has come back to its queue.
    pub(crate) fn returns_of(&self, key: GroupKey, seq: Seq) -> u32 {
        self.groups[key].as_named().map_or(0, |named| named.returns(seq))
    }

    /// The message has left its queue.
    pub(super) fn forget_returns(&mut self, queue: QueueKey, seq: Seq) {
        let queue = &mut self.queues[queue];
        queue.settled_out_of_turn(seq);
        if let Owner::Group(key) = queue.owner()
            && let Some(named) = self.groups[key].as_named_mut()
        {
            named.forget(seq);
        }
    }
}
