//! Consumers of named queues, and what clients do not take.

use tidegate_model::api::SubscribeOutcome;
use tidegate_model::api::table::{GroupKey, SessionKey};
use tidegate_model::api::{ClientEvent, ConsumeOutcome, ConsumeRequest, ConsumerId, DeliveryId, ReplyTag};
use tidegate_model::message::Qos;
use tidegate_model::time::Now;
use tidegate_model::topic::Filter;

use crate::dispatch::Dispatcher;
use crate::dispatch::acks::AckOutcome;
use crate::dispatch::backpressure::Handled;
use crate::journal::Moment;
use crate::queue::Owner;
use crate::queue::group::{Consumer, Member};
use crate::queue::table::group_bytes;
use crate::session::inflight::{Awaits, Slot};

impl Dispatcher {
    pub(crate) fn consume(&mut self, key: SessionKey, request: ConsumeRequest, now: Now) -> Handled {
        let (tag, consumer) = (request.tag, request.consumer);
        let outcome = match self.start_consumer(key, request) {
            Ok(()) => ConsumeOutcome::Started,
            Err(refused) => refused,
        };
        let event = ClientEvent::Consuming { tag, consumer, outcome };
        let handled = Handled::answered(&event, outcome != ConsumeOutcome::Started);
        let after = if outcome == ConsumeOutcome::Started { self.named_at } else { Moment::PAST };
        if self.answer(key, after, event) {
            self.consumer_knows(key, consumer, now);
        }
        handled
    }

    fn start_consumer(&mut self, key: SessionKey, request: ConsumeRequest) -> Result<(), ConsumeOutcome> {
        let session = &self.sessions[key];
        let own = session.consumers.as_ref();
        if own.is_some_and(|own| own.contains_key(&request.consumer)) {
            return Err(ConsumeOutcome::AlreadyThere);
        }
        if own.map_or(0, |own| own.len()) >= self.limits.subscriptions_per_session_max as usize
            || self.subscriptions >= self.limits.subscriptions_max as usize
            || !self.has_room_to_subscribe(&request.queue, self.consumer_bytes(&request))
        {
            return Err(ConsumeOutcome::QuotaExceeded);
        }
        if !self.may_subscribe_to(key, &Filter { share: None, filter: (&*request.queue).into() }, true) {
            self.notice_subscribe(key, &request.queue, SubscribeOutcome::NotAuthorized);
            return Err(ConsumeOutcome::NotAuthorized);
        }
        let is_new = !self.groups.by_name().contains_key(&request.queue);
        let group = self.named_queue(&request.queue)?;
        if is_new && request.auto_delete {
            self.mark_auto_delete(group);
        }
        if let Some(probe) = request.selector.as_ref().and_then(|selector| selector.probe()) {
            self.index_headers(group, &probe);
        }
        let (in_flight, in_flight_bytes) = self.left_in_flight(key, group, request.consumer);
        let consumer = Consumer {
            id: request.consumer,
            messages_max: request.messages_max.max(1),
            bytes_max: request.bytes_max,
            priority: request.priority,
            exclusive: request.exclusive,
            selector: request.selector,
            browse: request.browse.then(|| self.queues[self.groups[group].queue()].tail()),
            browsed: false,
            scan: 0,
            probe: 0,
            is_asked_for: false,
            active: false,
            in_flight,
            in_flight_bytes,
        };
        self.subscription_bytes.add(consumer.memory());
        let member = Member {
            session: key,
            qos: Qos::ExactlyOnce,
            retain_as_published: false,
            subscription_id: None,
            consumer: Some(Box::new(consumer)),
        };
        self.enter_group(group, member);
        self.subscriptions += 1;
        let session = &mut self.sessions[key];
        session.consumers.get_or_insert_default().insert(request.consumer, group);
        Ok(())
    }

    /// The memory of the selector and the queue that a consumer brings with it.
    fn consumer_bytes(&self, request: &ConsumeRequest) -> usize {
        let is_new = !self.groups.by_name().contains_key(&request.queue);
        let selector = request.selector.as_ref().map_or(0, |selector| selector.memory());
        selector + if is_new { group_bytes(&request.queue) } else { 0 }
    }

    /// What an earlier consumer of the same name left unsettled, by number and bytes: it counts for this one.
    fn left_in_flight(&self, key: SessionKey, group: GroupKey, id: ConsumerId) -> (u16, u64) {
        let queue = self.queue_ref(self.groups[group].queue());
        let is_its = |slot: &&Slot| {
            slot.queue == queue && slot.held.as_ref().is_some_and(|held| held.consumer == Some(id))
        };
        let slots = self.sessions[key].inflight.iter().filter(is_its);
        slots.fold((0, 0), |(count, bytes), slot| (count + 1, bytes + u64::from(slot.size)))
    }

    /// The answer is on its way: deliveries may follow.
    pub(crate) fn consumer_knows(&mut self, key: SessionKey, id: ConsumerId, now: Now) {
        let Some(group) = self.group_of(key, id) else { return };
        if let Some(consumer) = self.groups[group].consumer_mut(key, id) {
            consumer.active = true;
        }
        self.pump_group(group, now);
    }

    fn group_of(&self, key: SessionKey, id: ConsumerId) -> Option<GroupKey> {
        self.sessions[key].consumers.as_ref()?.get(&id).copied()
    }

    pub(crate) fn cancel(&mut self, key: SessionKey, tag: ReplyTag, id: ConsumerId, requeue: bool, now: Now) {
        let group = self.group_of(key, id);
        if let Some(group) = group {
            self.end_consumer(key, id);
            if requeue {
                self.return_of_consumer(key, group, id, now);
            }
            self.leave_group(key, group, Some(id), now);
            self.delete_unused_queues();
        }
        self.answer(key, Moment::PAST, ClientEvent::Cancelled { tag, existed: group.is_some() });
    }

    fn end_consumer(&mut self, key: SessionKey, id: ConsumerId) {
        if let Some(own) = &mut self.sessions[key].consumers
            && let Some(group) = own.remove(&id)
        {
            self.forget_consumer(key, group, id);
        }
    }

    /// A consumer that is still a member of its queue is about to go.
    fn forget_consumer(&mut self, key: SessionKey, group: GroupKey, id: ConsumerId) {
        self.subscriptions -= 1;
        let consumer = self.groups[group].consumer_mut(key, id);
        self.subscription_bytes.release(consumer.map_or(0, |consumer| consumer.memory()));
    }

    fn return_of_consumer(&mut self, key: SessionKey, group: GroupKey, id: ConsumerId, now: Now) {
        let queue = self.queue_ref(self.groups[group].queue());
        let session = &self.sessions[key];
        let is_its = |slot: &&Slot| {
            slot.queue == queue && slot.held.as_ref().is_some_and(|held| held.consumer == Some(id))
        };
        let mut slots: Vec<Slot> = session.inflight.iter().filter(is_its).cloned().collect();
        slots.sort_unstable_by_key(|slot| slot.seq);
        for slot in slots {
            self.sessions[key].inflight.remove(slot.id);
            self.give_back(slot, now);
        }
    }

    /// Ends all consumers of a session, whose connection is gone; their queues are left to the caller to
    /// serve.
    pub(crate) fn end_consumers(&mut self, key: SessionKey) {
        let Some(own) = self.sessions[key].consumers.take() else { return };
        for (id, group_key) in *own {
            self.forget_consumer(key, group_key, id);
            let group = &mut self.groups[group_key];
            group.leave(key, Some(id));
            if !group.has_member(key) {
                self.sessions[key].groups.retain(|other| *other != group_key);
            }
            self.note_unused(group_key);
        }
    }

    /// The client did not take a delivery.
    pub(crate) fn reject(&mut self, key: SessionKey, id: DeliveryId, requeue: bool, now: Now) -> AckOutcome {
        if requeue { self.return_delivery(key, id, now) } else { self.reject_permanently(key, id, now) }
    }

    /// A delivery goes back to its queue.
    pub(super) fn return_delivery(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let session = &mut self.sessions[key];
        let is_queued = |slot: &Slot| slot.stage == Awaits::Ack && slot.held.is_some();
        if !session.inflight.get(id).is_some_and(is_queued) {
            return self.settle(key, id, false, now);
        }
        let Some(slot) = session.inflight.remove(id) else { return AckOutcome::Other };
        self.free_consumer(key, &slot);
        if let Some(group) = self.give_back(slot, now) {
            self.pump_group(group, now);
        }
        self.pump_session(key, now);
        AckOutcome::Other
    }

    /// A delivery has ended: its consumer has room again.
    pub(crate) fn free_consumer(&mut self, key: SessionKey, slot: &Slot) {
        let Some(id) = slot.held.as_ref().and_then(|held| held.consumer) else { return };
        let Some(queue) = self.queues.get(slot.queue.key) else { return };
        if queue.serial() != slot.queue.serial {
            return;
        }
        let Owner::Group(group) = queue.owner() else { return };
        if let Some(consumer) = self.groups[group].consumer_mut(key, id) {
            consumer.in_flight -= 1;
            consumer.in_flight_bytes -= u64::from(slot.size);
        }
    }
}
