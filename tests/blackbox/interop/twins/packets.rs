//! The kinds of packets that a gateway's clients get. Client libraries are tested against Mosquitto, and
//! some fail at a packet or a property that MQTT allows and Mosquitto does not send.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::{Arc, Mutex};

use tidegate_mqtt::property::PropertyId;

use crate::harness::Packet;

/// What CONNACK may have. Mosquitto 2.0 always sends the first two, and the third with `max_packet_size`.
const CONNACK_PROPERTIES: [PropertyId; 3] =
    [PropertyId::ReceiveMaximum, PropertyId::TopicAliasMaximum, PropertyId::MaximumPacketSize];

/// What one client has got, and the other twin's client should have got too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub client: String,
    /// The first of its kind.
    pub packet: Packet,
}

/// What the clients of one broker have got. Its clones share that, because consumers read on threads.
#[derive(Clone, Default)]
pub struct PacketLog(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    received: Vec<Received>,
    connack_properties: BTreeSet<PropertyId>,
}

impl PacketLog {
    /// PUBLISH is left out, because messages are compared one by one.
    pub fn note(&self, client: &str, packet: &Packet) {
        if !matches!(packet, Packet::Publish(_)) && !self.has_kind(client, packet) {
            let received = Received { client: client.to_owned(), packet: packet.clone() };
            self.0.lock().unwrap().received.push(received);
        }
    }

    pub fn note_connack(&self, properties: Vec<PropertyId>) {
        self.0.lock().unwrap().connack_properties.extend(properties);
    }

    /// The packets of a kind that the same client has not got in `other`.
    pub fn beyond(&self, other: &Self) -> Vec<Received> {
        let mut received = self.0.lock().unwrap().received.clone();
        received.retain(|one| !other.has_kind(&one.client, &one.packet));
        received
    }

    pub fn unlisted_connack_properties(&self) -> BTreeSet<PropertyId> {
        &self.0.lock().unwrap().connack_properties - &BTreeSet::from(CONNACK_PROPERTIES)
    }

    fn has_kind(&self, client: &str, packet: &Packet) -> bool {
        let entries = self.0.lock().unwrap();
        entries.received.iter().any(|one| one.client == client && is_same_kind(&one.packet, packet))
    }
}

/// Each reason of a DISCONNECT is a kind of its own, because it stands for an occasion.
fn is_same_kind(one: &Packet, other: &Packet) -> bool {
    match one {
        Packet::Disconnect { .. } => one == other,
        _ => discriminant(one) == discriminant(other),
    }
}
