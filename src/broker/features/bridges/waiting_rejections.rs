//! The messages that a central broker has rejected, and whose dead letters wait for disk space.
//!
//! Bound: only messages in flight wait.

use std::collections::VecDeque;
use std::time::Duration;

use tidegate_model::{ConnId, DeliveryId, Message, Mono, Seq, SessionKey};

use crate::state::queue::QueueRef;

/// If no dead letter has found room for so long, no checkpoint is going to free any.
const ROOM_WAIT: Duration = Duration::from_secs(10);

/// The waiting messages of all bridges, in the order of their rejection.
#[derive(Debug, Default)]
pub(crate) struct WaitingRejections {
    all: VecDeque<RejectedDelivery>,
    /// Since when no dead letter has found room.
    since: Option<Mono>,
}

/// A message in flight that a central broker has rejected.
#[derive(Debug)]
pub(crate) struct RejectedDelivery {
    pub(crate) session: SessionKey,
    pub(crate) conn: Option<ConnId>,
    pub(crate) id: DeliveryId,
    /// The message's queue and its number there, since `id` is reused if the delivery ends meanwhile.
    pub(crate) place: Option<(QueueRef, Seq)>,
    /// The message, with the reason in its properties.
    pub(crate) message: Message,
    /// The name of its dead-letter queue.
    pub(crate) target: Box<str>,
    /// Whether leftovers could make room when the message was rejected. Dead letters that become leftovers only
    /// later, when a wrong central ACL is corrected, are not dropped for it.
    pub(crate) displaces_leftovers: bool,
}

impl WaitingRejections {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn push(&mut self, rejected: RejectedDelivery) {
        if self.all.is_empty() {
            self.since = None;
        }
        self.all.push_back(rejected);
    }

    pub(crate) fn pop(&mut self) -> Option<RejectedDelivery> {
        self.all.pop_front()
    }

    /// Returns the message of the last [`pop`](Self::pop), which goes on waiting.
    pub(crate) fn put_back(&mut self, rejected: RejectedDelivery) {
        self.all.push_front(rejected);
    }

    /// Records that a dead letter has found room.
    pub(crate) fn on_room(&mut self) {
        self.since = None;
    }

    /// Records that a dead letter has found no room. Returns whether a wait is still worthwhile.
    pub(crate) fn on_no_room(&mut self, now: Mono) -> bool {
        now < *self.since.get_or_insert(now) + ROOM_WAIT
    }
}
