//! What a link wants logged.

/// An event of a link that the driver writes to the log. One that can recur with each message is a
/// [`MessageNotice`](super::MessageNotice).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkNotice {
    /// The bridge is connected, and messages can flow.
    Up,
    /// The bridge has switched to another address.
    Moved {
        /// Why the primary is not used. `None`: the bridge has returned to it.
        why: Option<String>,
    },
    /// An attempt or a connection ended.
    Down {
        /// The reason, as a sentence for operators.
        why: String,
        /// The pause before the next attempt.
        pause_millis: u64,
        /// Whether the previous attempt at this address ended for the same reason.
        repeated: bool,
    },
    /// A sentence on a change of the connection's route, or on the test of an unmetered one.
    Route(String),
    /// Connections end so early that a second client with the same client ID is suspected.
    Alarm,
    /// The central broker rejected a filter.
    FilterRejected {
        /// The filter, as the central broker got it.
        filter: String,
        /// The reason that the central broker gave.
        why: String,
    },
    /// A sentence for operators about the central broker or the budget.
    Warning(String),
    /// The local broker rejected a filter.
    LocalFilterRejected {
        /// The local topic filter of an `out` rule.
        filter: String,
    },
}
