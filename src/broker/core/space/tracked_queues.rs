//! Watches the *tracked* queues: says where to look for expired messages, and finds the consumers that are stalled.
//!
//! A queue is tracked unless it is nearly empty. Once the nearly empty queues of subscribers together hold a notable
//! part of a file they are a *crowd*, and all of them are tracked.
//!
//! Bounds: an entry for each tracked queue. All queues are reviewed when a disk's
//! percentage changes, and once a second while a disk is half full.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tidegate_model::storage::MessageSpace;
use tidegate_model::text::waiting;
use tidegate_model::{Mono, QueueKey, SessionKey, SharedSort};

use super::files::{FileId, FileUsage};
use super::{DiskSpace, FILLING_PERCENT, NEARLY_EMPTY_BYTES, SCARCE_PERCENT};
use crate::core::queues::owners::QueueOwnerView;
use crate::state::queue::expiry::ExpiryPass;
use crate::state::queue::table::Queues;
use crate::state::queue::{PageLoadState, Queue};
use crate::state::session::grace::STALL_MILLIS;

/// Time between two checks for expired messages and stalled consumers, while a disk is filling up.
const CHECK_MILLIS: u64 = 1_000;
/// A consumer that acknowledges nothing for this long is stalled, if its queue has grown by a quarter of the
/// file's space meanwhile, or may be blocking the store.
const FLOODED_STALL_MILLIS: u64 = 3_000;
/// A consumer is nearly stalled if its queue grows by this many times the bytes that it acknowledges.
const TRICKLE_TIMES: u64 = 10;
/// A queue counts as large once it takes its file's space divided by this number.
const LARGE_QUEUE_DIVISOR: u64 = 20;
/// Nearly empty queues are a crowd once they together hold their file's space divided by this number.
const CROWD_DIVISOR: u64 = 32;
/// How many of the largest queues keep their first messages in memory for a check of their expiry.
const SWEPT_MAX: usize = 16;

/// Whether some disk is so full that its queues are checked each second for expired messages and stalled
/// consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskWatchState {
    Off,
    Begins,
    Continues,
}

/// The queues that took a notable amount of disk space when the disks were last checked.
#[derive(Debug, Default)]
pub(super) struct TrackedQueues {
    all: BTreeMap<QueueKey, TrackedQueue>,
    /// The tracked queues that have messages, each with its file, the largest first.
    largest: Vec<(QueueKey, FileId)>,
    /// The largest queues on disks that are filling up. Their first messages are checked for expiry each
    /// second.
    swept: Vec<QueueKey>,
    /// Whether some disk is so full that its queues are checked each second.
    is_watching: bool,
}

/// A queue that takes a notable amount of disk space, and the progress of its consumer.
#[derive(Clone, Copy, Debug)]
struct TrackedQueue {
    serial: u32,
    /// The queue's state when it was first tracked.
    first: Progress,
    /// The queue's state when its consumer was last seen to acknowledge something, or to be offline.
    last: Progress,
    is_stalled: bool,
    /// Whether the queue has lost old messages as a leftover since its consumer last acknowledged one.
    has_given_way: bool,
    /// The queue's count of settled bytes when its file became full, plus the bytes admitted since. What the
    /// consumer settles beyond that is room for new messages of this queue. `None`: the file is not full.
    freed_from: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    at: Mono,
    bytes: u64,
    settled_bytes: u64,
    /// Whether the queue's consumer is connected, and its next messages are not in a file that is
    /// unavailable.
    can_take: bool,
}

impl TrackedQueues {
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = QueueKey> {
        self.all.keys().copied()
    }

    /// Whether the queue has a consumer that is connected and not stalled. A bridge counts while its central
    /// broker is offline too: to keep its messages is what the gateway is for.
    pub(super) fn is_served(&self, key: QueueKey, queue: &Queue, owners: QueueOwnerView<'_>) -> bool {
        let is_stalled = |tracked: &TrackedQueue| tracked.is_stalled && tracked.has_not_moved(queue);
        owners.is_bridge(queue)
            || (owners.is_connected(queue) && !self.get(key, queue).is_some_and(is_stalled))
    }

    /// Whether the queue was tracked at the last check.
    pub(super) fn has(&self, key: QueueKey, queue: &Queue) -> bool {
        self.get(key, queue).is_some()
    }

    pub(super) fn has_given_way(&self, key: QueueKey, queue: &Queue) -> bool {
        self.get(key, queue).is_some_and(|tracked| tracked.has_given_way)
    }

    pub(super) fn record_giving_way(&mut self, key: QueueKey) {
        self.all.entry(key).and_modify(|tracked| tracked.has_given_way = true);
    }

    /// Bytes that the queue's consumer has freed since the file is full, and that no new message has taken.
    pub(super) fn freed_bytes(&self, key: QueueKey, queue: &Queue) -> u64 {
        let from = self.get(key, queue).and_then(|tracked| tracked.freed_from);
        from.map_or(0, |from| queue.settled_bytes().saturating_sub(from))
    }

    /// Deducts a new message of `size` bytes from the room that the queue's consumer has freed.
    pub(super) fn use_freed(&mut self, key: QueueKey, queue: &Queue, size: u32) {
        if let Some(from) = self.all.get_mut(&key).and_then(|tracked| tracked.freed_from.as_mut()) {
            *from = (*from + u64::from(size)).min(queue.settled_bytes());
        }
    }

    fn get(&self, key: QueueKey, queue: &Queue) -> Option<&TrackedQueue> {
        self.all.get(&key).filter(|tracked| tracked.serial == queue.serial())
    }
}

impl TrackedQueue {
    fn new(serial: u32, now: Progress) -> Self {
        Self { serial, first: now, last: now, is_stalled: false, has_given_way: false, freed_from: None }
    }

    fn has_not_moved(&self, queue: &Queue) -> bool {
        self.last.settled_bytes == queue.settled_bytes()
    }

    /// Decides from the queue's present state `now` whether its consumer is stalled. Once the file `is_full`,
    /// also starts to count the bytes that the consumer frees.
    fn update(&mut self, now: Progress, room: Option<MessageSpace>, is_full: bool, may_block_store: bool) {
        if now.settled_bytes != self.last.settled_bytes {
            self.has_given_way = false;
        }

        // Restart the stall timer at an acknowledgement, and while the consumer cannot get messages or has none.
        let could_take = self.last.can_take && self.last.bytes > 0;
        if !now.can_take || !could_take || now.settled_bytes != self.last.settled_bytes {
            self.last = now;
        }
        let has_waited = |millis| now.at >= self.last.at.plus_millis(millis);
        let is_flooded = room.is_some_and(|room| now.bytes.saturating_sub(self.last.bytes) > room.total / 4);
        // Shorten the stall time for a flooded queue: a fast publisher could fill a small disk before it is over.
        self.is_stalled = has_waited(if may_block_store { FLOODED_STALL_MILLIS } else { STALL_MILLIS })
            || (is_flooded && (now.settled_bytes == 0 || has_waited(FLOODED_STALL_MILLIS)));
        self.freed_from = is_full.then(|| self.freed_from.unwrap_or(now.settled_bytes));
    }

    fn is_nearly_stalled(&self, queue: &Queue) -> bool {
        let taken = queue.settled_bytes() - self.first.settled_bytes;
        taken.saturating_mul(TRICKLE_TIMES) < queue.bytes().saturating_sub(self.first.bytes)
    }
}

impl DiskSpace {
    /// Whether some disk is so full that expired messages are worth a check each second.
    pub(crate) fn is_watching(&self) -> bool {
        self.tracked.is_watching
    }

    /// The queues whose first messages are checked for expiry each second, whoever consumes them.
    pub(crate) fn swept(&self) -> &[QueueKey] {
        &self.tracked.swept
    }

    /// Begins a check of the disks: finds the large queues and their stalled consumers. Returns
    /// [`DiskWatchState::Off`] if no disk is full enough to need more. Otherwise the caller removes the expired
    /// messages of the [largest queues](Self::swept), and then calls [`end_review`](Self::end_review).
    pub(crate) fn begin_review(
        &mut self,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
        now: Mono,
    ) -> DiskWatchState {
        self.graces.on_check(now);
        self.track_queues(queues, owners, now);
        let watched = self.files.all().filter(|(_, file)| self.is_watched(file));
        let watched: Vec<FileId> = watched.map(|(id, _)| id).collect();
        let swept = self.tracked.largest.iter().filter(|(_, file)| watched.contains(file)).take(SWEPT_MAX);
        self.tracked.swept = swept.map(|(key, _)| *key).collect();
        let was_watching = std::mem::replace(&mut self.tracked.is_watching, !watched.is_empty());
        if watched.is_empty() {
            // Cancel the pending drops and the periodic review, since no disk is short of space.
            self.count_all_borrowed(queues, owners);
            self.pending_drops.clear();
            self.next_review = None;
            return DiskWatchState::Off;
        }
        self.next_review.get_or_insert(now.plus_millis(CHECK_MILLIS));
        if was_watching { DiskWatchState::Continues } else { DiskWatchState::Begins }
    }

    /// Whether the queue belongs to a persistent session that is offline or acknowledges nothing, and has no grace.
    pub(super) fn is_past_grace(&self, key: QueueKey, queue: &Queue, owners: QueueOwnerView<'_>) -> bool {
        queue.is_persistent()
            && owners.is_subscriber(queue)
            && !self.tracked.is_served(key, queue, owners)
            && self.tracked.has(key, queue)
            && !self.graces.has(queue)
    }

    /// Ends a check of the disks. Returns the queues to ask [`stalled_clients`](Self::stalled_clients) about, the
    /// largest first.
    pub(crate) fn end_review(&mut self, queues: &Queues, owners: QueueOwnerView<'_>) -> Vec<QueueKey> {
        self.count_all_borrowed(queues, owners);
        self.tracked.largest.drain(..).map(|(key, _)| key).collect()
    }

    /// The clients of this queue that are to be disconnected, and why. Their sessions end with their
    /// connections, use much of the disk, and acknowledge next to nothing.
    pub(crate) fn stalled_clients(
        &self,
        key: QueueKey,
        queues: &Queues,
        owners: QueueOwnerView<'_>,
    ) -> Option<(Vec<SessionKey>, String)> {
        let queue = queues.get(key)?;
        let tracked = self.tracked.get(key, queue)?;
        let file = &self.files[self.files.of(queue)];
        let room = file.room().unwrap_or_default();
        let percent = file.percent();
        let is_space_short = uses_half(queue, room) || percent >= FILLING_PERCENT.min(self.lowest_part);
        // Also count a consumer that acknowledges only now and then: it never stalls, and would fill the disk all
        // the same.
        let trickles = percent >= SCARCE_PERCENT
            && queue.bytes() >= room.total / LARGE_QUEUE_DIVISOR
            && tracked.is_nearly_stalled(queue);
        let fills_disk = (tracked.is_stalled && is_space_short) || trickles;
        // Disconnect nobody while an expiry pass reads the queue: that may free enough.
        if !fills_disk || queue.pass == ExpiryPass::Reading {
            return None;
        }
        let detail = format!("{} for it, and the disk is {percent} % full", waiting(queue.messages()));
        Some((owners.transient_consumers(queue), detail))
    }

    fn count_all_borrowed(&mut self, queues: &Queues, owners: QueueOwnerView<'_>) {
        let files: Vec<FileId> = self.files.all().map(|(id, _)| id).collect();
        for id in files {
            self.count_borrowed(id, queues, owners);
        }
    }

    /// The files in which the nearly empty queues of subscribers are a crowd.
    fn crowded_files(&self, queues: &Queues, owners: QueueOwnerView<'_>) -> Vec<FileId> {
        let is_crowded = |&(id, file): &(FileId, &FileUsage)| {
            let small = queues.iter().filter(|(_, queue)| can_join_crowd(queue, owners));
            let in_file = small.filter(|(_, queue)| self.files.of(queue) == id);
            let bytes: u64 = in_file.map(|(_, queue)| queue.bytes()).sum();
            file.room().is_some_and(|room| bytes >= NEARLY_EMPTY_BYTES.max(room.total / CROWD_DIVISOR))
        };
        self.files.all().filter(is_crowded).map(|(id, _)| id).collect()
    }

    /// Rebuilds the list of the tracked queues, the largest first, and updates whether their consumers are stalled.
    fn track_queues(&mut self, queues: &Queues, owners: QueueOwnerView<'_>, now: Mono) {
        let crowded = self.crowded_files(queues, owners);
        let TrackedQueues { all, largest, .. } = &mut self.tracked;
        let before = std::mem::take(all);
        largest.clear();
        let is_tracked = |queue: &Queue| match can_join_crowd(queue, owners) {
            true => crowded.contains(&self.files.of(queue)),
            false => !queue.is_volatile() && queue.bytes() >= NEARLY_EMPTY_BYTES,
        };
        for (key, queue) in queues.iter().filter(|(_, queue)| is_tracked(queue)) {
            let can_take = owners.is_connected(queue) && queue.load() != PageLoadState::Unavailable;
            let progress =
                Progress { at: now, bytes: queue.bytes(), settled_bytes: queue.settled_bytes(), can_take };
            let known = before.get(&key).copied().filter(|tracked| tracked.serial == queue.serial());
            let mut tracked = known.unwrap_or_else(|| TrackedQueue::new(queue.serial(), progress));
            let id = self.files.of(queue);
            // Flag a scratch queue on a full store, which takes no message while it cannot write its scratch file.
            let may_block_store = self.store_is_full && queue.is_scratch();
            tracked.update(progress, self.files[id].room(), self.files[id].is_full(), may_block_store);
            all.insert(key, tracked);
            if queue.messages() > 0 {
                largest.push((key, id));
            }
        }
        // Sort by size, the largest first, and among equal queues put a subscriber's first.
        largest.shared_sort_by_key(|&(key, _)| {
            (Reverse(queues[key].bytes()), !owners.is_subscriber(&queues[key]))
        });
    }
}

/// Whether the queue is on a disk, nearly empty, and belongs to subscribers. Only those come in thousands.
pub(super) fn can_join_crowd(queue: &Queue, owners: QueueOwnerView<'_>) -> bool {
    !queue.is_volatile() && queue.bytes() < NEARLY_EMPTY_BYTES && owners.is_subscriber(queue)
}

/// Whether the queue uses at least half of its file's space. A queue counts for no more than the file has in
/// use, since compressed messages take less of the disk than their size.
fn uses_half(queue: &Queue, room: MessageSpace) -> bool {
    room.total > 0 && queue.bytes().min(room.used) >= room.total / 2
}
