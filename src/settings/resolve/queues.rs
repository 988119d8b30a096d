//! `[[queue_def]]`: what is known of named queues.

use tidegate_model::topic::{self, QUEUE_PREFIX};
use tidegate_model::{BrokerConfig, QueueDef};

use super::KeyCheck;
use super::backlogs::named;
use crate::place::SettingsError;
use crate::raw::RawQueueDef;

/// The most `[[queue_def]]` sections.
const QUEUE_DEFS_MAX: usize = 1000;
/// The word for a queue whose dead letters are dropped.
const NO_DEAD_LETTERS: &str = "none";
/// The most filters in the `bind` of one queue.
const BINDS_MAX: usize = 64;

/// All definitions, each checked against the other limits.
pub fn queue_defs(
    raw: &[RawQueueDef],
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<Vec<QueueDef>, SettingsError> {
    if raw.len() > QUEUE_DEFS_MAX.min(limits.named_queues_max as usize) {
        let most = QUEUE_DEFS_MAX.min(limits.named_queues_max as usize);
        return check.fail("queue_def", format!("expected at most {most} queues, found {}", raw.len()));
    }
    let mut defs: Vec<QueueDef> = Vec::with_capacity(raw.len());
    for (index, raw) in raw.iter().enumerate() {
        let def = queue_def(index, raw, limits, check)?;
        if defs.iter().any(|other| other.name == def.name) {
            let key = format!("queue_def[{index}].name");
            return check.fail(&key, format!("the queue \"{}\" is defined already", def.name));
        }
        defs.push(def);
    }
    Ok(defs)
}

fn queue_def(
    index: usize,
    raw: &RawQueueDef,
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<QueueDef, SettingsError> {
    let key = |name: &str| format!("queue_def[{index}].{name}");
    queue_name(&key("name"), &raw.name, limits, check)?;
    let mut def = QueueDef { name: raw.name.as_str().into(), limits: limits.queue, ..QueueDef::default() };
    def.bind = binds(&key("bind"), raw, limits, check)?;
    check.apply(&format!("queue_def[{index}]"), raw, &mut def)?;
    def.has_own_age_max = raw.age_max.is_some() && !raw.name.contains('*');
    def.limits.overflow = raw.overflow.map_or(limits.queue.overflow, |word| word.0);
    def.limits.backlog = named(&key("backlog"), raw.backlog.as_deref(), &limits.backlogs, check)?;
    if let Some(name) = &raw.dead_letter {
        if name.contains('*') {
            return check.fail(&key("dead_letter"), "expected the name of one queue, without *");
        }
        if name != NO_DEAD_LETTERS {
            queue_name(&key("dead_letter"), name, limits, check)?;
        }
        def.dead_letter = (name != NO_DEAD_LETTERS).then(|| name.as_str().into());
    }
    Ok(def)
}

fn queue_name(
    key: &str,
    name: &str,
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<(), SettingsError> {
    if name.is_empty() {
        return check.fail(key, "expected the name of a queue, without $queue/");
    }
    topic::check_name(&format!("{QUEUE_PREFIX}{name}"), limits)
        .or_else(|error| check.fail(key, format!("the queue's name \"{name}\" {error}")))
}

fn binds(
    key: &str,
    raw: &RawQueueDef,
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<Vec<Box<str>>, SettingsError> {
    if raw.bind.len() > BINDS_MAX {
        return check.fail(key, format!("expected at most {BINDS_MAX} filters, found {}", raw.bind.len()));
    }
    if !raw.bind.is_empty() && raw.name.contains('*') {
        return check
            .fail(key, "a definition with * cannot have `bind`; define the queue under its whole name");
    }
    for filter in &raw.bind {
        if let Err(error) = topic::Filter::parse(filter, limits) {
            return check.fail(key, format!("the filter \"{filter}\" {error}"));
        }
        if filter.starts_with('$') {
            return check.fail(key, format!("\"{filter}\" starts with $, and such topics are not bound"));
        }
    }
    Ok(raw.bind.iter().map(|filter| filter.as_str().into()).collect())
}
