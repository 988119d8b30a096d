//! Logs the end of each outage of a bridge, and then that its backlog has left. The bridge itself logs when an
//! outage begins, but knows neither its queues nor the time before a restart.
//!
//! A log wears the card, so a flapping uplink gets [`BURST`] outages logged at once, and then one in each
//! [`PAUSE`], with the number of those in between. Bound: one entry for each configured connection.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_admin::report::overview::LastOutage;
use tidegate_model::Mono;
use tidegate_model::rejections::text::grouped;
use tidegate_model::status::{BridgeStatus, LedgerCounts, LinkSnapshot, Status};
use tidegate_model::text::{counted, messages, span};
use tracing::info;

/// The outages of one connection that are logged without a pause.
const BURST: u32 = 5;
/// The time in which a connection earns the lines of one more outage.
const PAUSE: Duration = Duration::from_secs(600);

/// What has been logged so far, by link name.
#[derive(Debug, Default)]
pub(super) struct OutageLog(BTreeMap<String, LoggedOutages>);

#[derive(Debug, Default)]
struct LoggedOutages {
    /// The number of outages whose end has been logged, singly or as a count.
    outages: u64,
    /// When the connection has its whole burst again.
    rested_at: Mono,
    /// Whether the log owes the line that the backlog has left.
    awaits_drain: bool,
    /// The bridge's messages that had left unforwarded when the link was last connected without a backlog.
    unforwarded: Unforwarded,
}

/// The counters of a ledger by which a message leaves without reaching the central broker.
#[derive(Clone, Copy, Debug, Default)]
struct Unforwarded([u64; 5]);

impl OutageLog {
    /// Writes the lines that are due. `last_outage` tells the latest outage of a link that is over.
    pub(super) fn write(
        &mut self,
        status: &Status,
        last_outage: impl Fn(&LinkSnapshot) -> Option<LastOutage>,
        now: Mono,
    ) {
        self.0.retain(|name, _| status.links.iter().any(|link| link.name == *name));
        for link in &status.links {
            let Some(bridge) = status.bridges.iter().find(|bridge| bridge.name == link.bridge()) else {
                continue;
            };
            let logged =
                self.0.entry(link.name.clone()).or_insert_with(|| LoggedOutages::at_start(link, bridge));
            let Some(since) = link.connected_since else { continue };

            let connected_ms = status.now().saturating_sub(since);
            let ended = last_outage(link).and_then(|outage| logged.outage_ended(link, outage, now));
            let drained = logged.backlog_left(link, &bridge.ledger, connected_ms);
            for line in ended.into_iter().chain(drained) {
                info!(bridge = link.name.as_str(), "bridge {} {line}", link.name);
            }
        }
    }
}

impl LoggedOutages {
    /// A backlog from before the start is followed like that of an outage.
    fn at_start(link: &LinkSnapshot, bridge: &BridgeStatus) -> Self {
        Self { awaits_drain: bridge.had_backlog_at_start() || link.backlog() > 0, ..Self::default() }
    }

    /// The line for the connection that has ended `outage`, if it is due.
    fn outage_ended(&mut self, link: &LinkSnapshot, outage: LastOutage, now: Mono) -> Option<String> {
        let has_earned_line = self.rested_at <= now + PAUSE * (BURST - 1);
        if outage.number <= self.outages || !has_earned_line {
            return None;
        }
        let unlogged = outage.number - self.outages - 1;
        self.outages = outage.number;
        self.rested_at = self.rested_at.max(now) + PAUSE;
        self.awaits_drain = true;

        let at_least = if outage.is_lower_bound { "at least " } else { "" };
        let length = span(outage.millis / 1000);
        let mut line = match link.home_away_since {
            Some(_) => format!("uses a standby after {at_least}{length} without a connection; "),
            None => format!("is connected after an outage of {at_least}{length}; "),
        };
        line += &format!("{} queued", messages(link.queue_messages));
        if link.acked_since_login > 0 {
            line += &format!(", {} forwarded since", grouped(link.acked_since_login));
        }
        if unlogged > 0 {
            line +=
                &format!(" ({} not logged)", counted(unlogged, "earlier outage was", "earlier outages were"));
        }
        Some(line)
    }

    /// The line that the backlog has left, if it is due. New messages may keep the queue from ever being empty,
    /// so it is enough that all are younger than the connection.
    fn backlog_left(
        &mut self,
        link: &LinkSnapshot,
        ledger: &LedgerCounts,
        connected_ms: u64,
    ) -> Option<String> {
        let has_left = link.backlog() == 0 || link.queue_oldest_ms.is_some_and(|age| age < connected_ms);
        if !has_left {
            return None;
        }
        let unforwarded = Unforwarded::of(ledger);
        let before = std::mem::replace(&mut self.unforwarded, unforwarded);
        if !std::mem::take(&mut self.awaits_drain) {
            return None;
        }

        let forwarded = messages(link.acked_since_login);
        match unforwarded.since(before) {
            Some(others) => Some(format!(
                "has no backlog any more: {forwarded} forwarded on this connection; {others} in all"
            )),
            None if link.acked_since_login > 0 => {
                Some(format!("has forwarded its backlog: {forwarded} on this connection"))
            }
            None => None,
        }
    }
}

impl Unforwarded {
    const FATES: [&'static str; 5] =
        ["dropped", "expired", "moved to dead letters", "purged", "moved to other queues"];

    fn of(ledger: &LedgerCounts) -> Self {
        Self([
            ledger.dropped.values().sum(),
            ledger.expired,
            ledger.dead_letters,
            ledger.purged,
            ledger.moved_out,
        ])
    }

    /// Such as `3 dropped, 2 expired`. `None`: no counter has grown.
    fn since(self, before: Self) -> Option<String> {
        let grown = self.0.into_iter().zip(before.0).map(|(now, before)| now.saturating_sub(before));
        let fates = grown.zip(Self::FATES).filter(|(count, _)| *count > 0);
        let fates: Vec<String> = fates.map(|(count, fate)| format!("{} {fate}", grouped(count))).collect();
        (!fates.is_empty()).then(|| fates.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(queued: u64, oldest_ms: Option<u64>, forwarded: u64) -> LinkSnapshot {
        LinkSnapshot {
            queue_messages: queued,
            queue_oldest_ms: oldest_ms,
            acked_since_login: forwarded,
            ..LinkSnapshot::default()
        }
    }

    fn outage(number: u64) -> LastOutage {
        LastOutage { number, millis: 5000, is_lower_bound: false }
    }

    #[test]
    fn a_day_of_flapping_makes_few_lines_that_count_each_outage() {
        let mut logged = LoggedOutages::default();
        let mut lines = Vec::new();
        for number in 1..=8640 {
            let now = Mono(0) + Duration::from_secs(10 * number);
            lines.extend(logged.outage_ended(&link(0, None, 0), outage(number), now));
        }
        assert_eq!(lines.len(), 148);
        assert!(lines[147].ends_with("(59 earlier outages were not logged)"), "{}", lines[147]);

        let much_later = Mono(0) + Duration::from_secs(90_000);
        assert!(logged.outage_ended(&link(0, None, 0), outage(8640), much_later).is_some(), "the last one");
    }

    #[test]
    fn a_backlog_has_left_when_all_queued_messages_are_younger_than_the_connection() {
        let mut logged = LoggedOutages { awaits_drain: true, ..LoggedOutages::default() };
        let mut line = |link: LinkSnapshot| logged.backlog_left(&link, &LedgerCounts::default(), 2000);
        assert_eq!(line(link(50, Some(9000), 20)), None);
        assert_eq!(line(link(40, None, 30)), None, "the age is not known");
        let forwarded = "has forwarded its backlog: 70 messages on this connection";
        assert_eq!(line(link(3, Some(100), 70)).as_deref(), Some(forwarded));
        assert_eq!(line(link(0, None, 73)), None);
    }

    #[test]
    fn a_backlog_that_has_expired_is_not_called_forwarded() {
        let mut logged = LoggedOutages::default();
        let before = LedgerCounts { purged: 9, ..LedgerCounts::default() };
        assert_eq!(logged.backlog_left(&link(0, None, 0), &before, 2000), None);
        logged.outage_ended(&link(0, None, 0), outage(1), Mono(0));
        let line =
            logged.backlog_left(&link(0, None, 1), &LedgerCounts { expired: 5, ..before }, 2000).unwrap();
        assert_eq!(line, "has no backlog any more: 1 message forwarded on this connection; 5 expired in all");
    }
}
