//! Keeps messages with an invalid topic whose publisher takes them as accepted.
//!
//! MQTT 3 cannot report an invalid topic, so its client gets an acknowledgement. If only the characters, the length
//! or the depth of the topic are wrong, the message therefore becomes a dead letter. Closing the connection instead
//! would stop the client's other topics.
//!
//! Bound: half of the limits of the dead-letter queue.

use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::message::dead_letter::{CLIENT, DETAIL};
use tidegate_model::topic::{self, QUEUE_PREFIX};
use tidegate_model::{Message, MessageHead, Now, Properties, Qos, SessionKey, pack};

use super::dead_letters::{DeadLetterReason, dead_letter};
use crate::core::Dispatcher;
use crate::state::topics::{is_reserved, without_topic_limits};

impl Dispatcher {
    /// Makes a dead letter of a message that was rejected for its topic, if its client cannot be told. Returns
    /// whether it has.
    #[cold]
    pub(crate) fn keep_invalid(&mut self, key: SessionKey, message: &Message, now: Now) -> bool {
        let is_acknowledged = self.sessions[key].lacks_reason_codes() && message.qos() != Qos::AtMostOnce;
        let is_wanted = is_acknowledged && self.fails_only_by_name(key, message);
        if !is_wanted || !self.view().has_ample_room_for_rejected(DEAD_LETTERS, message, now) {
            return false;
        }

        let why = self.view().why_no_topic(message.topic(), None);
        let client: &str = self.sessions[key].client_id();
        let user = [(DETAIL.into(), why.into()), (CLIENT.into(), client.into())].into_iter().collect();
        let head = MessageHead {
            qos: message.qos(),
            published: message.published(),
            properties: Some(Box::new(Properties { user, ..Properties::default() })),
            ..MessageHead::default()
        };
        let renamed = Message::new(&escaped(message.topic()), message.payload(), head);
        let letter = dead_letter(&renamed, "", DeadLetterReason::Topic, 0, self.calendar.date(now.wall));

        let is_kept =
            self.put_dead_letter(&format!("{QUEUE_PREFIX}{DEAD_LETTERS}"), letter, Qos::AtLeastOnce, now);
        self.stats.rejected_topic += u64::from(is_kept);
        is_kept
    }

    /// Whether the message would be accepted but for the characters, the length or the depth of its topic.
    fn fails_only_by_name(&self, key: SessionKey, message: &Message) -> bool {
        let session = &self.sessions[key];
        let topic = message.topic();
        topic::check_name(topic, &without_topic_limits()).is_ok()
            && !is_reserved(topic)
            && !self.limits.is_receipt_topic(topic)
            && !self.limits.is_gateway_topic(topic)
            && session.may_publish_to(topic)
            && !self.limits.rejects_payload(message.payload())
            && !session.lacks_room_for_identifier(message)
    }
}

/// The topic with its unsafe characters written out, as in `\r`, so that a consumer of dead letters can take it.
/// It is cut where it would exceed the length of an MQTT string.
fn escaped(topic: &str) -> String {
    let mut escaped = String::new();
    for character in topic.chars() {
        if pack::is_unsafe(character.encode_utf8(&mut [0; 4])) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }

    while escaped.len() > usize::from(u16::MAX) {
        escaped.pop();
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unsafe_characters_are_escaped() {
        assert_eq!(escaped("küche/°C\r\u{fdd0}"), r"küche/°C\r\u{fdd0}");
    }

    #[test]
    fn an_escaped_topic_still_fits_an_mqtt_string() {
        assert_eq!(escaped(&"\u{1}".repeat(60_000)).len(), 65_535);
    }
}
