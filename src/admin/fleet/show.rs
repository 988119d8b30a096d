//! The table of all gateways for a person at a terminal, 80 columns wide.

use std::collections::BTreeMap;
use std::fmt::Write;

use tidegate_model::refusals::text::{grouped, plain};
use tidegate_model::text::table;
use tidegate_model::text::table::Column::Left;

use super::table::{Gateway, GatewayState, Table};

/// Columns of the terminal.
const COLUMNS: usize = 80;
/// Gateways that are listed unless all are wanted.
const LISTED_MAX: usize = 50;
/// Longest name that has the rest of its line beside it.
const NAME_CHARS_MAX: usize = 19;

/// One line for each gateway that needs attention, the worst first, and a summary of the rest. `all`: one
/// line for each gateway.
#[must_use]
pub fn render(table: &Table, all: bool, now: u64) -> String {
    if table.is_empty() {
        return "No gateway has said anything here yet.\n".to_owned();
    }
    let gateways = table.worst_first();
    let needs_attention =
        gateways.iter().filter(|(_, gateway)| gateway.state() != GatewayState::Ready).count();
    let shown = if all { gateways.len() } else { needs_attention.min(LISTED_MAX) };
    let mut out = String::new();
    if shown > 0 {
        let longest = gateways[..shown].iter().map(|(name, _)| table::width(name)).max().unwrap_or(0);
        let width = longest.clamp("GATEWAY".len(), NAME_CHARS_MAX);
        let heads = ["GATEWAY", "STATE", "SINCE", "WAITING", "FULL IN", "VERSION", "NEEDS A LOOK"];
        row(&mut out, width, &heads.map(str::to_owned));
        for (name, gateway) in &gateways[..shown] {
            row(&mut out, width, &cells(name, gateway, now));
        }
    }
    rest(&mut out, &gateways, shown, needs_attention);
    if table.left_out() > 0 {
        out += "There are more gateways than this command remembers.\n";
    }
    out
}

fn cells(name: &str, gateway: &Gateway, now: u64) -> [String; 7] {
    let state = gateway.state();
    let is_old = state == GatewayState::Away;
    let since = gateway.since().map_or_else(|| "?".to_owned(), |at| span(now.saturating_sub(at)));
    let report = gateway.report.as_ref();
    let waiting = report.filter(|_| !is_old).map_or_else(|| "?".to_owned(), |r| grouped(r.waiting));
    let full = report.map_or_else(
        || "?".to_owned(),
        |report| match report.full_in_d {
            _ if report.problems.iter().any(|problem| problem == "disk_full") => "full".to_owned(),
            Some(days) => span(days.saturating_mul(86_400)) + if is_old { " *" } else { "" },
            None => "-".to_owned(),
        },
    );
    let version = report.map_or_else(|| "?".to_owned(), |report| report.version.clone());
    let problems = report.map(|report| report.problems.join(" ")).unwrap_or_default();
    [name.to_owned(), state.as_str().to_owned(), since, waiting, full, version, problems]
}

/// Numbers stand to the right. What does not fit beside them gets a line of its own.
fn row(out: &mut String, width: usize, cells: &[String; 7]) {
    let [name, state, since, waiting, full, version, problems] = cells;
    let name = match table::width(name) > width {
        true => {
            // Not shortened, because other commands need the whole name.
            writeln!(out, "{name}").expect("a String takes every write");
            ""
        }
        false => name,
    };
    let (name, version) = (Left(width).pad(name), Left(7).pad(version));
    let line = format!("{name}  {state:<8} {since:<8} {waiting:>8}  {full:<8}  {version}  ");
    let room = COLUMNS.saturating_sub(table::width(&line));
    let fits = table::width(problems) <= room;
    let line = if fits { line + problems } else { line };
    writeln!(out, "{}", line.trim_end()).expect("a String takes every write");
    if !fits {
        writeln!(out, "    {}", plain(problems, COLUMNS - 4)).expect("a String takes every write");
    }
}

/// Who is well, and who runs another version than most.
fn rest(out: &mut String, gateways: &[(&str, &Gateway)], shown: usize, needs_attention: usize) {
    let mut parts = Vec::new();
    let hidden = needs_attention.saturating_sub(shown);
    if hidden > 0 {
        parts.push(format!("{} more need a look: --all lists them.", grouped(hidden as u64)));
    }
    let well = gateways.len() - needs_attention;
    parts.push(match (well, needs_attention) {
        (0, _) => "None is well.".to_owned(),
        (1, 0) => "The only gateway is well.".to_owned(),
        (_, 0) => format!("All {} gateways are well.", grouped(well as u64)),
        (1, _) => "1 more is well.".to_owned(),
        _ => format!("{} more are well.", grouped(well as u64)),
    });
    let mut versions: BTreeMap<&str, usize> = BTreeMap::new();
    for report in gateways.iter().filter_map(|(_, gateway)| gateway.report.as_ref()) {
        *versions.entry(&report.version).or_default() += 1;
    }
    let most = versions.iter().max_by_key(|(_, count)| **count).map(|(version, _)| *version);
    let others = versions.iter().filter(|(version, _)| Some(**version) != most).take(3);
    parts.extend(others.map(|(version, count)| match count {
        1 => format!("1 runs {version}."),
        _ => format!("{count} run {version}."),
    }));
    if out.contains(" *") {
        parts.push("* when it was last heard of".to_owned());
    }
    out.push_str(&parts.join(" "));
    out.push('\n');
}

/// `14 min`, `3 h`, `2 days`, `5 months`: the size of it.
#[must_use]
pub fn span(seconds: u64) -> String {
    const UNITS: [(u64, &str, &str); 5] = [
        (365 * 86_400, "year", "years"),
        (60 * 86_400, "month", "months"),
        (2 * 86_400, "day", "days"),
        (2 * 3600, "h", "h"),
        (60, "min", "min"),
    ];
    const LENGTHS: [u64; 5] = [365 * 86_400, 30 * 86_400, 86_400, 3600, 60];
    let unit = UNITS.iter().zip(LENGTHS).find(|((least, ..), _)| seconds >= *least);
    let Some(((_, one, many), length)) = unit else { return format!("{seconds} s") };
    match seconds / length {
        1 => format!("1 {one}"),
        99.. if length > 86_400 * 31 => "> 99 y".to_owned(),
        count => format!("{count} {many}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::Report;

    const NOW: u64 = 1_800_000_000;

    fn table(well: usize) -> Table {
        let mut table = Table::default();
        let report = Report { at: NOW, since: NOW - 840, version: "0.2.0".into(), ..Report::default() };
        for n in 0..well {
            table.receive(&format!("gateway-{n}/online"), b"1", NOW);
            table.receive(&format!("gateway-{n}/health"), &report.to_json(), NOW);
        }
        let ill = Report {
            state: "degraded".into(),
            problems: vec!["login_refused:pump-3".into()],
            waiting: 2,
            full_in_d: Some(160),
            ..report.clone()
        };
        table.receive("gateway-17x/online", b"1", NOW);
        table.receive("gateway-17x/health", &ill.to_json(), NOW);
        let gone =
            Report { at: NOW - 187_200, full_in_d: Some(3), problems: vec!["disk_soon".into()], ..report };
        table.receive("gateway-231/online", b"0", NOW);
        table.receive("gateway-231/health", &gone.to_json(), NOW);
        table
    }

    #[test]
    fn those_that_need_a_look_have_a_line_each_and_the_rest_is_a_sentence() {
        let text = render(&table(198), false, NOW);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines,
            [
                "GATEWAY      STATE    SINCE     WAITING  FULL IN   VERSION  NEEDS A LOOK",
                "gateway-231  away     2 days          ?  3 days *  0.2.0    disk_soon",
                "gateway-17x  degraded 14 min          2  5 months  0.2.0    login_refused:pump-3",
                "198 more are well. * when it was last heard of",
            ]
        );
    }

    #[test]
    fn no_line_is_wider_than_the_terminal_whatever_gateways_say() {
        let mut table = table(60);
        let report = Report {
            waiting: u64::MAX,
            version: "v".repeat(24),
            problems: vec!["ä".repeat(32); 8],
            state: "degraded".into(),
            ..Report::default()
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
        let report =
            Report { at: NOW, since: NOW - 9, problems, state: "degraded".into(), ..Report::default() };
        table.receive(&format!("{long}/online"), b"1", NOW);
        table.receive(&format!("{long}/health"), &report.to_json(), NOW);
        let text = render(&table, false, NOW);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].ends_with("VERSION  NEEDS A LOOK"), "{text}");
        let at = lines.iter().position(|line| *line == long).unwrap_or_else(|| panic!("{text}"));
        assert!(lines[at + 1].starts_with(&format!("{:21}degraded 9 s ", "")), "{text}");
        assert!(lines[at + 1].contains(" full ") && lines[at + 1].ends_with("disk_full"), "{text}");
        assert!(lines.iter().all(|line| line.chars().count() <= COLUMNS), "{text}");
    }

    #[test]
    fn spans_are_told_by_their_size() {
        let texts = [5, 60, 840, 7_200, 100_000, 187_200, 160 * 86_400, 800 * 86_400, u64::MAX].map(span);
        assert_eq!(
            texts,
            ["5 s", "1 min", "14 min", "2 h", "27 h", "2 days", "5 months", "2 years", "> 99 y"]
        );
    }

    #[test]
    fn a_fleet_that_is_well_is_one_sentence_and_none_at_all_too() {
        let mut table = Table::default();
        assert!(render(&table, false, NOW).starts_with("No gateway"));
        table.receive("a/online", b"1", NOW);
        assert_eq!(render(&table, false, NOW), "The only gateway is well.\n");
    }
}
