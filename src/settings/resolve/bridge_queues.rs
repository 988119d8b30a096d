//! `[[bridge_queue]]`: the limits of bridges, key by key.

use std::collections::BTreeSet;

use tidegate_bridge::config::LinkConfig;
use tidegate_model::limits::{BridgeQueueLimits, BridgeQueueName, LimitKey, LimitSource, QueueRule};
use tidegate_model::{BrokerConfig, Priority, text};

use super::KeyCheck;
use super::backlogs::named;
use super::bridge::priority;
use crate::place::{KeySource, SettingsError};
use crate::raw::RawBridgeQueue;

/// The most `[[bridge_queue]]` sections.
const TABLES_MAX: usize = 256;

/// Checks all tables. A key that a later layer sets again for the same selectors is taken out, of `raw` too,
/// so that the effective configuration loads as one file.
pub(super) fn tables(
    raw: &mut [RawBridgeQueue],
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<Vec<BridgeQueueLimits>, SettingsError> {
    if raw.len() > TABLES_MAX {
        return check
            .fail("bridge_queue", format!("expected at most {TABLES_MAX} tables, found {}", raw.len()));
    }

    let mut tables = Vec::with_capacity(raw.len());
    for index in 0..raw.len() {
        tables.push(table(index, &raw[index], limits, check)?);
        for key in tables[index].keys.clone() {
            if let Some(loser) = superseded(&tables, index, key, check)? {
                tables[loser].keys.retain(|kept| *kept != key);
                raw[loser].remove(key);
            }
        }
    }
    Ok(tables)
}

fn table(
    index: usize,
    raw: &RawBridgeQueue,
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<BridgeQueueLimits, SettingsError> {
    let at = format!("bridge_queue[{index}]");
    if let Some(name) = &raw.bridge
        && (name.is_empty() || name.contains(['*', '/', ':']))
    {
        let what = format!(
            "expected the name of one bridge, such as \"datacenter\", found \"{}\"; leave this key out for all \
             bridges, and select a priority with `priority`",
            text::name(name)
        );
        return check.fail(&format!("{at}.bridge"), what);
    }

    let mut table = BridgeQueueLimits { bridge: raw.bridge.as_deref().map(Box::from), ..Default::default() };
    if let Some(word) = &raw.priority {
        table.priority = Some(priority(word, &format!("{at}.priority"), check)?);
    }

    check.apply(&at, raw, &mut table.limits)?;
    table.limits.overflow = raw.overflow.unwrap_or_default().0;
    table.limits.backlog = named(&format!("{at}.backlog"), raw.backlog.as_deref(), &limits.backlogs, check)?;
    table.keys = LimitKey::ALL.into_iter().filter(|key| check.origins.is_set(&path(index, *key))).collect();
    Ok(table)
}

/// If an earlier table has `key` and the selectors of the table `index`: the one of the two that loses it.
fn superseded(
    tables: &[BridgeQueueLimits],
    index: usize,
    key: LimitKey,
    check: &KeyCheck<'_>,
) -> Result<Option<usize>, SettingsError> {
    let table = &tables[index];
    let is_rival = |other: &BridgeQueueLimits| {
        other.bridge == table.bridge && other.priority == table.priority && other.keys.contains(&key)
    };
    let Some(rival) = tables[..index].iter().position(is_rival) else { return Ok(None) };

    let earlier = check.origins.of(&path(rival, key));
    let later = check.origins.of(&path(index, key));
    if earlier.is_in_file_of(&later) && key.differs(&tables[rival].limits, &table.limits) {
        let what = format!(
            "{earlier} sets another value for the same queues; keep one of the two, or give this table \
             another `bridge` or `priority`"
        );
        return check.fail(&path(index, key), what);
    }

    // Rank the sources by layer: files add their tables in order, but a variable or a flag can change any table.
    let layer = |source: &KeySource| match source {
        KeySource::Flag(_) => 2,
        KeySource::Variable(_) => 1,
        _ => 0,
    };
    Ok(Some(if layer(&earlier) > layer(&later) { index } else { rival }))
}

/// Fails if a table overrides what a `[[queue_rule]]` sets for only some of the table's queues. Such a rule is
/// an exception, for example for alarms, and the table could delete what it has kept.
pub(super) fn check_keep_exceptions(
    limits: &BrokerConfig,
    links: &[LinkConfig],
    check: &KeyCheck<'_>,
) -> Result<(), SettingsError> {
    if limits.bridge_queues.is_empty() {
        return Ok(());
    }

    for name in possible_queues(limits, links) {
        let resolved = limits.limits_of(&name);
        let LimitSource::Rule(rule_at) = resolved.first_match else { continue };
        let Some(queue) = BridgeQueueName::parse(&name) else { continue };
        let rule = &limits.queue_rules[rule_at];

        for key in LimitKey::ALL.into_iter().filter(|key| key.differs(&rule.limits, &resolved.limits)) {
            if let LimitSource::Table(at) = resolved.source(key)
                && let Some(place) = check.origins.exactly(&format!("queue_rule[{rule_at}].{}", key.name()))
                && let Some(remedy) = remedy_if_narrower(rule, &limits.bridge_queues[at], &queue, links)
            {
                let pattern = text::topic(&rule.client_pattern);
                let what = format!(
                    "would override what {place} sets for \"{pattern}\" alone, which could delete stored \
                     messages; {remedy}"
                );
                return check.fail(&path(at, key), what);
            }
        }
    }
    Ok(())
}

/// The queues of the configured bridges, and of those that only a rule names: a removed bridge can still have
/// a backlog. A `*` in a name stands for any such bridge.
fn possible_queues(limits: &BrokerConfig, links: &[LinkConfig]) -> impl Iterator<Item = String> {
    let of_rules = limits.queue_rules.iter().filter_map(|rule| BridgeQueueName::parse(&rule.client_pattern));
    let of_rules: BTreeSet<&str> =
        of_rules.map(|queue| queue.link).filter(|link| !link.contains(':')).collect();
    let all = links.iter().map(LinkConfig::session_id).chain(of_rules.into_iter().map(str::to_owned));
    all.flat_map(|link| Priority::ALL.map(|priority| priority.queue_of(&link)))
}

/// What to write instead, if `rule` singles `queue` out among the queues of `table`.
fn remedy_if_narrower(
    rule: &QueueRule,
    table: &BridgeQueueLimits,
    queue: &BridgeQueueName<'_>,
    links: &[LinkConfig],
) -> Option<String> {
    let misses = |link: &str, priority: Priority| {
        BridgeQueueName::parse(&priority.queue_of(link)).is_some_and(|other| !rule.matches(&other))
    };
    let missed_links = || links.iter().filter(|link| misses(&link.session_id(), queue.priority));
    let is_for_shard = missed_links().any(|link| link.bridge() == queue.bridge());
    let is_for_bridge = missed_links().any(|link| link.bridge() != queue.bridge());
    let is_for_priority = Priority::ALL.into_iter().any(|priority| misses(queue.link, priority));
    let is_for_live = queue.priority == Priority::Live && misses(queue.link, Priority::Normal);

    if is_for_shard || is_for_live {
        let remedy = "a [[bridge_queue]] cannot select only those queues, so set this key for the others in a \
                      [[queue_rule]] below that one";
        return Some(remedy.to_owned());
    }
    let is_narrower =
        (is_for_bridge && table.bridge.is_none()) || (is_for_priority && table.priority.is_none());
    if !is_narrower {
        return None;
    }

    let mut selectors = Vec::new();
    if is_for_bridge {
        selectors.push(format!("bridge = \"{}\"", text::name(queue.bridge())));
    }
    // Add the priority to the suggested table also if this one has it, so that the new table takes precedence.
    if is_for_priority || table.priority.is_some() {
        selectors.push(format!("priority = \"{}\"", queue.priority.word()));
    }
    Some(format!(
        "to keep that exception, copy its line into another [[bridge_queue]] with {}",
        selectors.join(" and ")
    ))
}

fn path(index: usize, key: LimitKey) -> String {
    format!("bridge_queue[{index}].{}", key.name())
}
