//! Counts the acknowledged messages that end undelivered, and that no ledger of a bridge has.
//!
//! Only persistent queues count: any other promises nothing beyond its connection. A message that becomes a
//! dead letter is not lost, and an operator knows what they delete, so callers report neither.
//!
//! The dead letters that consumers make are counted apart, for the log.
//!
//! Bound: one count and one name for each cause.

use tidegate_model::status::UndeliveredCause;
use tidegate_model::{QueueKey, SessionKey};

use super::TrafficObserver;
use crate::core::Dispatcher;
use crate::core::queues::owners::QueueOwnerView;

/// The undelivered messages since the start.
#[derive(Debug, Default)]
pub struct UndeliveredCounts {
    counts: [u64; UndeliveredCause::ALL.len()],
    last_queues: [String; UndeliveredCause::ALL.len()],
    dead_letters: u64,
    last_dead_letter_origin: String,
}

impl UndeliveredCounts {
    /// How many messages have ended for this cause.
    pub fn count(&self, cause: UndeliveredCause) -> u64 {
        self.counts[cause as usize]
    }

    /// The name of the queue or bridge in which the last of them ended.
    pub fn last_queue(&self, cause: UndeliveredCause) -> &str {
        &self.last_queues[cause as usize]
    }

    /// How many dead letters consumers have made, and the queue that the last one came from.
    pub fn dead_letters(&self) -> (u64, &str) {
        (self.dead_letters, &self.last_dead_letter_origin)
    }

    /// Counts messages that have ended in the queue of this name.
    pub fn add(&mut self, cause: UndeliveredCause, messages: u64, queue: &str) {
        self.counts[cause as usize] += messages;
        queue.clone_into(&mut self.last_queues[cause as usize]);
    }
}

impl TrafficObserver {
    /// Counts a dead letter that a consumer of the queue `origin` has rejected, or returned too often.
    pub(crate) fn record_dead_letter(&mut self, origin: &str) {
        self.undelivered.dead_letters += 1;
        origin.clone_into(&mut self.undelivered.last_dead_letter_origin);
    }
}

impl Dispatcher {
    /// Counts messages that end in the queue `key`, if that is persistent and belongs to no bridge.
    #[cold]
    pub(crate) fn record_undelivered(&mut self, key: QueueKey, cause: UndeliveredCause, messages: u64) {
        let queue = &self.queues[key];
        if messages == 0 || !queue.is_persistent() || queue.ledger().is_some() {
            return;
        }
        let name = QueueOwnerView::new(&self.sessions, &self.groups).name(queue);
        self.observer.undelivered.add(cause, messages, name);
    }

    /// Counts the backlog of a queue that is about to end. What is in flight may still reach its consumer.
    pub(crate) fn record_queue_end(&mut self, key: QueueKey) {
        let waiting = self.queues[key].messages() - u64::from(self.view().in_flight_from(key));
        self.record_undelivered(key, UndeliveredCause::SessionEnded, waiting);
    }

    /// Counts the backlog of a session that is about to end, and of the shared subscriptions that end with it.
    pub(crate) fn record_session_end(&mut self, key: SessionKey) {
        self.record_queue_end(self.sessions[key].queue());
        for group in self.sessions[key].groups().clone() {
            if self.groups[group].ends_with_next_member() {
                self.record_queue_end(self.groups[group].queue());
            }
        }
    }

    /// Counts a message that the link of this session has found beyond its deadline, as enqueued and expired.
    pub(crate) fn record_late(&mut self, link: SessionKey) {
        self.stats.enqueued += 1;
        self.stats.dropped_expired += 1;
        self.observer.undelivered.add(UndeliveredCause::Expired, 1, self.sessions[link].client_id());
    }

    /// Counts a message from a central broker that the link of this session has discarded.
    pub(crate) fn record_discarded_incoming(&mut self, link: SessionKey) {
        self.observer.undelivered.add(UndeliveredCause::Incoming, 1, self.sessions[link].client_id());
    }
}
