//! The NATS wire format: a control line, followed by a payload for some operations. Sans-IO.
//!
//! Source: "Client Protocol" of the NATS documentation, and ADR-4 for headers.
//!
//! Bounds: [`LINE_BYTES_MAX`], [`MESSAGE_BYTES_MAX`]. A server sends lists of its cluster and acks for
//! messages, both short.

use std::fmt::Write;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use memchr::memchr;
use serde::{Deserialize, Serialize};

use crate::upstream::DecodeError;

/// The longest control line that is accepted from a NATS server, in bytes.
pub const LINE_BYTES_MAX: usize = 64 << 10;
/// The largest message that is accepted from a NATS server, headers included, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The start of a block of headers. A status may follow in the same line.
const HEADER_LINE: &str = "NATS/1.0";
const END: &[u8] = b"\r\n";

/// The fields of a server's INFO that the bridge reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Info {
    /// The server's unique ID.
    pub server_id: String,
    /// The ID of this connection, unique within the server.
    pub client_id: u64,
    /// The largest message that the server accepts, headers included, in bytes.
    pub max_payload: u64,
    /// Whether the server supports message headers.
    pub headers: bool,
    /// Whether the server requires TLS.
    pub tls_required: bool,
}

/// The fields of a client's CONNECT. A field that is `None` is omitted.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Connect<'a> {
    /// Whether the server is to acknowledge each operation with `+OK`.
    pub verbose: bool,
    /// Whether the server is to check subjects strictly.
    pub pedantic: bool,
    /// Whether the connection uses TLS.
    pub tls_required: bool,
    /// The client's name, which the server only displays.
    pub name: &'a str,
    /// The client's programming language.
    pub lang: &'a str,
    /// The client's version.
    pub version: &'a str,
    /// The protocol level. 1: the client accepts INFO at any time.
    pub protocol: u8,
    /// Whether the client supports message headers.
    pub headers: bool,
    /// Whether the server is to report a request to which nobody subscribes.
    pub no_responders: bool,
    /// User name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// Password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pass: Option<&'a str>,
    /// A password without a user name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_token: Option<&'a str>,
}

/// An operation that a server sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerOp {
    /// INFO.
    Info(Info),
    /// MSG and HMSG.
    Message {
        /// The subject to which the message was published.
        subject: String,
        /// The status in the headers, such as 503: nobody subscribes to the request's subject.
        status: Option<u16>,
        /// The body without the headers.
        payload: Bytes,
    },
    /// PING.
    Ping,
    /// PONG.
    Pong,
    /// `+OK`.
    Ok,
    /// `-ERR`, without the quotes.
    Error(String),
}

/// Decodes the next operation and removes it from `input`. `None`: more bytes are needed.
///
/// # Errors
/// The input is not valid NATS, or exceeds a bound.
pub fn decode(input: &mut BytesMut) -> Result<Option<ServerOp>, DecodeError> {
    let Some(end) = memchr(b'\n', &input[..input.len().min(LINE_BYTES_MAX)]) else {
        return match input.len() >= LINE_BYTES_MAX {
            true => Err(DecodeError::LineTooLong),
            false => Ok(None),
        };
    };
    let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
    let line = std::str::from_utf8(line).map_err(|_| DecodeError::LineNotUtf8)?;
    let (word, rest) = line.split_once([' ', '\t']).unwrap_or((line, ""));
    let op = match word.to_ascii_uppercase().as_str() {
        "MSG" => return message(input, end + 1, false),
        "HMSG" => return message(input, end + 1, true),
        "INFO" => {
            ServerOp::Info(serde_json::from_str(rest).map_err(|e| DecodeError::MalformedInfo(e.to_string()))?)
        }
        "PING" => ServerOp::Ping,
        "PONG" => ServerOp::Pong,
        "+OK" => ServerOp::Ok,
        "-ERR" => ServerOp::Error(rest.trim().trim_matches('\'').to_owned()),
        _ => return Err(DecodeError::NotNats),
    };
    input.advance(end + 1);
    Ok(Some(op))
}

/// Decodes a message and removes it from `input`. `None`: more bytes are needed. Its control line ends at
/// `body_at`, and is `MSG subject sid [reply] size` or `HMSG subject sid [reply] header-size size`.
fn message(input: &mut BytesMut, body_at: usize, has_headers: bool) -> Result<Option<ServerOp>, DecodeError> {
    let malformed = || DecodeError::MalformedMessage;
    let line = std::str::from_utf8(&input[..body_at]).map_err(|_| malformed())?;
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let size_fields = if has_headers { 2 } else { 1 };
    if !(3 + size_fields..=4 + size_fields).contains(&words.len()) {
        return Err(malformed());
    }
    let size = |from_end: usize| words[words.len() - from_end].parse::<usize>().map_err(|_| malformed());
    let header = if has_headers { size(2)? } else { 0 };
    let total = size(1)?;
    if header > total || total > MESSAGE_BYTES_MAX {
        return Err(DecodeError::MessageTooLarge(total));
    }
    let subject = words[1].to_owned();
    if input.len() < body_at + total + END.len() {
        return Ok(None);
    }
    input.advance(body_at);
    let mut body = input.split_to(total).freeze();
    if !input.starts_with(END) {
        return Err(malformed());
    }
    input.advance(END.len());
    let status = status(&body.split_to(header));
    Ok(Some(ServerOp::Message { subject, status, payload: body }))
}

/// The status code that follows the version in the first line of `headers`.
fn status(headers: &[u8]) -> Option<u16> {
    let rest = headers.strip_prefix(HEADER_LINE.as_bytes())?;
    let line = rest.split(|byte| matches!(byte, b'\r' | b'\n')).next()?;
    std::str::from_utf8(line).ok()?.split_ascii_whitespace().next()?.parse().ok()
}

/// Appends CONNECT.
pub fn connect(connect: &Connect<'_>, out: &mut BytesMut) {
    let text = serde_json::to_string(connect).expect("strings and booleans are valid JSON");
    line(out, format_args!("CONNECT {text}"));
}

/// Appends SUB.
pub fn subscribe(subject: &str, number: u8, out: &mut BytesMut) {
    line(out, format_args!("SUB {subject} {number}"));
}

/// Appends PING.
pub fn ping(out: &mut BytesMut) {
    out.put_slice(b"PING\r\n");
}

/// Appends PONG.
pub(crate) fn pong(out: &mut BytesMut) {
    out.put_slice(b"PONG\r\n");
}

/// Appends HPUB. `reply` is where the response is to be sent.
pub fn publish(subject: &str, reply: Option<&str>, headers: &str, payload: &[u8], out: &mut BytesMut) {
    let (reply, space) = reply.map_or(("", ""), |reply| (reply, " "));
    let total = headers.len() + payload.len();
    out.reserve(total + subject.len() + reply.len() + 32);
    line(out, format_args!("HPUB {subject} {reply}{space}{} {total}", headers.len()));
    out.put_slice(headers.as_bytes());
    out.put_slice(payload);
    out.put_slice(END);
}

/// Encodes a block of headers. So that no text can inject a header, control characters in a value become
/// spaces, and characters that are invalid in a name become `_`.
pub fn headers<'a>(all: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut text = format!("{HEADER_LINE}\r\n");
    for (name, value) in all {
        text.extend(name.chars().map(|c| if c.is_ascii_graphic() && c != ':' { c } else { '_' }));
        text.push_str(": ");
        text.extend(value.chars().map(|c| if c.is_control() { ' ' } else { c }));
        text.push_str("\r\n");
    }
    text.push_str("\r\n");
    text
}

fn line(out: &mut BytesMut, text: std::fmt::Arguments<'_>) {
    // Ignore the result, since writing into a growing buffer cannot fail.
    let _grown = write!(out, "{text}\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Everything in `bytes`, which come in pieces of `size`.
    fn all(bytes: &[u8], size: usize) -> Result<Vec<ServerOp>, DecodeError> {
        let mut input = BytesMut::new();
        let mut found = Vec::new();
        for piece in bytes.chunks(size) {
            input.extend_from_slice(piece);
            while let Some(op) = decode(&mut input)? {
                found.push(op);
            }
        }
        assert!(input.is_empty(), "{} bytes are left", input.len());
        Ok(found)
    }

    #[test]
    fn words_are_the_same_however_they_are_cut() {
        let bytes = b"INFO {\"server_id\":\"S\",\"client_id\":7,\"max_payload\":1048576,\"headers\":true,\"new\":[1]}\r\n\
            PING\r\npong\r\n+OK\r\n-ERR 'Stale Connection'\r\nMSG _INBOX.S.7.1 1 5\r\n{\r\n}\n\r\n\
            HMSG _INBOX.S.7.2 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\nHMSG a 1 r 18 20\r\nNATS/1.0\r\na: 503\r\nhi\r\n";
        let info = Info {
            server_id: "S".into(),
            client_id: 7,
            max_payload: 1 << 20,
            headers: true,
            ..Info::default()
        };
        let answer = |subject: &str, status, payload: &'static [u8]| ServerOp::Message {
            subject: subject.into(),
            status,
            payload: Bytes::from_static(payload),
        };
        let expected = [
            ServerOp::Info(info),
            ServerOp::Ping,
            ServerOp::Pong,
            ServerOp::Ok,
            ServerOp::Error("Stale Connection".into()),
            answer("_INBOX.S.7.1", None, b"{\r\n}\n"),
            answer("_INBOX.S.7.2", Some(503), b""),
            answer("a", None, b"hi"),
        ];
        for size in 1..=bytes.len() {
            assert_eq!(all(bytes, size).unwrap(), expected, "in pieces of {size}");
        }
    }

    #[test]
    fn what_no_server_sends_is_refused_and_not_waited_for() {
        let too_long = [b'P'; LINE_BYTES_MAX];
        let cases: [&[u8]; 12] = [
            b"HTTP/1.1 400 Bad Request\r\n",
            b"\r\n",
            b"INFO {\r\n",
            b"MSG a 1\r\n",
            b"MSG a 1 r x 5\r\n",
            b"MSG a 1 -5\r\n",
            b"MSG a 1 99999999999999999999\r\n",
            b"MSG a 1 65537\r\n",
            b"MSG a 1 1\r\nabc",
            b"HMSG a 1 9 8\r\n",
            b"MSG \xff 1 0\r\n\r\n",
            &too_long,
        ];
        for bytes in cases {
            assert!(
                all(bytes, bytes.len()).is_err(),
                "{}",
                String::from_utf8_lossy(&bytes[..bytes.len().min(40)])
            );
        }
    }

    #[test]
    fn sizes_count_headers_and_no_text_begins_another_header() {
        let block = headers([("topic", "a/b"), ("user: x\r\nNats-Rollup", "all\r\nNats-Rollup: all")]);
        assert_eq!(block, "NATS/1.0\r\ntopic: a/b\r\nuser__x__Nats-Rollup: all  Nats-Rollup: all\r\n\r\n");
        let mut out = BytesMut::new();
        publish("a.b", Some("r.1"), "NATS/1.0\r\n\r\n", b"hi", &mut out);
        publish("a", None, "NATS/1.0\r\n\r\n", b"", &mut out);
        assert_eq!(
            &out[..],
            b"HPUB a.b r.1 12 14\r\nNATS/1.0\r\n\r\nhi\r\nHPUB a 12 12\r\nNATS/1.0\r\n\r\n\r\n"
        );
    }
}
