//! What acknowledgements change in one session, and the rows that remember its QoS 2 handshakes.

use smallvec::SmallVec;
use tidegate_model::api::ConsumerId;
use tidegate_model::storage::Space;
use tidegate_model::{ClientEvent, DeliveryId, Message, Qos, QueueKey, ReplyTag, Seq};

use super::Session;
use super::inflight::{Awaits, Slot};
use super::rows::{encode_outbound, qos2_key};
use crate::journal::{HoldCredit, Journal, Moment};
use crate::queue::QueueRef;
use crate::queue::group::table::Groups;

impl Session {
    /// Its own queue, and the one for what it has in memory alone.
    pub(crate) fn queues(&self, groups: &Groups) -> impl Iterator<Item = QueueKey> + use<> {
        std::iter::once(self.queue).chain(self.memory.map(|group| groups[group].queue()))
    }

    /// The deliveries from `queue` that a consumer has not settled.
    pub(crate) fn held_by(&self, consumer: ConsumerId, queue: QueueRef) -> impl Iterator<Item = &Slot> {
        let of_queue = self.inflight.iter().filter(move |slot| slot.queue == queue);
        of_queue.filter(move |slot| slot.held.as_ref().is_some_and(|held| held.consumer == Some(consumer)))
    }

    /// Ends the delivery of the message `seq`, if it waits to be resent.
    pub(crate) fn take_resend(&mut self, seq: Seq) -> Option<Slot> {
        self.resend.remove(&seq).and_then(|id| self.inflight.remove(id))
    }

    /// The deliveries that wait for PUBCOMP, in the order of their messages.
    pub(crate) fn awaiting_completion(&self) -> impl Iterator<Item = DeliveryId> + use<> {
        let slots = self.inflight.iter().filter(|slot| slot.stage == Awaits::Completed);
        let mut found: SmallVec<[_; 8]> = slots.map(|slot| (slot.seq, slot.id)).collect();
        found.sort_unstable();
        found.into_iter().map(|(_, id)| id)
    }

    /// Stores the `stage` of a QoS 2 delivery, if the session is durable.
    pub(crate) fn put_outbound_row(
        &mut self,
        id: DeliveryId,
        seq: Seq,
        stage: Awaits,
        journal: &mut Journal,
    ) {
        if let Some(number) = self.number {
            journal.put(Space::OutboundQos2, qos2_key(number, id.get()), encode_outbound(stage, seq));
            self.qos2_stored_at = journal.moment();
        }
    }

    /// Ends a delivery, and deletes its row if it has one.
    #[inline(always)]
    pub(crate) fn end_delivery(&mut self, id: DeliveryId, journal: &mut Journal) -> Option<Slot> {
        let slot = self.inflight.remove(id)?;
        if let Some(number) = self.number.filter(|_| slot.has_row) {
            journal.delete(Space::OutboundQos2, qos2_key(number, id.get()));
        }
        Some(slot)
    }

    /// The message has QoS 2, and its identifier cannot be remembered.
    #[inline]
    pub(crate) fn lacks_room_for_identifier(&self, message: &Message) -> bool {
        message.qos() == Qos::ExactlyOnce && self.kind.has_client_limits() && !self.inbound.has_room()
    }

    /// PUBREL. Returns the answer, and when it may leave.
    pub(crate) fn release_inbound(&mut self, tag: ReplyTag, journal: &mut Journal) -> (Moment, ClientEvent) {
        let received = self.inbound.release(tag);
        let answer = ClientEvent::Released { tag, known: received.is_some() };
        if let Some(received) = received.filter(|received| received.is_written)
            && let Some(number) = self.number
            && !received.row.is_some_and(|row| journal.cancel_row(row))
        {
            journal.delete(Space::InboundQos2, qos2_key(number, tag.0));
            return (journal.moment(), answer);
        }
        (Moment::PAST, answer)
    }

    /// Its acknowledgements are not held by `durability.hold = "auto"` from now on.
    pub(crate) fn end_auto_hold(&mut self, journal: &mut Journal) {
        let had_credit = self.hold_credit.replace(Box::new(HoldCredit::never())).is_some();
        if let Some(conn) = self.conn.filter(|_| had_credit) {
            journal.end_hold_of(conn);
        }
    }
}
