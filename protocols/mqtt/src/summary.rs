//! A packet as one line for a log: `PUBLISH id=7 topic="a/b" qos=1 payload_bytes=4 bytes=13`.
//!
//! A summary is read from the bytes on the wire, so it shows what the peer has sent or gets. Unlike the
//! decoder it checks little and needs no payload: its fields end where the bytes end or make no sense.
//!
//! Invariant: it shows no payload, user name or password, and no property that holds text or data.
//!
//! Bounds: [`TEXT_BYTES_MAX`] for each text, and [`LISTED_MAX`] filters or reason codes.

use alloc::format;
use alloc::string::String;
use core::fmt::{self, Write};

use crate::codec::{FixedHeader, peek};
use crate::error::DecodeError;
use crate::limits::DecodeLimits;
use crate::packet::Packet;
use crate::property::{Properties, PropertyContext};
use crate::reader::Reader;
use crate::reason::{ConnectReturnCode, ReasonCode};
use crate::types::{PacketType, TopicAlias, Version};

/// A topic or a client identifier is cut off behind so many bytes, its escapes included.
const TEXT_BYTES_MAX: usize = 200;
/// The filters or reason codes that a summary lists.
const LISTED_MAX: usize = 4;

/// Finds the topic that an alias stands for.
pub(crate) type AliasLookup<'f, 't> = &'f dyn Fn(TopicAlias) -> Option<&'t str>;

/// One packet in words, which `Display` writes. The words are for people, and may change.
#[derive(Clone, Debug)]
pub struct PacketSummary {
    frame: FixedHeader,
    version: Version,
    fields: String,
}

impl PacketSummary {
    /// Summarises the packet that `input` starts with. `None`: it does not start with a fixed header.
    pub fn of(version: Version, input: &[u8]) -> Option<PacketSummary> {
        PacketSummary::with_aliases(version, input, &|_| None)
    }

    /// Bytes of the whole packet, which may be more than the input had.
    pub fn packet_bytes(&self) -> usize {
        self.frame.total_len()
    }

    /// Keeps only the type and the size. In a malformed packet, any field may hold a secret.
    #[must_use]
    pub fn without_fields(self) -> PacketSummary {
        PacketSummary { fields: String::new(), ..self }
    }

    pub(crate) fn with_aliases(
        version: Version,
        input: &[u8],
        aliases: AliasLookup<'_, '_>,
    ) -> Option<PacketSummary> {
        let frame = peek(input, u32::MAX).ok()??;
        let packet = input.get(..frame.total_len()).unwrap_or(input);
        let body = Reader::new(packet.get(usize::from(frame.header_len)..)?);
        let mut summary = PacketSummary { frame, version, fields: String::new() };
        let _rest_is_unreadable = match frame.packet_type {
            PacketType::Connect => summary.connect(packet),
            PacketType::Connack => summary.connack(body),
            PacketType::Publish => summary.publish(body, aliases),
            PacketType::Puback | PacketType::Pubrec | PacketType::Pubrel | PacketType::Pubcomp => {
                summary.ack(body)
            }
            PacketType::Subscribe | PacketType::Unsubscribe => summary.list(body, PacketSummary::filter),
            PacketType::Suback | PacketType::Unsuback => summary.list(body, PacketSummary::filter_reason),
            PacketType::Disconnect | PacketType::Auth => summary.optional_reason(body),
            PacketType::Pingreq | PacketType::Pingresp => Ok(()),
        };
        Some(summary)
    }

    fn connect(&mut self, packet: &[u8]) -> Result<(), DecodeError> {
        if let Packet::Connect(connect) = crate::decode(self.version, packet, &DecodeLimits::PROTOCOL)? {
            self.text("client_id", connect.client_id);
            self.field("version", connect.version);
            self.field("clean_start", connect.clean_start);
            self.field("keep_alive", format_args!("{}s", connect.keep_alive));
            if let Some(will) = connect.will {
                self.text("will_topic", will.topic);
            }
        }
        Ok(())
    }

    fn connack(&mut self, mut body: Reader<'_>) -> Result<(), DecodeError> {
        self.field("session_present", body.u8()? & 1 == 1);
        let code = body.u8()?;
        // Try the code as a return code of MQTT 3.x first: only 0 is also a CONNACK reason code of MQTT 5.0.
        match ConnectReturnCode::from_byte(code) {
            Some(known) => self.named_reason(known.reason().name(), code),
            None => self.reason(code),
        }
        Ok(())
    }

    fn publish(&mut self, mut body: Reader<'_>, aliases: AliasLookup<'_, '_>) -> Result<(), DecodeError> {
        let body_bytes = body.rest().len();
        let flags = self.frame.first_byte;
        let qos = flags >> 1 & 0x03;
        let topic = body.utf8()?;
        if qos > 0 {
            self.field("id", body.u16()?);
        }
        let alias = match self.version.is_v5() {
            true => {
                Properties::read(&mut body, PropertyContext::Publish, &DecodeLimits::PROTOCOL)?.topic_alias()
            }
            false => None,
        };
        self.text("topic", alias.and_then(aliases).unwrap_or(topic));
        if let Some(alias) = alias {
            self.field("alias", alias.get());
        }
        self.field("qos", qos);
        for (name, bit) in [("retain", 0x01), ("dup", 0x08)] {
            if flags & bit != 0 {
                self.field(name, true);
            }
        }
        let header_bytes = body_bytes - body.rest().len();
        self.field("payload_bytes", self.frame.remaining_len as usize - header_bytes);
        Ok(())
    }

    fn ack(&mut self, mut body: Reader<'_>) -> Result<(), DecodeError> {
        self.field("id", body.u16()?);
        self.optional_reason(body)
    }

    /// MQTT 5.0 may leave out the reason code of a success. Earlier versions have none.
    fn optional_reason(&mut self, mut body: Reader<'_>) -> Result<(), DecodeError> {
        if self.version.is_v5() {
            self.reason(if body.is_empty() { 0 } else { body.u8()? });
        }
        Ok(())
    }

    /// Reads a packet that has an identifier, properties and then a list of `item`.
    fn list(
        &mut self,
        mut body: Reader<'_>,
        item: fn(&mut PacketSummary, &mut Reader<'_>) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        self.field("id", body.u16()?);
        if self.version.is_v5() {
            let property_bytes = body.variable()?;
            body.bytes(property_bytes as usize)?;
        }
        for _ in 0..LISTED_MAX {
            item(self, &mut body)?;
        }
        if !body.is_empty() {
            self.fields.push_str(" …");
        }
        Ok(())
    }

    fn filter(&mut self, body: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.text("filter", body.utf8()?);
        if self.frame.packet_type == PacketType::Subscribe {
            self.field("qos", body.u8()? & 0x03);
        }
        Ok(())
    }

    fn filter_reason(&mut self, body: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.reason(body.u8()?);
        Ok(())
    }

    fn reason(&mut self, code: u8) {
        let name = match (self.frame.packet_type, code) {
            (PacketType::Suback, 0) => "Granted QoS 0",
            (PacketType::Disconnect, 0) => "Normal disconnection",
            _ => ReasonCode::from_byte(code).map_or("Unknown", ReasonCode::name),
        };
        self.named_reason(name, code);
    }

    fn named_reason(&mut self, name: &str, code: u8) {
        self.field("reason", format_args!("\"{name} (0x{code:02X})\""));
    }

    /// Adds a peer's text in quotation marks, escaped so that it cannot pass for a field or a line.
    fn text(&mut self, name: &str, text: &str) {
        let mut shown = String::new();
        for c in text.chars() {
            if shown.len() >= TEXT_BYTES_MAX {
                shown.push('…');
                break;
            }
            shown.extend(c.escape_debug());
        }
        self.field(name, format_args!("\"{shown}\""));
    }

    fn field(&mut self, name: &str, value: impl fmt::Display) {
        let _never_fails = write!(self.fields, " {name}={value}");
    }
}

impl fmt::Display for PacketSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = format!("{:?}", self.frame.packet_type).to_ascii_uppercase();
        write!(f, "{name}{} bytes={}", self.fields, self.packet_bytes())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    const PACKETS: [(Version, &[u8], &str); 9] = [
        (
            Version::V5,
            b"\x10\x19\0\x04MQTT\x04\xc6\0\x3c\0\x01a\0\x01w\0\x01X\0\x01Y\0\x01Z",
            r#"CONNECT client_id="a" version=3.1.1 clean_start=true keep_alive=60s will_topic="w" bytes=27"#,
        ),
        (
            Version::V311,
            b"\x20\x02\0\x05",
            r#"CONNACK session_present=false reason="Not authorized (0x05)" bytes=4"#,
        ),
        (
            Version::V311,
            b"\x3b\x70\0\x02\"\n\0\x07",
            r#"PUBLISH id=7 topic="\"\n" qos=1 retain=true dup=true payload_bytes=106 bytes=114"#,
        ),
        (Version::V311, b"\x62\x02\0\x07\xc0\0", "PUBREL id=7 bytes=4"),
        (Version::V5, b"\x40\x03\0\x07\xfe", r#"PUBACK id=7 reason="Unknown (0xFE)" bytes=5"#),
        (
            Version::V5,
            b"\x82\x09\0\x01\x02\x0b\x01\0\x01#\x05",
            r##"SUBSCRIBE id=1 filter="#" qos=1 bytes=11"##,
        ),
        (
            Version::V311,
            b"\xa2\x11\0\x01\0\x01a\0\x01b\0\x01c\0\x01d\0\x01e",
            r#"UNSUBSCRIBE id=1 filter="a" filter="b" filter="c" filter="d" … bytes=19"#,
        ),
        (Version::V5, b"\xe0\0", r#"DISCONNECT reason="Normal disconnection (0x00)" bytes=2"#),
        (
            Version::V5,
            b"\xf0\x06\x18\x04\x16\0\x01X",
            r#"AUTH reason="Continue authentication (0x18)" bytes=8"#,
        ),
    ];

    #[test]
    fn a_summary_has_the_fields_of_its_packet_and_no_secret() {
        for (version, packet, expected) in PACKETS {
            assert_eq!(PacketSummary::of(version, packet).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn a_damaged_packet_gives_one_line_or_none() {
        for (version, packet, _) in PACKETS {
            for at in 0..packet.len() {
                for byte in 0..=u8::MAX {
                    let damaged = [&packet[..at], &[byte], &packet[at + 1..]].concat();
                    let summary = PacketSummary::of(version, &damaged);
                    assert!(summary.is_none_or(|it| !it.to_string().contains(char::is_control)));
                }
            }
        }
    }

    #[test]
    fn a_long_topic_is_cut_off() {
        let packet = [&b"\x30\x82\x08\x04\0"[..], &[1; 1024]].concat();
        let line = PacketSummary::of(Version::V311, &packet).unwrap().to_string();
        assert!(line.len() < 2 * TEXT_BYTES_MAX && line.contains("…\" qos=0"), "{line}");
    }
}
