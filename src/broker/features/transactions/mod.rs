//! Transactions: publishes and settlements of one client that become durable together or not at all.
//!
//! An open transaction is a list in memory, and, once that is full, a part in the store (see
//! [`on_disk`]). To commit it the broker first plans every message, so that a rejection changes
//! nothing, and then carries everything out within one turn: all its operations are in one batch, whatever
//! the number of queues, and nothing that it causes leaves before that batch is durable. A transaction that
//! is not committed when its connection ends, for whatever reason, never happened. Bounds:
//! `transactions_per_session_max`, `transaction_actions_max`, and for what is in memory
//! `transaction_bytes_max` for one, `transactions_bytes_max` for all, of which messages take
//! [`MESSAGES_SHARE`] quarters at most, so that acknowledgements always find room.

mod api;
mod fan_out;
mod on_disk;
pub(crate) mod owners;
pub(crate) mod prepared;
mod room;
mod skipping;

use tidegate_model::api::{TransactOutcome, TransactionAction, TransactionId};
use tidegate_model::{
    ClientCommand, ClientEvent, ConnId, DeliveryId, Message, Now, Outflow, PublishOutcome, ReplyTag, Seq,
    SessionKey,
};

use crate::core::Dispatcher;
use crate::core::publish::backpressure::{CommandOutcome, WaitPolicy};
use crate::state::journal::CommitPoint;
use crate::state::origin::{CommitKind, MessageOrigin, SkippingQueues};
use crate::state::queue::QueueRef;
use crate::state::queue::group::unused::QueuePins;
use crate::state::session::in_flight::AwaitedAck;
use crate::state::session::transaction::{ACTION_OVERHEAD_BYTES, PendingAction, Settlement, Transaction};
use on_disk::StagedTransactions;
use owners::TransactionOwners;
use prepared::PreparedTable;
use room::WaitOrRejection;

/// Quarters of `transactions_bytes_max` that messages may take.
const MESSAGES_SHARE: u64 = 3;

/// All transactions: open, prepared, and committed ones whose messages are still applied to their queues. The
/// actions of an open one are in its session.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// The memory of the open and the prepared transactions.
    memory_bytes: u64,
    on_disk: StagedTransactions,
    prepared: PreparedTable,
    owners: TransactionOwners,
    /// When the newest decision is durable.
    decided_at: CommitPoint,
}

/// A client's request to add `action` to its open transaction `id`.
#[derive(Debug)]
pub(crate) struct ActionRequest {
    pub(crate) tag: ReplyTag,
    pub(crate) id: TransactionId,
    pub(crate) action: TransactionAction,
}

impl Transactions {
    /// Whether a committed transaction has messages that are not in their queues yet.
    #[inline]
    pub(crate) fn is_applying(&self) -> bool {
        !self.on_disk.is_idle()
    }

    /// Memory of the open and the prepared transactions.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// The size of the messages that transactions have in the store.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.on_disk.bytes()
    }

    pub(crate) fn prepared_count(&self) -> usize {
        self.prepared.open.len()
    }

    pub(crate) fn act(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        request: ActionRequest,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        let ActionRequest { tag, id, action } = request;
        let outcome = match self.add_action(dispatcher, key, id, action.clone(), may_wait, now) {
            Ok(()) => TransactOutcome::Done,
            Err(WaitOrRejection::Waits) => {
                return CommandOutcome::retry(ClientCommand::Act { tag, transaction: id, action });
            }
            Err(WaitOrRejection::Rejected(rejected)) => {
                if let Some(transaction) = dispatcher.transaction_mut(key, id) {
                    transaction.rejected.get_or_insert(rejected);
                }
                rejected
            }
        };
        ack_transacted(dispatcher, key, CommitPoint::PAST, tag, outcome)
    }

    fn add_action(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: TransactionId,
        action: TransactionAction,
        may_wait: WaitPolicy,
        now: Now,
    ) -> Result<(), WaitOrRejection> {
        let action = checked_action(dispatcher, key, action)?;
        let size = match &action {
            PendingAction::Publish(message) => {
                message.memory() as u64 + fan_out::bytes(dispatcher, message).max(ACTION_OVERHEAD_BYTES)
            }
            PendingAction::Settle { .. } => ACTION_OVERHEAD_BYTES,
        };
        let transaction = dispatcher.transaction_mut(key, id).ok_or(TransactOutcome::Unknown)?;
        let own = transaction.bytes;
        let staged = transaction.staged.as_ref().map(|staged| staged.messages);
        let actions = transaction.actions.len() + staged.unwrap_or(0);
        if actions >= dispatcher.limits.transaction_actions_max as usize {
            return Err(dispatcher.reject_transaction(key, "limits.transaction_actions_max").into());
        }
        let own_max = dispatcher.limits.transaction_bytes_max;
        let all_max = dispatcher.limits.transactions_bytes_max;
        let all = self.memory_bytes + size;
        let exceeds_memory = own + size > own_max || all > all_max / 4 * MESSAGES_SHARE;
        // Check a settlement only against the memory of all transactions: within one, just their number is limited.
        if matches!(action, PendingAction::Settle { .. }) && all > all_max {
            return Err(dispatcher.reject_transaction(key, "limits.transactions_memory_max").into());
        }

        let mut transaction = self.take_transaction(dispatcher, key, id).ok_or(TransactOutcome::Unknown)?;
        let added = match action {
            // Stage the message on disk if memory is short, or if an earlier one is staged, which keeps their order.
            PendingAction::Publish(message) if staged.is_some() || exceeds_memory => {
                self.stage(dispatcher, key, &mut transaction, message, may_wait, now)
            }
            action => {
                if let PendingAction::Publish(message) = &action {
                    debug_assert!(
                        transaction.staged.is_none(),
                        "I3: no message in memory overtakes a staged one"
                    );
                    dispatcher.view().groups.pin(message.topic(), &mut transaction.pins);
                }
                transaction.actions.push(action);
                transaction.bytes += size;
                Ok(())
            }
        };
        self.put_transaction_back(dispatcher, key, id, transaction);
        added
    }

    /// Takes an open transaction out of its session.
    fn take_transaction(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: TransactionId,
    ) -> Option<Transaction> {
        let transaction = dispatcher.close_transaction(key, id)?;
        self.memory_bytes -= transaction.bytes;
        Some(transaction)
    }

    fn put_transaction_back(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: TransactionId,
        transaction: Transaction,
    ) {
        self.memory_bytes += transaction.bytes;
        dispatcher.open_transaction(key, id, transaction);
    }

    /// Aborts the open transactions of a connection that has ended.
    pub(crate) fn abort_all(&mut self, dispatcher: &mut Dispatcher, key: SessionKey) {
        if let Some(own) = dispatcher.close_transactions(key) {
            dispatcher.stats.transactions_aborted += own.len() as u64;
            for transaction in own.into_values() {
                self.memory_bytes -= transaction.bytes;
                self.drop_staged(&mut dispatcher.journal, transaction.staged);
            }
        }
    }

    pub(crate) fn abort(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        tag: ReplyTag,
        id: TransactionId,
    ) -> CommandOutcome {
        let transaction = self.take_transaction(dispatcher, key, id);
        let known = transaction.is_some();
        self.drop_staged(&mut dispatcher.journal, transaction.and_then(|transaction| transaction.staged));
        if known {
            dispatcher.stats.transactions_aborted += 1;
        }
        let outcome = if known { TransactOutcome::Done } else { TransactOutcome::Unknown };
        ack_transacted(dispatcher, key, CommitPoint::PAST, tag, outcome)
    }

    pub(crate) fn commit(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        tag: ReplyTag,
        id: TransactionId,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        if self.must_wait_for_applying(dispatcher, key, may_wait) {
            return CommandOutcome::retry(ClientCommand::Commit { tag, transaction: id });
        }
        let Some(transaction) = self.take_transaction(dispatcher, key, id) else {
            return ack_transacted(dispatcher, key, CommitPoint::PAST, tag, TransactOutcome::Unknown);
        };
        let mut pins = QueuePins::default();
        let mut checked =
            match room::check(dispatcher, key, &transaction, &self.on_disk, &mut pins, may_wait, now) {
                Ok(checked) => checked,
                Err(WaitOrRejection::Waits) => {
                    self.put_transaction_back(dispatcher, key, id, transaction);
                    return CommandOutcome::retry(ClientCommand::Commit { tag, transaction: id });
                }
                Err(WaitOrRejection::Rejected(outcome)) => {
                    dispatcher.stats.transactions_aborted += 1;
                    self.drop_staged(&mut dispatcher.journal, transaction.staged);
                    return ack_transacted(dispatcher, key, CommitPoint::PAST, tag, outcome);
                }
            };

        let settles = settles_stored(dispatcher, &transaction.actions);
        let before = dispatcher.journal.next_op_index();
        let level = checked.retained.map(|_| dispatcher.view().retained.level());
        apply_all(dispatcher, key, transaction.actions, &checked.skipping, now);
        if let Some(level) = level {
            checked.use_retained(dispatcher.view().retained.level() - level);
        }
        dispatcher.stats.transactions_committed += 1;
        if let Some(staged) = transaction.staged {
            self.commit_staged(dispatcher, key, tag, &staged, Some(checked));
            return CommandOutcome::Done;
        }
        let is_written = settles || dispatcher.journal.next_op_index() > before;
        let after = if is_written { dispatcher.journal.commit_point() } else { CommitPoint::PAST };
        ack_transacted(dispatcher, key, after, tag, TransactOutcome::Done)
    }

    /// Compares the counted memory with a full scan.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check(&self, dispatcher: &Dispatcher) {
        let open = dispatcher.view().sessions.iter().filter_map(|(_, session)| session.transactions());
        let open_bytes: u64 = open.flat_map(|own| own.values()).map(|transaction| transaction.bytes).sum();
        let prepared: u64 = self.prepared.open.values().map(|prepared| prepared.bytes).sum();
        assert_eq!(
            open_bytes + prepared + self.on_disk.memory(),
            self.memory_bytes,
            "I4: memory of transactions"
        );
    }

    /// The number of timers that prepared transactions have set.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn prepared_timers(&self) -> usize {
        self.prepared.open.values().filter(|prepared| prepared.deadline.is_some()).count()
    }
}

pub(crate) fn begin(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    tag: ReplyTag,
    id: TransactionId,
) -> CommandOutcome {
    let max = usize::from(dispatcher.limits.transactions_per_session_max);
    let own = dispatcher.view().sessions[key].transactions();
    let outcome = if own.is_some_and(|own| own.contains_key(&id)) {
        TransactOutcome::AlreadyOpen
    } else if own.map_or(0, |own| own.len()) >= max {
        dispatcher.reject_transaction(key, "limits.transactions_per_client_max")
    } else {
        dispatcher.open_transaction(key, id, Transaction::default());
        TransactOutcome::Done
    };
    ack_transacted(dispatcher, key, CommitPoint::PAST, tag, outcome)
}

/// Acknowledges a command about a transaction; see [`send_ack`](Dispatcher::send_ack).
fn ack_transacted(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    after: CommitPoint,
    tag: ReplyTag,
    outcome: TransactOutcome,
) -> CommandOutcome {
    let event = ClientEvent::Transacted { tag, outcome };
    let handled = CommandOutcome::acknowledged(&event, outcome != TransactOutcome::Done);
    dispatcher.send_ack(key, after, event);
    handled
}

/// Validates a client's action, and checks it against the ACL and the payload limit.
fn checked_action(
    dispatcher: &Dispatcher,
    key: SessionKey,
    action: TransactionAction,
) -> Result<PendingAction, TransactOutcome> {
    Ok(match action {
        TransactionAction::Publish(message) => {
            let may_be_reserved = dispatcher.view().sessions[key].kind().may_publish_reserved();
            if !dispatcher.view().topic_is_valid(message.topic(), may_be_reserved)
                || dispatcher.view().access.rejects_response_topic(message.properties())
            {
                return Err(TransactOutcome::Rejected(PublishOutcome::TopicInvalid));
            }
            if !dispatcher.view().sessions[key].may_publish_to(message.topic()) {
                return Err(TransactOutcome::Rejected(PublishOutcome::NotAuthorized));
            }
            if dispatcher.limits.rejects_payload(message.payload()) {
                return Err(TransactOutcome::Rejected(PublishOutcome::TooLarge));
            }
            PendingAction::Publish(message)
        }
        TransactionAction::Settle(delivery) => {
            settlement(dispatcher, key, None, delivery, Settlement::Accept)?
        }
        TransactionAction::Reject { delivery, requeue } => {
            settlement(dispatcher, key, None, delivery, Settlement::Reject { requeue })?
        }
        TransactionAction::Elsewhere { conn, delivery, rejected } => {
            let how = rejected.map_or(Settlement::Accept, |requeue| Settlement::Reject { requeue });
            settlement(dispatcher, key, Some(conn), delivery, how)?
        }
    })
}

fn settlement(
    dispatcher: &Dispatcher,
    key: SessionKey,
    of: Option<ConnId>,
    delivery: DeliveryId,
    how: Settlement,
) -> Result<PendingAction, TransactOutcome> {
    let session_key = session_of_delivery(dispatcher, key, of).ok_or(TransactOutcome::DeliveryUnknown)?;
    let session = &dispatcher.view().sessions[session_key];
    let slot = session.in_flight().get(delivery).filter(|slot| slot.stage == AwaitedAck::Ack);
    let slot = slot.ok_or(TransactOutcome::DeliveryUnknown)?;
    Ok(PendingAction::Settle { of, delivery, queue: slot.queue, seq: slot.seq, how })
}

/// The session whose delivery is to be settled; `None`: its connection is gone, and the delivery waits
/// again.
fn session_of_delivery(dispatcher: &Dispatcher, own: SessionKey, of: Option<ConnId>) -> Option<SessionKey> {
    of.map_or(Some(own), |conn| dispatcher.view().sessions.of_conn(conn))
}

/// Whether the actions settle a stored message. The size of the batch does not show that, because a
/// settlement may only extend an operation that is in the batch already.
fn settles_stored(dispatcher: &Dispatcher, actions: &[PendingAction]) -> bool {
    actions.iter().any(|action| {
        let PendingAction::Settle { queue: of, .. } = action else { return false };
        let queue = dispatcher.view().queues.current(*of);
        queue.is_some_and(|queue| !queue.is_volatile())
    })
}

/// Carries out what was planned. Nothing is rejected any more: a queue may exceed its bounds by one
/// transaction.
fn apply_all(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    actions: Vec<PendingAction>,
    skipping: &SkippingQueues,
    now: Now,
) {
    let commit = CommitKind::Transaction { client: Some(key), skipping };
    let origin = MessageOrigin::Committed { commit, since: dispatcher.journal.commit_point() };
    dispatcher.atomically(|dispatcher| {
        for action in actions {
            match action {
                PendingAction::Publish(message) => publish_committed(dispatcher, &message, origin, now),
                PendingAction::Settle { of, delivery, queue, seq, how } => {
                    if let Some(key) = session_of_delivery(dispatcher, key, of) {
                        settle_committed(dispatcher, key, delivery, queue, seq, how, now);
                    }
                }
            }
        }
    });
    dispatcher.on_transaction_commit(Some(key));
}

fn publish_committed(dispatcher: &mut Dispatcher, message: &Message, origin: MessageOrigin<'_>, now: Now) {
    debug_assert!(
        dispatcher.journal.atomic_step().is_some(),
        "I1: a transaction's message leaves after its commit"
    );
    dispatcher.count_published(message, None);
    let result = dispatcher.distribute(message, message.topic(), origin, now);
    if result.is_err() {
        dispatcher.stats.rejected_quota += 1;
    }
}

fn settle_committed(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    id: DeliveryId,
    queue: QueueRef,
    seq: Seq,
    how: Settlement,
    now: Now,
) {
    debug_assert!(
        dispatcher.journal.atomic_step().is_some(),
        "I6: a settlement is stored with its transaction"
    );
    let slot = dispatcher.view().sessions[key].in_flight().get(id);
    if !slot.is_some_and(|slot| slot.queue == queue && slot.seq == seq && slot.stage == AwaitedAck::Ack) {
        dispatcher.stats.acknowledgements_ignored += 1;
        return;
    }
    match how {
        Settlement::Accept => dispatcher.settle(key, id, Outflow::Acknowledged, now),
        Settlement::Reject { requeue } => dispatcher.reject(key, id, requeue, now),
    };
}
