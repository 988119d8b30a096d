//! The chunks of format 6, which Mosquitto 2.0 and 2.1 write.
//!
//! ```text
//! file          magic (15 bytes) | unused u32 | format u32 | (kind u32 | length u32 | chunk)*
//! 1 start       last message number u64 | written at shutdown u8 | 8 | padding
//! 2 message     number u64 | expiry date i64 | payload length u32 | packet identifier u16
//!               | lengths of client, user and topic, u16 each | port u16 | QoS u8 | retain u8
//!               | client | user | topic | payload | [properties]
//! 3 delivery    message number u64 | packet identifier u16 | client length u16 | QoS u8 | state u8
//!               | retain << 4 and DUP u8 | outgoing u8 | client | [properties]
//! 4 retained    message number u64
//! 5 subscription  identifier u32 | lengths of client and filter, u16 each | QoS u8 | options u8 | padding
//!               | client | filter
//! 6 session     expiry date i64 | expiry interval u32 | packet identifier u16 | client length u16 | port u16
//!               | user length u16 | padding, but not on 32-bit x86 | client | user
//! ```
//!
//! Fields of 64 bits have the byte order of the machine, little-endian here; the others are big-endian. Dates
//! are seconds since 1970, and 0 means none. Properties are those of MQTT 5.0, behind their length.

use tidegate_model::api::{RetainHandling, SubscribeFilter};
use tidegate_model::varint::take_varint;
use tidegate_model::{Message, MessageHead, Properties, Qos, SubscribeOptions, Wall};

pub(super) const START: u32 = 1;
pub(super) const MESSAGE: u32 = 2;
pub(super) const DELIVERY: u32 = 3;
pub(super) const RETAINED: u32 = 4;
pub(super) const SUBSCRIPTION: u32 = 5;
pub(super) const SESSION: u32 = 6;

/// The largest subscription identifier (MQTT 5.0, 3.8.2.1.2).
const SUBSCRIPTION_ID_MAX: u32 = 268_435_455;

/// A persistent session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MosquittoSession {
    pub client: Box<str>,
    pub user: Option<Box<str>>,
    /// The port of the listener that the client has used, or 0 if it is unknown.
    pub port: u16,
    /// The session expiry interval in seconds. `u32::MAX` means never.
    pub interval: u32,
    /// The date on which the session expires.
    pub ends: Option<Wall>,
}

#[derive(Clone, Debug)]
pub(crate) struct MosquittoSubscription {
    pub client: Box<str>,
    pub filter: SubscribeFilter,
    pub id: Option<u32>,
}

/// A message in the queue of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MosquittoDelivery {
    pub client: Box<str>,
    pub packet_id: u16,
    pub qos: Qos,
    pub retain: bool,
    pub subscription_id: Option<u32>,
    pub stage: DeliveryStage,
}

/// How far a [`MosquittoDelivery`] had come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryStage {
    Queued,
    /// The message was sent, so the client may have it.
    Sent,
    /// The client has responded with PUBREC.
    Received,
    /// The client has sent the message with QoS 2. Mosquitto would have published it at PUBREL.
    Unreleased,
}

/// Whether Mosquitto wrote the file as it stopped.
pub(super) fn start(mut input: &[u8]) -> Option<bool> {
    let [.., at_shutdown, number_bytes] = take::<10>(&mut input)?;
    (number_bytes == 8).then_some(at_shutdown != 0)
}

/// The number with which a message, a delivery and a retained value begin.
pub(super) fn number(mut input: &[u8]) -> Option<u64> {
    take(&mut input).map(u64::from_le_bytes)
}

/// Decodes a message chunk. The message's `expires` is a calendar date, and it has no time of publication.
pub(super) fn message(mut input: &[u8]) -> Option<Message> {
    let input = &mut input;
    take::<8>(input)?;
    let expires = date(input)?;
    let payload_len = u32::from_be_bytes(take(input)?) as usize;
    let [_packet_id, client_len, user_len, topic_len, _port] = shorts(input)?;
    let [qos_bits, retain] = take(input)?;
    input.split_off(..usize::from(client_len) + usize::from(user_len))?;
    let topic = name(input, topic_len)?;
    let payload = input.split_off(..payload_len)?;
    let properties = Some(Box::new(properties(input)?.0));
    let head =
        MessageHead { qos: qos(qos_bits)?, retain: retain != 0, published: Wall(0), expires, properties };
    Some(Message::new(topic, payload, head))
}

pub(super) fn delivery(mut input: &[u8]) -> Option<MosquittoDelivery> {
    let input = &mut input;
    take::<8>(input)?;
    let [packet_id, client_len] = shorts(input)?;
    let [qos_bits, state, flags, outgoing] = take(input)?;
    let stage = match (outgoing, state) {
        (0, 1..=11) => DeliveryStage::Unreleased,
        (1, 1..=5) => DeliveryStage::Sent,
        (1, 6 | 9) => DeliveryStage::Received,
        (1, 11) => DeliveryStage::Queued,
        _ => return None,
    };
    let client = name(input, client_len)?.into();
    let subscription_id = properties(input)?.1;
    Some(MosquittoDelivery {
        client,
        packet_id,
        qos: qos(qos_bits)?,
        retain: flags >> 4 != 0,
        subscription_id,
        stage,
    })
}

pub(super) fn subscription(mut input: &[u8]) -> Option<MosquittoSubscription> {
    let input = &mut input;
    let id = u32::from_be_bytes(take(input)?);
    let [client_len, filter_len] = shorts(input)?;
    let [qos_bits, flags, _, _] = take(input)?;
    let options = SubscribeOptions {
        qos: qos(qos_bits)?,
        no_local: flags & 4 != 0,
        retain_as_published: flags & 8 != 0,
        // Send no retained messages for this subscription: Mosquitto has sent them already.
        retain_handling: RetainHandling::Skip,
    };
    let client = name(input, client_len)?.into();
    let filter = SubscribeFilter { filter: name(input, filter_len)?.into(), options };
    let is_valid = input.is_empty() && id <= SUBSCRIPTION_ID_MAX;
    is_valid.then_some(MosquittoSubscription { client, filter, id: (id > 0).then_some(id) })
}

pub(super) fn session(mut input: &[u8]) -> Option<MosquittoSession> {
    let input = &mut input;
    let ends = date(input)?;
    let interval = u32::from_be_bytes(take(input)?);
    let [_packet_id, client_len, port, user_len] = shorts(input)?;
    let padding = input.len().checked_sub(usize::from(client_len) + usize::from(user_len))?;
    // Mosquitto pads the fixed fields with four bytes, except on 32-bit x86.
    if !matches!(padding, 0 | 4) {
        return None;
    }
    input.split_off(..padding)?;
    let client = name(input, client_len)?.into();
    let user = if user_len == 0 { None } else { Some(name(input, user_len)?.into()) };
    Some(MosquittoSession { client, user, port, interval, ends })
}

/// The rest of a chunk: the properties of a message, and a subscription identifier.
fn properties(input: &mut &[u8]) -> Option<(Properties, Option<u32>)> {
    let mut found = Properties::default();
    let mut id = None;
    if !input.is_empty() && take_varint(input)? != input.len() as u64 {
        return None;
    }
    while let Some([kind]) = take(input) {
        match kind {
            0x01 => {
                found.payload_is_text = take(input)? != [0];
                found.payload_is_bytes = !found.payload_is_text;
            }
            // Skip the Message Expiry Interval, since the chunk has the expiry as a date.
            0x02 => _ = take::<4>(input)?,
            0x03 => found.content_type = Some(text(input)?),
            0x08 => found.response_topic = Some(text(input)?),
            0x09 => found.correlation_data = Some(binary(input)?.into()),
            0x0b => {
                let number = u32::try_from(take_varint(input)?).ok();
                id = Some(number.filter(|id| (1..=SUBSCRIPTION_ID_MAX).contains(id))?);
            }
            0x26 => found.user.push((text(input)?, text(input)?)),
            _ => return None,
        }
    }
    Some((found, id))
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn shorts<const N: usize>(input: &mut &[u8]) -> Option<[u16; N]> {
    let (pairs, _) = input.split_off(..2 * N)?.as_chunks();
    Some(std::array::from_fn(|at| u16::from_be_bytes(pairs[at])))
}

fn date(input: &mut &[u8]) -> Option<Option<Wall>> {
    let seconds = i64::from_le_bytes(take(input)?);
    Some((seconds > 0).then(|| Wall(0).plus_secs(seconds.unsigned_abs())))
}

fn qos(bits: u8) -> Option<Qos> {
    if bits < 3 { Qos::from_bits(bits) } else { None }
}

fn binary<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let [len] = shorts(input)?;
    input.split_off(..usize::from(len))
}

fn text(input: &mut &[u8]) -> Option<Box<str>> {
    utf8(binary(input)?).map(Box::from)
}

/// A topic, filter, client identifier or user name. None of them is empty.
fn name<'a>(input: &mut &'a [u8], len: u16) -> Option<&'a str> {
    utf8(input.split_off(..usize::from(len))?).filter(|name| !name.is_empty())
}

/// Decodes text without null characters. MQTT forbids them, and a disk block that was never written is full
/// of them.
fn utf8(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}
