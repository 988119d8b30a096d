//! Limits that do not reach a queue, because only its first matching rule or definition applies, or because
//! a `[[bridge_queue]]` overrides them.

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::limits::{BridgeQueueName, LimitKey, LimitSource, QueueRule, ResolvedLimits};
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{BrokerConfig, Priority, QueueDef, text};

use super::{ConfigReview, Finding, LIMIT_CAUTION, WARNINGS_MAX, names};
use crate::in_effect::value_in_words;

/// A queue that a configured bridge uses.
struct UsedQueue<'a> {
    queue: BridgeQueueName<'a>,
    resolved: ResolvedLimits,
}

/// The earlier rule that matches all that the rule at `index` does. The pattern serves as a queue's name here:
/// only a `*` matches its `*`.
pub(crate) fn covering_rule(limits: &BrokerConfig, index: usize) -> Option<usize> {
    match limits.limits_of(&limits.queue_rules[index].client_pattern).first_match {
        LimitSource::Rule(first) if first < index => Some(first),
        _ => None,
    }
}

/// What is wrong with each `[[queue_rule]]`: it is covered, fits no queue, or loses some keys.
pub(super) fn of_rules(review: ConfigReview<'_>) -> impl Iterator<Item = Finding> {
    let limits = &review.settings.limits;
    let mut all_names = Vec::new();
    let mut used_names = Vec::new();
    for link in &review.settings.bridges {
        let own = link.session_id();
        all_names.extend(Priority::ALL.map(|priority| priority.queue_of(&own)));
        used_names.extend(link.priorities().into_iter().map(|priority| priority.queue_of(&own)));
    }
    let all: Vec<_> = all_names.iter().filter_map(|name| BridgeQueueName::parse(name)).collect();
    let used: Vec<_> = used_names
        .iter()
        .filter_map(|name| {
            Some(UsedQueue { queue: BridgeQueueName::parse(name)?, resolved: limits.limits_of(name) })
        })
        .collect();

    let mut found = Vec::new();
    for index in 0..limits.queue_rules.len() {
        match covered(review, index).or_else(|| names::of_rule(review, index, &all)) {
            Some(finding) => found.push(finding),
            None => {
                found.extend(lost_keys(review, index, &used));
                found.extend(overridden_keys(review, index, &used));
            }
        }
        if found.len() > WARNINGS_MAX {
            break;
        }
    }
    found.into_iter()
}

fn covered(review: ConfigReview<'_>, index: usize) -> Option<Finding> {
    let limits = &review.settings.limits;
    let cover = covering_rule(limits, index)?;
    let of_bridge = limits.queue_rules[index].client_pattern.strip_prefix(BRIDGE_PREFIX);
    let table = of_bridge.and_then(|name| names::equivalent_table(name, &review.settings.bridges));

    // Advise copying keys before a reorder: the rule would take omitted limits from `[queue]`, and may drop a
    // backlog.
    let reorder = "move its keys there, if they suit all of that rule's queues. Otherwise copy the keys that it \
                   lacks from that rule, and only then let it precede that rule";
    let remedy = match table {
        Some(table) if review.origins.is_from_mosquitto(&format!("queue_rule[{cover}]")) => {
            format!(
                "max_queued_messages and max_queued_bytes make that rule, so move these keys into {table}"
            )
        }
        Some(table) => format!("{reorder}. Or move its keys into {table}, where the order does not count"),
        None => reorder.to_owned(),
    };
    let what = format!(
        "this rule has no effect, because the earlier one for {} applies; {remedy}. {LIMIT_CAUTION}",
        rule_with_place(review, cover)
    );
    Some(Finding { key: format!("queue_rule[{index}].client"), what })
}

/// The keys of a rule for bridges that miss a queue in use. An earlier rule with its own value for the key, or
/// without any key, is a deliberate exception, unless only the later rule names the queue's priority.
fn lost_keys(review: ConfigReview<'_>, index: usize, used: &[UsedQueue<'_>]) -> Vec<Finding> {
    let limits = &review.settings.limits;
    let rule = &limits.queue_rules[index];
    if !rule.client_pattern.starts_with(BRIDGE_PREFIX) {
        return Vec::new();
    }
    let path = |at: usize, key: LimitKey| format!("queue_rule[{at}].{}", key.name());
    let names_priority = |rule: &QueueRule| rule.client_pattern.contains(':');
    let has_earlier_rule =
        |it: &&UsedQueue<'_>| matches!(it.resolved.first_match, LimitSource::Rule(at) if at < index);
    let lost: Vec<_> = used.iter().filter(has_earlier_rule).filter(|it| rule.matches(&it.queue)).collect();

    let finding = |key: LimitKey, UsedQueue { queue, resolved }: &UsedQueue<'_>| {
        let LimitSource::Rule(winner) = resolved.source(key) else { return None };
        let is_narrower = names_priority(rule) && !names_priority(&limits.queue_rules[winner]);
        let winner_sets = |key: LimitKey| review.origins.is_set(&path(winner, key));
        let is_exception = !is_narrower && (winner_sets(key) || !LimitKey::ALL.into_iter().any(winner_sets));
        if is_exception || !key.differs(&rule.limits, &resolved.limits) {
            return None;
        }
        let what = format!(
            "does not reach the queue {}, because only the earlier rule for {} applies to it: {}. Set the value \
             that you want in a [[bridge_queue]] with bridge = \"{}\" and priority = \"{}\". {LIMIT_CAUTION}",
            queue.priority.queue_of(&queue.link[BRIDGE_PREFIX.len()..]),
            rule_with_place(review, winner),
            value_in_words(key, &resolved.limits, limits),
            queue.bridge(),
            queue.priority.word(),
        );
        Some(Finding { key: path(index, key), what })
    };
    let written = LimitKey::ALL.into_iter().filter(|key| review.origins.is_set(&path(index, *key)));
    written.filter_map(|key| lost.iter().find_map(|queue| finding(key, queue))).collect()
}

/// The keys of a rule for bridges that tables override for each of its queues in use. A table with the rule's own
/// value does no harm.
fn overridden_keys(review: ConfigReview<'_>, index: usize, used: &[UsedQueue<'_>]) -> Vec<Finding> {
    let limits = &review.settings.limits;
    let rule = &limits.queue_rules[index];
    // Check only rules for bridges: any other pattern also applies to clients.
    if !rule.client_pattern.starts_with(BRIDGE_PREFIX) {
        return Vec::new();
    }
    let path = |key: LimitKey| format!("queue_rule[{index}].{}", key.name());
    let own: Vec<_> = used.iter().filter(|it| it.resolved.first_match == LimitSource::Rule(index)).collect();

    let finding = |key: LimitKey| {
        if own.iter().any(|it| it.resolved.source(key) == LimitSource::Rule(index)) {
            return None;
        }
        let UsedQueue { queue, resolved } =
            own.iter().find(|it| key.differs(&rule.limits, &it.resolved.limits))?;
        let LimitSource::Table(at) = resolved.source(key) else { return None };

        let table = &limits.bridge_queues[at];
        let for_bridge = format!("set it in a [[bridge_queue]] with bridge = \"{}\"", queue.bridge());
        let remedy = match (&table.bridge, table.priority) {
            (Some(_), _) => "set it in that table".to_owned(),
            (None, None) => for_bridge,
            (None, Some(priority)) => format!("{for_bridge} and priority = \"{}\"", priority.word()),
        };
        let what = format!(
            "has no effect, because a [[bridge_queue]] ({}) overrides it for the queue {}: {}. To keep this value, \
             {remedy}; otherwise remove this key. {LIMIT_CAUTION}",
            review.origins.of(&format!("bridge_queue[{at}].{}", key.name())),
            queue.priority.queue_of(&queue.link[BRIDGE_PREFIX.len()..]),
            value_in_words(key, &resolved.limits, limits),
        );
        Some(Finding { key: path(key), what })
    };
    LimitKey::ALL.into_iter().filter(|key| review.origins.is_set(&path(*key))).filter_map(finding).collect()
}

fn rule_with_place(review: ConfigReview<'_>, index: usize) -> String {
    let pattern = text::topic(&review.settings.limits.queue_rules[index].client_pattern);
    format!("\"{pattern}\" ({})", review.origins.of(&format!("queue_rule[{index}]")))
}

/// Each `[[queue_def]]` that sets other values than the earlier pattern that covers it. It still creates its
/// queue and binds its filters, so one that does no more is sound.
pub(super) fn of_definitions(review: ConfigReview<'_>) -> impl Iterator<Item = Finding> {
    let limits = &review.settings.limits;
    // Skip the definitions before the first pattern: names are distinct, so only a pattern can cover another.
    let behind_pattern = limits.queue_defs.iter().enumerate().skip_while(|(_, def)| !def.name.contains('*'));
    behind_pattern.filter_map(move |(index, def)| {
        let topic = format!("{QUEUE_PREFIX}{}", def.name);
        let resolved = limits.limits_of(&topic);
        let LimitSource::Definition(cover) = resolved.first_match else { return None };
        if cover == index {
            return None;
        }

        let in_effect = limits.queue_def(&topic);
        let path = |key: &str| format!("queue_def[{index}].{key}");
        let lost: Vec<_> = different_keys(def, &in_effect).filter(|key| review.origins.is_set(&path(key))).collect();
        let key = path(lost.first()?);
        let what = format!(
            "only the earlier definition \"{}\" ({}) applies to \"{}\", so that one decides its {}; copy the \
             keys that this definition lacks from there, and only then let it precede that one. {LIMIT_CAUTION}",
            text::topic(&in_effect.name),
            review.origins.of(&format!("queue_def[{cover}]")),
            text::topic(&def.name),
            lost.join(", "),
        );
        Some(Finding { key, what })
    })
}

fn different_keys(def: &QueueDef, other: &QueueDef) -> impl Iterator<Item = &'static str> {
    // Destructure every field, so that a new one cannot be forgotten in this comparison.
    let QueueDef {
        name: _,
        bind: _,
        has_own_age_max: _,
        limits,
        redeliveries_max,
        redelivery_delay_millis,
        dead_letter,
        dead_letter_expired,
    } = def;
    let of_limits = LimitKey::ALL.map(|key| (key.name(), key.differs(limits, &other.limits)));
    let others = [
        ("redeliveries_max", *redeliveries_max != other.redeliveries_max),
        ("redelivery_delay", *redelivery_delay_millis != other.redelivery_delay_millis),
        ("dead_letter", *dead_letter != other.dead_letter),
        ("dead_letter_expired", *dead_letter_expired != other.dead_letter_expired),
    ];
    of_limits.into_iter().chain(others).filter(|(_, differs)| *differs).map(|(key, _)| key)
}
