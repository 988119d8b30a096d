//! The state of all gateways, from the retained topics that their bridges publish. Pure.
//!
//! These topics are untrusted, so texts are truncated and escaped, and numbers are only displayed.
//!
//! Bounds: [`GATEWAYS_MAX`] gateways, each with one report.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_bridge::io::diagnose::TEST_PAYLOAD;
use tidegate_bridge::presence::REPORT_BYTES_MAX;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::OVERDUE_NAMED_MAX;
use tidegate_model::{SharedSort, natural_order};

use super::report::{DEGRADED, HealthReport, LEDGERS_MAX, PROBLEM_BYTES_MAX, PROBLEMS_MAX};
use crate::report::overview::problems::RELOAD_FAILED;

/// Gateways that are remembered; those beyond are counted.
pub(crate) const GATEWAYS_MAX: usize = 10_000;
/// Bytes of a gateway's name.
const NAME_BYTES_MAX: usize = 128;
/// Bytes of a version.
const VERSION_BYTES_MAX: usize = 24;
/// The most counters of one ledger.
const LEDGER_COUNTERS_MAX: usize = 32;

/// The state of a gateway, ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayState {
    /// The gateway's bridge is offline.
    Away,
    /// The gateway is online and needs attention.
    Degraded,
    /// The central broker does not know whether the gateway is online.
    Unknown,
    /// The gateway is online and healthy.
    Ready,
}

impl GatewayState {
    /// The name used in JSON and tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Away => "away",
            Self::Degraded => DEGRADED,
            Self::Unknown => "unknown",
            Self::Ready => "ready",
        }
    }
}

/// The state of one gateway.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GatewayEntry {
    /// The value of the gateway's `online` topic. `None`: unknown.
    online: Option<bool>,
    /// When `online` was seen to change, in seconds since 1970.
    changed: Option<u64>,
    /// The gateway's last report.
    pub report: Option<HealthReport>,
}

impl GatewayEntry {
    /// Combines `online` and the report.
    pub fn state(&self) -> GatewayState {
        match (self.online, &self.report) {
            (Some(false), _) => GatewayState::Away,
            (None, _) => GatewayState::Unknown,
            (Some(true), Some(report)) if report.state == DEGRADED => GatewayState::Degraded,
            (Some(true), _) => GatewayState::Ready,
        }
    }

    /// Whether an operator has to act. A gateway whose reload has failed is ready, but may not start again.
    pub(crate) fn needs_attention(&self) -> bool {
        self.state() != GatewayState::Ready
            || self.report.as_ref().is_some_and(|report| report.has(RELOAD_FAILED))
    }

    /// When the gateway entered its state, in seconds since 1970. If it went offline unobserved, this is the
    /// time of its last report.
    pub fn since(&self) -> Option<u64> {
        match self.state() {
            GatewayState::Away => self.changed.or_else(|| Some(self.report.as_ref()?.at)),
            _ => self.report.as_ref().map(|report| report.since),
        }
        .filter(|at| *at > 0)
    }

    /// A lower bound for the seconds that the gateway has been offline: it may have disconnected just before
    /// its next report was due. `None` unless it is offline.
    pub fn offline_secs_at_least(&self, now: u64) -> Option<u64> {
        if self.state() != GatewayState::Away {
            return None;
        }
        let due = || self.report.as_ref().map(|report| report.at.saturating_add(report.every_s));
        Some(self.changed.or_else(due).map_or(0, |at| now.saturating_sub(at)))
    }
}

/// All gateways by name.
#[derive(Clone, Debug, Default)]
pub struct FleetTable {
    gateways: BTreeMap<Box<str>, GatewayEntry>,
    left_out: u64,
}

impl FleetTable {
    /// Applies a message on `GATEWAY/online` or `GATEWAY/health`. `now` is in seconds since 1970.
    pub fn receive(&mut self, topic: &str, payload: &[u8], now: u64) {
        // Ignore the test messages that `tidegate bridge test` publishes to these topics.
        if payload == TEST_PAYLOAD {
            return;
        }
        let Some((name, last_level)) = topic.rsplit_once('/') else { return };
        let name = plain(name, NAME_BYTES_MAX);
        if !self.gateways.contains_key(&name) && self.gateways.len() >= GATEWAYS_MAX {
            self.left_out += 1;
            return;
        }
        let gateway = self.gateways.entry(name.clone()).or_default();
        match last_level {
            "online" => gateway.receive_online(payload, now),
            "health" => gateway.report = read(payload),
            _ => {}
        }
        if *gateway == GatewayEntry::default() {
            self.gateways.remove(&name);
        }
    }

    /// All gateways, the worst state first, and within a state the one that entered it earliest.
    pub fn worst_first(&self) -> Vec<(&str, &GatewayEntry)> {
        let mut all: Vec<_> = self.gateways.iter().map(|(name, gateway)| (&**name, gateway)).collect();
        let rank = |gateway: &GatewayEntry| {
            (gateway.state(), !gateway.needs_attention(), gateway.since().unwrap_or(u64::MAX))
        };
        all.shared_sort_by(|a, b| rank(a.1).cmp(&rank(b.1)).then_with(|| natural_order(a.0, b.0)));
        all
    }

    /// Whether no gateway is known.
    pub fn is_empty(&self) -> bool {
        self.gateways.is_empty()
    }

    /// Messages ignored because the table was full.
    pub fn left_out(&self) -> u64 {
        self.left_out
    }
}

impl GatewayEntry {
    fn receive_online(&mut self, payload: &[u8], now: u64) {
        let online = match payload {
            b"1" => Some(true),
            b"0" => Some(false),
            _ => None,
        };
        // Record the time of a change, but not for the first value: that is the retained one, of unknown age.
        if self.online.is_some() && self.online != online {
            self.changed = Some(now);
        }
        self.online = online;
        if online.is_none() {
            self.changed = None;
        }
    }
}

/// Parses a report, and truncates and sanitizes its texts. `None`: the payload is too long or malformed.
fn read(payload: &[u8]) -> Option<HealthReport> {
    // Reject oversized payloads, and JSON arrays, which serde would accept for a struct.
    if payload.len() > REPORT_BYTES_MAX || !payload.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let mut report: HealthReport = serde_json::from_slice(payload).ok()?;
    report.problems.truncate(PROBLEMS_MAX);
    for problem in &mut report.problems {
        *problem = plain(problem, PROBLEM_BYTES_MAX).into_string();
    }
    report.problems.shrink_to_fit();
    let shown = |name: &str| plain(name, PROBLEM_BYTES_MAX).into_string();
    report.denied_and_queued = report.denied_and_queued.as_deref().map(shown);
    report.overdue_names = report
        .overdue_names
        .iter()
        .take(OVERDUE_NAMED_MAX)
        .map(|name| plain(name, NAME_BYTES_MAX).into_string())
        .collect();
    let ledgers = report.bridges.iter().take(LEDGERS_MAX + 1).map(|(bridge, counters)| {
        (
            shown(bridge),
            counters.iter().take(LEDGER_COUNTERS_MAX).map(|(term, count)| (shown(term), *count)).collect(),
        )
    });
    report.bridges = ledgers.collect();
    let data = report.data_kb.iter().take(LEDGERS_MAX + 1).map(|(bridge, data)| (shown(bridge), *data));
    report.data_kb = data.collect();
    report.version = plain(&report.version, VERSION_BYTES_MAX).into_string();
    report.state = if report.state == DEGRADED { DEGRADED } else { "ready" }.to_owned();
    Some(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(at: u64, state: &str) -> Vec<u8> {
        HealthReport { at, since: at, every_s: 900, state: state.into(), ..HealthReport::default() }.to_json()
    }

    #[test]
    fn the_worst_come_first_and_of_those_the_ones_that_are_so_for_longest() {
        let mut table = FleetTable::default();
        for (name, online, at, state) in
            [("a", "1", 5, "ready"), ("b", "1", 9, DEGRADED), ("c", "0", 8, "ready"), ("d", "0", 7, DEGRADED)]
        {
            table.receive(&format!("{name}/online"), online.as_bytes(), 10);
            table.receive(&format!("{name}/health"), &report(at, state), 10);
        }
        let order: Vec<_> =
            table.worst_first().iter().map(|(name, gateway)| (*name, gateway.state())).collect();
        use GatewayState::{Away, Degraded, Ready};
        assert_eq!(order, [("d", Away), ("c", Away), ("b", Degraded), ("a", Ready)]);
    }

    #[test]
    fn a_gateway_is_away_in_any_case_since_its_next_report_was_due_or_since_its_end_was_heard() {
        let mut table = FleetTable::default();
        table.receive("g/health", &report(1000, "ready"), 1000);
        table.receive("g/online", b"0", 5000);
        let away = |table: &FleetTable, now| table.worst_first()[0].1.offline_secs_at_least(now);
        assert_eq!((away(&table, 1100), away(&table, 2000)), (Some(0), Some(100)));
        table.receive("g/online", b"1", 6000);
        assert_eq!(away(&table, 6000), None);
        table.receive("g/online", b"0", 7000);
        assert_eq!(away(&table, 7010), Some(10));
        assert_eq!(table.worst_first()[0].1.since(), Some(7000));
    }

    #[test]
    fn a_gateway_whose_topics_are_emptied_is_forgotten() {
        let mut table = FleetTable::default();
        table.receive("g/online", b"1", 0);
        table.receive("g/health", &report(1, "ready"), 0);
        table.receive("g/online", b"", 0);
        assert_eq!(table.worst_first()[0].1.state(), GatewayState::Unknown);
        table.receive("g/health", b"", 0);
        assert!(table.is_empty());
    }

    #[test]
    fn hostile_values_stay_short_texts_and_take_bounded_room() {
        let mut table = FleetTable::default();
        let problems: Vec<_> = (30..50).map(|count| "x\n".repeat(count)).collect();
        let evil = serde_json::json!({
            "version": "\u{1b}[2J".repeat(40), "state": "<b>", "problems": problems,
            "at": u64::MAX, "every_s": u64::MAX, "in": -1e300, "unknown": {"a": [1]},
        });
        table.receive("\u{1b}[31mevil/health", evil.to_string().as_bytes(), 0);
        let all = table.worst_first();
        let name = all[0].0;
        let report = all[0].1.report.as_ref().unwrap();
        assert_eq!(name, "?[31mevil");
        assert!(!report.version.contains('\u{1b}') && report.version.len() <= VERSION_BYTES_MAX);
        assert_eq!((report.problems.len(), &*report.state), (PROBLEMS_MAX, "ready"));
        for bad in [&b"\xff"[..], b"{", b"[]", &[b' '; REPORT_BYTES_MAX + 1]] {
            table.receive("\u{1b}[31mevil/health", bad, 0);
            assert!(table.is_empty());
        }
        for n in 0..GATEWAYS_MAX + 5 {
            table.receive(&format!("{n}/online"), b"1", 0);
        }
        assert_eq!((table.gateways.len(), table.left_out()), (GATEWAYS_MAX, 5));
    }
}
