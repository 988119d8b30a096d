//! Why acknowledged messages end undelivered outside the ledgers of the bridges.

/// A key of [`TrafficCounters::undelivered`](super::TrafficCounters::undelivered).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndeliveredCause {
    /// A persistent session, a shared subscription or an `auto-delete` queue ended with a backlog.
    SessionEnded,
    /// The message expired in a local queue.
    Expired,
    /// The ACL no longer lets the consumer read the message.
    Denied,
    /// The consumer rejected the message or could not take it, and it did not become a dead letter.
    Rejected,
    /// A bridge received the message, and could not publish it here.
    Incoming,
}

impl UndeliveredCause {
    /// Every variant, in the order of declaration.
    pub const ALL: [Self; 5] =
        [Self::SessionEnded, Self::Expired, Self::Denied, Self::Rejected, Self::Incoming];

    /// The cause's name in JSON and in metrics, which never changes.
    pub fn code(self) -> &'static str {
        match self {
            Self::SessionEnded => "session_ended",
            Self::Expired => "expired",
            Self::Denied => "denied",
            Self::Rejected => "rejected",
            Self::Incoming => "incoming",
        }
    }

    /// What became of the messages, in words that follow their number.
    pub fn fate(self) -> &'static str {
        match self {
            Self::SessionEnded => "discarded when their session or subscription ended",
            Self::Expired => "expired in local queues",
            Self::Denied => "discarded because the ACL denies their consumer",
            Self::Rejected => "rejected by their consumer and discarded",
            Self::Incoming => "from a central broker discarded (too large, invalid, no in rule or no room)",
        }
    }
}
