//! Checks `[presence]`.

use std::ops::RangeInclusive;

use tidegate_model::presence::{PRESENCE_PREFIX, PresenceRule};

use super::KeyCheck;
use crate::place::SettingsError;
use crate::raw::RawPresence;

/// The range of `within`, in milliseconds: up to an hour.
const WITHIN_MILLIS: RangeInclusive<u64> = 200..=3_600_000;
/// The longest `keep`, in milliseconds: a year.
const KEEP_MILLIS_MAX: u64 = 365 * 86_400_000;

pub fn rule(raw: &RawPresence, check: &KeyCheck<'_>) -> Result<PresenceRule, SettingsError> {
    let topic = raw.topic.clone();
    if !matches!(topic.strip_prefix(PRESENCE_PREFIX), Some("%c" | "%u" | "%u/%c" | "%c/%u")) {
        let what = "expected $online/ with %c, %u or both as its levels, such as \"$online/%u/%c\"";
        return check.fail("presence.topic", what);
    }

    let clients = raw.client.clone().map_or(Vec::new(), |names| names.0);
    if raw.client.is_some() && (clients.is_empty() || clients.iter().any(String::is_empty)) {
        return check
            .fail("presence.client", "is empty; write a client ID, a pattern such as \"pump-*\", or a list");
    }
    if raw.client.is_some() && !topic.contains("%c") {
        return check.fail("presence.client", "needs %c in the topic; add that level, or remove this key");
    }

    let within_millis = check.within("presence.within", raw.within, WITHIN_MILLIS)?;
    let keep_millis = check.within("presence.keep", raw.keep, within_millis + 1..=KEEP_MILLIS_MAX)?;
    Ok(PresenceRule { topic, clients, within_millis, keep_millis })
}

#[cfg(test)]
mod tests {
    use crate::memory_parts;
    use crate::tests::Case;

    const BRIDGE: &str =
        "[[bridge]]\nname = 'b'\nurl = 'mqtt://a'\nclient_id = 'b'\nout = [{ filter = 'a' }]";

    #[test]
    fn a_table_that_cannot_work_is_refused_with_its_key() {
        for (lines, key) in [
            ("topic = 'online/%c'", "presence.topic"),
            ("topic = '$online/%c/state'", "presence.topic"),
            ("topic = '$online/%u'\nclient = 'a*'", "presence.client"),
            ("client = []", "presence.client"),
            ("within = '10ms'", "presence.within"),
            ("keep = '5s'", "presence.keep"),
        ] {
            let error = Case::new(&format!("[presence]\n{lines}")).load().unwrap_err().to_string();
            assert!(error.contains(key), "{lines}: {error}");
        }
    }

    #[test]
    fn no_other_writer_below_the_prefix_is_accepted() {
        for (lines, key) in [
            (format!("{BRIDGE}\nin = [{{ filter = '$online/#' }}]"), ".in"),
            (format!("{BRIDGE}\nin = [{{ filter = '#', local_prefix = '$online/' }}]"), ".in"),
            (format!("{BRIDGE}\nstate_topic = '$online/gateway'"), "state_topic"),
            ("[[expect]]\nclient = 'a'\nwithin = '1m'\nstate_topic = '$online/%c'".into(), "state_topic"),
        ] {
            let error = Case::new(&format!("[presence]\n{lines}")).load().unwrap_err().to_string();
            assert!(error.contains(key), "{lines}: {error}");
        }
    }

    #[test]
    fn the_presence_counts_in_the_memory_sum_only_with_its_table() {
        let has_part = |text| {
            let parts = memory_parts(&Case::new(text).settings().limits, &[], &[]);
            parts.iter().any(|(name, bytes)| name == "presence" && *bytes > 0)
        };
        assert_eq!([has_part("[presence]"), has_part("")], [true, false]);
    }
}
