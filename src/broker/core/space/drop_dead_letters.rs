//! Carries out what [`dead_letters`](super::dead_letters) decides: counts new dead letters, makes room for them,
//! and drops expendable ones from among those that must stay.

use std::time::Duration;

use tidegate_model::storage::disk_bytes;
use tidegate_model::{DropCause, Message, Now, Outflow, Overflow, QueueId, QueueKey, Seq};

use super::ceiling::Ceiling;
use super::dead_letters::RejectedBy;
use super::files::{AwaitedSpace, FileId};
use super::{DiskSpace, PendingDrop, SCARCE_PERCENT};
use crate::core::{CoreView, Dispatcher};
use crate::state::journal::Journal;
use crate::state::queue::PageLoadState;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::table::Queues;

/// A message that becomes a dead letter within this time adds to the disk. An older one has waited in a backlog, and
/// frees what its dead letter takes, so a backlog loses nothing by being rejected.
const FRESH_TIME: Duration = Duration::from_secs(2);

/// Whether the disk takes a dead letter, whose original keeps its space until the next checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadLetterRoom {
    Free,
    /// There is room once leftovers have been dropped.
    Borrowed,
    /// There is room only if a checkpoint frees some.
    Taken,
}

impl Dispatcher {
    /// Makes leftovers give way for messages that wait to join the dead-letter queue `name`.
    pub(crate) fn claim_dead_letter_room(&mut self, name: &str) {
        let id = self.view().dead_letter_file(name);
        self.disk.files[id].await_room(AwaitedSpace::Backlog);
    }

    /// Counts a dead letter that is about to join `target`. On a nearly full disk, leftovers make room for it.
    pub(in crate::core) fn admit_dead_letter(&mut self, target: QueueKey, letter: &Message, now: Now) {
        let id = self.disk.files.of(&self.queues[target]);
        if is_fresh(letter, now) {
            self.drop_leftovers(id, disk_bytes(letter.size()));
        }

        let by = RejectedBy::of(letter, &self.groups);
        self.disk.dead_letters.record_new(&self.queues[target], letter.size(), by, &mut self.journal);
    }

    /// Records that a message of `size` bytes has left the queue as a dead letter. That frees nothing for new
    /// messages, which would otherwise take the reserve that further dead letters need.
    pub(crate) fn record_moved_out(&mut self, key: QueueKey, size: u32) {
        if let Some(queue) = self.queues.get(key) {
            self.disk.tracked.use_freed(key, queue, size);
        }
    }

    /// Drops the oldest expendable dead letters in memory, and requests further ones if they are too few. Returns
    /// whether `pending` is to be continued.
    pub(super) fn drop_dead_letters(&mut self, key: QueueKey, pending: &mut PendingDrop) -> bool {
        let before = self.queues[key].bytes();
        let mut next = self.disk.dead_letters.checked_below(&self.queues[key]);
        let mut is_done = false;
        while !is_done && let Some(entry) = self.queues[key].next_waiting(next) {
            let seq = entry.seq;
            let size = entry.message.size();
            next = seq + 1;
            if self.is_expendable(key, entry) && self.drop_waiting(key, Some(seq), DropCause::DiskFull) {
                is_done = pending.count_dropped(size.into());
            }
        }

        let queue = &self.queues[key];
        if !is_done {
            next = next.max(queue.spilled_from());
        }
        self.disk.dead_letters.record_search(queue, next, before - queue.bytes(), &mut self.journal);
        if is_done || next >= queue.tail() {
            return false;
        }

        if next == queue.spilled_from() && queue.cache_memory() < self.disk.cache_bytes_max {
            self.request_load(key);
        } else if queue.load() == PageLoadState::Idle {
            // Read past the cache, which is full of dead letters that must stay.
            self.load(key, Some((next, None)));
        }
        true
    }

    /// Continues a pending drop of dead letters in a page that was read past the cache, and that has all waiting
    /// messages from `from` up to `next`. Removes the dropped ones from `entries`.
    pub(in crate::core) fn drop_scanned_dead_letters(
        &mut self,
        key: QueueKey,
        from: Seq,
        next: Seq,
        entries: &mut Vec<QueueEntry>,
    ) {
        let queue = &self.queues[key];
        let is_next_page = from == self.disk.dead_letters.checked_below(queue);
        let reference = self.queues.reference(key);
        if !is_next_page || !self.disk.dead_letters.has(queue) {
            return;
        }
        let Some(mut pending) = self.disk.take_pending_drop(reference) else { return };

        let before = queue.bytes();
        let mut done_at = None;
        entries.retain(|entry| {
            let is_dropped =
                done_at.is_none() && self.is_expendable(key, entry) && self.drop_stored(key, entry);
            if is_dropped && pending.count_dropped(entry.message.size().into()) {
                done_at = Some(entry.seq + 1);
            }
            !is_dropped
        });

        let queue = &self.queues[key];
        self.disk.dead_letters.record_search(
            queue,
            done_at.unwrap_or(next),
            before - queue.bytes(),
            &mut self.journal,
        );
        if done_at.is_none() {
            self.disk.return_pending_drop(reference, pending);
        }
    }

    /// Drops a message that waits beyond the cache. Returns `false` if it does not wait there.
    fn drop_stored(&mut self, key: QueueKey, entry: &QueueEntry) -> bool {
        let size = entry.message.size();
        let dropped = Outflow::Dropped(DropCause::DiskFull);
        let Some(left) = self.queues[key].discard_beyond(entry.seq, size, dropped, &mut self.budget) else {
            return false;
        };
        self.exit(key, left);
        true
    }

    fn is_expendable(&self, key: QueueKey, entry: &QueueEntry) -> bool {
        let by = RejectedBy::of(&entry.message, &self.groups);
        by.is_some_and(|by| self.disk.dead_letters.is_expendable(&self.queues[key], entry.seq, by))
    }
}

impl DiskSpace {
    /// Forgets the dead letters and the grace of a stored queue that is removed.
    pub(crate) fn forget_rows(&mut self, id: QueueId, journal: &mut Journal) {
        self.dead_letters.forget(id, journal);
        self.graces.forget(id, journal);
    }

    /// Restores a row of the space `Broker`, if it is about dead letters or a grace.
    pub(crate) fn restore_row(&mut self, key: &[u8], value: &[u8], queues: &Queues, journal: &mut Journal) {
        self.dead_letters.restore(key, value, queues, journal);
        self.graces.restore(key, value, queues, journal);
    }
}

impl CoreView<'_> {
    /// Whether the disk has room for another message in the dead-letter queue `name`.
    pub(crate) fn dead_letter_room(self, name: &str) -> DeadLetterRoom {
        let file = &self.disk.files[self.dead_letter_file(name)];
        if !self.disk.store_is_full && file.is_below(Ceiling::Replacing) {
            DeadLetterRoom::Free
        } else if file.reclaimable().is_some() {
            DeadLetterRoom::Borrowed
        } else {
            DeadLetterRoom::Taken
        }
    }

    /// Whether a rejected message is dropped instead of joining the dead-letter queue `name`: its dead letter would
    /// be a leftover, the disk is nearly full, and leftovers have borrowed nothing that could make room.
    pub(crate) fn misses_dead_letter(self, name: &str, message: &Message, by: RejectedBy, now: Now) -> bool {
        let file = &self.disk.files[self.dead_letter_file(name)];
        let blocks = self.dead_letter_queue(name).is_some_and(|queue| queue.overflow() == Overflow::Block);
        file.percent() >= SCARCE_PERCENT
            && file.reclaimable().is_none()
            && self.disk.dead_letters.needs_no_confirmation(by)
            && is_fresh(message, now)
            && !blocks
    }

    /// The file of the dead-letter queue `name`, or the store's own if that queue does not exist yet.
    fn dead_letter_file(self, name: &str) -> FileId {
        self.dead_letter_queue(name).map_or(FileId::OWN, |queue| self.disk.files.of(queue))
    }
}

fn is_fresh(message: &Message, now: Now) -> bool {
    now.wall < message.published().plus_secs(FRESH_TIME.as_secs())
}
