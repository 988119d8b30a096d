//! What was dropped, and the one sentence on whether anything is lost.

use tidegate_model::DropCause;
use tidegate_model::refusals::text::grouped;
use tidegate_model::status::{Status, dropped_when_full};

use super::problems::{Found, Rank};

/// Causes that `traffic.dropped` counts as a full queue too.
const NO_ROOM: [DropCause; 4] =
    [DropCause::QueueFull, DropCause::DiskFull, DropCause::MemoryFull, DropCause::Qos0DiskFull];

/// Messages that full queues of sessions and named queues have dropped.
pub(super) fn local_drops(status: &Status) -> u64 {
    let by_bridges = status.sum_of(|ledger| ledger.dropped_for(&NO_ROOM));
    dropped_when_full(&status.traffic.dropped).saturating_sub(by_bridges)
}

/// See [`Flow::dropped`](super::Flow::dropped).
pub(super) fn dropped(status: &Status) -> u64 {
    local_drops(status) + status.sum_of(|ledger| ledger.dropped.values().sum())
}

/// Messages lost to damage of the store; `None`: an unknown number.
pub(super) fn lost(status: &Status) -> Option<u64> {
    match &status.store.loss {
        Some(loss) => (loss.messages > 0 || !loss.at_least).then_some(loss.messages),
        None => status.store.set_aside.is_none().then_some(0),
    }
}

/// Since the start every message was delivered or still waits.
pub(super) fn is_flawless(status: &Status, problems: &[Found<'_>]) -> bool {
    let mut dropped = status.traffic.dropped.iter().filter(|(cause, _)| *cause != "came_back");
    let mut inbound = status.links.iter().map(|link| &link.counters.inbound_refused);
    undelivered(status).is_empty()
        && !has_other_loss(status, problems)
        && problems.iter().all(|found| found.diagnosis.rank != Rank::ClientsRejected)
        && dropped.all(|(_, count)| *count == 0)
        && inbound.all(|count| *count == 0)
}

/// Whether anything is lost. Empty if a problem reports more than the ledgers can.
pub(super) fn sentence(status: &Status, problems: &[Found<'_>]) -> String {
    let undelivered = undelivered(status);
    if !undelivered.is_empty() {
        return format!("Since the start: {}.", undelivered.join(", "));
    }
    // Nothing confirms a message that was sent with QoS 0.
    if is_flawless(status, problems) && status.sum_of(|ledger| ledger.sent_qos0) == 0 {
        return "Nothing is lost.".to_owned();
    }
    let says_nothing = status.bridges.is_empty() || has_other_loss(status, problems);
    if says_nothing { String::new() } else { "No bridge has dropped a message.".to_owned() }
}

fn undelivered(status: &Status) -> Vec<String> {
    let terms = [
        (dropped(status), "dropped"),
        (status.sum_of(|ledger| ledger.expired), "expired"),
        (status.sum_of(|ledger| ledger.dead_letters), "dead-lettered by bridges"),
        (status.sum_of(|ledger| ledger.purged), "purged"),
        (status.sum_of(|ledger| ledger.no_subscribers), "had no subscriber at the central broker"),
        (status.traffic.unmatched, "matched no bridge and no subscriber"),
    ];
    let terms = terms.into_iter().filter(|(count, _)| *count > 0);
    terms.map(|(count, what)| format!("{} {what}", grouped(count))).collect()
}

fn has_other_loss(status: &Status, problems: &[Found<'_>]) -> bool {
    lost(status) != Some(0) || problems.iter().any(Found::is_uncounted_loss)
}
