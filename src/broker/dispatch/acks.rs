//! Answers and acknowledgements: what may leave at once and what waits for the store, and what clients
//! acknowledge.

use smallvec::SmallVec;
use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::api::{ClientEvent, ConnId, ConsumeOutcome, Delivery, DeliveryId, ReplyTag};
use tidegate_model::link::ledger::Outflow;
use tidegate_model::message::{Message, Qos};
use tidegate_model::storage::{Seq, Space};
use tidegate_model::time::Now;

use super::Dispatcher;
use super::effects::Effect;
use crate::journal::{AckPolicy, HoldCredit, Moment, Place};
use crate::queue::QueueRef;
use crate::session::inflight::{Awaits, Slot};
use crate::session::rows::{encode_outbound, qos2_key};

/// What an acknowledgement has caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckOutcome {
    /// A QoS 1 delivery is settled, or one of either QoS is rejected.
    Settled,
    /// Nothing that concerns another part of the broker.
    Other,
    /// It does not fit the delivery's stage. The connection is to be closed.
    Violation,
}

impl Dispatcher {
    /// Sends the answer `event` at the moment `after`, and never before an earlier answer of the same
    /// connection. `true`: it is on its way already.
    pub(crate) fn answer(&mut self, key: SessionKey, after: Moment, event: ClientEvent) -> bool {
        let session = &mut self.sessions[key];
        let Some(conn) = session.conn else { return false };
        if session.waiting == 0 && self.journal.is_durable(after) {
            self.effects.push(Effect::Client(conn, event));
            return true;
        }
        session.waiting += 1;
        self.journal.wait(key, conn, after, event);
        false
    }

    /// Sends the acknowledgement of a message when the open batch is durable, or when all its queues have
    /// settled it, if the operation at `place` is all that it waits for.
    pub(super) fn answer_held(
        &mut self,
        key: SessionKey,
        place: Option<Place>,
        ack_policy: AckPolicy,
        event: ClientEvent,
    ) {
        let session = &mut self.sessions[key];
        let Some(conn) = session.conn else { return };
        let is_first = session.waiting == 0 && session.held == 0;
        session.waiting += 1;
        self.journal.wait_for_message((key, conn, is_first), place, ack_policy, event);
    }

    /// The session's acknowledgements are not held by `durability.hold = "auto"` from now on.
    pub(crate) fn end_auto_hold(&mut self, key: SessionKey) {
        let session = &mut self.sessions[key];
        let had_credit = session.hold_credit.replace(Box::new(HoldCredit::never())).is_some();
        if let Some(conn) = session.conn.filter(|_| had_credit) {
            self.journal.end_hold_of(conn);
        }
    }

    /// Sends the delivery `event` at the moment `after`, and never before an earlier delivery of the session.
    #[inline(always)]
    pub(super) fn send_ordered(&mut self, key: SessionKey, after: Moment, event: ClientEvent) {
        let session = &mut self.sessions[key];
        let Some(conn) = session.conn else { return };
        if session.held == 0 && self.journal.is_durable(after) {
            self.effects.push(Effect::Client(conn, event));
            return;
        }
        session.held += 1;
        self.wait_ordered(key, conn, after, event);
    }

    /// The event waits in the journal, and its message counts in the memory of queues meanwhile.
    #[inline(never)]
    fn wait_ordered(&mut self, key: SessionKey, conn: ConnId, after: Moment, event: ClientEvent) {
        if let ClientEvent::Deliver(delivery) = &event
            && !is_held_by_consumer(delivery)
        {
            self.budget.add_pending(&delivery.message);
        }
        self.journal.wait(key, conn, after, event);
    }

    /// The event has left the journal. Pages may have waited for the memory of its message.
    #[inline(never)]
    fn release_message(&mut self, event: &ClientEvent) {
        if let ClientEvent::Deliver(delivery) = event
            && !is_held_by_consumer(delivery)
            && self.budget.sub_pending(&delivery.message)
        {
            self.serve_wanted();
        }
    }

    /// Sends the events whose moment has come.
    pub(crate) fn release_waiters(&mut self, now: Now) {
        while let Some(waiter) = self.journal.next_answer(now.mono) {
            let session = self.sessions.get_mut(waiter.session);
            let Some(mut session) = session.filter(|session| session.conn == Some(waiter.conn)) else {
                self.release_message(&waiter.event);
                continue;
            };
            let opens = matches!(waiter.event, ClientEvent::Connected(_));
            let consumes = match waiter.event {
                ClientEvent::Consuming { consumer, outcome: ConsumeOutcome::Started, .. } => Some(consumer),
                _ => None,
            };
            match waiter.event {
                ClientEvent::Deliver(_)
                | ClientEvent::DeliverRelease { .. }
                | ClientEvent::BrowseEnd { .. } => {
                    session.held -= 1;
                    self.release_message(&waiter.event);
                    session = &mut self.sessions[waiter.session];
                }
                _ => session.waiting -= 1,
            }
            if let (Some(credit), ClientEvent::Published { .. }) = (&mut session.hold_credit, &waiter.event) {
                credit.on_ack(now.mono);
            }
            let answered = session.waiting == 0;
            self.effects.push(Effect::Client(waiter.conn, waiter.event));
            if opens {
                self.open(waiter.session, now);
            } else if let Some(consumer) = consumes {
                self.consumer_knows(waiter.session, consumer, now);
            }
            if answered && !opens {
                self.wake_retained(waiter.session);
            }
        }
        self.run_retained(now);
        if self.qos0_order.forget_durable(&self.journal) {
            self.budget.make_room();
        }
    }

    /// PUBACK, or a refusal.
    #[inline]
    pub(crate) fn settle(&mut self, key: SessionKey, id: DeliveryId, accepted: bool, now: Now) -> AckOutcome {
        self.settle_as(key, id, Outflow::settled(accepted), now)
    }

    /// The delivery is done with, and its message leaves the queue as `outflow`.
    pub(crate) fn settle_as(
        &mut self,
        key: SessionKey,
        id: DeliveryId,
        outflow: Outflow,
        now: Now,
    ) -> AckOutcome {
        let session = &mut self.sessions[key];
        match session.inflight.get(id).map(|slot| slot.stage) {
            Some(Awaits::Ack) => {}
            Some(Awaits::Received) if outflow.is_refusal() => {}
            Some(Awaits::Received | Awaits::Completed) if !outflow.is_refusal() => {
                return AckOutcome::Violation;
            }
            _ => {
                self.stats.acknowledgements_ignored += 1;
                return AckOutcome::Other;
            }
        }
        let Some(slot) = session.inflight.remove(id) else { return AckOutcome::Other };
        if slot.has_row
            && let Some(number) = session.number
        {
            self.journal.delete(Space::OutboundQos2, qos2_key(number, id.get()));
        }
        let leaves_batch = self.settle_in_queue(&slot, outflow);
        if slot.held.is_some() {
            self.free_consumer(key, &slot);
        }
        if leaves_batch {
            self.release_waiters(now);
        }
        self.pump_session(key, now);
        AckOutcome::Settled
    }

    /// `true`: the message leaves the batch being built, so its publisher may be told.
    pub(crate) fn settle_in_queue(&mut self, slot: &Slot, outflow: Outflow) -> bool {
        let accepted = !outflow.is_refusal();
        if let Some(held) = &slot.held {
            self.budget.sub_unsettled(held.memory());
        }
        let Some(queue) = self.queues.get_mut(slot.queue.key) else { return false };
        if queue.serial() != slot.queue.serial {
            return false;
        }
        if accepted {
            self.stats.settled += 1;
        } else {
            self.stats.settled_refused += 1;
        }
        queue.settle(slot.size, outflow, &mut self.budget);
        let is_part = self.journal.atomic_step().is_some() || (!accepted && slot.held.is_some());
        let leaves_batch = !is_part && queue.settle_in(&mut self.journal, slot.seq, slot.size);
        if is_part {
            // What its end is a part of, or the dead letter that takes its place, is not durable yet.
            queue.settle_stored_in(&mut self.journal, slot.seq, slot.size);
        }
        self.stats.never_written += u64::from(leaves_batch);
        if slot.held.is_some() {
            self.forget_returns(slot.queue.key, slot.seq);
        }
        self.demote_queue(slot.queue.key);
        leaves_batch
    }

    /// Answers when what was asked for before is durable: in the batch being built, if there is anything in
    /// it.
    pub(crate) fn sync(&mut self, key: SessionKey, tag: ReplyTag) {
        self.answer(key, self.journal.all(), ClientEvent::Synced { tag });
    }

    /// PUBREC. The message is settled and the new stage stored in one batch; PUBREL leaves after it.
    pub(crate) fn received(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let session = &mut self.sessions[key];
        let (stage, stored_at) =
            session.inflight.get(id).map_or((None, Moment::PAST), |s| (Some(s.stage), s.stored_at));
        match stage {
            Some(Awaits::Received) => {}
            Some(Awaits::Ack) => return AckOutcome::Violation,
            Some(Awaits::Resend) => {
                self.stats.acknowledgements_ignored += 1;
                return AckOutcome::Other;
            }
            // The peer's handshake is to end, even if nothing is known here of its beginning.
            Some(Awaits::Completed) | None => {
                let known = stage.is_some();
                self.send_ordered(key, stored_at, ClientEvent::DeliverRelease { delivery: id, known });
                return AckOutcome::Other;
            }
        }
        let Some(slot) = session.inflight.get(id).cloned() else { return AckOutcome::Other };
        let (mut after, mut stored_at) = (Moment::PAST, slot.stored_at);
        if slot.has_row
            && let Some(number) = session.number
        {
            let row = encode_outbound(Awaits::Completed, slot.seq);
            self.journal.put(Space::OutboundQos2, qos2_key(number, id.get()), row);
            after = self.journal.moment();
            (stored_at, session.qos2_stored_at) = (after, after);
        }
        session.inflight.set_stage(id, Awaits::Completed, stored_at);
        self.settle_in_queue(&slot, Outflow::Acknowledged);
        self.send_ordered(key, after, ClientEvent::DeliverRelease { delivery: id, known: true });
        self.pump_session(key, now);
        AckOutcome::Other
    }

    /// PUBCOMP.
    pub(crate) fn completed(&mut self, key: SessionKey, id: DeliveryId, now: Now) -> AckOutcome {
        let session = &mut self.sessions[key];
        match session.inflight.get(id).map(|slot| slot.stage) {
            Some(Awaits::Completed) => {}
            Some(Awaits::Ack | Awaits::Received) => return AckOutcome::Violation,
            Some(Awaits::Resend) | None => {
                self.stats.acknowledgements_ignored += 1;
                return AckOutcome::Other;
            }
        }
        if let Some(slot) = session.inflight.remove(id)
            && slot.has_row
            && let Some(number) = session.number
        {
            self.journal.delete(Space::OutboundQos2, qos2_key(number, id.get()));
        }
        self.pump_session(key, now);
        AckOutcome::Other
    }

    /// PUBREL.
    pub(crate) fn release_inbound(&mut self, key: SessionKey, tag: ReplyTag) {
        let session = &mut self.sessions[key];
        let received = session.inbound.release(tag);
        let known = received.is_some();
        let mut after = Moment::PAST;
        if let Some(received) = received.filter(|received| received.is_written)
            && let Some(number) = session.number
            && !received.row.is_some_and(|row| self.journal.cancel_row(row))
        {
            self.journal.delete(Space::InboundQos2, qos2_key(number, tag.0));
            after = self.journal.moment();
        }
        self.answer(key, after, ClientEvent::Released { tag, known });
    }

    /// The message has QoS 2, and its identifier cannot be remembered.
    #[inline]
    pub(crate) fn lacks_room_for_identifier(&self, key: SessionKey, message: &Message) -> bool {
        message.qos() == Qos::ExactlyOnce
            && self.sessions[key].kind.has_client_limits()
            && !self.sessions[key].inbound.has_room()
    }

    /// What tells the queue at `key` apart from later ones in its place.
    pub(crate) fn queue_ref(&self, key: QueueKey) -> QueueRef {
        QueueRef { key, serial: self.queues[key].serial() }
    }

    /// The client knows that it is connected: what is unfinished continues. First PUBREL for what it has
    /// received, then what it has not acknowledged, in order, then the rest.
    pub(crate) fn open(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        session.open = true;
        let mut releases: SmallVec<[(Seq, DeliveryId); 8]> = session
            .inflight
            .iter()
            .filter(|slot| slot.stage == Awaits::Completed)
            .map(|slot| (slot.seq, slot.id))
            .collect();
        releases.sort_unstable();
        let after = session.qos2_stored_at;
        for (_, delivery) in releases {
            self.send_ordered(key, after, ClientEvent::DeliverRelease { delivery, known: true });
        }
        self.pump_session(key, now);
    }
}

/// Its message counts as unsettled already.
fn is_held_by_consumer(delivery: &Delivery) -> bool {
    delivery.consumer.is_some() && delivery.id.is_some()
}
