//! Names and patterns that do not reach the queue that their author has in mind.

use tidegate_bridge::config::LinkConfig;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::queue_names::BridgeQueueSelector;
use tidegate_model::glob::pattern_matches;
use tidegate_model::limits::{BridgeQueueName, LimitKey};
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{Priority, QueueDef, text};

use super::{ConfigReview, Finding, LIMIT_CAUTION};
use crate::nearest;

const STILL_GOVERNS: &str = "It still governs the stored messages of a removed bridge, so keep it until \
                             `tidegate queue list` shows none";
/// What other places put before the name of a queue.
const QUEUE_PREFIXES: [&str; 3] = [QUEUE_PREFIX, "/queue/", BRIDGE_PREFIX];

/// Whether the `client` of a rule is meant for a bridge or a named queue.
pub(crate) fn names_no_client(pattern: &str, links: &[LinkConfig]) -> bool {
    pattern.starts_with(BRIDGE_PREFIX)
        || pattern.starts_with(QUEUE_PREFIX)
        || bare_bridge(pattern, links).is_some()
}

/// Whether the name of a definition has a prefix that does not belong there.
pub(crate) fn is_misnamed_definition(def: &QueueDef) -> bool {
    QUEUE_PREFIXES.iter().any(|prefix| def.name.starts_with(prefix))
}

/// Checks the `client` of the `[[queue_rule]]` at `index`. `queues` has every priority of every bridge.
pub(super) fn of_rule(
    review: ConfigReview<'_>,
    index: usize,
    queues: &[BridgeQueueName<'_>],
) -> Option<Finding> {
    let links = &review.settings.bridges;
    let rule = &review.settings.limits.queue_rules[index];
    let pattern = &*rule.client_pattern;

    let what = if let Some(name) = pattern.strip_prefix(QUEUE_PREFIX) {
        format!(
            "this rule has no effect on a named queue, which has the limits of [[queue_def]] and [queue]; \
             move its keys into a [[queue_def]] with name = \"{}\"",
            text::topic(name)
        )
    } else if let Some(name) = pattern.strip_prefix(BRIDGE_PREFIX) {
        if queues.iter().any(|queue| rule.matches(queue)) {
            return None;
        }
        unmatched_bridge(name, links)
    } else {
        let bridge = bare_bridge(pattern, links)?;
        format!(
            "this rule is for a client with the ID \"{pattern}\", and the bridge \"{bridge}\" keeps its other \
             limits; for the bridge, move the keys into {}",
            table_for(pattern, links)
        )
    };
    Some(Finding { key: format!("queue_rule[{index}].client"), what: format!("{what}. {LIMIT_CAUTION}") })
}

/// The bridge that `pattern` names as commands do, without `$bridge/`.
fn bare_bridge<'a>(pattern: &str, links: &'a [LinkConfig]) -> Option<&'a str> {
    let name = BridgeQueueSelector::parse(pattern)?.link;
    let is_named =
        |link: &&LinkConfig| link.name.starts_with(name) && (link.name == name || link.bridge() == name);
    links.iter().find(is_named).map(LinkConfig::bridge)
}

/// The warning for the pattern `$bridge/<name>`, which matches no queue of `links`.
fn unmatched_bridge(name: &str, links: &[LinkConfig]) -> String {
    let table = table_for(name, links);
    if let Some(suffix) = name.find(':').map(|at| &name[at..])
        && !Priority::ALL.iter().any(|priority| pattern_matches(suffix, priority.suffix()))
    {
        return format!(
            "this rule has no effect, because no queue's name ends in \"{}\", so the other rules or [queue] \
             apply; move its keys into {table}",
            text::name(suffix)
        );
    }
    format!(
        "\"{BRIDGE_PREFIX}{}\" matches no queue of a configured bridge, so those have the limits of the other rules \
         or [queue]. {STILL_GOVERNS}. To limit a configured bridge, write {table}",
        text::topic(name)
    )
}

/// The table that selects just the queues of the pattern `$bridge/<name>`, if one can. A wider table would
/// put the limit of a live queue, a shard or a removed bridge on another backlog.
pub(super) fn equivalent_table(name: &str, links: &[LinkConfig]) -> Option<String> {
    let (link, priority) = name.split_once(':').unwrap_or((name, ""));
    let bridge = link.strip_suffix("/*").unwrap_or(link);
    let is_configured = bridge == "*" || links.iter().any(|link| link.bridge() == bridge);
    (is_configured && matches!(priority, "" | "high" | "low")).then(|| table_for(name, links))
}

/// The table that selects what `name`, such as `dc:low`, was probably meant to.
fn table_for(name: &str, links: &[LinkConfig]) -> String {
    let (link, priority) = name.split_once(':').unwrap_or((name, ""));
    let (bridge, shard) = link.split_once('/').unwrap_or((link, "*"));
    let scope = if shard == "*" { "" } else { " (for all of its shards)" };

    let mut selectors = Vec::new();
    if let Some(bridge) = nearest_bridge(bridge, links) {
        selectors.push(format!("bridge = \"{bridge}\"{scope}"));
    } else if bridge != "*" {
        selectors.push("the bridge's name".to_owned());
    }
    if priority == "live" {
        selectors.push("priority = \"normal\" (for its whole backlog)".to_owned());
    } else if !priority.is_empty() {
        let word = nearest(priority, Priority::ALL.map(Priority::word));
        selectors.push(word.map_or("its priority".to_owned(), |word| format!("priority = \"{word}\"")));
    }

    match selectors.is_empty() {
        true => "a [[bridge_queue]]".to_owned(),
        false => format!("a [[bridge_queue]] with {}", selectors.join(" and ")),
    }
}

fn nearest_bridge<'a>(name: &str, links: &'a [LinkConfig]) -> Option<&'a str> {
    let mut bridges: Vec<&str> = links.iter().map(LinkConfig::bridge).collect();
    bridges.dedup();
    bridges.iter().copied().find(|bridge| *bridge == name).or_else(|| nearest(name, bridges.iter().copied()))
}

/// Each `[[bridge_queue]]` for a bridge that is not configured.
pub(super) fn of_tables(review: ConfigReview<'_>) -> impl Iterator<Item = Finding> {
    let links = &review.settings.bridges;
    review.settings.limits.bridge_queues.iter().enumerate().filter_map(move |(index, table)| {
        let name = table.bridge.as_deref().filter(|name| links.iter().all(|link| link.bridge() != *name))?;
        let remedy = match nearest_bridge(name, links) {
            Some(near) => format!("write \"{near}\""),
            None => "correct the name, or leave this key out for all bridges".to_owned(),
        };
        let what = format!(
            "there is no bridge \"{}\", so the configured bridges do not get this table's limits. \
             {STILL_GOVERNS}. Otherwise {remedy}. {LIMIT_CAUTION}",
            text::name(name)
        );
        Some(Finding { key: format!("bridge_queue[{index}].bridge"), what })
    })
}

/// Each `[[queue_def]]` that is meant for another queue than the one that it names.
pub(super) fn of_definitions(review: ConfigReview<'_>) -> impl Iterator<Item = Finding> {
    review.settings.limits.queue_defs.iter().enumerate().filter_map(move |(index, def)| {
        let path = |key: &str| format!("queue_def[{index}].{key}");
        if def.is_for_subscription() {
            let key = LimitKey::ALL.into_iter().find(|key| review.origins.is_set(&path(key.name())))?;
            let what = format!(
                "does not apply to a durable subscription, which has the limits of [[queue_rule]] and [queue]; \
                 set the limits in a [[queue_rule]] with client = \"{}\". {LIMIT_CAUTION}",
                text::topic(&def.name)
            );
            return Some(Finding { key: path(key.name()), what });
        }

        let prefix = QUEUE_PREFIXES.into_iter().find(|prefix| def.name.starts_with(prefix))?;
        let meant = text::topic(&def.name[prefix.len()..]);
        let remedy = match prefix {
            BRIDGE_PREFIX => format!("set a bridge's limits in {}", table_for(&meant, &review.settings.bridges)),
            _ => format!("write name = \"{meant}\""),
        };
        let what = format!(
            "{prefix} counts as a part of the name, so this defines a separate named queue, and does not apply \
             to \"{meant}\"; once that separate queue is empty, {remedy}. {LIMIT_CAUTION}"
        );
        Some(Finding { key: path("name"), what })
    })
}
