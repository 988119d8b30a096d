//! The topics that only the gateway itself publishes to, and how its own topics are checked.

use tidegate_model::BrokerConfig;

/// The prefix of the broker's own topics, which only this process publishes to, and which are never stored.
pub(crate) const SYS_PREFIX: &str = "$SYS/";

/// Whether the topic is below `$SYS/`.
pub(crate) fn is_sys(topic: &str) -> bool {
    topic.as_bytes().starts_with(SYS_PREFIX.as_bytes())
}

/// Whether only the gateway itself may publish to the topic.
#[inline]
pub(crate) fn is_reserved(topic: &str) -> bool {
    topic.starts_with('$') && (is_sys(topic) || topic.starts_with(tidegate_model::bridge::FLEET_PREFIX))
}

/// Limits under which only the syntax of a topic or a filter is checked.
pub(crate) fn without_topic_limits() -> BrokerConfig {
    BrokerConfig { topic_levels_max: u16::MAX, topic_bytes_max: u16::MAX, ..BrokerConfig::default() }
}

/// The filter of a subscription, which may be a shared one.
pub(crate) fn without_share(subscription: &str) -> &str {
    let shared = subscription.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    shared.map_or(subscription, |(_, filter)| filter)
}
