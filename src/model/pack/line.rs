//! The lines of a pack as JSON has them, and the rules that writer and reader share.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};

use super::{MESSAGE_PROPERTIES_MAX, MessageToPack, Piece, UnpackedMessage};
use crate::message::{MessageId, Properties, Qos};
use crate::time::Wall;

/// Longest string or binary property of MQTT (MQTT 5.0, 1.5.4 and 1.5.6).
const FIELD_BYTES_MAX: usize = u16::MAX as usize;

#[derive(Serialize, Deserialize)]
pub(super) struct HeadLine {
    pub(super) pack: u64,
    pub(super) queue: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) via: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stream: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) number: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subscriber_wait: Option<u64>,
}

/// What a line may leave out because the lines before it have said it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PreviousLine {
    id: Option<MessageId>,
    time: Option<Wall>,
}

/// One message. Topic and payload come last and side by side, so that deflate finds them as one match.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Line<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skip: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dt: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    qos: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retain: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<Cow<'a, [UserProperty]>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) piece: Option<Piece>,
    topic: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
}

type UserProperty = (Box<str>, Box<str>);

impl<'a> Line<'a> {
    /// The line of `item`. Advances `previous`.
    pub(super) fn of(item: &MessageToPack<'a>, previous: &mut PreviousLine) -> Self {
        let text = std::str::from_utf8(item.payload).ok();
        let mut line = Self {
            qos: Some(item.qos as u8).filter(|qos| *qos != 1),
            retain: item.retain.then_some(true),
            expiry: item.expiry_secs,
            topic: item.topic.into(),
            base64: text.is_none().then(|| BASE64.encode(item.payload)),
            text: text.map(Cow::from),
            ..Self::default()
        };
        line.set_id(item.id, previous.id);
        if let Some(Wall(time)) = item.time {
            let dt = previous.time.map(|Wall(before)| i128::from(time) - i128::from(before));
            line.dt = dt.and_then(|dt| i64::try_from(dt).ok());
            line.time = line.dt.is_none().then_some(time);
        }
        if let Some(properties) = item.properties {
            line.set_properties(properties);
        }
        *previous = PreviousLine { id: item.id, time: item.time.or(previous.time) };
        line
    }

    /// The message of this line. Advances `previous`. The error says what is wrong with the line.
    pub(super) fn into_entry(mut self, previous: &mut PreviousLine) -> Result<UnpackedMessage, &'static str> {
        let id = self.id(previous.id)?;
        let time = self.time(previous.time)?;
        *previous = PreviousLine { id, time: time.or(previous.time) };
        let properties = self.take_properties()?;
        let payload = match (self.text, self.base64) {
            (Some(text), None) => text.into_owned().into_bytes(),
            (None, Some(base64)) => BASE64.decode(base64).map_err(|_| "`base64` is not Base64")?,
            _ => return Err("it needs either `text` or `base64`"),
        };
        let qos = Some(self.qos.unwrap_or(1)).filter(|qos| *qos <= 2).and_then(Qos::from_bits);
        let entry = UnpackedMessage {
            topic: self.topic.into_owned(),
            payload,
            qos: qos.ok_or("`qos` is not 0, 1 or 2")?,
            retain: self.retain.unwrap_or(false),
            expiry_secs: self.expiry,
            properties: (!properties.is_empty()).then(|| Box::new(properties)),
            time,
            id,
        };
        check(&entry.as_item())?;
        Ok(entry)
    }

    fn set_id(&mut self, id: Option<MessageId>, previous: Option<MessageId>) {
        match (id, previous) {
            (Some(id), Some(previous)) if id.run == previous.run && id.number > previous.number => {
                self.skip = Some(id.number - previous.number - 1).filter(|skip| *skip > 0);
            }
            (Some(id), _) => self.id = Some(id.to_string()),
            (None, Some(_)) => self.id = Some(String::new()),
            (None, None) => {}
        }
    }

    fn id(&self, previous: Option<MessageId>) -> Result<Option<MessageId>, &'static str> {
        match (self.id.as_deref(), self.skip, previous) {
            (Some(""), None, _) | (None, None, None) => Ok(None),
            (Some(text), None, _) => MessageId::parse(text).map(Some).ok_or("`id` is not a message id"),
            (None, skip, Some(MessageId { run, number })) => {
                let number = number.checked_add(1).and_then(|next| next.checked_add(skip.unwrap_or(0)));
                Ok(Some(MessageId { run, number: number.ok_or("the id is out of range")? }))
            }
            (_, Some(_), _) => Err("`skip` needs an id in the line before, and none in its own"),
        }
    }

    fn time(&self, previous: Option<Wall>) -> Result<Option<Wall>, &'static str> {
        match (self.time, self.dt, previous) {
            (time, None, _) => Ok(time.map(Wall)),
            (None, Some(dt), Some(Wall(before))) => {
                Ok(Some(Wall(before.checked_add_signed(dt).ok_or("the time is out of range")?)))
            }
            _ => Err("`dt` needs a time in an earlier line, and none in its own"),
        }
    }

    fn set_properties(&mut self, properties: &'a Properties) {
        let has_format = properties.payload_is_text || properties.payload_is_bytes;
        self.format = has_format.then_some(properties.payload_is_text.into());
        self.content_type = properties.content_type.as_deref().map(Cow::from);
        self.response_topic = properties.response_topic.as_deref().map(Cow::from);
        self.correlation = properties.correlation_data.as_ref().map(|data| BASE64.encode(data));
        self.user = (!properties.user.is_empty()).then(|| Cow::from(&properties.user));
    }

    fn take_properties(&mut self) -> Result<Properties, &'static str> {
        if self.format.is_some_and(|format| format > 1) {
            return Err("`format` is not 0 or 1");
        }
        let correlation = self.correlation.take().map(|text| BASE64.decode(text)).transpose();
        Ok(Properties {
            payload_is_text: self.format == Some(1),
            payload_is_bytes: self.format == Some(0),
            content_type: self.content_type.take().map(Into::into),
            response_topic: self.response_topic.take().map(Into::into),
            correlation_data: correlation.map_err(|_| "`correlation` is not Base64")?.map(Into::into),
            user: self.user.take().map(Cow::into_owned).unwrap_or_default(),
            id: None,
            source: None,
        })
    }
}

/// Checks that an MQTT client could have published `item`.
pub(super) fn check(item: &MessageToPack<'_>) -> Result<(), &'static str> {
    if !is_topic_name(item.topic) {
        return Err("`topic` is not a topic name");
    }
    let Some(properties) = item.properties else { return Ok(()) };
    if !properties.response_topic.as_deref().is_none_or(is_topic_name) {
        return Err("`response_topic` is not a topic name");
    }
    if properties.user.len() > MESSAGE_PROPERTIES_MAX {
        return Err("it has more than 256 user properties");
    }
    let is_valid = properties.content_type.as_deref().is_none_or(is_string)
        && properties.correlation_data.as_ref().is_none_or(|data| data.len() <= FIELD_BYTES_MAX)
        && properties.user.iter().all(|(name, value)| is_string(name) && is_string(value));
    if is_valid { Ok(()) } else { Err("a property is longer than 65,535 bytes or contains U+0000") }
}

/// Whether `text` is a valid MQTT string (MQTT-1.5.4-2).
pub(super) fn is_string(text: &str) -> bool {
    text.len() <= FIELD_BYTES_MAX && !text.contains('\0')
}

/// Whether `topic` is a valid topic name (MQTT-4.7.3-1, MQTT-3.3.2-2).
fn is_topic_name(topic: &str) -> bool {
    (1..=FIELD_BYTES_MAX).contains(&topic.len()) && memchr::memchr3(b'+', b'#', 0, topic.as_bytes()).is_none()
}
