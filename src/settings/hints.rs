//! Leads from a key that does not exist to the one that was meant: in a file, a flag or a variable.

use tidegate_model::limits::LimitKey;

use crate::keys::{self, SectionKeys};

/// The hint for a named queue that is written as `queue`.
pub(crate) const NAMED_QUEUES: &str = "write a named queue as [[queue_def]]";
/// What other brokers call `age_max`, apart from `max_age`.
const AGE_WORDS: [&str; 3] = ["ttl", "message_ttl", "retention"];

/// Sections whose keys are named in hints.
const SECTIONS: [&str; 25] = [
    "listener",
    "access",
    "jwt",
    "mqtt",
    "store",
    "durability",
    "topic_rule",
    "backlog",
    "limits",
    "queue",
    "queue_rule",
    "queue_def",
    "bridge",
    "bridge.upstream",
    "bridge.out",
    "bridge.in",
    "bridge_queue",
    "unpack",
    "expect",
    "delivery_report",
    "presence",
    "fleet",
    "admin",
    "clock",
    "log",
];

/// What to write in place of `name`, which the section `schema` does not have.
pub(crate) fn for_key(name: &str, schema: &str) -> String {
    let known = keys_of(schema);
    // Suggest `filter` for `topic`, which is Mosquitto's word for a rule's filter.
    if name == "topic" && known.contains(&"filter") {
        return "did you mean \"filter\"?".to_owned();
    }
    if name == "name" && schema == "queue" {
        return NAMED_QUEUES.to_owned();
    }
    if is_limit_of_bridge(name, schema) {
        return "a bridge's queues get their limits from a separate [[bridge_queue]]".to_owned();
    }
    if let Some(sections) = sections_with(name) {
        return format!("it belongs to section {sections}");
    }

    if let Some(key) = translated(name) {
        let place = match sections_with(key) {
            Some(_) if is_limit_of_bridge(key, schema) => {
                " It belongs to a separate [[bridge_queue]]".to_owned()
            }
            Some(sections) if !known.contains(&key) => format!(" It belongs to section {sections}"),
            _ => String::new(),
        };
        return format!("did you mean \"{key}\"?{place}");
    }

    let near = with_max_last(name).and_then(|name| keys::nearest(&name, known));
    match near.or_else(|| keys::nearest(name, known)) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => format!("known are {}", known.join(", ")),
    }
}

/// Our key for the word of another broker: `age_max` for `ttl`, and `connections_max` for `max_connections`.
pub(crate) fn translated(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace('-', "_");
    if AGE_WORDS.contains(&name.as_str()) {
        return Some(LimitKey::Age.name());
    }
    let letters = with_max_last(&name)?.replace('_', "");
    SECTIONS.into_iter().flat_map(keys_of).copied().find(|key| key.replace('_', "") == letters)
}

fn with_max_last(name: &str) -> Option<String> {
    Some(format!("{}_max", name.strip_prefix("max_")?))
}

fn keys_of(schema: &str) -> &'static [&'static str] {
    keys::section(schema).map_or(&[][..], SectionKeys::keys)
}

/// The sections that have `key`, such as `limits or bridge`.
fn sections_with(key: &str) -> Option<String> {
    let sections: Vec<&str> =
        SECTIONS.into_iter().filter(|section| keys_of(section).contains(&key)).collect();
    (!sections.is_empty()).then(|| sections.join(" or "))
}

/// Whether the unknown key `name` in the section `schema` is an attempt to limit a bridge's queue there.
fn is_limit_of_bridge(name: &str, schema: &str) -> bool {
    let is_limit = name == "queue" || LimitKey::ALL.iter().any(|key| key.name() == name);
    is_limit && matches!(schema, "bridge" | "bridge.out")
}
