//! The ledger of a bridge: how many messages entered its queues since the start, and where each one went.
//! Pure.
//!
//! ```text
//! restored + matched + moved in + retained resent
//!     = acknowledged + sent with QoS 0 + waiting + dead letters + expired + purged + moved out + dropped
//! ```
//! `acknowledged` includes [`Outflow::NoSubscribers`]. A dead letter that is moved back counts on both sides, and
//! again when it is next sent, so screens subtract [`Ledger::moved_back`] from both sides.
//!
//! Each queue of a bridge keeps a [`Ledger`] and counts in the two functions through which its messages
//! enter and leave, so the equation needs no care elsewhere. Nothing of it is stored.
//!
//! Bounds: one counter for each term, and one topic of [`TOPIC_BYTES_MAX`] for each [`DropCause`].

use super::topic_flag::TopicFlagRules;
use crate::message::Message;
use crate::time::Wall;

/// A longer topic of a dropped message is truncated.
pub const TOPIC_BYTES_MAX: usize = 256;

/// How a message came to a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inflow {
    /// The message was in the store when the process started.
    Restored,
    /// The message was published and matched an `out` rule.
    Matched,
    /// An operator moved or imported the message.
    MovedIn,
    /// The message is a retained value that the central broker may lack.
    RetainedResent,
}

/// How a message left a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outflow {
    /// The consumer acknowledged the message. A bridge's consumer is the central broker.
    Acknowledged,
    /// The central broker acknowledged the message, and reported that nobody subscribes to it (PUBACK 0x10).
    NoSubscribers,
    /// The message was sent with QoS 0, so nothing confirms that it arrived.
    SentQos0,
    /// The message was moved to a dead-letter queue.
    DeadLetter,
    /// The message expired before it was sent.
    Expired,
    /// An operator deleted the message.
    Purged,
    /// The message was moved to another queue.
    MovedOut,
    /// A rule with `last_value_only` has missed the retained message, and its topic's last value follows.
    Superseded,
    /// The message is lost.
    Dropped(DropCause),
}

/// Why a message was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropCause {
    /// A QoS 0 message was not queued, and the bridge was offline.
    Qos0Offline,
    /// A QoS 0 message was not queued, and the uplink was slower than the publishers.
    Qos0Congested,
    /// A QoS 0 message is too large for the central broker, or makes it close the connection.
    Qos0Rejected,
    /// The disk had no room for QoS 0 messages.
    Qos0DiskFull,
    /// The queue was at `messages_max` or `bytes_max`.
    QueueFull,
    /// The disk, or the topic's share of it, was full.
    DiskFull,
    /// The message was queued in memory only, and the memory was full.
    MemoryFull,
    /// The message was not stored, and its rule was removed.
    NoRule,
    /// The consumer rejected the message, and it is not kept as a dead letter.
    Rejected,
    /// The ACL no longer lets the consumer read the message.
    Denied,
}

/// The counters of one queue or bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    inflows: [u64; Inflow::ALL.len()],
    outflows: [u64; Outflow::DROPPED_FROM + DropCause::ALL.len()],
    last_dropped: [String; DropCause::ALL.len()],
    moved_back: u64,
}

impl Inflow {
    /// Every variant.
    pub const ALL: [Self; 4] = [Self::Restored, Self::Matched, Self::MovedIn, Self::RetainedResent];
}

impl Outflow {
    const DROPPED_FROM: usize = 8;

    /// What a consumer's positive or negative acknowledgement means.
    #[inline]
    pub fn settled(accepted: bool) -> Self {
        if accepted { Self::Acknowledged } else { Self::Dropped(DropCause::Rejected) }
    }

    /// How an unqueued `message` counts that has left in this way, given the bridge's topics with `last_value_only`.
    #[inline]
    pub fn of_unqueued(self, message: &Message, last_value_only: Option<&TopicFlagRules>) -> Self {
        let is_missed = matches!(self, Self::Dropped(DropCause::Qos0Offline | DropCause::Qos0Congested));
        let value_follows = |rules: &TopicFlagRules| message.retain() && rules.is_set_for(message.topic());
        if is_missed && last_value_only.is_some_and(value_follows) { Self::Superseded } else { self }
    }

    /// Whether the consumer rejected the message.
    #[inline]
    pub fn is_rejection(self) -> bool {
        matches!(self, Self::DeadLetter | Self::Dropped(DropCause::Rejected))
    }

    fn index(self) -> usize {
        match self {
            Self::Acknowledged => 0,
            Self::SentQos0 => 1,
            Self::DeadLetter => 2,
            Self::Expired => 3,
            Self::Purged => 4,
            Self::MovedOut => 5,
            Self::NoSubscribers => 6,
            Self::Superseded => 7,
            Self::Dropped(cause) => Self::DROPPED_FROM + cause as usize,
        }
    }
}

impl DropCause {
    /// Every variant, in the order of declaration.
    pub const ALL: [Self; 10] = [
        Self::Qos0Offline,
        Self::Qos0Congested,
        Self::Qos0Rejected,
        Self::Qos0DiskFull,
        Self::QueueFull,
        Self::DiskFull,
        Self::MemoryFull,
        Self::NoRule,
        Self::Rejected,
        Self::Denied,
    ];

    /// The cause's name in JSON and in metrics, which never changes.
    pub fn code(self) -> &'static str {
        match self {
            Self::Qos0Offline => "qos0_offline",
            Self::Qos0Congested => "qos0_congested",
            Self::Qos0Rejected => "qos0_refused",
            Self::Qos0DiskFull => "qos0_disk_full",
            Self::QueueFull => "queue_full",
            Self::DiskFull => "disk_full",
            Self::MemoryFull => "memory_full",
            Self::NoRule => "no_rule",
            Self::Rejected => "refused",
            Self::Denied => "denied",
        }
    }
}

impl Ledger {
    /// Counts messages that enter.
    #[inline]
    pub fn enter(&mut self, inflow: Inflow, messages: u64) {
        self.inflows[inflow as usize] += messages;
    }

    /// Counts messages that leave.
    #[inline]
    pub fn leave(&mut self, outflow: Outflow, messages: u64) {
        self.outflows[outflow.index()] += messages;
    }

    /// Counts a dead letter of this run that an operator has returned to the bridge.
    pub fn count_moved_back(&mut self) {
        self.moved_back += 1;
    }

    /// The dead letters of this run that have returned to the bridge.
    pub fn moved_back(&self) -> u64 {
        // Cap the count at this run's dead letters, because an import can bring copies of them back.
        self.moved_back.min(self.left(Outflow::DeadLetter))
    }

    /// Remembers the topic of a message that left, if it was dropped.
    pub fn record_dropped_topic(&mut self, outflow: Outflow, topic: &str) {
        let Outflow::Dropped(cause) = outflow else { return };
        let end = (0..=topic.len().min(TOPIC_BYTES_MAX)).rfind(|at| topic.is_char_boundary(*at));
        topic[..end.unwrap_or(0)].clone_into(&mut self.last_dropped[cause as usize]);
    }

    /// Adds the ledger of another queue.
    pub fn add(&mut self, other: &Self) {
        for (sum, count) in self.inflows.iter_mut().zip(other.inflows) {
            *sum += count;
        }
        for (sum, count) in self.outflows.iter_mut().zip(other.outflows) {
            *sum += count;
        }
        self.moved_back += other.moved_back;
        let topics = self.last_dropped.iter_mut().zip(&other.last_dropped);
        for (own, topic) in topics {
            if !topic.is_empty() {
                own.clone_from(topic);
            }
        }
    }

    /// Messages that entered this way.
    pub fn entered(&self, inflow: Inflow) -> u64 {
        self.inflows[inflow as usize]
    }

    /// Messages that left this way.
    pub fn left(&self, outflow: Outflow) -> u64 {
        self.outflows[outflow.index()]
    }

    /// Messages dropped for any cause.
    pub fn dropped(&self) -> u64 {
        self.outflows[Outflow::DROPPED_FROM..].iter().sum()
    }

    /// The topic of the last message that was dropped for this cause, if it is known.
    pub(crate) fn last_dropped(&self, cause: DropCause) -> Option<&str> {
        Some(self.last_dropped[cause as usize].as_str()).filter(|topic| !topic.is_empty())
    }

    /// Whether the messages that entered equal those that left plus `waiting`.
    pub fn balances(&self, waiting: u64) -> bool {
        self.inflows.iter().sum::<u64>() == self.outflows.iter().sum::<u64>() + waiting
    }
}

/// One bridge as an operator sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeLedger {
    /// The bridge's name in the configuration.
    pub bridge: Box<str>,
    /// What has entered and left since the start.
    pub ledger: Ledger,
    /// Messages that are queued or in flight.
    pub waiting: u64,
    /// Waiting messages that are in memory only.
    pub in_memory: u64,
    /// Waiting messages that the central broker rejected and the dead-letter queue has no room for.
    pub postponed: u64,
    /// When the oldest message that is to be sent was published, if that is known without reading the disk.
    pub waiting_since: Option<Wall>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_a_counter_and_a_code_of_its_own() {
        let mut ledger = Ledger::default();
        for (at, cause) in DropCause::ALL.into_iter().enumerate() {
            assert_eq!(cause as usize, at, "{cause:?}");
            assert_eq!(DropCause::ALL.iter().filter(|other| other.code() == cause.code()).count(), 1);
            ledger.enter(Inflow::Matched, 2);
            ledger.leave(Outflow::Dropped(cause), 1);
            assert_eq!(ledger.left(Outflow::Dropped(cause)), 1);
        }
        assert!(ledger.balances(ledger.dropped()) && !ledger.balances(0));
    }

    #[test]
    fn a_long_topic_is_truncated_between_characters() {
        let mut ledger = Ledger::default();
        let cause = DropCause::QueueFull;
        ledger.record_dropped_topic(Outflow::Expired, "a");
        assert_eq!(ledger.last_dropped(cause), None);
        ledger.record_dropped_topic(Outflow::Dropped(cause), &"€".repeat(100));
        assert_eq!(ledger.last_dropped(cause), Some("€".repeat(85).as_str()));
    }
}
