//! What a transaction asks of the queues that it would join.
//!
//! The messages of a large transaction are not in memory at its commit. So each is summed up when it is checked,
//! and the sums are checked again at the commit: the queues may have filled since.
//!
//! Bound: one entry for each queue that [limits transactions](crate::queue::Queue::limits_transactions). It counts towards the
//! memory of transactions.

use std::collections::BTreeMap;

use tidegate_model::{DropCause, Overflow};

use super::rejection::{FullQueue, Obstacle, Rejection};
use crate::dispatch::Dispatcher;
use crate::dispatch::space::Claim;
use crate::origin::{MessageOrigin, Skipping};
use crate::queue::QueueRef;
use crate::queue::overflow::{Amount, OverflowOutcome};

/// The memory of one entry, in a tree whose nodes may be half empty.
const ENTRY_BYTES: u64 = 2 * size_of::<(QueueRef, QueueDemand)>() as u64;

/// What some messages ask of each queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Demand {
    by_queue: BTreeMap<QueueRef, QueueDemand>,
}

#[derive(Clone, Copy, Debug)]
struct QueueDemand {
    amount: Amount,
    /// Where this finds room, each of the messages alone does.
    hardest: Claim,
}

impl Demand {
    /// Adds one copy of a message.
    pub(crate) fn add(&mut self, queue: QueueRef, claim: Claim) {
        self.add_sum(queue, QueueDemand { amount: Amount::of_one(claim.size), hardest: claim });
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        for (queue, demand) in &other.by_queue {
            self.add_sum(*queue, *demand);
        }
    }

    /// The bytes of memory that this takes.
    pub(crate) fn memory(&self) -> u64 {
        self.by_queue.len() as u64 * ENTRY_BYTES
    }

    /// The bytes of memory that [`add_all`](Self::add_all) would add.
    pub(crate) fn memory_to_add(&self, other: &Self) -> u64 {
        let new = other.by_queue.keys().filter(|queue| !self.by_queue.contains_key(queue));
        new.count() as u64 * ENTRY_BYTES
    }

    pub(crate) fn of(&self, queue: QueueRef) -> Amount {
        self.by_queue.get(&queue).map(|demand| demand.amount).unwrap_or_default()
    }

    fn add_sum(&mut self, queue: QueueRef, new: QueueDemand) {
        let sum = self.by_queue.entry(queue).or_insert(QueueDemand { amount: Amount::default(), ..new });
        sum.amount = sum.amount + new.amount;
        sum.hardest = harder(sum.hardest, new.hardest);
    }
}

impl Dispatcher {
    /// Checks that each queue has room now for each message of `demand` alone. `pending` is what committed
    /// transactions have yet to add to a queue. The next one waits for them, unless the queue has room for all.
    pub(crate) fn check_demand(
        &self,
        demand: &Demand,
        pending: impl Fn(QueueRef) -> Amount,
        origin: MessageOrigin<'_>,
    ) -> Result<(), Rejection> {
        let mut full = Vec::new();
        for (&reference, &QueueDemand { amount, hardest: claim }) in &demand.by_queue {
            let Some(queue) = self.queues.current(reference) else { continue };
            let key = reference.key;
            let pending = pending(reference);
            if pending.messages > 0 && !queue.would_hold(queue.amount() + pending + amount) {
                full.push(FullQueue { key, claim, obstacle: Obstacle::Limit });
                continue;
            }

            let by_limits = self.verdict_at_limit(key, claim, origin, &mut full);
            if let Some((OverflowOutcome::Reject, shortage)) =
                self.verdict_on_disk(key, claim, by_limits, origin)
            {
                full.push(FullQueue { key, claim, obstacle: Obstacle::Disk(shortage) });
            }
        }
        Rejection::unless_empty(full)
    }

    /// The `drop-tail` queues that have no room for all of `demand`, and so take nothing of it. An empty queue
    /// takes all, or it could never get a transaction above its limits. `settled` leaves a queue with the same commit.
    pub(crate) fn skipping(
        &self,
        demand: &Demand,
        settled: impl Fn(QueueRef) -> Amount,
        origin: MessageOrigin<'_>,
    ) -> Skipping {
        let mut skipping = Skipping::new();
        for (&reference, &QueueDemand { amount, hardest }) in &demand.by_queue {
            let Some(queue) = self.queues.current(reference) else { continue };
            if queue.overflow() != Overflow::DropTail {
                continue;
            }

            let key = reference.key;
            let settled = settled(reference);
            let is_empty = queue.messages() <= settled.messages;
            let before_last = queue.amount() + amount - settled - Amount::of_one(hardest.size);
            let fits = queue.would_hold(queue.amount() + amount - settled)
                || self.mosquitto_would_queue(key, before_last);
            if !is_empty && !fits {
                skipping.insert(reference, DropCause::QueueFull);
            } else if let Some((OverflowOutcome::DropNew, _)) =
                self.verdict_on_disk(key, hardest, OverflowOutcome::Accept, origin)
            {
                skipping.insert(
                    reference,
                    if hardest.is_kept { DropCause::Qos0DiskFull } else { DropCause::DiskFull },
                );
            }
        }
        skipping
    }
}

/// A claim that finds room only where both do. A message under `keep_qos0` is never rejected, and so does not
/// count beside another.
fn harder(one: Claim, other: Claim) -> Claim {
    match (one.is_kept, other.is_kept) {
        (false, true) => one,
        (true, false) => other,
        _ => Claim {
            size: one.size.max(other.size),
            disk_part: one.disk_part.into_iter().chain(other.disk_part).min(),
            is_urgent: one.is_urgent && other.is_urgent,
            is_kept: one.is_kept,
            is_best_effort: one.is_best_effort && other.is_best_effort,
        },
    }
}
