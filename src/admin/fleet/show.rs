//! The table of all gateways for a person at a terminal, 80 columns wide.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::SharedSort;
use tidegate_model::rejections::text::grouped;
use tidegate_model::text::table::Heading::{self, Number, Text};
use tidegate_model::text::wrap::{COLUMNS, wrapped};
use tidegate_model::text::{counted, some_of, span, table};

use super::table::{FleetTable, GatewayEntry, GatewayState};
use crate::report::overview::FORECAST_DAYS_MAX;

/// Gateways that are listed unless all are wanted.
const LISTED_MAX: usize = 50;
/// Kinds of notices that are counted by name.
const NOTICE_KINDS_MAX: usize = 8;
const HEAD: [Heading; 7] = [
    Text("GATEWAY"),
    Text("STATE"),
    Text("SINCE"),
    Number("QUEUED"),
    Text("FULL IN"),
    Text("VERSION"),
    Text("PROBLEMS"),
];

/// One line for each gateway that needs attention, the worst first, and a summary of the rest. `all`: one
/// line for each gateway.
pub fn render(table: &FleetTable, all: bool, now: u64) -> String {
    if table.is_empty() {
        return "No gateway has reported to this broker yet.\n".to_owned();
    }
    let gateways = table.worst_first();
    let needs_attention = gateways.iter().filter(|(_, gateway)| gateway.needs_attention()).count();
    let shown = if all { gateways.len() } else { needs_attention.min(LISTED_MAX) };
    let mut out = String::new();
    if shown > 0 {
        let rows: Vec<_> =
            gateways[..shown].iter().map(|(name, gateway)| cells(name, gateway, now)).collect();
        out = table::fitted(HEAD, &rows, COLUMNS);
    }
    out.extend(gateways[..shown].iter().filter_map(|(name, gateway)| overdue(name, gateway)));
    out.extend(denials(&gateways));
    append_summary(&mut out, &gateways, shown, needs_attention);
    out.extend(notices(&gateways[needs_attention..], all));
    if table.left_out() > 0 {
        out += "Some gateways are left out: there are more than this command can track.\n";
    }
    out
}

fn cells(name: &str, gateway: &GatewayEntry, now: u64) -> [String; 7] {
    let state = gateway.state();
    let is_offline = state == GatewayState::Away;
    let since = gateway.since().map_or_else(|| "?".to_owned(), |at| span(now.saturating_sub(at)));
    let report = gateway.report.as_ref();
    // Show no backlog for an offline gateway: it may have grown since the last report.
    let waiting = match report {
        Some(report) if !is_offline => grouped(report.waiting),
        _ => "?".to_owned(),
    };
    let stale = if is_offline { " *" } else { "" };
    let full = report.map_or_else(
        || "?".to_owned(),
        |report| match report.full_in_d.filter(|days| *days <= FORECAST_DAYS_MAX) {
            _ if report.is_disk_full() => "full".to_owned(),
            Some(0) => format!("< 1 day{stale}"),
            Some(days) => span(days.saturating_mul(86_400)) + stale,
            None => "-".to_owned(),
        },
    );
    let version = report.map_or_else(|| "?".to_owned(), |report| report.version.clone());
    let problems = report.map(|report| report.problems.join(" ")).unwrap_or_default();
    let state = if is_offline { "offline" } else { state.as_str() };
    [name.to_owned(), state.to_owned(), since, waiting, full, version, problems]
}

/// The sentence on a gateway's overdue devices, if it has any.
fn overdue(name: &str, gateway: &GatewayEntry) -> Option<String> {
    let report = gateway.report.as_ref().filter(|report| report.overdue > 0)?;
    let verb = if gateway.state() == GatewayState::Away { "last reported" } else { "has" };
    Some(wrapped(&format!("{name} {verb} {}.", report.overdue_devices()), 0))
}

/// One paragraph for all gateways whose messages are denied and stay queued, since they share the central ACL.
fn denials(gateways: &[(&str, &GatewayEntry)]) -> Option<String> {
    let online = gateways.iter().filter(|(_, gateway)| gateway.state() != GatewayState::Away);
    let mut denied = online
        .filter_map(|(name, gateway)| Some((name, gateway.report.as_ref()?.denied_and_queued.as_ref()?)));
    let (name, topic) = denied.next()?;
    let gateways = counted(1 + denied.count() as u64, "gateway", "gateways");
    let text = format!(
        "A central broker denies messages of {gateways}, such as those of {name} on {topic}. They stay queued. \
         Correct the ACL of that broker."
    );
    Some(wrapped(&text, 0))
}

/// How many gateways are healthy, and how many run another version than most.
fn append_summary(
    out: &mut String,
    gateways: &[(&str, &GatewayEntry)],
    shown: usize,
    needs_attention: usize,
) {
    let mut parts = Vec::new();
    let hidden = needs_attention.saturating_sub(shown);
    if hidden > 0 {
        parts.push(format!("{} more need attention; --all lists them.", grouped(hidden as u64)));
    }
    let healthy = gateways.len() - needs_attention;
    parts.push(match (healthy, needs_attention) {
        (0, _) => "No gateway is healthy.".to_owned(),
        (1, 0) => "The only gateway is healthy.".to_owned(),
        (_, 0) => format!("All {} gateways are healthy.", grouped(healthy as u64)),
        (1, _) => "1 more is healthy.".to_owned(),
        _ => format!("{} more are healthy.", grouped(healthy as u64)),
    });
    let mut versions: BTreeMap<&str, usize> = BTreeMap::new();
    let reports = gateways.iter().filter_map(|(_, gateway)| gateway.report.as_ref());
    for report in reports {
        *versions.entry(&report.version).or_default() += 1;
    }
    // Sort by version, so that the newest wins a tie and the older ones, which await an upgrade, are listed.
    let mut versions = Vec::from_iter(versions);
    versions.shared_sort_by_key(|(version, _)| version_numbers(version));
    let most = versions.iter().max_by_key(|(_, count)| *count).map(|(version, _)| *version);
    let others = versions.iter().filter(|(version, _)| Some(*version) != most).take(3);
    parts.extend(others.map(|(version, count)| match count {
        1 => format!("1 runs {version}."),
        _ => format!("{count} run {version}."),
    }));
    if out.contains(" *") {
        parts.push("* as last reported".to_owned());
    }
    out.push_str(&parts.join(" "));
    out.push('\n');
}

/// At how many of the `healthy` gateways each kind of notice stands, the most frequent first.
fn notices(healthy: &[(&str, &GatewayEntry)], are_listed: bool) -> Option<String> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for report in healthy.iter().filter_map(|(_, gateway)| gateway.report.as_ref()) {
        for code in report.codes().collect::<BTreeSet<_>>() {
            *counts.entry(code).or_default() += 1;
        }
    }
    if counts.is_empty() {
        return None;
    }

    let mut counts = Vec::from_iter(counts);
    counts.shared_sort_by_key(|(_, count)| Reverse(*count));
    let kind = |(code, count): &(&str, u64)| format!("{code} at {}", counted(*count, "gateway", "gateways"));
    let kinds: Vec<String> = counts.iter().take(NOTICE_KINDS_MAX).map(kind).collect();
    let advice = if are_listed { "" } else { " --all lists them." };
    Some(wrapped(&format!("Notices: {}.{advice}", some_of(&kinds, counts.len() as u64)), 0))
}

/// The key by which 0.10.0 follows 0.9.0.
pub fn version_numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-']).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::HealthReport;

    const NOW: u64 = 1_800_000_000;

    fn table(healthy: usize) -> FleetTable {
        let mut table = FleetTable::default();
        let report =
            HealthReport { at: NOW, since: NOW - 840, version: "0.2.0".into(), ..HealthReport::default() };
        for n in 0..healthy {
            table.receive(&format!("gateway-{n}/online"), b"1", NOW);
            table.receive(&format!("gateway-{n}/health"), &report.to_json(), NOW);
        }
        let ill = HealthReport {
            state: "degraded".into(),
            problems: vec!["login_refused:pump-3".into()],
            waiting: 2,
            full_in_d: Some(160),
            ..report.clone()
        };
        table.receive("gateway-17x/online", b"1", NOW);
        table.receive("gateway-17x/health", &ill.to_json(), NOW);
        let gone = HealthReport {
            at: NOW - 187_200,
            full_in_d: Some(3),
            problems: vec!["disk_soon".into()],
            ..report
        };
        table.receive("gateway-231/online", b"0", NOW);
        table.receive("gateway-231/health", &gone.to_json(), NOW);
        table
    }

    #[test]
    fn those_that_need_attention_have_a_line_each_and_the_rest_is_a_sentence() {
        let text = render(&table(198), false, NOW);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines,
            [
                "GATEWAY      STATE     SINCE   QUEUED  FULL IN   VERSION  PROBLEMS",
                "gateway-231  offline   2 days       ?  3 days *  0.2.0    disk_soon",
                "gateway-17x  degraded  14 min       2  5 months  0.2.0    login_refused:pump-3",
                "198 more are healthy. * as last reported",
            ]
        );
    }

    #[test]
    fn no_line_is_wider_than_the_terminal_whatever_gateways_say() {
        let mut table = table(60);
        let report = HealthReport {
            waiting: u64::MAX,
            version: "v".repeat(24),
            problems: vec!["ä".repeat(32); 8],
            state: "degraded".into(),
            ..HealthReport::default()
        };
        table.receive(&format!("{}/online", "n".repeat(18)), b"1", NOW);
        table.receive(&format!("{}/health", "n".repeat(18)), &report.to_json(), NOW);
        let text = render(&table, true, NOW);
        assert!(text.lines().count() > 60);
        let widest = text.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(COLUMNS + 24), "{text}");
    }

    #[test]
    fn a_long_name_has_a_line_of_its_own_and_a_full_disk_is_called_full() {
        let mut table = table(0);
        let long = "cellar-of-the-old-brewery-2";
        let problems = vec!["disk_full".into()];
        let report = HealthReport {
            at: NOW,
            since: NOW - 9,
            problems,
            state: "degraded".into(),
            ..HealthReport::default()
        };
        table.receive(&format!("{long}/online"), b"1", NOW);
        table.receive(&format!("{long}/health"), &report.to_json(), NOW);
        let text = render(&table, false, NOW);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].ends_with("VERSION  PROBLEMS"), "{text}");
        let at = lines.iter().position(|line| *line == long).unwrap_or_else(|| panic!("{text}"));
        assert!(lines[at + 1].starts_with(&format!("{:13}degraded  9 s ", "")), "{text}");
        assert!(lines[at + 1].contains(" full ") && lines[at + 1].ends_with("disk_full"), "{text}");
        assert!(lines.iter().all(|line| line.chars().count() <= COLUMNS), "{text}");
    }

    #[test]
    fn the_denials_of_all_online_gateways_are_one_paragraph() {
        let mut table = table(2);
        let denied_and_queued = Some("meter\u{1b}/1".into());
        let report = HealthReport { state: "degraded".into(), denied_and_queued, ..HealthReport::default() };
        for (name, online) in [("a", b"0"), ("b", b"1"), ("c", b"1")] {
            table.receive(&format!("{name}/online"), online, NOW);
            table.receive(&format!("{name}/health"), &report.to_json(), NOW);
        }
        let text = render(&table, false, NOW).replace('\n', " ");
        assert!(text.contains("denies messages of 2 gateways, such as those of b on meter"), "{text}");
        assert!(text.contains("They stay queued.") && !text.contains('\u{1b}'), "{text}");
    }

    #[test]
    fn halfway_through_an_upgrade_the_older_versions_are_named() {
        let mut table = FleetTable::default();
        for version in ["0.9.0", "0.10.0", "0.8.0"] {
            let report = HealthReport { at: NOW, version: version.into(), ..HealthReport::default() };
            table.receive(&format!("at-{version}/online"), b"1", NOW);
            table.receive(&format!("at-{version}/health"), &report.to_json(), NOW);
        }
        assert_eq!(render(&table, false, NOW), "All 3 gateways are healthy. 1 runs 0.8.0. 1 runs 0.9.0.\n");
    }

    #[test]
    fn a_healthy_fleet_is_one_sentence_and_none_at_all_too() {
        let mut table = FleetTable::default();
        assert!(render(&table, false, NOW).starts_with("No gateway"));
        table.receive("a/online", b"1", NOW);
        assert_eq!(render(&table, false, NOW), "The only gateway is healthy.\n");
    }

    #[test]
    fn a_ready_gateway_is_listed_for_a_failed_reload_but_for_no_other_notice() {
        let mut table = FleetTable::default();
        for (name, problem) in [("a", "restart_needed"), ("b", "reload_failed")] {
            let report = HealthReport { problems: vec![problem.into()], ..HealthReport::default() };
            table.receive(&format!("{name}/online"), b"1", NOW);
            table.receive(&format!("{name}/health"), &report.to_json(), NOW);
        }
        let text = render(&table, false, NOW);
        assert!(text.contains(" ready ") && text.contains("reload_failed\n1 more is healthy.\n"), "{text}");
    }

    #[test]
    fn the_notices_of_healthy_gateways_are_counted_by_kind() {
        let mut table = FleetTable::default();
        for (name, problems) in [("a", "silent:x silent:y"), ("b", "disk_wear silent:x"), ("c", "")] {
            let problems = problems.split_whitespace().map(str::to_owned).collect();
            table.receive(&format!("{name}/online"), b"1", NOW);
            table.receive(
                &format!("{name}/health"),
                &HealthReport { problems, ..HealthReport::default() }.to_json(),
                NOW,
            );
        }
        let notices = "Notices: silent at 2 gateways and disk_wear at 1 gateway. --all lists them.";
        assert_eq!(render(&table, false, NOW), format!("All 3 gateways are healthy.\n{notices}\n"));
    }
}
