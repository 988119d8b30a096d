//! Shared subscriptions and named queues: competing consumers of one queue.
//!
//! QoS 1 messages stay in the group's queue until the member that got them acknowledges; if it disconnects
//! first, they return to their place and go to others. A QoS 2 message moves to the member's own queue when
//! it is handed out: it must reach this member and no other from then on, even if the member's session ends
//! [MQTT-4.8.2-5]. So a named queue serves a clean session with QoS 1 at most.

use tidegate_model::api::ConsumerId;
use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::storage::{EnqueueTargets, RowSpace};
use tidegate_model::{DeliveryOptions, GroupKey, Message, Now, Outflow, Qos, QueueKey, Seq, SessionKey};

use crate::core::Dispatcher;
use crate::core::classes::is_memory_group;
use crate::state::queue::QueueOwner;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::group::{DeliveryConditions, Group, Member, MemberPick};
use crate::state::queue::left::{LeftMessage, Stage};
use crate::state::session::OutgoingMessage;
use crate::state::session::rows::encode_group;
use crate::state::session::share::BridgeShare;

impl Dispatcher {
    /// Adds a member to the group `name` (`$share/<group>/<filter>`), which is created if it does not exist.
    /// With its first durable member, the group's queue outlives the process.
    pub(in crate::core) fn join_group(&mut self, name: &str, filter: &str, member: Member) -> GroupKey {
        let durable = self.sessions[member.session].is_durable();
        let known = self.groups.by_name().get(name).copied();
        let was_persistent = known.is_some_and(|key| self.queues[self.groups[key].queue()].is_persistent());
        let key = known.unwrap_or_else(|| {
            let queue = self.create_queue(QueueOwner::Group(self.groups.next_key()), durable, name);
            self.groups.insert(Group::new(name, filter, queue), &mut self.router)
        });
        if durable && !was_persistent {
            let queue = self.groups[key].queue();
            if self.queues[queue].is_volatile() {
                self.spill_queue(queue, false);
            } else if self.queues[queue].is_scratch() {
                self.queues[queue].make_persistent();
                self.place_queue(queue);
            }
            if let Some(id) = self.queues[queue].id() {
                self.journal.put(RowSpace::Group, name.as_bytes().into(), encode_group(id));
            }
        }
        self.groups.join(key, member, &mut self.sessions);
        key
    }

    /// Removes a member from a named queue or shared subscription. A shared subscription is deleted with its
    /// last member. Messages in flight stay with the member until it acknowledges them or disconnects.
    pub(in crate::core) fn leave_group(
        &mut self,
        session: SessionKey,
        key: GroupKey,
        consumer: Option<ConsumerId>,
        now: Now,
    ) {
        if self.groups.leave(key, session, consumer, &mut self.sessions) {
            return self.delete_group(key);
        }
        self.pump_group(key, now);
        self.idle_group(key, now);
    }

    /// Removes a group without members, and its queue.
    pub(crate) fn delete_group(&mut self, key: GroupKey) {
        let queue = self.groups.remove(key, &self.queues, &mut self.router, &mut self.journal);
        self.remove_queue(queue);
    }

    /// Deletes the `auto-delete` queues whose last consumer has gone.
    pub(crate) fn delete_unused_queues(&mut self) {
        let has_in_flight = |queue: QueueKey| self.queues[queue].unsettled() > self.delays.count(queue);
        for key in self.groups.take_unused(has_in_flight) {
            self.record_queue_end(self.groups[key].queue());
            self.delete_group(key);
            self.journal.split_point();
        }
    }

    /// Evicts the cached messages of the group's stored queue from memory, if nobody consumes that queue any
    /// more.
    pub(crate) fn idle_group(&mut self, key: GroupKey, now: Now) {
        let Some(group) = self.groups.get(key) else { return };
        let key = group.queue();
        if self.queues[key].is_volatile()
            || self.view().in_flight_from(key) > 0
            || group.is_connected(&self.sessions)
        {
            return;
        }
        // Rewind the queue only if no message is delayed: a rewind would forget that those are handed out.
        if self.delays.count(key) == 0 {
            self.queues[key].rewind(None, &mut self.budget);
        }
        self.on_consumer_absent(key, now);
    }

    /// Keeps the newest message of a named queue or shared subscription in memory if there is room, and
    /// delivers to the connected members.
    pub(in crate::core) fn offer_group(
        &mut self,
        key: GroupKey,
        seq: Seq,
        message: &Message,
        options: DeliveryOptions,
        now: Now,
    ) {
        let group = &self.groups[key];
        let queue = group.queue();
        let online = group.is_connected(&self.sessions);
        if let Some(step) = self.journal.atomic_step() {
            self.queues[queue].joins(seq, step);
        }
        self.keep_or_spill(queue, seq, message, options, online);
        if online {
            self.pump_any_group(key, now);
        }
    }

    /// Delivers a QoS 0 message to the group's next member that is ready, or else to a congested one whose
    /// reserve pays for it. Without either, it is dropped.
    pub(crate) fn deliver_unqueued_to_member(&mut self, key: GroupKey, message: &Message, retain: bool) {
        let group = &mut self.groups[key];
        let is_ready = |member: &mut Member| {
            let session = &self.sessions[member.session];
            session.ready().is_some() && session.may_take(key)
        };
        let has_reserve = |member: &mut Member| {
            let session = &self.sessions[member.session];
            session.has_qos0_reserve(message.memory()) && session.may_take(key)
        };
        let Some(at) = group.pick(is_ready).or_else(|| group.pick(has_reserve)) else {
            if group.members().iter().any(|member| self.sessions[member.session].conn().is_some()) {
                self.stats.dropped_congested += 1;
            } else {
                self.stats.dropped_offline += 1;
            }
            return;
        };
        let member = &group.members()[at];
        let session = member.session;
        let options = member.options(Qos::AtMostOnce, retain);
        self.deliver_unqueued(session, message, options);
    }

    /// Delivers the messages of a named queue or shared subscription to its members in turn, while they have
    /// room for more in flight.
    pub(crate) fn pump_group(&mut self, key: GroupKey, now: Now) {
        let Some(queue) = self.groups.get(key).map(Group::queue) else { return };
        while let Some(front) = self.queues[queue].front() {
            if self.has_expired(&self.queues[queue], &front.message, &front.options, now.wall) {
                self.drop_expired(queue, front.seq, now);
                continue;
            }
            let group = &mut self.groups[key];
            let conditions =
                DeliveryConditions::new(&self.sessions, &self.budget, &self.calendar, &self.limits)
                    .with_pause(self.delays.is_blocked(queue));
            let is_its_shard = |share: &BridgeShare, queue: &str| self.placements.is_shard_of(share, queue);
            let at = match group.pick_for(key, front, &self.queues, conditions, is_its_shard) {
                MemberPick::Member(at) => at,
                MemberPick::Nobody => break,
                MemberPick::Denied => {
                    self.record_denied_front(key);
                    break;
                }
            };
            let member = &group.members()[at];
            let session = member.session;
            let qos = member.qos_for(front, group.is_named(), &self.sessions[session]);
            let options = member.options(qos, front.options.retain);
            match qos {
                Qos::AtMostOnce => self.send_and_settle(queue, session, options),
                Qos::AtLeastOnce => {
                    let Some(entry) = self.queues[queue].hand_out(&mut self.budget) else { break };
                    self.send_to_member(key, at, &entry, options);
                }
                Qos::ExactlyOnce => self.move_to_member(queue, session, options),
            }
        }
        if self.groups[key].has_postponed() {
            self.pump_behind_postponed(key);
        }
        self.throttle.throttle_if_short(key, &self.budget, now.mono);
        self.refill(queue);
        self.on_consumer_progress(queue, now);
        // Scan the queue for browsers and consumers with a selector, which also read beyond its front.
        if self.groups[key].has_scanners() {
            self.scan_queue(key, now);
        }
        self.throttle.throttle_if_short(key, &self.budget, now.mono);
    }

    /// Resumes the deliveries of named queues and shared subscriptions that had lacked memory, as far as
    /// memory is free again.
    #[inline]
    pub(crate) fn pump_throttled(&mut self, now: Now) {
        while let Some(key) = self.throttle.poll(&self.budget) {
            if self.groups.get(key).is_some_and(|group| !is_memory_group(group)) {
                self.pump_group(key, now);
            }
        }
    }

    /// Delivers the first message of a group's queue with QoS 0, and removes it, since no acknowledgement
    /// will come.
    fn send_and_settle(&mut self, key: QueueKey, session: SessionKey, options: DeliveryOptions) {
        let queue = &mut self.queues[key];
        let Some(QueueEntry { seq, message, .. }) = queue.hand_out(&mut self.budget) else { return };
        let left = queue.settle(seq, message.size(), Outflow::SentQos0, &mut self.budget);
        let joined = queue.joined(seq);
        self.exit(key, left);
        self.demote_queue(key);
        self.deliver_unqueued_after(joined, session, &message, options);
    }

    /// Delivers a message of the group's queue with QoS 1 to the member at index `at`. The member's session
    /// keeps a copy until the message is acknowledged or returns to the queue.
    pub(super) fn send_to_member(
        &mut self,
        key: GroupKey,
        at: usize,
        entry: &QueueEntry,
        mut options: DeliveryOptions,
    ) {
        debug_assert!(
            options.qos != Qos::ExactlyOnce,
            "I8: a QoS 2 message moves to its member's queue, and never returns to the group"
        );
        let group = &mut self.groups[key];
        let queue = self.queues.reference(group.queue());
        let (redelivery_copy, after) = group.hand_out(at, entry, &self.queues[queue.key], &mut self.journal);
        self.budget.add_unsettled(redelivery_copy.memory());
        self.throttle.on_delivery();
        let session = group.members()[at].session;
        self.exempt_from_age_max(session, &mut options);
        let seq = entry.seq;
        let message = &entry.message;
        self.send(
            session,
            OutgoingMessage { queue, seq, message, options, redelivery_copy: Some(redelivery_copy), after },
        );
    }

    /// Moves the first message of a group's queue to the session's own queue, and delivers it with QoS 2.
    fn move_to_member(&mut self, key: QueueKey, session: SessionKey, options: DeliveryOptions) {
        let queue = &mut self.queues[key];
        let Some(QueueEntry { seq, ref message, .. }) = queue.hand_out(&mut self.budget) else { return };
        // Settle the message in the group's queue, since flow control measures progress by what is settled.
        let left = queue.settle(seq, message.size(), Outflow::MovedOut, &mut self.budget);
        // Delay the delivery until the settlement is durable, or after a crash another member would get it too.
        let after = if queue.is_persistent() { self.journal.commit_point() } else { queue.joined(seq) };
        let report = self.reports.detach((key, seq));
        self.exit(key, LeftMessage { stage: Stage::Waiting, ..left.written() });
        self.demote_queue(key);
        let queue = self.queues.reference(self.sessions[session].queue());
        let mut targets = EnqueueTargets::new();
        let seq = self.append(queue.key, Inflow::MovedIn, message, &options, &mut targets);
        self.stats.enqueued -= 1;
        if !targets.is_empty() {
            self.journal.enqueue(message.clone(), targets);
        }
        self.reports.attach(report, (queue.key, seq), &self.queues, &mut self.journal);
        self.queues[queue.key].pass(seq);
        self.send(session, OutgoingMessage { queue, seq, message, options, redelivery_copy: None, after });
    }
}
