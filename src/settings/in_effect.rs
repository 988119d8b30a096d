//! The limits in effect for each configured queue, in words, for `check`, `bridge where` and the log.

use std::collections::BTreeSet;

use tidegate_bridge::config::LinkConfig;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::glob::{pattern_matches, patterns_overlap};
use tidegate_model::limits::{BridgeQueueName, LimitKey, LimitSource, QueueRule, ResolvedLimits};
use tidegate_model::text::units::{Size, Span};
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{BrokerConfig, Priority, QueueDef, QueueLimits, text};

use crate::choice::Choice;
use crate::ineffective::{covering_rule, is_misnamed_definition, names_no_client};
use crate::{LoadedConfig, sources};

/// What applies to one queue, or to the equal queues of a bridge's shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueInEffect {
    /// The queue's name, as commands take it: `datacenter:high`, `orders`.
    pub name: String,
    /// Its limits, such as `at most 7 days; drop-head`. Empty if it has none, and is exempt from none.
    pub limits: String,
    /// Where each of them is set, such as `age_max: tidegate.toml:12`.
    pub sources: Vec<String>,
}

impl LoadedConfig {
    /// Each configured queue of a bridge and each named queue that has a limit, or is exempt from one.
    pub fn queues_in_effect(&self) -> Vec<QueueInEffect> {
        let links = &self.settings.bridges;
        let mut all = Vec::new();
        for shards in links.chunk_by(|one, other| one.bridge() == other.bridge()) {
            for priority in shards[0].priorities() {
                all.extend(self.of_shards(shards, priority));
            }
        }

        let defined = self.settings.limits.queue_defs.iter();
        let defined = defined.filter(|def| def.creates_queue() && !is_misnamed_definition(def));
        let mut topics: BTreeSet<String> = defined.map(|def| format!("{QUEUE_PREFIX}{}", def.name)).collect();
        for shards in links.chunk_by(|one, other| one.bridge() == other.bridge()) {
            topics.extend(shards[0].forwarded_queues());
        }
        all.extend(topics.iter().map(|topic| self.queue_in_effect(topic)));

        all.retain(|queue| !queue.limits.is_empty());
        all
    }

    /// What applies to the queue of a bridge or the named queue with this whole name.
    pub fn queue_in_effect(&self, name: &str) -> QueueInEffect {
        let config = &self.settings.limits;
        let resolved = config.limits_of(name);
        let is_shown =
            |key: &LimitKey| !key.is_default_in(&resolved.limits) || is_exempt(name, *key, &resolved, config);
        let keys: Vec<LimitKey> = LimitKey::ALL.into_iter().filter(is_shown).collect();

        let limits: Vec<String> =
            keys.iter().map(|key| value_in_words(*key, &resolved.limits, config)).collect();
        let source = |key: &LimitKey| format!("{}: {}", key.name(), self.source_of(*key, &resolved));
        QueueInEffect {
            name: text::topic(self.short_name(name)).into(),
            limits: limits.join("; "),
            sources: keys.iter().map(source).collect(),
        }
    }

    /// The age limits of queues that the configuration does not list one by one: those of clients, and of
    /// named queues that are created on first use.
    pub fn age_notices(&self) -> Vec<String> {
        let config = &self.settings.limits;
        let mut notices = Vec::new();
        notices.extend((0..config.queue_rules.len()).filter_map(|index| self.notice_of_rule(index)));
        notices.extend((0..config.queue_defs.len()).filter_map(|index| notice_of_pattern(index, config)));

        if config.queue.age_secs_max.is_some() {
            let has_others =
                config.queue_rules.len() + config.queue_defs.len() + config.bridge_queues.len() > 0;
            let all = if has_others { "all other" } else { "all" };
            notices.push(age_notice(
                &config.queue,
                &format!("{all} queues except dead-letter queues"),
                false,
            ));
        }
        notices
    }

    fn of_shards(&self, shards: &[LinkConfig], priority: Priority) -> Vec<QueueInEffect> {
        let of_shard = |link: &LinkConfig| self.queue_in_effect(&priority.queue_of(&link.session_id()));
        let mut queues: Vec<QueueInEffect> = shards.iter().map(of_shard).collect();
        if queues.iter().any(|queue| queue.limits != queues[0].limits) {
            return queues;
        }

        let mut joined = queues.remove(0);
        joined.name = priority.queue_of(shards[0].bridge());
        for source in queues.into_iter().flat_map(|queue| queue.sources) {
            if !joined.sources.contains(&source) {
                joined.sources.push(source);
            }
        }
        vec![joined]
    }

    /// The name without its prefix, unless a named queue would then look like a bridge.
    fn short_name<'a>(&self, name: &'a str) -> &'a str {
        let is_distinct = |short: &&str| self.effective.bridge.iter().all(|bridge| bridge.name != *short);
        name.strip_prefix(BRIDGE_PREFIX)
            .or(name.strip_prefix(QUEUE_PREFIX).filter(is_distinct))
            .unwrap_or(name)
    }

    fn source_of(&self, key: LimitKey, resolved: &ResolvedLimits) -> String {
        let config = &self.settings.limits;
        let section = match resolved.source(key) {
            LimitSource::General => None,
            LimitSource::Rule(at) => Some(format!("queue_rule[{at}]")),
            LimitSource::Table(at) => Some(format!("bridge_queue[{at}]")),
            LimitSource::Definition(at) => {
                // Find the written definition by name: for a mosquitto.conf, an inserted one for dead letters
                // shifts the indexes.
                let mut written = self.effective.queue_def.iter().take(at + 1);
                let at = written.rposition(|def| *def.name == *config.queue_defs[at].name);
                at.map(|at| format!("queue_def[{at}]"))
            }
            LimitSource::DeadLetters => return "a dead-letter queue inherits none".to_owned(),
        };

        let place =
            |section: &str| sources::short(self.origins.exactly(&format!("{section}.{}", key.name()))?);
        let is_inherited = !key.differs(&config.queue, &resolved.limits);
        let own = section.and_then(|section| place(&section));
        own.or_else(|| place("queue").filter(|_| is_inherited))
            .unwrap_or_else(|| "built-in default".to_owned())
    }

    fn notice_of_rule(&self, index: usize) -> Option<String> {
        let config = &self.settings.limits;
        let QueueRule { client_pattern: pattern, limits } = &config.queue_rules[index];
        let has_other_age = |other: &QueueLimits| other.age_secs_max != limits.age_secs_max;
        if !has_other_age(&config.queue)
            || names_no_client(pattern, &self.settings.bridges)
            || covering_rule(config, index).is_some()
        {
            return None;
        }

        let mut earlier = config.queue_rules[..index].iter().filter(|rule| has_other_age(&rule.limits));
        let has_table = config.bridge_queues.iter().any(|table| table.keys.contains(&LimitKey::Age));
        let has_exceptions = pattern.contains('*')
            && (earlier.any(|rule| patterns_overlap(&rule.client_pattern, pattern))
                || (has_table && patterns_overlap("$bridge/*", pattern)));
        Some(age_notice(limits, &format!("the queues of the client {pattern:?}"), has_exceptions))
    }
}

/// One value of `limits`, such as `at most 7 days`.
pub(crate) fn value_in_words(key: LimitKey, limits: &QueueLimits, config: &BrokerConfig) -> String {
    let bound = |most: Option<String>, kind: &str| match most {
        Some(most) => format!("at most {most}"),
        None => format!("no {kind} limit"),
    };
    match key {
        LimitKey::Messages => bound(limits.messages_max.map(text::messages), "message"),
        LimitKey::Bytes => bound(limits.bytes_max.map(|bytes| Size(bytes).to_string()), "size"),
        LimitKey::Age => bound(age_in_words(limits), "age"),
        LimitKey::Overflow => limits.overflow.word().to_owned(),
        LimitKey::Backlog => match limits.backlog {
            Some(at) => format!("on {}", config.backlogs[usize::from(at)].name),
            None => "on the store's own disk".to_owned(),
        },
    }
}

/// Whether any section that matches the queue restricts `key`, which `resolved` does not.
fn is_exempt(name: &str, key: LimitKey, resolved: &ResolvedLimits, config: &BrokerConfig) -> bool {
    let restricts = |limits: &QueueLimits| !key.is_default_in(limits);
    if restricts(&config.queue) || resolved.source(key) == LimitSource::DeadLetters {
        return true;
    }

    // Search the rules or definitions from the first match on: no earlier one matches this queue.
    let queue = BridgeQueueName::parse(name);
    let is_in_list = match (resolved.first_match, &queue) {
        (LimitSource::Rule(first), Some(queue)) => {
            config.queue_rules[first..].iter().any(|rule| restricts(&rule.limits) && rule.matches(queue))
        }
        (LimitSource::Definition(first), _) => {
            let name = &name[QUEUE_PREFIX.len()..];
            config.queue_defs[first..]
                .iter()
                .any(|def| restricts(&def.limits) && pattern_matches(&def.name, name))
        }
        _ => false,
    };
    let mut tables = config.bridge_queues.iter().filter(|table| restricts(&table.limits));
    is_in_list || queue.is_some_and(|queue| tables.any(|table| table.selects(&queue)))
}

fn notice_of_pattern(index: usize, config: &BrokerConfig) -> Option<String> {
    let def @ QueueDef { name, limits, .. } = &config.queue_defs[index];
    let has_other_age = |other: &QueueLimits| other.age_secs_max != limits.age_secs_max;
    let is_for_queues = name.contains('*') && !def.is_for_subscription() && !is_misnamed_definition(def);
    if !is_for_queues
        || !has_other_age(&config.queue)
        || config.limits_of(&format!("{QUEUE_PREFIX}{name}")).first_match != LimitSource::Definition(index)
    {
        return None;
    }

    let mut earlier = config.queue_defs[..index].iter().filter(|other| has_other_age(&other.limits));
    let has_exceptions = earlier.any(|other| patterns_overlap(&other.name, name));
    let except = if limits.age_secs_max.is_some() { " except dead-letter queues" } else { "" };
    Some(age_notice(limits, &format!("the named queues {name:?}{except}"), has_exceptions))
}

fn age_notice(limits: &QueueLimits, queues: &str, has_exceptions: bool) -> String {
    let age = age_in_words(limits).unwrap_or_else(|| "never".to_owned());
    let exceptions = if has_exceptions { ", unless another rule comes first" } else { "" };
    format!("age_max is {age} for {queues}{exceptions}")
}

fn age_in_words(limits: &QueueLimits) -> Option<String> {
    limits.age_secs_max.map(|secs| Span(u64::from(secs) * 1000).in_words())
}
