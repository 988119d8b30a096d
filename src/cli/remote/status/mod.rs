//! `tidegate status`: the headline, the figures, and then the problems with their remedies.
//!
//! | file | owns |
//! |---|---|
//! | `figures` | which figures are shown, and their words |
//! | `bridges` | those of the bridges |
//! | `layout` | their order, and what fits a terminal |
//!
//! All of it comes from the overview, so a remote gateway shows the same as a local one.

mod bridges;
mod figures;
mod layout;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tidegate_admin::Overview;
use tidegate_admin::report::overview::alert::AlertCondition;
use tidegate_model::rejections::text::plain;

use super::local::LocalArgs;
use super::versions::{self, GatewayVersion};
use super::via_upstream::{AdminClient, RemoteArgs};
use crate::advice::AdviceFormatter;
use crate::output::{TerminalSize, show, show_json, show_notice, show_with_verdict};
use crate::{SettingsArgs, say};

/// The exit code when a condition of `--alert` is met.
const EXIT_ALERT: u8 = 2;

/// Which gateway to query, and the form of the output.
#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// Admin socket of the gateway.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["config", "data_dir", "gateway", "via"])]
    socket: Option<PathBuf>,
    /// As --config, but ignored if the file is missing; for health checks.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "socket"])]
    config_if_exists: Option<PathBuf>,
    #[command(flatten)]
    here: LocalArgs,
    /// Shows all problems and figures, as in a pipe.
    #[arg(long, conflicts_with_all = ["json", "overview", "alert"])]
    all: bool,
    /// Prints all figures as JSON.
    #[arg(long)]
    json: bool,
    /// Prints health, problems and main figures as JSON.
    #[arg(long, conflicts_with = "json")]
    overview: bool,
    /// Exits with 2 if the condition holds: offline=15m, full=7d, waiting=100000 or overdue=1; repeatable.
    #[arg(long, value_name = "CONDITION", conflicts_with_all = ["json", "overview"])]
    alert: Vec<AlertCondition>,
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
    versions::remember(&reach);

    let body = reach.get(if args.json { "/status" } else { "/api/v1/overview" })?;
    let code = print(args, &body, &settings, &reach)?;
    let running =
        if args.json { serde_json::from_str(&body).ok() } else { GatewayVersion::in_overview(&body) };
    if let Some(line) = running.and_then(|running| running.difference(&reach)) {
        show_notice(&format!("{line}\n"));
    }
    Ok(code)
}

/// Prints the gateway's response in the form that `args` ask for.
fn print(
    args: &StatusArgs,
    body: &str,
    settings: &SettingsArgs,
    reach: &AdminClient,
) -> anyhow::Result<ExitCode> {
    if args.json || args.overview {
        show_json(body)?;
        return Ok(ExitCode::SUCCESS);
    }
    show_notice(&super::omissions(body));
    let overview: Overview = super::decode(body)?;
    if !args.alert.is_empty() {
        return alert(&args.alert, &overview);
    }

    let advice = match &args.socket {
        Some(socket) => AdviceFormatter::of_socket(socket),
        None => AdviceFormatter::new(settings, reach),
    };
    match TerminalSize::stdout() {
        Some(screen) if !args.all => say(&layout::brief(&overview, &advice, screen))?,
        screen => {
            let whole = layout::whole(&overview, &advice, screen.map(|screen| screen.columns));
            show_with_verdict(&whole, &format!("In short: {}.\n", overview.health.headline))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn alert(alerts: &[AlertCondition], overview: &Overview) -> anyhow::Result<ExitCode> {
    let triggered: Vec<String> = alerts.iter().filter_map(|alert| alert.evaluate(overview)).collect();
    let gateway = plain(&overview.gateway.id, 60);
    if triggered.is_empty() {
        show(&format!("{gateway}: {}\n", overview.health.headline))?;
        return Ok(ExitCode::SUCCESS);
    }
    show(&format!("{gateway}: {}\n", triggered.join(", ")))?;
    Ok(ExitCode::from(EXIT_ALERT))
}
