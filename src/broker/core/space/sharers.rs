//! The store keeps a message once for all queues, so a drop frees its room only when the last of them has dropped it.
//!
//! When a leftover pays with its oldest messages, the *sharers* drop them too: the other leftovers that subscribe to
//! their topics. A sharer drops from its own head, and stops at a message that is newer or on another topic than the
//! payer's. None drops a message that a bridge or a working consumer keeps anyway.
//!
//! A queue with under a hundredth of the disk is spared, so that a
//! sleeping device keeps its commands, unless it and the smaller leftovers together exceed the leftovers' half.

use std::collections::BTreeSet;

use tidegate_model::storage::MessageSpace;
use tidegate_model::{Message, Qos, QueueKey};

use super::footprints::{JointDiskUsage, QueueDiskUsage};
use crate::core::Dispatcher;
use crate::core::classes::TopicStorage;
use crate::state::router::Sink;

/// A sharer is spared if it holds less than its file's room divided by this number.
const SPARED_DIVISOR: u64 = 100;

/// The least disk space of a sharer that is not spared. `leftovers` are sorted, the largest first.
pub(super) fn least_sharer_bytes(leftovers: &[(QueueKey, QueueDiskUsage)], room: MessageSpace) -> u64 {
    let mut smallest = JointDiskUsage::default();
    let beyond_half = leftovers.iter().rev().find(|(_, usage)| smallest.add(*usage) > room.total / 2);
    beyond_half.map_or(u64::MAX, |(_, usage)| usage.bytes()).min(room.total / SPARED_DIVISOR)
}

/// Schedules the drop of `message`, with which `payer` has paid, for its sharers of at least `least_bytes`. Adds them
/// to `sharers`. Does nothing if a queue that is no leftover has a backlog from before that message.
pub(super) fn schedule_shared_drop(
    dispatcher: &mut Dispatcher,
    payer: QueueKey,
    message: &Message,
    least_bytes: u64,
    sharers: &mut BTreeSet<QueueKey>,
) {
    let mut found = Vec::new();
    for key in receivers(dispatcher, message).into_iter().filter(|key| *key != payer) {
        let disk = &dispatcher.disk;
        let queue = &dispatcher.queues[key];
        if !queue.is_persistent() || disk.files.of(queue) != disk.files.of(&dispatcher.queues[payer]) {
            continue;
        }

        let is_leftover = disk.leftover_bytes(key, queue, dispatcher.owners()) == queue.bytes();
        if !is_leftover && queue.waiting_since().is_some_and(|since| since <= message.published()) {
            return;
        }
        if is_leftover && disk.footprints.of(queue).shares_and_holds(least_bytes) {
            found.push(key);
        }
    }

    for key in found {
        dispatcher.disk.schedule_drop(key, &dispatcher.queues[key], 0, false).add_shared(message, payer);
        sharers.insert(key);
    }
}

/// The queues that `message` would join now.
pub(super) fn receivers(dispatcher: &mut Dispatcher, message: &Message) -> Vec<QueueKey> {
    let mut queues = Vec::new();
    for route in dispatcher.router.route_and_rule(message.topic()).0.iter() {
        let qos = match route.sink {
            Sink::Session(key) => {
                dispatcher.planner().grant_for(key, route, message, None).map(|grant| grant.qos)
            }
            Sink::Group(key) => Some(dispatcher.groups[key].qos_max()),
        };
        if qos > Some(Qos::AtMostOnce) {
            queues.push(dispatcher.owners().queue_of(route.sink, TopicStorage::default()).1);
        }
    }
    queues
}

#[cfg(test)]
mod tests {
    use tidegate_model::Overflow;

    use super::super::footprints::QueueFootprints;
    use super::*;
    use crate::core::queues::owners::fixture::Tables;

    #[test]
    fn small_sharers_are_spared_only_while_they_fit_into_half_of_the_disk() {
        let room = MessageSpace { used: 0, total: 100 << 20, reserve: 0 };
        for (small_queues, expected_bytes) in [(100, 1 << 20), (101, 512 << 10)] {
            let mut tables = Tables::new();
            let (_, key) = tables.add("display", Overflow::Reject, 500 << 10);
            let usage = QueueFootprints::default().of(&tables.queues[key]);
            assert_eq!(least_sharer_bytes(&vec![(key, usage); small_queues], room), expected_bytes);
        }
    }
}
