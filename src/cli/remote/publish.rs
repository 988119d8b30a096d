//! `tidegate publish`: one message, to see who gets it.

use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use tidegate_admin::client;
use tidegate_model::refusals::text::plain;

use super::decode;
use super::local::Here;
use crate::say;

/// Bytes of a topic that is repeated.
const TOPIC_BYTES_MAX: usize = 200;

/// What to publish, at which broker.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
The message goes the way of any other one: to devices, to queues, and through bridges. It is sent with QoS 1.

Examples:
  tidegate publish plant/pump/3/set on
  tidegate publish --retain plant/mode night")]
pub struct PublishArgs {
    /// Its topic.
    topic: String,
    /// What it says.
    text: String,
    /// The broker keeps it for those who subscribe later.
    #[arg(long)]
    retain: bool,
    #[command(flatten)]
    local: Here,
}

/// Publishes, and prints whether there was a subscriber.
pub fn publish(args: &PublishArgs) -> anyhow::Result<ExitCode> {
    let socket = args.local.socket()?;
    let draft = json!({ "topic": args.topic, "text": args.text, "retain": args.retain });
    let answer = client::post_text(&socket, "/api/v1/publish", &draft.to_string());
    let answer = answer.map_err(|error| anyhow::anyhow!(error.sentence()))?;
    let answer: Value = decode(&answer)?;
    let topic = plain(&args.topic, TOPIC_BYTES_MAX);
    say(&match answer["subscribed"].as_bool() {
        Some(true) => format!("Published to {topic}.\n"),
        _ => format!("Published to {topic}. Nobody has subscribed to it.\n"),
    })?;
    Ok(ExitCode::SUCCESS)
}
