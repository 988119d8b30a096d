//! What publishers say about a message beside topic and payload, and how it is stored; the encoding stands in
//! [`message`](super).

use super::{BadRecord, GatewayOrigin, MessageId};
use crate::memory::USER_PROPERTY_BYTES;
use crate::varint::{put_bytes, put_varint, take_bytes, take_varint, varint_len};

/// The name of the user property that stores a message's id. An empty value means that there is no id; it is
/// written before a publisher's property that could be mistaken for one.
pub(super) const STORED_ID: &str = "$tg";
/// The encoded name `$pack` of the user property that stores a [`GatewayOrigin`]. Its length is padded, which tells
/// it from any publisher's property.
const STORED_SOURCE: &[u8] = b"\x85\x00$pack";

/// Application properties that travel with a message unchanged (MQTT 5.0, 3.3.2.3; STOMP headers map onto
/// them).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// Whether the payload is UTF-8 text (Payload Format Indicator 1).
    pub payload_is_text: bool,
    /// Whether the publisher said that the payload is bytes (Payload Format Indicator 0), which means the
    /// same as saying nothing.
    pub payload_is_bytes: bool,
    /// MIME type of the payload.
    pub content_type: Option<Box<str>>,
    /// Where a response is expected.
    pub response_topic: Option<Box<str>>,
    /// Opaque to the broker; ties a response to its request.
    pub correlation_data: Option<Box<[u8]>>,
    /// Name and value pairs, in order, duplicates kept.
    pub user: Vec<(Box<str>, Box<str>)>,
    /// The message's id, set by the broker and never by a publisher. Only a bridge sends it.
    pub id: Option<MessageId>,
    /// The origin of an unpacked message, set by an unpacker and never by a publisher. Only bridges use it.
    pub source: Option<Box<GatewayOrigin>>,
}

impl Properties {
    /// Whether no property is set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.payload_is_text
            && !self.payload_is_bytes
            && self.content_type.is_none()
            && self.response_topic.is_none()
            && self.correlation_data.is_none()
            && self.user.is_empty()
            && self.id.is_none()
            && self.source.is_none()
    }

    /// A copy with only the properties that a publisher can set.
    pub fn of_publisher(&self) -> Self {
        Self { id: None, source: None, ..self.clone() }
    }

    /// An estimate of the heap memory of boxed properties, in bytes.
    pub fn memory(&self) -> usize {
        self.encoded_len() + 128 + self.user.len() * USER_PROPERTY_BYTES
    }

    /// Appends the length of the properties, and then the properties. A Payload Format Indicator of 0 is
    /// stored as padding of the length, which releases that do not know it skip.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.fields_len() as u64);
        if self.payload_is_bytes
            && let Some(last) = out.last_mut()
        {
            *last |= 0x80;
            out.push(0);
        }
        if let Some(v) = &self.content_type {
            put_field(out, 2, v.as_bytes());
        }
        if let Some(v) = &self.response_topic {
            put_field(out, 3, v.as_bytes());
        }
        if let Some(v) = &self.correlation_data {
            put_field(out, 4, v);
        }
        if self.has_stored_id() {
            put_field(out, 5, STORED_ID.as_bytes());
            put_bytes(out, self.id.map(|id| id.to_string()).unwrap_or_default().as_bytes());
        }
        if let Some(source) = &self.source {
            out.push(5);
            out.extend_from_slice(STORED_SOURCE);
            put_bytes(out, source.text().as_bytes());
        }
        for (name, value) in &self.user {
            put_field(out, 5, name.as_bytes());
            put_bytes(out, value.as_bytes());
        }
        if self.payload_is_text {
            out.push(1);
        }
    }

    /// What [`encode`](Self::encode) writes, in bytes.
    pub(super) fn encoded_len(&self) -> usize {
        let len = self.fields_len();
        varint_len(len as u64) + usize::from(self.payload_is_bytes) + len
    }

    pub(super) fn fields_len(&self) -> usize {
        let field = |n: usize| varint_len(n as u64) + n;
        let one = |v: Option<usize>| v.map_or(0, |n| 1 + field(n));
        let id = || 1 + field(STORED_ID.len()) + field(self.id.map_or(0, MessageId::text_len));
        usize::from(self.payload_is_text)
            + if self.has_stored_id() { id() } else { 0 }
            + self.source.as_ref().map_or(0, |source| 1 + STORED_SOURCE.len() + field(source.text_len()))
            + one(self.content_type.as_ref().map(|v| v.len()))
            + one(self.response_topic.as_ref().map(|v| v.len()))
            + one(self.correlation_data.as_ref().map(|v| v.len()))
            + self.user.iter().map(|(n, v)| 1 + field(n.len()) + field(v.len())).sum::<usize>()
    }

    fn has_stored_id(&self) -> bool {
        self.id.is_some() || self.begins_like_stored_id()
    }

    fn begins_like_stored_id(&self) -> bool {
        self.user.first().is_some_and(|(name, value)| {
            **name == *STORED_ID && (value.is_empty() || MessageId::parse(value).is_some())
        })
    }

    /// Takes what [`encode`](Self::encode) has written off the front of `record`.
    pub(super) fn decode(record: &mut &[u8]) -> Result<Self, BadRecord> {
        const CUT: BadRecord = BadRecord("properties run past the end");
        let before = record.len();
        let len = take_varint(record).ok_or(CUT)?;
        let payload_is_bytes = before - record.len() > varint_len(len);
        let (mut input, rest) =
            usize::try_from(len).ok().and_then(|len| record.split_at_checked(len)).ok_or(CUT)?;
        *record = rest;
        let mut p = Self { payload_is_bytes, ..Self::default() };
        while let Some((&tag, rest)) = input.split_first() {
            input = rest;
            match tag {
                1 => p.payload_is_text = true,
                2 => p.content_type = Some(take_text(&mut input)?.into()),
                3 => p.response_topic = Some(take_text(&mut input)?.into()),
                4 => {
                    p.correlation_data =
                        Some(take_bytes(&mut input).ok_or(BadRecord("correlation data"))?.into())
                }
                5 if input.starts_with(STORED_SOURCE) => {
                    input = &input[STORED_SOURCE.len()..];
                    p.source = Some(Box::new(
                        GatewayOrigin::parse(take_text(&mut input)?).ok_or(BadRecord("source"))?,
                    ));
                }
                5 => {
                    let name = take_text(&mut input)?.into();
                    p.user.push((name, take_text(&mut input)?.into()));
                }
                _ => return Err(BadRecord("unknown property tag")),
            }
        }
        if p.begins_like_stored_id() {
            p.id = MessageId::parse(&p.user.remove(0).1);
        }
        Ok(p)
    }
}

fn put_field(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    put_bytes(out, bytes);
}

pub(super) fn take_text<'a>(input: &mut &'a [u8]) -> Result<&'a str, BadRecord> {
    let bytes = take_bytes(input).ok_or(BadRecord("a text runs past the end"))?;
    std::str::from_utf8(bytes).map_err(|_| BadRecord("a text is not UTF-8"))
}
