//! Logs the messages that did not reach their consumer. The counters end with the process, so the counts of
//! these lines add up to them: what is left is logged at a stop, and when a bridge is removed.
//!
//! A log wears the card, so each cause gets at most one line in [`PAUSE`], for each bridge and for the local
//! queues together. Bound: one entry for each such line.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_admin::report::overview::local_drops;
use tidegate_broker::UndeliveredCounts;
use tidegate_model::status::{Status, UndeliveredCause};
use tidegate_model::text::messages;
use tidegate_model::{DropCause, Mono};
use tracing::{info, warn};

const PAUSE: Duration = Duration::from_secs(3600);

/// Which losses are to be logged.
#[derive(Clone, Copy, Debug)]
pub(super) enum LossesDue {
    /// Those whose pause is over at this time.
    At(Mono),
    /// All, since there is no later occasion.
    All,
}

/// What has been logged so far.
#[derive(Debug, Default)]
pub(super) struct UndeliveredLog {
    undelivered: [Logged; UndeliveredCause::ALL.len()],
    dropped_locally: Logged,
    dead_letters: Logged,
    bridges: BTreeMap<String, BridgeLosses>,
}

#[derive(Debug, Default)]
struct BridgeLosses {
    expired: Logged,
    dropped: [Logged; DropCause::ALL.len()],
    no_subscribers: Logged,
}

/// One counter, and how much of it has been logged.
#[derive(Debug, Default)]
struct Logged {
    total: u64,
    unlogged: u64,
    silent_until: Mono,
}

impl UndeliveredLog {
    /// Writes the lines that are due. The status needs only its traffic and its bridges.
    pub(super) fn write(&mut self, status: &Status, undelivered: &UndeliveredCounts, due: LossesDue) {
        self.write_local(status, undelivered, due);

        for bridge in &status.bridges {
            let losses = self.bridges.entry(bridge.name.clone()).or_default();
            losses.expired.record(bridge.ledger.expired);
            losses.no_subscribers.record(bridge.ledger.no_subscribers);
            for (cause, logged) in DropCause::ALL.into_iter().zip(&mut losses.dropped) {
                logged.record(bridge.ledger.dropped_for(&[cause]));
            }
        }
        let exists = |name: &str| status.bridges.iter().any(|bridge| bridge.name == name);
        for (name, losses) in &mut self.bridges {
            losses.write(name, if exists(name) { due } else { LossesDue::All });
        }
        self.bridges.retain(|name, _| exists(name));
    }

    fn write_local(&mut self, status: &Status, undelivered: &UndeliveredCounts, due: LossesDue) {
        for (cause, logged) in UndeliveredCause::ALL.into_iter().zip(&mut self.undelivered) {
            logged.record(undelivered.count(cause));
            if let Some(count) = logged.take(due) {
                warn!(
                    cause = cause.code(),
                    count,
                    queue = undelivered.last_queue(cause),
                    "{} {} (logged once an hour, with the last queue)",
                    messages(count),
                    cause.fate()
                );
            }
        }

        self.dropped_locally.record(local_drops(status));
        if let Some(count) = self.dropped_locally.take(due) {
            warn!(
                cause = DropCause::QueueFull.code(),
                count,
                "{} dropped at the limits of local queues (logged once an hour)",
                messages(count)
            );
        }

        let (dead_letters, queue) = undelivered.dead_letters();
        self.dead_letters.record(dead_letters);
        if let Some(count) = self.dead_letters.take(due) {
            warn!(
                cause = "dead_letter",
                count,
                queue,
                "{} failed at their consumer and became dead letters (logged once an hour, with the last queue)",
                messages(count)
            );
        }
    }
}

impl BridgeLosses {
    fn write(&mut self, bridge: &str, due: LossesDue) {
        if let Some(count) = self.expired.take(due) {
            warn!(
                bridge,
                cause = UndeliveredCause::Expired.code(),
                count,
                "{} expired while queued for bridge {bridge} (logged once an hour)",
                messages(count)
            );
        }
        for (cause, logged) in DropCause::ALL.into_iter().zip(&mut self.dropped) {
            if let Some(count) = logged.take(due) {
                warn!(
                    bridge,
                    cause = cause.code(),
                    count,
                    "{} dropped by bridge {bridge} (logged once an hour for each cause)",
                    messages(count)
                );
            }
        }
        // Log messages without a subscriber only as info, since the central broker's own rules may have consumed
        // them.
        if let Some(count) = self.no_subscribers.take(due) {
            info!(
                bridge,
                cause = "no_subscribers",
                count,
                "{} of bridge {bridge} had no subscriber at the central broker (logged once an hour)",
                messages(count)
            );
        }
    }
}

impl Logged {
    /// Takes the counter's present value. It falls if a bridge was removed and added again.
    fn record(&mut self, total: u64) {
        self.unlogged += total.saturating_sub(self.total);
        self.total = total;
    }

    /// The messages since the last line, if a line is due.
    fn take(&mut self, due: LossesDue) -> Option<u64> {
        match due {
            _ if self.unlogged == 0 => return None,
            LossesDue::At(now) if now < self.silent_until => return None,
            LossesDue::At(now) => self.silent_until = now + PAUSE,
            LossesDue::All => {}
        }
        Some(std::mem::take(&mut self.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_within_the_hour_after_a_line_are_told_when_it_is_over_or_at_a_stop() {
        let mut logged = Logged::default();
        let lines = [(0, 0), (3, 1), (5, 60), (7, 61), (9, 62)].map(|(total, minute)| {
            logged.record(total);
            logged.take(LossesDue::At(Mono(0) + Duration::from_secs(60 * minute)))
        });
        assert_eq!(lines, [None, Some(3), None, Some(4), None]);
        assert_eq!([logged.take(LossesDue::All), logged.take(LossesDue::All)], [Some(2), None]);
    }
}
