//! Which messages of a pack may be published.

use tidegate_model::pack::{self, RejectedMessages};
use tidegate_model::{Message, Properties, topic};

use super::{ReceivedPack, Unpacker};
use crate::core::Dispatcher;
use crate::state::router::Sink;

/// The allowance for a message's topic and properties, on top of a payload of the largest size.
const HEAD_BYTES_MAX: u64 = 16 << 10;
/// A message may use at most the write-ahead log divided by this number: a retained one is written twice.
const WAL_DIVISOR: u64 = 4;

/// The messages of a pack that may not be published.
#[derive(Debug, Default)]
pub(super) struct RejectedEntries {
    /// The rejections in the form in which a receipt lists them.
    pub(super) list: Vec<RejectedMessages>,
    pub(super) count: usize,
    /// The topic of the first rejected message.
    topic: String,
}

impl RejectedEntries {
    /// Records that the message at index `at` of the pack is rejected.
    pub(super) fn add(&mut self, at: usize, topic: &str, reason: &str) {
        if self.count == 0 {
            topic.clone_into(&mut self.topic);
        }
        self.count += 1;
        RejectedMessages::add(&mut self.list, at, reason);
    }

    /// Describes the rejections in a pack of `total` messages for the operator. `None` if there are none.
    pub(super) fn explain(&self, total: usize) -> Option<String> {
        let Self { count, topic, .. } = self;
        let reason = &self.list.first()?.reason;
        Some(format!("{count} of {total} messages were not unpacked; the first, on {topic}: {reason}"))
    }
}

impl Unpacker {
    /// Checks that a message of a pack may be published. The error is a text for people. It does not name the
    /// message's topic, so that a receipt has few different texts.
    pub(super) fn check_message(
        &self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        message: &Message,
    ) -> Result<(), String> {
        let bytes = u64::from(message.size()).saturating_sub(HEAD_BYTES_MAX);
        self.check(dispatcher, arrival, message.topic(), bytes.max(message.payload().len() as u64))?;
        if message.properties().is_some_and(has_unsafe_text) && is_forwarded(dispatcher, message.topic()) {
            return Err("a property has a control character, at which other brokers disconnect".into());
        }
        Ok(())
    }

    /// Checks that a message of the pack with this topic and size may be published.
    pub(super) fn check(
        &self,
        dispatcher: &Dispatcher,
        arrival: &ReceivedPack<'_>,
        topic: &str,
        bytes: u64,
    ) -> Result<(), String> {
        let pack_topic = arrival.message.topic();
        let limits = &dispatcher.limits;
        if limits.is_receipt_topic(topic) {
            return Err("the topic is reserved for receipts".into());
        }
        if limits.is_gateway_topic(topic) {
            return Err("the topic is reserved for delivery reports".into());
        }
        if !pack::may_contain(pack_topic, topic) {
            return Err(match pack::parent(pack_topic) {
                Some(_) if topic == pack_topic => "the topic is that of the pack itself".into(),
                Some(parent) => format!("the topic is not below {parent}"),
                None => "the topic of the pack has no parent".into(),
            });
        }
        topic::check_name(topic, limits).map_err(|error| format!("the topic {error}"))?;
        if pack::is_unsafe(topic) {
            return Err("the topic has a control character, at which other brokers disconnect".into());
        }
        if arrival.publisher.is_some_and(|key| !dispatcher.sessions[key].may_publish_to(topic)) {
            return Err("the unpacker's ACL does not let the publisher of the pack write to the topic".into());
        }
        let bytes_max = u64::from(limits.packet_bytes_max).min(limits.wal_bytes / WAL_DIVISOR);
        if bytes > bytes_max {
            return Err(format!(
                "the unpacker's limits.packet_max and store.ring allow only {bytes_max} bytes"
            ));
        }
        Ok(())
    }
}

/// Whether a bridge of this broker subscribes to the topic.
pub(super) fn is_forwarded(dispatcher: &mut Dispatcher, topic: &str) -> bool {
    let (routes, _) = dispatcher.route(topic);
    routes
        .iter()
        .any(|route| matches!(route.sink, Sink::Session(key) if dispatcher.sessions[key].kind().is_bridge()))
}

fn has_unsafe_text(properties: &Properties) -> bool {
    let user = properties.user.iter().flat_map(|(name, value)| [name, value]);
    user.chain(&properties.content_type).chain(&properties.response_topic).any(|text| pack::is_unsafe(text))
}
