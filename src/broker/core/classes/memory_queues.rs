//! The queues for topics of the class `memory`, whose messages are never written.
//!
//! Each session that gets such messages has one more queue for them: a group with the session as its only
//! member. It is bounded like any other queue without a copy in the store, and where those go to disk, it
//! drops its oldest messages. It ends with the session, or with the process. A named queue and a shared
//! subscription keep one order for all their messages, so they store these like others.

use tidegate_model::{
    DropCause, GroupKey, Message, Now, Overflow, Qos, QueueKey, QueueLimits, Seq, SessionKey,
    SubscribeOptions,
};

use super::TopicStorage;
use crate::core::Dispatcher;
use crate::state::queue::cache::{QueueEntry, added_memory};
use crate::state::queue::group::{Group, Member};
use crate::state::queue::{Queue, QueueOwner};
use crate::state::router::{Route, Sink};
use crate::state::session::OutgoingMessage;
use crate::state::session::in_flight::RedeliveryCopy;

/// The name of a client's memory queue in the status is this prefix, followed by the client ID.
const MEMORY_PREFIX: &str = "$memory/";

impl Dispatcher {
    /// Whether this topic's messages are stored on disk, and up to which fill level.
    pub(in crate::core) fn storage_of(&mut self, topic: &str) -> TopicStorage {
        self.classes.storage_of(topic, &mut self.router)
    }

    /// Creates the queue for `memory` topics, if missing, in each session that `routes` reach with QoS 1 or
    /// 2.
    pub(in crate::core) fn make_memory_queues(&mut self, routes: &[Route]) {
        for route in routes {
            if let Sink::Session(key) = route.sink
                && route.grant.qos != Qos::AtMostOnce
            {
                self.make_memory_queue(key);
            }
        }
    }

    /// Creates the session's queue for topics with the durability `memory`, unless it has one.
    pub(in crate::core) fn make_memory_queue(&mut self, session: SessionKey) {
        if self.sessions[session].memory_group().is_some() {
            return;
        }
        let name = format!("{MEMORY_PREFIX}{}", self.sessions[session].client_id());
        let own = self.limits.limits_of_session(self.sessions[session].client_id()).limits;
        let limits = QueueLimits { overflow: Overflow::DropHead, ..own };
        // Put the queue into a group with the session as its only member: a session owns only one queue.
        let key = self.groups.next_key();
        let serial = self.queues.new_serial();
        let queue = self.queues.insert(Queue::new(QueueOwner::Group(key), serial, None, limits));
        self.ledgers.open(self.sessions[session].client_id(), queue, &mut self.queues[queue]);
        let key = self.groups.insert_unlisted(Group::new(&name, "", queue));
        let all = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
        let member = Member {
            session,
            qos: all.qos,
            retain_as_published: true,
            subscription_id: None,
            consumer: None,
        };
        self.groups.join(key, member, &mut self.sessions);
        self.sessions[session].attach_memory_group(key);
    }

    /// Moves the backlogs of slow clients to disk, the largest first, until `message` fits into memory. So a message
    /// of a `memory` topic costs them none of theirs. Call it before the plan, since it renumbers their queues.
    pub(in crate::core) fn spill_slow_clients(&mut self, message: &Message) {
        while !self.budget.fits_volatile_half(added_memory(message))
            && !self.disk.store_is_full()
            && let Some((1.., key)) = self.largest_volatile()
            && !self.owners().is_in_memory(&self.queues[key])
        {
            self.spill_queue(key, true);
            self.flow.give_up(&mut self.queues[key]);
        }
    }

    /// Makes room for `message` in a queue for `memory` topics: first by evicting cached messages of stored
    /// queues, then by dropping the queue's own oldest messages.
    pub(in crate::core) fn make_room_in_memory(&mut self, key: QueueKey, message: &Message) {
        let added = added_memory(message);
        if !self.budget.has_room(added) {
            self.reclaim(added);
        }
        while self.is_short_of_memory(key, message) && self.drop_oldest(key, DropCause::MemoryFull) {}
    }

    /// Delivers from a session's queue for `memory` topics while the client has room for more in flight.
    pub(in crate::core) fn pump_memory(&mut self, key: GroupKey, now: Now) {
        let group = &self.groups[key];
        let Some(session) = group.members().first().map(|member| member.session) else { return };
        let queue = group.queue();
        if self.delays.is_blocked(queue) && !self.redeliver_due(session, queue, now) {
            return;
        }

        let share = self.sessions[session].share();
        // Find the sequence number from which messages must wait for older ones in other queues.
        let blocked_from = if self.sessions[session].has_older_first(&self.queues) {
            0
        } else {
            share.map_or(Seq::MAX, |share| share.memory_blocked_from)
        };
        while let Some(front) = self.queues[queue].front() {
            if self.has_expired(&self.queues[queue], &front.message, &front.options, now.wall) {
                self.drop_expired(queue, front.seq, now);
                continue;
            }
            let Some(front) = self.queues[queue].next_matched() else { break };
            let takes = self.sessions[session].takes(front.message.size(), self.limits.inflight_bytes_max);
            if front.seq >= blocked_from || !takes || !self.sessions[session].takes_copies(&front.options) {
                break;
            }
            // Check only the ACL again, not the routing: a queued message leaves from this queue, even if new
            // ones on its topic now join another queue of the bridge.
            if !self.sessions[session].may_receive(&front.message) {
                self.drop_denied(queue);
                continue;
            }
            self.hand_out_in_memory(session, queue);
        }
        self.on_consumer_progress(queue, now);
    }

    /// Delivers the first message of a queue for `memory` topics. The session keeps a copy until the message
    /// is acknowledged or returns to the queue.
    fn hand_out_in_memory(&mut self, session: SessionKey, key: QueueKey) {
        debug_assert!(self.queues[key].is_volatile(), "a queue for memory topics is never written");
        let queue = self.queues.reference(key);
        debug_assert!(
            !self.sessions[session].has_older_first(&self.queues),
            "I3: messages stored under earlier topic rules leave first"
        );
        let handed_to = self.queues[key].handed_to();
        let Some(QueueEntry { seq, message, options }) = self.queues[key].hand_out_matched(&mut self.budget)
        else {
            return;
        };
        let redeliveries = if seq < handed_to { 1 } else { 0 };
        let redelivery_copy = RedeliveryCopy::new(message.clone(), options.clone(), redeliveries);
        self.budget.add_unsettled(redelivery_copy.memory());
        let redelivery_copy = Some(Box::new(redelivery_copy));
        let after = self.queues[key].joined(seq);
        self.send(
            session,
            OutgoingMessage { queue, seq, message: &message, options, redelivery_copy, after },
        );
    }

    /// Frees memory by dropping the oldest quarter of the largest memory-only queue, but only if that queue is
    /// for topics with the durability `memory`. Returns `false` otherwise.
    pub(in crate::core) fn reclaim_in_memory(&mut self) -> bool {
        let Some((memory @ 1.., key)) = self.largest_volatile() else { return false };
        if !self.owners().is_in_memory(&self.queues[key]) {
            return false;
        }
        while self.queues[key].cache_memory() > memory / 4 * 3 {
            if !self.drop_oldest(key, DropCause::MemoryFull) {
                break;
            }
        }
        true
    }

    /// Drops the newest quarter of the largest memory-only queue, to make room for the queue `needy`. Returns
    /// `false`, and drops nothing, if `needy` is itself large or the largest.
    pub(in crate::core) fn drop_from_largest(&mut self, needy: QueueKey) -> bool {
        // Drop nothing for a queue that is large itself: a slow client must not cost another one its messages.
        if self.queues[needy].cache_memory() >= self.budget.bytes_max() / 16 {
            return false;
        }
        let Some((memory, key)) = self.largest_volatile().filter(|(_, key)| *key != needy) else {
            return false;
        };
        while self.queues[key].cache_memory() > memory / 4 * 3
            && let Some(left) = self.queues[key].discard_newest(&mut self.budget)
        {
            self.exit(key, left);
        }
        true
    }

    /// The memory-only queue that takes the most memory, after that memory.
    fn largest_volatile(&self) -> Option<(usize, QueueKey)> {
        let volatile = self.queues.iter().filter(|(_, queue)| queue.is_volatile());
        volatile.map(|(key, queue)| (queue.cache_memory(), key)).max()
    }
}
