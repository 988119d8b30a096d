//! *Leftovers* are the backlogs of stalled subscribers, the [dead letters](super::dead_letters) of rejected
//! messages, and the queues of bridges to which nothing was promised.
//!
//! They may use all free room. What they use beyond half of a file is *borrowed*, and others may take it back.
//! A message that another queue holds too does not count, since dropping it would free nothing.
//! The largest leftovers lose messages first, so the few commands for a sleeping device stay.

use std::cmp::Reverse;

use tidegate_model::{Overflow, QueueKey, SharedSort};

use super::files::FileId;
use super::footprints::{JointDiskUsage, QueueDiskUsage, scale};
use super::sharers::least_sharer_bytes;
use super::{DiskSpace, NEARLY_EMPTY_BYTES, SCARCE_PERCENT};
use crate::core::queues::owners::QueueOwnerView;
use crate::state::queue::table::Queues;
use crate::state::queue::{PageLoadState, Queue, QueueRef};

/// A leftover with at least so many eighths of the largest one's disk space is about as large.
const PEER_EIGHTHS: u64 = 7;
/// The search for the leftovers that must drop visits every tracked queue. It frees this much for each of them, so
/// that many small messages share one search: with 1,000 stalled sessions a search takes over a millisecond.
const BATCH_BYTES_PER_QUEUE: u64 = 64;
/// The most that is dropped in advance: half of the least bound of a queue's pending drops.
const BATCH_BYTES_MAX: u64 = NEARLY_EMPTY_BYTES / 2;

/// The least that a nearly empty queue gives up at a time. The store frees only whole segments, which have up to
/// this size.
const SEGMENT_BYTES: u64 = 64 << 10;

/// What leftovers use beyond their half of a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct BorrowedSpace {
    pub(super) bytes: u64,
    /// The leftover that loses its oldest messages first.
    largest: QueueRef,
    largest_bytes: u64,
}

impl DiskSpace {
    /// The size of the queue's messages that are leftovers.
    pub(super) fn leftover_bytes(&self, key: QueueKey, queue: &Queue, owners: QueueOwnerView<'_>) -> u64 {
        // Spare a queue with `block`: the operator has asked that its publishers wait.
        if queue.overflow() == Overflow::Block {
            return 0;
        }
        let is_stalled = self.stalled_sessions_give_way && self.is_past_grace(key, queue, owners);
        if is_stalled || owners.is_best_effort(queue) {
            queue.bytes()
        } else {
            self.dead_letters.expendable_bytes(queue)
        }
    }

    /// Finds out what leftovers have borrowed of the file `id`. Drops that are pending count as done. Returns
    /// the leftovers that can drop now, each with its disk space.
    pub(super) fn count_borrowed(
        &mut self,
        id: FileId,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> Vec<(QueueKey, QueueDiskUsage)> {
        let mut leftovers = JointDiskUsage::default();
        let mut others = JointDiskUsage::default();
        let mut droppable = Vec::new();
        for (key, queue) in self.tracked_in(id, queues) {
            let leftover_bytes = self.leftover_bytes(key, queue, owners);
            let whole = self.footprints.of(queue);
            others.add(whole.part(queue.bytes() - leftover_bytes, queue.bytes()));

            let usage =
                whole.part(leftover_bytes.saturating_sub(self.pending_bytes(key, queues)), queue.bytes());
            leftovers.add(usage);
            if can_drop(queue) && usage.bytes() > 0 {
                droppable.push((key, usage));
            }
        }

        let room = self.files[id].room().unwrap_or_default();
        let used_bytes = leftovers.bytes.min(room.used.saturating_sub(others.bytes));
        let bytes = used_bytes.saturating_sub(room.total / 2);
        let largest = droppable.iter().min_by_key(|(_, usage)| Reverse(usage.bytes())).filter(|_| bytes > 0);
        self.files[id].borrowed = largest.map(|&(key, usage)| BorrowedSpace {
            bytes,
            largest: queues.reference(key),
            largest_bytes: usage.bytes(),
        });
        droppable
    }

    /// The leftover that makes room in the file `id`, if leftovers use over half of it.
    pub(super) fn largest_leftover(
        &self,
        id: FileId,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> Option<QueueKey> {
        let largest = self.files[id].reclaimable()?.largest;
        let can_pay = |&(key, queue): &(QueueKey, &Queue)| {
            can_drop(queue) && self.leftover_bytes(key, queue, owners) > 0
        };
        let known = queues.current(largest).map(|queue| (largest.key, queue)).filter(can_pay);
        // Search for the next one if the largest has been emptied, deleted or resumed since the last count.
        let next = || self.tracked_in(id, queues).filter(can_pay).max_by_key(|(_, queue)| queue.bytes());
        known.or_else(next).map(|(key, _)| key)
    }

    /// The least disk space that a search frees for new messages.
    pub(super) fn batch_bytes(&self) -> u64 {
        (self.tracked.keys().len() as u64 * BATCH_BYTES_PER_QUEUE).min(BATCH_BYTES_MAX)
    }

    /// Schedules drops that free `bytes` of the disk, if leftovers use over half of the file `id`. The largest
    /// leftovers pay in turn, each together with its [sharers](super::sharers). Returns the disk space
    /// that they free.
    pub(super) fn reclaim(
        &mut self,
        id: FileId,
        bytes: u64,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> u64 {
        let mut leftovers = self.count_borrowed(id, queues, owners);
        let Some(borrowed) = self.files[id].reclaimable() else { return 0 };
        debug_assert!(
            self.files[id].percent() >= SCARCE_PERCENT,
            "no leftover is dropped before the disk is scarce"
        );

        let wanted_bytes = bytes.min(borrowed.bytes);
        leftovers.shared_sort_by_key(|&(key, usage)| (Reverse(usage.bytes()), key));
        let least_sharer_bytes = least_sharer_bytes(&leftovers, self.files[id].room().unwrap_or_default());
        let mut freed_bytes = 0;
        for (key, usage) in leftovers {
            if freed_bytes >= wanted_bytes {
                break;
            }
            let queue = &queues[key];
            let least_bytes = if queue.bytes() < NEARLY_EMPTY_BYTES { SEGMENT_BYTES } else { 0 };
            let paid_bytes = (wanted_bytes - freed_bytes).max(least_bytes).min(usage.bytes());
            freed_bytes += paid_bytes;

            // Convert disk space to message sizes: text frees less than its size.
            let size = scale(paid_bytes, queue.bytes(), self.footprints.of(queue).bytes());
            self.schedule_drop(key, queue, size.max(1), false).least_sharer_bytes = Some(least_sharer_bytes);
            self.tracked.record_giving_way(key);
        }
        freed_bytes
    }

    /// Whether the queue misses new messages, because it is a leftover and its disk is nearly full. It does not
    /// replace its own oldest ones, which would write for ever what nobody reads.
    pub(super) fn misses_new(&self, key: QueueKey, queue: &Queue, owners: QueueOwnerView<'_>) -> bool {
        let file = &self.files[self.files.of(queue)];
        let is_nearly_empty = queue.bytes() < NEARLY_EMPTY_BYTES;
        let misses = || match file.reclaimable() {
            // A queue of a crowd gives up whole segments, so to refill it at the cost of the next one would rotate.
            Some(_) if is_nearly_empty && self.tracked.has_given_way(key, queue) => true,
            Some(borrowed) => {
                borrowed.largest.key == key
                    || self.footprints.of(queue).bytes() >= borrowed.largest_bytes / 8 * PEER_EIGHTHS
            }
            None => !is_nearly_empty,
        };
        file.percent() >= SCARCE_PERCENT
            && queue.overflow() != Overflow::DropHead
            && self.tracked.has(key, queue)
            // Exempt a dead-letter queue: it takes failed jobs too, so it decides for each message.
            && !self.dead_letters.has(queue)
            && self.leftover_bytes(key, queue, owners) > 0
            && misses()
    }

    /// The tracked queues in the file `id`.
    pub(super) fn tracked_in<'a>(
        &'a self,
        id: FileId,
        queues: &'a Queues,
    ) -> impl Iterator<Item = (QueueKey, &'a Queue)> {
        let all = self.tracked.keys().filter_map(|key| Some((key, queues.get(key)?)));
        all.filter(move |(_, queue)| self.files.of(queue) == id)
    }
}

/// Whether the queue has messages on a disk that can be dropped now.
pub(super) fn can_drop(queue: &Queue) -> bool {
    (queue.cache_len() > 0 || (queue.is_spilled() && queue.load() != PageLoadState::Unavailable))
        && !queue.is_volatile()
}
