//! The options that restrict a client's CONNECT: its version of MQTT, and its client ID.

use super::ConfigDraft;
use super::listener::{ListenerConverter, ListenerError};
use super::report::ImportReport;
use super::source::{ConfSection, ParsedConf};
use super::value;

const ALLOW_EMPTY_ID: &str = "allow_zero_length_clientid";
/// The protocol levels of MQTT 3.1, 3.1.1 and 5.0.
const MQTT_LEVELS: [i64; 3] = [3, 4, 5];

impl ListenerConverter<'_> {
    /// Converts `accept_protocol_versions` and `use_username_as_clientid`.
    pub(super) fn connect_rules(&mut self) -> Result<(), ListenerError> {
        match self.flag("use_username_as_clientid")? {
            Some((line, true)) => self.set(line, "user_as_client_id", true),
            Some((line, false)) => self.report.same(line.id, "clients choose their own client IDs"),
            None => {}
        }

        let Some(line) = self.get("accept_protocol_versions") else { return Ok(()) };
        // Look only for the known protocol levels in the list: Mosquitto ignores any other word.
        let is_listed =
            |level: &i64| line.value.split([',', ' ', '\t']).any(|word| word == level.to_string());
        let levels: toml_edit::Array = MQTT_LEVELS.into_iter().filter(is_listed).collect();
        if levels.is_empty() {
            return Err(ListenerError::of(
                line.name,
                "no client could connect: expected one or more of 3, 4 and 5",
            ));
        }
        if levels.len() == MQTT_LEVELS.len() {
            self.report.same(line.id, "all versions are accepted");
        } else {
            self.set(line, "mqtt_versions", levels);
        }
        Ok(())
    }
}

/// Reports each `allow_zero_length_clientid`. It must precede the listeners, which an invalid value leaves out.
pub fn report_empty_ids(source: &ParsedConf, report: &mut ImportReport) {
    for line in source.access_sections().filter_map(|section| section.get(ALLOW_EMPTY_ID)) {
        match value::boolean(&line.value) {
            Ok(true) => report.same(line.id, "a client without a client ID is assigned one"),
            Ok(false) => report.carried(line.id, "listener.require_client_id = true"),
            Err(what) => report.lost(line.id, what),
        }
    }
}

/// Sets `require_client_id` on the listeners that reject an empty client ID. `listeners` has the source section
/// of each of `draft.listeners`; the default listener has none, and follows the common options.
pub fn require_client_ids(
    source: &ParsedConf,
    listeners: &[&ConfSection],
    draft: &mut ConfigDraft,
    report: &ImportReport,
) {
    for (index, table) in draft.listeners.iter_mut().enumerate() {
        let access = listeners.get(index).map_or(&source.security, |listener| source.access_of(listener));
        if let Some(line) = access.get(ALLOW_EMPTY_ID)
            && value::boolean(&line.value) == Ok(false)
        {
            table.set("require_client_id", true, report.origin(line));
        }
    }
}
