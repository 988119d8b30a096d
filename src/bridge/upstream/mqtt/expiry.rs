//! How long the central broker keeps the bridge's session, and how the bridge ends it.
//!
//! The primary keeps the session as configured. An independent standby keeps it only briefly, or its
//! commands would be out of date when the next failover delivers them.

use bytes::{BufMut, BytesMut};

use super::MqttClient;
use crate::config::{LinkConfig, MqttVersion};
use crate::requests::SessionMode;

/// The longest Session Expiry Interval at an independent standby broker or at another shard, in seconds. A
/// standby that may be in the primary's cluster gets the configured interval.
const STANDBY_EXPIRY_SECS_MAX: u32 = 600;
/// From this `session_expiry` on, 68 years, the bridge asks for a session without an end. A central broker with a
/// 32-bit clock would take such an end for the past.
pub(super) const ENDLESS_EXPIRY_SECS_MIN: u32 = 1 << 31;
/// Packet identifier of the last UNSUBSCRIBE of a session.
const LAST_UNSUBSCRIBE_ID: u16 = 65_503;
/// DISCONNECT of MQTT 5.0 with a Session Expiry Interval of 0.
const DISCONNECT_AND_END_SESSION: [u8; 9] = [0xe0, 7, 0, 5, 0x11, 0, 0, 0, 0];

impl MqttClient {
    /// The configuration, with the session expiry and the keep-alive for a login at the current address.
    pub(super) fn login_config(&self) -> LinkConfig {
        let expiry_secs_max = match (self.session_mode, self.login_mode.protocol) {
            (SessionMode::Long, _) => u32::MAX,
            // Use a clean session at a standby with MQTT 3.1.1, whose persistent sessions never expire.
            (_, MqttVersion::V4) => 0,
            (_, MqttVersion::V5) => STANDBY_EXPIRY_SECS_MAX,
        };
        let session_expiry_secs = self.config.session_expiry_secs.min(expiry_secs_max);
        LinkConfig { session_expiry_secs, keep_alive_secs: self.asked_keep_alive_secs, ..self.config.clone() }
    }

    /// Appends a clean disconnect, for a bridge that moves to another address or is removed. With
    /// `ends_session`, the central broker is to queue nothing more for the bridge.
    pub(super) fn leave(&self, ends_session: bool, out: &mut BytesMut) {
        if !ends_session {
            return self.codec.disconnect(out);
        }
        self.publish_offline(out);
        match self.login_mode.protocol {
            MqttVersion::V5 => out.put_slice(&DISCONNECT_AND_END_SESSION),
            MqttVersion::V4 => {
                // Unsubscribe from all filters, so that the session collects no more messages: an MQTT 3.1.1
                // DISCONNECT cannot end a persistent session.
                let names: Vec<String> = self.filters.names().map(str::to_owned).collect();
                if self.session_mode == SessionMode::Long && !names.is_empty() {
                    // Ignore an encoding error, which cannot occur: the same filters were encoded for SUBSCRIBE.
                    let _too_long = self.codec.unsubscribe(LAST_UNSUBSCRIBE_ID, &names, out);
                }
                self.codec.disconnect(out);
            }
        }
    }
}
