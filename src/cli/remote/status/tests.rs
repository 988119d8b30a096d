use tidegate_admin::Overview;
use tidegate_admin::report::overview::{
    BridgeView, HealthView, LinkView, LossView, Problem, QueueKind, QueueView, QueuedView,
};
use tidegate_model::status::{BudgetStatus, DataUsage, LedgerCounts};
use tidegate_model::text::remedy::Remedy;

use super::layout::{brief, whole};
use crate::advice::AdviceFormatter;
use crate::output::TerminalSize;

fn on_terminal(overview: &Overview) -> String {
    brief(overview, &AdviceFormatter::default(), TerminalSize { columns: 80, lines: 23 })
}

fn in_pipe(overview: &Overview) -> String {
    whole(overview, &AdviceFormatter::default(), None)
}

fn problem(text: &str, hint: &str, in_headline: bool) -> Problem {
    let steps = Remedy::from(hint).steps().to_vec();
    Problem { text: text.into(), hint: hint.into(), steps, in_headline, ..Problem::default() }
}

/// An outage of each of `bridges`, with a job for each of `queues`.
fn outage(bridges: usize, queues: usize) -> Overview {
    let mut overview = Overview { now: 60_000, ..Overview::default() };
    for name in (0..bridges).map(|number| format!("dc-{number}")) {
        let ledger = LedgerCounts { matched: 12, acknowledged: 5, waiting: 7, ..LedgerCounts::default() };
        overview.bridges.push(BridgeView { name: name.clone(), ledger, ..BridgeView::default() });
        overview.links.push(LinkView { name, state: "away".into(), ..LinkView::default() });
    }

    let mut queued = QueuedView::default();
    for name in (0..queues).map(|number| format!("jobs-{number}")) {
        queued.add(QueueKind::Named, 1, 10);
        queued.largest.push(QueueView { name, messages: 1, ..QueueView::default() });
    }
    queued.largest.truncate(8);

    overview.health = HealthView {
        headline: "Bridge dc-0 has been offline for 1 min".into(),
        notes: "They are on disk.".into(),
        problems: vec![problem("dc-0 has no route.", "Check the uplink.", true)],
        ..HealthView::default()
    };
    Overview { queued, ..overview }
}

#[test]
fn the_headline_comes_first_then_the_figures_then_the_remedies() {
    let shown = on_terminal(&outage(1, 1));
    let expected = "
Bridge dc-0 has been offline for 1 min.

bridge    dc-0: offline for 1 min
          5 forwarded, 7 queued, 0 dropped
clients   0 connected
queues    jobs-0: 1 queued
disk      its free space is not known yet

PROBLEMS
  dc-0 has no route. They are on disk.
    Check the uplink.
All figures: tidegate status --all
";
    assert!(shown.ends_with(expected), "{shown}");
}

#[test]
fn all_has_each_line_of_the_brief_form_in_its_order() {
    let overview = outage(2, 3);
    let (brief, whole) = (on_terminal(&overview), in_pipe(&overview));
    let mut rest = whole.lines();
    for line in brief.lines().filter(|line| !line.starts_with("All figures")) {
        assert!(rest.any(|other| other == line), "{line:?} is missing in\n{whole}");
    }
}

#[test]
fn a_remedy_that_two_problems_share_is_given_once() {
    let mut overview = outage(2, 0);
    overview.health.problems.push(problem("dc-1 has no route.", "Check the uplink.", false));
    for shown in [in_pipe(&overview), on_terminal(&overview)] {
        for part in ["dc-0 has no route", "dc-1 has no route", "Check the uplink"] {
            assert_eq!(shown.matches(part).count(), 1, "{part} in\n{shown}");
        }
    }
}

#[test]
fn however_much_is_wrong_the_losses_and_the_first_remedy_stay_in_view() {
    let mut overview = outage(9, 100);
    overview.losses = vec![LossView { count: 3, text: "expired".into(), ..LossView::default() }];
    let others = (0..19).map(|number| problem(&"t/".repeat(45), &format!("Correct {number}."), false));
    overview.health.problems.extend(others);

    let shown = on_terminal(&overview);
    assert!(shown.lines().count() <= 23 && shown.lines().all(|line| line.chars().count() <= 80), "{shown}");
    for part in
        ["and 7 more bridges: 7 offline, 49 queued", "98 queued in 98 more", "3 expired", "the uplink."]
    {
        assert!(shown.contains(part), "{part} is missing in\n{shown}");
    }
    assert!(shown.lines().last().unwrap().starts_with("16 more problems and"), "{shown}");
}

#[test]
fn a_problem_without_room_for_its_remedy_keeps_its_first_line() {
    let mut overview = outage(2, 3);
    let long_remedy = "Try this. ".repeat(80);
    overview.health.problems.extend(
        ["b is full.", "c is full."].map(|text| problem(text, &(text.to_owned() + &long_remedy), false)),
    );
    let shown = on_terminal(&overview);
    assert!(shown.contains("  b is full. …\n  c is full. …\nAll remedies and figures"), "{shown}");
}

#[test]
fn the_queue_of_the_headline_is_named_before_longer_ones() {
    let mut overview = outage(1, 8);
    overview.health.problems[0].subject = "jobs-6".into();
    assert!(on_terminal(&overview).contains("queues    jobs-6: 1 queued\n          jobs-0"));
}

#[test]
fn all_names_a_pending_resend_of_retained_messages_with_its_command() {
    let mut overview = outage(1, 0);
    overview.bridges[0].retained_resend_ms = Some(39_500);
    let shown = in_pipe(&overview);
    assert!(shown.contains("to dc-0 in 40 s") && shown.contains("\n  tidegate retained resend\n"), "{shown}");
}

#[test]
fn a_problem_that_is_longer_than_the_screen_is_cut() {
    let mut overview = outage(1, 0);
    overview.health.problems[0].text = "A cause. ".repeat(400);
    let shown = on_terminal(&overview);
    assert!(shown.lines().count() == 23 && shown.contains("…\nAll figures"), "{shown}");
}

#[test]
fn control_characters_of_names_do_not_reach_the_terminal() {
    let mut overview = outage(0, 1);
    overview.queued.largest[0].name = "\u{1b}[31mred\n".into();
    assert!(in_pipe(&overview).contains("?[31mred?: 1 queued"));
}

#[test]
fn the_brief_form_has_the_usage_of_bridges_with_a_budget_or_packs() {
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
    let bridges = vec![bridge("sim", false, budget), bridge("dsl", false, None), bridge("sat", true, None)];

    let shown = on_terminal(&Overview { bridges, ..Overview::default() });
    let expected = "
data      sim: 4.5 MB of 20 MB used, 52 kB today, renews in 20 days
          sat: 4.5 MB this month, 52 kB today
clients";
    assert!(shown.contains(expected), "{shown}");
}
