//! The queues in a status, and pages of all queues.

use std::collections::BTreeMap;

use tidegate_admin::report::status::{LargestQueues, QueueStatus, QueueTotals};
use tidegate_admin::request::paging::{Window, page};
use tidegate_admin::request::queues::{QueueListQuery, QueueSelection, QueueSort, SelectedQueues};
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
pub(super) fn select(broker: &Broker, which: &QueueSelection, wall: Wall) -> Option<SelectedQueues> {
    match which {
        QueueSelection::Named(name) => {
            let (bridge, name) = (BridgeQueues::parse(name), broker_name(name));
            let is_meant =
                |queue: &str| queue == name || bridge.as_ref().is_some_and(|of| of.contains(queue));
            let found = broker.queues().filter(|queue| is_meant(queue.name));
            let queues = found.map(|queue| status(broker, &queue, wall)).collect();
            Some(SelectedQueues { queues, ..SelectedQueues::default() })
        }
        QueueSelection::Page(query) => list(broker, query, wall),
    }
}

fn list(broker: &Broker, query: &QueueListQuery, wall: Wall) -> Option<SelectedQueues> {
    let rank = |queue: &tidegate_broker::QueueStatus<'_>| match query.sort {
        QueueSort::Bytes => u64::MAX - queue.bytes,
        QueueSort::Messages => u64::MAX - queue.messages,
        QueueSort::Oldest => queue.waiting_since.map_or(u64::MAX, |since| since.0),
        QueueSort::Name => 0,
    };
    let after = query.after.as_deref().map(broker_name);
    let cursor = match after.as_deref() {
        Some(after) if query.sort != QueueSort::Name => {
            Some((rank(&broker.queues().find(|queue| queue.name == after)?), after))
        }
        after => after.map(|after| (0, after)),
    };
    let (find, mut empty) = (query.find.to_lowercase(), 0);
    let is_found = |name: &str| name.trim_start_matches(QUEUE_PREFIX).to_lowercase().contains(&find);
    let keys = broker
        .queues()
        .filter(|queue| find.is_empty() || is_found(queue.name))
        .inspect(|queue| empty += u64::from(queue.messages == 0))
        .filter(|queue| query.empty.is_none_or(|wanted| wanted == (queue.messages == 0)))
        .map(|queue| (rank(&queue), queue.name));
    let window = Window { offset: query.offset, limit: query.limit.unwrap_or(0), reverse: query.reverse };
    let page = page(keys, cursor, window);
    let places: BTreeMap<&str, usize> = page.names.into_iter().zip(0..).collect();
    let placed =
        broker.queues().filter_map(|queue| Some((*places.get(queue.name)?, status(broker, &queue, wall))));
    let queues = placed.collect::<BTreeMap<_, _>>().into_values().collect();
    Some(SelectedQueues { queues, total: page.total, empty, has_more: page.has_more })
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
