//! The steps that transactions need. The open ones lie in their session, since a spill renumbers their deliveries.

use tidegate_model::api::TransactionId;
use tidegate_model::{DeliveryId, Outflow, QueueId, SessionKey};

use super::Dispatcher;
use crate::state::session::in_flight::DeliverySlot;
use crate::state::session::transaction::{OpenTransactions, Transaction};

impl Dispatcher {
    pub(crate) fn open_transaction(&mut self, key: SessionKey, id: TransactionId, transaction: Transaction) {
        self.sessions[key].transactions.get_or_insert_default().insert(id, transaction);
    }

    #[inline]
    pub(crate) fn transaction_mut(&mut self, key: SessionKey, id: TransactionId) -> Option<&mut Transaction> {
        self.sessions[key].transactions.as_mut()?.get_mut(&id)
    }

    /// Removes a transaction, for the caller to commit, prepare or abort.
    pub(crate) fn close_transaction(&mut self, key: SessionKey, id: TransactionId) -> Option<Transaction> {
        self.sessions[key].transactions.as_mut()?.remove(&id)
    }

    /// Removes all transactions, for the caller to abort.
    pub(crate) fn close_transactions(&mut self, key: SessionKey) -> Option<OpenTransactions> {
        self.sessions[key].transactions.take().map(|open| *open)
    }

    /// Takes a delivery from its consumer for a prepared transaction. Nobody gets the message until the decision.
    pub(crate) fn hold_for_decision(
        &mut self,
        key: SessionKey,
        id: DeliveryId,
        outflow: Outflow,
    ) -> Option<DeliverySlot> {
        let slot = self.sessions[key].withdraw_delivery(id)?;
        self.finish_at_consumer(key, &slot, outflow);
        self.queues[slot.queue.key].keep_out_of_turn(slot.seq);
        Some(slot)
    }

    /// Creates a queue that only the store has, for messages that are not published yet.
    pub(crate) fn create_staging_queue(&mut self) -> QueueId {
        let queue = self.queues.new_id();
        self.journal.create_queue(queue);
        queue
    }
}
