//! `tidegate publish`: one message, to see who gets it.

use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use tidegate_admin::client;
use tidegate_model::rejections::text::plain;

use super::decode;
use super::local::LocalArgs;
use crate::output::show;

/// The most bytes of the topic that the confirmation shows.
const TOPIC_BYTES_MAX: usize = 200;

/// The arguments of `tidegate publish`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
The message has QoS 1 and goes to subscribers, queues and bridges like any other.

Examples:
  tidegate publish plant/pump/3/set on
  tidegate publish --retain plant/mode night")]
pub struct PublishArgs {
    /// Topic to publish to, without wildcards.
    topic: String,
    /// Payload of the message, as text.
    text: String,
    /// Sets the RETAIN flag.
    #[arg(long)]
    retain: bool,
    #[command(flatten)]
    local: LocalArgs,
}

/// Publishes, and prints whether there was a subscriber.
pub fn publish(args: &PublishArgs) -> anyhow::Result<ExitCode> {
    let socket = args.local.socket()?;
    let draft = json!({ "topic": args.topic, "text": args.text, "retain": args.retain });
    let response = client::post_text(&socket, "/api/v1/publish", &draft.to_string());
    let response = response.map_err(|error| anyhow::anyhow!(error.sentence()))?;
    let response: Value = decode(&response)?;
    let topic = plain(&args.topic, TOPIC_BYTES_MAX);
    show(&match response["subscribed"].as_bool() {
        Some(true) => format!("Published to {topic}.\n"),
        _ => format!("Published to {topic}. There are no subscribers.\n"),
    })?;
    Ok(ExitCode::SUCCESS)
}
