//! STOMP 1.0 to 1.2 as the protocol of a central broker, such as RabbitMQ and ActiveMQ. Sans-IO.
//!
//! Each message is a SEND that asks for a receipt. The receipt names the message's tag. An ERROR that names a
//! receipt is about that message alone; any other one is the end of the connection.
//!
//! Bounds: [`LIMITS`] for what the central broker says.

mod server;
#[cfg(test)]
mod tests;

use bytes::{Buf, BufMut, BytesMut};
use tidegate_stomp::client::{Client, Login};
use tidegate_stomp::{Command, DecodeLimits, DecodeOutcome, Frame, FrameWriter, HeartBeat, Version};

use super::publish_only::{
    FrameOutcome, HeartbeatIntervals, PublishDialect, PublishOnlyClient, headers, one_line,
};
use super::{DecodeError, EncodeError, packet_log};
use crate::config::{LinkConfig, Rule};
use crate::requests::{
    Credentials, DisconnectCause, MessageRejection, MessageTag, OutMessage, UpstreamOutcome, UpstreamRequest,
};
use server::ServerKind;

/// Limits for incoming frames, which are only RECEIPTs and short ERRORs.
const LIMITS: DecodeLimits = DecodeLimits {
    command_bytes_max: 64,
    header_line_bytes_max: 16 << 10,
    header_bytes_max: 64 << 10,
    headers_max: 100,
    body_bytes_max: 256 << 10,
};
/// RabbitMQ's default virtual host. Other brokers ignore the header.
const VIRTUAL_HOST: &str = "/";
/// The longest life of a message that RabbitMQ understands, in milliseconds.
const EXPIRATION_MILLIS_MAX: u64 = u32::MAX as u64;
/// Words of the errors with which RabbitMQ rejects a message permanently, in lower case. These have no
/// `receipt-id`.
const MESSAGE_ERRORS: [&str; 4] =
    ["access_refused", "invalid destination", "unknown destination", "precondition_failed - message size"];

/// A STOMP client for the bridge with `config`, not yet connected.
pub fn session(config: &LinkConfig) -> PublishOnlyClient<StompDialect> {
    PublishOnlyClient::new(StompDialect::new(config))
}

/// Encodes a bridge's messages as STOMP frames, and decodes the central broker's responses.
#[derive(Debug)]
pub struct StompDialect {
    bridge: String,
    client: Client,
    virtual_host: String,
    keep_alive_millis: u32,
    frame_bytes_max: u32,
    rules: Vec<Rule>,
    server: ServerKind,
    warning: Option<&'static str>,
}

impl StompDialect {
    fn new(config: &LinkConfig) -> Self {
        Self {
            bridge: config.name.clone(),
            client: Client::new(LIMITS),
            virtual_host: config.virtual_host.clone().unwrap_or_else(|| VIRTUAL_HOST.to_owned()),
            keep_alive_millis: u32::from(config.keep_alive_secs) * 1000,
            frame_bytes_max: config.packet_bytes_max,
            rules: config.out.clone(),
            server: ServerKind::default(),
            warning: None,
        }
    }

    /// Appends the command and headers of the SEND frame for `message`. A message that needs an
    /// acknowledgement asks for a RECEIPT with its tag (its number).
    fn write_head(
        &mut self,
        message: &OutMessage,
        out: &mut Vec<u8>,
    ) -> Result<(), tidegate_stomp::EncodeError> {
        let payload = message.message.payload().len();
        let mut frame = FrameWriter::new(out, self.client.version(), Command::Send)?;
        frame.content_length(payload)?.header("destination", &message.topic)?;
        if let Some(MessageTag(tag)) = message.tag {
            frame.header("persistent", "true")?.display("receipt", format_args!("{tag}"))?;
        }
        let millis = message.expiry_secs.map(|secs| u64::from(secs) * 1000);
        if let Some(millis) = millis.filter(|millis| *millis <= EXPIRATION_MILLIS_MAX) {
            frame.display("expiration", format_args!("{millis}"))?;
        }
        if let Some(date) = message.stamps.expires
            && self.server.reads_expires()
        {
            frame.display("expires", format_args!("{date}"))?;
        }
        if self.server.needs_anycast(&message.topic) {
            frame.header("destination-type", "ANYCAST")?;
        }
        let mut headers = headers(message);
        self.warning = self.server.fit(&mut headers).or(self.warning);
        frame.headers(headers)?;
        frame.end_headers(payload)
    }

    /// Appends `message` as a SEND frame. Appends nothing if the frame is invalid or too large.
    fn send(&mut self, message: &OutMessage, out: &mut BytesMut) -> Result<(), EncodeError> {
        let mut head = Vec::with_capacity(256);
        self.write_head(message, &mut head).map_err(EncodeError::StompFrame)?;
        let payload = message.message.payload();
        let size = head.len() + payload.len() + 1;
        let size_max = self.frame_bytes_max;
        if size > size_max as usize {
            return Err(EncodeError::TooLarge { unit: "frame", bytes: size, bytes_max: size_max });
        }
        out.reserve(size);
        out.put_slice(&head);
        out.put_slice(payload);
        out.put_u8(tidegate_stomp::codec::END_OF_FRAME);
        Ok(())
    }

    /// Interprets a frame from the central broker. `receipt-id` names the message that a RECEIPT or ERROR is
    /// about. An ERROR without it ends the connection.
    fn on_frame(&mut self, frame: &Frame<'_>) -> FrameOutcome {
        let receipt = frame.headers.get("receipt-id").and_then(|id| id.parse().ok()).map(MessageTag);
        FrameOutcome::Outcome(match (frame.command, receipt) {
            (Command::Connected, _) => {
                self.server = ServerKind::named(frame.headers.get("server").as_deref());
                let warnings = receipt_warning(&self.rules, self.server).into_iter().collect();
                let theirs = frame.headers.get("heart-beat").and_then(|text| HeartBeat::parse(&text));
                return FrameOutcome::LoginAccepted(self.heartbeats(theirs.unwrap_or_default()), warnings);
            }
            (Command::Receipt, Some(tag)) => UpstreamOutcome::Acknowledged(tag),
            (Command::Error, Some(tag)) => {
                let why = error_text(frame);
                UpstreamOutcome::Rejected { tag, how: classify_message_error(&why), why }
            }
            (Command::Error, None) => {
                let why = error_text(frame);
                UpstreamOutcome::over(cause(&why), why)
            }
            _ => UpstreamOutcome::Stray,
        })
    }

    /// Negotiates the heartbeat intervals with the central broker's offer, `theirs`. For a margin, the bridge
    /// sends twice as often as agreed, and tolerates twice the agreed silence.
    fn heartbeats(&self, theirs: HeartBeat) -> HeartbeatIntervals {
        let ours = self.offered_heart_beat();
        let interval = |millis: u32| Some(u64::from(millis)).filter(|millis| *millis > 0);
        HeartbeatIntervals {
            every: interval(ours.interval_to(theirs)).map(|millis| millis / 2),
            silence_max: interval(theirs.interval_to(ours)).map(|millis| millis * 2),
        }
    }

    fn offered_heart_beat(&self) -> HeartBeat {
        HeartBeat { send_ms: self.keep_alive_millis, receive_ms: self.keep_alive_millis }
    }
}

impl PublishDialect for StompDialect {
    /// Resets the decoder for a new connection, and appends the login frame to `out`.
    fn begin(&mut self, _address: usize, login: Credentials, out: &mut BytesMut) -> Result<(), EncodeError> {
        self.client = Client::new(LIMITS);
        let mut frame = Vec::new();
        let connect = Login {
            versions: &Version::ALL,
            host: &self.virtual_host,
            login: (!login.username.is_empty()).then_some((&login.username, &login.password)),
            heart_beat: self.offered_heart_beat(),
        };
        let written = self.client.connect(&mut frame, &connect);
        written.map_err(EncodeError::StompLogin)?;
        out.put_slice(&frame);
        Ok(())
    }

    /// Appends the STOMP frame or heartbeat for `request` to `out`.
    fn encode(&mut self, request: &UpstreamRequest, out: &mut BytesMut) -> Result<(), EncodeError> {
        match request {
            UpstreamRequest::Send(message) => self.send(message, out)?,
            UpstreamRequest::Goodbye { .. } | UpstreamRequest::Leave { .. } => {
                let mut frame = Vec::new();
                self.client.disconnect(&mut frame, "goodbye").map_err(EncodeError::StompFrame)?;
                out.put_slice(&frame);
            }
            // Send a heartbeat as the ping. It gets no response, so only `ack_timeout` counts.
            UpstreamRequest::Ping => self.heartbeat(out),
            // Send nothing, since a STOMP bridge receives no messages to acknowledge.
            UpstreamRequest::Accept(_) => {}
        }
        Ok(())
    }

    fn take_warning(&mut self) -> Option<String> {
        self.warning.take().map(str::to_owned)
    }

    fn log_sent(&self, bytes: &[u8]) {
        packet_log::stomp_frames(&self.bridge, "sent", bytes);
    }

    fn heartbeat(&self, out: &mut BytesMut) {
        out.put_u8(b'\n');
    }

    fn receive(&mut self, input: &mut BytesMut, _out: &mut BytesMut) -> Result<FrameOutcome, DecodeError> {
        let decoded = self.client.receive(input);
        let (consumed, received) = match decoded.map_err(|e| DecodeError::NotStomp(e.to_string()))? {
            DecodeOutcome::Frame { frame, consumed } => (consumed, self.on_frame(&frame)),
            DecodeOutcome::Gap { consumed } => (consumed, FrameOutcome::Nothing),
            DecodeOutcome::Incomplete { .. } => return Ok(FrameOutcome::Incomplete),
        };
        if packet_log::is_on() {
            packet_log::stomp_frames(&self.bridge, "received", &input[..consumed]);
        }
        input.advance(consumed);
        Ok(received)
    }
}

/// The `message` header and the body of an ERROR frame, as one line.
fn error_text(frame: &Frame<'_>) -> String {
    let message = frame.headers.get("message").unwrap_or_default();
    match (without_frame(&message), without_frame(&String::from_utf8_lossy(frame.body))) {
        (message, body) if body.is_empty() => message,
        // Use the body alone if it repeats the `message` header, as with some brokers.
        (message, body) if body.contains(&message) => body,
        (message, body) => format!("{message}: {body}"),
    }
}

/// An ERROR's text as one line, cut where it begins to quote the rejected SEND frame (STOMP 1.2, "ERROR").
fn without_frame(text: &str) -> String {
    match ["SEND\n", "SEND\r\n"].iter().filter_map(|start| text.find(start)).min() {
        Some(at) => one_line(&format!("{}SEND …", &text[..at])),
        None => one_line(text),
    }
}

/// Classifies the ERROR for a message by its text, since STOMP has no reason codes. ActiveMQ's wording for a
/// missing right is a denial, like 0x87 in MQTT 5.0.
fn classify_message_error(why: &str) -> MessageRejection {
    if why.contains("is not authorized to write to") {
        MessageRejection::Denied
    } else {
        MessageRejection::Unspecified
    }
}

/// Classifies an ERROR that names no message. A broker announces its shutdown with the same frame that
/// rejects a message, and RabbitMQ also reports a queue that is down in that way. So any text but
/// [`MESSAGE_ERRORS`] proves no more than a close does.
fn cause(why: &str) -> DisconnectCause {
    let why = why.to_ascii_lowercase();
    if MESSAGE_ERRORS.iter().any(|words| why.contains(words)) {
        return DisconnectCause::MessageRejected;
    }
    let is_stopping = ["shut", "forced", "stopp"].iter().any(|word| why.contains(word));
    if is_stopping { DisconnectCause::Dismissed } else { DisconnectCause::Closed }
}

/// A warning for the operator if a rule has a destination for which the broker sends a RECEIPT even when no
/// queue has stored the message.
fn receipt_warning(rules: &[Rule], server: ServerKind) -> Option<String> {
    let destination = |rule: &Rule| match &rule.remote_topic {
        Some(template) => template.fill("TOPIC"),
        None => rule.remote_prefix.clone(),
    };
    let all = rules.iter().map(destination);
    let found = all.into_iter().find(|to| server.may_discard(to))?;
    Some(format!(
        "the broker gives a receipt for messages to {found} even when no queue takes them there: make sure that a durable queue does, or write \
         \"/queue/NAME\""
    ))
}
