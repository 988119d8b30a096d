//! Converts the MQTT 5.0 properties of a message to and from the types of `rumqttc`.
//!
//! `rumqttc` 0.25 counts one byte too many for each Subscription Identifier. With several, it stops before the last
//! properties, and takes those for the start of the payload. So the size of the payload is found here.

use bytes::{Buf, Bytes};
use rumqttc::v5::mqttbytes as v5;
use tidegate_model::{Properties, Qos};

use super::{ack_handle, check_field, variable_int};
use crate::requests::InMessage;
use crate::upstream::{DecodeError, EncodeError};

/// The most bytes of properties that `rumqttc` may leave unread, which is one for each Subscription Identifier.
/// Their length then takes one byte.
const UNREAD_BYTES_MAX: usize = 127;

/// The size of the payload in an MQTT 5.0 PUBLISH, by its `first` byte and its `body`. `None`: it is malformed.
pub(super) fn payload_bytes(first: u8, body: &[u8]) -> Option<usize> {
    let topic_bytes = usize::from(u16::from_be_bytes(*body.first_chunk()?));
    let id_bytes = if first >> 1 & 3 == 0 { 0 } else { 2 };
    let rest = body.get(2 + topic_bytes + id_bytes..)?;
    let (properties_bytes, width) = variable_int(rest)?;
    rest.len().checked_sub(width + properties_bytes)
}

/// Converts a message's properties to `rumqttc`'s type. Fails if one is too long for MQTT.
pub(super) fn translate_out(own: &Properties) -> Result<v5::v5::PublishProperties, EncodeError> {
    let text = |field: &'static str, value: &Option<Box<str>>| match value {
        Some(value) => check_field(field, &**value).map(|()| Some(value.to_string())),
        None => Ok(None),
    };
    let correlation = own.correlation_data.as_deref();
    check_field("correlation data", correlation.unwrap_or_default())?;
    for (name, value) in &own.user {
        check_field("user property", &**name)?;
        check_field("user property", &**value)?;
    }
    Ok(v5::v5::PublishProperties {
        payload_format_indicator: (own.payload_is_text || own.payload_is_bytes)
            .then_some(own.payload_is_text.into()),
        content_type: text("content type", &own.content_type)?,
        response_topic: text("response topic", &own.response_topic)?,
        correlation_data: correlation.map(Bytes::copy_from_slice),
        user_properties: own.user.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect(),
        ..v5::v5::PublishProperties::default()
    })
}

/// Converts `rumqttc`'s MQTT 5.0 PUBLISH to an incoming message of the bridge. `payload_bytes` is the
/// [true size](payload_bytes) of its payload.
pub(super) fn translate_in(
    mut publish: v5::v5::Publish,
    payload_bytes: usize,
) -> Result<InMessage, DecodeError> {
    if publish.payload.len() > payload_bytes {
        read_last_properties(&mut publish, payload_bytes)?;
    }

    let topic = String::from_utf8(publish.topic.to_vec())
        .map_err(|_| DecodeError::MalformedPublish("its topic is not UTF-8".to_owned()))?;
    let theirs = publish.properties.unwrap_or_default();
    Ok(InMessage {
        ack_handle: ack_handle(publish.pkid, publish.qos as u8),
        qos: Qos::from_bits(publish.qos as u8).unwrap_or_default(),
        retain: publish.retain,
        duplicate: publish.dup,
        topic,
        payload: publish.payload,
        expiry_secs: theirs.message_expiry_interval,
        subscription_id: if let [id] = theirs.subscription_identifiers[..] { Some(id) } else { None },
        properties: Properties {
            payload_is_text: theirs.payload_format_indicator == Some(1),
            payload_is_bytes: theirs.payload_format_indicator == Some(0),
            id: None,
            source: None,
            content_type: theirs.content_type.map(Into::into),
            response_topic: theirs.response_topic.map(Into::into),
            correlation_data: theirs.correlation_data.map(|data| data.chunk().into()),
            user: theirs.user_properties.into_iter().map(|(n, v)| (n.into(), v.into())).collect(),
        },
    })
}

/// Moves the properties that `rumqttc` has left unread from the start of the payload to the others.
#[cold]
fn read_last_properties(publish: &mut v5::v5::Publish, payload_bytes: usize) -> Result<(), DecodeError> {
    let all = publish.properties.get_or_insert_default();
    while publish.payload.len() > payload_bytes {
        let unread = &publish.payload[..publish.payload.len() - payload_bytes];
        if unread.len() > UNREAD_BYTES_MAX {
            return Err(DecodeError::MalformedPublish("it has too many Subscription Identifiers".to_owned()));
        }

        let mut rest = Bytes::from([&[unread.len() as u8][..], unread].concat());
        let read = v5::v5::PublishProperties::read(&mut rest);
        let more =
            read.map_err(|error| DecodeError::MalformedPublish(error.to_string()))?.unwrap_or_default();
        let read_bytes = unread.len() - rest.len();
        publish.payload.advance(read_bytes);

        all.payload_format_indicator = all.payload_format_indicator.or(more.payload_format_indicator);
        all.message_expiry_interval = all.message_expiry_interval.or(more.message_expiry_interval);
        all.content_type = all.content_type.take().or(more.content_type);
        all.response_topic = all.response_topic.take().or(more.response_topic);
        all.correlation_data = all.correlation_data.take().or(more.correlation_data);
        all.user_properties.extend(more.user_properties);
    }
    Ok(())
}
