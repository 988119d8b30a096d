//! The queues in a status and in the overview, and pages of all queues.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use tidegate_admin::report::overview::{QUEUES_SHOWN_MAX, QueueKind, QueueView, QueuedView};
use tidegate_admin::request::paging::{PageWindow, page};
use tidegate_admin::request::queues::{QueueListQuery, QueueSelection, QueueSort, SelectedQueues};
use tidegate_broker::Broker;
use tidegate_model::status::{
    QueueFigures, QueueStatus, QueueTotals, dropped_when_full, without_queue_prefix,
};
use tidegate_model::{SharedSort, Wall, natural_order};
use tidegate_net::hub::Hub;

use crate::requests::consumers::holders;

/// The most consumers that the view of a queue names.
const CONSUMERS_LISTED_MAX: usize = 50;

/// The queues that a status lists, and the sums over all queues.
pub(super) struct ListedQueues<'a> {
    pub(super) largest: Vec<QueueFigures<'a>>,
    pub(super) totals: QueueTotals,
}

/// Lists the `most` queues with the most bytes.
pub(super) fn largest(broker: &Broker, most: usize) -> ListedQueues<'_> {
    let mut largest = LargestQueues::new(most);
    let mut total = QueueTotals::default();
    for queue in broker.queues() {
        total.count += 1;
        total.messages += queue.messages;
        total.bytes += queue.bytes;
        total.in_memory_bytes += queue.in_memory_bytes as u64;
        total.inflight += u64::from(queue.in_flight);
        if queue.spilled {
            total.spilled += 1;
        }
        largest.offer(queue);
    }
    ListedQueues { largest: largest.into_vec(), totals: total }
}

/// The local queue that has dropped the most messages for lack of room, whatever its size. One that has been
/// emptied comes last.
pub(super) fn most_dropping(broker: &Broker, wall: Wall) -> Option<QueueStatus> {
    if broker.stats().dropped_oldest + broker.stats().dropped_new == 0 {
        return None;
    }
    let dropping = broker.queues().filter(|queue| queue.counters.dropped_when_full() > 0);
    let local = dropping.map(|queue| queue.status(broker.calendar(), wall)).filter(QueueStatus::is_local);
    local.max_by_key(|queue| (queue.messages > 0, dropped_when_full(&queue.dropped)))
}

/// The queues whose last dropped message exceeded their `bytes_max` by itself, each with the size of that message.
pub(crate) fn oversize_drops(broker: &Broker) -> BTreeMap<String, u32> {
    if broker.stats().dropped_new == 0 {
        return BTreeMap::new();
    }
    let sizes = broker.queues().filter_map(|queue| Some((queue.name, queue.counters.last_oversize_bytes?)));
    sizes.map(|(name, size)| (name.to_owned(), size)).collect()
}

/// The queued messages by kind. `is_dead` tells whether a named queue is a dead-letter queue.
pub(crate) fn queued(broker: &Broker, is_dead: impl Fn(&str) -> bool, wall: Wall) -> QueuedView {
    let mut queued = QueuedView::default();
    let mut largest: Vec<QueueFigures<'_>> = Vec::new();
    for queue in broker.filled_backlogs() {
        let kind = queue.exact_kind(&is_dead);
        queued.add(kind, queue.messages, queue.bytes);

        let is_among_largest = largest.get(QUEUES_SHOWN_MAX - 1).is_none_or(|last| precedes(&queue, last));
        if kind != QueueKind::Bridge && is_among_largest {
            let place = largest.partition_point(|other| precedes(other, &queue));
            largest.insert(place, queue);
            largest.truncate(QUEUES_SHOWN_MAX);
        }
    }
    queued.largest =
        largest.iter().map(|queue| QueueView::new(queue, &is_dead, broker.calendar(), wall)).collect();
    queued
}

/// The order of a list by messages.
fn precedes(one: &QueueFigures<'_>, other: &QueueFigures<'_>) -> bool {
    other.messages.cmp(&one.messages).then_with(|| natural_order(one.name, other.name)).is_lt()
}

/// The queues that were asked for. `None`: the page's cursor names no queue, so its place is unknown.
pub(super) fn select(hub: &Hub, which: &QueueSelection, wall: Wall) -> Option<SelectedQueues> {
    let broker = hub.broker();
    let view = |queue: &QueueFigures<'_>| QueueView::new(queue, |_| false, broker.calendar(), wall);
    match which {
        QueueSelection::Named(name) => {
            let found =
                broker.queues().filter(|queue| name.selects(queue.kind, &queue.kind.api_name(queue.name)));
            let queues = found.map(|queue| view(&queue)).collect();
            Some(SelectedQueues { queues, ..SelectedQueues::default() })
        }
        QueueSelection::Page(query) if query.merged => {
            let with_holders = |queue: &QueueFigures<'_>| {
                // List consumers only for a queue that is requested by name, since finding them visits every session.
                let mut holders = if query.name.is_some() { holders(hub, queue) } else { Vec::new() };
                let holders_omitted = holders.len().saturating_sub(CONSUMERS_LISTED_MAX) as u64;
                holders.truncate(CONSUMERS_LISTED_MAX);
                QueueView { holders, holders_omitted, ..view(queue) }
            };
            list(broker, || broker.backlogs(), with_holders, query)
        }
        QueueSelection::Page(query) => list(broker, || broker.queues(), view, query),
    }
}

/// A page of the queues that `queues` gives.
fn list<'a, All: Iterator<Item = QueueFigures<'a>>>(
    broker: &Broker,
    queues: impl Fn() -> All,
    view: impl Fn(&QueueFigures<'a>) -> QueueView,
    query: &QueueListQuery,
) -> Option<SelectedQueues> {
    let rank = |queue: &QueueFigures<'_>| match query.sort {
        QueueSort::Bytes => u64::MAX - queue.bytes,
        QueueSort::Messages => u64::MAX - queue.messages,
        QueueSort::Oldest => queue.waiting_since.map_or(u64::MAX, |since| since.0),
        QueueSort::Name => 0,
    };
    let names = SortNames::new(broker);
    let after =
        query.after.as_deref().map(QueueKind::parse).map(|(kind, label)| (kind, kind.broker_name(label)));
    let cursor = match after.as_ref().map(|(kind, name)| names.of(*kind, name)) {
        Some(after) if query.sort != QueueSort::Name => {
            Some((rank(&queues().find(|queue| names.of(queue.kind, queue.name) == after)?), after))
        }
        after => after.map(|after| (0, after)),
    };

    let find = query.find.to_lowercase();
    let mut empty = 0;
    let is_found = |queue: &QueueFigures<'_>| {
        let name = if queue.kind == QueueKind::Named { queue.label() } else { queue.name };
        let label = without_queue_prefix(&find).filter(|_| queue.kind == QueueKind::Named);
        let name = name.to_lowercase();
        name.contains(&find) || label.is_some_and(|label| name.starts_with(label))
    };
    let keys = queues()
        .filter(|queue| find.is_empty() || is_found(queue))
        .filter(|queue| {
            query.name.as_deref().is_none_or(|wanted| queue.kind.is_called(queue.label(), wanted))
        })
        .inspect(|queue| {
            if queue.messages == 0 {
                empty += 1;
            }
        })
        .filter(|queue| query.empty.is_none_or(|wanted| wanted == (queue.messages == 0)))
        .map(|queue| (rank(&queue), names.of(queue.kind, queue.name)));
    let window = PageWindow { offset: query.offset, limit: query.limit.unwrap_or(0), reverse: query.reverse };
    let page = page(keys, cursor, window);

    let places: BTreeMap<&str, usize> = page.names.into_iter().zip(0..).collect();
    let placed =
        queues().filter_map(|queue| Some((*places.get(names.of(queue.kind, queue.name))?, view(&queue))));
    let queues = placed.collect::<BTreeMap<_, _>>().into_values().collect();
    Some(SelectedQueues { queues, total: page.total, empty, has_more: page.has_more })
}

/// The unique names by which a list is sorted. The broker's own cost no allocation, but a client ID that
/// begins with `$` may be another queue's name too. Such a session goes by its name in the API.
struct SortNames<'a>(BTreeMap<&'a str, String>);

impl<'a> SortNames<'a> {
    fn new(broker: &'a Broker) -> Self {
        let ambiguous = broker.sessions().map(|session| session.client_id).filter(|id| id.starts_with('$'));
        Self(ambiguous.map(|id| (id, QueueKind::Session.api_name(id))).collect())
    }

    fn of<'b>(&'b self, kind: QueueKind, name: &'b str) -> &'b str {
        self.0.get(name).filter(|_| kind == QueueKind::Session).map_or(name, String::as_str)
    }
}

/// Collects the largest queues of any number.
#[derive(Debug)]
struct LargestQueues<'a> {
    most: usize,
    /// Bytes and index in `kept`, smallest first.
    smallest: BinaryHeap<Reverse<(u64, usize)>>,
    kept: Vec<QueueFigures<'a>>,
}

impl<'a> LargestQueues<'a> {
    /// Creates an empty collection that keeps at most `most` queues.
    fn new(most: usize) -> Self {
        Self { most, smallest: BinaryHeap::new(), kept: Vec::new() }
    }

    /// Takes a queue if it is among the largest so far.
    fn offer(&mut self, queue: QueueFigures<'a>) {
        let bytes = queue.bytes;
        if self.kept.len() < self.most {
            self.smallest.push(Reverse((bytes, self.kept.len())));
            self.kept.push(queue);
            return;
        }
        if let Some(mut least) = self.smallest.peek_mut()
            && least.0.0 < bytes
        {
            let place = least.0.1;
            *least = Reverse((bytes, place));
            self.kept[place] = queue;
        }
    }

    /// The largest ones, largest first; equal ones by name.
    fn into_vec(self) -> Vec<QueueFigures<'a>> {
        let mut queues = self.kept;
        queues.shared_sort_by(|a, b| b.bytes.cmp(&a.bytes).then_with(|| natural_order(a.name, b.name)));
        queues
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::status::QUEUES_LISTED_MAX;

    use super::*;

    #[test]
    fn only_the_largest_queues_are_listed_and_the_largest_comes_first() {
        let mut largest = LargestQueues::new(QUEUES_LISTED_MAX);
        let names: Vec<String> = (0..3000).map(|bytes| format!("q{bytes}")).collect();
        for (bytes, name) in names.iter().enumerate().rev() {
            largest.offer(QueueFigures { name, bytes: bytes as u64, ..QueueFigures::default() });
        }
        largest.offer(QueueFigures { name: "top", bytes: u64::MAX, ..QueueFigures::default() });
        let listed = largest.into_vec();
        assert_eq!(listed.len(), QUEUES_LISTED_MAX);
        assert_eq!((listed[0].name, listed[1].name), ("top", "q2999"));
        assert_eq!(listed.last().unwrap().name, "q2001");
    }
}
