//! A NACK on a durable STOMP subscription acts as on a named queue: the message is redelivered with a count,
//! and then becomes a dead letter. The `[[queue_def]]` that matches the session's name, `dsub/NAME`, applies.
//!
//! A session's queue has no copy of what is in flight, so each delivery *keeps* its message for a NACK.
//!
//! Bounds: kept messages leave half of the memory for queues to others. A rejected message that was not kept
//! is postponed: it stays in its queue until the next SUBSCRIBE or, with a `redelivery_delay`, until the queue
//! is [reread](super::rereads). Some programs reject all that they do not care for, so dead letters are
//! made only within half of their queue's limits.

use tidegate_model::status::UndeliveredCause;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{ClientEvent, Delivery, DeliveryId, DeliveryOptions, Now, Outflow, SessionKey};
use tracing::info;

use super::dead_letters::{DeadLetterReason, dead_letter};
use super::delays::delay_after;
use crate::core::Dispatcher;
use crate::core::deliver::acks::AckOutcome;
use crate::state::journal::CommitPoint;
use crate::state::session::in_flight::{AwaitedAck, DeliverySlot, RedeliveryCopy};

impl Dispatcher {
    /// Whether the delivery comes from a queue of a durable subscription, and waits for an ACK.
    pub(super) fn is_of_durable_subscription(&self, key: SessionKey, slot: &DeliverySlot) -> bool {
        let session = &self.sessions[key];
        session.is_durable_subscription()
            && slot.stage == AwaitedAck::Ack
            && session.queues(&self.groups).any(|own| own == slot.queue.key)
    }

    /// Lets a new delivery keep its message, if there is memory for it.
    #[inline(never)]
    pub(in crate::core) fn keep_for_nack(&mut self, key: SessionKey, delivery: &Delivery) {
        let Some(id) = delivery.id else { return };
        let slot = self.sessions[key].in_flight().get(id);
        if !slot
            .is_some_and(|slot| slot.redelivery_copy.is_none() && self.is_of_durable_subscription(key, slot))
        {
            return;
        }
        let message = delivery.message.clone();
        let options = DeliveryOptions { qos: delivery.qos, retain: delivery.retain, subscription_ids: None };
        let redelivery_copy = RedeliveryCopy::new(message, options, 0);
        if self
            .budget
            .may_keep_for_nack(redelivery_copy.memory(), self.delays.bytes_within_shares(&self.budget))
        {
            self.budget.add_unsettled(redelivery_copy.memory());
            self.sessions[key].replace_redelivery_copy(id, Some(Box::new(redelivery_copy)));
        }
    }

    /// Frees the message that an interrupted delivery has kept, if any. The next connection reads it anew.
    pub(in crate::core) fn release_kept_message(&mut self, key: SessionKey, id: DeliveryId) {
        if let Some(redelivery_copy) = self.sessions[key].replace_redelivery_copy(id, None) {
            self.budget.sub_unsettled(redelivery_copy.memory());
        }
    }

    /// Handles the NACK of a delivery that [is of a durable subscription](Self::is_of_durable_subscription).
    pub(super) fn reject_durable(
        &mut self,
        key: SessionKey,
        slot: DeliverySlot,
        requeue: bool,
        now: Now,
    ) -> AckOutcome {
        let Some(mut redelivery_copy) = slot.redelivery_copy else {
            self.postpone_rejected(key, slot.id, now);
            return AckOutcome::Other;
        };
        let queue = &self.queues[self.sessions[key].queue()];
        if self.has_expired(queue, &redelivery_copy.message, &redelivery_copy.options, now.wall) {
            return self.drop_rejected(key, slot.id, UndeliveredCause::Expired, now);
        }
        // Drop the message if the ACL has changed since its first delivery, and now denies it.
        if requeue && !self.sessions[key].may_receive(&redelivery_copy.message) {
            return self.drop_rejected(key, slot.id, UndeliveredCause::Denied, now);
        }
        let origin = self.sessions[key].client_id().clone();
        let def = self.limits.queue_def(&origin);
        if requeue {
            redelivery_copy.redeliveries = redelivery_copy.redeliveries.saturating_add(1);
            if def.redeliveries_max.is_none_or(|max| redelivery_copy.redeliveries <= max) {
                let Some(delay) = delay_after(redelivery_copy.redeliveries, &def) else {
                    self.redeliver(key, slot.id, redelivery_copy);
                    return AckOutcome::Other;
                };
                self.sessions[key].withdraw_for_delay(slot.id);
                self.budget.sub_unsettled(redelivery_copy.memory());
                let until = now.mono + delay;
                self.delays.insert(
                    slot.queue.key,
                    slot.seq,
                    redelivery_copy,
                    until,
                    &mut self.timers,
                    &mut self.budget,
                );
                self.pump_session(key, now);
                return AckOutcome::Other;
            }
        }
        // Make a dead letter only from the session's stored queue: messages on `memory` topics are never written.
        if let Some(name) = def.dead_letter
            && slot.queue.key == self.sessions[key].queue()
            && self.view().has_ample_room_for_rejected(&name, &redelivery_copy.message, now)
        {
            let reason = if requeue { DeadLetterReason::Redeliveries } else { DeadLetterReason::Rejected };
            let date = self.calendar.date(now.wall);
            let letter =
                dead_letter(&redelivery_copy.message, &origin, reason, redelivery_copy.redeliveries, date);
            if self.put_dead_letter(
                &format!("{QUEUE_PREFIX}{name}"),
                letter,
                redelivery_copy.options.qos,
                now,
            ) {
                self.observer.record_dead_letter(&origin);
                return self.settle(key, slot.id, Outflow::DeadLetter, now);
            }
        }
        self.drop_rejected(key, slot.id, UndeliveredCause::Rejected, now)
    }

    fn postpone_rejected(&mut self, key: SessionKey, id: DeliveryId, now: Now) {
        let session = &mut self.sessions[key];
        let queue = session.queue();
        if session.postpone(id, &mut self.queues) {
            let def = self.limits.queue_def(session.client_id());
            self.rereads.on_postponed(queue, &def, now.mono, &mut self.timers);
        }

        if self.queues[queue].messages_postponed() == 1 && !self.rereads.is_planned(queue) {
            let client: &str = session.client_id();
            info!(
                client,
                "memory is short, so messages that this subscription rejects wait for its next SUBSCRIBE"
            );
        }
        self.pump_session(key, now);
    }

    /// Has the subscription's postponed messages read again, if their delay is over and nothing is in flight.
    /// Its delayed messages keep their delays and their counts.
    pub(super) fn reread_if_due(&mut self, key: SessionKey, now: Now) {
        let own = self.sessions[key].queue();
        let has_in_flight = self.view().in_flight_from(own) > 0;
        if !self.rereads.take_due(own, has_in_flight, now.mono, &mut self.timers) {
            return;
        }

        let queue = &mut self.queues[own];
        let mut from = 0;
        while let Some((seq, _)) = self.delays.next(own, from) {
            queue.keep_out_of_turn(seq);
            from = seq + 1;
        }
        self.sessions[key].record_reread(queue.handed_to());
        queue.reread_postponed(&mut self.budget);
    }

    fn drop_rejected(
        &mut self,
        key: SessionKey,
        id: DeliveryId,
        cause: UndeliveredCause,
        now: Now,
    ) -> AckOutcome {
        self.record_undelivered(self.sessions[key].queue(), cause, 1);
        self.settle(key, id, Outflow::settled(false), now)
    }

    /// Sends a delivery again. It keeps its place in the window.
    fn redeliver(&mut self, key: SessionKey, id: DeliveryId, redelivery_copy: Box<RedeliveryCopy>) {
        let delivery = Delivery {
            id: Some(id),
            message: redelivery_copy.message.clone(),
            qos: redelivery_copy.options.qos,
            retain: redelivery_copy.options.retain,
            duplicate: true,
            subscription_ids: None,
            consumer: None,
            redeliveries: redelivery_copy.redeliveries,
        };
        self.sessions[key].replace_redelivery_copy(id, Some(redelivery_copy));
        self.stats.redelivered += 1;
        let after = self.journal.atomic_step().unwrap_or(CommitPoint::PAST);
        self.send_ordered(key, after, ClientEvent::Deliver(delivery));
    }
}
