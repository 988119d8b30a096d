//! Warnings for the status: where the central broker grants less than the configuration asks for.

use tidegate_model::bridge::path::gateway_name;
use tidegate_model::text::span;

use super::MqttClient;
use super::expiry::ENDLESS_EXPIRY_SECS_MIN;
use crate::config::MqttVersion;
use crate::requests::UpstreamOutcome;

impl MqttClient {
    /// Warns the operator of what this connection lacks: MQTT 5.0, the gateway's online state, or a
    /// persistent session.
    pub(super) fn warn_about_login_mode(&mut self) {
        if self.login_mode.protocol != self.config.protocol {
            let text =
                "the central broker does not speak MQTT 5.0: MQTT 3.1.1 is used, without message properties";
            self.outcomes.push_back(UpstreamOutcome::Warning(text.to_owned()));
        }
        if self.login_mode.protocol == MqttVersion::V4 {
            self.outcomes.extend(self.overlap.duplicates_warning().map(UpstreamOutcome::Warning));
        }
        self.warn_about_presence();
        if !self.login_mode.keeps_session && !self.config.inbound.is_empty() {
            let text = "the central broker keeps no session for this client: messages published there while the bridge is offline do not arrive";
            self.outcomes.push_back(UpstreamOutcome::Warning(text.to_owned()));
        }
    }

    /// Records the name of a central broker that is a tidegate too, for loop detection. Warns the operator if
    /// this gateway has the same name.
    pub(super) fn on_peer_gateway(&mut self, gateway: Option<&str>) {
        let Some(name) = gateway else { return };
        let has_distinct_name = self.codec.set_peer_gateway(name);
        if !has_distinct_name {
            let name = gateway_name(name);
            let text = format!(
                "the central broker is a gateway with the same name, {name}: give each gateway a gateway_id \
                 of its own, or messages that cross several gateways may be dropped as loops"
            );
            self.outcomes.push_back(UpstreamOutcome::Warning(text));
        }
    }

    /// Adds a warning if the central broker grants a shorter session than requested, as AWS IoT Core and
    /// RabbitMQ 4.2 do. That matters only to `in` rules: outbound messages wait on the gateway.
    pub(super) fn warn_about_session_expiry(&mut self, granted_secs: Option<u32>) {
        if !self.login_mode.keeps_session {
            return;
        }
        let Some(granted) = granted_secs else { return };
        let requested = self.login_config().session_expiry_secs;
        if granted < requested && !self.config.inbound.is_empty() {
            let requested =
                if requested >= ENDLESS_EXPIRY_SECS_MIN { "for ever".into() } else { span(requested.into()) };
            self.outcomes.push_back(UpstreamOutcome::Warning(format!(
                "the central broker keeps the session for {}, not {requested}: inbound messages of a longer outage are lost",
                span(granted.into())
            )));
        }
    }
}
