//! Exempts the dead-letter queue from `max_queued_messages` and `max_queued_bytes`.
//!
//! What a central broker rejects stays in the bridge's queue while the dead-letter queue is full, and is sent
//! again at each start. Mosquitto sends it once.

use tidegate_model::QueueDef;
use tidegate_model::glob::pattern_matches;
use tidegate_model::limits::DEAD_LETTERS;
use tidegate_settings::{KeySource, LoadedConfig};

use super::{ConfigDraft, ImportTarget};

/// Adds the exemption to a configuration that is written for the user.
pub(super) fn exempt_in_draft(draft: &mut ConfigDraft) {
    if draft.target == ImportTarget::Memory {
        return;
    }
    draft.queue_def.set("name", DEAD_LETTERS, "keeps what a central broker rejects");
    draft.queue_def.set("messages_max", "unlimited", "");
    draft.queue_def.set("bytes_max", "unlimited", "");
}

/// Applies the exemption to a loaded mosquitto.conf. A generated `[[queue_def]]` would not do here: the first
/// match applies, so it would hide overrides with a pattern, where the user cannot see it.
pub(super) fn exempt_in_settings(loaded: &mut LoadedConfig) {
    if loaded.settings.bridges.is_empty() {
        return;
    }
    let limits = &loaded.settings.limits;
    let defs = &limits.queue_defs;
    let at = defs.iter().position(|def| pattern_matches(&def.name, DEAD_LETTERS)).unwrap_or(defs.len());
    let mut def = defs.get(at).cloned().unwrap_or(QueueDef { limits: limits.queue, ..QueueDef::default() });
    let before = def.limits;
    let is_overridden = |key: &str| {
        loaded.is_set(&format!("queue_def[{at}].{key}"))
            || is_override(&loaded.source(&format!("queue.{key}")))
    };
    if !is_overridden("messages_max") {
        def.limits.messages_max = None;
    }
    if !is_overridden("bytes_max") {
        def.limits.bytes_max = None;
    }
    let defs = &mut loaded.settings.limits.queue_defs;
    if &*def.name == DEAD_LETTERS {
        defs[at] = def;
    } else if def.limits != before {
        // Name the exemption by a pattern: a plain name would create the queue, and forbid deleting it.
        def.name = format!("{DEAD_LETTERS}*").into();
        defs.insert(at, def);
    }
}

/// Whether a value comes from `conf.d/*.toml`, a variable or a flag.
fn is_override(source: &KeySource) -> bool {
    match source {
        KeySource::Line(file, _) | KeySource::File(file) => file.extension().is_some_and(|it| it == "toml"),
        KeySource::Variable(_) | KeySource::Flag(_) => true,
        KeySource::BuiltIn => false,
    }
}
