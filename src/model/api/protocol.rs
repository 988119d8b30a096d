//! The protocol of a listener.

use std::fmt;

/// What is spoken on a connection. A listener's URL says it, or the WebSocket sub-protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// MQTT 3.1, 3.1.1 or 5.0.
    Mqtt,
    /// STOMP 1.0, 1.1 or 1.2.
    Stomp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mqtt => "MQTT",
            Self::Stomp => "STOMP",
        })
    }
}
