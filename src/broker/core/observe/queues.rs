//! A queue as an operator sees it.

use tidegate_model::status::{Forwarding, QueueFigures, QueueKind};
use tidegate_model::{QueueKey, SessionKey, Wall};

use crate::core::CoreView;
use crate::state::queue::{Queue, QueueOwner};

impl<'a> CoreView<'a> {
    /// Whether a bridge forwards the queue's messages, and may do so now.
    pub(crate) fn forwarding(self, queue: &Queue) -> Option<Forwarding> {
        let of_bridge = |key: SessionKey| match self.sessions[key].awaits_unmetered() {
            true => Forwarding::AwaitsUnmetered,
            false => Forwarding::Forwarded,
        };
        match queue.owner() {
            QueueOwner::Session(key) => {
                (self.owners().kind(queue) == QueueKind::Bridge).then(|| of_bridge(key))
            }
            QueueOwner::Group(key) => self.groups[key].bridges(self.sessions).map(of_bridge).max(),
        }
    }

    /// Collects the figures of a queue that operators see.
    pub(crate) fn queue_figures(self, queue: &'a Queue) -> QueueFigures<'a> {
        let connected = self.owners().is_connected(queue);
        let key = self.key_of(queue);
        let kind = self.owners().kind(queue);
        let consumers = match queue.owner() {
            QueueOwner::Group(key) if kind == QueueKind::Named => self.groups[key].members().len(),
            _ => connected.into(),
        };
        let forwarding = self.forwarding(queue);
        let postponed = if kind == QueueKind::Session && connected { queue.messages_postponed() } else { 0 };
        let to_reread = if self.rereads.is_planned(key) { postponed } else { 0 };
        QueueFigures {
            name: self.owners().name(queue),
            kind,
            id: queue.id(),
            persistent: queue.is_persistent(),
            connected,
            consumers,
            messages: queue.messages(),
            bytes: queue.bytes(),
            in_flight: self.in_flight_from(key),
            delayed: self.delays.count_waiting(key).saturating_add(to_reread.try_into().unwrap_or(u32::MAX)),
            awaiting_subscribe: postponed - to_reread,
            paused: self.delays.is_paused(key),
            is_full: queue.is_full(),
            forwarding: forwarding.unwrap_or_default(),
            in_memory_bytes: queue.cache_memory(),
            spilled: queue.is_spilled(),
            counters: queue.counters(),
            waiting_since: self.oldest_of(queue),
            clients: None,
        }
    }

    /// When the oldest message of a queue was published, whether it waits or is in flight, as far as it is
    /// known. `None` too if the queue only waits for an unmetered link.
    pub(crate) fn oldest_of(self, queue: &Queue) -> Option<Wall> {
        if self.awaits_unmetered(queue) {
            return None;
        }
        let key = self.key_of(queue);
        let in_flight = |session: SessionKey| self.oldest_in_flight(&self.sessions[session], key);
        let sent = match queue.owner() {
            QueueOwner::Session(session) => in_flight(session),
            QueueOwner::Group(group) => {
                self.groups[group].members().iter().filter_map(|member| in_flight(member.session)).min()
            }
        };
        // Ignore messages whose `out` rule was removed: they wait on purpose, and are not late.
        let waiting = match queue.messages_unmatched() {
            0 => queue.waiting_since(),
            _ => queue.matched_since(),
        };
        let delayed = self.delays.next(key, 0).map(|(_, copy)| copy.message.published());
        [sent, waiting, delayed].into_iter().flatten().min()
    }

    fn awaits_unmetered(self, queue: &Queue) -> bool {
        match queue.owner() {
            QueueOwner::Session(key) => self.sessions[key].awaits_unmetered(),
            QueueOwner::Group(key) => {
                let members = self.groups[key].members();
                !members.is_empty()
                    && members.iter().all(|member| self.sessions[member.session].awaits_unmetered())
            }
        }
    }

    fn key_of(self, queue: &Queue) -> QueueKey {
        match queue.owner() {
            QueueOwner::Session(key) => self.sessions[key].queue(),
            QueueOwner::Group(key) => self.groups[key].queue(),
        }
    }
}
