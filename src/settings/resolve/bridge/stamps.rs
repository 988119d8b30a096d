//! `time_property`, `id_property` and `time_field`.
//!
//! A bridge's key holds for each `out` rule that does not set its own. `""` turns a key off.

use tidegate_bridge::config::stamps::StampNames;

use super::KeyCheck;
use crate::raw::{RawBridge, RawOut};

/// The keys that a bridge can set for its `out` rules.
const STAMP_KEYS: [&str; 3] = ["time_property", "id_property", "time_field"];

/// The names under which `rule` adds the time and the ID.
pub(super) fn names(rule: &RawOut, bridge: &RawBridge) -> StampNames {
    let name = |own: &Option<String>, inherited: &Option<String>| {
        own.as_ref().or(inherited.as_ref()).filter(|name| !name.is_empty()).cloned()
    };
    StampNames {
        time_property: name(&rule.time_property, &bridge.time_property),
        id_property: name(&rule.id_property, &bridge.id_property),
        time_field: name(&rule.time_field, &bridge.time_field),
    }
}

/// The path at which `key` of the bridge `at`, such as `out[0].id_property`, has got its value. For a name that a
/// rule has inherited, that is the bridge's own key.
pub(super) fn written_path(at: &str, key: &str, check: &KeyCheck<'_>) -> String {
    let path = format!("{at}.{key}");
    match key.rsplit_once('.') {
        Some((_, name)) if STAMP_KEYS.contains(&name) && !check.origins.is_set(&path) => {
            format!("{at}.{name}")
        }
        _ => path,
    }
}
