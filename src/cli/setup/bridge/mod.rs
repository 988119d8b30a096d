//! `tidegate bridge`: tests a bridge, shows where it forwards a topic, and adds to its budget.

pub mod probe;

use std::fmt::Write;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::config::rules::local_filter;
use tidegate_bridge::targets::sharding::{TopicDestination, TopicRoute, destinations, shares};
use tidegate_model::rejections::text::plain;
use tidegate_model::topic;
use tidegate_settings::{LoadedConfig, SettingsError};

use crate::remote::grant::{GrantArgs, grant};
use crate::{SettingsArgs, say};

/// Longest topic that is repeated in the output, in bytes.
const TOPIC_BYTES_MAX: usize = 256;

/// Commands about bridges.
#[derive(Clone, Debug, Args)]
pub struct BridgeArgs {
    #[command(subcommand)]
    command: BridgeCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum BridgeCommand {
    /// Connects, logs in and sends one message; prints a line for each step.
    Test(probe::ProbeArgs),
    /// Adds to the data budget of a running bridge, for this period.
    Grant(GrantArgs),
    /// Shows a topic's rule, priority, queue limits and central broker.
    Where {
        /// The local topic, such as sensors/a.
        topic: String,
        #[command(flatten)]
        settings: SettingsArgs,
    },
}

pub fn bridge(args: &BridgeArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        BridgeCommand::Test(args) => probe::probe_bridges(args),
        BridgeCommand::Grant(args) => grant(args),
        BridgeCommand::Where { topic, settings } => locate(topic, settings),
    }
}

fn locate(topic: &str, settings: &SettingsArgs) -> anyhow::Result<ExitCode> {
    let loaded = super::load(settings)?;
    let settings = &loaded.settings;
    let shown = plain(topic, TOPIC_BYTES_MAX);
    if let Err(error) = topic::check_name(topic, &settings.limits) {
        return Err(SettingsError::whole(format!("\"{shown}\" {error}")).into());
    }
    let found = destinations(&settings.bridges, topic);
    if found.is_empty() {
        say("there is no [[bridge]] in this configuration\n")?;
    }
    for (index, destination) in found.iter().enumerate() {
        let mut text = sentence(destination);
        match &destination.route {
            Some(route) if destination.exclusion.is_none() => text += &details(&loaded, index, route),
            None if topic::is_queue(topic) => {
                text += "  only a rule with its whole name forwards a named queue\n"
            }
            _ => {}
        }
        crate::output::show(&text)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The deciding rules of the bridge at `index`, with their places, and the limits of the topic's queue.
fn details(loaded: &LoadedConfig, index: usize, route: &TopicRoute) -> String {
    let mut bridges = loaded.settings.bridges.chunk_by(|one, other| one.bridge() == other.bridge());
    let link = &bridges.nth(index).expect("each destination is that of a bridge")[0];
    let place = |rule: usize, key: &str| loaded.source(&format!("bridge[{index}].out[{rule}].{key}"));

    let filter = plain(&local_filter(&link.out[route.rule]), TOPIC_BYTES_MAX);
    let mut text = format!("  rule      \"{filter}\" at {}\n", place(route.rule, "filter"));

    let set_at = route.priority_rule.map(|rule| format!(", set at {}", place(rule, "priority")));
    text += &format!("  priority  {}{}\n", route.priority.word(), set_at.unwrap_or_default());

    let queue = loaded.queue_in_effect(&route.queue);
    let limits = if queue.limits.is_empty() { "no limit but the disk" } else { &queue.limits };
    text + &format!("  queue     {}  {limits}\n", queue.name)
}

fn sentence(destination: &TopicDestination) -> String {
    let bridge = &destination.bridge;
    let Some(topic) = &destination.topic else {
        return format!("{bridge}: no `out` rule matches this topic\n");
    };
    if let Some(filter) = &destination.exclusion {
        return format!(
            "{bridge}: not forwarded, because exclude has \"{}\"\n",
            plain(filter, TOPIC_BYTES_MAX)
        );
    }
    let there = plain(topic, TOPIC_BYTES_MAX);
    match destination.brokers.split_first() {
        None => format!("{bridge}: goes to the central broker as {there}\n"),
        Some((own, [])) => format!("{bridge}: goes to {own} as {there}\n"),
        Some((own, others)) => {
            format!(
                "{bridge}: goes to {own} as {there}; while {own} is offline, to {}\n",
                others.join(", then ")
            )
        }
    }
}

/// One sentence for each bridge with `keep_alive = "auto"`, for `tidegate check`.
pub fn late_wills(links: &[LinkConfig]) -> Vec<String> {
    let sentence = |link: &LinkConfig| {
        // The central broker publishes the will after one and a half times the keep-alive [MQTT-3.1.2-22].
        let bridge = link.bridge();
        let minutes = (u64::from(link.keep_alive_secs) * 3).div_ceil(120);
        format!(
            "with keep_alive = \"auto\", the central broker of {bridge} notices a dead gateway and \
             publishes its will up to {minutes} min later"
        )
    };
    let mut sentences: Vec<String> =
        links.iter().filter(|link| link.is_keep_alive_auto).map(sentence).collect();
    sentences.dedup();
    sentences
}

/// Each shard's share of the topics, as TOML comments for `tidegate check`.
pub fn table(links: &[LinkConfig]) -> String {
    let mut out = String::new();
    for (bridge, shares) in shares(links) {
        write!(out, "\n# {} central brokers share the topics of bridge {bridge}:\n", shares.len())
            .expect("a String takes every write");
        for share in shares {
            let others = match &share.backups[..] {
                [] => String::new(),
                backups => format!("; while it is offline: {}", backups.join(", then ")),
            };
            let broker = &share.broker;
            let percent = share.percent;
            let client = plain(&share.client_id, 60);
            writeln!(out, "#   {broker:<12} {percent:>3} % of the topics, as client {client}{others}")
                .expect("a String takes every write");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rare_pings_make_the_will_late() {
        let fixed = LinkConfig { name: "dc".into(), ..LinkConfig::default() };
        let auto = LinkConfig { is_keep_alive_auto: true, keep_alive_secs: 1_160, ..fixed.clone() };
        let said = late_wills(&[fixed, auto.clone(), auto]);
        assert!(matches!(&said[..], [one] if one.ends_with("its will up to 29 min later")), "{said:?}");
    }

    #[test]
    fn the_answer_is_a_sentence_for_each_bridge() {
        let destination = |topic: Option<&str>, brokers: &[&str]| {
            let brokers = brokers.iter().map(|name| (*name).to_owned()).collect();
            sentence(&TopicDestination {
                bridge: "dc".into(),
                topic: topic.map(str::to_owned),
                brokers,
                ..TopicDestination::default()
            })
        };
        assert_eq!(destination(None, &[]), "dc: no `out` rule matches this topic\n");
        assert_eq!(destination(Some("s/a"), &[]), "dc: goes to the central broker as s/a\n");
        assert_eq!(
            destination(Some("s/a"), &["b", "c", "a"]),
            "dc: goes to b as s/a; while b is offline, to c, then a\n"
        );
    }
}
