use tidegate_admin::report::overview::{
    ClientsView, FlowView, GatewayView, LinkView, Overview, Problem, ProcessView, QueueActivity, QueueView,
};
use tidegate_admin::request::clients::{ClientBacklog, ClientSummary};
use tidegate_model::text::table::{cut, cut_middle};

use super::app::{DetailsSubject, KeyOutcome, TopAction, TopUiState};
use super::screen::{GatewayRates, GatewaySnapshot, QueueCounters, RateWindow, ViewEntries};
use super::table::{Column, fit};
use super::terminal::{Key, LineStyle, ScreenLine, keys, screen};
use super::views::TopView;

fn device(name: &str, per_s: f64) -> ClientSummary {
    ClientSummary {
        client: name.into(),
        connected: true,
        kept: true,
        per_s,
        last_ms: Some(300),
        ..ClientSummary::default()
    }
}

fn snapshot() -> GatewaySnapshot {
    let link = LinkView { name: "dc".into(), state: "away".into(), since: 0, ..LinkView::default() };
    let backlog =
        Some(ClientBacklog { own: 3, shared: 40, ends_with_session: 43, ..ClientBacklog::default() });
    let away =
        ClientSummary { client: "old-pump".into(), backlog, away_since: Some(1), ..ClientSummary::default() };
    GatewaySnapshot {
        overview: Overview {
            now: 33_302_000,
            gateway: GatewayView { id: "gateway-17".into(), ..GatewayView::default() },
            flow: FlowView { waiting: 48_210, ..FlowView::default() },
            clients: ClientsView { connected: 2, ..ClientsView::default() },
            links: vec![link],
            ..Overview::default()
        },
        rates: Some(GatewayRates { seconds: 9.0, received: 4.3, waiting: 4.1, ..GatewayRates::default() }),
        list: ViewEntries::Devices(vec![device("plc", 1.2), away, device("\u{1b}[31mzigbee", 1.9)]),
        ..GatewaySnapshot::default()
    }
}

fn app() -> TopUiState {
    let mut app = TopUiState::new(TopView::Devices);
    app.set_snapshot(snapshot());
    app
}

fn text(screen: &[ScreenLine]) -> String {
    screen.iter().map(|line| format!("{}\n", line.text)).collect()
}

#[test]
fn the_first_lines_say_how_the_gateway_is_and_the_busiest_device_comes_first() {
    let shown = app().once(20);
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(lines[0], "gateway-17  bridge dc offline for 9 h 15 min  09:15:02 UTC");
    assert!(lines[1].starts_with("2 clients  queued copies: 48,210 for bridges"), "{shown}");
    assert!(lines[2].starts_with("last 9 s: in 4.3/s  forwarded 0/s  queued +4.1/s"), "{shown}");
    assert!(lines[4].starts_with("CLIENT") && lines[4].ends_with("LAST"), "{shown}");
    assert!(lines[5].starts_with("?[31mzigbee") && lines[6].starts_with("plc"), "{shown}");
}

#[test]
fn every_size_of_a_terminal_gets_lines_that_fit_and_the_device_stays() {
    let mut app = app();
    for (columns, lines) in [(1, 1), (2, 3), (20, 8), (40, 10), (80, 24), (200, 60)] {
        for view in ['1', '2', '3', '4', '5', '1'] {
            app.press(Key::Char(view));
            app.set_snapshot(snapshot());
            let screen = app.screen(columns, lines);
            assert!(screen.len() <= lines, "{columns} x {lines}: {}", screen.len());
            assert!(screen.iter().all(|line| line.text.chars().count() <= columns), "{}", text(&screen));
        }
        let shown = text(&app.screen(columns, lines));
        assert!(lines < 8 || shown.contains("?[31mzigbee"), "{columns} x {lines}: {shown}");
    }
}

#[test]
fn a_device_is_disconnected_only_after_a_yes() {
    let mut app = app();
    assert_eq!(app.press(Key::Down), KeyOutcome::Redraw);
    assert_eq!(app.press(Key::Char('d')), KeyOutcome::Redraw);
    assert!(text(&app.screen(80, 24)).ends_with("Disconnect plc? Its session is kept. y/n\n"));
    assert_eq!(app.press(Key::Enter), KeyOutcome::Redraw);
    assert!(text(&app.screen(80, 24)).contains("Nothing was changed."));
    app.press(Key::Char('d'));
    assert_eq!(app.press(Key::Char('y')), KeyOutcome::Do(TopAction::Disconnect("plc".into())));

    app.press(Key::Down);
    app.press(Key::Char('d'));
    assert!(text(&app.screen(80, 24)).contains("session of old-pump, 43 queued messages and later ones?"));
    assert_eq!(app.press(Key::Char('y')), KeyOutcome::Do(TopAction::End("old-pump".into())));
}

#[test]
fn keys_sort_find_pause_show_details_and_quit() {
    let mut app = app();
    assert_eq!(app.press(Key::Enter), KeyOutcome::Details(DetailsSubject::Client("\u{1b}[31mzigbee".into())));
    assert_eq!(app.press(Key::Char('s')), KeyOutcome::Refresh);
    assert_eq!(app.query(10).sort, "messages");
    app.press(Key::Char('/'));
    for c in "plq".chars() {
        app.press(Key::Char(c));
    }
    app.press(Key::Back);
    app.press(Key::Enter);
    assert_eq!(app.query(10).find, "pl");
    app.press(Key::Char('p'));
    assert!(app.is_paused());
    app.show_details("one\ntwo");
    assert_eq!(text(&app.screen(80, 24)), "one\ntwo\n\nPress any key to go back.\n");
    assert_eq!(app.press(Key::Char('q')), KeyOutcome::Redraw, "it goes back first");
    assert_eq!(app.press(Key::Char('q')), KeyOutcome::Quit);
    app.press(Key::Char('/'));
    assert_eq!(app.press(Key::Stop), KeyOutcome::Quit);
}

#[test]
fn bytes_of_a_terminal_are_keys() {
    let found = keys("q\x1b[A\x1b[B\x1b[1;5C\r\x7f\x1b".as_bytes());
    assert_eq!(found, [Key::Char('q'), Key::Up, Key::Down, Key::Enter, Key::Back, Key::Escape]);
    assert_eq!(keys(&[0xff, 3]).last(), Some(&Key::Stop));
}

#[test]
fn columns_go_by_their_rank_when_there_is_no_room() {
    let columns = [Column::text("A", 20, 0), Column::number("B", 10, 2), Column::number("C", 10, 1)];
    assert_eq!(fit(&columns, 80), [(0, 56), (1, 10), (2, 10)]);
    assert_eq!(fit(&columns, 30), [(0, 18), (2, 10)]);
    assert_eq!(fit(&columns, 5), [(0, 5)]);
    assert_eq!((cut("abc", 2).as_str(), cut("abc", 0).as_str()), ("a…", ""));
}

#[test]
fn names_that_differ_at_their_ends_stay_apart() {
    let names = ["window-contact-upstairs-1", "window-contact-upstairs-2"].map(|name| cut_middle(name, 10));
    assert_eq!(names, ["windo…rs-1", "windo…rs-2"]);
    for width in 0..30 {
        assert!(cut_middle("window-contact-upstairs-1", width).chars().count() <= width);
    }
}

/// What a terminal of so many columns shows: at the right end the cursor stays on the last character.
fn drawn_on(columns: usize, bytes: &str) -> Vec<String> {
    let mut shown = vec![vec![' '; columns]; 3];
    let mut row = 0;
    let mut at = 0;
    let mut rest = bytes.chars();
    while let Some(c) = rest.next() {
        match c {
            '\x1b' => match rest.find(char::is_ascii_alphabetic) {
                Some('H') => {
                    row = 0;
                    at = 0;
                }
                Some('K' | 'J') => shown[row][at.min(columns - 1)..].fill(' '),
                _ => {}
            },
            '\r' => at = 0,
            '\n' => row += 1,
            c => {
                shown[row][at.min(columns - 1)] = c;
                at += 1;
            }
        }
    }
    shown.into_iter().map(|line| line.into_iter().collect()).collect()
}

#[test]
fn a_line_as_wide_as_the_terminal_keeps_its_last_character() {
    let line = |text: &str, style| ScreenLine { text: text.into(), style };
    let lines = [
        line("SENDS LAST", LineStyle::Bold),
        line("pump 3 min", LineStyle::Reverse),
        line("s sort, q!", LineStyle::Plain),
    ];
    assert_eq!(drawn_on(10, &screen(&lines)), ["SENDS LAST", "pump 3 min", "s sort, q!"]);
}

#[test]
fn a_link_that_fails_is_described_with_the_step_in_words() {
    let mut away = snapshot();
    let link = &mut away.overview.links[0];
    link.stage = Some("connect".into());
    link.error = Some("no route to host".into());
    let mut app = app();
    app.press(Key::Char('5'));
    app.set_snapshot(GatewaySnapshot { list: ViewEntries::Links, ..away });
    let KeyOutcome::Details(DetailsSubject::Known(text)) = app.press(Key::Enter) else {
        panic!("nothing is known of it")
    };
    assert!(text.contains("It fails at the TCP connection: no route to host."), "{text}");
}

#[test]
fn a_full_disk_stands_among_the_figures() {
    let mut full = snapshot();
    full.overview.health.problems = vec![Problem { code: "disk_full".into(), ..Problem::default() }];
    let mut app = app();
    app.set_snapshot(full);
    assert!(app.once(1).lines().nth(1).is_some_and(|line| line.contains("  disk full  ")), "{}", app.once(1));
}

#[test]
fn rates_are_the_difference_of_two_looks() {
    let at = |now, waiting, cpu_ms, written_bytes, received| Overview {
        now,
        flow: FlowView { waiting, ..FlowView::default() },
        clients: ClientsView { received: [received, 0, 0], ..ClientsView::default() },
        process: ProcessView { cpu_ms, written_bytes, ..ProcessView::default() },
        ..Overview::default()
    };
    let mut history = RateWindow::default();
    assert_eq!(history.rates(&at(1000, 10, 100, 0, 500)), None);

    let rates = GatewayRates {
        seconds: 2.0,
        received: 3.0,
        sent: 0.0,
        waiting: -2.0,
        cpu_percent: 1.0,
        written: 500.0,
    };
    assert_eq!(history.rates(&at(3000, 6, 120, 1000, 506)), Some(rates));
    assert_eq!(history.rates(&at(4000, 6, 5, 0, 0)), None, "it was started anew");
}

#[test]
fn a_queue_has_rates_from_its_second_look_on() {
    let mut counted = QueueCounters::default();
    let mut look = |at, enqueued| {
        let activity = Some(QueueActivity { enqueued, ..QueueActivity::default() });
        let mut queues = [QueueView { name: "orders".into(), activity, ..QueueView::default() }];
        counted.add_rates(&mut queues, at);
        queues[0].in_per_s
    };
    assert_eq!([look(1000, 4), look(3000, 10)], [None, Some(3.0)]);
}

#[test]
fn the_cause_of_an_outage_is_whole_at_any_width_and_for_any_selected_bridge() {
    let cause =
        |number| format!("{}reason {number}", "the certificate is not valid for this name: ".repeat(8));
    let link =
        |number| LinkView { name: format!("dc-{number}"), error: Some(cause(number)), ..LinkView::default() };
    let overview = Overview { links: (1..=12).map(link).collect(), ..Overview::default() };
    let mut app = TopUiState::new(TopView::Links);
    app.set_snapshot(GatewaySnapshot { overview, ..GatewaySnapshot::default() });
    for number in 1..=12 {
        for shown in [app.once(20), text(&app.screen(40, 24)), text(&app.screen(80, 24))] {
            let joined = shown.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(joined.contains(&cause(number)), "{number}: {shown}");
        }
        app.press(Key::Down);
    }
}
