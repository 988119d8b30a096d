//! `tidegate retained`: lists, deletes and resends retained messages.

use std::fmt::Write as _;
use std::io::{IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use tidegate_admin::client;
use tidegate_admin::request::messages::{
    RetainedCount, RetainedDeleted, RetainedMessage, RetainedPage, RetainedResend,
};
use tidegate_model::rejections::text::plain;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{counted, instant};
use tidegate_model::topic::has_wildcard;

use super::decode;
use super::local::LocalArgs;
use super::watch::payload;
use crate::output::{TerminalSize, confirm, safe_json, show, time_column};
use crate::say;

/// Messages per request.
const PAGE_MESSAGES: usize = 500;
/// Bytes of a payload that are printed.
const TEXT_BYTES_MAX: usize = 200;

/// The arguments of `tidegate retained`.
#[derive(Clone, Debug, Args)]
pub struct RetainedArgs {
    #[command(subcommand)]
    what: RetainedJob,
    #[command(flatten)]
    local: LocalArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum RetainedJob {
    /// Lists retained messages with the start of each payload.
    List {
        /// Topic filter, quoted for the shell; # excludes $ topics.
        #[arg(default_value = "#")]
        filter: String,
        /// Prints JSON lines.
        #[arg(long)]
        json: bool,
    },
    /// Deletes retained messages; subscribers get an empty message for each.
    Delete {
        /// A topic, or a topic filter, quoted for the shell.
        topic: String,
        /// Deletes all that the filter matches without confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Sends all retained messages to the central brokers again, after the backlog.
    Resend {
        /// Name of a bridge. Default: all bridges.
        bridge: Option<String>,
    },
}

/// `tidegate retained`.
pub fn retained(args: &RetainedArgs) -> anyhow::Result<ExitCode> {
    let socket = args.local.socket()?;
    match &args.what {
        RetainedJob::Delete { topic, yes } if has_wildcard(topic) => {
            return delete_matching(&socket, topic, *yes);
        }
        RetainedJob::Delete { topic, .. } => {
            let path = format!("/api/v1/retained?topic={}", encode_segment(topic));
            client::delete(&socket, &path).map_err(|error| anyhow!(error.sentence()))?;
            say("The retained message is deleted.\n")?;
        }
        RetainedJob::Resend { bridge } => {
            let query = bridge.as_ref().map(|name| format!("?bridge={}", encode_segment(name)));
            let path = format!("/api/v1/retained/resend{}", query.unwrap_or_default());
            let body = client::post(&socket, &path).map_err(|error| anyhow!(error.sentence()))?;
            for name in decode::<RetainedResend>(&body)?.bridges {
                say(&format!("The bridge {name} resends its retained messages after its backlog.\n"))?;
            }
        }
        RetainedJob::List { filter, json } => {
            let mut after = String::new();
            loop {
                let path = format!(
                    "/api/v1/retained?filter={}&limit={PAGE_MESSAGES}{after}",
                    encode_segment(filter)
                );
                let body = client::get(&socket, &path).map_err(|error| anyhow!(error.sentence()))?;
                let found: RetainedPage = decode(&body)?;
                let print = if *json { say } else { show };
                print(&shown(&found.retained, *json, TerminalSize::stdout())?)?;
                let Some(next) = found.next else { break };
                after = format!("&after={}", encode_segment(&next));
            }
            if filter.starts_with(['#', '+']) && TerminalSize::stdout().is_some() && !*json {
                show(
                    "Topics that begin with $ are left out: name their first level, as in '$online/#' or '$SYS/#'.\n",
                )?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Deletes the retained messages that match `filter`, page by page. Without `yes`, asks for confirmation.
fn delete_matching(socket: &Path, filter: &str, yes: bool) -> anyhow::Result<ExitCode> {
    let path = format!("/api/v1/retained/matching?filter={}", encode_segment(filter));
    let body = client::get(socket, &path).map_err(|error| anyhow!(error.sentence()))?;
    let count = decode::<RetainedCount>(&body)?.count;
    let filter = plain(filter, TEXT_BYTES_MAX);
    if count == 0 {
        let sudo = tidegate_files::sudo::prefix();
        bail!("no retained message matches {filter}; `{sudo}tidegate retained list` lists them");
    }
    let retained = |count| counted(count, "retained message", "retained messages");
    let found = format!("{filter} matches {}", retained(count));
    if !yes && !stdin().is_terminal() {
        bail!("{found}; add --yes to delete them");
    }
    if !yes
        && !confirm(&format!("{found}. Subscribers and bridges get an empty message for each. Delete them?"))?
    {
        say("Nothing was changed.\n")?;
        return Ok(ExitCode::FAILURE);
    }
    let mut deleted = 0;
    let mut after = String::new();
    loop {
        let body = client::delete(socket, &format!("{path}{after}"))
            .map_err(|error| anyhow!("stopped after {}: {}", retained(deleted), error.sentence()))?;
        let page: RetainedDeleted = decode(&body)?;
        deleted += page.deleted;
        let Some(next) = page.next else { break };
        after = format!("&after={}", encode_segment(&next));
    }
    say(&format!("Deleted {}.\n", retained(deleted)))?;
    Ok(ExitCode::SUCCESS)
}

fn shown(messages: &[RetainedMessage], json: bool, screen: Option<TerminalSize>) -> anyhow::Result<String> {
    let mut out = String::new();
    for message in messages {
        if json {
            out += &safe_json(&serde_json::to_string(message)?);
            out.push('\n');
            continue;
        }
        let text = payload(message.text.as_deref(), message.hex.as_deref());
        let topic = plain(&message.topic, 400);
        let text = plain(&text, TEXT_BYTES_MAX);
        let known = time_column(instant(message.at), screen);
        let time = if message.time_unknown { format!("{:1$}", "time unknown", known.len()) } else { known };
        let _ = writeln!(out, "{time}  {topic}  {} B  {text}", message.bytes);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retained_message_is_one_line_whatever_it_holds() {
        let message = RetainedMessage {
            topic: "plant/\u{9b}mode".into(),
            at: 1_798_104_902_000,
            bytes: 6,
            text: Some("a\nb\u{1b}[2".into()),
            ..RetainedMessage::default()
        };
        let line = shown(std::slice::from_ref(&message), false, None).unwrap();
        assert_eq!(line, "2026-12-24 09:35:02Z  plant/?mode  6 B  a b?[2\n");
        let json = shown(std::slice::from_ref(&message), true, None).unwrap();
        assert_eq!(serde_json::from_str::<RetainedMessage>(&json).unwrap(), message);
    }

    #[test]
    fn an_unknown_time_is_marked_in_its_column() {
        let message = RetainedMessage { topic: "a".into(), time_unknown: true, ..RetainedMessage::default() };
        let line = shown(&[message], false, None).unwrap();
        assert!(line.starts_with("time unknown          a  0 B"), "{line}");
    }
}
