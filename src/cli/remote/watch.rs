//! `tidegate watch`: messages as they pass.

use std::process::ExitCode;

use clap::Args;
use serde_json::Value;
use tidegate_admin::client::follow::follow;
use tidegate_admin::request::messages::WatchedMessage;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::time_of_day;
use tidegate_model::text::url::encode_segment;

use super::decode;
use super::local::LocalArgs;
use crate::output::{TerminalSize, complain, show, show_json, time_column};

/// Bytes of a payload that are printed.
const TEXT_BYTES_MAX: usize = 1024;

/// The arguments of `tidegate watch`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
It prints up to 20 messages per second, 1,024 bytes of each, and counts those that it skips. It never slows a device. It stops after 10 minutes or on Ctrl-C.

Examples:
  tidegate watch 'sensors/#'
  tidegate watch 'plant/#' --client pump-3
  tidegate watch --json 'sensors/+/temperature'")]
pub struct WatchArgs {
    /// Topic filter, quoted for the shell.
    #[arg(default_value = "#")]
    filter: String,
    /// Shows only what this client ID or user name publishes.
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// Prints JSON lines.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    local: LocalArgs,
}

/// Prints messages as they are published at the running gateway.
pub fn watch(args: &WatchArgs) -> anyhow::Result<ExitCode> {
    let socket = args.local.socket()?;
    let client = args.client.as_deref().unwrap_or_default();
    let filter = encode_segment(&args.filter);
    let name = encode_segment(client);
    let path = format!("/api/v1/watch?filter={filter}&client={name}");
    let mut events = follow(&socket, &path).map_err(|error| anyhow::anyhow!(error.sentence()))?;
    let from = if client.is_empty() { String::new() } else { format!(" from {}", plain(client, 200)) };
    complain(&format!("watching {}{from}", plain(&args.filter, 200)));
    let mut event = String::new();
    while let Some(line) = events.line()? {
        if let Some(name) = line.strip_prefix("event: ") {
            name.clone_into(&mut event);
        } else if let Some(data) = line.strip_prefix("data: ") {
            if event == "end" {
                complain("stopped after 10 minutes");
                return Ok(ExitCode::SUCCESS);
            }
            if args.json {
                show_json(data)?;
            } else {
                show(&shown(&event, data, TerminalSize::stdout())?)?;
            }
        }
    }
    anyhow::bail!("the gateway has stopped")
}

/// The start of a payload on one line.
pub(crate) fn payload(text: Option<&str>, hex: Option<&str>) -> String {
    match (text, hex) {
        (Some(text), _) => text.replace(['\n', '\r', '\t'], " "),
        (None, Some(hex)) => format!("0x{hex}"),
        (None, None) => String::new(),
    }
}

fn shown(event: &str, data: &str, screen: Option<TerminalSize>) -> anyhow::Result<String> {
    if event == "skipped" {
        let skipped: Value = serde_json::from_str(data)?;
        return Ok(format!("skipped: {}\n", skipped["skipped"]));
    }
    let message: WatchedMessage = decode(data)?;
    let time = time_column(time_of_day(message.at), screen);
    let client = message.client.as_deref().unwrap_or("(a will)");
    let text = payload(message.text.as_deref(), message.hex.as_deref());
    let topic = plain(&message.topic, 400);
    let text = plain(&text, TEXT_BYTES_MAX);
    let client = plain(client, 60);
    let bytes = message.bytes;
    Ok(format!("{time}  {client}  {topic}  {bytes} B  {text}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::safe_json;

    #[test]
    fn a_message_is_one_line_whatever_it_holds() {
        let message = WatchedMessage {
            at: 1_798_104_902_000,
            topic: "a/\u{9b}b".into(),
            client: Some("pump-3".into()),
            bytes: 9000,
            text: Some("{\n \"t\": 21.5\u{1b}[2J}".into()),
            ..WatchedMessage::default()
        };
        let json = serde_json::to_string(&message).unwrap();
        let line = shown("message", &json, None).unwrap();
        assert_eq!(line, "09:35:02Z  pump-3  a/?b  9000 B  {  \"t\": 21.5?[2J}\n");
        assert!(json.contains('\u{9b}') && !safe_json(&json).contains('\u{9b}'));
        assert_eq!(serde_json::from_str::<WatchedMessage>(&safe_json(&json)).unwrap(), message);
        assert_eq!(shown("skipped", "{\"skipped\":7}", None).unwrap(), "skipped: 7\n");
    }
}
