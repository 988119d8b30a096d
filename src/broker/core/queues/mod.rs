//! Creating and removing queues, and returning deliveries to them.

mod age_limit;
mod exit;
pub(crate) mod expiry;
pub(crate) mod owners;
pub(crate) mod paging;
mod spill;

use hashbrown::HashSet;
use tidegate_model::delivery_report::Reason;
use tidegate_model::storage::RowSpace;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{GroupKey, Now, Outflow, QueueKey, QueueLimits, Seq, topic};

use super::Dispatcher;
use super::named::dead_letters::{DeadLetterOutcome, DeadLetterReason};
use super::named::delays::delay_after;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::expiry::ExpiryPass;
use crate::state::queue::group::named::DeliveryAttempt;
use crate::state::queue::{PageLoadState, Queue, QueueOwner};
use crate::state::session::ServedQueues;
use crate::state::session::in_flight::DeliverySlot;

impl Dispatcher {
    /// Creates an empty queue with the limits that are configured for `name`. A `durable` queue is also
    /// created in the store.
    pub(crate) fn create_queue(&mut self, owner: QueueOwner, durable: bool, name: &str) -> QueueKey {
        let id = durable.then(|| self.queues.new_id());
        if let Some(id) = id {
            self.journal.create_queue(id);
            // Store an empty row of indexed headers, so that the store indexes for selectors from the first
            // message on.
            if owner.group().is_some() && topic::is_queue(name) {
                self.journal.put(
                    RowSpace::Broker,
                    IndexedHeaders::key(id),
                    IndexedHeaders::default().encode(),
                );
            }
        }
        let queue = Queue::new(owner, self.queues.new_serial(), id, self.limits_of(owner, name));
        self.add_queue(name, queue)
    }

    /// The configured limits of the queue that `owner` has under `name`.
    pub(crate) fn limits_of(&self, owner: QueueOwner, name: &str) -> QueueLimits {
        match owner {
            QueueOwner::Session(_) => self.limits.limits_of_session(name).limits,
            QueueOwner::Group(_) => self.limits.limits_of(name).limits,
        }
    }

    /// Removes a queue with everything in it.
    pub(super) fn remove_queue(&mut self, key: QueueKey) {
        self.timers.set_pass(key, &mut self.queues[key], ExpiryPass::None);
        self.release_delayed(key);
        let mut queue = self.queues.remove(key);
        self.blockages.forget(key);
        self.ledgers.close(key, &mut queue);
        self.stats.dropped_with_session += queue.messages();
        queue.release(&mut self.budget);
        if let PageLoadState::Asked { reserved, .. } = queue.load() {
            self.budget.unreserve(reserved);
            self.loads.end();
        }
        if let Some(id) = queue.id() {
            self.disk.forget_rows(id, &mut self.journal);
            self.journal.delete_queue(id);
        }
        let reason =
            if queue.owner().group().is_some() { Reason::QueueDeleted } else { Reason::SessionEnded };
        self.reports.on_run_left(key, 0..Seq::MAX, reason, &mut self.journal);
        // Start the reads that wait: the removed queue's page may have been the last one in flight.
        self.request_waiting_pages();
    }

    /// Returns the deliveries of consumers that leave to their queues. A consumer works in order, so only its
    /// oldest that is not `excused` has failed. Returns the groups whose deliveries the caller must resume.
    pub(super) fn give_back_all(
        &mut self,
        oldest_first: Vec<DeliverySlot>,
        excused: &ServedQueues,
        now: Now,
    ) -> Vec<GroupKey> {
        let mut consumers = HashSet::new();
        let mut groups = Vec::new();
        for slot in oldest_first {
            let consumer = slot.redelivery_copy.as_ref().and_then(|redelivery_copy| redelivery_copy.consumer);
            let is_excused = excused.excuses(slot.queue, slot.number());
            let has_failed = !is_excused && consumers.insert((slot.queue.key, consumer));
            let attempt = if has_failed { DeliveryAttempt::Failed } else { DeliveryAttempt::Untried };
            groups.extend(self.give_back(slot, attempt, now));
        }
        groups
    }

    /// Returns an unacknowledged message to its place in a group's queue, now or after its delay. One that has
    /// failed too often becomes a dead letter. Returns the group, whose deliveries the caller must resume.
    pub(crate) fn give_back(
        &mut self,
        slot: DeliverySlot,
        attempt: DeliveryAttempt,
        now: Now,
    ) -> Option<GroupKey> {
        let DeliverySlot { seq, size, queue: from, redelivery_copy, .. } = slot;
        let mut redelivery_copy = redelivery_copy?;
        self.budget.sub_unsettled(redelivery_copy.memory());
        let group = self.queues.current(from)?.owner().group();
        self.stats.returned += 1;
        redelivery_copy.redeliveries = group.map_or(0, |group| self.groups[group].count_return(seq, attempt));
        let is_dead = self.enqueue_dead_letter(from, &redelivery_copy, DeadLetterReason::Redeliveries, now)
            == DeadLetterOutcome::Enqueued;
        if is_dead {
            let left = self.queues[from.key].settle(seq, size, Outflow::DeadLetter, &mut self.budget);
            self.exit(from.key, left.written());
        } else if attempt == DeliveryAttempt::Failed
            && let Some(delay) =
                self.groups[group?].def().and_then(|def| delay_after(redelivery_copy.redeliveries, def))
        {
            self.delay_job(from.key, seq, redelivery_copy, now.mono + delay);
        } else {
            self.put_back(from.key, redelivery_copy.into_entry(seq));
        }
        group
    }

    /// Lets a message that was handed out wait in its place again, where selectors and bridges find it too.
    pub(super) fn put_back(&mut self, key: QueueKey, entry: QueueEntry) {
        let seq = entry.seq;
        let queue = &mut self.queues[key];
        queue.give_back(entry, &mut self.budget);
        if let Some(group) = queue.owner().group() {
            self.groups[group].rescan(seq, queue.spilled_from());
            self.groups[group].offer_to_bridges(seq);
        }
    }

    /// Forgets earlier deliveries of the message `seq`, so that it is not resent. For a message that is
    /// removed or skipped without its consumer's acknowledgement.
    pub(crate) fn forget_delivery(&mut self, queue: QueueKey, seq: Seq) {
        if let QueueOwner::Session(key) = self.queues[queue].owner() {
            self.sessions[key].take_resend(seq);
        }
        self.groups.forget_message(&mut self.queues[queue], seq);
    }

    /// Skips the first message of a bridge's stored queue, which no `out` rule matches any more. It stays in
    /// the queue.
    #[inline(never)]
    pub(super) fn skip_unmatched(&mut self, queue: QueueKey) {
        if let Some(entry) = self.queues[queue].hand_out(&mut self.budget) {
            self.queues[queue].postpone_unmatched(entry.seq);
            self.forget_delivery(queue, entry.seq);
        }
    }

    /// Enters a new or recovered queue into the tables.
    pub(crate) fn add_queue(&mut self, name: &str, queue: Queue) -> QueueKey {
        let key = self.queues.insert(queue);
        self.ledgers.open(name, key, &mut self.queues[key]);
        self.place_queue(key);
        key
    }
}
