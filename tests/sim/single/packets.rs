//! What a client sends and receives: MQTT bytes on a socket or, for the bridge, commands and events.

use std::num::NonZeroU16;

use tidegate_model::api::SubscribeOutcome;
use tidegate_model::{ClientCommand, ClientEvent, ConnectRequest, Delivery, Qos, SessionExpiry};
use tidegate_mqtt::{
    DecodeLimits, DecodeOutcome, Packet, PacketId, PacketType, ReasonCode, Version, decode_next,
};

use super::roles::Role;
use crate::kit::commands;
use crate::kit::mqtt::{self, Connect, Publish};

/// Deliveries that a client takes at a time.
pub const RECEIVE_MAX: u16 = 5;

#[derive(Clone, Debug)]
pub enum Outgoing {
    Connect { clean: bool, will: Option<Publish> },
    Publish { id: u16, dup: bool, message: Publish },
    Ack(PacketType, u16),
    Subscribe { id: u16, filter: String, qos: u8 },
    Unsubscribe { id: u16, filter: String },
    Disconnect,
}

#[derive(Clone, Debug)]
pub enum Incoming {
    Connack { reason: u8, present: bool },
    Publish { id: u16, dup: bool, message: Publish },
    Ack(PacketType, u16, u8),
    Suback(u16, u8),
    Unsuback(u16),
    Other,
}

impl Outgoing {
    pub fn encode(&self, role: &Role) -> Vec<u8> {
        let version = match role.version {
            Version::V31 => 3,
            Version::V311 => 4,
            Version::V5 => 5,
        };
        match self {
            Self::Connect { clean, will } => {
                let mut properties = mqtt::receive_maximum(RECEIVE_MAX);
                if role.expiry > 0 {
                    properties.extend(mqtt::seconds(mqtt::SESSION_EXPIRY, role.expiry));
                }
                // Before MQTT 5.0 this flag also says that the session is to end.
                let is_clean = *clean || (version < 5 && role.expiry == 0);
                Connect { client: role.name, is_clean, keep_alive: 0, properties, will: will.as_ref() }
                    .encode(version)
            }
            Self::Publish { id, dup, message } => message.encode(*id, *dup, version),
            Self::Ack(kind, id) => mqtt::ack(*kind as u8, *id),
            Self::Subscribe { id, filter, qos } => mqtt::subscribe(*id, filter, *qos, version),
            Self::Unsubscribe { id, filter } => mqtt::unsubscribe(*id, filter, version),
            Self::Disconnect => mqtt::packet(mqtt::DISCONNECT, 0, &[]),
        }
    }

    /// The same as a command of the bridge, which only receives messages.
    pub fn command(&self, role: &Role) -> ClientCommand {
        match self {
            Self::Connect { clean, .. } => {
                let login = commands::login(role.name, SessionExpiry::Never, RECEIVE_MAX);
                commands::connect(ConnectRequest { clean_start: *clean, ..login })
            }
            Self::Ack(kind, id) => {
                let delivery = NonZeroU16::new(*id).unwrap();
                match kind {
                    PacketType::Puback => commands::settle(delivery),
                    PacketType::Pubrec => ClientCommand::Received { delivery },
                    _ => ClientCommand::Completed { delivery },
                }
            }
            Self::Subscribe { id, filter, qos } => {
                commands::subscribe(*id, &[filter], Qos::from_bits(*qos).unwrap())
            }
            Self::Disconnect => ClientCommand::Disconnect { with_will: false, expiry: None },
            Self::Publish { .. } | Self::Unsubscribe { .. } => {
                unreachable!("no step has the bridge send {self:?}")
            }
        }
    }
}

/// The packet at the front of `input`, and its length. Unlike the kit's decoder, the product's
/// rejects malformed packets, so it checks what the gateway sends.
pub fn decode(version: Version, input: &[u8]) -> Result<Option<(Incoming, usize)>, String> {
    match decode_next(version, input, &DecodeLimits::PROTOCOL) {
        Err(error) => Err(format!("the gateway sent what is no MQTT: {error:?}")),
        Ok(DecodeOutcome::Incomplete { .. }) => Ok(None),
        Ok(DecodeOutcome::Packet { packet, consumed }) => Ok(Some((parse(&packet), consumed))),
    }
}

fn parse(packet: &Packet<'_>) -> Incoming {
    match packet {
        Packet::Connack(connack) => {
            Incoming::Connack { reason: connack.reason.byte(), present: connack.session_present }
        }
        Packet::Publish(publish) => Incoming::Publish {
            id: publish.packet_id.map_or(0, PacketId::get),
            dup: publish.dup,
            message: Publish {
                retain: publish.retain,
                ..Publish::new(publish.topic, publish.payload, publish.qos.bits())
            },
        },
        Packet::Puback(ack) => Incoming::Ack(PacketType::Puback, ack.packet_id.get(), ack.reason.byte()),
        Packet::Pubrec(ack) => Incoming::Ack(PacketType::Pubrec, ack.packet_id.get(), ack.reason.byte()),
        Packet::Pubrel(ack) => Incoming::Ack(PacketType::Pubrel, ack.packet_id.get(), ack.reason.byte()),
        Packet::Pubcomp(ack) => Incoming::Ack(PacketType::Pubcomp, ack.packet_id.get(), ack.reason.byte()),
        Packet::Suback(suback) => {
            let code = suback.reasons.iter().next().map_or(0xff, ReasonCode::byte);
            Incoming::Suback(suback.packet_id.get(), code)
        }
        Packet::Unsuback(unsuback) => Incoming::Unsuback(unsuback.packet_id.get()),
        _ => Incoming::Other,
    }
}

/// The packet that corresponds to an event for the bridge.
pub fn event(event: ClientEvent) -> Incoming {
    match event {
        ClientEvent::Connected(connected) => {
            Incoming::Connack { reason: 0, present: connected.session_present }
        }
        ClientEvent::Rejected(_) => Incoming::Connack { reason: 0x97, present: false },
        ClientEvent::Subscribed { tag, outcomes } => {
            let code = match outcomes.first() {
                Some(SubscribeOutcome::Granted(qos)) => *qos as u8,
                _ => 0x80,
            };
            Incoming::Suback(tag.0, code)
        }
        ClientEvent::Deliver(delivery) => delivered(&delivery),
        ClientEvent::DeliverRelease { delivery, .. } => Incoming::Ack(PacketType::Pubrel, delivery.get(), 0),
        ClientEvent::Published { .. } | ClientEvent::Released { .. } => {
            panic!("an answer to nothing: {event:?}")
        }
        _ => Incoming::Other,
    }
}

fn delivered(Delivery { id, message, qos, retain, duplicate, .. }: &Delivery) -> Incoming {
    let message = Publish { retain: *retain, ..Publish::new(message.topic(), message.payload(), *qos as u8) };
    Incoming::Publish { id: id.map_or(0, NonZeroU16::get), dup: *duplicate, message }
}
