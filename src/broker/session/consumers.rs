//! What a connection does at named queues: its consumers, and where it has acknowledged a message.

use std::collections::BTreeMap;

use tidegate_model::GroupKey;
use tidegate_model::api::ConsumerId;

use super::Session;
use crate::queue::QueueRef;

/// The most queues that [`ServedQueues`] remembers. A connection may work through any number of them.
const SERVED_QUEUES_MAX: usize = 256;

/// The state that ends with the connection.
#[derive(Debug, Default)]
pub(super) struct Consumers {
    /// The named queue of each consumer.
    groups: BTreeMap<ConsumerId, GroupKey>,
    served: ServedQueues,
}

/// The named queues of which a connection has acknowledged a message, also by consumers that have ended.
#[derive(Debug, Default)]
pub(crate) struct ServedQueues(Vec<Served>);

#[derive(Debug)]
struct Served {
    queue: QueueRef,
    /// The highest [number](super::inflight::Held::number) of an acknowledged delivery.
    acknowledged: u64,
}

impl ServedQueues {
    /// Whether the delivery `number` was sent after all that the connection has acknowledged of `queue`. The
    /// worker may then never have looked at it, while it has skipped an earlier one.
    pub(crate) fn excuses(&self, queue: QueueRef, number: u64) -> bool {
        self.0.iter().any(|served| served.queue == queue && served.acknowledged < number)
    }

    /// Records an acknowledged delivery. At the bound, the queue that was added first is forgotten.
    fn insert(&mut self, queue: QueueRef, number: u64) {
        if let Some(served) = self.0.iter_mut().find(|served| served.queue == queue) {
            served.acknowledged = served.acknowledged.max(number);
            return;
        }
        if self.0.len() == SERVED_QUEUES_MAX {
            self.0.remove(0);
        }
        self.0.push(Served { queue, acknowledged: number });
    }
}

impl Session {
    pub(crate) fn consumer_count(&self) -> usize {
        self.consumers.as_ref().map_or(0, |consumers| consumers.groups.len())
    }

    /// The named queue from which the consumer `id` reads.
    pub(crate) fn group_of_consumer(&self, id: ConsumerId) -> Option<GroupKey> {
        self.consumers.as_ref()?.groups.get(&id).copied()
    }

    /// The named queue of each consumer.
    pub(crate) fn consumed_groups(&self) -> impl Iterator<Item = GroupKey> {
        self.consumers.iter().flat_map(|consumers| consumers.groups.values().copied())
    }

    pub(crate) fn start_consumer(&mut self, id: ConsumerId, group: GroupKey) {
        self.consumers.get_or_insert_default().groups.insert(id, group);
    }

    /// Removes a consumer, and returns its named queue.
    pub(crate) fn end_consumer(&mut self, id: ConsumerId) -> Option<GroupKey> {
        self.consumers.as_mut()?.groups.remove(&id)
    }

    /// Removes all consumers, and returns them with their named queues. The served queues are forgotten.
    pub(crate) fn end_consumers(&mut self) -> Option<BTreeMap<ConsumerId, GroupKey>> {
        self.consumers.take().map(|consumers| consumers.groups)
    }

    /// Records that the client has acknowledged the delivery `number` of the named queue `queue`.
    pub(crate) fn note_served(&mut self, queue: QueueRef, number: u64) {
        self.consumers.get_or_insert_default().served.insert(queue, number);
    }

    pub(crate) fn take_served(&mut self) -> ServedQueues {
        self.consumers.as_mut().map(|consumers| std::mem::take(&mut consumers.served)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::QueueKey;
    use tidegate_model::api::table::Key;

    use super::*;

    #[test]
    fn at_the_bound_the_first_served_queue_is_forgotten() {
        let queue = |serial| QueueRef { key: QueueKey::at(0), serial };
        let last = u32::try_from(SERVED_QUEUES_MAX).unwrap();
        let mut served = ServedQueues::default();
        for serial in (0..=last).chain([last]) {
            served.insert(queue(serial), 1);
        }
        assert_eq!([0, 1, last].map(|serial| served.excuses(queue(serial), 2)), [false, true, true]);
    }
}
