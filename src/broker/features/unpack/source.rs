//! An unpacked message keeps its time, ID, priority and expiry.

use tidegate_model::message::GatewayOrigin;
use tidegate_model::pack::{self, PackHead, UnpackedMessage};
use tidegate_model::{Calendar, Message, MessageHead, Properties, Qos, Wall};

use super::rights::is_forwarded;
use crate::core::Dispatcher;

/// What the messages of one pack have in common.
pub(super) struct PackMetadata {
    source: GatewayOrigin,
    /// How long ago the pack was made, in milliseconds.
    age_millis: u64,
    now: Wall,
}

impl PackMetadata {
    /// Works out the site, priority and age that all messages of a pack share. `pack` is the message that has
    /// brought the pack, or its dead letter.
    pub(super) fn new(pack: &Message, head: &PackHead, calendar: &Calendar, now: Wall) -> Self {
        let site_bytes =
            pack::parent(pack.topic()).and_then(|parent| parent.len().try_into().ok()).unwrap_or(0);
        let age_millis = match head.sequence {
            Some(_) => age_by_expiry(pack, now),
            None => age_by_dates(head, calendar, now),
        };
        let source =
            GatewayOrigin { site_bytes, is_high: head.is_high_priority(), ..GatewayOrigin::default() };
        Self { source, age_millis, now }
    }

    /// Turns an entry of the pack into the message to publish, with its original ID and time. The message may
    /// have expired in transit.
    pub(super) fn message(&self, mut entry: UnpackedMessage) -> Message {
        let source = GatewayOrigin { id: entry.id, time: entry.time, ..self.source };
        entry.properties.get_or_insert_default().source = Some(Box::new(source));
        entry.into_message(self.now, self.age_millis)
    }
}

/// Whether the time in transit has used up the lifetime of a message from the pack with this `head`.
pub(super) fn is_expired(head: &PackHead, message: &Message) -> bool {
    let counts_transit = head.sequence.is_some() || head.time.is_some();
    counts_transit && message.expires() == Some(message.published())
}

/// What is published in place of a message that has expired in its pack: a deletion, if it could have
/// replaced a retained value. A central broker may have one that this broker lacks.
pub(super) fn instead_of_expired(dispatcher: &mut Dispatcher, message: &Message) -> Option<Message> {
    let topic = message.topic();
    let replaces_value = message.retain()
        && (dispatcher.view().retained.get(topic).is_some() || is_forwarded(dispatcher, topic));
    if !replaces_value {
        return None;
    }
    let properties = Properties { source: message.source().copied().map(Box::new), ..Properties::default() };
    let head = MessageHead {
        qos: Qos::AtLeastOnce,
        retain: true,
        published: message.published(),
        expires: None,
        properties: Some(Box::new(properties)),
    };
    Some(Message::new(topic, b"", head))
}

/// The age of a pack that asks for a receipt, in milliseconds.
///
/// Each broker on the way takes the time that the pack has waited there off its expiry interval
/// [MQTT-3.3.2-6], so no date is needed. Over MQTT 3.1.1 and in a dead letter there is no interval, and only
/// the time since the pack came here is known.
fn age_by_expiry(pack: &Message, now: Wall) -> u64 {
    let waited_here = now.millis_since(pack.published());
    let Some(expires) = pack.expires() else { return waited_here };
    let left_at_arrival = expires.millis_since(pack.published());
    (u64::from(pack::EXPIRY_SECS) * 1000).saturating_sub(left_at_arrival) + waited_here
}

/// The age of a pack without receipts, in milliseconds; 0 unless both clocks are set. Such a pack must not
/// expire, so it has no expiry interval to tell its age.
fn age_by_dates(head: &PackHead, calendar: &Calendar, now: Wall) -> u64 {
    let dates = head.time.zip(calendar.true_date(now, now));
    dates.map_or(0, |(made, date)| date.millis_since(made))
}
