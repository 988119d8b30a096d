//! Finds the invalid topic in a packet that the codec has rejected, so that the operator can see it.

use tidegate_model::varint::take_varint;
use tidegate_mqtt::Version;
use tidegate_mqtt::topic::{check_topic_filter, check_topic_name};

const CONNECT: u8 = 1;
const PUBLISH: u8 = 3;
const SUBSCRIBE: u8 = 8;
const UNSUBSCRIBE: u8 = 10;
const WILL_FLAG: u8 = 4;

/// The first invalid topic, will topic or filter of the packet at the front of `input`. `version` is `None`
/// before the login.
pub(super) fn find(input: &[u8], version: Option<Version>) -> Option<&[u8]> {
    let (first, mut rest) = input.split_first()?;
    let length = usize::try_from(take_varint(&mut rest)?).ok()?;
    let mut body = Fields { rest: rest.get(..length).unwrap_or(rest), is_v5: version == Some(Version::V5) };
    let topic = match first >> 4 {
        CONNECT => will_topic(body)?,
        PUBLISH => body.string()?,
        SUBSCRIBE => return invalid_filter(body, 1),
        UNSUBSCRIBE => return invalid_filter(body, 0),
        _ => return None,
    };
    // Accept an empty topic, for which a topic alias stands.
    let is_valid = topic.is_empty() || text(topic).is_some_and(|name| check_topic_name(name).is_ok());
    (!is_valid).then_some(topic)
}

fn will_topic(mut body: Fields<'_>) -> Option<&[u8]> {
    let _protocol_name = body.string()?;
    let &[level, flags, _, _] = body.take(4)? else { return None };
    if flags & WILL_FLAG == 0 {
        return None;
    }
    body.is_v5 = level == Version::V5 as u8;
    body.skip_properties()?;
    let _client_id = body.string()?;
    body.skip_properties()?;
    body.string()
}

/// The first invalid filter of a SUBSCRIBE or UNSUBSCRIBE, in which `option_bytes` follow each filter.
fn invalid_filter(mut body: Fields<'_>, option_bytes: usize) -> Option<&[u8]> {
    let _packet_id = body.take(2)?;
    body.skip_properties()?;
    loop {
        let filter = body.string()?;
        if text(filter).is_none_or(|filter| check_topic_filter(filter).is_err()) {
            return Some(filter);
        }
        body.take(option_bytes)?;
    }
}

/// The bytes as an MQTT string; `None` if they are not UTF-8 or contain a NUL.
fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// The unread fields of a packet. Each method returns `None` at the packet's end.
struct Fields<'a> {
    rest: &'a [u8],
    is_v5: bool,
}

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(taken)
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn skip_properties(&mut self) -> Option<()> {
        if self.is_v5 {
            let length = usize::try_from(take_varint(&mut self.rest)?).ok()?;
            self.take(length)?;
        }
        Some(())
    }
}
