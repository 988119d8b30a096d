//! The figures of the screen, in words. What is 0 and rare is left out.

use tidegate_admin::Overview;
use tidegate_admin::report::overview::{ClientsView, QueueKind, QueueView, losses_in_words};
use tidegate_admin::report::table::bytes;
use tidegate_admin::report::unpack;
use tidegate_model::SharedSort;
use tidegate_model::delivery_report::TOPIC_LEVELS;
use tidegate_model::rejections::text::{grouped, plain};
use tidegate_model::status::{BacklogSnapshot, DeliveryReportStatus, UnpackStatus};
use tidegate_model::text::table::cut_middle;
use tidegate_model::text::{counted, messages, span};

use super::bridges;
use crate::remote::queue::list::{consumers_in_words, shown_name};

/// A longer name is shortened in its middle.
const NAME_COLUMNS_MAX: usize = 36;
const DAY_MILLIS: u64 = 86_400_000;

/// The figures on one subject.
#[derive(Debug)]
pub(super) struct FigureBlock {
    pub label: &'static str,
    /// The first one stands beside the label.
    pub lines: Vec<String>,
    /// Further figures for `--all`, each with its own label.
    pub details: Vec<(&'static str, String)>,
    /// Whether the lines are shown without `--all`.
    pub is_main: bool,
}

impl FigureBlock {
    pub(super) fn new(label: &'static str, lines: Vec<String>) -> Self {
        Self { label, lines, details: Vec::new(), is_main: true }
    }

    /// Adds a detail, unless its text is empty.
    pub(super) fn detail(&mut self, label: &'static str, text: String) {
        if !text.is_empty() {
            self.details.push((label, text));
        }
    }

    /// Adds a detail of several lines.
    pub(super) fn detail_lines(&mut self, label: &'static str, lines: Vec<String>) {
        self.details.extend(std::iter::once(label).chain(std::iter::repeat("")).zip(lines));
    }
}

/// All blocks in their order. At most `named` bridges and queues are named, and the others are counted.
pub(super) fn blocks(overview: &Overview, named: usize) -> Vec<FigureBlock> {
    let mut blocks = bridges::blocks(overview, named);
    blocks.extend(overview.unpack.as_ref().map(sites));
    blocks.extend(overview.delivery_reports.as_ref().map(commands));
    blocks.extend([
        clients(overview),
        queues(overview, named),
        prepared(overview),
        losses(overview),
        disk(overview),
        memory(overview),
    ]);
    blocks.retain(|block| !block.lines.is_empty());
    blocks
}

/// A name that a peer may have chosen, safe and short.
pub(super) fn short_name(name: &str) -> String {
    cut_middle(&plain(name, 400), NAME_COLUMNS_MAX)
}

/// `3 apples, 1 pear`, of the counts that are not 0.
pub(super) fn labelled_counts<const N: usize>(labelled_counts: [(u64, &str); N]) -> String {
    let present = labelled_counts.into_iter().filter(|(count, _)| *count > 0);
    present.map(|(count, words)| format!("{} {words}", grouped(count))).collect::<Vec<_>>().join(", ")
}

/// ` (text)`, or nothing without a text.
pub(super) fn in_brackets(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(" ({text})") }
}

fn sites(unpacked: &UnpackStatus) -> FigureBlock {
    let packs = counted(unpacked.packs, "pack", "packs");
    let mut block = FigureBlock::new(
        "sites",
        vec![format!("{} known, {packs} since the start", grouped(unpacked.topics))],
    );
    block.detail_lines("unpacked", unpack::lines(unpacked));
    block
}

fn commands(reports: &DeliveryReportStatus) -> FigureBlock {
    let mut lines = vec![format!("{} open", grouped(reports.open))];
    let outcomes = TOPIC_LEVELS.map(|level| (reports.outcomes.get(level).copied().unwrap_or(0), level));
    let unpublished = [(reports.waiting, "not published yet"), (reports.lost, "lost for lack of room")];
    for counts in [labelled_counts(outcomes), labelled_counts(unpublished)] {
        if !counts.is_empty() {
            lines.push(format!("delivery reports: {counts}"));
        }
    }
    FigureBlock::new("commands", lines)
}

fn clients(overview: &Overview) -> FigureBlock {
    let clients = &overview.clients;
    let mut line = format!("{} connected", grouped(clients.connected));
    if clients.offline > 0 {
        line += &format!(", {} offline with a session", grouped(clients.offline));
    }

    let mut block = FigureBlock::new("clients", vec![line]);
    let [qos0, qos1, qos2] = clients.received;
    let by_qos = in_brackets(&labelled_counts([(qos0, "at QoS 0"), (qos1, "at QoS 1"), (qos2, "at QoS 2")]));
    let volume = |count: u64, size: u64| format!("{}, {}", messages(count), bytes(size));
    block.detail("subscriptions", grouped(clients.subscriptions));
    block.detail("retained", messages(clients.retained));
    block.detail("received", volume(qos0 + qos1 + qos2, clients.received_bytes) + &by_qos);
    block.detail("delivered", volume(clients.delivered, clients.delivered_bytes) + " to local clients");
    block.detail("rejected", rejected(clients));
    let skipped = [
        (clients.skipped_qos0, "at QoS 0 for offline or slow clients"),
        (clients.skipped_oversized, "too large for their client"),
    ];
    block.detail("not delivered", labelled_counts(skipped));
    block.detail("not retained", labelled_counts([(clients.not_retained, "for lack of room")]));
    block
}

fn rejected(clients: &ClientsView) -> String {
    let kinds = [
        (clients.rejected_logins, "login", "logins", ""),
        (clients.denied_publishes, "publish", "publishes", " (ACL)"),
        (clients.rejected_for_room, "publish", "publishes", " (no room)"),
        (clients.rejected_for_topic, "publish", "publishes", " (topic)"),
        (clients.denied_subscriptions, "subscription", "subscriptions", " (ACL)"),
        (clients.malformed, "malformed packet", "malformed packets", ""),
    ];
    let present = kinds.into_iter().filter(|(count, ..)| *count > 0);
    present.map(|(count, one, many, why)| counted(count, one, many) + why).collect::<Vec<_>>().join(", ")
}

fn prepared(overview: &Overview) -> FigureBlock {
    let line = overview.prepared.oldest.first().map(|oldest| {
        let count = counted(overview.prepared.total, "transaction", "transactions");
        format!("{count}, the oldest for {}", span(overview.now.saturating_sub(oldest.since) / 1000))
    });
    FigureBlock::new("prepared", Vec::from_iter(line))
}

/// The local queues that hold messages: the headline's, and then the longest.
fn queues(overview: &Overview, named: usize) -> FigureBlock {
    let queued = &overview.queued;
    let all = queued.local();
    if all.queues == 0 {
        return FigureBlock::new("queues", vec!["nothing is queued for local clients".to_owned()]);
    }

    let mut shown: Vec<&QueueView> = queued.largest.iter().collect();
    let reported = overview.health.problems.iter().find(|problem| problem.in_headline);
    shown.shared_sort_by_key(|queue| reported.is_none_or(|problem| problem.subject != queue.label()));
    shown.truncate(named);

    let mut lines: Vec<String> = shown.iter().map(|queue| queue_line(queue, &queued.largest)).collect();
    let others = all.queues.saturating_sub(shown.len() as u64);
    if others > 0 {
        let rest = all.messages.saturating_sub(shown.iter().map(|queue| queue.messages).sum());
        lines.push(format!(
            "and {} queued in {}",
            grouped(rest),
            counted(others, "more queue", "more queues")
        ));
    }

    let mut block = FigureBlock::new("queues", lines);
    if all.queues > 1 {
        block.detail(
            "local total",
            format!("{} without bridges; a message counts in each of its queues", grouped(all.messages)),
        );
        block.detail(
            "by kind",
            labelled_counts(queued.local_kinds().map(|(words, sum)| (sum.messages, words))),
        );
    }
    block
}

fn queue_line(queue: &QueueView, all: &[QueueView]) -> String {
    let kind = match queue.queue_kind() {
        QueueKind::Named => "",
        QueueKind::DeadLetters if queue.label() == tidegate_model::limits::DEAD_LETTERS => "",
        _ => queue.kind_name(),
    };
    let in_flight = queue.activity.map_or(0, |activity| activity.in_flight);
    let mut line = format!(
        "{}{}: {} queued{}",
        short_name(&shown_name(queue, all)),
        in_brackets(kind),
        grouped(queue.messages),
        in_brackets(&labelled_counts([(in_flight, "of them in flight")])),
    );
    // Omit "no consumer" for a dead-letter queue, where that is normal: its messages wait for an operator.
    let is_unread_dead = queue.queue_kind() == QueueKind::DeadLetters && queue.consumers == 0;
    if !is_unread_dead && let Some(consumers) = consumers_in_words(queue) {
        line += &format!(", {consumers}");
    }
    line
}

fn losses(overview: &Overview) -> FigureBlock {
    let losses = &overview.losses;
    let line = (!losses.is_empty()).then(|| format!("since the start: {}", losses_in_words(losses)));
    FigureBlock::new("losses", Vec::from_iter(line))
}

fn disk(overview: &Overview) -> FigureBlock {
    let disk = &overview.disk;
    let room = disk.room_bytes.map(|room| format!("{} free for messages", bytes(room)));
    let full = disk.shown_full_in_s().map(|seconds| format!("full in {}", span(seconds)));
    let has_run_a_day = overview.now.saturating_sub(overview.gateway.started) >= DAY_MILLIS;
    let mark = if has_run_a_day { "" } else { " (extrapolated)" };
    let written = disk.written_per_day_bytes.map(|written| format!("{} written a day{mark}", bytes(written)));
    let parts: Vec<String> = room.into_iter().chain(full).chain(written).collect();
    let line = if parts.is_empty() { "its free space is not known yet".to_owned() } else { parts.join(", ") };

    let mut block = FigureBlock::new("disk", vec![line]);
    block.detail("store", format!("{} on disk", bytes(disk.file_bytes)));
    for backlog in &disk.backlogs {
        block.detail("backlog file", backlog_file(backlog));
    }
    block.detail("written", format!("{} since the start", bytes(overview.process.written_bytes)));
    block
}

fn backlog_file(backlog: &BacklogSnapshot) -> String {
    let state = match &backlog.away {
        Some(_) => "unavailable".to_owned(),
        None if backlog.is_full() => format!("{} on disk, full", bytes(backlog.file_bytes)),
        None => format!("{} on disk", bytes(backlog.file_bytes)),
    };
    format!("{}: {state}, {}", short_name(&backlog.name), plain(&backlog.file, 400))
}

fn memory(overview: &Overview) -> FigureBlock {
    let process = &overview.process;
    let most = bytes(process.memory_max_bytes);
    let line = format!("{} of resident memory (the limits allow up to {most})", bytes(process.memory_bytes));
    FigureBlock { is_main: false, ..FigureBlock::new("process", vec![line]) }
}
