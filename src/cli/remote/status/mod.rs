//! `tidegate status`: whether the data is safe and what needs attention, then the figures.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use tidegate_admin::client::ClientError;
use tidegate_admin::report::overview::alert::Alert;
use tidegate_admin::report::overview::{BridgeView, HealthView, LinkView, Problem};
use tidegate_admin::report::table;
use tidegate_admin::{Overview, Status};
use tidegate_model::SharedSort;
use tidegate_model::refusals::text::{grouped, plain};
use tidegate_model::text::table::{cut, cut_middle};
use tidegate_model::text::wrap::{fitted, hanging, split_off_command};
use tidegate_model::text::{counted, instant, span, volume};

use super::local::LocalArgs;
use super::via_upstream::{AdminClient, RemoteArgs};
use crate::advice::Advice;
use crate::output::{Screen, show, show_json, show_with_verdict};
use crate::{say, text};

/// The exit code when a condition of `--alert` is met.
const EXIT_ALERT: u8 = 2;
/// The most columns of the outage chart.
const HISTORY_COLUMNS: usize = 36;
/// Bridges that the summary lists.
const BRIDGES_MAX: usize = 3;

/// Which gateway to query, and the form of the output.
#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// Admin socket of the gateway.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["config", "data_dir"])]
    socket: Option<PathBuf>,
    /// As --config, but ignored if the file is missing; for health checks.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "socket"])]
    config_if_exists: Option<PathBuf>,
    #[command(flatten)]
    here: LocalArgs,
    /// Shows all problems and figures, not a summary.
    #[arg(long, conflicts_with_all = ["json", "overview", "alert"])]
    all: bool,
    /// Prints all figures as JSON.
    #[arg(long)]
    json: bool,
    /// Prints health, problems and main figures as JSON.
    #[arg(long, conflicts_with = "json")]
    overview: bool,
    /// Exits with 2 if the condition holds: offline=15m, full=7d or waiting=100000; repeatable.
    #[arg(long, value_name = "CONDITION", conflicts_with_all = ["json", "overview"])]
    alert: Vec<Alert>,
    #[command(flatten)]
    far: RemoteArgs,
}

/// Prints the status of the running gateway.
pub fn status(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let mut settings = args.here.settings();
    if let Some(file) = args.config_if_exists.as_ref().filter(|file| file.exists()) {
        settings.config = Some(file.clone());
    }
    let reach = match &args.socket {
        Some(socket) => AdminClient::Local(socket.clone()),
        None => args.far.reach(&settings)?,
    };
    if args.json {
        show_json(&reach.get("/status")?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.overview {
        show_json(&reach.get("/api/v1/overview")?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if !args.alert.is_empty() {
        return alert(&args.alert, &ask(&reach)?.context("the running gateway is too old for --alert")?);
    }
    let figures = || super::decode::<Status>(&reach.get("/status")?);
    let Some(mut overview) = ask(&reach)? else {
        show(&table::render(&figures()?))?;
        return Ok(ExitCode::SUCCESS);
    };
    let advice = match &args.socket {
        Some(socket) => Advice::of_socket(socket),
        None => Advice::new(&settings, &reach),
    };
    for problem in &mut overview.health.problems {
        problem.hint = advice.commands(&problem.hint);
    }
    let verdict = format!("{}.\n", overview.health.headline);
    match (Screen::stdout(), &reach) {
        (Some(screen), _) if !args.all => say(&summary(&overview, &advice, screen))?,
        // The figures of many queues are more than a slow uplink should carry.
        (_, AdminClient::Remote(_)) => show_with_verdict(&tell(&overview, &advice), &verdict)?,
        _ => show_with_verdict(&(tell(&overview, &advice) + "\n" + &table::figures(&figures()?)), &verdict)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Fetches the overview. `None` if the gateway's release is too old to have one.
fn ask(reach: &AdminClient) -> anyhow::Result<Option<Overview>> {
    match reach.get("/api/v1/overview") {
        Ok(answer) => Ok(Some(super::decode(&answer)?)),
        Err(ClientError::Refused { code: 404, .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn alert(alerts: &[Alert], overview: &Overview) -> anyhow::Result<ExitCode> {
    let holds: Vec<String> = alerts.iter().filter_map(|alert| alert.holds(overview)).collect();
    let gateway = plain(&overview.gateway.id, 60);
    if holds.is_empty() {
        show(&format!("{gateway}: {}\n", overview.health.headline))?;
        return Ok(ExitCode::SUCCESS);
    }
    show(&format!("{gateway}: {}\n", holds.join(", ")))?;
    Ok(ExitCode::from(EXIT_ALERT))
}

/// The verdict, as many problems as fit, and the main figures, on one screen.
fn summary(overview: &Overview, advice: &Advice, Screen { columns, lines }: Screen) -> String {
    let health = &overview.health;
    let indented = |text: &str, indent: &str| -> String {
        text.split('\n').map(|line| hanging(&format!("{indent}{line}"), indent, columns)).collect()
    };
    let footer = |hidden: u64| {
        let more = match hidden {
            0 => "All figures".to_owned(),
            _ => format!("{} and all figures", counted(hidden, "more problem", "more problems")),
        };
        indented(&advice.commands(&format!("{more}: tidegate status --all")), "")
    };
    let verdict = indented(&verdict(overview).join("\n"), "");
    let figures = fitted(&main_figures(overview), columns);
    let others = other_problems(health);
    let mut hidden = others.len() as u64;
    let closing = after_remedies(health, advice).map(|text| indented(&text, "")).unwrap_or_default();
    // An empty line stands above the figures.
    let below = format!("{closing}\n{figures}");
    let room = lines.saturating_sub(below.lines().count() + footer(hidden).lines().count());
    let mut out = first_lines(&verdict, room, columns);
    for (at, (problem, hint)) in others.into_iter().enumerate() {
        let heading = if at == 0 { "\nPROBLEMS\n" } else { "" };
        let text = indented(&problem.text, "  ");
        let hint = hint.map(|hint| indented(hint, "    "));
        let longer = format!("{out}{heading}{text}{}", hint.unwrap_or_default());
        if longer.lines().count() > room {
            break;
        }
        out = longer;
        hidden -= 1;
    }
    format!("{out}{below}{}", footer(hidden))
}

fn after_remedies(health: &HealthView, advice: &Advice) -> Option<String> {
    let has_remedy = health.problems.iter().any(|problem| !problem.hint.is_empty());
    if has_remedy { advice.after_remedies() } else { None }
}

/// The title, the headline, its text and its remedy.
fn verdict(overview: &Overview) -> Vec<String> {
    let health = &overview.health;
    let remedy = health.problems.iter().find(|problem| problem.in_headline).map(|problem| &problem.hint);
    let explanation = [&health.text].into_iter().chain(remedy).filter(|text| !text.is_empty()).cloned();
    [title(overview), String::new(), format!("{}.", health.headline)].into_iter().chain(explanation).collect()
}

/// The problems that the headline does not report, each with its remedy unless an earlier one has the same.
fn other_problems(health: &HealthView) -> Vec<(&Problem, Option<&str>)> {
    let (reported, others): (Vec<_>, Vec<_>) = health.problems.iter().partition(|one| one.in_headline);
    let mut told: BTreeSet<&str> = reported.iter().map(|problem| problem.hint.as_str()).chain([""]).collect();
    others.into_iter().map(|one| (one, told.insert(&one.hint).then_some(one.hint.as_str()))).collect()
}

/// At most `lines` of `text`, with `…` if there are more.
fn first_lines(text: &str, lines: usize, columns: usize) -> String {
    let is_cut = text.lines().count() > lines;
    let mut out = String::new();
    for (index, line) in text.lines().take(lines).enumerate() {
        if is_cut && index + 1 == lines {
            out += &cut(&format!("{line} …"), columns);
        } else {
            out += line;
        }
        out.push('\n');
    }
    out
}

fn main_figures(overview: &Overview) -> String {
    let flow = &overview.flow;
    let disk = &overview.disk;
    let mut out = match &overview.unpack {
        Some(unpack) => {
            let packs = counted(unpack.packs, "pack", "packs");
            format!("sites     {} known, {packs} since the start\n", grouped(unpack.topics))
        }
        None => format!("devices   {} connected\n", grouped(flow.devices)),
    };
    out += &format!(
        "messages  {} waiting, {} dropped by bridges or full queues",
        grouped(flow.waiting),
        grouped(flow.dropped)
    );
    if flow.undelivered > 0 {
        out += &format!(", {} undelivered", grouped(flow.undelivered));
    }
    out.push('\n');
    let mut bridges: Vec<&LinkView> = overview.links.iter().collect();
    bridges.shared_sort_by_key(|bridge| bridge.state == "connected");
    for bridge in bridges.iter().take(BRIDGES_MAX) {
        let name = cut_middle(&plain(&bridge.name, 200), 24);
        let state = state_of(bridge);
        let since = span(overview.now.saturating_sub(bridge.since) / 1000);
        let share =
            if bridges.len() > 1 { format!(", {} waiting", grouped(bridge.waiting)) } else { String::new() };
        out += &format!("bridge    {name}: {state} for {since}{share}\n");
    }
    if bridges.len() > BRIDGES_MAX {
        out += &format!("          and {} more\n", bridges.len() - BRIDGES_MAX);
    }
    for text in overview.bridges.iter().filter_map(data_usage).take(BRIDGES_MAX) {
        out += &format!("data      {text}\n");
    }
    let room = disk.room_bytes.map(|bytes| format!("room for {}", table::bytes(bytes)));
    let written = disk.written_per_day_bytes.map(|bytes| format!("{} written a day", table::bytes(bytes)));
    let full = disk.shown_full_in_s().map(|seconds| format!("full in {}", span(seconds)));
    let disk: Vec<String> = room.into_iter().chain(full).chain(written).collect();
    if !disk.is_empty() {
        out += &format!("disk      {}\n", disk.join(", "));
    }
    out + &outages(overview).map_or_else(String::new, |chart| format!("outages   {chart}\n"))
}

/// What a metered bridge has used. `None`: it has neither a budget nor packs.
fn data_usage(bridge: &BridgeView) -> Option<String> {
    let usage = bridge.usage.as_ref()?;
    let name = cut_middle(&plain(&bridge.name, 200), 24);
    let used = volume(usage.period_bytes);
    let today = volume(usage.today_bytes);
    match usage.budget {
        Some(budget) => {
            let total = volume(budget.total_bytes());
            let left = span(usage.period_left_ms / 1000);
            Some(format!("{name}: {used} of {total} used, {today} today, renews in {left}"))
        }
        None if bridge.sends_packs => Some(format!("{name}: {used} this month, {today} today")),
        None => None,
    }
}

/// The state of a bridge for people; the released value for offline is `away`.
pub(crate) fn state_of(bridge: &LinkView) -> &str {
    if bridge.state == "away" { "offline" } else { &bridge.state }
}

fn title(overview: &Overview) -> String {
    let gateway = &overview.gateway;
    let id = match gateway.name == gateway.id {
        true => String::new(),
        false => format!(" ({})", plain(&gateway.id, 60)),
    };
    let up = span(overview.now.saturating_sub(gateway.started) / 1000);
    format!(
        "{}{id}, tidegate {}, up {up}, {}",
        plain(&gateway.name, 60),
        tidegate_model::text::version(&gateway.version, gateway.commit.as_deref()),
        instant(overview.now)
    )
}

/// The verdict and all problems.
fn tell(overview: &Overview, advice: &Advice) -> String {
    let is_hint = |line: &String| overview.health.problems.iter().any(|problem| problem.hint == *line);
    let line = |line: &String| if is_hint(line) { with_command(line, 0) } else { text::wrapped(line, 0) };
    let mut out: String = verdict(overview).iter().map(line).collect();
    let others = other_problems(&overview.health);
    if !others.is_empty() {
        out += "\nPROBLEMS\n";
    }
    for (problem, hint) in others {
        out += &text::wrapped(&problem.text, 2);
        out.extend(hint.map(|hint| with_command(hint, 4)));
    }
    out.extend(after_remedies(&overview.health, advice).map(|sentence| text::wrapped(&sentence, 0)));
    if let Some(bytes) = overview.disk.written_per_day_bytes {
        out += &format!("\nDISK  {} written a day\n", table::bytes(bytes));
    }
    out + &outages(overview).map_or_else(String::new, |chart| format!("\nOUTAGES  {chart}\n"))
}

/// Wraps a remedy. A command at the end of a line gets a line of its own, for copying.
fn with_command(remedy: &str, indent: usize) -> String {
    let wrap = |line: &str| match split_off_command(line) {
        Some((before, command)) => format!("{}{:indent$}  {command}\n", text::wrapped(&before, indent), ""),
        None => text::wrapped(line, indent),
    };
    remedy.split('\n').map(wrap).collect()
}

/// A chart of when bridges were offline in the last 24 hours; `None` if they never were.
fn outages(overview: &Overview) -> Option<String> {
    let history = overview.history.as_ref().filter(|history| history.up.contains(&0))?;
    let step = history.up.len().div_ceil(HISTORY_COLUMNS);
    let columns = history.up.chunks(step).map(|steps| if steps.contains(&0) { '#' } else { '_' });
    let length = span(history.up.len() as u64 * history.step_s);
    Some(format!("{}  (# = offline, last {length})", columns.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use tidegate_admin::report::overview::{Disk, GatewayView, History};
    use tidegate_model::status::{BudgetStatus, DataUsage};

    use super::*;

    #[test]
    fn the_summary_has_the_usage_of_bridges_with_a_budget_or_packs() {
        let bridge = |name: &str, sends_packs, budget| {
            let usage = DataUsage {
                today_bytes: 52_000,
                period_bytes: 4_500_000,
                period_left_ms: 20 * 86_400_000,
                budget,
                ..DataUsage::default()
            };
            BridgeView { name: name.into(), usage: Some(usage), sends_packs, ..BridgeView::default() }
        };
        let budget = Some(BudgetStatus { bytes: 20_000_000, ..BudgetStatus::default() });
        let bridges =
            vec![bridge("sim", false, budget), bridge("dsl", false, None), bridge("sat", true, None)];
        let shown = summary(
            &Overview { bridges, ..Overview::default() },
            &Advice::default(),
            Screen { columns: 80, lines: 23 },
        );
        let lines: Vec<&str> = shown.lines().filter_map(|line| line.strip_prefix("data      ")).collect();
        assert_eq!(
            lines,
            [
                "sim: 4.5 MB of 20 MB used, 52 kB today, renews in 20 days",
                "sat: 4.5 MB this month, 52 kB today"
            ]
        );
    }

    #[test]
    fn sentences_come_first_and_fit_a_terminal() {
        let problem = Problem {
            text: "pump-3 is rejected: wrong password.".into(),
            hint: "28 times in 14 min. ".repeat(6).trim().into(),
            ..Problem::default()
        };
        let overview = Overview {
            now: 3_600_000,
            gateway: GatewayView { id: "gateway-17".into(), name: "Pier 7".into(), ..GatewayView::default() },
            health: HealthView {
                headline: "No connection to datacenter for 3 h 12 min".into(),
                problems: vec![problem],
                ..HealthView::default()
            },
            disk: Disk { written_per_day_bytes: Some(80 << 20), ..Disk::default() },
            history: Some(History { step_s: 600, up: [[1; 72], [0; 72]].concat(), ..History::default() }),
            ..Overview::default()
        };
        let text = tell(&overview, &Advice::default());
        for part in [
            "Pier 7 (gateway-17), tidegate , up 1 h, 1970-01-01 01:00:00 UTC\n\nNo connection to datacenter for 3 h 12 min.\n",
            "PROBLEMS\n  pump-3 is rejected: wrong password.\n    28 times",
            "DISK  80.0 MiB written a day",
            &format!("OUTAGES  {}{}  (# = offline, last 24 h)", "_".repeat(18), "#".repeat(18)),
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn neither_the_problem_of_the_headline_nor_a_remedy_stands_twice() {
        let problem = |text: &str, in_headline| Problem {
            text: text.into(),
            hint: "Check the uplink.".into(),
            in_headline,
            ..Problem::default()
        };
        let problems = vec![problem("dc is offline.", true), problem("cloud is offline.", false)];
        let health = HealthView { headline: "dc is offline".into(), problems, ..HealthView::default() };
        let overview = Overview { health, ..Overview::default() };
        for text in [
            tell(&overview, &Advice::default()),
            summary(&overview, &Advice::default(), Screen { columns: 80, lines: 23 }),
        ] {
            for part in ["dc is offline", "cloud is offline", "Check the uplink"] {
                assert_eq!(text.matches(part).count(), 1, "{part} in\n{text}");
            }
        }
    }

    #[test]
    fn the_summary_fits_one_screen_however_much_is_wrong() {
        let bridge = LinkView { name: "b".repeat(60), state: "away".into(), ..LinkView::default() };
        let problem =
            |n| Problem { text: "t/".repeat(45), hint: format!("Correct {n}."), ..Problem::default() };
        for (sentences, last) in [(1, "17 more problems and"), (400, "20 more problems and")] {
            let headline = "The disk is full".into();
            let text = "A cause. ".repeat(sentences);
            let health = HealthView {
                headline,
                text,
                problems: (0..20).map(problem).collect(),
                ..HealthView::default()
            };
            let overview = Overview { health, links: vec![bridge.clone(); 9], ..Overview::default() };
            let shown = summary(&overview, &Advice::default(), Screen { columns: 80, lines: 23 });
            let lines: Vec<&str> = shown.lines().collect();
            assert!(lines.len() <= 23 && lines.iter().all(|line| line.chars().count() <= 80), "{shown}");
            assert!(lines[2] == "The disk is full." && lines[lines.len() - 1].starts_with(last), "{shown}");
        }
    }
}
