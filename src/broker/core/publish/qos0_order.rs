//! What a client sends after a commit must not overtake the commit's QoS 0 messages.
//!
//! QoS 0 messages leave at once, but for those of a transaction, which leave when its commit is durable.
//! Until then the client's next QoS 0 messages are given back, as if there were no room for them; if it
//! cannot wait, they leave behind the commit as well. Other messages pay one comparison.
//!
//! Bounds: an entry for each client with such a commit on its way to the disk, and
//! [`BEHIND_BYTES_MAX`] of messages from clients that cannot wait; what exceeds it is dropped.

use tidegate_model::{DeliveryOptions, Message, Now, PublishOutcome, Qos, SessionKey};

use super::AcceptedPublish;
use super::backpressure::WaitPolicy;
use super::rejection::PublishRejection;
use crate::core::Dispatcher;
use crate::state::journal::{CommitPoint, Journal};

/// The most memory for QoS 0 messages that are delayed until their publisher's earlier transaction is on
/// disk.
const BEHIND_BYTES_MAX: usize = 1 << 20;

/// Keeps a client's QoS 0 messages from overtaking those of its earlier transaction, which are sent only when
/// that transaction is on disk.
#[derive(Debug, Default)]
pub(crate) struct Qos0Ordering {
    /// Each client with a committed transaction that is not on disk yet, and the disk write that its latest
    /// one waits for.
    list: Vec<(SessionKey, CommitPoint)>,
    /// Whether the transaction being committed has caused a QoS 0 delivery, which its client's later messages
    /// must not overtake.
    delivered: bool,
    /// The disk write that deliveries of the message being published must wait for, if any.
    sending: Option<CommitPoint>,
    /// The memory of the QoS 0 messages that are delayed until the transactions in `list` are on disk.
    bytes: usize,
}

impl Qos0Ordering {
    /// The disk write that deliveries of the message being published must wait for, if any.
    #[inline]
    pub(crate) fn leaves_at(&self) -> Option<CommitPoint> {
        self.sending
    }

    /// Records that a QoS 0 delivery is delayed until a transaction is on disk, so that later ones are kept
    /// behind it.
    pub(crate) fn record_delivery(&mut self) {
        self.delivered = true;
    }

    /// Forgets the transactions that are on disk by now. Returns whether there were any, whose clients may
    /// then publish again.
    #[inline]
    pub(crate) fn forget_durable(&mut self, journal: &Journal) -> bool {
        let before = self.list.len();
        debug_assert!(
            before > 0 || self.bytes == 0,
            "I5: QoS 0 messages are delayed only behind a pending commit"
        );
        if before == 0 {
            return false;
        }
        self.list.retain(|(_, at)| !journal.is_durable(*at));
        if self.list.is_empty() {
            self.bytes = 0;
        }
        self.list.len() < before
    }

    /// Whether the message has QoS 0, and so could overtake a transaction that still waits for the disk.
    #[inline]
    fn may_overtake(&self, message: &Message) -> bool {
        !self.list.is_empty() && message.qos() == Qos::AtMostOnce
    }

    fn durable_at(&self, key: SessionKey) -> Option<CommitPoint> {
        self.list.iter().find(|(other, _)| *other == key).map(|(_, at)| *at)
    }

    /// Delays the deliveries of `message` until its publisher's earlier transaction, if any, is on disk.
    /// Fails if too many bytes are delayed already.
    fn start_message(&mut self, key: SessionKey, message: &Message) -> Result<(), PublishOutcome> {
        let Some(commit) = self.durable_at(key) else { return Ok(()) };
        if self.bytes + message.memory() > BEHIND_BYTES_MAX {
            return Err(PublishOutcome::QuotaExceeded);
        }
        self.bytes += message.memory();
        self.sending = Some(commit);
        Ok(())
    }

    fn end_message(&mut self) {
        self.sending = None;
        self.delivered = false;
    }
}

impl Dispatcher {
    /// Records that `client` has just committed a transaction, if that has caused QoS 0 deliveries which the
    /// client's next messages must not overtake.
    pub(crate) fn on_transaction_commit(&mut self, client: Option<SessionKey>) {
        let order = &mut self.qos0_order;
        if std::mem::take(&mut order.delivered)
            && let Some(key) = client
        {
            order.list.retain(|(other, _)| *other != key);
            order.list.push((key, self.journal.commit_point()));
        }
    }

    /// Whether the publisher must pause, because this QoS 0 message would overtake its transaction that is
    /// not on disk yet. `false` for a publisher that cannot wait.
    #[inline]
    pub(crate) fn must_wait_for_commit(
        &self,
        key: SessionKey,
        message: &Message,
        may_wait: WaitPolicy,
    ) -> bool {
        self.qos0_order.may_overtake(message)
            && may_wait != WaitPolicy::No
            && self.qos0_order.durable_at(key).is_some()
    }

    /// Publishes a message of the client `key` to all subscribers, without overtaking the transactions that
    /// the client has committed before.
    #[inline(always)]
    pub(crate) fn distribute_in_order(
        &mut self,
        message: &Message,
        topic: &str,
        key: SessionKey,
        now: Now,
    ) -> Result<AcceptedPublish, PublishRejection> {
        debug_assert!(
            self.qos0_order.leaves_at().is_none(),
            "I3: one message's delay does not pass to the next"
        );
        let origin = self.origin_of(key);
        if !self.qos0_order.may_overtake(message) {
            return self.distribute(message, topic, origin, now);
        }
        self.qos0_order.start_message(key, message)?;
        let result = self.distribute(message, topic, origin, now);
        self.qos0_order.end_message();
        result
    }

    /// Delivers a message from a queue with QoS 0, after the session's earlier deliveries and after the disk
    /// write `joined`, which put the message into that queue.
    pub(in crate::core) fn deliver_unqueued_after(
        &mut self,
        joined: CommitPoint,
        key: SessionKey,
        message: &Message,
        options: DeliveryOptions,
    ) {
        let waits = self.sessions[key].has_waiting_deliveries() || !self.journal.is_durable(joined);
        if self.journal.atomic_step().is_some() || !waits {
            return self.deliver_unqueued(key, message, options);
        }

        // Save and restore the state: this can run within a publish, whose later subscribers must still wait
        // for its publisher's commit.
        let Qos0Ordering { sending, delivered, .. } = self.qos0_order;
        self.qos0_order.sending = Some(joined.and(sending.unwrap_or(CommitPoint::PAST)));
        self.deliver_unqueued(key, message, options);
        self.qos0_order.sending = sending;
        self.qos0_order.delivered = delivered;
    }

    /// Discards the pending batch of writes, all of which were cancelled. The transactions in it then wait
    /// only for earlier batches.
    pub(crate) fn discard_batch(&mut self) {
        for (_, at) in &mut self.qos0_order.list {
            self.journal.bring_forward(at);
        }
        self.journal.discard_batch();
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;
    use crate::state::session::table::Sessions;

    #[test]
    fn messages_behind_a_commit_are_bounded_until_it_is_durable() {
        let key = Sessions::default().next_key();
        let mut order = Qos0Ordering { list: vec![(key, CommitPoint::PAST)], ..Qos0Ordering::default() };
        let message = Message::new("t", &vec![0; BEHIND_BYTES_MAX / 2], MessageHead::default());
        assert_eq!(order.start_message(key, &message), Ok(()));
        assert!(order.leaves_at().is_some());
        order.end_message();
        assert_eq!(order.start_message(key, &message), Err(PublishOutcome::QuotaExceeded));

        assert!(order.forget_durable(&Journal::new(0, u64::MAX)));
        assert!(!order.may_overtake(&message) && order.bytes == 0);
    }
}
