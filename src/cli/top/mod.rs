//! `tidegate top`: every second, in place, who sends, what waits, who is turned away.
//!
//! | file | owns |
//! |---|---|
//! | `look` | what the gateway was asked, and rates from two looks |
//! | `table` | PURE: rows and columns, fitted into the width there is |
//! | `views` | PURE: what each view shows |
//! | `app` | PURE: what keys do, and the lines of the screen |
//! | `worker` | asks, while keys are heard |
//! | `terminal` | the terminal: keys, size, drawing, and leaving it as it was |

mod app;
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

use crate::remote::local::Here;
use crate::remote::via_upstream::{FarArgs, Reach};
use crate::say;
use app::{App, Step};
use screen::Source;
use terminal::Terminal;
use views::View;
use worker::{TopRequest, TopResponse, Worker};

/// Between two looks.
const EVERY: Duration = Duration::from_secs(1);
/// The same for a gateway far away: each question and each answer cross its uplink.
const FAR_EVERY: Duration = Duration::from_secs(5);
/// While an answer is to come, it is looked for so often.
const ANSWER_EVERY: Duration = Duration::from_millis(100);
/// Between the two looks of `--once`: the broker makes rates of what lies so far apart.
const ONCE_EVERY: Duration = Duration::from_millis(2100);
/// Lines of a list that is not drawn on a terminal.
const ONCE_ROWS: usize = 20;

/// Which broker to watch, and how.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Keys: 1 to 5 views, arrows choose, Enter looks closer, s sorts, / finds, d disconnects a device, r has a link try now, \
p pauses, q leaves. Times are in UTC.

A gateway far away (--gateway, --via) is looked at every 5 seconds, and nothing can be changed there.")]
pub struct TopArgs {
    /// Prints it once and ends, for logs. So does an output that is no terminal.
    #[arg(long)]
    once: bool,
    /// What to show first.
    #[arg(long, value_enum, default_value_t)]
    view: View,
    #[command(flatten)]
    here: Here,
    #[command(flatten)]
    far: FarArgs,
}

/// Shows the running broker until somebody leaves.
pub fn top(args: &TopArgs) -> anyhow::Result<ExitCode> {
    let reach = args.far.reach(&args.here.settings())?;
    let every = if matches!(reach, Reach::Here(_)) { EVERY } else { FAR_EVERY };
    let mut source = Source::new(reach);
    let mut app = App::new(args.view);
    // A gateway that does not run is said before the terminal changes.
    app.take(source.look(&app.wish(ONCE_ROWS))?);
    if args.once || !terminal::is_there() {
        std::thread::sleep(ONCE_EVERY);
        app.take(source.look(&app.wish(ONCE_ROWS))?);
        say(&app.once(ONCE_ROWS))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut terminal = Terminal::open()?;
    run(&mut terminal, Worker::start(source), &mut app, every)?;
    Ok(ExitCode::SUCCESS)
}

fn run(terminal: &mut Terminal, mut worker: Worker, app: &mut App, every: Duration) -> anyhow::Result<()> {
    let mut next = Instant::now() + every;
    loop {
        while let Some(answer) = worker.answer() {
            match answer {
                TopResponse::Look(Ok(look)) => app.take(*look),
                TopResponse::Look(Err(error)) => app.note(format!("No answer from the gateway: {error}")),
                TopResponse::Closer(text) => app.read(&text),
                TopResponse::Done(said) => {
                    app.note(said);
                    next = Instant::now();
                }
            }
        }
        let size = terminal.size();
        if !app.is_paused() && !worker.is_busy() && Instant::now() >= next {
            worker.ask(TopRequest::Look(app.wish(size.1)));
            next = Instant::now() + every;
        }
        terminal.draw(&app.screen(size))?;
        let longest = if worker.is_busy() { ANSWER_EVERY } else { EVERY };
        let wait = next.saturating_duration_since(Instant::now()).clamp(ANSWER_EVERY, longest);
        for key in terminal.keys(wait)? {
            let request = match app.press(key) {
                Step::On => continue,
                Step::Look => {
                    next = Instant::now();
                    continue;
                }
                Step::Leave => return Ok(()),
                Step::Closer(subject) => TopRequest::Closer(subject),
                Step::Do(deed) => TopRequest::Do(deed),
            };
            app.note("Asking the gateway...".to_owned());
            if !worker.ask(request) {
                app.note("The gateway has not answered yet: try again in a moment.".to_owned());
            }
        }
        if terminal.is_stopped() {
            return Ok(());
        }
    }
}
