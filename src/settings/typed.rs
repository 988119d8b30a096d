//! Variables and flags as shells, environment files and spreadsheets hand them over. Pure.

use crate::hints::translated;
use crate::keys::{SectionKeys, plain_keys, plain_keys_named, section};

/// Begins the names of variables that set keys.
pub const VARIABLE_PREFIX: &str = "TIDEGATE__";
/// The prefix with an underscore missing.
const SHORT_PREFIX: &str = "TIDEGATE_";

/// The key and the value of a flag. Blanks around the equals sign belong to neither.
pub fn pair(flag: &str) -> Option<(&str, &str)> {
    let (key, value) = flag.split_once('=')?;
    let bare = key.trim();
    Some((bare, if bare.len() == key.len() { value } else { value.trim_start() }))
}

/// Strips what an environment file leaves around a value: a byte order mark, a line ending, and the quotes
/// that `docker run --env-file` passes on. A password keeps its quotes.
pub fn value<'a>(key: &str, text: &'a str) -> &'a str {
    let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if key.ends_with("password") {
        return text;
    }
    let within = |quote: char| {
        let inner = text.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then_some(inner)
    };
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

/// What to write in place of a variable that sets nothing, because it lacks an underscore or its section.
pub(crate) fn meant(variable: &str) -> Option<String> {
    if variable.starts_with(VARIABLE_PREFIX) {
        return None;
    }
    let key = variable.strip_prefix(SHORT_PREFIX)?.to_ascii_lowercase().replace("__", "_");
    match key.as_str() {
        "config" | "config_file" | "config_path" => return Some("the flag --config".to_owned()),
        "listen" => return Some("the flag --listen".to_owned()),
        _ => {}
    }

    let found = with_section(&key).map_or_else(|| without_section(&key), |found| vec![found]);
    let variable = |key: &String| format!("{VARIABLE_PREFIX}{}", key.replace('.', "__").to_ascii_uppercase());
    (!found.is_empty()).then(|| found.iter().map(variable).collect::<Vec<_>>().join(" or "))
}

/// Restores the dots in a key that begins with its section.
fn with_section(key: &str) -> Option<String> {
    let is_meant = |known: &String| {
        let Some((section, name)) = known.split_once('.') else { return false };
        let rest = key.strip_prefix(section).and_then(|rest| rest.strip_prefix('_'));
        rest.is_some_and(|rest| rest == name || translated(rest) == Some(name))
    };
    plain_keys().find(is_meant).or_else(|| {
        let lists =
            section("")?.keys().iter().filter(|name| matches!(section(name), Some(SectionKeys::List(_))));
        lists.filter_map(|list| in_list(list, key)).max_by_key(String::len)
    })
}

/// The keys that are called `name`: those of plain sections, or else that of the first listener or bridge.
fn without_section(name: &str) -> Vec<String> {
    if section(name).is_some() {
        return Vec::new();
    }
    let name = translated(name).unwrap_or(name);
    let plain = plain_keys_named(name);
    // Suggest no listener or bridge key for a single word: scripts keep their own `url` or `password` in such
    // variables.
    if !plain.is_empty() || !name.contains('_') {
        return plain;
    }

    let has_key = |list: &&str| section(list).is_some_and(|list| list.keys().contains(&name));
    ["listener", "bridge"].into_iter().filter(has_key).map(|list| format!("{list}.0.{name}")).collect()
}

/// Restores the dots in a key of `list`: `bridge_datacenter_gateway_id` gives `bridge.datacenter.gateway_id`.
fn in_list(list: &str, key: &str) -> Option<String> {
    let rest = key.strip_prefix(list)?.strip_prefix('_')?;
    let ends = section(list)?.keys().iter().filter_map(|name| {
        let element = rest.strip_suffix(name)?.strip_suffix('_')?;
        (!element.is_empty()).then(|| (name.len(), format!("{list}.{element}.{name}")))
    });
    ends.max().map(|(_, found)| found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_files_leave_around_a_value_is_no_part_of_it() {
        for (typed, meant) in [
            ("pump-1\r", "pump-1"),
            ("\u{feff}pump-1\r\n", "pump-1"),
            ("\"2MiB\"", "2MiB"),
            ("'a b'", "a b"),
            ("O'Neill'", "O'Neill'"),
            ("\"a\",\"b\"", "\"a\",\"b\""),
            ("[\"a\", \"b\"]", "[\"a\", \"b\"]"),
            ("\"", "\""),
            (" x ", " x "),
        ] {
            assert_eq!(value("bridge.username", typed), meant, "{typed:?}");
        }
        assert_eq!(value("bridge.password", "\"x\"\r"), "\"x\"");
        assert_eq!(pair("limits.packet_max = 3MiB"), Some(("limits.packet_max", "3MiB")));
        assert_eq!(pair("bridge.up.password= x"), Some(("bridge.up.password", " x")));
    }

    #[test]
    fn a_variable_with_too_few_underscores_is_told_from_one_that_means_nothing() {
        for (written, right) in [
            ("TIDEGATE_LIMITS_PACKET_MAX", Some("TIDEGATE__LIMITS__PACKET_MAX")),
            ("TIDEGATE_LIMITS__PACKET_MAX", Some("TIDEGATE__LIMITS__PACKET_MAX")),
            ("TIDEGATE_BRIDGE_DATACENTER_GATEWAY_ID", Some("TIDEGATE__BRIDGE__DATACENTER__GATEWAY_ID")),
            ("TIDEGATE_BRIDGE_DATACENTER_PASSWORD_FILE", Some("TIDEGATE__BRIDGE__DATACENTER__PASSWORD_FILE")),
            ("TIDEGATE_ACL_FILE", Some("TIDEGATE__ACCESS__ACL_FILE")),
            ("TIDEGATE_DATA_DIR", Some("TIDEGATE__STORE__DATA_DIR")),
            ("TIDEGATE_KEY_FILE", Some("TIDEGATE__JWT__KEY_FILE or TIDEGATE__ADMIN__KEY_FILE")),
            ("TIDEGATE_ALLOW_ANONYMOUS", Some("TIDEGATE__LISTENER__0__ALLOW_ANONYMOUS")),
            ("TIDEGATE_MAX_CONNECTIONS", Some("TIDEGATE__LIMITS__CONNECTIONS_MAX")),
            ("TIDEGATE_QUEUE_TTL", Some("TIDEGATE__QUEUE__AGE_MAX")),
            ("TIDEGATE_CONFIG", Some("the flag --config")),
            ("TIDEGATE_URL", None),
            ("TIDEGATE_SERVICE_PORT", None),
            ("TIDEGATE_LOG", None),
            ("TIDEGATE_BRIDGE", None),
            ("TIDEGATE_SITE_NAME", None),
            ("TIDEGATE__LIMITS__PACKET_MAX", None),
            ("HOME", None),
        ] {
            assert_eq!(meant(written).as_deref(), right, "{written}");
        }
    }
}
