//! Puts the output of a connection into WebSocket messages: one STOMP frame or one MQTT packet in each.
//!
//! Many clients parse each message by itself. They lose a frame that is divided between two messages, and
//! some read only the first frame of a message.
//!
//! A large STOMP frame is a message of several continuation frames. A large MQTT packet is a single frame
//! whose payload follows in pieces, because Paho for Java disconnects at a continuation frame.
//!
//! The adapters append only whole frames and packets to an outbox, and never divide a head between two runs
//! of bytes. So the length of a message is known at its first byte.
//!
//! Bound: one call copies at most [`ENCODE_BYTES_MAX`], whatever the size of a message.

use std::io::IoSlice;

use tidegate_model::Protocol;
use tidegate_model::varint::take_varint;
use tidegate_model::websocket::{DataFrame, data_head};

/// Bytes of the protocol that are encoded at a time.
pub const ENCODE_BYTES_MAX: usize = 16 << 10;

/// Wraps one connection's output in WebSocket frames, and tracks the position in the current message.
#[derive(Debug)]
pub struct Framer {
    protocol: Protocol,
    /// Bytes of the current message that are not encoded yet.
    message_left: usize,
    /// Bytes of the current WebSocket frame that are not encoded yet.
    frame_left: usize,
}

impl Framer {
    /// Creates the framer for a connection that has sent nothing yet.
    pub fn new(protocol: Protocol) -> Self {
        Self { protocol, message_left: 0, frame_left: 0 }
    }

    /// Encodes the front of `output`, and returns the frames with the number of bytes that they have taken.
    pub fn encode(&mut self, output: &[IoSlice<'_>]) -> (Vec<u8>, usize) {
        let mut rest = Unsent::new(output);
        let mut frames = Vec::new();
        let mut taken = 0;
        while !rest.first.is_empty() {
            let starts_message = self.message_left == 0;
            let left = if starts_message { self.message_length(&rest) } else { self.message_left };
            let piece = left.min(ENCODE_BYTES_MAX);
            if taken > 0 && frames.len() + piece > ENCODE_BYTES_MAX {
                break;
            }
            if self.frame_left == 0 {
                let kind = if starts_message { self.kind(&rest, left) } else { DataFrame::Continuation };
                self.frame_left = match self.protocol {
                    Protocol::Mqtt => left,
                    Protocol::Stomp => piece,
                };
                data_head(kind, self.frame_left == left, self.frame_left, &mut frames);
            }
            let copied = rest.move_to(&mut frames, piece.min(self.frame_left));
            self.message_left = left - copied;
            self.frame_left -= copied;
            taken += copied;
        }
        (frames, taken)
    }

    /// Whether the payload of a frame is incomplete, so that no control frame may be sent now.
    pub fn is_inside_frame(&self) -> bool {
        self.frame_left > 0
    }

    fn message_length(&self, rest: &Unsent<'_>) -> usize {
        let length = match self.protocol {
            Protocol::Mqtt => mqtt_packet_length(rest.first),
            Protocol::Stomp => stomp_frame_length(rest),
        };
        // Fall back to the current run if the length is unknown, as after a broken socket's outbox was cleared.
        length.unwrap_or(rest.first.len())
    }

    /// Chooses between a text and a binary message. A browser closes the connection at a text message that is
    /// not UTF-8.
    fn kind(&self, rest: &Unsent<'_>, length: usize) -> DataFrame {
        if self.protocol == Protocol::Stomp && rest.is_text(length) {
            DataFrame::Text
        } else {
            DataFrame::Binary
        }
    }
}

fn mqtt_packet_length(bytes: &[u8]) -> Option<usize> {
    let mut behind_head = bytes.get(1..)?;
    let remaining_length = usize::try_from(take_varint(&mut behind_head)?).ok()?;
    Some(bytes.len() - behind_head.len() + remaining_length)
}

/// The length of the STOMP frame at the front of `rest`, including the line feed of `trailing_lf`. A
/// heart-beat counts as a frame of its own.
fn stomp_frame_length(rest: &Unsent<'_>) -> Option<usize> {
    if rest.first.starts_with(b"\n") {
        return Some(1);
    }
    let mut head_bytes = 0;
    let mut content_length = None;
    for line in rest.first.split(|byte| *byte == b'\n') {
        head_bytes += line.len() + 1;
        if line.is_empty() {
            break;
        }
        if content_length.is_none()
            && let Some(digits) = line.strip_prefix(b"content-length:")
        {
            content_length = Some(std::str::from_utf8(digits).ok()?.parse::<usize>().ok()?);
        }
    }
    let body_bytes = match content_length {
        Some(bytes) => bytes,
        None => rest.first.get(head_bytes..)?.iter().position(|byte| *byte == 0)?,
    };
    let length = head_bytes + body_bytes + 1;
    let has_line_feed = rest.byte_at(length) == Some(b'\n');
    Some(if has_line_feed { length + 1 } else { length })
}

/// The output that is not encoded yet.
struct Unsent<'a> {
    /// The rest of the current run of bytes; empty only at the end of the output.
    first: &'a [u8],
    others: &'a [IoSlice<'a>],
}

impl<'a> Unsent<'a> {
    fn new(runs: &'a [IoSlice<'a>]) -> Self {
        let mut unsent = Self { first: &[], others: runs };
        unsent.skip_empty_runs();
        unsent
    }

    /// Moves at most `bytes_max` bytes to `out`, and returns their count.
    fn move_to(&mut self, out: &mut Vec<u8>, bytes_max: usize) -> usize {
        let mut moved = 0;
        while moved < bytes_max && !self.first.is_empty() {
            let (front, back) = self.first.split_at(self.first.len().min(bytes_max - moved));
            out.extend_from_slice(front);
            moved += front.len();
            self.first = back;
            self.skip_empty_runs();
        }
        moved
    }

    fn byte_at(&self, mut offset: usize) -> Option<u8> {
        for run in self.runs() {
            match run.get(offset) {
                Some(byte) => return Some(*byte),
                None => offset -= run.len(),
            }
        }
        None
    }

    /// Whether the next `length` bytes are UTF-8. No run ends inside a character, since a body is one run.
    fn is_text(&self, mut length: usize) -> bool {
        for run in self.runs() {
            let part = &run[..run.len().min(length)];
            if std::str::from_utf8(part).is_err() {
                return false;
            }
            length -= part.len();
            if length == 0 {
                return true;
            }
        }
        false
    }

    fn runs(&self) -> impl Iterator<Item = &'a [u8]> {
        std::iter::once(self.first).chain(self.others.iter().map(|run| &**run))
    }

    fn skip_empty_runs(&mut self) {
        while self.first.is_empty()
            && let Some((next, others)) = self.others.split_first()
        {
            self.first = next;
            self.others = others;
        }
    }
}
