//! `tidegate status`: whether the data is safe and what needs attention, then the figures.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use tidegate_admin::client::ClientError;
use tidegate_admin::report::overview::alert::Alert;
use tidegate_admin::report::table;
use tidegate_admin::{Overview, Status};
use tidegate_model::refusals::text::plain;
use tidegate_model::text::span;

use super::local::Here;
use super::via_upstream::{FarArgs, Reach};
use crate::{say, text};

/// A condition holds.
const EXIT_ALERT: u8 = 2;
/// Steps of the history that are shown.
const HISTORY_COLUMNS: usize = 48;

/// Which broker to ask, and how to show the answer.
#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// Admin socket of the broker.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["config", "data_dir"])]
    socket: Option<PathBuf>,
    #[command(flatten)]
    here: Here,
    /// Prints the answer as it comes, for programs.
    #[arg(long)]
    json: bool,
    /// Prints the sentences and the most important figures as JSON, for programs.
    #[arg(long, conflicts_with = "json")]
    overview: bool,
    /// Prints one line and exits with 2 if this holds: away=15m, full=7d or waiting=100000; may be repeated.
    #[arg(long, value_name = "CONDITION", conflicts_with_all = ["json", "overview"])]
    alert: Vec<Alert>,
    #[command(flatten)]
    far: FarArgs,
}

/// Prints the status of the running gateway.
pub fn status(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let reach = match &args.socket {
        Some(socket) => Reach::Here(socket.clone()),
        None => args.far.reach(&args.here.settings())?,
    };
    if args.json {
        say(&reach.get("/status")?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.overview {
        say(&format!("{}\n", reach.get("/api/v1/overview")?))?;
        return Ok(ExitCode::SUCCESS);
    }
    if !args.alert.is_empty() {
        return alert(&args.alert, &ask(&reach)?.context("the running broker is too old to say so")?);
    }
    let overview = ask(&reach)?;
    if let (Some(overview), Reach::Far(_)) = (&overview, &reach) {
        // The figures of many queues are more than a thin uplink should carry.
        say(&tell(overview))?;
        return Ok(ExitCode::SUCCESS);
    }
    let answer = reach.get("/status")?;
    let status: Status = serde_json::from_str(&answer).context("the answer does not fit this version")?;
    say(&match &overview {
        Some(overview) => tell(overview) + "\n" + &table::figures(&status),
        None => table::render(&status),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// `None`: the broker is of a version without an overview.
fn ask(reach: &Reach) -> anyhow::Result<Option<Overview>> {
    match reach.get("/api/v1/overview") {
        Ok(answer) => {
            Ok(Some(serde_json::from_str(&answer).context("the answer does not fit this version")?))
        }
        Err(ClientError::Refused { code: 404, .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn alert(alerts: &[Alert], overview: &Overview) -> anyhow::Result<ExitCode> {
    let holds: Vec<String> = alerts.iter().filter_map(|alert| alert.holds(overview)).collect();
    let gateway = plain(&overview.gateway.id, 60);
    if holds.is_empty() {
        say(&format!("{gateway}: {}\n", overview.health.headline))?;
        return Ok(ExitCode::SUCCESS);
    }
    say(&format!("{gateway}: {}\n", holds.join(", ")))?;
    Ok(ExitCode::from(EXIT_ALERT))
}

/// The sentences of the broker.
fn tell(overview: &Overview) -> String {
    let (gateway, health) = (&overview.gateway, &overview.health);
    let id = match gateway.name == gateway.id {
        true => String::new(),
        false => format!(" ({})", plain(&gateway.id, 60)),
    };
    let up = span(overview.now.saturating_sub(gateway.started) / 1000);
    let mut out =
        text::wrapped(&format!("{}{id}, tidegate {}, up {up}", plain(&gateway.name, 60), gateway.version), 0);
    out += "\n";
    out += &text::wrapped(&format!("{}.", health.headline), 0);
    out += &text::wrapped(&health.text, 0);
    if !health.problems.is_empty() {
        out += "\nNEEDS A LOOK\n";
    }
    for problem in &health.problems {
        out += &text::wrapped(&problem.text, 2);
        out += &text::wrapped(&problem.hint, 4);
    }
    if let Some(bytes) = overview.disk.written_per_day_bytes {
        out += &format!("\nDISK  {} written a day\n", table::bytes(bytes));
    }
    out + &tide(overview)
}

/// When bridges were offline in the last 24 hours; empty if they never were.
fn tide(overview: &Overview) -> String {
    let Some(history) = overview.history.as_ref().filter(|history| history.up.contains(&0)) else {
        return String::new();
    };
    let step = history.up.len().div_ceil(HISTORY_COLUMNS);
    let columns = history.up.chunks(step).map(|steps| if steps.contains(&0) { '#' } else { '_' });
    let length = span(history.up.len() as u64 * history.step_s);
    format!("\nLINKS  {}  # away, in the last {length}\n", columns.collect::<String>())
}

#[cfg(test)]
mod tests {
    use tidegate_admin::report::overview::{Disk, GatewayView, HealthView, History, Problem};

    use super::*;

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
        let text = tell(&overview);
        for part in [
            "Pier 7 (gateway-17), tidegate , up 1 h\n\nNo connection to datacenter for 3 h 12 min.\n",
            "NEEDS A LOOK\n  pump-3 is rejected: wrong password.\n    28 times",
            "DISK  80.0 MiB written a day",
            &format!("LINKS  {}{}  # away, in the last 24 h", "_".repeat(24), "#".repeat(24)),
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(text.lines().all(|line| line.len() <= text::COLUMNS + 4), "{text}");
    }
}
