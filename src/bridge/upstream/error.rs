//! Why something cannot be sent to a central broker, or read from it.

use thiserror::Error;

use super::nats::codec::{LINE_BYTES_MAX, MESSAGE_BYTES_MAX};

/// A login or a message cannot be encoded for this central broker. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    #[error("the {unit} has {bytes} bytes, the central broker accepts at most {bytes_max}")]
    TooLarge { unit: &'static str, bytes: usize, bytes_max: u32 },
    #[error("the message has {bytes} bytes with its headers, the central broker accepts at most {bytes_max}")]
    TooLargeWithHeaders { bytes: u64, bytes_max: u64 },
    #[error("its {field} has {bytes} bytes, MQTT carries at most {}", u16::MAX)]
    FieldTooLong { field: &'static str, bytes: usize },
    #[error("its subject has {bytes} bytes, NATS accepts at most {bytes_max}")]
    SubjectTooLong { bytes: usize, bytes_max: usize },
    #[error("its subject {0} has an empty level, which no stream accepts")]
    EmptySubjectLevel(String),
    #[error("STOMP cannot carry it: {0}")]
    StompFrame(tidegate_stomp::EncodeError),
    #[error("username, password or virtual_host: STOMP cannot carry it: {0}")]
    StompLogin(tidegate_stomp::EncodeError),
    /// `rumqttc` rejects the packet. Its two versions of MQTT have different error types.
    #[error("{0}")]
    MqttCodec(String),
}

/// The central broker has sent something that ends the connection.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    #[error("the central broker speaks TLS on this port: write mqtts:// in `url`")]
    Tls,
    #[error("the central broker did not send an MQTT packet")]
    NotMqtt,
    #[error("the central broker sent a packet that is invalid for a client: type {kind}, {bytes} bytes")]
    UnexpectedPacket { kind: u8, bytes: usize },
    #[error("the central broker sent a packet of type {kind} with {bytes} bytes")]
    MalformedPacket { kind: u8, bytes: usize },
    #[error("the central broker's answer to CONNECT cannot be read: {0}")]
    MalformedConnAck(String),
    #[error("the central broker sent a SUBACK that cannot be read")]
    MalformedSubAck,
    #[error("it cannot be read: {0}")]
    MalformedPublish(String),
    #[error("it has no topic, or a topic alias that was not allowed")]
    MissingTopic,
    #[error("the central broker sent an invalid STOMP frame: {0}")]
    NotStomp(String),
    #[error("the central broker does not speak NATS on this port: check `url`")]
    NotNats,
    #[error("the central broker sent a line of more than {LINE_BYTES_MAX} bytes")]
    LineTooLong,
    #[error("the central broker sent a line that is not UTF-8")]
    LineNotUtf8,
    #[error("the central broker's INFO is malformed: {0}")]
    MalformedInfo(String),
    #[error("the central broker sent a message that cannot be read")]
    MalformedMessage,
    #[error("the central broker sent an answer of {0} bytes, the limit is {MESSAGE_BYTES_MAX}")]
    MessageTooLarge(usize),
}
