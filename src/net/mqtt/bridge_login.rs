//! Tells the bridge of another gateway from a plain client, by its CONNECT.
//!
//! Client libraries are tested against Mosquitto, and some fail at two things that MQTT 5.0 allows and
//! Mosquitto 2.0 does not send. So only a bridge gets them:
//!
//! - User properties in CONNACK. CocoaMQTT before 2.4 crashes at any. A bridge needs them to detect loops,
//!   and to learn that it is connected to an unpacker.
//! - DISCONNECT at a stop or a keep-alive timeout. libmosquitto 2.0.11 and Paho C take it as final, and do
//!   not reconnect. A bridge needs it to tell restarts from another client that uses its client ID.

use tidegate_mqtt::packet::Connect;

/// Whether `connect` has the properties that the bridge of every release sends. Released bridges carry no
/// mark of their own, so a client that happens to send the same is treated as one.
pub(super) fn is_bridge_login(connect: &Connect<'_>) -> bool {
    let properties = &connect.properties;
    properties.receive_maximum().is_some()
        && properties.maximum_packet_size().is_some()
        && properties.topic_alias_maximum().is_none()
}
