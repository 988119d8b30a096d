//! Whether there is room for a transaction.
//!
//! A commit cannot be undone, so all is checked before its first message is published. A queue that has room for
//! each message alone takes them all, and so may exceed its limits by one transaction. The retained messages
//! may not exceed theirs, so they need room for all together. A `drop-tail` queue takes all or nothing.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::api::TransactOutcome;
use tidegate_model::{Message, Now, SessionKey};

use super::on_disk::StagedTransactions;
use super::{fan_out, session_of_delivery};
use crate::core::Dispatcher;
use crate::core::publish::backpressure::WaitPolicy;
use crate::core::publish::rejection::PublishRejection;
use crate::state::demand::{RetainedDemand, TableGrowth, TransactionDemand};
use crate::state::origin::{MessageOrigin, NotRetained, SkippingQueues};
use crate::state::queue::group::unused::QueuePins;
use crate::state::queue::overflow::MessageAmount;
use crate::state::queue::{Queue, QueueRef};
use crate::state::session::transaction::{PendingAction, Settlement, Transaction};

/// Why a transaction, or one more message of it, is not accepted now.
#[derive(Clone, Copy, Debug)]
pub(super) enum WaitOrRejection {
    /// The command is to be tried again when there may be room.
    Waits,
    Rejected(TransactOutcome),
}

/// A transaction that has passed its check.
#[derive(Debug, Default)]
pub(super) struct CheckedTransaction {
    /// What the whole transaction asks of its queues.
    pub(super) demand: TransactionDemand,
    pub(super) skipping: SkippingQueues,
    /// For a large transaction, the room among the retained messages that it still needs.
    pub(super) retained: Option<TableGrowth>,
}

impl CheckedTransaction {
    /// Records that publishing a part of the transaction has made the retained messages grow.
    pub(super) fn use_retained(&mut self, growth: TableGrowth) {
        self.retained = self.retained.map(|needed| needed - growth);
    }

    /// The bytes of memory that this takes.
    pub(super) fn memory(&self) -> u64 {
        self.demand.memory() + 2 * (self.skipping.len() * size_of::<(QueueRef, u32)>()) as u64
    }
}

impl WaitOrRejection {
    /// Decides whether the client waits after a `rejection`, and records which queues have no room.
    pub(super) fn after(
        rejection: &PublishRejection,
        dispatcher: &mut Dispatcher,
        may_wait: WaitPolicy,
        now: Now,
    ) -> Self {
        let waits = dispatcher.waits_for_room(rejection, may_wait);
        dispatcher.record_no_room(rejection, waits, now.mono);
        if waits { Self::Waits } else { Self::Rejected(TransactOutcome::Rejected(rejection.outcome())) }
    }
}

impl From<TransactOutcome> for WaitOrRejection {
    fn from(outcome: TransactOutcome) -> Self {
        Self::Rejected(outcome)
    }
}

/// Checks that the open transaction of the session `key` can be committed or prepared. Changes nothing, except that
/// it creates named queues. All its queues join `pins`, which must last until the messages are in them.
pub(super) fn check(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    transaction: &Transaction,
    on_disk: &StagedTransactions,
    pins: &mut QueuePins,
    may_wait: WaitPolicy,
    now: Now,
) -> Result<CheckedTransaction, WaitOrRejection> {
    if let Some(rejected) = transaction.rejected {
        return Err(rejected.into());
    }

    let is_gone = |action: &PendingAction| match action {
        PendingAction::Settle { of, .. } => session_of_delivery(dispatcher, key, *of).is_none(),
        PendingAction::Publish(_) => false,
    };
    if transaction.actions.iter().any(is_gone) {
        return Err(TransactOutcome::DeliveryUnknown.into());
    }

    let origin = dispatcher.origin_of(key);
    let demand = check_room(dispatcher, transaction, on_disk, origin, pins, now)
        .map_err(|rejection| WaitOrRejection::after(&rejection, dispatcher, may_wait, now))?;

    let settled = settled(dispatcher, key, transaction);
    let skipping = dispatcher.planner().skipping(
        &demand,
        |queue| settled.get(&queue).copied().unwrap_or_default(),
        origin,
    );
    let retained = transaction.staged.as_ref().and_then(|staged| staged.retained.peak());
    Ok(CheckedTransaction { demand, skipping, retained })
}

/// What the transaction of the session `key` takes out of each queue that limits it. A worker may put a job back in
/// place of one that it acknowledges.
fn settled(
    dispatcher: &Dispatcher,
    key: SessionKey,
    transaction: &Transaction,
) -> BTreeMap<QueueRef, MessageAmount> {
    let mut counted = BTreeSet::new();
    let mut by_queue = BTreeMap::<QueueRef, MessageAmount>::new();
    for action in &transaction.actions {
        if let PendingAction::Settle { of, delivery, queue, seq, how } = *action
            && how != (Settlement::Reject { requeue: true })
            && dispatcher.view().queues.current(queue).is_some_and(Queue::limits_transactions)
            && let Some(session_key) = session_of_delivery(dispatcher, key, of)
            && let Some(slot) = dispatcher.view().sessions[session_key].in_flight().get(delivery)
            && (slot.queue, slot.seq) == (queue, seq)
            && counted.insert((queue, seq))
        {
            let sum = by_queue.entry(queue).or_default();
            *sum = *sum + MessageAmount::of_one(slot.size);
        }
    }
    by_queue
}

fn check_room(
    dispatcher: &mut Dispatcher,
    transaction: &Transaction,
    on_disk: &StagedTransactions,
    origin: MessageOrigin<'_>,
    pins: &mut QueuePins,
    now: Now,
) -> Result<TransactionDemand, PublishRejection> {
    fan_out::check(dispatcher, transaction.messages())?;
    let mut demand = check_each(dispatcher, transaction.messages(), origin, pins)?;
    if let Some(staged) = &transaction.staged {
        // Check one sample for each staged topic too, for new subscribers and for the disks of queues without limits.
        check_each(dispatcher, staged.topics.iter(), origin, pins)?;
        staged.pin_queues(dispatcher.view().groups, pins);
        demand.add_all(&staged.demand);
        if !dispatcher.view().retained.has_room_for(&staged.retained) {
            return Err(PublishRejection::Retained(NotRetained::Limit));
        }
    } else {
        check_retained(dispatcher, transaction, origin, u64::MAX, now)?;
    }

    dispatcher.planner().check_demand(&demand, |queue| on_disk.pending(queue), origin)?;
    Ok(demand)
}

/// Checks that the transaction's messages in memory can all be retained. The result takes at most `memory_max` bytes.
pub(super) fn check_retained(
    dispatcher: &mut Dispatcher,
    transaction: &Transaction,
    origin: MessageOrigin<'_>,
    memory_max: u64,
    now: Now,
) -> Result<RetainedDemand, PublishRejection> {
    let mut demand = RetainedDemand::default();
    demand.allow_memory(memory_max);
    for message in transaction.messages() {
        dispatcher.check_retained(message, origin, &mut demand, now)?;
    }
    Ok(demand)
}

/// Checks that each message alone has room in its queues. An error names all queues that reject any of them. Each
/// named queue joins `pins`, or the next one could take its place.
pub(super) fn check_each<'a>(
    dispatcher: &mut Dispatcher,
    messages: impl Iterator<Item = &'a Message>,
    origin: MessageOrigin<'_>,
    pins: &mut QueuePins,
) -> Result<TransactionDemand, PublishRejection> {
    let mut demand = TransactionDemand::default();
    let mut full = BTreeMap::new();
    for message in messages {
        match dispatcher.check_room(message, origin, &mut demand) {
            Ok(()) => dispatcher.view().groups.pin(message.topic(), pins),
            Err(PublishRejection::Queues(queues)) => {
                full.extend(queues.into_iter().map(|queue| (queue.key, queue)))
            }
            Err(rejection) => return Err(rejection),
        }
    }
    PublishRejection::unless_empty(full.into_values().collect())?;
    Ok(demand)
}
