//! `tidegate log`: the last lines of a running broker, for those who have no journal at hand.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tidegate_admin::report::log_line;
use tidegate_admin::routes::log::{LogLine, LogResponse};
use tidegate_model::rejections::text::plain;
use tidegate_model::text::{counted, instant, name};

use super::local::LocalArgs;
use super::via_upstream::{AdminClient, RemoteArgs};
use super::{decode, omissions};
use crate::output::{TerminalSize, safe_json, show_notice, time_column};
use crate::say;

/// Polling interval of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The arguments of `tidegate log`.
#[derive(Clone, Debug, Args)]
pub struct LogArgs {
    /// Keeps printing new lines until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    /// Prints JSON lines.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    local: LocalArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Prints the lines that the broker keeps: the last 500 from `info` up.
pub fn log(args: &LogArgs) -> anyhow::Result<ExitCode> {
    let admin = args.remote.reach(&args.local.settings())?;
    let mut after = 0;
    loop {
        let body = admin.get(&format!("/api/v1/log?after={after}"))?;
        let found: LogResponse = decode(&body)?;
        say(&shown(&found, args.json, TerminalSize::stdout())?)?;
        show_notice(&omissions(&body));
        if let AdminClient::Remote(remote) = &admin
            && after == 0
            && !args.json
        {
            show_notice(&format!(
                "Any command in these lines is to be run on the gateway {}.\n",
                name(&remote.gateway.name)
            ));
        }

        if !args.follow {
            return Ok(ExitCode::SUCCESS);
        }
        after = found.next;
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn shown(found: &LogResponse, json: bool, screen: Option<TerminalSize>) -> anyhow::Result<String> {
    let mut out = String::new();
    if found.missed > 0 && !json {
        out += &format!("({} missed)\n", counted(found.missed, "line was", "lines were"));
    }
    for line in &found.lines {
        out += &match screen {
            _ if json => safe_json(&serde_json::to_string(line)?) + "\n",
            Some(screen) => log_line::render(line.at, &line.level, &line.text, screen.columns),
            None => written(line) + "\n",
        };
    }
    Ok(out)
}

/// Formats a log line for a pipe or file: `2026-12-24 09:15:02Z  warn  bridge  text`.
pub fn written(line: &LogLine) -> String {
    let LogLine { at, level, part, text, .. } = line;
    let time = time_column(instant(*at), None);
    format!("{time}  {:<5}  {:<7}  {}", plain(level, 9), plain(part, 20), plain(text, 4000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_when_how_grave_and_who() {
        let line = LogLine {
            at: 1_798_104_902_000,
            level: "warn".into(),
            part: "bridge".into(),
            text: "away\u{1b}".into(),
            ..LogLine::default()
        };
        assert_eq!(written(&line), "2026-12-24 09:35:02Z  warn   bridge   away?");
        let found = LogResponse { missed: 2, lines: vec![line], ..LogResponse::default() };
        assert!(shown(&found, false, None).unwrap().starts_with("(2 lines"));
        assert!(shown(&found, true, None).unwrap().starts_with('{'));
    }
}
