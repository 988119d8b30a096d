//! Leaves out a *covered* filter: one whose topics all match a wider filter of higher QoS.
//!
//! A broker may send a copy for each subscription, and `repeats` cannot drop the second copy if its QoS is higher.
//! So a covered filter is subscribed only while the central broker rejects the wider one. Its rule still names the
//! messages, whichever subscription brings them.

use tidegate_model::{Qos, topic};

use super::MqttClient;

impl MqttClient {
    /// Whether one of the `wanted` filters brings all that the filter `name` would bring with `qos`.
    pub(super) fn is_covered(&self, name: &str, qos: Qos, wanted: &[(String, Qos)]) -> bool {
        let is_covered = wanted.iter().any(|(wider, wider_qos)| {
            *wider_qos > qos
                && topic::covers(wider, name)
                && !self.filters.is_rejected(wider)
                // Keep a filter whose retained values the bridge would not request for the wider one.
                && (self.replay.covers(wider) || !self.replay.covers(name))
        });
        // Keep the receipt topic, which is the only filter at another shard.
        is_covered && self.config.receipt_topic().as_deref() != Some(name)
    }
}
