//! A frame as one line for a log: `SEND destination="/queue/a" receipt="7" payload_bytes=4 bytes=42`.
//!
//! A summary is read from the bytes on the wire, so it shows headers as the peer has sent or gets them.
//! Unlike the decoder it checks nothing, and needs no body if the frame has a `content-length`.
//!
//! Invariant: it shows no body, and only the headers in [`SHOWN`]. Any other may hold a secret.
//!
//! Bound: [`VALUES_BYTES_MAX`].

use alloc::string::String;
use core::fmt::{self, Write};

use memchr::memchr;

use crate::types::Command;

/// The headers that a summary shows, in this order.
const SHOWN: [&str; 14] = [
    "destination",
    "id",
    "message-id",
    "subscription",
    "ack",
    "persistent",
    "qos",
    "transaction",
    "receipt",
    "receipt-id",
    "client-id",
    "accept-version",
    "version",
    "heart-beat",
];
/// The values of a frame's headers are cut off behind so many bytes in all, their escapes included.
const VALUES_BYTES_MAX: usize = 500;

/// One frame or heart-beat in words, which `Display` writes. The words are for people, and may change.
#[derive(Clone, Copy, Default)]
pub struct FrameSummary<'a> {
    /// `None`: a heart-beat.
    command: Option<Command>,
    header_lines: &'a [u8],
    body_bytes: usize,
    frame_bytes: usize,
    shows_error_message: bool,
}

impl<'a> FrameSummary<'a> {
    /// Summarises the frames in `input`, up to the first whose command is unknown or whose headers do not
    /// end. An input of nothing but line ends is one heart-beat.
    pub fn all(mut input: &'a [u8]) -> impl Iterator<Item = FrameSummary<'a>> {
        let is_heart_beat = !input.is_empty() && input.iter().all(|byte| b"\r\n".contains(byte));
        let heart_beat =
            is_heart_beat.then_some(FrameSummary { frame_bytes: input.len(), ..FrameSummary::default() });
        let frames = core::iter::from_fn(move || {
            let start = input.iter().position(|byte| !b"\r\n\0".contains(byte))?;
            let summary = FrameSummary::of(&input[start..])?;
            input = input[start..].get(summary.frame_bytes..).unwrap_or_default();
            Some(summary)
        });
        heart_beat.into_iter().chain(frames)
    }

    /// Also shows the `message` of an ERROR. Only for one's own frames: a peer may quote a password there.
    #[must_use]
    pub fn with_error_message(self) -> FrameSummary<'a> {
        FrameSummary { shows_error_message: self.command == Some(Command::Error), ..self }
    }

    fn of(frame: &'a [u8]) -> Option<FrameSummary<'a>> {
        let mut rest = frame;
        let command = Command::parse(take_line(&mut rest)?)?;
        let headers_at = frame.len() - rest.len();
        while !take_line(&mut rest)?.is_empty() {}
        let body_at = frame.len() - rest.len();
        let header_lines = &frame[headers_at..body_at];
        let length = if command.has_body() { header(header_lines, "content-length") } else { None };
        let length = length.and_then(|digits| str::from_utf8(digits).ok()?.trim().parse::<usize>().ok());
        let body_bytes = length.or_else(|| memchr(0, rest)).unwrap_or(rest.len());
        let frame_bytes = body_bytes.saturating_add(body_at + 1);
        Some(FrameSummary {
            command: Some(command),
            header_lines,
            body_bytes,
            frame_bytes,
            shows_error_message: false,
        })
    }
}

impl fmt::Display for FrameSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.command.map_or("heart-beat", Command::as_str))?;
        let mut room = VALUES_BYTES_MAX;
        for name in self.shows_error_message.then_some("message").into_iter().chain(SHOWN) {
            if let Some(value) = header(self.header_lines, name) {
                write!(f, " {name}=")?;
                write_quoted(f, value, &mut room)?;
            }
        }
        if self.command.is_some_and(Command::has_body) {
            write!(f, " payload_bytes={}", self.body_bytes)?;
        }
        write!(f, " bytes={}", self.frame_bytes)
    }
}

impl fmt::Debug for FrameSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Takes a whole line off the front of `rest`, and returns it without its end.
fn take_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (line, behind) = rest.split_at(memchr(b'\n', rest)?);
    *rest = &behind[1..];
    Some(line.strip_suffix(b"\r").unwrap_or(line))
}

/// The value of the first header of this name.
fn header<'a>(mut lines: &'a [u8], name: &str) -> Option<&'a [u8]> {
    core::iter::from_fn(|| take_line(&mut lines))
        .find_map(|line| line.strip_prefix(name.as_bytes())?.strip_prefix(b":"))
}

/// Writes about `room` bytes of a peer's text at most, escaped so that it cannot pass for a field or a line.
fn write_quoted(f: &mut fmt::Formatter<'_>, text: &[u8], room: &mut usize) -> fmt::Result {
    f.write_char('"')?;
    for c in String::from_utf8_lossy(text).chars() {
        if *room == 0 {
            f.write_char('…')?;
            break;
        }
        write!(f, "{}", c.escape_debug())?;
        *room = room.saturating_sub(c.escape_debug().map(char::len_utf8).sum());
    }
    f.write_char('"')
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec::Vec;

    use super::*;

    fn lines(input: &str) -> Vec<String> {
        FrameSummary::all(input.as_bytes()).map(|summary| summary.to_string()).collect()
    }

    #[test]
    fn a_summary_has_the_known_headers_and_no_secret() {
        assert_eq!(
            lines("CONNECT\r\nlogin:X\r\npasscode:Y\r\nheart-beat:0,0\r\n\r\n\0\nERROR\nmessage:Y\n\nZ\0\n"),
            [r#"CONNECT heart-beat="0,0" bytes=49"#, "ERROR payload_bytes=1 bytes=19"]
        );
    }

    #[test]
    fn a_body_is_never_taken_for_a_frame_and_need_not_be_there() {
        for body in ["\0ACK\nid:X\n\n\0", ""] {
            let frame = format!("SEND\ncontent-length:11\n\n{body}");
            assert_eq!(lines(&frame), ["SEND payload_bytes=11 bytes=36"]);
        }
    }

    #[test]
    fn the_end_of_a_frame_is_no_heart_beat() {
        assert_eq!(lines("\r\n"), ["heart-beat bytes=2"]);
        assert!(lines("\0\n").is_empty());
    }

    #[test]
    fn values_are_escaped_and_cut_off() {
        let line = lines(&format!("ACK\nid:\"{}\n\n\0", "\x1b".repeat(9000))).remove(0);
        assert!(line.starts_with(r#"ACK id="\"\u{1b}"#) && line.len() < VALUES_BYTES_MAX + 50, "{line}");
    }
}
