//! WebSocket framing (RFC 6455) for servers and clients, without IO.
//!
//! Payload is passed on as it arrives, so a connection buffers only a partial header or control frame,
//! whatever a frame's length. Received payload is a byte stream without frame boundaries
//! [MQTT-6.0.0-2]. Extensions, such as compression, are never negotiated.

use std::io::Cursor;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use crate::Random;

/// Longest header of a frame.
const FRAME_HEAD_BYTES_MAX: usize = 14;
/// Longest payload of a control frame.
const CONTROL_BYTES_MAX: u64 = 125;

/// The close code for a normal closure.
pub const CLOSE_NORMAL: u16 = 1000;
const CLOSE_PROTOCOL_ERROR: u16 = 1002;
const CLOSE_UNSUPPORTED_DATA: u16 = 1003;
const CLOSE_TOO_BIG: u16 = 1009;

/// What the payload of the current frame is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Data,
    Ping,
    Pong,
    Close,
}

/// The kind of a frame that carries payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataFrame {
    /// The first frame of a message that is UTF-8.
    Text,
    /// The first frame of any other message.
    Binary,
    /// A later frame of a message.
    Continuation,
}

/// The result of unframing received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnframeOutcome {
    /// Bytes of payload, at the front of the buffer now.
    pub payload: usize,
    /// The close code, if the peer has closed the connection or violated the protocol.
    pub end: Option<u16>,
}

/// The framing state of one connection. After a close or a violation it reads no more input.
#[derive(Debug)]
pub struct Framing {
    /// The source of masking keys (RFC 6455, 5.3). Set only on the client's side, since a server does not mask
    /// its frames. They must be unpredictable to the payload's author, for which a secret seed is enough.
    masks: Option<Random>,
    /// Whether text frames are accepted beside binary ones.
    text: bool,
    frame_bytes_max: u64,
    /// The start of a header whose end has not arrived.
    head: [u8; FRAME_HEAD_BYTES_MAX],
    head_bytes: u8,
    /// The frame that is being received: its kind, its remaining bytes, and its mask, rotated so that the
    /// first byte applies next.
    inside: Option<(Kind, u64, [u8; 4])>,
    /// Whether a fragmented message awaits its last frame.
    fragmented: bool,
    /// Payload of the control frame that is being received.
    control: Vec<u8>,
    ended: bool,
}

impl Framing {
    /// The server's side of a connection whose handshake is done. `text`: the protocol inside may come in
    /// text frames.
    pub fn new(text: bool, frame_bytes_max: u64) -> Self {
        Self {
            masks: None,
            text,
            frame_bytes_max,
            head: [0; FRAME_HEAD_BYTES_MAX],
            head_bytes: 0,
            inside: None,
            fragmented: false,
            control: Vec::new(),
            ended: false,
        }
    }

    /// The client's side, for a protocol in binary frames. `seed` is random and a secret.
    pub fn of_client(seed: u64) -> Self {
        Self { masks: Some(Random(seed)), ..Self::new(false, u64::MAX) }
    }

    /// Appends a message in one frame.
    pub fn message(&mut self, payload: &[u8], out: &mut Vec<u8>) {
        self.frame(OpCode::Data(Data::Binary), payload, out);
    }

    fn frame(&mut self, opcode: OpCode, payload: &[u8], out: &mut Vec<u8>) {
        let mask = self.masks.as_mut().map(|masks| ((masks.number() >> 32) as u32).to_be_bytes());
        frame_head(opcode, payload.len(), mask, out);
        let start = out.len();
        out.extend_from_slice(payload);
        if let Some(mask) = mask {
            unmask(&mut out[start..], mask);
        }
    }

    /// Unframes what was received: the payload moves to the front of `bytes`. The pongs for pings are appended to
    /// `responses`.
    pub fn take(&mut self, bytes: &mut [u8], responses: &mut Vec<u8>) -> UnframeOutcome {
        let mut read = 0;
        let mut payload = 0;
        while read < bytes.len() && !self.ended {
            let Some((kind, left, mask)) = &mut self.inside else {
                match self.head(&bytes[read..]) {
                    Ok(used) => read += used,
                    Err(code) => return self.end(payload, code),
                }
                if let Some(code) = self.frame_end(responses) {
                    return self.end(payload, code);
                }
                continue;
            };
            let n = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len() - read);
            unmask(&mut bytes[read..read + n], *mask);
            mask.rotate_left(n % 4);
            *left -= n as u64;
            if *kind == Kind::Data {
                bytes.copy_within(read..read + n, payload);
                payload += n;
            } else {
                self.control.extend_from_slice(&bytes[read..read + n]);
            }
            read += n;
            if let Some(code) = self.frame_end(responses) {
                return self.end(payload, code);
            }
        }
        UnframeOutcome { payload, end: None }
    }

    fn end(&mut self, payload: usize, code: u16) -> UnframeOutcome {
        self.ended = true;
        UnframeOutcome { payload, end: Some(code) }
    }

    /// Begins or continues to read a frame header. Returns the bytes consumed, or the close code for a
    /// violation.
    fn head(&mut self, bytes: &[u8]) -> Result<usize, u16> {
        let buffered = usize::from(self.head_bytes);
        let n = bytes.len().min(FRAME_HEAD_BYTES_MAX - buffered);
        self.head[buffered..buffered + n].copy_from_slice(&bytes[..n]);
        let mut cursor = Cursor::new(&self.head[..buffered + n]);
        match FrameHeader::parse(&mut cursor) {
            Ok(Some((header, length))) => {
                let used = cursor.position() as usize - buffered;
                self.head_bytes = 0;
                self.begin(&header, length)?;
                Ok(used)
            }
            Ok(None) => {
                self.head_bytes += n as u8;
                Ok(n)
            }
            Err(_) => Err(CLOSE_PROTOCOL_ERROR),
        }
    }

    fn begin(&mut self, header: &FrameHeader, length: u64) -> Result<(), u16> {
        let is_extended = header.rsv1 || header.rsv2 || header.rsv3;
        // Require a mask on a client's frames, and none on a server's (RFC 6455, 5.1).
        let is_masked_wrongly = header.mask.is_some() == self.masks.is_some();
        if is_extended || is_masked_wrongly {
            return Err(CLOSE_PROTOCOL_ERROR);
        }
        let mask = header.mask.unwrap_or_default();
        let kind = match header.opcode {
            OpCode::Control(control) => {
                if !header.is_final || length > CONTROL_BYTES_MAX {
                    return Err(CLOSE_PROTOCOL_ERROR);
                }
                match control {
                    Control::Ping => Kind::Ping,
                    Control::Pong => Kind::Pong,
                    Control::Close => Kind::Close,
                    Control::Reserved(_) => return Err(CLOSE_PROTOCOL_ERROR),
                }
            }
            OpCode::Data(data) => {
                let is_continuation = data == Data::Continue;
                if is_continuation != self.fragmented || matches!(data, Data::Reserved(_)) {
                    return Err(CLOSE_PROTOCOL_ERROR);
                }
                if data == Data::Text && !self.text {
                    return Err(CLOSE_UNSUPPORTED_DATA);
                }
                self.fragmented = !header.is_final;
                Kind::Data
            }
        };
        if length > self.frame_bytes_max {
            return Err(CLOSE_TOO_BIG);
        }
        self.inside = Some((kind, length, mask));
        Ok(())
    }

    /// Finishes the current frame if it is complete, and responds to a ping. For a close frame, returns the code
    /// to close with.
    fn frame_end(&mut self, responses: &mut Vec<u8>) -> Option<u16> {
        let (kind, 0, _) = self.inside? else { return None };
        self.inside = None;
        let control = std::mem::take(&mut self.control);
        match kind {
            Kind::Data | Kind::Pong => None,
            Kind::Ping => {
                self.frame(OpCode::Control(Control::Pong), &control, responses);
                None
            }
            Kind::Close => Some(close_response_code(&control)),
        }
    }
}

/// The close code with which to respond to a close frame.
fn close_response_code(payload: &[u8]) -> u16 {
    let Some((code, reason)) = payload.split_first_chunk::<2>() else {
        return if payload.is_empty() { CLOSE_NORMAL } else { CLOSE_PROTOCOL_ERROR };
    };
    let code = u16::from_be_bytes(*code);
    let allowed = matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999);
    if allowed && std::str::from_utf8(reason).is_ok() { code } else { CLOSE_PROTOCOL_ERROR }
}

fn unmask(bytes: &mut [u8], mask: [u8; 4]) {
    let word = u32::from_ne_bytes(mask);
    let (words, rest) = bytes.as_chunks_mut::<4>();
    for four in words {
        *four = (u32::from_ne_bytes(*four) ^ word).to_ne_bytes();
    }
    for (byte, key) in rest.iter_mut().zip(mask) {
        *byte ^= key;
    }
}

fn frame_head(opcode: OpCode, len: usize, mask: Option<[u8; 4]>, out: &mut Vec<u8>) {
    let header = FrameHeader { opcode, mask, ..FrameHeader::default() };
    header.format(len as u64, out).expect("writing into a vector cannot fail");
}

/// Appends the head of a server's frame, whose `len` bytes of payload follow it. `is_final`: the frame ends
/// its message.
pub fn data_head(kind: DataFrame, is_final: bool, len: usize, out: &mut Vec<u8>) {
    let data = match kind {
        DataFrame::Text => Data::Text,
        DataFrame::Binary => Data::Binary,
        DataFrame::Continuation => Data::Continue,
    };
    let header = FrameHeader { is_final, opcode: OpCode::Data(data), ..FrameHeader::default() };
    header.format(len as u64, out).expect("writing into a vector cannot fail");
}

/// Appends a server's close frame with this code.
pub fn close_frame(code: u16, out: &mut Vec<u8>) {
    frame_head(OpCode::Control(Control::Close), 2, None, out);
    out.extend_from_slice(&code.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_and_a_server_understand_each_other_and_no_server_masks_its_frames() {
        let mut client = Framing::of_client(7);
        let mut server = Framing::new(false, 1 << 20);
        let payload: Vec<u8> = (0..70_000_u32).map(|i| i as u8).collect();
        let mut wire = Vec::new();
        let mut responses = Vec::new();
        client.message(b"first", &mut wire);
        client.message(&payload, &mut wire);
        assert!(!wire.windows(5).any(|bytes| bytes == b"first"), "what a client sends is masked");
        let taken = server.take(&mut wire, &mut responses);
        assert_eq!((taken.payload, taken.end), (5 + payload.len(), None));
        assert_eq!(&wire[..5], b"first");
        assert!(wire[5..taken.payload] == payload);

        wire.clear();
        data_head(DataFrame::Binary, true, 3, &mut wire);
        wire.extend(b"abc\x89\x02hi");
        let taken = client.take(&mut wire, &mut responses);
        assert_eq!((&wire[..taken.payload], taken.end), (&b"abc"[..], None));
        assert_eq!((responses[0], responses[1]), (0x8a, 0x80 | 2), "the ping is answered with a mask");
        let mut masked = Vec::new();
        Framing::of_client(8).message(b"x", &mut masked);
        assert_eq!(client.take(&mut masked, &mut responses).end, Some(CLOSE_PROTOCOL_ERROR));
    }
}
