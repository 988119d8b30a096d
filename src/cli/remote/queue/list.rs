//! The queues of all kinds as people see them, for `queue list`, `queue show`, `top` and `why`.

use serde::Deserialize;
use tidegate_admin::report::overview::{QueueKind, QueueView};
use tidegate_admin::report::table::bytes;
use tidegate_model::rejections::text::{grouped, plain};
use tidegate_model::text::table::Heading::{Number, Text};
use tidegate_model::text::table::fitted;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{counted, span};

use crate::remote::clients;
use crate::remote::decode;
use crate::remote::via_upstream::AdminClient;

/// The most queues that a local gateway is asked for.
const LOCAL_QUEUES_MAX: usize = 1000;
/// The most queues that a remote gateway is asked for: its response has at most 64 KiB.
const REMOTE_QUEUES_MAX: usize = 100;

/// The longest queues of a gateway.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct QueueList {
    /// The longest first.
    pub queues: Vec<QueueView>,
    /// The number of all queues.
    pub total: u64,
    /// The number of all empty queues.
    empty: u64,
}

/// Fetches at most `most` of the longest queues.
pub(crate) fn longest(admin: &AdminClient, most: usize) -> anyhow::Result<QueueList> {
    fetch(admin, most, "")
}

/// The queues that a user may mean by `name`. Several kinds of queue can have the same one.
pub(crate) fn called(admin: &AdminClient, name: &str) -> anyhow::Result<Vec<QueueView>> {
    Ok(fetch(admin, usize::MAX, &format!("&name={}", encode_segment(name)))?.queues)
}

fn fetch(admin: &AdminClient, most: usize, condition: &str) -> anyhow::Result<QueueList> {
    let limit = if matches!(admin, AdminClient::Local(_)) { LOCAL_QUEUES_MAX } else { REMOTE_QUEUES_MAX };
    let limit = limit.min(most);
    decode(&admin.get(&format!("/api/v1/queues?merged=true&sort=messages&limit={limit}{condition}"))?)
}

impl QueueList {
    /// The table of `queue list` for a terminal of `columns`, and what it leaves out. It has no empty queues
    /// of sessions and shared subscriptions, of which there can be thousands.
    pub(super) fn table(&self, columns: usize) -> String {
        let is_listed = |queue: &&QueueView| queue.messages > 0 || !queue.queue_kind().is_of_subscribers();
        let rows: Vec<_> = self.queues.iter().filter(is_listed).map(|queue| self.row(queue)).collect();
        let head = [
            Text("QUEUE"),
            Text("KIND"),
            Number("QUEUED"),
            Number("SIZE"),
            Number("IN FLIGHT"),
            Number("OLDEST"),
            Text("CONSUMERS"),
        ];
        let mut out = if rows.is_empty() { self.summary() } else { fitted(head, &rows, columns) };

        let listed = self.queues.iter().filter(|it| it.messages > 0).count() as u64;
        let missing = self.filled().saturating_sub(listed);
        if missing > 0 {
            out += &format!("{} not listed.\n", counted(missing, "smaller queue is", "smaller queues are"));
        }
        out
    }

    /// How many queues hold messages, as a line.
    pub(super) fn summary(&self) -> String {
        match self.filled() {
            0 => "No queue holds messages.\n".to_owned(),
            filled => format!("{} messages.\n", counted(filled, "queue holds", "queues hold")),
        }
    }

    /// What the list for pipes leaves out, as a line. `None`: no such queue holds messages.
    pub(super) fn left_out_of_pipe(&self) -> Option<String> {
        let filled = || self.queues.iter().filter(|queue| queue.messages > 0);
        let omitted = filled().filter(|queue| queue.queue_kind().is_of_subscribers());
        let count: u64 = omitted.map(|queue| queue.messages).sum();
        let at_least = if self.filled() == filled().count() as u64 { "" } else { "at least " };
        (count > 0).then(|| {
            format!(
                "In a pipe, this list omits sessions and shared subscriptions, which hold {at_least}{}.\n",
                counted(count, "message", "messages")
            )
        })
    }

    fn filled(&self) -> u64 {
        self.total.saturating_sub(self.empty)
    }

    fn row(&self, queue: &QueueView) -> [String; 7] {
        [
            plain(&shown_name(queue, &self.queues), usize::MAX).into(),
            queue.queue_kind().word().to_owned(),
            grouped(queue.messages),
            bytes(queue.bytes),
            queue.activity.map_or_else(|| "-".to_owned(), |activity| grouped(activity.in_flight)),
            queue.oldest_ms.map_or_else(|| "-".to_owned(), |millis| span(millis / 1000)),
            consumers(queue),
        ]
    }
}

/// The name of `queue` in a list of `all`. It keeps its prefix if a command would take its label for
/// another queue: named queues come first, then bridges.
pub(crate) fn shown_name(queue: &QueueView, all: &[QueueView]) -> String {
    let label = queue.label();
    let comes_last = queue.queue_kind().is_of_subscribers();
    let takes_label = |other: &QueueView| {
        other.name == label
            || (comes_last && other.kind != queue.kind && other.queue_kind().is_called(other.label(), label))
    };
    if all.iter().any(takes_label) { queue.name.clone() } else { label.to_owned() }
}

/// Who takes from the queue, for a column: their number, or the state of the only one that it can have.
pub(crate) fn consumers(queue: &QueueView) -> String {
    let Some(activity) = queue.activity else { return "-".to_owned() };
    let has_one_owner = matches!(queue.queue_kind(), QueueKind::Bridge | QueueKind::Session);
    match (activity.connected, activity.offline) {
        (0, _) if activity.is_forwarded => "bridge".to_owned(),
        (connected, _) if activity.is_forwarded => format!("{}, bridge", grouped(connected)),
        (0, 0) if has_one_owner => "removed".to_owned(),
        (0, 1..) => "offline".to_owned(),
        _ if has_one_owner => "connected".to_owned(),
        (connected, _) => grouped(connected),
    }
}

/// Who takes from the queue, in words. `None`: the list was not merged by owner, so it does not tell.
pub(crate) fn consumers_in_words(queue: &QueueView) -> Option<String> {
    let activity = queue.activity?;
    if matches!(queue.queue_kind(), QueueKind::Bridge | QueueKind::Session) {
        return Some(consumers(queue));
    }

    let parts = [
        (activity.connected > 0).then(|| counted(activity.connected, "consumer", "consumers")),
        (activity.offline > 0).then(|| counted(activity.offline, "offline consumer", "offline consumers")),
        activity.is_forwarded.then(|| "forwarded by a bridge".to_owned()),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    Some(if parts.is_empty() { "no consumer".to_owned() } else { parts.join(", ") })
}

/// What `queue show` says of one queue.
pub(crate) fn details(queue: &QueueView) -> String {
    let mut out = format!("{} ({})\n", plain(queue.label(), usize::MAX), queue.kind_name());
    let oldest = queue.oldest_ms.map(|millis| format!(", the oldest for {}", span(millis / 1000)));
    let size = bytes(queue.bytes);
    out += &format!("  queued     {} ({size}){}\n", grouped(queue.messages), oldest.unwrap_or_default());
    let (Some(activity), Some(consumers)) = (queue.activity, consumers_in_words(queue)) else { return out };
    let has_one_owner = matches!(queue.queue_kind(), QueueKind::Bridge | QueueKind::Session);
    out += &format!("  in flight  {} of these\n", grouped(activity.in_flight));
    if queue.delayed > 0 {
        out += &format!("  delayed    {} of these, after a failure\n", grouped(queue.delayed));
    }
    if activity.awaiting_subscribe > 0 {
        let count = grouped(activity.awaiting_subscribe);
        out += &format!("  postponed  {count} of these: rejected, and sent again after its next SUBSCRIBE\n");
    }
    if queue.paused {
        out += "  paused     until a delay ends: delayed messages fill its share of memory\n";
    }
    out += &format!("  {:<11}{consumers}\n", if has_one_owner { "state" } else { "taken by" });
    for consumer in &queue.holders {
        let name = plain(&clients::label(&consumer.client, consumer.stomp_client_id.as_deref()), usize::MAX);
        let state = if consumer.connected {
            format!("{} in flight", grouped(consumer.in_flight))
        } else {
            "offline".into()
        };
        out += &format!("  consumer   {name}: {state}\n");
    }
    if queue.holders_omitted > 0 {
        out += &format!("  consumer   and {} more\n", grouped(queue.holders_omitted));
    }

    // Stop after the expired count for a bridge: its other outcomes are in its ledger, not in its queues.
    if queue.queue_kind() == QueueKind::Bridge {
        if activity.expired > 0 {
            out += &format!("  expired    {} since the gateway started\n", grouped(activity.expired));
        }
        return out;
    }

    if activity.restored > 0 {
        out += &format!("  kept       {} from before the start\n", grouped(activity.restored));
    }
    let added = grouped(activity.enqueued.saturating_sub(activity.restored));
    out += &format!("  added      {added} since the gateway started\n");
    out += &format!("  delivered  {}\n", grouped(activity.taken));
    let rare = [
        ("rejected", activity.rejected, " by consumers, or redelivered too often"),
        ("expired", activity.expired, ""),
        ("dropped", queue.dropped, " for lack of room"),
        ("purged", activity.purged, ""),
        ("moved", activity.moved, " to another queue"),
    ];
    for (label, count, more) in rare.into_iter().filter(|(_, count, _)| *count > 0) {
        out += &format!("  {label:<11}{}{more}\n", grouped(count));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str, kind: &str, messages: u64) -> QueueView {
        QueueView { name: name.into(), kind: kind.into(), messages, ..QueueView::default() }
    }

    #[test]
    fn a_list_that_is_cut_says_how_many_queues_are_missing() {
        let queues = vec![queue("a", "queue", 9), queue("$client/b", "client", 4)];
        let table = QueueList { queues, total: 40, empty: 31 }.table(80);
        assert!(table.ends_with("\n7 smaller queues are not listed.\n"), "{table}");
    }

    #[test]
    fn only_empty_sessions_are_no_list() {
        let list = QueueList { queues: vec![queue("$client/b", "client", 0)], total: 1, empty: 1 };
        assert_eq!(list.table(80), "No queue holds messages.\n");
    }

    #[test]
    fn a_session_whose_label_means_another_queue_keeps_its_prefix() {
        let others = [queue("jobs", "queue", 1), queue("$bridge/dc/a", "link", 1)];
        let shown = |id| shown_name(&queue(&format!("$client/{id}"), "client", 1), &others);
        assert_eq!(["$queue/jobs", "dc", "pump"].map(shown), ["$client/$queue/jobs", "$client/dc", "pump"]);
    }

    #[test]
    fn a_bridge_with_the_name_of_a_named_queue_keeps_its_prefix() {
        let all = [queue("dc", "queue", 1), queue("$bridge/dc", "link", 1), queue("$bridge/up", "link", 1)];
        assert_eq!(all.each_ref().map(|queue| shown_name(queue, &all)), ["dc", "$bridge/dc", "up"]);
    }
}
