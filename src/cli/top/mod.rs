//! `tidegate top`: a live view of clients, queues, topics, rejections and bridges.
//!
//! | file | owns |
//! |---|---|
//! | `screen` | fetches snapshots and computes rates between them |
//! | `table` | fits rows and columns into the terminal's width; pure |
//! | `views` | the columns and rows of each view; pure |
//! | `header` | the figures above the list; pure |
//! | `app` | key handling and the lines of the screen; pure |
//! | `worker` | the thread that sends requests, so that keys never wait for one |
//! | `terminal` | raw mode, keys, size and drawing |

mod app;
mod header;
mod screen;
mod table;
mod terminal;
#[cfg(test)]
mod tests;
mod views;
mod worker;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;

use crate::advice::AdviceFormatter;
use crate::output::{TerminalSize, show};
use crate::remote::local::LocalArgs;
use crate::remote::via_upstream::{AdminClient, RemoteArgs};
use app::{KeyOutcome, TopUiState};
use screen::SnapshotFetcher;
use terminal::Terminal;
use views::TopView;
use worker::{RequestWorker, TopRequest, TopResponse};

/// Time between two snapshots.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two snapshots of a remote gateway, where each request crosses its uplink.
const REMOTE_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How often a pending response is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time between the two snapshots of `--once`: the broker needs this long to compute rates.
const ONCE_INTERVAL: Duration = Duration::from_millis(2100);
/// Lines of a list that is not drawn on a terminal.
const ONCE_ROWS: usize = 20;

/// The arguments of `tidegate top`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Keys: 1 to 5 view, arrows select, Enter details, s sort, / find, d disconnect a client, r reconnect a bridge, p pause, q quit.

A remote gateway (--gateway, --via) is refreshed every 5 seconds.")]
pub struct TopArgs {
    /// Prints one snapshot and exits, as in a pipe.
    #[arg(long)]
    once: bool,
    /// The view to start with.
    #[arg(long, value_enum, default_value_t)]
    view: TopView,
    #[command(flatten)]
    local: LocalArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Shows the running gateway until the user quits.
pub fn top(args: &TopArgs) -> anyhow::Result<ExitCode> {
    let admin = args.remote.reach(&args.local.settings())?;
    let every =
        if matches!(admin, AdminClient::Local(_)) { REFRESH_INTERVAL } else { REMOTE_REFRESH_INTERVAL };
    let advice = AdviceFormatter::new(&args.local.settings(), &admin);
    let mut source = SnapshotFetcher::new(admin, advice);
    let mut app = TopUiState::new(args.view);
    // Fetch the first snapshot now, so that the command fails before raw mode if no gateway runs.
    app.set_snapshot(source.snapshot(&app.query(ONCE_ROWS))?);
    if args.once || !terminal::is_interactive() {
        std::thread::sleep(ONCE_INTERVAL);
        app.set_snapshot(source.snapshot(&app.query(ONCE_ROWS))?);
        // Reserve 5 lines: two for wrapped figures, an empty one, the headings and the count of further rows.
        let room = |screen: TerminalSize| screen.lines.saturating_sub(app.header(screen.columns).len() + 5);
        let rows = TerminalSize::stdout().map_or(ONCE_ROWS, |screen| room(screen).clamp(1, ONCE_ROWS));
        show(&app.once(rows))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut terminal = Terminal::open()?;
    run(&mut terminal, RequestWorker::start(source), &mut app, every)?;
    Ok(ExitCode::SUCCESS)
}

fn run(
    terminal: &mut Terminal,
    mut worker: RequestWorker,
    app: &mut TopUiState,
    every: Duration,
) -> anyhow::Result<()> {
    let mut next = Instant::now() + every;
    loop {
        while let Some(response) = worker.response() {
            match response {
                TopResponse::Refresh(Ok(snapshot)) => app.set_snapshot(*snapshot),
                TopResponse::Refresh(Err(error)) => {
                    app.show_notice(format!("No response from the gateway: {error}"))
                }
                TopResponse::Details(text) => app.show_details(&text),
                TopResponse::Done(message) => {
                    app.show_notice(message);
                    next = Instant::now();
                }
            }
        }
        let (columns, lines) = terminal.size();
        if !app.is_paused() && !worker.is_busy() && Instant::now() >= next {
            worker.send(TopRequest::Refresh(app.query(lines)));
            next = Instant::now() + every;
        }
        terminal.draw(&app.screen(columns, lines))?;
        let longest = if worker.is_busy() { POLL_INTERVAL } else { REFRESH_INTERVAL };
        let wait = next.saturating_duration_since(Instant::now()).clamp(POLL_INTERVAL, longest);
        for key in terminal.keys(wait)? {
            let request = match app.press(key) {
                KeyOutcome::Redraw => continue,
                KeyOutcome::Refresh => {
                    next = Instant::now();
                    continue;
                }
                KeyOutcome::Quit => return Ok(()),
                KeyOutcome::Details(subject) => TopRequest::Details(subject),
                KeyOutcome::Do(action) => TopRequest::Do(action),
            };
            app.show_notice("Waiting for the gateway...".to_owned());
            if !worker.send(request) {
                app.show_notice("The gateway has not responded yet: try again in a moment.".to_owned());
            }
        }
        if terminal.is_stopped() {
            return Ok(());
        }
    }
}
