//! Creating and removing queues, and returning deliveries to them.

use tidegate_model::api::table::{GroupKey, QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::storage::Seq;
use tidegate_model::time::Now;
use tidegate_model::topic;

use super::Dispatcher;
use crate::queue::window::Entry;
use crate::queue::{Load, Owner, Queue};
use crate::session::inflight::Slot;

impl Dispatcher {
    pub(crate) fn create_queue(&mut self, owner: Owner, durable: bool, name: &str) -> QueueKey {
        let id = durable.then(|| {
            let id = self.queues.new_id();
            self.journal.create_queue(id);
            id
        });
        if let Some(id) = id.filter(|_| topic::is_queue(name)) {
            self.begin_indexing(id);
        }
        let queue = Queue::new(owner, self.queues.new_serial(), id, self.limits_of_queue(name));
        self.add_queue(name, queue)
    }

    /// Removes a queue with everything in it.
    pub(crate) fn remove_queue(&mut self, key: QueueKey) {
        self.cancel_pass(key);
        let mut queue = self.queues.remove(key);
        self.ledgers.close(key, &mut queue);
        self.stats.dropped_with_session += queue.messages();
        queue.release(&mut self.budget);
        if let Load::Asked { reserved, .. } = queue.load() {
            self.budget.unreserve(reserved);
            self.loads.in_flight -= 1;
        }
        if let Some(id) = queue.id() {
            self.journal.delete_queue(id);
        }
        // Its page may have been the last one in flight, for which others wait.
        self.serve_wanted();
    }

    /// A shared queue's message comes back from a member.
    pub(crate) fn give_back(&mut self, mut slot: Slot, now: Now) -> Option<GroupKey> {
        let held = slot.held.take()?;
        self.budget.sub_unsettled(held.memory());
        let queue = self.queues.get(slot.queue.key)?;
        if queue.serial() != slot.queue.serial {
            return None;
        }
        self.stats.returned += 1;
        if let Owner::Group(group) = queue.owner()
            && let Some(named) = self.groups[group].as_named_mut()
        {
            let count = named.count_return(slot.seq);
            if self.dead_letter_if_exhausted(group, &slot, &held, count, now) {
                return Some(group);
            }
        }
        let queue = &mut self.queues[slot.queue.key];
        queue.give_back(
            Entry { seq: slot.seq, message: held.message, options: held.options },
            &mut self.budget,
        );
        match queue.owner() {
            Owner::Group(group) => {
                self.groups[group].rescan(slot.seq, queue.spilled_from());
                Some(group)
            }
            Owner::Session(_) => None,
        }
    }

    /// The session of the bridge whose queue is called `name`.
    pub(crate) fn link_session(&self, name: &str) -> Option<SessionKey> {
        if name.starts_with(LINK_PREFIX) { self.sessions.of_client(name) } else { None }
    }

    /// The session's own queue, and the one for what it has in memory alone.
    pub(crate) fn queues_of_session(&self, key: SessionKey) -> impl Iterator<Item = QueueKey> + use<> {
        let session = &self.sessions[key];
        std::iter::once(session.queue).chain(session.memory.map(|group| self.groups[group].queue()))
    }

    /// A message has left its queue without its consumer: nothing of it is to be repeated.
    pub(crate) fn forget_delivery(&mut self, queue: QueueKey, seq: Seq) {
        if let Owner::Session(key) = self.queues[queue].owner() {
            let session = &mut self.sessions[key];
            if let Some(id) = session.resend.remove(&seq) {
                session.inflight.remove(id);
            }
        }
        self.forget_returns(queue, seq);
    }

    /// The message in front of a bridge's stored queue is unmatched: the bridge continues behind it.
    #[inline(never)]
    pub(super) fn skip_unmatched(&mut self, queue: QueueKey) {
        if let Some(entry) = self.queues[queue].hand_out(&mut self.budget) {
            self.queues[queue].set_aside_unmatched(entry.seq);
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
