//! What comes out of a pack keeps its time, ID, priority and expiry.

use tidegate_model::message::Source;
use tidegate_model::pack::{self, Entry, Head};
use tidegate_model::{Calendar, Message, MessageHead, Qos, Wall};

use crate::dispatch::Dispatcher;

/// What the messages of one pack have in common.
pub(super) struct Sender {
    source: Source,
    /// How long ago the pack was made, in milliseconds. 0 unless both clocks are set.
    age_millis: u64,
    now: Wall,
}

impl Sender {
    pub(super) fn new(pack_topic: &str, head: &Head, calendar: &Calendar, now: Wall) -> Self {
        let site_bytes =
            pack::parent(pack_topic).and_then(|parent| parent.len().try_into().ok()).unwrap_or(0);
        let dates = head.time.zip(calendar.true_date(now, now));
        Self {
            source: Source { site_bytes, is_high: head.is_high_priority(), ..Source::default() },
            age_millis: dates.map_or(0, |(made, date)| date.millis_since(made)),
            now,
        }
    }

    /// The message as it is published here. It may have expired.
    pub(super) fn message(&self, mut entry: Entry) -> Message {
        let source = Source { id: entry.id, time: entry.time, ..self.source };
        entry.properties.get_or_insert_default().source = Some(Box::new(source));
        entry.into_message(self.now, self.age_millis)
    }
}

/// What is published in place of a message that has expired in its pack: a deletion, if it would have
/// replaced a retained value.
pub(super) fn instead_of_expired(dispatcher: &Dispatcher, message: &Message) -> Option<Message> {
    dispatcher.retained_values().get(message.topic()).filter(|_| message.retain())?;
    let (qos, published) = (Qos::AtLeastOnce, message.published());
    let head = MessageHead { qos, retain: true, published, ..MessageHead::default() };
    Some(Message::new(message.topic(), b"", head))
}
