//! On a full disk the oldest messages of the largest [leftover](super::leftovers), or else of the longest backlog
//! with `drop-head`, make room for a new one, whichever queue that joins.
//!
//! They are usually not in memory. So the new message is accepted at once, and the drop is *pending* until
//! the backlog's next page is loaded. A message is *capped* if its topic's `disk_part` is reached. Capped
//! messages are dropped first, and a new capped message replaces no others.
//!
//! Bound: the pending drops of a queue are at most half of its file's reserve, or what a nearly empty queue
//! holds. Beyond that publishers wait.

use std::collections::BTreeMap;

use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::{Message, Overflow, QueueKey, Wall};

use super::ceiling::Ceiling;
use super::files::{AwaitedSpace, FileId};
use super::leftovers::can_drop;
use super::{DiskSpace, NEARLY_EMPTY_BYTES};
use crate::core::queues::owners::QueueOwnerView;
use crate::state::demand::ShortageCause;
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueRef};

/// Whether older messages make room for a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DisplacementTiming {
    /// Older messages are dropped, and the new one is accepted at once.
    Now,
    /// The new message has to wait until the messages that were dropped earlier are off the disk.
    Soon,
    /// No leftover and no queue with `drop-head` has a message to drop.
    Never,
}

/// The bytes of old messages that each queue has still to drop, to free disk space for new ones.
pub(super) type PendingDrops = BTreeMap<QueueRef, PendingDrop>;

/// The bytes of old messages that one queue has still to drop, for new ones that were already accepted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PendingDrop {
    /// Bytes to drop only from capped messages, whose topics have reached their `disk_part`.
    capped: u64,
    /// Bytes to drop from messages of any topic.
    any: u64,
    /// How full the disk was when the drop was scheduled.
    percent: u8,
    /// Bytes that other leftovers have dropped of messages which this queue [shares](super::sharers).
    shared: u64,
    /// When the newest of those messages was published.
    shared_until: Wall,
    /// The leftover that has dropped that message.
    pub(super) shared_with: Option<QueueKey>,
    /// Set if the queue pays as a leftover: the least disk space of the sharers that drop with it.
    pub(super) least_sharer_bytes: Option<u64>,
}

impl PendingDrop {
    pub(crate) fn bytes(&self) -> u64 {
        self.capped + self.any + self.shared
    }

    /// Whether the disk was at least `disk_part` percent full, a topic's limit, when this drop was scheduled.
    pub(crate) fn is_capped(&self, disk_part: Option<u8>) -> bool {
        disk_part.is_some_and(|part| part <= self.percent)
    }

    /// Cancels the part of the drop that applies only to topics over their `disk_part`, because the queue has
    /// no such messages left.
    pub(crate) fn forget_capped(&mut self) {
        self.capped = 0;
    }

    pub(super) fn add_shared(&mut self, message: &Message, payer: QueueKey) {
        self.shared_with = Some(payer);
        self.shared += u64::from(message.size());
        self.shared_until = self.shared_until.max(message.published());
    }

    /// Whether the queue's oldest `message` is dropped because other leftovers have dropped theirs. A newer one,
    /// or one on a topic that is not theirs, cancels that part of the drop: they have not dropped it.
    pub(super) fn take_shared(&mut self, message: &Message, is_their_topic: bool) -> bool {
        let is_shared = self.shared > 0 && is_their_topic && message.published() <= self.shared_until;
        self.shared = if is_shared { self.shared.saturating_sub(message.size().into()) } else { 0 };
        is_shared
    }

    /// Deducts a dropped message of `size` bytes. Returns whether enough has been dropped.
    pub(crate) fn count_dropped(&mut self, size: u64) -> bool {
        self.any = self.any.saturating_sub(size.saturating_sub(self.capped));
        self.capped = self.capped.saturating_sub(size);
        // Stop if at most an eighth of this message's size is left, which is not worth dropping another one.
        self.bytes() <= size / 8
    }
}

impl DiskSpace {
    /// Whether old messages can be dropped, now or soon, for a new one that finds no disk space in the queue
    /// `key`.
    pub(super) fn displacing(
        &self,
        key: QueueKey,
        cause: ShortageCause,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> DisplacementTiming {
        let id = self.files.of(&queues[key]);
        let longest = match cause {
            ShortageCause::Stalled | ShortageCause::Qos0 => None,
            ShortageCause::Part => self.backlog_to_shorten(key, true, queues, owners),
            _ => self
                .largest_leftover(id, queues, owners)
                .or_else(|| self.backlog_to_shorten(key, false, queues, owners)),
        };
        let Some(longest) = longest else {
            let needs_room =
                !matches!(cause, ShortageCause::Stalled | ShortageCause::Qos0 | ShortageCause::Part);
            let is_room_coming = needs_room && self.are_leftovers_dropping(id, queues);
            return if is_room_coming { DisplacementTiming::Soon } else { DisplacementTiming::Never };
        };
        let is_now = !matches!(cause, ShortageCause::Exhausted | ShortageCause::StoreFull)
            && self.pending_bytes(longest, queues) < self.pending_bytes_max(id)
            && self.files[id].is_below(Ceiling::Replacing);
        if is_now { DisplacementTiming::Now } else { DisplacementTiming::Soon }
    }

    /// The longest `drop-head` queue whose oldest messages can free disk space for a new one in the queue
    /// `key`. With `capped_only` it must possibly have messages of topics that are over their `disk_part`.
    pub(crate) fn backlog_to_shorten(
        &self,
        key: QueueKey,
        capped_only: bool,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> Option<QueueKey> {
        // Drop nothing for a queue with `drop-tail`, which prefers to lose its own new messages.
        if queues[key].overflow() == Overflow::DropTail {
            return None;
        }
        let may_have_capped = |queue: &Queue| {
            queue.next_waiting(queue.spares_below).is_some() || self.may_have_capped_on_disk(queue)
        };
        let candidates = self.shared_backlogs(queues, owners).chain([key]);
        let candidates = candidates.filter(|key| !capped_only || may_have_capped(&queues[*key]));
        self.longest(candidates, self.files.of(&queues[key]), queues)
    }

    /// Records that a publisher waits for older messages to make room in the queue's file.
    pub(crate) fn record_waiting(&mut self, queue: &Queue) {
        let id = self.files.of(queue);
        let file = &mut self.files[id];
        let needs_little = file.is_exhausted() && queue.bytes() < NEARLY_EMPTY_BYTES;
        file.await_room(if needs_little { AwaitedSpace::Reserve } else { AwaitedSpace::Backlog });
    }

    /// Schedules drops for the publishers that still wait for disk space. That happens when new messages take more
    /// of the disk than those that were dropped for them.
    pub(super) fn schedule_drops_for_waiting(&mut self, queues: &Queues, owners: QueueOwnerView<'_>) {
        let files: Vec<_> = self.files.all().map(|(id, _)| id).collect();
        for id in files {
            let awaited = self.files[id].take_awaited();
            if awaited == AwaitedSpace::Nothing || self.files[id].is_below(Ceiling::Replacing) {
                continue;
            }

            let bytes = self.pending_bytes_max(id);
            let leftover = self.largest_leftover(id, queues, owners);
            let longest = || self.longest(self.shared_backlogs(queues, owners), id, queues);
            let Some(payer) = leftover.or_else(longest) else { continue };
            if self.pending_bytes(payer, queues) > 0 || self.are_leftovers_dropping(id, queues) {
                continue;
            }

            if leftover.is_none() {
                self.schedule_drop(payer, &queues[payer], bytes, false);
            } else if awaited == AwaitedSpace::Reserve {
                self.files[id].await_room(AwaitedSpace::ReserveStill);
            } else if awaited == AwaitedSpace::Backlog || self.files[id].is_exhausted() {
                if self.files[id].take_turn_to_drop() {
                    self.reclaim(id, bytes, queues, owners);
                } else {
                    self.files[id].await_room(awaited);
                }
            }
        }
    }

    /// Adds `bytes` to what the queue has to drop of its oldest messages.
    pub(crate) fn schedule_drop(
        &mut self,
        key: QueueKey,
        queue: &Queue,
        bytes: u64,
        capped_only: bool,
    ) -> &mut PendingDrop {
        let pending = self.pending_drops.entry(QueueRef { key, serial: queue.serial() }).or_default();
        if capped_only {
            pending.capped += bytes;
        } else {
            pending.any += bytes;
        }
        pending.percent = pending.percent.max(self.files[self.files.of(queue)].percent());
        pending
    }

    /// The queues that have still to drop old messages for disk space. Forgets the queues that were deleted.
    pub(crate) fn queues_with_pending_drops(&mut self, queues: &Queues) -> Vec<QueueKey> {
        self.pending_drops.retain(|of, _| queues.current(*of).is_some());
        self.pending_drops.keys().map(|queue| queue.key).collect()
    }

    /// Removes and returns the amount of old messages that the queue has still to drop. The caller [puts
    /// back](Self::return_pending_drop) the part that it cannot drop yet.
    pub(crate) fn take_pending_drop(&mut self, queue: QueueRef) -> Option<PendingDrop> {
        self.pending_drops.remove(&queue)
    }

    pub(crate) fn return_pending_drop(&mut self, queue: QueueRef, pending: PendingDrop) {
        debug_assert!(
            !self.pending_drops.contains_key(&queue),
            "no drop is scheduled while another is taken out"
        );
        self.pending_drops.insert(queue, pending);
    }

    /// Whether some topic rule limits, with `disk_part`, how full its topics may make the disk.
    pub(crate) fn has_parts(&self) -> bool {
        self.lowest_part < WHOLE_DISK
    }

    /// Whether it is worth loading the queue's next page to look for messages whose topic is over its
    /// `disk_part`: the page is unchecked, and the queue has memory for it.
    pub(crate) fn may_have_capped_on_disk(&self, queue: &Queue) -> bool {
        // Read only pages that are not checked yet: reading one again would evict those of others without end.
        queue.is_spilled()
            && queue.spilled_from() >= queue.spares_below
            && queue.cache_memory() < self.cache_bytes_max
    }

    /// The large queues whose old messages may be dropped for other queues: all but a bridge's queue of high
    /// priority.
    fn shared_backlogs(&self, queues: &Queues, owners: QueueOwnerView<'_>) -> impl Iterator<Item = QueueKey> {
        self.tracked
            .keys()
            .filter(move |key| queues.get(*key).is_some_and(|queue| !owners.is_high_priority(queue)))
    }

    /// The longest of these queues that is in the file `id`, has `drop-head` and something to drop.
    fn longest(&self, keys: impl Iterator<Item = QueueKey>, id: FileId, queues: &Queues) -> Option<QueueKey> {
        let can_drop = |queue: &Queue| {
            queue.overflow() == Overflow::DropHead && can_drop(queue) && self.files.of(queue) == id
        };
        let left = |key: &QueueKey| queues[*key].bytes().saturating_sub(self.pending_bytes(*key, queues));
        keys.filter(|key| can_drop(&queues[*key])).max_by_key(left)
    }

    pub(super) fn pending_bytes(&self, key: QueueKey, queues: &Queues) -> u64 {
        self.pending_drops.get(&QueueRef { key, serial: queues[key].serial() }).map_or(0, PendingDrop::bytes)
    }

    /// Whether leftovers in the file `id` have drops pending that they can carry out.
    fn are_leftovers_dropping(&self, id: FileId, queues: &Queues) -> bool {
        let mut droppers = self.pending_drops.keys().filter_map(|queue| queues.current(*queue));
        droppers.any(|queue| {
            queue.overflow() != Overflow::DropHead && self.files.of(queue) == id && can_drop(queue)
        })
    }

    fn pending_bytes_max(&self, id: FileId) -> u64 {
        self.files[id].room().map_or(0, |room| room.reserve / 2).max(NEARLY_EMPTY_BYTES)
    }
}
