//! Builds this gateway's reports from its overview, and decides when one is due.
//!
//! A report is due at once when the state or the problems change, and otherwise after a fixed time. A backlog that
//! doubles or halves causes at most one a minute, and so does a late or returning device while others are overdue
//! anyway. The report of such a device also waits for a budget, as normal priority does.
//!
//! While the bridge is offline the report is renewed at each sample, so the first one after an outage is fresh.
//!
//! Bound: one number per hour for a day.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use heapless::Deque;
use tidegate_bridge::presence::REPORT_BYTES_MAX;
use tidegate_model::rejections::text::plain;

use super::report::{
    DEGRADED, DataKilobytes, HealthReport, LEDGERS_MAX, OTHER_BRIDGES, PROBLEM_BYTES_MAX, PROBLEMS_MAX,
    VERSION, kilobytes,
};
use crate::Overview;
use crate::report::overview::problems::shorten;
use crate::report::overview::{Problem, Severity};

const MINUTE_MILLIS: u64 = 60_000;
const HOUR_MILLIS: u64 = 3_600_000;
const HOURS_MAX: usize = 24;
const DAY_SECS: u64 = 86_400;
/// The smallest backlog whose doubling or halving makes a report due.
const WAITING_MIN: u64 = 1_000;

/// Builds the reports for one bridge. Times are milliseconds since 1970.
#[derive(Clone, Debug)]
pub struct HealthReporter {
    link: String,
    every_millis: u64,
    /// When each hour began, and how long the bridge was offline in it.
    hours: Deque<(u64, u64), HOURS_MAX>,
    /// The process's start time at the last sample. It changes when the system's date jumps.
    started: Option<u64>,
    sampled: Option<u64>,
    /// Whether the gateway is degraded, and when that last changed.
    since: Option<(bool, u64)>,
    /// The last report that was passed on, and when.
    last_sent: Option<(HealthReport, u64)>,
}

impl HealthReporter {
    /// A reporter for the bridge `link`, with at most `every` between two reports.
    pub fn new(link: String, every: Duration) -> Self {
        let every_millis = u64::try_from(every.as_millis()).unwrap_or(u64::MAX);
        Self {
            link,
            every_millis,
            hours: Deque::new(),
            started: None,
            sampled: None,
            since: None,
            last_sent: None,
        }
    }

    /// Samples the overview. Returns a report if one is due.
    pub fn sample(&mut self, overview: &Overview) -> Option<HealthReport> {
        let is_up = overview.links.iter().any(|link| link.name == self.link && link.state == "connected");
        self.follow_date(overview.gateway.started);
        self.count_offline_time(is_up, overview.now);
        let report = self.report(overview);
        // Skip a report that is not due, unless the bridge is offline: the first one after an outage must be fresh.
        if is_up && !self.is_due(&report, overview) {
            return None;
        }
        self.last_sent = Some((report.clone(), overview.now));
        Some(report)
    }

    /// Shifts all remembered times when the date jumps, so that the jump does not count as elapsed time.
    fn follow_date(&mut self, started: u64) {
        let before = self.started.replace(started).unwrap_or(started);
        let hours = self.hours.iter_mut().map(|(began, _)| began);
        let since = self.since.as_mut().map(|(_, at)| at);
        let last_sent = self.last_sent.as_mut().map(|(_, at)| at);
        let times = hours.chain(self.sampled.as_mut()).chain(since).chain(last_sent);
        for at in times {
            *at = at.saturating_add(started).saturating_sub(before);
        }
    }

    fn is_due(&self, report: &HealthReport, overview: &Overview) -> bool {
        let Some((last_sent, at)) = &self.last_sent else { return true };
        let passed = overview.now.saturating_sub(*at);
        let less = last_sent.waiting.min(report.waiting);
        let more = last_sent.waiting.max(report.waiting);
        let has_health_changed = last_sent.state != report.state
            || !last_sent.other_problems().eq(report.other_problems())
            || (last_sent.overdue == 0) != (report.overdue == 0)
            || last_sent.denied_and_queued.is_some() != report.denied_and_queued.is_some();
        let has_doubled_or_halved = more >= WAITING_MIN && more / 2 >= less;
        let have_devices_changed =
            last_sent.overdue != report.overdue || last_sent.overdue_names != report.overdue_names;
        has_health_changed
            || passed >= self.every_millis
            || (passed >= MINUTE_MILLIS && has_doubled_or_halved)
            || (passed >= MINUTE_MILLIS
                && have_devices_changed
                && self.budget_allows(report, passed, overview))
    }

    /// Whether the bridge's budget would let a message of normal priority leave that has the size of `report`, and
    /// has waited for `waited_millis`.
    fn budget_allows(&self, report: &HealthReport, waited_millis: u64, overview: &Overview) -> bool {
        let bridge_name = self.link.split_once('/').map_or(&*self.link, |(bridge, _)| bridge);
        let bridge = overview.bridges.iter().find(|bridge| bridge.name == bridge_name);
        let Some(budget) = bridge.and_then(|bridge| bridge.usage?.budget) else { return true };

        let is_normal_held = budget.held.is_some_and(|hold| !hold.only_low);
        !is_normal_held
            && budget.saved_bytes >= report.to_json().len() as u64
            && waited_millis >= budget.pack_delay_ms
    }

    fn count_offline_time(&mut self, is_up: bool, now: u64) {
        if self.hours.back().is_none_or(|(began, _)| now.saturating_sub(*began) >= HOUR_MILLIS) {
            if self.hours.is_full() {
                self.hours.pop_front();
            }
            self.hours.push_back((now, 0)).expect("there is room");
        }
        let passed = now.saturating_sub(self.sampled.replace(now).unwrap_or(now));
        if !is_up && let Some((_, offline_millis)) = self.hours.back_mut() {
            *offline_millis += passed;
        }
    }

    fn report(&mut self, overview: &Overview) -> HealthReport {
        // Leave out the outage of the reporting link: it is connected whenever the report arrives.
        let problems: Vec<_> =
            overview.health.problems.iter().filter(|one| !one.is_outage_of(&self.link)).collect();
        let is_degraded = problems.iter().any(|problem| problem.severity > Severity::Info);
        let since = match self.since {
            Some((before, since)) if before == is_degraded => since,
            _ => overview.now,
        };
        self.since = Some((is_degraded, since));
        let denied_topic = problems.iter().find_map(|problem| problem.denied_topic.as_deref());
        let denied_and_queued = denied_topic.map(|topic| plain(topic, PROBLEM_BYTES_MAX).into_string());
        let flow = &overview.flow;
        let disk = &overview.disk;
        let mut report = HealthReport {
            v: VERSION,
            at: overview.now / 1000,
            every_s: self.every_millis / 1000,
            version: overview.gateway.version.clone(),
            up_s: overview.now.saturating_sub(overview.gateway.started) / 1000,
            state: if is_degraded { DEGRADED } else { "ready" }.to_owned(),
            since: since / 1000,
            problems: listed(problems),
            denied_and_queued,
            overdue: overview.overdue.count,
            overdue_names: overview.overdue.labels(),
            r#in: flow.in_per_s.map(|rate| (rate * 10.0).round() / 10.0),
            waiting: flow.waiting,
            oldest_s: flow.oldest_ms.map(|millis| millis / 1000),
            dropped: flow.dropped,
            unmatched: flow.unmatched,
            bridges: ledgers(overview),
            lost: flow.lost,
            full_in_d: disk.full_in_s.map(|seconds| seconds / DAY_SECS),
            written_mb_d: disk.written_day_bytes / 1_000_000,
            devices: flow.devices,
            away_s_d: self.hours.iter().map(|(_, offline_millis)| offline_millis).sum::<u64>() / 1000,
            data_kb: data(overview),
        };

        // Drop names of overdue devices until the report fits: an oversized report would not be sent.
        while !report.overdue_names.is_empty() && report.to_json().len() > REPORT_BYTES_MAX {
            report.overdue_names.pop();
        }
        report
    }
}

/// The `problems` as a report has them. A client that is rejected for two causes is named once.
fn listed(mut problems: Vec<&Problem>) -> Vec<String> {
    let short = |problem: &&Problem| plain(&problem.short(), PROBLEM_BYTES_MAX).into_string();
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert(short(problem)));
    shorten(&mut problems, PROBLEMS_MAX, |problem| &problem.code);
    problems.iter().map(short).collect()
}

fn ledgers(overview: &Overview) -> BTreeMap<String, BTreeMap<String, u64>> {
    let mut ledgers: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
    for (at, bridge) in overview.bridges.iter().enumerate() {
        let name = if at < LEDGERS_MAX { &bridge.name } else { OTHER_BRIDGES };
        let counters = ledgers.entry(name.to_owned()).or_default();
        for (term, count) in bridge.ledger.flat() {
            *counters.entry(term).or_default() += count;
        }
    }
    ledgers
}

fn data(overview: &Overview) -> BTreeMap<String, DataKilobytes> {
    let mut data: BTreeMap<String, DataKilobytes> = BTreeMap::new();
    for (at, bridge) in overview.bridges.iter().enumerate() {
        let Some(usage) = &bridge.usage else { continue };
        let is_named = at < LEDGERS_MAX;
        let sum = data.entry(if is_named { &bridge.name } else { OTHER_BRIDGES }.to_owned()).or_default();
        sum.add(usage);
        sum.budget = match usage.budget {
            Some(budget) if is_named => Some(kilobytes(budget.total_bytes())),
            _ => None,
        };
    }
    data
}

#[cfg(test)]
mod tests {
    use tidegate_model::status::{BudgetHold, BudgetStatus, DataUsage, OverdueDevice};

    use super::*;
    use crate::report::overview::{BridgeView, LinkView};

    fn overview(second: u64, state: &str, codes: &[&str]) -> Overview {
        let link = LinkView { name: "up".into(), state: state.into(), ..LinkView::default() };
        let problem = |code: &&str| {
            let subject = if *code == "link_away" { "up" } else { "" };
            let code = (*code).to_owned();
            let subject = subject.to_owned();
            Problem { code, subject, severity: Severity::Warn, ..Problem::default() }
        };
        let mut overview =
            Overview { now: 1_000_000 + second * 1000, links: vec![link], ..Overview::default() };
        overview.health.problems = codes.iter().map(problem).collect();
        overview
    }

    fn reporter() -> HealthReporter {
        HealthReporter::new("up".into(), Duration::from_secs(900))
    }

    #[test]
    fn a_jump_of_the_date_moves_what_is_remembered() {
        let mut reporter = HealthReporter::new("up".into(), Duration::from_secs(900));
        let mut sample = |started: u64, uptime: u64| {
            let mut overview = Overview { now: started + uptime, ..Overview::default() };
            overview.gateway.started = started;
            reporter.sample(&overview).unwrap()
        };
        sample(5_000, 0);
        assert_eq!(sample(1_800_000_000_000, 10_000).since, 1_800_000_000);
        assert_eq!(Vec::from_iter(reporter.hours.clone()), [(1_800_000_000_000, 10_000)]);
    }

    #[test]
    fn a_report_is_due_at_once_after_a_change_and_otherwise_after_its_time() {
        let mut reporter = reporter();
        let first = reporter.sample(&overview(0, "connected", &[])).unwrap();
        assert_eq!((&*first.state, first.since), ("ready", 1000));
        assert_eq!(reporter.sample(&overview(10, "connected", &[])), None);
        let second = reporter.sample(&overview(20, "connected", &["disk_full"])).unwrap();
        assert_eq!((&*second.state, second.since), (DEGRADED, 1020));
        assert_eq!(reporter.sample(&overview(900, "connected", &["disk_full"])), None);
        assert_eq!(reporter.sample(&overview(920, "connected", &["disk_full"])).unwrap().since, 1020);
    }

    #[test]
    fn a_backlog_that_drains_is_news_once_a_minute() {
        let mut reporter = reporter();
        let mut sample = |second, waiting| {
            let mut overview = overview(second, "connected", &[]);
            overview.flow.waiting = waiting;
            reporter.sample(&overview).is_some()
        };
        assert_eq!(
            [sample(0, 100_000), sample(10, 40_000), sample(60, 40_000), sample(120, 39_000)],
            [true, false, true, false]
        );
    }

    /// A connected gateway at which these devices are overdue.
    fn with_overdue(second: u64, names: &[&str]) -> Overview {
        let mut overview =
            overview(second, "connected", if names.is_empty() { &[] } else { &["devices_overdue"] });
        if let [only] = names {
            overview.health.problems[0].subject = (*only).to_owned();
        }
        overview.overdue.count = names.len() as u64;
        overview.overdue.devices = names
            .iter()
            .map(|name| OverdueDevice { name: (*name).to_owned(), ..OverdueDevice::default() })
            .collect();
        overview
    }

    #[test]
    fn only_the_first_late_device_and_the_last_returning_one_are_reported_within_a_minute() {
        let mut reporter = reporter();
        for (second, names, is_due) in [
            (0, &[][..], true),
            (10, &["a"], true),
            (20, &["b", "a"], false),
            (30, &["b"], false),
            (70, &["b"], true),
            (200, &["b"], false),
            (210, &["c", "b"], true),
            (220, &[], true),
        ] {
            assert_eq!(reporter.sample(&with_overdue(second, names)).is_some(), is_due, "{second}");
        }
    }

    #[test]
    fn a_further_late_device_waits_for_the_budget_as_normal_priority_does() {
        let ample = BudgetStatus { saved_bytes: 10_000, ..BudgetStatus::default() };
        let held =
            |only_low| BudgetStatus { held: Some(BudgetHold { only_low, ..BudgetHold::default() }), ..ample };
        for (budget, is_due) in [
            (ample, true),
            (held(true), true),
            (held(false), false),
            (BudgetStatus { saved_bytes: 100, ..ample }, false),
            (BudgetStatus { pack_delay_ms: 600_000, ..ample }, false),
        ] {
            let mut reporter = reporter();
            let mut sample = |second, names: &[&str]| {
                let usage = Some(DataUsage { budget: Some(budget), ..DataUsage::default() });
                let bridges = vec![BridgeView { name: "up".into(), usage, ..BridgeView::default() }];
                reporter
                    .sample(&Overview { bridges, ..with_overdue(second, names) })
                    .map(|report| report.overdue)
            };
            assert_eq!([sample(0, &[]), sample(10, &["a"])], [Some(0), Some(1)]);
            assert_eq!(sample(100, &["b", "a"]).is_some(), is_due, "{budget:?}");
            assert_eq!(sample(1000, &["c", "b", "a"]), Some(3), "the regular report does not wait");
        }
    }

    #[test]
    fn while_the_link_is_away_each_look_renews_the_report_and_the_link_itself_is_no_problem() {
        let mut reporter = reporter();
        let reports: Vec<_> =
            (0..4).map(|n| reporter.sample(&overview(n * 10, "away", &["link_away"])).unwrap()).collect();
        let last = reports.last().unwrap();
        assert_eq!((last.away_s_d, &*last.state, last.problems.len()), (30, "ready", 0));
    }

    #[test]
    fn the_ledgers_of_many_bridges_fit_into_a_report_and_lose_no_message() {
        let mut overview = overview(0, "connected", &[]);
        let mut ledger = tidegate_model::status::LedgerCounts { matched: 1 << 32, ..Default::default() };
        ledger.dropped =
            tidegate_model::DropCause::ALL.map(|cause| (cause.code().to_owned(), 1 << 32)).into();
        let budget = Some(BudgetStatus { bytes: 5_000_000_000, ..BudgetStatus::default() });
        let usage = Some(DataUsage { period_bytes: 4_000_000_000, budget, ..DataUsage::default() });
        let bridge = |n| BridgeView {
            name: format!("{n:064}"),
            ledger: ledger.clone(),
            usage,
            ..BridgeView::default()
        };
        overview.bridges = (0..16).map(bridge).collect();
        overview.overdue.devices =
            vec![OverdueDevice { name: "\"".repeat(60), ..OverdueDevice::default() }; 10];
        let report = reporter().sample(&overview).unwrap();
        assert!(report.to_json().len() <= REPORT_BYTES_MAX);
        assert_eq!(report.bridges.values().map(|terms| terms["dropped_queue_full"]).sum::<u64>(), 16 << 32);
        let data = |name: &str| (report.data_kb[name].period, report.data_kb[name].budget);
        assert_eq!((data(&"0".repeat(64)), data("*")), ((4_000_000, Some(5_000_000)), (48_000_000, None)));
    }

    #[test]
    fn a_report_of_a_gateway_in_trouble_is_small() {
        let report =
            reporter().sample(&overview(0, "connected", &["login_refused", "dead_letters"])).unwrap();
        let json = report.to_json();
        assert!(json.len() < 400, "{} bytes", json.len());
        assert_eq!(serde_json::from_slice::<HealthReport>(&json).unwrap(), report);
    }

    #[test]
    fn rejected_clients_are_named_once_and_hide_no_other_problem() {
        let mut overview = overview(0, "connected", &["reload_failed"]);
        let rejected = (0..20).map(|n| Problem {
            code: "login_refused".into(),
            subject: (n / 2).to_string(),
            ..Problem::default()
        });
        overview.health.problems.splice(..0, rejected);

        let listed = reporter().sample(&overview).unwrap().problems;
        assert_eq!(listed[..2], ["login_refused:0", "login_refused:1"]);
        assert_eq!(listed[PROBLEMS_MAX - 1..], ["reload_failed"]);
    }
}
