//! Acknowledgements: which of ours may leave at once and which wait for the store, and what clients acknowledge.

use tidegate_model::api::ConsumeOutcome;
use tidegate_model::{ClientEvent, ConnId, Delivery, DeliveryId, Now, Outflow, SessionKey};

use crate::core::Dispatcher;
use crate::core::effects::Effect;
use crate::core::publish::PlannedCopy;
use crate::state::journal::{AckPolicy, CommitPoint, OpIndex};
use crate::state::session::in_flight::{AwaitedAck, DeliverySlot};

/// The result of handling a client's acknowledgement of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckOutcome {
    /// A QoS 1 delivery is settled, or one of either QoS is rejected.
    Settled,
    /// The acknowledgement was handled or ignored, and the caller has nothing more to do.
    Other,
    /// The acknowledgement does not fit the delivery's stage. The connection is to be closed.
    Violation,
}

impl Dispatcher {
    /// Sends an event that waits for no commit, and for no earlier event.
    #[inline]
    pub(crate) fn send_now(&mut self, conn: ConnId, event: ClientEvent) {
        self.effects.push(Effect::Client(conn, event));
    }

    /// Sends the acknowledgement `event` to the client of the session once the writes up to `after` are on disk,
    /// and never before an earlier one. Returns whether it was sent without waiting.
    pub(crate) fn send_ack(&mut self, key: SessionKey, after: CommitPoint, event: ClientEvent) -> bool {
        let session = &mut self.sessions[key];
        let Some(conn) = session.conn() else { return false };
        if !session.has_waiting_acks() && self.journal.is_durable(after) {
            self.send_now(conn, event);
            return true;
        }

        session.defer_ack();
        self.journal.wait(key, conn, after, event);
        false
    }

    /// Sends `event` to the session's client now, ahead of the acks that wait for the disk.
    pub(crate) fn send_ack_ahead(&mut self, key: SessionKey, event: ClientEvent) {
        if let Some(conn) = self.sessions[key].conn() {
            self.send_now(conn, event);
        }
    }

    /// How many milliseconds the slowest consumer in `plan` is expected to take to acknowledge the message.
    #[inline(always)]
    pub(in crate::core) fn longest_lag(&mut self, plan: &[PlannedCopy], now: Now) -> u16 {
        let joined = plan.iter().filter(|planned| planned.joined());
        joined.map(|planned| self.queues[planned.queue].expected_lag(now.wall)).fold(0, u16::max)
    }

    /// Delays a publisher's acknowledgement `event` until the open batch of writes is on disk. With `op_index`,
    /// the message's position in that batch, it is also enough that all consumers have acknowledged the
    /// message.
    pub(in crate::core) fn hold_ack(
        &mut self,
        key: SessionKey,
        op_index: Option<OpIndex>,
        ack_policy: AckPolicy,
        event: ClientEvent,
    ) {
        let session = &mut self.sessions[key];
        let Some(conn) = session.conn() else { return };
        let is_first = !session.has_waiting_acks() && !session.has_waiting_deliveries();
        session.defer_ack();
        self.journal.wait_for_message(key, conn, is_first, op_index, ack_policy, event);
    }

    /// Counts the acknowledgement that was just given in the client's window, if it must wait. A PUBCOMP
    /// waits too behind one that is held, and so does that of a message which is not stored.
    #[inline(always)]
    pub(crate) fn count_in_flight(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        if session.has_waiting_acks()
            && let Some(conn) = session.conn()
            && let Some(credit) = session.hold_credit_mut()
            && credit.on_wait(self.journal.commit_point(), now.mono)
        {
            self.journal.release_oldest(conn, now.mono);
        }
    }

    /// Sends the delivery `event` once the writes up to `after` are on disk, and never before an earlier
    /// delivery of the session.
    #[inline(always)]
    pub(crate) fn send_ordered(&mut self, key: SessionKey, after: CommitPoint, event: ClientEvent) {
        let session = &mut self.sessions[key];
        let Some(conn) = session.conn() else { return };
        if !session.has_waiting_deliveries() && self.journal.is_durable(after) {
            self.send_now(conn, event);
            return;
        }

        session.defer_delivery();
        self.delay_delivery(key, conn, after, event);
    }

    /// Delays a delivery until the writes up to `after` are on disk. Meanwhile its message counts against the
    /// memory budget of the queues.
    #[inline(never)]
    fn delay_delivery(&mut self, key: SessionKey, conn: ConnId, after: CommitPoint, event: ClientEvent) {
        if let ClientEvent::Deliver(delivery) = &event
            && !is_charged_to_consumer(delivery)
        {
            self.budget.add_pending(&delivery.message);
        }
        self.journal.wait(key, conn, after, event);
    }

    /// Returns to the budget the memory of a delivery that no longer waits for a disk write, and starts the
    /// reads from the store that lacked memory.
    #[inline(never)]
    fn release_delivery_memory(&mut self, event: &ClientEvent) {
        if let ClientEvent::Deliver(delivery) = event
            && !is_charged_to_consumer(delivery)
            && self.budget.sub_pending(&delivery.message)
        {
            self.request_waiting_pages();
        }
    }

    /// Sends the acks and deliveries that need not wait for the store any longer.
    pub(crate) fn release_waiters(&mut self, now: Now) {
        while let Some(waiter) = self.journal.next_ack(now.mono) {
            let session = self.sessions.get_mut(waiter.session);
            // Drop the event if its connection has ended meanwhile.
            let Some(mut session) = session.filter(|session| session.conn() == Some(waiter.conn)) else {
                self.release_delivery_memory(&waiter.event);
                continue;
            };

            let is_connack = matches!(waiter.event, ClientEvent::Connected(_));
            let started_consumer = match waiter.event {
                ClientEvent::Consuming { consumer, outcome: ConsumeOutcome::Started, .. } => Some(consumer),
                _ => None,
            };

            match waiter.event {
                ClientEvent::Deliver(_)
                | ClientEvent::DeliverRelease { .. }
                | ClientEvent::BrowseEnd { .. } => {
                    session.release_delivery();
                    self.release_delivery_memory(&waiter.event);
                    session = &mut self.sessions[waiter.session];
                }
                _ => session.release_ack(),
            }

            match (&waiter.event, session.hold_credit_mut()) {
                (ClientEvent::Published { .. }, Some(credit)) => credit.on_ack(now.mono),
                (ClientEvent::Released { .. }, Some(credit)) => credit.on_pubcomp(now.mono),
                _ => {}
            }

            let has_all_acks = !session.has_waiting_acks();
            self.effects.push(Effect::Client(waiter.conn, waiter.event));

            // Start deliveries only after the ack that announces them: a CONNACK, a consumer's start, or the
            // SUBACK before retained messages.
            if is_connack {
                self.open(waiter.session, now);
            } else if let Some(consumer) = started_consumer {
                self.activate_consumer(waiter.session, consumer, now);
            }
            if has_all_acks && !is_connack {
                self.wake_retained(waiter.session);
            }
        }

        self.run_retained(now);
        // Wake the publishers that have waited for their transaction to be written.
        if self.qos0_order.forget_durable(&self.journal) {
            self.budget.make_room();
        }
    }

    /// Handles a PUBACK or a rejection: ends the delivery, and counts its message as `outflow` of its queue.
    pub(crate) fn settle(
        &mut self,
        key: SessionKey,
        id: DeliveryId,
        outflow: Outflow,
        now: Now,
    ) -> AckOutcome {
        let session = &mut self.sessions[key];
        match session.in_flight().get(id).map(|slot| slot.stage) {
            Some(AwaitedAck::Ack) => {}
            // Only free the window's slot: an extra copy for an overlapping subscription has no entry in the queue.
            Some(AwaitedAck::AckOfCopy) => {
                session.withdraw_delivery(id);
                self.pump_session(key, now);
                return AckOutcome::Other;
            }
            Some(AwaitedAck::Received) if outflow.is_rejection() => {}
            Some(AwaitedAck::Received | AwaitedAck::Completed) if !outflow.is_rejection() => {
                return AckOutcome::Violation;
            }
            _ => {
                self.stats.acknowledgements_ignored += 1;
                return AckOutcome::Other;
            }
        }

        let Some(slot) = session.end_delivery(id, &mut self.journal) else { return AckOutcome::Other };
        session.on_ack(now.mono);
        if self.disk.dead_letters.has_unconfirmed()
            && self.sessions[key].kind().is_bridge()
            && matches!(outflow, Outflow::Acknowledged | Outflow::NoSubscribers)
        {
            self.disk.dead_letters.confirm(&self.queues, &mut self.journal);
        }
        if let Some(queue) = self.queues.current_mut(slot.queue) {
            queue.lag.on_settle(slot.published, now.wall);
        }

        let is_write_cancelled = self.settle_in_queue(&slot, outflow);
        if slot.redelivery_copy.is_some() {
            self.finish_at_consumer(key, &slot, outflow);
        }

        // Release the publisher's acknowledgement here, since no commit will cover a cancelled write.
        if is_write_cancelled {
            self.release_waiters(now);
        }
        self.pump_session(key, now);
        AckOutcome::Settled
    }

    /// Removes an acknowledged or rejected message from its queue and from the store. Returns `true` if that
    /// has cancelled the message's pending write, so that its publisher may be due an acknowledgement.
    pub(crate) fn settle_in_queue(&mut self, slot: &DeliverySlot, outflow: Outflow) -> bool {
        if let Some(redelivery_copy) = &slot.redelivery_copy {
            self.budget.sub_unsettled(redelivery_copy.memory());
        }

        let Some(queue) = self.queues.current_mut(slot.queue) else { return false };
        let mut left = queue.settle(slot.seq, slot.size, outflow, &mut self.budget);
        // Do not cancel the message's write while its transaction, or its dead letter, is not durable.
        left.must_be_written = self.journal.atomic_step().is_some()
            || (outflow.is_rejection() && slot.redelivery_copy.is_some());
        let is_write_cancelled = self.exit(slot.queue.key, left);
        self.stats.never_written += u64::from(is_write_cancelled);
        self.demote_queue(slot.queue.key);
        is_write_cancelled
    }

    /// Handles a PUBREC. One disk write removes the message from its queue and records that PUBCOMP is
    /// awaited. PUBREL is sent after that write.
    pub(crate) fn received(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let session = &mut self.sessions[key];
        let slot = session.in_flight().get(id);
        let stage = slot.map(|slot| slot.stage);
        let stored_at = slot.map_or(CommitPoint::PAST, |slot| slot.stored_at);
        match stage {
            Some(AwaitedAck::Received) => {}
            Some(AwaitedAck::Ack | AwaitedAck::AckOfCopy) => return AckOutcome::Violation,
            Some(AwaitedAck::Resend) => {
                self.stats.acknowledgements_ignored += 1;
                return AckOutcome::Other;
            }
            // Send PUBREL even for an unknown packet identifier, so that the client can end its handshake.
            Some(AwaitedAck::Completed) | None => {
                let known = stage.is_some();
                self.send_ordered(key, stored_at, ClientEvent::DeliverRelease { delivery: id, known });
                return AckOutcome::Other;
            }
        }

        let Some(slot) = session.in_flight().get(id).cloned() else { return AckOutcome::Other };
        let after = session.await_completion(&slot, &mut self.journal);
        self.settle_in_queue(&slot, Outflow::Acknowledged);

        debug_assert!(
            !slot.has_row || !self.sessions[key].is_durable() || after.is_same(self.journal.commit_point()),
            "I8: PUBREL waits for the commit that removes the message from its queue"
        );
        self.send_ordered(key, after, ClientEvent::DeliverRelease { delivery: id, known: true });
        self.pump_session(key, now);
        AckOutcome::Other
    }

    /// Handles a PUBCOMP, which ends a QoS 2 delivery.
    pub(crate) fn completed(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let session = &mut self.sessions[key];
        match session.in_flight().get(id).map(|slot| slot.stage) {
            Some(AwaitedAck::Completed) => {}
            Some(AwaitedAck::Ack | AwaitedAck::AckOfCopy | AwaitedAck::Received) => {
                return AckOutcome::Violation;
            }
            Some(AwaitedAck::Resend) | None => {
                self.stats.acknowledgements_ignored += 1;
                return AckOutcome::Other;
            }
        }

        session.end_delivery(id, &mut self.journal);
        session.on_ack(now.mono);
        self.pump_session(key, now);
        AckOutcome::Other
    }

    /// Resumes the session's deliveries once its CONNACK has left: first PUBREL for the messages that the
    /// client has received, then the unacknowledged ones in order, then the rest.
    pub(crate) fn open(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        session.open();
        let after = session.qos2_stored_at();
        for delivery in session.awaiting_completion() {
            self.send_ordered(key, after, ClientEvent::DeliverRelease { delivery, known: true });
        }
        self.pump_session(key, now);
    }
}

/// Whether a consumer of a named queue has to acknowledge the delivery. The memory budget already counts such
/// a message, and must not count it twice.
fn is_charged_to_consumer(delivery: &Delivery) -> bool {
    delivery.consumer.is_some() && delivery.id.is_some()
}
