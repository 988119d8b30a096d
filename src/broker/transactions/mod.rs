//! Transactions: publishes and settlements of one client that become durable together or not at all.
//!
//! An open transaction is a list in memory, and, once that is full, a part in the store (see
//! [`spill`](self::on_disk)). To commit it the broker first plans every message, so that a refusal changes
//! nothing, and then carries everything out within one turn: all its operations are in one batch, whatever
//! the number of queues, and nothing that it causes leaves before that batch is durable. A transaction that
//! is not committed when its connection ends, for whatever reason, never happened. Bounds:
//! `transactions_per_session_max`, `transaction_actions_max`, and for what is in memory
//! `transaction_bytes_max` for one, `transactions_bytes_max` for all, of which messages take
//! [`MESSAGES_SHARE`] quarters at most, so that acknowledgements always find room.

pub(crate) mod on_disk;
pub(crate) mod prepared;
pub(crate) mod qos0_order;

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{
    ClientCommand, ClientEvent, ConnId, DeliveryId, PublishOutcome, ReplyTag, TransactOutcome,
    TransactionAction, TransactionId,
};
use tidegate_model::message::Message;
use tidegate_model::storage::Seq;
use tidegate_model::time::Now;
use tidegate_model::topic;

use crate::Broker;
use crate::journal::Moment;
use crate::queue::QueueRef;
use crate::session::inflight::Stage;
use crate::session::transaction::{ACTION_OVERHEAD_BYTES, Action, Settlement, Transaction};

/// Quarters of `transactions_bytes_max` that messages may take.
const MESSAGES_SHARE: u64 = 3;

impl Broker {
    pub(crate) fn begin(&mut self, key: SessionKey, tag: ReplyTag, id: TransactionId) {
        let max = usize::from(self.limits.transactions_per_session_max);
        let own = self.sessions[key].transactions.get_or_insert_default();
        let outcome = if own.contains_key(&id) {
            TransactOutcome::AlreadyOpen
        } else if own.len() >= max {
            TransactOutcome::LimitExceeded
        } else {
            own.insert(id, Transaction::default());
            TransactOutcome::Done
        };
        self.answer_transacted(key, Moment::PAST, tag, outcome);
    }

    /// Answers a command about a transaction; see [`answer`](Self::answer).
    pub(crate) fn answer_transacted(
        &mut self,
        key: SessionKey,
        after: Moment,
        tag: ReplyTag,
        outcome: TransactOutcome,
    ) {
        let event = ClientEvent::Transacted { tag, outcome };
        if outcome != TransactOutcome::Done {
            self.note_refusal(&event);
        }
        self.answer(key, after, event);
    }

    pub(crate) fn act(
        &mut self,
        key: SessionKey,
        tag: ReplyTag,
        id: TransactionId,
        action: TransactionAction,
    ) {
        let outcome = match self.add_action(key, id, action) {
            Ok(()) => TransactOutcome::Done,
            Err(refused) => {
                let own = self.sessions[key].transactions.as_mut();
                if let Some(transaction) = own.and_then(|own| own.get_mut(&id)) {
                    transaction.refused.get_or_insert(refused);
                }
                refused
            }
        };
        self.answer_transacted(key, Moment::PAST, tag, outcome);
    }

    fn add_action(
        &mut self,
        key: SessionKey,
        id: TransactionId,
        action: TransactionAction,
    ) -> Result<(), TransactOutcome> {
        let action = self.checked_action(key, action)?;
        let size = match &action {
            Action::Publish(message) => message.memory() as u64 + ACTION_OVERHEAD_BYTES,
            Action::Settle { .. } => ACTION_OVERHEAD_BYTES,
        };
        let transaction = self.open_transaction(key, id).ok_or(TransactOutcome::Unknown)?;
        let (own, spilled) = (transaction.bytes, transaction.spill.as_ref().map(|spill| spill.messages));
        let actions = transaction.actions.len() + spilled.unwrap_or(0);
        if actions >= self.limits.transaction_actions_max as usize {
            return Err(TransactOutcome::LimitExceeded);
        }
        let (own_max, all_max) = (self.limits.transaction_bytes_max, self.limits.transactions_bytes_max);
        let all = self.transaction_bytes + size;
        let action = match action {
            Action::Publish(message)
                if spilled.is_some() || own + size > own_max || all > all_max / 4 * MESSAGES_SHARE =>
            {
                return self.spill_of(key, id, message);
            }
            // Their number bounds their part of one transaction, whatever its messages take.
            Action::Settle { .. } if all > all_max => return Err(TransactOutcome::LimitExceeded),
            action => action,
        };
        let transaction = self.open_transaction(key, id).ok_or(TransactOutcome::Unknown)?;
        transaction.actions.push(action);
        transaction.bytes += size;
        self.transaction_bytes += size;
        Ok(())
    }

    /// What is to be done, if it may be done.
    fn checked_action(&self, key: SessionKey, action: TransactionAction) -> Result<Action, TransactOutcome> {
        Ok(match action {
            TransactionAction::Publish(message) => {
                let internal = self.sessions[key].internal;
                if !self.topic_is_valid(message.topic(), internal) {
                    return Err(TransactOutcome::Refused(PublishOutcome::TopicInvalid));
                }
                if !self.may_publish_to(key, message.topic()) {
                    return Err(TransactOutcome::Refused(PublishOutcome::NotAuthorized));
                }
                Action::Publish(message)
            }
            TransactionAction::Settle(delivery) => {
                self.settlement(key, None, delivery, Settlement::Accept)?
            }
            TransactionAction::Reject { delivery, requeue } => {
                self.settlement(key, None, delivery, Settlement::Reject { requeue })?
            }
            TransactionAction::Elsewhere { conn, delivery, rejected } => {
                let how = rejected.map_or(Settlement::Accept, |requeue| Settlement::Reject { requeue });
                self.settlement(key, Some(conn), delivery, how)?
            }
        })
    }

    fn open_transaction(&mut self, key: SessionKey, id: TransactionId) -> Option<&mut Transaction> {
        self.sessions[key].transactions.as_mut()?.get_mut(&id)
    }

    fn spill_of(
        &mut self,
        key: SessionKey,
        id: TransactionId,
        message: Message,
    ) -> Result<(), TransactOutcome> {
        let mut spill = self.open_transaction(key, id).and_then(|transaction| transaction.spill.take());
        let spilled = self.spill(&mut spill, message);
        let memory = *spilled.as_ref().unwrap_or(&0);
        let transaction = self.open_transaction(key, id).ok_or(TransactOutcome::Unknown)?;
        transaction.spill = spill;
        transaction.bytes += memory;
        self.transaction_bytes += memory;
        spilled.map(|_| ())
    }

    fn settlement(
        &self,
        key: SessionKey,
        of: Option<ConnId>,
        delivery: DeliveryId,
        how: Settlement,
    ) -> Result<Action, TransactOutcome> {
        let holder = self.holder(key, of).ok_or(TransactOutcome::DeliveryUnknown)?;
        let session = &self.sessions[holder];
        let slot = session.inflight.get(delivery).filter(|slot| slot.stage == Stage::AwaitAck);
        let slot = slot.ok_or(TransactOutcome::DeliveryUnknown)?;
        Ok(Action::Settle { of, delivery, queue: slot.queue, seq: slot.seq, how })
    }

    /// The session whose delivery is to be settled; `None`: its connection is gone, and the delivery waits
    /// again.
    fn holder(&self, own: SessionKey, of: Option<ConnId>) -> Option<SessionKey> {
        of.map_or(Some(own), |conn| self.conns.get(&conn).copied())
    }

    /// Takes an open transaction out of its session.
    pub(crate) fn take_transaction(&mut self, key: SessionKey, id: TransactionId) -> Option<Transaction> {
        let transaction = self.sessions[key].transactions.as_mut()?.remove(&id)?;
        self.transaction_bytes -= transaction.bytes;
        Some(transaction)
    }

    fn put_transaction_back(&mut self, key: SessionKey, id: TransactionId, transaction: Transaction) {
        self.transaction_bytes += transaction.bytes;
        self.sessions[key].transactions.get_or_insert_default().insert(id, transaction);
    }

    fn transaction_waits(&mut self, transaction: &Transaction) -> bool {
        let spilled = transaction.spill.iter().flat_map(|spill| &spill.topics);
        let messages = transaction.actions.iter().filter_map(|action| match action {
            Action::Publish(message) => Some(message),
            Action::Settle { .. } => None,
        });
        messages.chain(spilled).any(|message| self.waits_for_room(message))
    }

    /// The connection is gone: what was not committed never happened.
    pub(crate) fn abort_all(&mut self, key: SessionKey) {
        if let Some(own) = self.sessions[key].transactions.take() {
            self.stats.transactions_aborted += own.len() as u64;
            for transaction in own.into_values() {
                self.transaction_bytes -= transaction.bytes;
                self.drop_spill(transaction.spill);
            }
        }
    }

    pub(crate) fn abort(&mut self, key: SessionKey, tag: ReplyTag, id: TransactionId) {
        let transaction = self.take_transaction(key, id);
        let known = transaction.is_some();
        self.drop_spill(transaction.and_then(|transaction| transaction.spill));
        self.stats.transactions_aborted += u64::from(known);
        let outcome = if known { TransactOutcome::Done } else { TransactOutcome::Unknown };
        self.answer_transacted(key, Moment::PAST, tag, outcome);
    }

    pub(crate) fn commit(&mut self, key: SessionKey, tag: ReplyTag, id: TransactionId, now: Now) {
        if self.follows_a_move(key) {
            self.given_back = Some(Box::new(ClientCommand::Commit { tag, transaction: id }));
            return;
        }
        let Some(transaction) = self.take_transaction(key, id) else {
            return self.answer_transacted(key, Moment::PAST, tag, TransactOutcome::Unknown);
        };
        let planned =
            transaction.refused.map_or(Ok(()), Err).and_then(|()| self.plan_transaction(key, &transaction));
        if let Err(refused) = planned {
            let no_room = TransactOutcome::Refused(PublishOutcome::QuotaExceeded);
            let may_wait = transaction.refused.is_none() && refused == no_room;
            if may_wait && self.transaction_waits(&transaction) {
                self.put_transaction_back(key, id, transaction);
                self.given_back = Some(Box::new(ClientCommand::Commit { tag, transaction: id }));
                return;
            }
            self.stats.transactions_aborted += 1;
            self.drop_spill(transaction.spill);
            return self.answer_transacted(key, Moment::PAST, tag, refused);
        }
        let (settles, before) = (self.settles_stored(&transaction.actions), self.journal.memory());
        self.apply_all(Some(key), transaction.actions, now);
        self.stats.transactions_committed += 1;
        if let Some(spill) = transaction.spill {
            return self.commit_spill(key, tag, &spill);
        }
        let is_written = settles || self.journal.memory() > before;
        let after = if is_written { self.journal.moment() } else { Moment::PAST };
        self.answer_transacted(key, after, tag, TransactOutcome::Done);
    }

    /// A message is settled that the store has. That may prolong an operation which is in the batch already,
    /// and takes no more memory then.
    fn settles_stored(&self, actions: &[Action]) -> bool {
        actions.iter().any(|action| {
            let Action::Settle { queue: of, .. } = action else { return false };
            let queue = self.queues.get(of.key).filter(|queue| queue.serial() == of.serial);
            queue.is_some_and(|queue| !queue.is_volatile())
        })
    }

    /// Whether everything may happen, changing nothing but that queues are made.
    pub(crate) fn plan_transaction(
        &mut self,
        key: SessionKey,
        transaction: &Transaction,
    ) -> Result<(), TransactOutcome> {
        let is_gone = |action: &Action| match action {
            Action::Settle { of, .. } => self.holder(key, *of).is_none(),
            Action::Publish(_) => false,
        };
        if transaction.actions.iter().any(is_gone) {
            return Err(TransactOutcome::DeliveryUnknown);
        }
        self.plan_all(&transaction.actions, Some(key)).map_err(TransactOutcome::Refused)?;
        if let Some(spill) = &transaction.spill {
            let samples: Vec<Action> = spill.topics.iter().cloned().map(Action::Publish).collect();
            self.plan_all(&samples, Some(key)).map_err(TransactOutcome::Refused)?;
        }
        Ok(())
    }

    /// Whether every message may be published, changing nothing but that queues are made.
    pub(crate) fn plan_all(
        &mut self,
        actions: &[Action],
        publisher: Option<SessionKey>,
    ) -> Result<(), PublishOutcome> {
        for action in actions {
            let Action::Publish(message) = action else { continue };
            if topic::is_queue(message.topic()) {
                self.named_queue(message.topic())?;
            }
            let (routes, decides) = self.router.route_and_rule(message.topic());
            let treatment = self.treatment(decides);
            if treatment.in_memory {
                self.make_memory_queues(&routes);
            }
            let mut plan = std::mem::take(&mut self.plan);
            let result = self.plan_routes(&routes, treatment, message, publisher, &mut plan);
            plan.clear();
            self.plan = plan;
            result?;
            if publisher.is_some() && !self.can_retain(message, treatment) {
                return Err(PublishOutcome::QuotaExceeded);
            }
        }
        Ok(())
    }

    /// Carries out what was planned. Nothing is refused any more: a queue may exceed its bounds by one
    /// transaction.
    pub(crate) fn apply_all(&mut self, key: Option<SessionKey>, actions: Vec<Action>, now: Now) {
        self.as_one(|broker| {
            for action in actions {
                match action {
                    Action::Publish(message) => broker.publish_committed(&message, key, now),
                    Action::Settle { of, delivery, queue, seq, how } => {
                        if let Some(key) = key.and_then(|key| broker.holder(key, of)) {
                            broker.settle_committed(key, delivery, queue, seq, how, now);
                        }
                    }
                }
            }
        });
        self.follow_commit(key);
    }

    pub(crate) fn publish_committed(&mut self, message: &Message, key: Option<SessionKey>, now: Now) {
        self.stats.published[message.qos() as usize] += 1;
        self.stats.published_bytes += u64::from(message.size());
        let result = self.distribute(message, message.topic(), key, now);
        self.stats.refused_quota += u64::from(result.is_err());
    }

    fn settle_committed(
        &mut self,
        key: SessionKey,
        id: DeliveryId,
        queue: QueueRef,
        seq: Seq,
        how: Settlement,
        now: Now,
    ) {
        let slot = self.sessions[key].inflight.get(id);
        if !slot.is_some_and(|slot| slot.queue == queue && slot.seq == seq && slot.stage == Stage::AwaitAck) {
            self.stats.acknowledgements_ignored += 1;
            return;
        }
        match how {
            Settlement::Accept => self.settle(key, id, true, now),
            Settlement::Reject { requeue } => self.reject(key, id, requeue, now),
        }
    }
}
