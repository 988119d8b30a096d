//! Whether there is room for a transaction.
//!
//! A commit cannot be undone, so all is checked before its first message is published. A queue that has room for
//! each message alone takes them all, and so may exceed its limits by one transaction. The retained messages
//! may not exceed theirs, so they need room for all together. A `drop-tail` queue takes all or nothing.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::api::TransactOutcome;
use tidegate_model::{Message, Now, SessionKey};

use super::on_disk::OnDisk;
use super::{fan_out, holder};
use crate::demand::{Demand, Growth, RetainedDemand};
use crate::dispatch::Dispatcher;
use crate::dispatch::publish::backpressure::MayWait;
use crate::dispatch::publish::rejection::Rejection;
use crate::origin::{MessageOrigin, NotRetained, Skipping};
use crate::queue::group::unused::QueueHolds;
use crate::queue::overflow::Amount;
use crate::queue::{Queue, QueueRef};
use crate::session::transaction::{Action, Settlement, Transaction};

/// Why a transaction, or one more message of it, is not accepted now.
#[derive(Clone, Copy, Debug)]
pub(super) enum NotAccepted {
    /// The command is to be tried again when there may be room.
    Waits,
    Rejected(TransactOutcome),
}

/// A transaction that has passed its check.
#[derive(Debug, Default)]
pub(super) struct Checked {
    /// What the whole transaction asks of its queues.
    pub(super) demand: Demand,
    pub(super) skipping: Skipping,
    /// For a large transaction, the room among the retained messages that it still needs.
    pub(super) retained: Option<Growth>,
}

impl Checked {
    /// Records that publishing a part of the transaction has made the retained messages grow.
    pub(super) fn use_retained(&mut self, growth: Growth) {
        self.retained = self.retained.map(|needed| needed - growth);
    }

    /// The bytes of memory that this takes.
    pub(super) fn memory(&self) -> u64 {
        self.demand.memory() + 2 * (self.skipping.len() * size_of::<(QueueRef, u32)>()) as u64
    }
}

impl NotAccepted {
    /// Decides whether the client waits after a `rejection`, and records which queues have no room.
    pub(super) fn after(
        rejection: &Rejection,
        dispatcher: &mut Dispatcher,
        may_wait: MayWait,
        now: Now,
    ) -> Self {
        let waits = dispatcher.waits_for_room(rejection, may_wait);
        dispatcher.note_no_room(rejection, waits, now.mono);
        if waits { Self::Waits } else { Self::Rejected(TransactOutcome::Refused(rejection.outcome())) }
    }
}

impl From<TransactOutcome> for NotAccepted {
    fn from(outcome: TransactOutcome) -> Self {
        Self::Rejected(outcome)
    }
}

/// Checks that the open transaction of the session `key` can be committed or prepared. Changes nothing, except that
/// it creates named queues. All its queues join `holds`, which must last until the messages are in them.
pub(super) fn check(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    transaction: &Transaction,
    on_disk: &OnDisk,
    holds: &mut QueueHolds,
    may_wait: MayWait,
    now: Now,
) -> Result<Checked, NotAccepted> {
    if let Some(rejected) = transaction.rejected {
        return Err(rejected.into());
    }

    let is_gone = |action: &Action| match action {
        Action::Settle { of, .. } => holder(dispatcher, key, *of).is_none(),
        Action::Publish(_) => false,
    };
    if transaction.actions.iter().any(is_gone) {
        return Err(TransactOutcome::DeliveryUnknown.into());
    }

    let origin = dispatcher.origin_of(key);
    let demand = check_room(dispatcher, transaction, on_disk, origin, holds, now)
        .map_err(|rejection| NotAccepted::after(&rejection, dispatcher, may_wait, now))?;

    let settled = settled(dispatcher, key, transaction);
    let skipping =
        dispatcher.skipping(&demand, |queue| settled.get(&queue).copied().unwrap_or_default(), origin);
    let retained = transaction.staged.as_ref().and_then(|staged| staged.retained.peak());
    Ok(Checked { demand, skipping, retained })
}

/// What the transaction of the session `key` takes out of each queue that limits it. A worker may put a job back in
/// place of one that it acknowledges.
fn settled(
    dispatcher: &Dispatcher,
    key: SessionKey,
    transaction: &Transaction,
) -> BTreeMap<QueueRef, Amount> {
    let mut counted = BTreeSet::new();
    let mut by_queue = BTreeMap::<QueueRef, Amount>::new();
    for action in &transaction.actions {
        if let Action::Settle { of, delivery, queue, seq, how } = *action
            && how != (Settlement::Reject { requeue: true })
            && dispatcher.queues.current(queue).is_some_and(Queue::limits_transactions)
            && let Some(holder) = holder(dispatcher, key, of)
            && let Some(slot) = dispatcher.sessions[holder].inflight().get(delivery)
            && (slot.queue, slot.seq) == (queue, seq)
            && counted.insert((queue, seq))
        {
            let sum = by_queue.entry(queue).or_default();
            *sum = *sum + Amount::of_one(slot.size);
        }
    }
    by_queue
}

fn check_room(
    dispatcher: &mut Dispatcher,
    transaction: &Transaction,
    on_disk: &OnDisk,
    origin: MessageOrigin<'_>,
    holds: &mut QueueHolds,
    now: Now,
) -> Result<Demand, Rejection> {
    fan_out::check(dispatcher, transaction.messages())?;
    let mut demand = check_each(dispatcher, transaction.messages(), origin, holds)?;
    if let Some(staged) = &transaction.staged {
        // Check one sample for each staged topic too, for new subscribers and for the disks of queues without limits.
        check_each(dispatcher, staged.topics.iter(), origin, holds)?;
        staged.hold_queues(&dispatcher.groups, holds);
        demand.add_all(&staged.demand);
        if !dispatcher.retained.has_room_for(&staged.retained) {
            return Err(Rejection::Retained(NotRetained::Limit));
        }
    } else {
        check_retained(dispatcher, transaction, origin, u64::MAX, now)?;
    }

    dispatcher.check_demand(&demand, |queue| on_disk.pending(queue), origin)?;
    Ok(demand)
}

/// Checks that the transaction's messages in memory can all be retained. The result takes at most `memory_max` bytes.
pub(super) fn check_retained(
    dispatcher: &mut Dispatcher,
    transaction: &Transaction,
    origin: MessageOrigin<'_>,
    memory_max: u64,
    now: Now,
) -> Result<RetainedDemand, Rejection> {
    let mut demand = RetainedDemand::default();
    demand.allow_memory(memory_max);
    for message in transaction.messages() {
        dispatcher.check_retained(message, origin, &mut demand, now)?;
    }
    Ok(demand)
}

/// Checks that each message alone has room in its queues. An error names all queues that reject any of them. Each
/// named queue joins `holds`, or the next one could take its place.
pub(super) fn check_each<'a>(
    dispatcher: &mut Dispatcher,
    messages: impl Iterator<Item = &'a Message>,
    origin: MessageOrigin<'_>,
    holds: &mut QueueHolds,
) -> Result<Demand, Rejection> {
    let mut demand = Demand::default();
    let mut full = BTreeMap::new();
    for message in messages {
        match dispatcher.check_room(message, origin, &mut demand) {
            Ok(()) => dispatcher.groups.hold(message.topic(), holds),
            Err(Rejection::Queues(queues)) => full.extend(queues.into_iter().map(|queue| (queue.key, queue))),
            Err(rejection) => return Err(rejection),
        }
    }
    Rejection::unless_empty(full.into_values().collect())?;
    Ok(demand)
}
