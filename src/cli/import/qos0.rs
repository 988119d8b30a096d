//! The two options with which Mosquitto keeps QoS 0 messages for a bridge that is offline. Both become
//! `keep_qos0`.

use tidegate_bridge::advice::QOS0_EXCEPTIONS;
use tidegate_bridge::config::Rule;
use tidegate_model::Qos;

use super::report::ImportReport;
use super::source::{OptionLine, ParsedConf};
use super::toml::Table;
use super::{ImportTarget, value};

/// Mosquitto's option that queues QoS 0 messages for an offline recipient.
const QUEUE: &str = "queue_qos0_messages";
/// Mosquitto's option that raises each message to its subscription's QoS. A bridge topic with QoS 1 or 2 then
/// queues QoS 0 messages too.
const UPGRADE: &str = "upgrade_outgoing_qos";

/// The lines that set `queue_qos0_messages` and `upgrade_outgoing_qos` to true.
#[derive(Clone, Copy, Debug)]
pub struct Qos0Options<'a> {
    queue: Option<&'a OptionLine>,
    upgrade: Option<&'a OptionLine>,
    /// Whether every `out` rule gets `keep_qos0` whatever the mosquitto.conf says, as for `tidegate init`.
    is_always: bool,
}

impl<'a> Qos0Options<'a> {
    /// Reads `queue_qos0_messages` and `upgrade_outgoing_qos`, and reports the lines that are false or
    /// invalid.
    pub fn read(source: &'a ParsedConf, target: ImportTarget, report: &mut ImportReport) -> Self {
        let mut switched_on = |name: &str| {
            let line = source.general.get(name)?;
            match value::boolean(&line.value) {
                Ok(true) => return Some(line),
                Ok(false) => report.same(line.id, "tidegate does the same"),
                Err(what) => report.dropped(line.id, what),
            }
            None
        };
        Self {
            queue: switched_on(QUEUE),
            upgrade: switched_on(UPGRADE),
            is_always: target == ImportTarget::Init,
        }
    }

    /// Gives an `out` rule `keep_qos0` and at least QoS 1, if its QoS 0 messages must survive an outage.
    pub(crate) fn apply(self, rule: Rule) -> Rule {
        let keep_qos0 =
            self.is_always || self.queue.is_some() || (self.upgrade.is_some() && rule.qos != Qos::AtMostOnce);
        let qos = if keep_qos0 { rule.qos.max(Qos::AtLeastOnce) } else { rule.qos };
        Rule { qos, keep_qos0, ..rule }
    }

    /// Reports that `queue_qos0_messages` and `upgrade_outgoing_qos`, if true, apply only to bridges. Advises
    /// the user if a rule of `bridges` drops QoS 0 messages in an outage.
    pub fn report(self, bridges: &[Table], report: &mut ImportReport) {
        let rules = bridges.iter().filter(|table| table.is_element_of("bridge.out"));
        let keep: Vec<bool> = rules.map(|rule| rule.value("keep_qos0").is_some()).collect();
        if keep.contains(&false) {
            report.advise(format!(
                "an outage drops QoS 0 messages, as in Mosquitto; to keep them, set qos = 1 and \
                 keep_qos0 = true in each [[bridge.out]], unless {QOS0_EXCEPTIONS}"
            ));
        }
        if self.is_always && !keep.is_empty() {
            report.advise(format!(
                "QoS 0 messages now wait through an outage, and leave with QoS 1; if {QOS0_EXCEPTIONS}, remove \
                 keep_qos0 from its [[bridge.out]] rules, and give them the qos of their topic lines"
            ));
        }
        let is_used = keep.contains(&true);
        let for_clients = [
            (self.queue, "QoS 0 messages are not kept for clients that are offline"),
            (self.upgrade, "a client never gets a message with a higher QoS than it was published with"),
        ];
        for (line, what) in for_clients {
            match line {
                Some(line) if is_used => {
                    report.warns(line.id, format!("keep_qos0 = true in [[bridge.out]]; {what}"));
                }
                Some(line) => report.dropped(line.id, format!("{what}; publish with QoS 1")),
                None => {}
            }
        }
    }
}
