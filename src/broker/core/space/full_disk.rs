//! Carries out what `space` decides about the messages that fill a disk: expired ones leave, and the oldest
//! ones of leftovers and of `drop-head` make room.

use std::collections::BTreeSet;
use std::iter::successors;

use tidegate_model::storage::disk_bytes;
use tidegate_model::{DropCause, Message, Mono, Now, Overflow, QueueKey, Seq, StoreEvent};

use super::files::FileId;
use super::footprints::QueueFootprints;
use super::sharers::{receivers, schedule_shared_drop};
use super::{DiskWatchState, PendingDrop, SCARCE_PERCENT};
use crate::core::Dispatcher;
use crate::core::queues::owners::QueueOwnerView;

impl Dispatcher {
    /// Records the disk usage that the store reports. Returns `true` if a fill percentage or a queue's part in it has changed, so
    /// that [`review_disks`](Self::review_disks) is due.
    pub(crate) fn count_disk(&mut self, event: &StoreEvent) -> bool {
        let disk = &mut self.disk;
        let budget = &mut self.budget;
        match *event {
            StoreEvent::Capacity(capacity) => disk.set_capacity(None, capacity, budget),
            StoreEvent::Backlog(backlog, capacity) => disk.set_capacity(Some(backlog), capacity, budget),
            StoreEvent::Room(backlog, room) => disk.set_room(backlog, room, budget),
            StoreEvent::Footprints(ref measured) => {
                disk.footprints = QueueFootprints::new(measured);
                true
            }
            _ => false,
        }
    }

    /// Adds finished writes to the disk usage. Returns `true` if a fill percentage has changed: the caller
    /// then runs [`review_disks`](Self::review_disks), and calls this function again.
    pub(crate) fn count_durable(&mut self) -> bool {
        self.disk.count_durable(&self.journal, &mut self.budget)
    }

    /// Whether the periodic check of disk space is due. After `true`, the caller must run that check.
    #[inline]
    pub(crate) fn take_due_review(&mut self, now: Mono) -> bool {
        self.disk.take_due_review(now)
    }

    /// Tells the accounting of disk space that an operator has moved a message between queues.
    pub(crate) fn record_move(&mut self) {
        self.disk.record_move();
    }

    /// Updates the grace of the queue's consumer, which may have connected, acknowledged a message or left.
    #[inline]
    pub(in crate::core) fn update_grace(&mut self, key: QueueKey, now: Mono) {
        let queue = &self.queues[key];
        let owners = QueueOwnerView::new(&self.sessions, &self.groups);
        if queue.is_persistent() && owners.is_subscriber(queue) {
            self.disk.graces.update(queue, owners.is_connected(queue), &mut self.journal, now);
        }
    }

    /// Applies `store.stalled_sessions_give_way`.
    pub(crate) fn set_stalled_sessions_give_way(&mut self, give_way: bool) {
        self.limits.stalled_sessions_give_way = give_way;
        self.disk.stalled_sessions_give_way = give_way;
    }

    /// Removes expired messages where a disk fills, and decides which queues must stop growing or drop
    /// messages. Returns the queues whose clients may be [stalled](super::DiskSpace::stalled_clients), the
    /// largest first.
    #[inline(never)]
    pub(crate) fn review_disks(&mut self, now: Now) -> Vec<QueueKey> {
        let owners = QueueOwnerView::new(&self.sessions, &self.groups);
        match self.disk.begin_review(&self.queues, owners, now.mono) {
            DiskWatchState::Off => return Vec::new(),
            DiskWatchState::Begins => self.timers.move_passes(&mut self.queues, now.mono),
            DiskWatchState::Continues => {}
        }
        for key in Vec::from(self.disk.swept()) {
            self.begin_pass(key, now);
        }

        let owners = QueueOwnerView::new(&self.sessions, &self.groups);
        let largest = self.disk.end_review(&self.queues, owners);
        for &key in &largest {
            if self.disk.is_past_grace(key, &self.queues[key], owners) {
                self.disk.graces.revoke(&self.queues[key], &mut self.journal);
            }
        }
        self.disk.graces.store_all(&mut self.journal);
        largest
    }

    /// Drops older messages to make disk space for one of `size` bytes that is to join the queue. With
    /// `capped_only`, only topics that have reached their disk limit (`disk_part`) lose messages. Returns
    /// `false` if the new message must be dropped instead.
    #[inline(never)]
    pub(in crate::core) fn displace(&mut self, key: QueueKey, size: u32, capped_only: bool) -> bool {
        let id = self.disk.files.of(&self.queues[key]);
        if !capped_only && self.drop_leftovers(id, disk_bytes(size)) {
            return true;
        }

        while let Some(longest) = self.disk.backlog_to_shorten(key, capped_only, &self.queues, self.owners())
        {
            let before = self.queues[longest].messages();
            self.disk.schedule_drop(longest, &self.queues[longest], size.into(), capped_only);
            if self.drop_pending(longest) || self.queues[longest].messages() < before || !capped_only {
                return true;
            }
        }
        !capped_only || self.queues[key].overflow() != Overflow::DropHead
    }

    /// Drops leftovers that take `bytes` of the file `id`, unless an earlier drop has freed enough. Returns `false` if
    /// they have borrowed nothing.
    pub(super) fn drop_leftovers(&mut self, id: FileId, bytes: u64) -> bool {
        let file = &mut self.disk.files[id];
        if file.percent() < SCARCE_PERCENT {
            return false;
        }
        if file.reclaimable().is_some() && file.freed_ahead_bytes >= bytes {
            file.freed_ahead_bytes -= bytes;
            return true;
        }

        let owners = QueueOwnerView::new(&self.sessions, &self.groups);
        let freed_bytes = self.disk.reclaim(id, self.disk.batch_bytes().max(bytes), &self.queues, owners);
        self.disk.files[id].freed_ahead_bytes = freed_bytes.saturating_sub(bytes);
        for key in self.disk.queues_with_pending_drops(&self.queues) {
            self.drop_pending(key);
        }
        freed_bytes > 0
    }

    /// Drops old messages for the publishers that wait for disk space, and resumes the drops that have lacked
    /// memory for a page.
    pub(crate) fn make_room_for_waiting(&mut self) {
        // Retry those publishers at each check. If nothing is left to drop, no room comes, and they must be rejected.
        if self.disk.files.all().any(|(_, file)| file.is_awaited()) {
            self.wake_publishers();
        }

        self.disk.schedule_drops_for_waiting(&self.queues, QueueOwnerView::new(&self.sessions, &self.groups));
        for key in self.disk.queues_with_pending_drops(&self.queues) {
            self.drop_pending(key);
        }
    }

    /// Drops the old messages that the queue has been told to give up for disk space. Those that are only on
    /// disk are requested, and dropped later. Returns `false`, and cancels the rest, if too few messages may
    /// be dropped.
    #[inline(never)]
    pub(in crate::core) fn drop_pending(&mut self, key: QueueKey) -> bool {
        let mut sharers = BTreeSet::new();
        let is_covered = self.drop_pending_of(key, &mut sharers);
        while let Some(sharer) = sharers.pop_first() {
            self.drop_pending_of(sharer, &mut sharers);
        }
        is_covered
    }

    /// Does that for one queue, and adds the queues that have to drop the same messages to `sharers`.
    fn drop_pending_of(&mut self, key: QueueKey, sharers: &mut BTreeSet<QueueKey>) -> bool {
        let queue_ref = self.queues.reference(key);
        let Some(mut pending) = self.disk.take_pending_drop(queue_ref).filter(|drop| drop.bytes() > 0) else {
            return true;
        };
        let queue = &self.queues[key];
        if queue.overflow() != Overflow::DropHead {
            // Cancel the drop if the queue is no leftover any more, as when its client has returned.
            if self.disk.leftover_bytes(key, queue, self.owners()) == 0 {
                return false;
            }
            if self.disk.dead_letters.has(queue) {
                let continues = self.drop_dead_letters(key, &mut pending);
                if continues {
                    self.disk.return_pending_drop(queue_ref, pending);
                }
                return continues;
            }
        }

        let has_parts = self.disk.has_parts();
        loop {
            // First drop the messages whose topic has reached its own disk limit (`disk_part`).
            let capped = if has_parts { self.oldest_capped(key, &pending) } else { None };
            if capped.is_none() {
                if has_parts && self.disk.may_have_capped_on_disk(&self.queues[key]) {
                    self.request_load(key);
                    break;
                }
                pending.forget_capped();
            }

            let oldest = self.oldest_droppable(key, capped.unwrap_or(0)).map(|(_, message)| message);
            let is_shared = oldest.as_ref().is_some_and(|message| {
                let is_their_topic =
                    pending.shared_with.is_some_and(|payer| receivers(self, message).contains(&payer));
                pending.take_shared(message, is_their_topic)
            });
            let before = self.queues[key].bytes();
            if (!is_shared && pending.bytes() == 0) || !self.drop_waiting(key, capped, DropCause::DiskFull) {
                break;
            }
            if is_shared {
                continue;
            }

            if let Some((message, least_bytes)) = oldest.zip(pending.least_sharer_bytes) {
                schedule_shared_drop(self, key, &message, least_bytes, sharers);
            }
            if pending.count_dropped(before - self.queues[key].bytes()) {
                return true;
            }
        }
        let continues = pending.bytes() > 0 && self.queues[key].is_spilled();
        if continues {
            self.disk.return_pending_drop(queue_ref, pending);
        }
        continues
    }

    /// The queue's oldest droppable message in memory whose topic has reached its disk limit (`disk_part`).
    /// Later calls skip the messages before that one.
    fn oldest_capped(&mut self, key: QueueKey, pending: &PendingDrop) -> Option<Seq> {
        loop {
            let (seq, message) = self.oldest_droppable(key, self.queues[key].spares_below)?;
            if pending.is_capped(self.storage_of(message.topic()).disk_part) {
                return Some(seq);
            }
            self.queues[key].spares_below = seq + 1;
        }
    }

    /// The queue's oldest message in memory that may be dropped, from the number `from` on.
    fn oldest_droppable(&self, key: QueueKey, from: Seq) -> Option<(Seq, Message)> {
        let queue = &self.queues[key];
        let mut waiting = successors(queue.next_waiting(from), |entry| queue.next_waiting(entry.seq + 1));
        let entry = waiting.find(|entry| self.sessions.may_drop(queue.owner(), entry.seq))?;
        Some((entry.seq, entry.message.clone()))
    }
}
