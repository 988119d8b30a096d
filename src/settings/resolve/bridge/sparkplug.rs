//! Warnings about bridges that would drop or reorder Sparkplug B messages.
//!
//! An edge node numbers its messages across all of its topics, and publishes all but NDEATH with QoS 0. A
//! host that sees a gap, or an NDEATH behind the next NBIRTH, takes the node's data for stale. The rules are
//! tried on one topic of each message type, for each node that a filter names.

use tidegate_bridge::config::rules::{Direction, RuleSet};
use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_bridge::targets::sharding::key_of;
use tidegate_model::bridge::priority::PriorityRules;
use tidegate_model::{Priority, topic};

const NAMESPACE: &str = "spBv1.0";
/// What an edge node publishes. Topics of the types that begin with `D` end with a device.
const MESSAGE_TYPES: [&str; 6] = ["NBIRTH", "NDATA", "NDEATH", "DBIRTH", "DDATA", "DDEATH"];

/// What a bridge does with one of a node's topics.
struct Forwarded<'a> {
    remote_topic: String,
    rule: &'a Rule,
    priority: Priority,
}

/// Adds the warnings for the bridge with these links, each once.
pub fn add_warnings(links: &[LinkConfig], warnings: &mut Vec<String>) {
    let Some(link) = links.first() else { return };
    let rules = RuleSet::new(Direction::Out, &link.out);
    let priority_rules = rules.priority_rules();
    for (filter, _) in rules.subscriptions() {
        let topics = topics_of_node(filter);
        if !topics.iter().any(|topic| topic::matches(filter, topic)) {
            continue;
        }
        let node: Vec<_> =
            topics.iter().filter_map(|topic| forwarded(&rules, &priority_rules, topic)).collect();
        let found = [drops(&node), priorities(&node), live_first(link, &node), shards(links, &node)];
        for what in found.into_iter().flatten() {
            let warning = format!("bridge \"{}\": {what}", link.bridge());
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }
}

/// The topics of a node that the filter is about. None if the filter does not name Sparkplug's namespace.
fn topics_of_node(filter: &str) -> Vec<String> {
    let levels: Vec<&str> = filter.split('/').collect();
    let Some(at) = levels.iter().position(|level| *level == NAMESPACE) else { return Vec::new() };
    let level =
        |at: usize| levels.get(at).copied().filter(|level| !["+", "#"].contains(level)).unwrap_or("x");
    let group = level(at + 1);
    let node = level(at + 3);
    let device = level(at + 4);
    let namespace = (0..=at).map(level).collect::<Vec<_>>().join("/");
    let topic = |kind: &str| match kind.starts_with('D') {
        true => format!("{namespace}/{group}/{kind}/{node}/{device}"),
        false => format!("{namespace}/{group}/{kind}/{node}"),
    };
    // Return no topics for `spBv1.0/STATE/`, which belongs to host applications.
    if group == "STATE" { Vec::new() } else { MESSAGE_TYPES.map(topic).into() }
}

fn forwarded<'a>(rules: &'a RuleSet, priority_rules: &PriorityRules, topic: &str) -> Option<Forwarded<'a>> {
    let (remote_topic, rule) = rules.map(topic)?;
    Some(Forwarded { remote_topic, rule, priority: priority_rules.priority_of(topic, false)? })
}

fn drops(node: &[Forwarded<'_>]) -> Option<String> {
    let Rule { local_prefix, filter, .. } = node.iter().find(|topic| !topic.rule.keep_qos0)?.rule;
    Some(format!(
        "Sparkplug publishes with QoS 0, so an outage drops its messages and an NBIRTH can overtake an NDEATH: set keep_qos0 = true in \
         the rule for {local_prefix}{filter}"
    ))
}

fn priorities(node: &[Forwarded<'_>]) -> Option<String> {
    let what = "rules with different priorities reorder the Sparkplug messages of a node: give all rules that match them the same `priority`";
    node.windows(2).any(|pair| pair[0].priority != pair[1].priority).then(|| what.to_owned())
}

fn live_first(link: &LinkConfig, node: &[Forwarded<'_>]) -> Option<String> {
    let what = "live_first reorders Sparkplug messages after an outage: remove it, or set priority = \"high\" or \"low\" in their rule";
    (link.live_first && node.iter().any(|topic| topic.priority == Priority::Normal)).then(|| what.to_owned())
}

fn shards(links: &[LinkConfig], node: &[Forwarded<'_>]) -> Option<String> {
    let place = |topic: &Forwarded<'_>| (key_of(&topic.remote_topic, topic.rule), topic.rule.masters);
    let pair = node.windows(2).find(|pair| links.len() > 1 && place(&pair[0]) != place(&pair[1]))?;
    let Forwarded { remote_topic, rule, .. } = &pair[1];
    let remedy = match remote_topic.split('/').position(|level| level == NAMESPACE) {
        Some(at) => format!("set key = [{}, {}] and the same `masters`", at + 2, at + 4),
        None => "set `key` to the levels of group and node".to_owned(),
    };
    Some(format!(
        "Sparkplug messages of one node go to different central brokers, out of order: {remedy} for {}{}",
        rule.local_prefix, rule.filter
    ))
}
