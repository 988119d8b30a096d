//! What acknowledgements change in one session, and the rows that remember its QoS 2 handshakes.

use smallvec::SmallVec;
use tidegate_model::api::ConsumerId;
use tidegate_model::storage::RowSpace;
use tidegate_model::{
    Calendar, ClientEvent, DeliveryId, Message, Qos, QueueKey, ReplyTag, Seq, SharedSort, Wall,
};

use super::Session;
use super::in_flight::{AwaitedAck, DeliverySlot, InFlight, RedeliveryCopy};
use super::inbound::UnreleasedMessages;
use super::rows::{encode_outbound, qos2_key};
use crate::state::ack_delay::HoldCredit;
use crate::state::journal::{CommitPoint, Journal, OpIndex};
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::queue::{PageLoadState, QueueRef};

impl Session {
    /// The session's own queue, and its queue for `memory` topics if it has one.
    pub(crate) fn queues(&self, groups: &Groups) -> impl Iterator<Item = QueueKey> + use<> {
        std::iter::once(self.queue).chain(self.memory_group.map(|group| groups[group].queue()))
    }

    /// The deliveries from `queue` that a consumer has not settled.
    pub(crate) fn deliveries_to(
        &self,
        consumer: ConsumerId,
        queue: QueueRef,
    ) -> impl Iterator<Item = &DeliverySlot> {
        let of_queue = self.in_flight.iter().filter(move |slot| slot.queue == queue);
        of_queue.filter(move |slot| {
            slot.redelivery_copy
                .as_ref()
                .is_some_and(|redelivery_copy| redelivery_copy.consumer == Some(consumer))
        })
    }

    /// Ends the delivery of the message `seq`, if it waits to be resent.
    pub(crate) fn take_resend(&mut self, seq: Seq) -> Option<DeliverySlot> {
        self.resend.remove(&seq).and_then(|id| self.in_flight.remove(id))
    }

    /// The deliveries that wait for PUBCOMP, in the order of their messages.
    pub(crate) fn awaiting_completion(&self) -> impl Iterator<Item = DeliveryId> + use<> {
        let slots = self.in_flight.iter().filter(|slot| slot.stage == AwaitedAck::Completed);
        let mut found: SmallVec<[_; 8]> = slots.map(|slot| (slot.seq, slot.id)).collect();
        found.sort_unstable();
        found.into_iter().map(|(_, id)| id)
    }

    /// Stores the `stage` of a QoS 2 delivery, if the session is durable.
    pub(crate) fn put_outbound_row(
        &mut self,
        id: DeliveryId,
        seq: Seq,
        stage: AwaitedAck,
        journal: &mut Journal,
    ) {
        if let Some(number) = self.number {
            journal.put(RowSpace::OutboundQos2, qos2_key(number, id.get()), encode_outbound(stage, seq));
            self.qos2_stored_at = journal.commit_point();
        }
    }

    /// Ends a delivery, and deletes its row if it has one.
    #[inline(always)]
    pub(crate) fn end_delivery(&mut self, id: DeliveryId, journal: &mut Journal) -> Option<DeliverySlot> {
        let slot = self.in_flight.remove(id)?;
        if let Some(number) = self.number
            && slot.has_row
        {
            journal.delete(RowSpace::OutboundQos2, qos2_key(number, id.get()));
        }
        Some(slot)
    }

    /// Whether `message` has QoS 2 and no memory is left to remember its packet identifier.
    #[inline]
    pub(crate) fn lacks_room_for_identifier(&self, message: &Message) -> bool {
        message.qos() == Qos::ExactlyOnce && self.kind.has_client_limits() && !self.inbound.has_room()
    }

    /// Handles PUBREL. Returns when PUBCOMP may be sent, and its event.
    pub(crate) fn release_inbound(
        &mut self,
        tag: ReplyTag,
        journal: &mut Journal,
    ) -> (CommitPoint, ClientEvent) {
        let received = self.inbound.release(tag);
        let ack = ClientEvent::Released { tag, known: received.is_some() };
        if let Some(received) = received.filter(|received| received.is_written)
            && let Some(number) = self.number
            && !received.row.is_some_and(|row| journal.cancel_row(row))
        {
            journal.delete(RowSpace::InboundQos2, qos2_key(number, tag.0));
            return (journal.commit_point(), ack);
        }
        (CommitPoint::PAST, ack)
    }

    /// Has `durability.hold = "auto"` hold the client's acknowledgements for no longer than a commit takes.
    pub(crate) fn end_auto_hold(&mut self, journal: &mut Journal) {
        let had_credit = self.hold_credit.replace(Box::new(HoldCredit::only_short_holds())).is_some();
        if had_credit && let Some(conn) = self.conn {
            journal.end_hold_of(conn);
        }
    }

    #[inline]
    pub(crate) fn in_flight(&self) -> &InFlight {
        &self.in_flight
    }

    #[inline]
    pub(crate) fn inbound(&self) -> &UnreleasedMessages {
        &self.inbound
    }

    /// When the last change to a row of an outbound QoS 2 delivery is durable.
    pub(crate) fn qos2_stored_at(&self) -> CommitPoint {
        self.qos2_stored_at
    }

    /// Whether the message `seq` of the session's queue was sent on an earlier connection.
    #[inline]
    pub(crate) fn was_sent(&self, seq: Seq) -> bool {
        seq < self.sent_below
    }

    /// Whether the message `seq` must be resent with its original packet identifier.
    #[inline]
    pub(crate) fn must_resend(&self, seq: Seq) -> bool {
        self.resend.contains_key(&seq)
    }

    /// Whether a message that has expired, or has reached the age limit, is resent all the same. After its own expiry
    /// that holds only for QoS 2, since a late command does more harm than a lost one. This departs from
    /// [MQTT-4.4.0-1], as Mosquitto does.
    pub(crate) fn must_complete(&self, entry: &QueueEntry, calendar: &Calendar, now: Wall) -> bool {
        self.must_resend(entry.seq)
            && (entry.options.qos == Qos::ExactlyOnce || !entry.message.is_expired(calendar, now))
    }

    /// Ends the delivery of the message `seq` if it waits to be resent, and deletes its row.
    pub(crate) fn cancel_resend(&mut self, seq: Seq, journal: &mut Journal) {
        if let Some(id) = self.resend.remove(&seq) {
            self.end_delivery(id, journal);
        }
    }

    /// Removes a delivery from the window without a write to the store. The caller decides what becomes of
    /// its message.
    #[inline]
    pub(crate) fn withdraw_delivery(&mut self, id: DeliveryId) -> Option<DeliverySlot> {
        self.in_flight.remove(id)
    }

    /// See [`InFlight::replace_redelivery_copy`].
    pub(crate) fn replace_redelivery_copy(
        &mut self,
        id: DeliveryId,
        redelivery_copy: Option<Box<RedeliveryCopy>>,
    ) -> Option<Box<RedeliveryCopy>> {
        self.in_flight.replace_redelivery_copy(id, redelivery_copy)
    }

    /// Gives a delivery the new sequence number of its message.
    pub(crate) fn renumber_delivery(&mut self, id: DeliveryId, seq: Seq) {
        self.in_flight.set_seq(id, seq);
    }

    /// Handles PUBREC: the delivery now waits for PUBCOMP. Returns when PUBREL may be sent.
    #[inline]
    pub(crate) fn await_completion(&mut self, slot: &DeliverySlot, journal: &mut Journal) -> CommitPoint {
        debug_assert!(
            slot.stage == AwaitedAck::Received,
            "I8: only a delivery that awaits PUBREC is released"
        );
        if !slot.has_row {
            self.in_flight.set_stage(slot.id, AwaitedAck::Completed, slot.stored_at);
            return CommitPoint::PAST;
        }
        self.put_outbound_row(slot.id, slot.seq, AwaitedAck::Completed, journal);
        self.in_flight.set_stage(slot.id, AwaitedAck::Completed, self.qos2_stored_at);
        self.qos2_stored_at
    }

    /// Records that a connection has ended after the queue was sent up to `handed_to`. Returns the
    /// unacknowledged deliveries in order. The caller must plan to resend each, or withdraw it.
    pub(crate) fn interrupt_deliveries(&mut self, handed_to: Seq) -> Vec<DeliverySlot> {
        self.sent_below = self.sent_below.max(handed_to);
        let is_unacknowledged =
            |slot: &&DeliverySlot| matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received);
        let mut slots: Vec<DeliverySlot> = self.in_flight.iter().filter(is_unacknowledged).cloned().collect();
        slots.shared_sort_by_key(|slot| slot.seq);
        slots
    }

    /// Keeps a delivery's packet identifier, so that the next connection gets the message with it again.
    pub(crate) fn plan_resend(&mut self, slot: &DeliverySlot) {
        debug_assert!(
            matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received),
            "I8: a message is not resent after its PUBREC"
        );
        self.in_flight.set_stage(slot.id, AwaitedAck::Resend, slot.stored_at);
        self.resend.insert(slot.seq, slot.id);
    }

    /// Removes a delivery from the window, because a NACK delays its message.
    pub(crate) fn withdraw_for_delay(&mut self, id: DeliveryId) {
        self.in_flight.remove(id);
        self.delaying_nacks = self.delaying_nacks.wrapping_add(1);
    }

    /// A number that changes with each call of [`withdraw_for_delay`](Self::withdraw_for_delay).
    pub(crate) fn delaying_nacks(&self) -> u16 {
        self.delaying_nacks
    }

    /// Flags the messages of the session's queue up to `seq` as redelivered.
    pub(crate) fn flag_as_repeated(&mut self, seq: Seq) {
        self.repeated_below = self.repeated_below.max(seq + 1);
    }

    /// Records that the session's queue is read again on this connection, after it was sent up to `handed_to`.
    pub(crate) fn record_reread(&mut self, handed_to: Seq) {
        self.sent_below = self.sent_below.max(handed_to);
        self.repeated_below = self.repeated_below.max(handed_to);
    }

    /// Frees the window's unused memory.
    pub(crate) fn shrink_in_flight(&mut self) {
        self.in_flight.shrink();
    }

    /// Remembers the client's QoS 2 message `tag` until PUBREL. A repetition may be acknowledged from
    /// `durable_at` on.
    #[inline]
    pub(crate) fn receive_inbound(&mut self, tag: ReplyTag, durable_at: CommitPoint) {
        debug_assert!(self.inbound.durable_at(tag).is_none(), "I8: a repeated PUBLISH is not accepted again");
        self.inbound.insert(tag, durable_at);
    }

    /// Remembers a QoS 2 message that is acknowledged before its `row` is durable. Without `is_written` it
    /// has no row.
    #[inline]
    pub(crate) fn receive_inbound_early(&mut self, tag: ReplyTag, row: Option<OpIndex>, is_written: bool) {
        debug_assert!(self.inbound.durable_at(tag).is_none(), "I8: a repeated PUBLISH is not accepted again");
        self.inbound.insert_early(tag, row, is_written);
    }

    /// Makes messages on `memory` topics wait for the stored messages below `tail`, after the topic rules
    /// have changed.
    pub(crate) fn deliver_stored_first(&mut self, tail: Seq) {
        self.older_to = tail;
    }

    /// Whether messages that were stored under earlier topic rules still wait. Their topics may be `memory`
    /// topics by now, so they must be delivered first.
    #[inline]
    pub(crate) fn has_older_first(&self, queues: &Queues) -> bool {
        if self.older_to == 0 {
            return false;
        }
        let queue = &queues[self.queue];
        let first = queue.front().map_or(queue.spilled_from(), |entry| entry.seq);
        // Do not wait for stored messages in an unavailable backlog file, which may never come back.
        first < self.older_to && (queue.cache_len() > 0 || queue.load() != PageLoadState::Unavailable)
    }

    /// Asserts the invariants of the window and of `resend`.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check_deliveries(&self) {
        self.in_flight.check();
        if self.conn.is_some() {
            // Leave out deliveries that wait for PUBCOMP, which may come from a connection with a larger window.
            let slots = self.in_flight.iter();
            let sent =
                slots.filter(|slot| matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received)).count();
            assert!(sent <= usize::from(self.window.size_max()), "the window is kept");
        }
        let waiting = self.in_flight.iter().filter(|slot| slot.stage == AwaitedAck::Resend);
        let mut waiting: Vec<_> = waiting.map(|slot| (slot.seq, slot.id)).collect();
        waiting.shared_sort();
        let resend: Vec<_> = self.resend.iter().map(|(seq, id)| (*seq, *id)).collect();
        assert_eq!(waiting, resend, "`resend` names the deliveries that wait to be resent");
    }
}
