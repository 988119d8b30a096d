//! What a transaction asks of the queues that it would join.
//!
//! The messages of a large transaction are not in memory at its commit. So each is summed up when it is checked,
//! and the sums are checked again at the commit: the queues may have filled since.
//!
//! Bound: one entry for each queue that [limits transactions](crate::state::queue::Queue::limits_transactions). It counts
//! towards the memory of transactions.

use std::collections::BTreeMap;

use super::DiskClaim;
use crate::state::queue::QueueRef;
use crate::state::queue::overflow::MessageAmount;

/// The memory of one entry, in a tree whose nodes may be half empty.
const ENTRY_BYTES: u64 = 2 * size_of::<(QueueRef, QueueDemand)>() as u64;

/// What some messages ask of each queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransactionDemand {
    by_queue: BTreeMap<QueueRef, QueueDemand>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueDemand {
    pub(crate) amount: MessageAmount,
    /// Where this finds room, each of the messages alone does.
    pub(crate) hardest: DiskClaim,
}

impl TransactionDemand {
    /// Adds one copy of a message.
    pub(crate) fn add(&mut self, queue: QueueRef, claim: DiskClaim) {
        self.add_sum(queue, QueueDemand { amount: MessageAmount::of_one(claim.size), hardest: claim });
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

    pub(crate) fn of(&self, queue: QueueRef) -> MessageAmount {
        self.by_queue.get(&queue).map(|demand| demand.amount).unwrap_or_default()
    }

    pub(crate) fn by_queue(&self) -> &BTreeMap<QueueRef, QueueDemand> {
        &self.by_queue
    }

    fn add_sum(&mut self, queue: QueueRef, new: QueueDemand) {
        let sum =
            self.by_queue.entry(queue).or_insert(QueueDemand { amount: MessageAmount::default(), ..new });
        sum.amount = sum.amount + new.amount;
        sum.hardest = harder(sum.hardest, new.hardest);
    }
}

/// A claim that finds room only where both do. A message under `keep_qos0` is never rejected, and so does not
/// count beside another.
fn harder(one: DiskClaim, other: DiskClaim) -> DiskClaim {
    match (one.is_kept, other.is_kept) {
        (false, true) => one,
        (true, false) => other,
        _ => DiskClaim {
            size: one.size.max(other.size),
            disk_part: one.disk_part.into_iter().chain(other.disk_part).min(),
            is_urgent: one.is_urgent && other.is_urgent,
            is_kept: one.is_kept,
            is_best_effort: one.is_best_effort && other.is_best_effort,
        },
    }
}
