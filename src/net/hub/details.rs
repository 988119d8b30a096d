//! What a connection has negotiated, for operators.

use tidegate_model::api::ConnId;
use tidegate_model::time::Wall;

use super::Hub;

/// The parameters of a client's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionDetails {
    /// The version of its protocol, such as `3.1.1`.
    pub version: String,
    /// Its MQTT keep-alive or the interval of its STOMP heart-beats, in milliseconds; 0: none.
    pub keep_alive_millis: u32,
    /// Which of the configured listeners accepted it, counted from 0.
    pub listener: u16,
    /// When its login was accepted.
    pub since: Wall,
}

impl Hub {
    /// For a further session of a STOMP connection, those of that connection. `None`: a bridge, or a
    /// connection that is over.
    #[must_use]
    pub fn connection_details(&self, id: ConnId) -> Option<ConnectionDetails> {
        let own = self.slots[self.key(id)?].peer.parent().map_or(id, |(parent, _)| parent);
        let slot = &self.slots[self.key(own)?];
        let (version, keep_alive_millis) = slot.peer.negotiated()?;
        let listener = slot.origin.as_ref()?.listener;
        Some(ConnectionDetails { version, keep_alive_millis, listener, since: slot.logged_in })
    }
}
