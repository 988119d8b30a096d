//! One recipient's copy of a command: what is kept of it, its row in the store, and its report.

use bytes::Bytes;
use tidegate_model::delivery_report::{
    DeliveryReportRule, PAYLOAD_BYTES_MAX, REPORT_START, Reason, Recipient, to_json,
};
use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_bytes, put_varint, take_varint};
use tidegate_model::{Message, MessageHead, Properties, Qos, QueueId, Seq, Wall, topic};

use crate::state::journal::Journal;
use crate::state::journal::fields::take_text;

/// The key of a copy's row is this prefix, followed by the copy's number.
const ROW_PREFIX: &[u8] = b"delivery-report/";
/// The memory of a copy beside its digest and its recipient's name, in bytes: its entries in tables that are half
/// full, and the allocator's headers.
const OVERHEAD_BYTES: usize = 384;

/// What a report needs of a command: the command with its payload cut, and with the rule's `topic` as its Response
/// Topic. `None`: the message is not reported.
#[inline(never)]
pub(crate) fn digest(rules: &[DeliveryReportRule], message: &Message) -> Option<Message> {
    // Recognize a report by its payload, since a central broker may send it back under any topic.
    if message.qos() == Qos::AtMostOnce || message.payload().starts_with(REPORT_START) {
        return None;
    }
    let rule = rules.iter().find(|rule| topic::matches(&rule.filter, message.topic()))?;

    let correlation_data = message.properties().and_then(|all| all.correlation_data.clone());
    let response_topic = Some(rule.topic.clone());
    let head =
        head_of_digest(message, Properties { response_topic, correlation_data, ..Properties::default() });
    Some(Message::new(message.topic(), payload_start(message.payload()), head))
}

/// The part of a payload that a report repeats. A character is not cut, so that text stays text.
fn payload_start(payload: &[u8]) -> &[u8] {
    let Some(start) = payload.get(..PAYLOAD_BYTES_MAX) else { return payload };
    match std::str::from_utf8(start) {
        Err(error) if std::str::from_utf8(payload).is_ok() => &start[..error.valid_up_to()],
        _ => start,
    }
}

/// One recipient's copy of a command.
#[derive(Clone, Debug)]
pub(crate) struct CommandCopy {
    /// The command's [`digest`].
    pub(crate) digest: Message,
    pub(crate) to: Recipient,
    /// Whether the recipient may have the command, or may still get it in another way.
    pub(crate) may_arrive: bool,
}

/// What the row of a copy says of it.
#[derive(Clone, Copy, Debug)]
pub(super) enum StoredState {
    /// The copy is in a queue. The ID is 0 if that queue does not survive a restart.
    Open(QueueId, Seq),
    /// The copy's report is not published yet.
    Ended(Reason),
}

impl CommandCopy {
    /// The copy's memory in bytes, which is more than its row. The digest counts for each copy, since a restart
    /// ends its sharing.
    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + self.digest.memory()
            + self.to.name.len()
            + self.to.user.as_deref().map_or(0, str::len)
    }

    /// The last level of the topic of the copy's report.
    pub(super) fn topic_level(&self, reason: Reason) -> &'static str {
        if reason == Reason::NoSubscriber { "no_subscriber" } else { reason.outcome(self.may_arrive) }
    }

    /// The report that the copy has ended for `reason`. It is published at `now`, which has the date `date`.
    pub(super) fn report(&self, reason: Reason, now: Wall, date: Wall) -> Message {
        let json = to_json(&self.digest, &self.to, reason.outcome(self.may_arrive), reason, date);
        let mut properties = self.digest.properties().cloned().unwrap_or_default();
        let topic =
            format!("{}/{}", properties.response_topic.take().unwrap_or_default(), self.topic_level(reason));

        let properties = Some(Box::new(properties));
        let head =
            MessageHead { qos: Qos::AtLeastOnce, published: now, properties, ..MessageHead::default() };
        Message::new(&topic, json.as_bytes(), head)
    }

    /// Writes the copy's row: a sequence number and a queue's ID, or 0 and a reason; then the copy's fields.
    /// The recipient's user is the only user property of the digest.
    pub(super) fn put_row(&self, number: u64, state: StoredState, journal: &mut Journal) {
        let (seq, detail) = match state {
            StoredState::Open(queue, seq) => (seq, queue.0.into()),
            StoredState::Ended(reason) => (0, reason as u64),
        };
        let mut row = Vec::new();
        for field in [seq, detail, self.may_arrive.into()] {
            put_varint(&mut row, field);
        }
        put_bytes(&mut row, self.to.name.as_bytes());
        match &self.to.user {
            Some(user) => with_user(&self.digest, Some(user)).encode(&mut row),
            None => self.digest.encode(&mut row),
        }
        journal.put(RowSpace::Broker, row_key(number), row.into());
    }

    /// Reads a row that [`put_row`](Self::put_row) has written.
    pub(super) fn from_row(mut row: &[u8]) -> Option<(Self, StoredState)> {
        let state = match (take_varint(&mut row)?, u32::try_from(take_varint(&mut row)?).ok()?) {
            (0, reason) => StoredState::Ended(*Reason::ALL.get(reason as usize)?),
            (seq, queue) => StoredState::Open(QueueId(queue), seq),
        };
        let may_arrive = take_varint(&mut row)? != 0;
        let name = take_text(&mut row)?;
        let stored = Message::decode(&Bytes::copy_from_slice(row)).ok()?;
        let user = stored.properties().and_then(|all| all.user.first()).map(|(_, user)| (**user).into());
        Some((Self { digest: with_user(&stored, None), to: Recipient { name, user }, may_arrive }, state))
    }
}

fn with_user(digest: &Message, user: Option<&str>) -> Message {
    let mut properties = digest.properties().cloned().unwrap_or_default();
    properties.user = user.map(|user| ("user".into(), user.into())).into_iter().collect();
    digest.with_head(head_of_digest(digest, properties))
}

fn head_of_digest(command: &Message, properties: Properties) -> MessageHead {
    let properties = Some(Box::new(properties));
    MessageHead {
        published: command.published(),
        expires: command.expires(),
        properties,
        ..MessageHead::default()
    }
}

pub(super) fn row_key(number: u64) -> Box<[u8]> {
    [ROW_PREFIX, &number.to_be_bytes()].concat().into()
}

/// The number of the copy whose row has this key. `None`: the row belongs to another part.
pub(super) fn number_of_row(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(ROW_PREFIX)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let text = format!("x{}", "ä".repeat(200));
        assert_eq!(payload_start(text.as_bytes()), &text.as_bytes()[..255]);
    }

    #[test]
    fn a_long_binary_payload_keeps_all_its_first_bytes() {
        assert_eq!(payload_start(&[0xc3; 300]), [0xc3; 256]);
    }

    #[test]
    fn a_row_with_an_unknown_reason_or_without_its_digest_is_not_read() {
        assert!(CommandCopy::from_row(&[0, 200, 1, 0, 0]).is_none());
        assert!(CommandCopy::from_row(&[0, 1, 0, 0]).is_none());
    }
}
