//! The queues in a status, and pages of all queues.

use std::cmp::Reverse;

use tidegate_admin::report::status::{LargestQueues, QueueStatus, QueueTotals};
use tidegate_admin::request::paging::page;
use tidegate_admin::request::queues::QueueSelection;
use tidegate_broker::Broker;
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::queue_names::BridgeQueues;
use tidegate_model::time::Wall;
use tidegate_model::topic::QUEUE_PREFIX;

use super::causes;

pub(super) fn largest(broker: &Broker, most: usize, wall: Wall) -> (Vec<QueueStatus>, QueueTotals) {
    let mut largest = LargestQueues::new(most);
    let mut total = QueueTotals::default();
    for queue in broker.queues() {
        total.count += 1;
        total.messages += queue.messages;
        total.bytes += queue.bytes;
        total.in_memory_bytes += queue.in_memory_bytes as u64;
        total.inflight += u64::from(queue.inflight);
        total.spilled += u64::from(queue.spilled);
        largest.offer(queue.bytes, || status(broker, &queue, wall));
    }
    (largest.into_vec(), total)
}

/// The queues that were asked for. `None`: the page's cursor names no queue, so its place is unknown.
pub(super) fn select(broker: &Broker, which: &QueueSelection, wall: Wall) -> Option<Vec<QueueStatus>> {
    let found = match which {
        QueueSelection::Named(name) => {
            let (bridge, name) = (BridgeQueues::parse(name), broker_name(name));
            let is_meant =
                |queue: &str| queue == name || bridge.as_ref().is_some_and(|of| of.contains(queue));
            broker.queues().filter(|queue| is_meant(queue.name)).collect()
        }
        QueueSelection::Page { by_name, after, limit } => {
            let rank = |bytes: u64| Reverse(if *by_name { 0 } else { bytes });
            let after = after.as_deref().map(broker_name);
            let cursor = match after.as_deref() {
                Some(after) if !by_name => {
                    Some((rank(broker.queues().find(|queue| queue.name == after)?.bytes), after))
                }
                after => after.map(|after| (rank(0), after)),
            };
            page(broker.queues(), |queue| (rank(queue.bytes), queue.name), cursor, *limit)
        }
    };
    Some(found.iter().map(|queue| status(broker, queue, wall)).collect())
}

/// The broker's name for a queue that the API shows as `shown`.
fn broker_name(shown: &str) -> String {
    match shown.strip_prefix("$client/") {
        Some(client) => client.to_owned(),
        None if shown.starts_with(LINK_PREFIX) || shown.starts_with("$share/") => shown.to_owned(),
        None => format!("{QUEUE_PREFIX}{shown}"),
    }
}

fn status(broker: &Broker, queue: &tidegate_broker::QueueStatus<'_>, wall: Wall) -> QueueStatus {
    QueueStatus {
        name: queue.name.to_owned(),
        messages: queue.messages,
        bytes: queue.bytes,
        in_memory_bytes: queue.in_memory_bytes as u64,
        inflight: u64::from(queue.inflight),
        oldest_age_ms: queue.waiting_since.map(|since| broker.calendar().age_millis(since, wall)),
        spilled: queue.spilled,
        dropped: causes([
            ("denied", queue.counters.denied),
            ("expired", queue.counters.expired),
            ("queue_full_oldest", queue.counters.dropped_oldest),
            ("queue_full_newest", queue.counters.dropped_new),
            ("refused_by_client", queue.counters.refused),
        ]),
        enqueued: queue.counters.enqueued,
        taken: queue.counters.delivered,
        consumers: consumers(broker, queue),
    }
}

/// Who takes from a queue now.
fn consumers(broker: &Broker, queue: &tidegate_broker::QueueStatus<'_>) -> u64 {
    let named = queue.name.starts_with(QUEUE_PREFIX).then(|| broker.consumers_of(queue.name)).flatten();
    named.map_or(queue.connected.into(), |count| count as u64)
}
