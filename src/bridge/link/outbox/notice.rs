//! What a link wants logged.

use tidegate_model::Message;

/// Something that an operator may want to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Messages flow.
    Up,
    /// They go to another address than before.
    Moved {
        /// Why home, the first address, is not used; `None`: it is used again.
        why: Option<String>,
    },
    /// An attempt or a connection ended.
    Down {
        /// Why.
        why: String,
        /// The next attempt starts after so many milliseconds.
        pause_millis: u64,
        /// The attempt before ended for the same reason.
        repeated: bool,
    },
    /// Connections do not last.
    Alarm,
    /// A message has failed repeatedly, and later ones are tried before it.
    Held {
        /// Its topic at the local broker.
        topic: String,
        /// Why.
        why: String,
    },
    /// A message has become a dead letter.
    DeadLetter {
        /// Its topic at the local broker.
        topic: String,
        /// Size of its payload.
        bytes: usize,
        /// Why.
        why: String,
    },
    /// The central broker refused a filter.
    FilterRefused {
        /// The filter, as the central broker got it.
        filter: String,
        /// What it said.
        why: String,
    },
    /// An operator should know this about the central broker.
    Remark(String),
    /// The local broker refused a filter.
    LocalFilterRefused {
        /// The filter.
        filter: String,
    },
    /// A message from the central broker was dropped: no rule brings it in, or the local broker refuses its
    /// topic.
    NotLetIn {
        /// Its topic at the central broker.
        topic: String,
    },
    /// A message from the central broker has found no room here for seconds.
    InboundHeld {
        /// Its local topic.
        topic: String,
    },
    /// A message came back; it was dropped.
    Loop {
        /// Its topic at the central broker.
        topic: String,
    },
}

impl Notice {
    pub(in crate::link) fn dead_letter(message: &Message, why: &str) -> Self {
        Self::DeadLetter { topic: message.topic().into(), bytes: message.payload().len(), why: why.into() }
    }
}
