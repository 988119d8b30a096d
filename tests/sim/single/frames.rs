//! The STOMP frames that a worker receives.

use tidegate_stomp::client::Client;
use tidegate_stomp::{Command, DecodeOutcome, Frame, FrameWriter, Version};

/// The headers that identify a delivery in ACK and NACK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckIds {
    subscription: String,
    message: String,
    ack: String,
}

impl AckIds {
    pub fn write(&self, frame: &mut FrameWriter<'_>, version: Version) {
        let headers: &[(&str, &str)] = match version {
            Version::V12 => &[("id", &self.ack)],
            _ => &[("subscription", &self.subscription), ("message-id", &self.message)],
        };
        frame.headers(headers.iter().copied()).expect("it can be encoded");
    }
}

/// A MESSAGE.
#[derive(Clone, Debug)]
pub struct Message {
    pub sub: u32,
    pub ack_ids: AckIds,
    pub destination: String,
    pub qos: u8,
    pub body: Vec<u8>,
    pub redelivered: bool,
    pub is_end_of_browsing: bool,
}

#[derive(Clone, Debug)]
pub enum Incoming {
    Connected,
    Receipt(u32),
    Error { receipt: Option<u32>, text: String },
    Message(Message),
}

/// The frame at the front of `input`, `None` for a heartbeat, and its length. Fails on invalid STOMP.
pub fn decode(client: &mut Client, input: &[u8]) -> Result<Option<(Option<Incoming>, usize)>, String> {
    match client.receive(input) {
        Err(error) => Err(format!("the gateway sent what is no STOMP: {error}")),
        Ok(DecodeOutcome::Incomplete { .. }) => Ok(None),
        Ok(DecodeOutcome::Gap { consumed }) => Ok(Some((None, consumed))),
        Ok(DecodeOutcome::Frame { frame, consumed }) => Ok(Some((Some(parse(&frame)?), consumed))),
    }
}

fn parse(frame: &Frame<'_>) -> Result<Incoming, String> {
    let text = |name: &str| frame.headers.get(name).map(|value| value.into_owned());
    let number = |name: &str| text(name).and_then(|value| value.parse::<u32>().ok());
    Ok(match frame.command {
        Command::Connected => Incoming::Connected,
        Command::Receipt => Incoming::Receipt(number("receipt-id").ok_or("a receipt for nothing")?),
        Command::Error => {
            let message = text("message").unwrap_or_default();
            Incoming::Error { receipt: number("receipt-id"), text: message }
        }
        Command::Message => {
            let ack_ids = AckIds {
                subscription: text("subscription").unwrap_or_default(),
                message: text("message-id").unwrap_or_default(),
                ack: text("ack").unwrap_or_default(),
            };
            Incoming::Message(Message {
                sub: number("subscription").ok_or("a message for no subscription")?,
                ack_ids,
                destination: text("destination").unwrap_or_default(),
                qos: number("qos").and_then(|qos| u8::try_from(qos).ok()).unwrap_or(0),
                body: frame.body.to_vec(),
                redelivered: text("redelivered").as_deref() == Some("true"),
                is_end_of_browsing: text("browser").as_deref() == Some("end"),
            })
        }
        other => return Err(format!("the gateway sent {other:?}")),
    })
}
