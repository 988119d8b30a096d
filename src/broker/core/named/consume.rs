//! Starting and ending consumers of named queues, and deliveries that clients reject.

use tidegate_model::api::{ActiveMqName, ConsumeOutcome, ConsumeRequest, ConsumerId, SubscribeOutcome};
use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::rejections::RejectionCause;
use tidegate_model::status::UndeliveredCause;
use tidegate_model::topic::{Filter, QUEUE_PREFIX};
use tidegate_model::{ClientEvent, DeliveryId, GroupKey, Now, Outflow, ReplyTag, SessionKey, SharedSort};

use super::dead_letters::{DeadLetterOutcome, DeadLetterReason};
use crate::core::Dispatcher;
use crate::core::deliver::acks::AckOutcome;
use crate::core::observe::verbose;
use crate::core::publish::backpressure::CommandOutcome;
use crate::state::journal::CommitPoint;
use crate::state::queue::group::named::DeliveryAttempt;
use crate::state::queue::group::table::group_bytes;
use crate::state::queue::group::{Consumer, Group, Member};
use crate::state::session::in_flight::{AwaitedAck, DeliverySlot};

impl Dispatcher {
    /// Handles a client's request to consume a named queue, and responds to it. A rejection is also recorded for
    /// operators.
    pub(crate) fn consume(&mut self, key: SessionKey, request: ConsumeRequest, now: Now) -> CommandOutcome {
        let tag = request.tag;
        let consumer = request.consumer;
        let queue = request.queue.clone();
        let outcome = self.start_consumer(key, request).err().unwrap_or(ConsumeOutcome::Started);
        verbose::consuming(&self.sessions[key], &queue, outcome);
        match outcome {
            ConsumeOutcome::NotAuthorized => {
                self.record_rejected_subscribe(key, &queue, SubscribeOutcome::NotAuthorized)
            }
            ConsumeOutcome::QuotaExceeded => {
                self.record_rejected_subscribe(key, &queue, SubscribeOutcome::QuotaExceeded)
            }
            ConsumeOutcome::NameInvalid => {
                self.record_rejected_subscribe(key, &queue, SubscribeOutcome::FilterInvalid)
            }
            ConsumeOutcome::ActiveMqName(name) => self
                .record_rejection(key, &queue, |_| (RejectionCause::StompError, name.rejection().to_owned())),
            ConsumeOutcome::Started | ConsumeOutcome::AlreadyThere => {}
        }
        let event = ClientEvent::Consuming { tag, consumer, outcome };
        let handled = CommandOutcome::acknowledged(&event, outcome != ConsumeOutcome::Started);
        // Delay a successful response until the named queue is on disk, since the queue may be new.
        let after =
            if outcome == ConsumeOutcome::Started { self.groups.named_at() } else { CommitPoint::PAST };
        if self.send_ack(key, after, event) {
            self.activate_consumer(key, consumer, now);
        }
        handled
    }

    /// Adds the session as a consumer to a named queue, which is created if necessary. Fails if the consumer
    /// exists, the name is invalid, or a limit or the ACL forbids it.
    fn start_consumer(&mut self, key: SessionKey, request: ConsumeRequest) -> Result<(), ConsumeOutcome> {
        let session = &self.sessions[key];
        let is_new = !self.groups.by_name().contains_key(&request.queue);
        let bytes = request.selector.as_ref().map_or(0, |selector| selector.memory())
            + if is_new { group_bytes(&request.queue) } else { 0 };
        if session.group_of_consumer(request.consumer).is_some() {
            return Err(ConsumeOutcome::AlreadyThere);
        }
        let is_over_quota = session.consumer_count() >= self.limits.subscriptions_per_session_max as usize
            || self.subscriptions >= self.limits.subscriptions_max as usize;
        if is_over_quota {
            return Err(ConsumeOutcome::QuotaExceeded);
        }
        if !self.may_subscribe_to(key, &Filter { share: None, filter: (&*request.queue).into() }, true) {
            return Err(ConsumeOutcome::NotAuthorized);
        }
        if let Some(name) = self.misleading_name(&request.queue) {
            return Err(ConsumeOutcome::ActiveMqName(name));
        }
        if !self.make_room_to_subscribe(&request.queue, bytes) {
            return Err(ConsumeOutcome::QuotaExceeded);
        }
        let group = self.named_queue(&request.queue)?;
        let id = request.consumer;
        if is_new && request.auto_delete {
            self.groups[group].set_auto_delete(&self.limits, &mut self.journal);
        }
        if let Some(skip_condition) = request.selector.as_ref().and_then(|selector| selector.skip_condition())
        {
            self.groups[group].index_headers(&skip_condition, &mut self.journal);
        }
        let queue = self.queues.reference(self.groups[group].queue());
        let mut consumer = Consumer::new(request, self.queues[queue.key].tail());
        // Count against this consumer's window what an earlier one with the same ID has left unsettled.
        for slot in self.sessions[key].deliveries_to(id, queue) {
            consumer.add_in_flight(slot.size);
        }
        self.subscriptions += 1;
        self.subscription_bytes.add(consumer.memory());
        self.groups.join(group, Member::consumer(key, consumer), &mut self.sessions);
        self.sessions[key].start_consumer(id, group, queue);
        Ok(())
    }

    /// What the name of the queue `topic` means to ActiveMQ, if its consumer would wait for messages that go
    /// elsewhere. A declaration or a message shows that the name is meant literally.
    fn misleading_name(&self, topic: &str) -> Option<ActiveMqName> {
        let name = topic.strip_prefix(QUEUE_PREFIX)?;
        let meaning = ActiveMqName::of(name)?;
        let is_declared = self.limits.queue_defs.iter().any(|def| *def.name == *name);
        let group = self.groups.by_name().get(topic);
        let has_messages = group.is_some_and(|key| self.queues[self.groups[*key].queue()].messages() > 0);
        (!is_declared && !has_messages).then_some(meaning)
    }

    /// Starts the deliveries to a consumer, once the response to its request has left.
    pub(in crate::core) fn activate_consumer(&mut self, key: SessionKey, id: ConsumerId, now: Now) {
        let Some(group) = self.sessions[key].group_of_consumer(id) else { return };
        if let Some(consumer) = self.groups[group].consumer_mut(key, id) {
            consumer.activate();
        }
        self.pump_group(group, now);
    }

    /// Ends a consumer. With `requeue`, what it has in flight returns to the queue.
    pub(crate) fn cancel(&mut self, key: SessionKey, tag: ReplyTag, id: ConsumerId, requeue: bool, now: Now) {
        let group = self.sessions[key].end_consumer(id);
        if let Some(group) = group {
            verbose::unsubscribed(&self.sessions[key], self.groups[group].name());
            self.uncount_consumer(key, group, id);
            if requeue {
                let queue = self.queues.reference(self.groups[group].queue());
                let mut slots: Vec<DeliverySlot> =
                    self.sessions[key].deliveries_to(id, queue).cloned().collect();
                slots.shared_sort_by_key(|slot| slot.seq);
                for slot in &slots {
                    self.sessions[key].withdraw_delivery(slot.id);
                }
                let excused = self.sessions[key].excused_by_nacks();
                self.give_back_all(slots, &excused, now);
            }
            self.leave_group(key, group, Some(id), now);
            self.delete_unused_queues();
        }
        self.send_ack(key, CommitPoint::PAST, ClientEvent::Cancelled { tag, existed: group.is_some() });
    }

    /// Ends all named-queue consumers of a session whose connection is gone. The caller must then deliver
    /// from those queues to the remaining consumers.
    pub(in crate::core) fn end_consumers(&mut self, key: SessionKey) {
        let Some(own) = self.sessions[key].end_consumers() else { return };
        for (id, group) in own {
            self.uncount_consumer(key, group, id);
            self.groups.leave(group, key, Some(id), &mut self.sessions);
        }
    }

    /// Takes a consumer that is about to leave its queue out of the count and the memory of subscriptions.
    fn uncount_consumer(&mut self, key: SessionKey, group: GroupKey, id: ConsumerId) {
        self.subscriptions -= 1;
        let consumer = self.groups[group].consumer_mut(key, id);
        self.subscription_bytes.release(consumer.map_or(0, |consumer| consumer.memory()));
    }

    /// Frees the room of an ended delivery in its consumer's window. An acknowledgement also marks its named
    /// queue as served by this connection.
    #[inline(never)]
    pub(crate) fn finish_at_consumer(&mut self, key: SessionKey, slot: &DeliverySlot, outflow: Outflow) {
        self.groups.free_consumer(key, slot, &self.queues);
        if self.groups.named_queue_of(slot, &self.queues).is_none() {
            return;
        }
        let session = &mut self.sessions[key];
        if matches!(outflow, Outflow::Acknowledged | Outflow::SentQos0) {
            session.record_served(slot.queue, slot.number());
        }
        // Enter a job into the bridge's ledger only as it leaves: until now another consumer could have got it.
        if session.kind().is_bridge() {
            let own = &mut self.queues[session.queue()];
            own.unqueued_entered(Inflow::Matched);
            own.unqueued_left(outflow, 1);
        }
    }

    /// Handles a client's rejection of a delivery. A message of a named queue or shared subscription returns
    /// to its queue with `requeue`, or if the dead-letter queue is full. Otherwise the message is removed,
    /// and becomes a dead letter if so configured. Durable subscriptions have [their own](super::durable_nack)
    /// form of this.
    pub(crate) fn reject(&mut self, key: SessionKey, id: DeliveryId, requeue: bool, now: Now) -> AckOutcome {
        let slot = self.sessions[key].in_flight().get(id);
        if let Some(slot) =
            slot.filter(|slot| matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received)).cloned()
        {
            if self.is_of_durable_subscription(key, &slot) {
                return self.reject_durable(key, slot, requeue, now);
            }
            // Count the loss against the session's queue if the message's shared subscription has ended meanwhile.
            if self.queues.current(slot.queue).is_none() {
                self.record_undelivered(self.sessions[key].queue(), UndeliveredCause::Rejected, 1);
            }
            if (requeue && slot.redelivery_copy.is_some()) || !self.dispose_of_rejected(&slot, now) {
                let def = self.groups.named_queue_of(&slot, &self.queues).and_then(Group::def);
                if def.is_some_and(|def| def.redelivery_delay_millis > 0) {
                    self.sessions[key].record_rejected(slot.queue, slot.number());
                }
                self.requeue(key, id, DeliveryAttempt::Failed, now);
                return AckOutcome::Other;
            }
        }
        self.settle(key, id, Outflow::settled(false), now)
    }

    /// Rejects a delivery that was not sent, because it exceeds the client's Maximum Packet Size.
    #[cold]
    pub(crate) fn reject_too_large(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let in_flight = self.sessions[key].in_flight();
        // A copy for an overlapping subscription can be shorter by its identifier, and so may have been sent.
        let has_sent_copy = in_flight.iter().any(|slot| slot.stage == AwaitedAck::AckOfCopy);
        if let Some(slot) = in_flight.get(id)
            && !has_sent_copy
            && self.queues.current(slot.queue).is_some()
            && !self.makes_dead_letters(slot.queue)
        {
            self.reports.on_too_large((slot.queue.key, slot.seq), &mut self.journal);
        }
        self.reject(key, id, false, now)
    }

    /// Makes a dead letter of a message that its consumer rejects for good, or counts its loss. The caller
    /// then settles it. `false`: it must return to its queue, because the dead-letter queue is full.
    pub(crate) fn dispose_of_rejected(&mut self, slot: &DeliverySlot, now: Now) -> bool {
        let letter = match &slot.redelivery_copy {
            Some(redelivery_copy) => {
                self.enqueue_dead_letter(slot.queue, redelivery_copy, DeadLetterReason::Rejected, now)
            }
            None => DeadLetterOutcome::NotWanted,
        };
        if letter == DeadLetterOutcome::NotWanted && self.queues.current(slot.queue).is_some() {
            self.record_undelivered(slot.queue.key, UndeliveredCause::Rejected, 1);
        }
        letter != DeadLetterOutcome::NoRoom
    }

    /// Returns a delivery that never reached its consumer to its named queue.
    pub(crate) fn requeue_unsent(&mut self, key: SessionKey, id: DeliveryId, now: Now) {
        if self.sessions[key].in_flight().get(id).is_some_and(|slot| slot.redelivery_copy.is_some()) {
            self.requeue(key, id, DeliveryAttempt::Untried, now);
        }
    }

    /// Returns a delivery to its group's queue, and resumes the deliveries.
    fn requeue(&mut self, key: SessionKey, id: DeliveryId, attempt: DeliveryAttempt, now: Now) {
        let Some(slot) = self.sessions[key].withdraw_delivery(id) else { return };
        self.groups.free_consumer(key, &slot, &self.queues);
        if let Some(group) = self.give_back(slot, attempt, now) {
            self.pump_group(group, now);
        }
        self.pump_session(key, now);
    }
}
