//! Topic rules: the durability class and disk share of messages.
//!
//! The class belongs to the topic, not to a queue, because it is a promise to the publisher. The most
//! specific matching rule decides. Filters are compared level by level from the left: a word comes before
//! `+`, and `+` before `#`. So exactly one matching rule is first.

use std::cmp::Ordering;

/// Rules of one configuration. Their numbers fit into a byte.
pub const TOPIC_RULES_MAX: usize = 64;

/// A QoS 0 message that a bridge keeps is durable within this time, in milliseconds.
pub const KEEP_QOS0_WITHIN_MILLIS: u16 = 1_000;
/// Bridges drop new QoS 0 messages once so many percent of the disk are in use.
pub const KEEP_QOS0_DISK_PERCENT: u8 = 80;

/// The longest usual hold of [`Hold::Auto`], in milliseconds.
pub const AUTO_HOLD_MILLIS_MAX: u32 = 250;
/// The same where the consumers are expected to acknowledge a little later.
pub const AUTO_HOLD_EXTENDED_MILLIS_MAX: u32 = 600;
/// With [`Hold::Auto`], a retained QoS 0 value that follows another one within this time is written within
/// this time, in milliseconds.
pub const RETAINED_DEFER_MILLIS: u64 = 10_000;

/// How long the acknowledgement of a message without a rule may be held. A message that all its consumers
/// acknowledge meanwhile is never written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// As long as it costs the publisher little, and at most for [`AUTO_HOLD_EXTENDED_MILLIS_MAX`].
    Auto,
    /// So many milliseconds.
    Millis(u32),
}

impl Hold {
    /// Every message is written at once.
    pub const OFF: Self = Self::Millis(0);
}

/// When a publish is acknowledged, and which acknowledged messages a power cut may lose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Once the message is on the disk. Nothing is lost.
    #[default]
    Sync,
    /// The same, but the message may wait so many milliseconds for others that share the write, or for its
    /// consumers to settle it.
    Group(u16),
    /// At once. At most what was accepted in the last so many milliseconds is lost.
    Relaxed(u16),
    /// At once. The message waits in memory alone, and is lost with the process. Queues that must store it do
    /// so as with `Relaxed`.
    Memory(u16),
}

/// How the messages of some topics are treated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRule {
    /// The topic filter.
    pub filter: Box<str>,
    /// Their durability class.
    pub durability: Durability,
    /// They find the disk full once so many percent of it are in use.
    pub disk_part: u8,
}

/// [`TopicRule::disk_part`] of messages that may fill the disk: the store itself says when it is full.
pub const WHOLE_DISK: u8 = 100;

impl TopicRule {
    /// Orders rules from the most specific to the least.
    pub fn by_precision(one: &Self, other: &Self) -> Ordering {
        levels(&one.filter).cmp(levels(&other.filter))
    }
}

/// A filter that ends comes before one that goes on: where both match a topic, the other one goes on with
/// `#`.
fn levels(filter: &str) -> impl Iterator<Item = (u8, &str)> {
    filter.split('/').map(|level| match level {
        "#" => (2, level),
        "+" => (1, level),
        word => (0, word),
    })
}
