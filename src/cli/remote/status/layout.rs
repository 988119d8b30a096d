//! The order of the screen, and what of it fits a terminal.

use std::collections::BTreeSet;

use tidegate_admin::Overview;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::table::cut;
use tidegate_model::text::wrap::{fitted, hanging};
use tidegate_model::text::{counted, instant, span, version};

use super::bridges::pending_resends;
use super::figures::{FigureBlock, blocks};
use crate::advice::AdviceFormatter;
use crate::output::TerminalSize;
use crate::text::wrapped;

/// The most bridges, and the most queues, that the brief form names.
const NAMED_MAX: usize = 3;
/// A line for each of this many later problems goes before a further bridge or queue.
const LATER_PROBLEMS_MIN: usize = 2;
/// The column at which the text of a block begins.
const LABEL_COLUMNS: usize = 10;
/// The column at which the text of a detail begins.
const DETAIL_COLUMNS: usize = 17;
const PROBLEMS: &str = "\nPROBLEMS\n";

/// All figures and problems. Without `columns`, as in a pipe, each figure stays on one line.
pub(super) fn whole(overview: &Overview, advice: &AdviceFormatter, columns: Option<usize>) -> String {
    let blocks: Vec<String> =
        blocks(overview, usize::MAX).iter().map(|block| detailed(block, columns)).collect();
    let mut out = head(overview) + &blocks.join("\n") + &headline_hints(overview);
    for resend in pending_resends(overview) {
        out += &format!("\n{}", advice.remedy(&resend, 0));
    }

    let problems = problems(overview, advice);
    if !problems.is_empty() {
        out += PROBLEMS;
    }
    out + &problems.concat() + &after_remedies(overview, advice)
}

/// The main figures and as many problems as fit one screen. The first problem has its remedy, and later ones
/// may have only their first line. Fewer bridges and queues are named if that makes room for them.
pub(super) fn brief(
    overview: &Overview,
    advice: &AdviceFormatter,
    TerminalSize { columns, lines }: TerminalSize,
) -> String {
    let problems: Vec<String> =
        problems(overview, advice).iter().map(|problem| fitted(problem, columns)).collect();
    let footer = |more: &str| {
        let pointer = format!("{more}: {}", advice.command(&["tidegate", "status", "--all"]));
        fitted(&after_remedies(overview, advice), columns) + &hanging(&pointer, "", columns)
    };
    let hiding =
        |count: usize| format!("{} and all figures", counted(count as u64, "more problem", "more problems"));
    let room = lines.saturating_sub(footer(&hiding(problems.len())).lines().count());

    let later = problems.get(1..).unwrap_or_default();
    let with_first_problem = |named: usize| {
        let blocks = blocks(overview, named);
        let main = blocks.iter().filter(|block| block.is_main);
        let figures: String = main.map(|block| summary(block, Some(columns))).collect();
        let first = problems.first().map(|first| format!("{PROBLEMS}{first}")).unwrap_or_default();
        fitted(&(head(overview) + &figures + &headline_hints(overview)), columns) + &first
    };
    let fitting = [(NAMED_MAX, later.len().min(LATER_PROBLEMS_MIN)), (NAMED_MAX - 1, 0)]
        .into_iter()
        .map(|(named, reserved)| (with_first_problem(named), reserved))
        .find(|(text, reserved)| text.lines().count() + reserved <= room);
    let mut out =
        fitting.map_or_else(|| first_lines(&with_first_problem(1), room, columns), |(text, _)| text);

    let mut is_cut = false;
    for (at, problem) in later.iter().enumerate() {
        let left = room.saturating_sub(out.lines().count());
        if left == 0 {
            return out + &footer(&hiding(later.len() - at));
        }
        let is_whole = problem.lines().count() + (later.len() - at - 1) <= left;
        out += &first_lines(problem, if is_whole { left } else { 1 }, columns);
        is_cut |= !is_whole;
    }
    out + &footer(if is_cut { "All remedies and figures" } else { "All figures" })
}

/// The gateway's name and the headline, each with an empty line below.
fn head(overview: &Overview) -> String {
    let gateway = &overview.gateway;
    let id =
        if gateway.name == gateway.id { String::new() } else { format!(" ({})", plain(&gateway.id, 60)) };
    let version = version(&gateway.version, gateway.commit.as_deref());
    let up = span(overview.now.saturating_sub(gateway.started) / 1000);
    let title =
        format!("{}{id}, tidegate {version}, up {up}, {}", plain(&gateway.name, 60), instant(overview.now));
    wrapped(&format!("{title}\n\n{}.", overview.health.headline), 0) + "\n"
}

fn summary(block: &FigureBlock, columns: Option<usize>) -> String {
    let labels = std::iter::once(block.label).chain(std::iter::repeat(""));
    labels.zip(&block.lines).map(|(label, text)| row(label, LABEL_COLUMNS, text, columns)).collect()
}

fn detailed(block: &FigureBlock, columns: Option<usize>) -> String {
    let detail = |(label, text): &(&str, String)| row(&format!("  {label}"), DETAIL_COLUMNS, text, columns);
    summary(block, columns) + &block.details.iter().map(detail).collect::<String>()
}

fn row(label: &str, indent: usize, text: &str, columns: Option<usize>) -> String {
    hanging(&format!("{label:indent$}{text}"), &" ".repeat(indent), columns.unwrap_or(usize::MAX))
}

/// What the gateway adds to its headline, unless that stands with the headline's problem.
fn headline_hints(overview: &Overview) -> String {
    let health = &overview.health;
    let is_with_problem = health.problems.iter().any(|problem| problem.in_headline);
    if is_with_problem || health.notes.is_empty() {
        return String::new();
    }
    format!("\n{}", wrapped(&health.notes, 0))
}

/// A paragraph for each problem, the headline's first, and for each loss that has a remedy. A remedy that
/// several problems share is given once.
fn problems(overview: &Overview, advice: &AdviceFormatter) -> Vec<String> {
    let health = &overview.health;
    let (reported, others): (Vec<_>, Vec<_>) = health.problems.iter().partition(|one| one.in_headline);
    let mut given = BTreeSet::from([""]);
    let mut paragraphs = Vec::new();
    for problem in reported.into_iter().chain(others) {
        let hints = if problem.in_headline { health.notes.as_str() } else { "" };
        let mut paragraph = wrapped(format!("{} {hints}", problem.text).trim_end(), 2);
        if given.insert(problem.hint.as_str()) {
            paragraph += &advice.remedy(&problem.remedy(), 4);
        }
        paragraphs.push(paragraph);
    }

    for (meaning, hint) in overview.losses.iter().filter_map(|loss| loss.hint.split_once('\n')) {
        paragraphs.push(wrapped(meaning, 2) + &wrapped(hint, 4));
    }
    paragraphs
}

fn after_remedies(overview: &Overview, advice: &AdviceFormatter) -> String {
    let has_remedy = overview.health.problems.iter().any(|problem| !problem.hint.is_empty());
    match advice.after_remedies() {
        Some(sentence) if has_remedy => wrapped(&sentence, 0),
        _ => String::new(),
    }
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
