//! Named queues and shared subscriptions. Their state and decisions are in [`crate::state::queue::group`]; here is
//! the order in which the dispatcher asks that, and delivers.
//!
//! A named queue is a group that outlives its members. Its queue is always durable, and its row also says
//! how far it was handed out. It gets the messages published to its topic, and those of
//! the filters that its definition binds. Bounds: `named_queues_max` and `subscriptions_bytes_max`. At either,
//! [empty queues that nobody uses](crate::state::queue::group::unused) are deleted.
//!
//! Adapters reach it by its topic, `$queue/<name>`, so publishing needs nothing special. It stores QoS 0
//! messages too: otherwise it would lose them whenever no consumer is connected.

mod consume;
pub(crate) mod dead_letters;
mod delayed;
pub(crate) mod delays;
mod durable_nack;
mod forwarded;
mod groups;
mod invalid_topics;
pub(crate) mod rereads;
mod selective;
pub(super) mod throttle;
mod transfer;
mod turns;

use tidegate_model::api::{ConsumeOutcome, SubscribeOutcome};
use tidegate_model::topic::{self, QUEUE_PREFIX};
use tidegate_model::{BrokerConfig, GroupKey, QueueKey, Seq};
use tracing::debug;

use super::Dispatcher;
use crate::core::CoreView;
use crate::state::pools::Pools;
use crate::state::queue::QueueOwner;
use crate::state::queue::group::Group;
use crate::state::queue::group::named::NamedQueueState;
use crate::state::queue::group::table::{bind, group_bytes};
use crate::state::router::Router;

/// Why a named queue cannot be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreateQueueError {
    /// The topic is not a valid name of a queue.
    NameInvalid,
    /// A limit is reached, or the store is full.
    QuotaExceeded,
}

impl From<CreateQueueError> for SubscribeOutcome {
    fn from(reason: CreateQueueError) -> Self {
        match reason {
            CreateQueueError::NameInvalid => Self::FilterInvalid,
            CreateQueueError::QuotaExceeded => Self::QuotaExceeded,
        }
    }
}

impl From<CreateQueueError> for ConsumeOutcome {
    fn from(reason: CreateQueueError) -> Self {
        match reason {
            CreateQueueError::NameInvalid => Self::NameInvalid,
            CreateQueueError::QuotaExceeded => Self::QuotaExceeded,
        }
    }
}

/// Whether a named queue can have this topic.
pub(crate) fn is_valid_queue_topic(topic: &str, limits: &BrokerConfig) -> bool {
    topic.strip_prefix(QUEUE_PREFIX).is_some_and(|name| !name.is_empty())
        && topic::check_name(topic, limits).is_ok()
}

impl Dispatcher {
    /// The named queue behind `topic`, which is made if it does not exist.
    pub(crate) fn named_queue(&mut self, topic: &str) -> Result<GroupKey, CreateQueueError> {
        if let Some(&key) = self.groups.by_name().get(topic) {
            self.groups.record_use(key);
            return Ok(key);
        }
        self.create_named_queue(topic)
    }

    #[cold]
    fn create_named_queue(&mut self, topic: &str) -> Result<GroupKey, CreateQueueError> {
        if !is_valid_queue_topic(topic, &self.limits) {
            return Err(CreateQueueError::NameInvalid);
        }
        if self.disk.store_is_full() {
            return Err(CreateQueueError::QuotaExceeded);
        }

        let is_below_max =
            |dispatcher: &Self| dispatcher.groups.named_count() < dispatcher.limits.named_queues_max;
        // Delete empty queues until a consumer fits too: the queue may use the memory's reserve, but that may not.
        self.delete_empty_queues_until(|dispatcher| {
            is_below_max(dispatcher) && dispatcher.has_room_to_subscribe(topic, group_bytes(topic))
        });
        if !is_below_max(self) || !has_room_for_queue(topic, &self.pools, &self.router) {
            return Err(CreateQueueError::QuotaExceeded);
        }

        let queue = self.create_queue(QueueOwner::Group(self.groups.next_key()), true, topic);
        let group = self.named_group(topic, queue, 0);
        Ok(self.groups.insert_named(group, &mut self.router, &mut self.journal))
    }

    /// Deletes empty named queues that nobody uses until `has_room` says so. `false`: there are too few.
    pub(super) fn delete_empty_queues_until(&mut self, has_room: impl Fn(&Self) -> bool) -> bool {
        while !has_room(self) {
            let Some(key) = self.groups.take_dispensable(&self.queues, &self.limits) else { return false };
            debug!(queue = self.groups[key].name(), "an empty, unused queue is deleted to make room");
            self.delete_group(key);
            self.journal.split_point();
        }
        true
    }

    /// Builds the consumer group of a new or restored named queue. Messages with a sequence number below
    /// `mark` may have been delivered before.
    pub(crate) fn named_group(&self, topic: &str, queue: QueueKey, mark: Seq) -> Group {
        let id = self.queues[queue].id().expect("a named queue is durable");
        let mark = mark.min(self.queues[queue].tail());
        Group::named(
            topic,
            queue,
            NamedQueueState::new(id, self.limits.queue_def(topic), mark, &self.pools.subscriptions),
        )
    }

    /// Creates the configured named queues, and binds their filters. One that cannot be created now is
    /// created on first use. Also deletes the stored retained values of topics with the durability `memory`.
    pub(super) fn define_queues(&mut self) {
        self.classes.forget_stored_values(&self.retained, &mut self.router, &mut self.journal);
        let defs = self.limits.queue_defs.clone();
        for def in defs.iter().filter(|def| def.creates_queue()) {
            let Ok(key) = self.named_queue(&format!("{QUEUE_PREFIX}{}", def.name)) else { continue };
            for filter in &def.bind {
                bind(key, filter, &mut self.router);
            }
        }
    }
}

impl CoreView<'_> {
    /// Whether `named_queues_max` allows a new queue, if necessary in place of an empty one that nobody uses.
    pub(crate) fn may_have_another_queue(self) -> bool {
        self.groups.named_count() < self.limits.named_queues_max
            || self.groups.has_dispensable(self.queues, self.limits)
    }
}

/// Whether the memory for subscriptions has room for a new named queue with this `topic`.
pub(super) fn has_room_for_queue(topic: &str, pools: &Pools, router: &Router) -> bool {
    pools.subscriptions.has_room(group_bytes(topic) + router.growth(topic))
}
