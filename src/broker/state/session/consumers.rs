//! What a connection does at named queues: its consumers, and where it has acknowledged or rejected a delivery.

use std::collections::BTreeMap;

use tidegate_model::GroupKey;
use tidegate_model::api::ConsumerId;

use super::Session;
use crate::state::queue::QueueRef;

/// The most queues that [`ServedQueues`] remembers. A connection may work through any number of them.
const SERVED_QUEUES_MAX: usize = 256;

/// The state that ends with the connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionConsumers {
    /// The named queue of each consumer.
    groups: BTreeMap<ConsumerId, GroupKey>,
    served: ServedQueues,
}

/// The named queues of which a connection has acknowledged or rejected a delivery, also by consumers that have ended.
#[derive(Debug, Default)]
pub(crate) struct ServedQueues(Vec<Served>);

#[derive(Clone, Copy, Debug)]
struct Served {
    queue: QueueRef,
    /// The highest [number](super::in_flight::RedeliveryCopy::number) of an acknowledged delivery.
    acknowledged: Option<u64>,
    /// The number of the delivery that the client responded to last, if that was a NACK in a queue with a delay.
    rejected: Option<u64>,
}

impl ServedQueues {
    /// Whether the delivery `number` was sent after all that the connection has acknowledged of `queue`, or
    /// after the one that it has just rejected. The worker may then never have looked at it, while it has
    /// skipped an earlier one.
    pub(crate) fn excuses(&self, queue: QueueRef, number: u64) -> bool {
        let of_queue = self.0.iter().filter(|served| served.queue == queue);
        of_queue.flat_map(|served| [served.acknowledged, served.rejected]).flatten().any(|last| last < number)
    }

    /// The record of `queue`. At the bound, a new one replaces that of the queue that was added first.
    #[inline]
    fn entry(&mut self, queue: QueueRef) -> &mut Served {
        let at = self.0.iter().position(|served| served.queue == queue).unwrap_or_else(|| {
            if self.0.len() == SERVED_QUEUES_MAX {
                self.0.remove(0);
            }
            self.0.push(Served { queue, acknowledged: None, rejected: None });
            self.0.len() - 1
        });
        &mut self.0[at]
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

    /// Adds a consumer of the named queue `group`. It has come for more jobs, so an earlier NACK at `queue`
    /// excuses none of them.
    pub(crate) fn start_consumer(&mut self, id: ConsumerId, group: GroupKey, queue: QueueRef) {
        let consumers = self.consumers.get_or_insert_default();
        consumers.groups.insert(id, group);
        if let Some(served) = consumers.served.0.iter_mut().find(|served| served.queue == queue) {
            served.rejected = None;
        }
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
    pub(crate) fn record_served(&mut self, queue: QueueRef, number: u64) {
        let served = self.consumers.get_or_insert_default().served.entry(queue);
        served.acknowledged = served.acknowledged.max(Some(number));
        served.rejected = None;
    }

    /// Records the NACK of the delivery `number` of a named queue with a `redelivery_delay`.
    pub(crate) fn record_rejected(&mut self, queue: QueueRef, number: u64) {
        self.consumers.get_or_insert_default().served.entry(queue).rejected = Some(number);
    }

    /// The excuses that hold however a worker leaves. A delaying NACK brings the next job at once, which a
    /// worker that exits at each failure never tries.
    pub(crate) fn excused_by_nacks(&self) -> ServedQueues {
        let all = self.consumers.iter().flat_map(|consumers| &consumers.served.0);
        let after_nack = all.filter(|served| served.rejected.is_some());
        ServedQueues(after_nack.map(|served| Served { acknowledged: None, ..*served }).collect())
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
            served.entry(queue(serial)).acknowledged = Some(1);
        }
        assert_eq!([0, 1, last].map(|serial| served.excuses(queue(serial), 2)), [false, true, true]);
    }
}
