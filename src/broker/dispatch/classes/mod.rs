//! What the rules for topics change: when publishers are told, what is never written, and for whom the disk
//! is full sooner.
//!
//! Messages that are never written wait in memory alone. Each session that gets some has one more queue for
//! them: a group with the session as its only member. Such a queue is bounded like any other one without a
//! copy in the store, and where those go to disk, it drops its oldest messages. It lives and dies with the
//! session, and ends with the process. A named queue and a shared subscription keep one order for all their
//! messages, so they store these like others.
//!
//! The durability class belongs to the topic and not to a queue, because it is the publisher who gets the
//! acknowledgement. All classes share one batch and one order: a message that is written at once takes
//! everything before it along. A transaction is always written at once.

mod changed;

pub(crate) use changed::stored_mark;

use tidegate_model::api::SubscribeOptions;
use tidegate_model::api::table::{GroupKey, QueueKey, SessionKey};
use tidegate_model::limits::{Durability, Hold, Overflow, QueueLimits, TopicRule, WHOLE_DISK};
use tidegate_model::link::ledger::DropCause;
use tidegate_model::message::{DeliveryOptions, Message, Qos};
use tidegate_model::storage::{Seq, Space};
use tidegate_model::time::Now;

use super::Dispatcher;
use super::deliver::Outgoing;
use crate::journal::AckPolicy;
use crate::queue::group::{Group, Member};
use crate::queue::window::{Entry, added_memory};
use crate::queue::{Discard, Owner, Queue};
use crate::router::{Decides, Route, Sink};
use crate::session::inflight::Held;

/// The queue in memory of a client is called so in figures, with its client identifier behind.
const MEMORY_PREFIX: &str = "$memory/";

/// Retained messages that are looked at in one go.
const SLICE_MESSAGES_MAX: usize = 128;

/// Where the messages on a topic may go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Treatment {
    /// Sessions have them in memory alone.
    pub(crate) in_memory: bool,
    /// The disk counts as full for them at so many percent.
    pub(crate) disk_part: Option<u8>,
}

impl Dispatcher {
    pub(super) fn rule(&self, decides: Decides) -> Option<&TopicRule> {
        decides.index().and_then(|at| self.limits.topic_rules.get(at))
    }

    /// How messages are treated, as the rule says that decides about their topic.
    #[inline]
    pub(super) fn treatment(&self, decides: Decides) -> Treatment {
        self.rule(decides).map_or_else(Treatment::default, |rule| Treatment {
            in_memory: matches!(rule.durability, Durability::Memory(_)),
            disk_part: (rule.disk_part < WHOLE_DISK).then_some(rule.disk_part),
        })
    }

    /// How messages on this topic are treated.
    pub(crate) fn treatment_of(&mut self, topic: &str) -> Treatment {
        if self.limits.topic_rules.is_empty() {
            return Treatment::default();
        }
        let (_, decides) = self.router.route_and_rule(topic);
        self.treatment(decides)
    }

    /// What the publisher of a message waits for, if the message is to be written.
    #[inline]
    pub(super) fn ack_policy(&self, decides: Decides, now: Now) -> AckPolicy {
        let until = |millis: u32| AckPolicy::Held(now.mono.plus_millis(millis.into()));
        match self.rule(decides).map(|rule| rule.durability) {
            None => match self.limits.hold {
                Hold::Auto => AckPolicy::Auto,
                Hold::OFF => AckPolicy::Sync,
                Hold::Millis(millis) => until(millis),
            },
            Some(Durability::Sync) => AckPolicy::Sync,
            Some(Durability::Group(millis)) => until(millis.into()),
            Some(Durability::Relaxed(millis) | Durability::Memory(millis)) => {
                AckPolicy::Relaxed(millis, now.mono)
            }
        }
    }

    /// Whoever is to have messages in memory alone gets a queue for them.
    pub(super) fn make_memory_queues(&mut self, routes: &[Route]) {
        for route in routes {
            if let Sink::Session(key) = route.sink
                && route.grant.qos != Qos::AtMostOnce
            {
                self.make_memory_queue(key);
            }
        }
    }

    /// The session gets a queue for what it is to have in memory alone, unless it has one.
    pub(super) fn make_memory_queue(&mut self, session: SessionKey) {
        if self.sessions[session].memory.is_some() {
            return;
        }
        let name = format!("{MEMORY_PREFIX}{}", self.sessions[session].client_id);
        let own = self.limits_of_queue(&self.sessions[session].client_id);
        let limits = QueueLimits { overflow: Overflow::DropHead, ..own };
        let key = self.groups.next_key();
        let serial = self.queues.new_serial();
        let queue = self.queues.insert(Queue::new(Owner::Group(key), serial, None, limits));
        self.ledgers.open(&self.sessions[session].client_id, queue, &mut self.queues[queue]);
        let key = self.groups.insert_unlisted(Group::new(&name, "", queue));
        let all = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
        let member = Member {
            session,
            qos: all.qos,
            retain_as_published: true,
            subscription_id: None,
            consumer: None,
        };
        self.enter_group(key, member);
        self.sessions[session].memory = Some(key);
    }

    /// Earlier processes have stored retained messages of topics that are in memory alone by now: those are
    /// there until this process ends.
    pub(super) fn forget_stored_values(&mut self) {
        let rules = self.limits.topic_rules.iter();
        let in_memory = rules.filter(|rule| matches!(rule.durability, Durability::Memory(_)));
        let filters: Vec<Box<str>> = in_memory.map(|rule| rule.filter.clone()).collect();
        for filter in filters {
            let mut after: Option<Box<str>> = None;
            loop {
                let slice =
                    self.retained.values().matching_after(&filter, after.as_deref(), SLICE_MESSAGES_MAX);
                for message in &slice.messages {
                    if self.treatment_of(message.topic()).in_memory {
                        self.journal.delete_leftover(Space::Retained, message.topic_bytes().into());
                    }
                }
                after = slice.resume;
                if after.is_none() {
                    break;
                }
            }
        }
    }

    /// The session ends, and what only it had.
    pub(crate) fn end_memory_queue(&mut self, key: SessionKey, now: Now) {
        if let Some(group) = self.sessions[key].memory.take() {
            self.leave_group(key, group, None, now);
        }
    }

    /// Messages wait for the session, on the disk or in memory.
    pub(crate) fn has_backlog(&self, key: SessionKey) -> bool {
        let session = &self.sessions[key];
        let memory = session.memory.map(|group| self.groups[group].queue());
        std::iter::once(session.queue).chain(memory).any(|queue| self.queues[queue].messages() > 0)
    }

    /// Where the messages of a session join: its queue in memory, if they are of that kind.
    pub(super) fn queue_of_session(&self, key: SessionKey, treatment: Treatment) -> (Sink, QueueKey) {
        let session = &self.sessions[key];
        match session.memory.filter(|_| treatment.in_memory) {
            Some(group) => (Sink::Group(group), self.groups[group].queue()),
            None => (Sink::Session(key), session.queue),
        }
    }

    /// The queue is never written.
    pub(super) fn is_in_memory(&self, key: QueueKey) -> bool {
        matches!(self.queues[key].owner(), Owner::Group(group) if is_memory(&self.groups[group]))
    }

    /// The oldest messages of a queue in memory make room for one more, unless it is there once what the disk
    /// has too has left the memory.
    pub(super) fn make_room_in_memory(&mut self, key: QueueKey, message: &Message) {
        let added = added_memory(message);
        if !self.budget.has_room(added) {
            self.reclaim(added);
        }
        while self.is_short_of_memory(key, message) && self.drop_oldest(key, DropCause::MemoryFull) {}
    }

    /// The newest message of a queue in memory.
    pub(super) fn offer_in_memory(
        &mut self,
        key: GroupKey,
        seq: Seq,
        message: &Message,
        options: DeliveryOptions,
        now: Now,
    ) {
        let queue = self.groups[key].queue();
        if let Some(step) = self.journal.atomic_step() {
            self.queues[queue].joins(seq, step);
        }
        let online = self.group_is_connected(key);
        self.keep_or_spill(queue, seq, message, options, online);
        if online {
            self.pump_memory(key, now);
        }
    }

    /// Delivers what waits in memory for a session while its window is free.
    pub(super) fn pump_memory(&mut self, key: GroupKey, now: Now) {
        let group = &self.groups[key];
        let Some(session) = group.members().first().map(|member| member.session) else { return };
        let queue = group.queue();
        let share = self.sessions[session].share.as_ref();
        let held_from = if self.has_older_first(session) {
            0
        } else {
            share.map_or(Seq::MAX, |share| share.memory_held_from)
        };
        while let Some(front) = self.queues[queue].front() {
            if front.message.is_expired(&self.calendar, now.wall) {
                self.drop_expired_front(queue, now);
                continue;
            }
            let Some(front) = self.queues[queue].next_matched() else { break };
            let takes = self.sessions[session].takes(front.message.size(), self.limits.inflight_bytes_max);
            if front.seq >= held_from || !takes {
                break;
            }
            // What has joined leaves from here, whichever queue of its bridge gets what is new.
            if self.sessions[session].filtered && !self.may_read(session, front.message.topic()) {
                self.stats.dropped_denied += 1;
                self.queues[queue].discard(&mut self.budget, Discard::Denied, |_| true);
                continue;
            }
            self.hand_out_in_memory(session, queue);
        }
        self.consumer_moved(queue, now);
    }

    /// The message in front goes to the session, which keeps it until it is settled or comes back.
    fn hand_out_in_memory(&mut self, session: SessionKey, key: QueueKey) {
        let queue = self.queue_ref(key);
        let handed_to = self.queues[key].handed_to();
        let Some(Entry { seq, message, options }) = self.queues[key].hand_out_matched(&mut self.budget)
        else {
            return;
        };
        let redeliveries = u32::from(seq < handed_to);
        let held = Held { message: message.clone(), options: options.clone(), consumer: None, redeliveries };
        self.budget.add_unsettled(held.memory());
        let (held, after) = (Some(Box::new(held)), self.queues[key].joined(seq));
        self.send(session, Outgoing { queue, seq, message: &message, options, held, after });
    }

    /// Memory for other queues is taken from the one that has most of it, if that is one which is never
    /// written: its oldest messages go.
    pub(super) fn reclaim_in_memory(&mut self) -> bool {
        let volatile = self.queues.iter().filter(|(_, queue)| queue.is_volatile());
        let largest = volatile.map(|(key, queue)| (queue.window_memory(), key)).max();
        let Some((held, key)) = largest.filter(|(held, key)| *held > 0 && self.is_in_memory(*key)) else {
            return false;
        };
        while self.queues[key].window_memory() > held / 4 * 3 && self.drop_oldest(key, DropCause::MemoryFull)
        {
        }
        true
    }
}

/// The group is what one session has in memory alone: it selects no topics.
pub(crate) fn is_memory(group: &Group) -> bool {
    group.filter().is_empty()
}
