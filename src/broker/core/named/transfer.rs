//! One way for a message from queue to queue: dead letters, and what operators move.
//!
//! The copy joins its new queue in the batch in which the original leaves the old one, and is delivered when
//! that batch is durable: it is in one of them, never in both, never in neither.

use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::storage::EnqueueTargets;
use tidegate_model::{DeliveryOptions, Message, Now, Qos, QueueKey};

use crate::core::Dispatcher;
use crate::state::queue::QueueOwner;
use crate::state::queue::overflow::OverflowOutcome;

impl Dispatcher {
    /// Whether `target` and its disk accept a new dead letter. Older messages are dropped for it if the
    /// overflow policy says so, which an operator's move or import must never do. The bounds apply within a
    /// transaction too, which has planned only its own messages.
    pub(super) fn makes_room_for(&mut self, target: QueueKey, letter: &Message) -> bool {
        if !self.disk.has_room_for_transfer(&self.queues[target]) {
            return false;
        }
        let verdict = self.planner().verdict_by_limits(target, letter.size());
        !matches!(verdict, OverflowOutcome::Reject | OverflowOutcome::DropNew)
            && self.admit(target, verdict, letter)
    }

    /// Adds a message from another queue to `target`, which must have room for it.
    pub(crate) fn join_from_elsewhere(
        &mut self,
        target: QueueKey,
        message: &Message,
        options: &DeliveryOptions,
        now: Now,
    ) {
        let owner = self.queues[target].owner();
        let with_id = match owner {
            QueueOwner::Session(key) => self.ids.for_session(message, &self.sessions[key]),
            QueueOwner::Group(key) => self.ids.for_group(message, &self.groups[key], &self.sessions),
        };
        let message = with_id.as_ref().unwrap_or(message);
        let (qos, retain) = match owner {
            QueueOwner::Group(_) => (options.qos, false),
            // Bridges get all their queued messages with QoS 1.
            QueueOwner::Session(_) => (Qos::AtLeastOnce, options.retain),
        };
        self.join(target, message, DeliveryOptions { qos, retain, subscription_ids: None }, now);
    }

    /// Adds a message to a durable queue, whatever its bounds say.
    pub(crate) fn join(&mut self, target: QueueKey, message: &Message, options: DeliveryOptions, now: Now) {
        let owner = self.queues[target].owner();
        let mut targets = EnqueueTargets::new();
        let seq = self.append(target, Inflow::MovedIn, message, &options, &mut targets);
        // Count the disk space even while the disk is not tight: one step may move more than the disk has left.
        if !self.queues[target].is_volatile() {
            self.disk.count_in_flight_bytes(&self.queues[target], message.size(), &mut self.journal);
        }
        debug_assert!(!targets.is_empty(), "I6: a moved message is stored in its new queue");
        self.journal.enqueue(message.clone(), targets);
        // Offer the message in an atomic step, so that its delivery waits for the commit. After a power cut in
        // between, it would otherwise come again without being marked as redelivered.
        self.atomically(|dispatcher| match owner {
            QueueOwner::Group(group) => dispatcher.offer_group(group, seq, message, options, now),
            QueueOwner::Session(session) => dispatcher.offer(session, seq, message, options),
        });
        self.schedule_expiry_pass(target, message, now);
    }
}
