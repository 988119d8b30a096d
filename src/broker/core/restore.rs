//! The core's share of a start. `recovery` has the order of the steps.

use tidegate_model::message::BadRecord;
use tidegate_model::storage::RowSpace;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{DeliveryId, Now, QueueId, QueueKey, Seq, SessionKey, SharedSort};

use super::Dispatcher;
use crate::state::journal::CommitPoint;
use crate::state::queue::QueueRef;
use crate::state::session::in_flight::{AwaitedAck, DeliverySlot, RedeliveryCopy};
use crate::state::session::owner_rows;
use crate::state::session::rows::BadRow;

/// Why a recovered state cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A row does not decode.
    #[error("{0}")]
    Row(#[from] BadRow),
    /// A retained message does not decode.
    #[error("retained message: {0}")]
    Retained(#[from] BadRecord),
    /// A row's key is not valid text.
    #[error("a key of {0:?} is not UTF-8")]
    Key(RowSpace),
    /// A session or a shared subscription without its queue.
    #[error("queue {0} is missing")]
    MissingQueue(u32),
}

impl Dispatcher {
    /// Restores a row of [`RowSpace::Broker`], if it is one of the core's. Others, and those that a newer release
    /// has written, are left alone. `session_of` finds a session by the ID of its queue.
    pub(crate) fn restore_row(
        &mut self,
        key: &[u8],
        value: &[u8],
        session_of: impl FnOnce(QueueId) -> Option<SessionKey>,
        now: Now,
    ) {
        self.reports.restore(key, value, &self.queues, &self.calendar, now);
        self.disk.restore_row(key, value, &self.queues, &mut self.journal);
        self.with_retained(now, |retained, cx| retained.restore_row(key, value, cx));
        self.groups.restore_auto_delete(key, &self.queues, &self.limits, &mut self.journal);
        self.restore_selector(key, value, session_of);
        if let Some(queue) = IndexedHeaders::queue_of(RowSpace::Broker, key) {
            self.groups.restore_indexed_headers(queue, value, &self.queues, &mut self.journal);
        }
        if let Some((client_id, user)) = owner_rows::read_password(key, value) {
            let session = self.sessions.of_client(client_id);
            if !session.is_some_and(|session| self.sessions[session].restore_method(&user)) {
                // Delete the row of a login by password: its session no longer exists, or belongs to another user.
                self.journal.delete_leftover(RowSpace::Broker, key.into());
            }
        }
    }

    /// Restores a delivery that belongs to a prepared transaction. `None`: its queue is gone.
    pub(crate) fn restore_delivery(
        &mut self,
        id: QueueId,
        seq: Seq,
        redelivery_copy: RedeliveryCopy,
    ) -> Option<DeliverySlot> {
        let key = *self.queues.by_id().get(&id)?;
        let queue = &mut self.queues[key];
        let slot = DeliverySlot {
            id: DeliveryId::MIN,
            stage: AwaitedAck::Ack,
            has_row: false,
            size: redelivery_copy.message.size(),
            published: redelivery_copy.message.published(),
            seq,
            queue: QueueRef { key, serial: queue.serial() },
            stored_at: CommitPoint::PAST,
            redelivery_copy: Some(Box::new(redelivery_copy)),
        };
        if slot.seq < queue.spilled_from() || slot.seq >= queue.tail() || queue.is_taken(slot.seq) {
            return None;
        }
        queue.take_out_of_turn(slot.seq);
        if let Some(redelivery_copy) = &slot.redelivery_copy {
            self.budget.add_unsettled(redelivery_copy.memory());
        }
        Some(slot)
    }

    /// Applies the configuration to what was restored. `rules_hash` is that of the previous run's topic rules.
    pub(crate) fn finish_restore(&mut self, rules_hash: Option<u64>, now: Now) {
        self.classes.compare_rules(rules_hash, &mut self.sessions, &self.queues, &mut self.journal);
        self.define_queues();
        self.delete_unused_queues();
        for (key, group) in self.groups.iter() {
            if self.view().is_dead_letter_queue(key) {
                self.disk.dead_letters.restore_uncounted(&self.queues[group.queue()]);
            }
        }

        let mut keys: Vec<QueueKey> = self.queues.by_id().values().copied().collect();
        keys.shared_sort();
        for key in keys {
            self.on_consumer_absent(key, now);
        }
    }
}
