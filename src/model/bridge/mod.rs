//! What broker and bridge both know: names of queues and topics, priorities, sharding, the ledger.
//!
//! A *link* is one connection of a bridge to one central broker, with its queues.

pub mod alarms;
pub mod ledger;
pub mod mark;
pub mod path;
pub mod placement;
pub mod priority;
pub mod queue_names;
pub mod retained;
pub mod sharding;
pub mod topic_flag;

use crate::message::Properties;

use crate::message::{Message, Qos};

/// The topic prefix of the fleet's requests and responses. No client publishes there.
pub const FLEET_PREFIX: &str = "$fleet/";

/// The topic of fleet requests that a link receives.
pub const FLEET_REQUEST_TOPIC: &str = "$fleet/ask";

/// The topic prefix of fleet responses.
pub const FLEET_RESPONSE_PREFIX: &str = "$fleet/answers/";

/// Whether the message is a fleet response of this gateway. No ledger counts it, because no client published
/// it.
#[inline]
pub fn is_fleet_response(message: &Message) -> bool {
    message.qos() == Qos::AtMostOnce && message.topic_bytes().starts_with(FLEET_RESPONSE_PREFIX.as_bytes())
}

/// The prefix of the client identifiers and queue names of this process's bridges.
pub const BRIDGE_PREFIX: &str = "$bridge/";

/// The prefix of bridge states: `<name>/state` holds `1` or `0`.
const STATE_PREFIX: &str = "$SYS/broker/connection/";

/// The topic that tells whether the link with this name is up.
pub fn state_topic(link: &str) -> String {
    format!("{STATE_PREFIX}{link}/state")
}

/// Whether this is the state topic of the client `client_id`. A Mosquitto bridge maintains it with its will.
pub fn is_own_state(client_id: &str, topic: &str) -> bool {
    state_of(topic) == Some(client_id)
}

/// The link or client whose state the topic holds.
pub fn state_of(topic: &str) -> Option<&str> {
    topic.strip_prefix(STATE_PREFIX)?.strip_suffix("/state")
}

/// Whether a message has the form in which Mosquitto sends a bridge's state: `1` or `0`, without properties.
pub fn is_state(payload: &[u8], properties: Option<&Properties>) -> bool {
    matches!(payload, b"0" | b"1") && properties.is_none_or(|properties| *properties == Properties::default())
}

/// The user property that lists the gateways a message has crossed, one property for each.
pub const VIA_PROPERTY: &str = "tidegate-via";

/// The user property by which an unpacker's CONNACK names its `[[unpack]]` filters, one property for each. So
/// a gateway learns whether the PUBACK of a pack comes from the unpacker itself.
pub const UNPACK_PROPERTY: &str = "tidegate-unpack";
