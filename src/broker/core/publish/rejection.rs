//! Why a message is rejected.
//!
//! The code that rejects a message says why. Whether its publisher waits, which queue counts as blocked, and what
//! the log says all follow from that one value.

use tidegate_model::{Overflow, PublishOutcome, QueueKey};

use crate::core::space::DiskShortage;
use crate::state::demand::DiskClaim;
use crate::state::origin::NotRetained;

/// Why nobody gets a message.
#[derive(Debug)]
pub(crate) enum PublishRejection {
    /// These queues, at least one, have no room for the message.
    Queues(Vec<FullQueue>),
    /// The message's named queue cannot be created. It would have this overflow policy.
    NoQueue(Overflow),
    Retained(NotRetained),
    /// No queue is the cause, so waiting for one does not help.
    Other(PublishOutcome),
}

/// A queue that has rejected a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FullQueue {
    pub(crate) key: QueueKey,
    /// What the message has asked for.
    pub(crate) claim: DiskClaim,
    pub(crate) obstacle: NoRoomCause,
}

/// What keeps a message out of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRoomCause {
    /// The queue is at its limit.
    Limit,
    /// The message exceeds the queue's `bytes_max` by itself.
    Oversize,
    Disk(DiskShortage),
}

impl PublishRejection {
    /// Fails if any queue is `full`.
    #[inline]
    pub(crate) fn unless_empty(full: Vec<FullQueue>) -> Result<(), Self> {
        if full.is_empty() { Ok(()) } else { Err(Self::Queues(full)) }
    }

    /// What the publisher is told.
    pub(crate) fn outcome(&self) -> PublishOutcome {
        match self {
            Self::Queues(_) | Self::NoQueue(_) | Self::Retained(_) => PublishOutcome::QuotaExceeded,
            Self::Other(outcome) => *outcome,
        }
    }
}

impl From<PublishOutcome> for PublishRejection {
    fn from(outcome: PublishOutcome) -> Self {
        Self::Other(outcome)
    }
}
