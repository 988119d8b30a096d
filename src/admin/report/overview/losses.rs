//! Dropped messages as problems, and the one sentence on whether anything is lost.

use tidegate_model::link::ledger::DropCause;
use tidegate_model::refusals::text::grouped;
use tidegate_model::text::{counted, name, span, topic};

use super::trend::DROPS_MILLIS;
use super::{Overview, Problem, Severity, Watch, refused, sum_of};
use crate::report::ledger::BridgeStatus;
use crate::report::status::Status;

/// Causes that `traffic.dropped` counts as a full queue too.
const NO_ROOM: [DropCause; 4] =
    [DropCause::QueueFull, DropCause::DiskFull, DropCause::MemoryFull, DropCause::Qos0DiskFull];
/// Problems that report a loss which no ledger counts.
const LOSSES: [&str; 4] =
    ["store_set_aside", "store_damaged", "session_stalled", "retained_deletions_missed"];

/// Why messages were dropped, and the key of the configuration that changes it.
fn explain(cause: DropCause) -> (&'static str, &'static str) {
    const KEEP: &str =
        "To queue them, set keep_qos0 = true in the [[bridge.out]] rule, with qos = 1, and reload.";
    match cause {
        DropCause::Qos0Offline => ("They were not queued (QoS 0), and the bridge was offline", KEEP),
        DropCause::Qos0Congested => ("They were not queued (QoS 0), and the uplink was too slow", KEEP),
        DropCause::Qos0Refused => (
            "They have QoS 0, and are too large for the central broker or make it close the connection",
            "Check its ACL and its size limit. With keep_qos0 = true such messages become dead letters.",
        ),
        DropCause::Qos0DiskFull => {
            ("The disk is too full for keep_qos0 messages", "Raise store.disk_max, or use a larger disk.")
        }
        DropCause::QueueFull => (
            "Its queue is full",
            "Raise messages_max and bytes_max of the queue, or set overflow = \"reject\".",
        ),
        DropCause::DiskFull => (
            "Their share of the disk is full",
            "Raise store.disk_max or the topic's disk_part, or set overflow = \"reject\".",
        ),
        DropCause::MemoryFull => (
            "They are kept in memory only, and the memory for queues is full",
            "To store them, change durability = \"memory\" in their [[topic_rule]].",
        ),
        DropCause::NoRule => (
            "They were not stored, and their [[bridge.out]] rule was removed",
            "QoS 0 messages without keep_qos0, and those of \"memory\" topics, are not kept for a removed rule.",
        ),
        DropCause::Refused => (
            "The central broker rejected them, and they have no dead-letter queue",
            "Only stored messages become dead letters: check dead_letter and the topic's durability.",
        ),
        DropCause::Denied => ("The ACL does not let the bridge read them", "Check access.acl_file."),
    }
}

/// One problem for each cause for which the bridge has dropped a message in the last hour.
pub(crate) fn problems(bridge: &BridgeStatus, status: &Status, watch: &Watch) -> Vec<Problem> {
    let one = |cause: DropCause| {
        let drops = watch.trends.of(bridge)?.drops(cause.code())?;
        let ago = Some(status.uptime_ms.saturating_sub(drops.last)).filter(|ago| *ago < DROPS_MILLIS)?;
        let (count, (why, hint)) = (bridge.ledger.dropped_for(&[cause]), explain(cause));
        let last = bridge.dropped_topics.get(cause.code());
        let on = last.map_or_else(String::new, |last| format!(" on {}", topic(last)));
        let is_qos0 = cause.code().starts_with("qos0");
        Some(Problem {
            code: if is_qos0 { "qos0_dropped" } else { "dropping" }.to_owned(),
            severity: if is_qos0 { Severity::Warn } else { Severity::Bad },
            since: status.started_wall + drops.first,
            subject: name(&bridge.name).into(),
            count,
            text: format!(
                "The bridge {} has dropped {}. {why}. The last one was{on}, {} ago.",
                name(&bridge.name),
                counted(count, "message", "messages"),
                span(ago / 1000)
            ),
            hint: hint.to_owned(),
            action: None,
        })
    };
    DropCause::ALL.into_iter().filter_map(one).collect()
}

/// Messages that full queues of sessions and named queues have dropped.
pub(crate) fn local_drops(status: &Status) -> u64 {
    let all = ["queue_full_oldest", "queue_full_newest"]
        .iter()
        .filter_map(|cause| status.traffic.dropped.get(*cause));
    all.sum::<u64>().saturating_sub(sum_of(status, |ledger| ledger.dropped_for(&NO_ROOM)))
}

/// See [`Flow::dropped`](super::Flow::dropped).
pub(crate) fn dropped(status: &Status) -> u64 {
    local_drops(status) + sum_of(status, |ledger| ledger.dropped.values().sum())
}

/// Since the start every message was delivered or still waits.
pub(crate) fn is_flawless(overview: &Overview, status: &Status) -> bool {
    let mut dropped = status.traffic.dropped.iter().filter(|(cause, _)| *cause != "came_back");
    let mut not_taken_in =
        status.links.iter().filter_map(|link| link.progress.counters.get("inbound_refused"));
    undelivered(overview, status).is_empty()
        && !has_other_loss(overview)
        && !overview.health.problems.iter().any(|problem| refused::is_rejection(&problem.code))
        && dropped.all(|(_, count)| *count == 0)
        && not_taken_in.all(|count| *count == 0)
}

/// Whether anything is lost. Empty if a problem reports more than the ledgers can.
pub(crate) fn sentence(overview: &Overview, status: &Status) -> String {
    let undelivered = undelivered(overview, status);
    if !undelivered.is_empty() {
        return format!("Since the start: {}.", undelivered.join(", "));
    }
    // Nothing confirms a message that was sent with QoS 0.
    if is_flawless(overview, status) && sum_of(status, |ledger| ledger.sent_qos0) == 0 {
        return "Nothing is lost.".to_owned();
    }
    let says_nothing = status.bridges.is_empty() || has_other_loss(overview);
    if says_nothing { String::new() } else { "No bridge has dropped a message.".to_owned() }
}

fn undelivered(overview: &Overview, status: &Status) -> Vec<String> {
    let terms = [
        (overview.flow.dropped, "dropped"),
        (sum_of(status, |ledger| ledger.expired), "expired"),
        (sum_of(status, |ledger| ledger.dead_letters), "dead-lettered by bridges"),
        (sum_of(status, |ledger| ledger.purged), "purged"),
        (sum_of(status, |ledger| ledger.no_subscribers), "had no subscriber at the central broker"),
        (status.traffic.unmatched, "matched no bridge and no subscriber"),
    ];
    let terms = terms.into_iter().filter(|(count, _)| *count > 0);
    terms.map(|(count, what)| format!("{} {what}", grouped(count))).collect()
}

fn has_other_loss(overview: &Overview) -> bool {
    let mut problems = overview.health.problems.iter();
    overview.flow.lost != Some(0) || problems.any(|problem| LOSSES.contains(&problem.code.as_str()))
}
