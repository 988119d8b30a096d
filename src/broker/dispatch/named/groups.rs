//! Shared subscriptions and named queues: competing consumers of one queue.
//!
//! QoS 1 messages stay in the group's queue until the member that got them acknowledges; if it disconnects
//! first, they return to their place and go to others. A QoS 2 message moves to the member's own queue when
//! it is handed out: it must reach this member and no other from then on, even if the member's session ends
//! [MQTT-4.8.2-5].

use tidegate_model::api::table::{GroupKey, QueueKey, SessionKey};
use tidegate_model::api::{ConsumerId, SubscribeOptions};
use tidegate_model::link::ledger::{Inflow, Outflow};
use tidegate_model::message::fields::Dated;
use tidegate_model::message::{DeliveryOptions, Message, Qos};
use tidegate_model::storage::{Seq, Space, Targets};
use tidegate_model::time::Now;

use crate::dispatch::Dispatcher;
use crate::dispatch::classes::is_memory;
use crate::dispatch::deliver::Outgoing;
use crate::dispatch::publish::one_id;
use crate::queue::group::{Group, Member, Taker};
use crate::queue::window::Entry;
use crate::queue::{Discard, Owner};
use crate::session::inflight::Held;
use crate::session::rows::encode_group;

impl Dispatcher {
    /// Makes a session a member of the group `name` (`$share/<group>/<filter>`), which is made if it does not
    /// exist.
    pub(crate) fn join_group(&mut self, name: &str, filter: &str, member: Member) -> GroupKey {
        let session = &self.sessions[member.session];
        let durable = session.is_durable();
        let key = match self.groups.by_name().get(name) {
            Some(&key) => {
                if durable {
                    self.make_group_lasting(key);
                }
                key
            }
            None => self.create_group(name, filter, durable),
        };
        self.enter_group(key, member);
        key
    }

    /// Makes a session a member of an existing group.
    pub(crate) fn enter_group(&mut self, key: GroupKey, member: Member) {
        let session = &mut self.sessions[member.session];
        if !session.groups.contains(&key) {
            session.groups.push(key);
        }
        self.groups[key].join(member);
    }

    fn create_group(&mut self, name: &str, filter: &str, durable: bool) -> GroupKey {
        let key = self.groups.next_key();
        let queue = self.create_queue(Owner::Group(key), durable, name);
        if let Some(id) = self.queues[queue].id() {
            self.journal.put(Space::Group, name.as_bytes().into(), encode_group(id));
        }
        self.add_group(Group::new(name, filter, queue))
    }

    pub(crate) fn add_group(&mut self, group: Group) -> GroupKey {
        let filter: Box<str> = group.filter().into();
        let key = self.groups.insert(group);

        let all = SubscribeOptions {
            qos: Qos::ExactlyOnce,
            retain_as_published: true,
            ..SubscribeOptions::default()
        };
        self.router.subscribe(&filter, Group::sink(key), all, None);
        key
    }

    /// A durable member joins: the group's queue outlives the process from now on.
    fn make_group_lasting(&mut self, key: GroupKey) {
        let queue_key = self.groups[key].queue();
        let queue = &mut self.queues[queue_key];
        if queue.is_lasting() {
            return;
        }
        if queue.is_volatile() {
            self.spill_queue(queue_key, false);
        } else {
            queue.make_lasting();
            self.place_queue(queue_key);
        }
        if let Some(id) = self.queues[queue_key].id() {
            let name = self.groups[key].name().as_bytes().into();
            self.journal.put(Space::Group, name, encode_group(id));
        }
    }

    /// Takes a member out of a group; the last one of a shared subscription takes the queue with it. What the
    /// member has in flight stays with it until it acknowledges or disconnects.
    pub(crate) fn leave_group(
        &mut self,
        session: SessionKey,
        key: GroupKey,
        consumer: Option<ConsumerId>,
        now: Now,
    ) {
        let group = &mut self.groups[key];
        let is_over = group.leave(session, consumer) && !group.is_named();
        if !group.has_member(session) {
            self.sessions[session].groups.retain(|group| *group != key);
        }
        if is_over {
            return self.delete_group(key);
        }
        self.note_unused(key);
        self.pump_group(key, now);
        self.idle_group(key, now);
    }

    /// Removes a group without members, and its queue.
    pub(crate) fn delete_group(&mut self, key: GroupKey) {
        let group = self.groups.remove(key);

        self.router.unsubscribe(group.filter(), Group::sink(key));
        if group.is_named() {
            self.forget_auto_delete(&group);
            self.journal.delete(Space::NamedQueue, group.name().as_bytes().into());
        } else if self.queues[group.queue()].is_lasting() {
            self.journal.delete(Space::Group, group.name().as_bytes().into());
        }
        self.remove_queue(group.queue());
    }

    /// A member has a connection.
    pub(crate) fn group_is_connected(&self, key: GroupKey) -> bool {
        let group = &self.groups[key];
        group.members().iter().any(|member| self.sessions[member.session].conn.is_some())
    }

    /// Nobody consumes the group's queue any more: its window's memory is given back.
    pub(crate) fn idle_group(&mut self, key: GroupKey, now: Now) {
        let Some(group) = self.groups.get(key) else { return };
        let queue = &self.queues[group.queue()];
        if queue.is_volatile() || queue.unsettled() > 0 || self.group_is_connected(key) {
            return;
        }
        let queue = group.queue();
        self.queues[queue].rewind(None, &mut self.budget);
        self.note_absence(queue, now);
    }

    /// The newest message of a group's queue.
    pub(crate) fn offer_group(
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
            self.pump_group(key, now);
        }
    }

    /// QoS 0: to the next member that is there, or to nobody.
    pub(crate) fn deliver_unqueued_to_member(&mut self, key: GroupKey, message: &Message) {
        let sessions = &self.sessions;
        let group = &mut self.groups[key];
        let Some(member) = group.pick(|member| {
            let session = &sessions[member.session];
            session.ready().is_some() && !session.is_suspended(key)
        }) else {
            self.stats.dropped_offline += 1;
            return;
        };
        let options = member_options(&member, Qos::AtMostOnce, message.retain());
        self.deliver_unqueued(member.session, message, options);
    }

    /// Hands out a group's messages while members have room, each to the next one in turn.
    pub(crate) fn pump_group(&mut self, key: GroupKey, now: Now) {
        let Some(group) = self.groups.get(key) else { return };
        let queue_key = group.queue();
        while let Some(front) = self.queues[queue_key].front() {
            if front.message.is_expired(&self.calendar, now.wall) {
                self.drop_expired_front(queue_key, now);
                continue;
            }
            let qos = front.options.qos;
            let Some(taker) = self.pick_taker(key, queue_key) else { break };
            match qos.min(taker.qos) {
                _ if taker.consumer.is_some() => self.hand_out_shared(key, queue_key, &taker),
                Qos::AtMostOnce => self.hand_out_unsettled(queue_key, &taker),
                Qos::AtLeastOnce => self.hand_out_shared(key, queue_key, &taker),
                Qos::ExactlyOnce => self.move_to_member(queue_key, &taker),
            }
        }
        self.note_throttled(key);
        self.refill(queue_key);
        self.consumer_moved(queue_key, now);
        self.scan_queue(key, now);
        self.note_throttled(key);
    }

    /// If memory is short, the group is pumped again when there is more.
    #[inline]
    fn note_throttled(&mut self, key: GroupKey) {
        if self.budget.is_exhausted() {
            self.throttled.insert(key);
            if self.budget.is_at_ceiling() {
                self.blocked.insert(key);
            }
        }
    }

    /// Groups that were throttled go on, as far as there is memory again.
    #[inline]
    pub(crate) fn pump_throttled(&mut self, now: Now) {
        while !self.throttled.is_empty()
            && let Some(key) = self.next_throttled()
        {
            // The key may belong to another group by now.
            if self.groups.get(key).is_some_and(|group| !is_memory(group)) {
                self.pump_group(key, now);
            }
        }
    }

    fn next_throttled(&mut self) -> Option<GroupKey> {
        if self.budget.is_at_ceiling() {
            return None;
        }
        let blocked = self.blocked.pop_first();
        if blocked.is_some() || self.budget.is_exhausted() { blocked } else { self.throttled.pop_first() }
    }

    /// The member that gets the queue's front.
    fn pick_taker(&mut self, key: GroupKey, queue_key: QueueKey) -> Option<Taker> {
        let front = self.queues[queue_key].front()?;
        let (size, qos) = (front.message.size(), front.options.qos);
        let redeliveries = self.returns_of(key, front.seq);
        let (sessions, queues) = (&self.sessions, &self.queues);
        let (bytes_max, is_exhausted) = (self.limits.inflight_bytes_max, self.budget.is_exhausted());
        let budget = &self.budget;
        self.groups[key].pick(|member| {
            let session = &sessions[member.session];
            if !session.takes(size, bytes_max) || session.is_suspended(key) {
                return false;
            }
            let Some(consumer) = &mut member.consumer else {
                return match qos.min(member.qos) {
                    Qos::AtMostOnce => true,
                    Qos::AtLeastOnce => {
                        !is_exhausted || (session.inflight.count() == 0 && !budget.is_at_ceiling())
                    }
                    Qos::ExactlyOnce => !queues[session.queue].has_waiting(),
                };
            };
            if let Some(selector) = &consumer.selector {
                if front.seq < consumer.scan {
                    return false;
                }
                if !selector.wants(Dated(&front.message, &self.calendar), redeliveries) {
                    consumer.scan = front.seq + 1;
                    return false;
                }
            }
            consumer.has_room(size, is_exhausted) && !(is_exhausted && budget.is_at_ceiling())
        })
    }

    /// To a member that takes QoS 0 only: it is settled as soon as it is sent.
    fn hand_out_unsettled(&mut self, queue_key: QueueKey, member: &Taker) {
        let queue = &mut self.queues[queue_key];
        let Some(entry) = queue.hand_out(&mut self.budget) else { return };
        queue.settle(entry.message.size(), Outflow::SentQos0, &mut self.budget);
        self.stats.settled += 1;
        let joined = queue.joined(entry.seq);
        queue.settle_in(&mut self.journal, entry.seq, entry.message.size());
        self.forget_returns(queue_key, entry.seq);
        self.demote_queue(queue_key);
        let options = member_options(member, Qos::AtMostOnce, entry.options.retain);
        self.deliver_unqueued_after(joined, member.session, &entry.message, options);
    }

    fn hand_out_shared(&mut self, key: GroupKey, queue_key: QueueKey, member: &Taker) {
        let Some(entry) = self.queues[queue_key].hand_out(&mut self.budget) else { return };
        self.hand_out_entry(key, queue_key, member, entry);
    }

    /// A message that was taken from the queue goes to the member, which keeps it until it is settled or
    /// comes back.
    pub(super) fn hand_out_entry(
        &mut self,
        key: GroupKey,
        queue_key: QueueKey,
        member: &Taker,
        entry: Entry,
    ) {
        let queue = self.queue_ref(queue_key);
        let consumer = member.consumer;
        if let Some(id) = consumer
            && let Some(consumer) = self.groups[key].consumer_mut(member.session, id)
        {
            consumer.in_flight += 1;
            consumer.in_flight_bytes += u64::from(entry.message.size());
        }
        let joined = self.queues[queue.key].joined(entry.seq);
        let after = self.mark_handed_out(key, entry.seq).and(joined);
        let redeliveries = self.returns_of(key, entry.seq);
        let options = member_options(member, Qos::AtLeastOnce, entry.options.retain);
        let held = Held { message: entry.message.clone(), options: entry.options, consumer, redeliveries };
        self.budget.add_unsettled(held.memory());
        let (seq, message, held) = (entry.seq, &entry.message, Some(Box::new(held)));
        self.send(member.session, Outgoing { queue, seq, message, options, held, after });
    }

    fn move_to_member(&mut self, queue_key: QueueKey, member: &Taker) {
        let queue = &mut self.queues[queue_key];
        let Some(entry) = queue.discard(&mut self.budget, Discard::Moved, |_| true) else { return };
        // If the settling were lost after the delivery, another member would get the message too.
        let after = if queue.is_lasting() { self.journal.moment() } else { queue.joined(entry.seq) };
        queue.settle_stored_in(&mut self.journal, entry.seq, entry.message.size());
        self.forget_returns(queue_key, entry.seq);
        self.demote_queue(queue_key);
        self.stats.moved += 1;
        let own = self.sessions[member.session].queue;
        let options = member_options(member, Qos::ExactlyOnce, entry.options.retain);
        let mut targets = Targets::new();
        let seq = self.append(own, Inflow::MovedIn, &entry.message, &options, &mut targets);
        self.stats.enqueued -= 1;
        if !targets.is_empty() {
            self.journal.enqueue(entry.message.clone(), targets);
        }
        self.queues[own].pass(seq);
        let queue = self.queue_ref(own);
        let message = &entry.message;
        self.send(member.session, Outgoing { queue, seq, message, options, held: None, after });
    }
}

fn member_options(member: &Taker, qos: Qos, retain: bool) -> DeliveryOptions {
    DeliveryOptions {
        qos,
        retain: retain && member.retain_as_published,
        subscription_ids: one_id(member.subscription_id),
    }
}
