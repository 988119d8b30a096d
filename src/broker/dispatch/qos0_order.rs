//! What a client sends after a commit must not overtake the commit's QoS 0 messages.
//!
//! QoS 0 messages leave at once, but for those of a transaction, which leave when its commit is durable.
//! Until then the client's next QoS 0 messages are given back, as if there were no room for them; if it
//! cannot wait, they leave behind the commit as well. Nothing is asked of anybody else's message than whether
//! the list is empty. Bounds: an entry for each client with such a commit on its way to the disk, and
//! [`BEHIND_BYTES_MAX`] of messages from clients that cannot wait; what exceeds it is dropped.

use tidegate_model::api::PublishOutcome;
use tidegate_model::api::table::SessionKey;
use tidegate_model::message::{DeliveryOptions, Message, Qos};
use tidegate_model::time::Now;

use super::Dispatcher;
use super::backpressure::MayWait;
use super::publish::Distributed;
use crate::journal::{Journal, Moment};

/// Messages that leave behind a commit because their clients cannot wait for it, in bytes.
const BEHIND_BYTES_MAX: usize = 1 << 20;

/// Commits with QoS 0 messages that are not durable.
#[derive(Debug, Default)]
pub(crate) struct PendingQos0 {
    /// Who has committed, and when the last such commit is durable.
    list: Vec<(SessionKey, Moment)>,
    /// The commit in hand has delivered a QoS 0 message.
    delivered: bool,
    /// The message in hand leaves after this moment.
    pub(super) sending: Option<Moment>,
    /// Memory of what leaves behind the commits in the list.
    bytes: usize,
}

impl PendingQos0 {
    /// A QoS 0 message is delivered when a commit is durable.
    pub(crate) fn note_delivery(&mut self) {
        self.delivered = true;
    }

    /// The batch being built will not be submitted, since nothing is left of it: its commits wait for what
    /// was before it alone.
    pub(crate) fn bring_forward(&mut self, journal: &Journal) {
        self.list.iter_mut().for_each(|(_, at)| journal.bring_forward(at));
    }

    fn durable_at(&self, key: SessionKey) -> Option<Moment> {
        self.list.iter().find(|(other, _)| *other == key).map(|(_, at)| *at)
    }
}

impl Dispatcher {
    /// A commit of the client, if it is one's, has been carried out with the batch being built.
    pub(crate) fn note_commit(&mut self, client: Option<SessionKey>) {
        let delivered = std::mem::take(&mut self.qos0_order.delivered);
        if let Some(key) = client.filter(|_| delivered) {
            self.qos0_order.list.retain(|(other, _)| *other != key);
            self.qos0_order.list.push((key, self.journal.moment()));
        }
    }

    /// The message would overtake its client's last commit, and the client can wait.
    #[inline]
    pub(crate) fn must_wait_for_commit(&self, key: SessionKey, message: &Message, may_wait: MayWait) -> bool {
        !self.qos0_order.list.is_empty()
            && may_wait != MayWait::No
            && message.qos() == Qos::AtMostOnce
            && self.qos0_order.durable_at(key).is_some()
    }

    /// As [`distribute`](Self::distribute) for a message of the client `key`: nobody gets it before what the
    /// client has committed.
    #[inline(always)]
    pub(crate) fn distribute_in_order(
        &mut self,
        message: &Message,
        topic: &str,
        key: SessionKey,
        now: Now,
    ) -> Result<Distributed, PublishOutcome> {
        if self.qos0_order.list.is_empty() || message.qos() != Qos::AtMostOnce {
            return self.distribute(message, topic, Some(key), now);
        }
        self.qos0_order.sending = self.qos0_order.durable_at(key);
        if self.qos0_order.sending.is_some() {
            if self.qos0_order.bytes + message.memory() > BEHIND_BYTES_MAX {
                self.qos0_order.sending = None;
                return Err(PublishOutcome::QuotaExceeded);
            }
            self.qos0_order.bytes += message.memory();
        }
        let result = self.distribute(message, topic, Some(key), now);
        (self.qos0_order.sending, self.qos0_order.delivered) = (None, false);
        result
    }

    /// As [`deliver_unqueued`](Self::deliver_unqueued) for a message that has waited in a queue. It has
    /// `joined` that at this moment, perhaps in a commit that is not durable yet, and what comes behind it
    /// does not overtake it.
    pub(super) fn deliver_unqueued_after(
        &mut self,
        joined: Moment,
        key: SessionKey,
        message: &Message,
        options: DeliveryOptions,
    ) {
        let waits = self.sessions[key].held > 0 || !self.journal.is_durable(joined);
        if self.journal.whole().is_some() || !waits {
            return self.deliver_unqueued(key, message, options);
        }
        self.qos0_order.sending = Some(joined);
        self.deliver_unqueued(key, message, options);
        (self.qos0_order.sending, self.qos0_order.delivered) = (None, false);
    }

    /// Those whose commits are durable need not wait any longer.
    #[inline]
    pub(super) fn forget_durable_commits(&mut self) {
        if self.qos0_order.list.is_empty() {
            return;
        }
        let before = self.qos0_order.list.len();
        self.qos0_order.list.retain(|(_, at)| !self.journal.is_durable(*at));
        if self.qos0_order.list.len() < before {
            self.budget.make_room();
        }
        if self.qos0_order.list.is_empty() {
            self.qos0_order.bytes = 0;
        }
    }

    /// Discards the batch being built, of which nothing is left to write.
    pub(crate) fn discard_batch(&mut self) {
        self.qos0_order.bring_forward(&self.journal);
        self.journal.discard_batch();
    }
}
