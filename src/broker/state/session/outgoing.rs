//! The start of a QoS 1 or 2 delivery: its packet identifier, its DUP flag and its slot in the window.

use tidegate_model::{Delivery, DeliveryOptions, Message, Qos, Seq, Wall};

use super::Session;
use super::in_flight::{AwaitedAck, DeliverySlot, RedeliveryCopy};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::queue::QueueRef;
use crate::state::queue::oldest::is_marked_as_copy;

/// A message on its way from a queue to a client.
#[derive(Debug)]
pub(crate) struct OutgoingMessage<'a> {
    pub(crate) queue: QueueRef,
    pub(crate) seq: Seq,
    pub(crate) message: &'a Message,
    pub(crate) options: DeliveryOptions,
    /// Set if the message comes from a group's queue, to which it may have to be returned.
    pub(crate) redelivery_copy: Option<Box<RedeliveryCopy>>,
    /// The delivery must not be sent before this commit point is durable.
    pub(crate) after: CommitPoint,
}

impl OutgoingMessage<'_> {
    /// Gives the message a packet identifier and a slot in `session`. Returns the delivery, and when it may
    /// be sent.
    #[inline(always)]
    pub(crate) fn put_in_flight(
        self,
        session: &mut Session,
        journal: &mut Journal,
    ) -> (Delivery, CommitPoint) {
        let Self { queue, seq, message, options, redelivery_copy, mut after } = self;
        // Record no publication time for a bridge's copy of a retained message: it does not tell how long that
        // waited.
        let as_queued =
            || redelivery_copy.as_ref().map_or(&options, |redelivery_copy| &redelivery_copy.options);
        let is_copy = options.retain && session.kind().is_bridge() && is_marked_as_copy(as_queued());
        let published = if is_copy { Wall(0) } else { message.published() };

        let DeliveryOptions { qos, retain, subscription_ids } = options;
        let resent = if redelivery_copy.is_none() && !session.resend.is_empty() {
            session.take_resend(seq)
        } else {
            None
        };
        let own = redelivery_copy.is_none() && queue.key == session.queue;
        let id = match &resent {
            Some(slot) => slot.id,
            None if own => session.in_flight.id_for(seq).expect("the window leaves identifiers free"),
            None => session.in_flight.next_id().expect("the window leaves identifiers free"),
        };
        let stage = if qos == Qos::ExactlyOnce { AwaitedAck::Received } else { AwaitedAck::Ack };
        let has_row = qos == Qos::ExactlyOnce && session.is_durable();
        if has_row {
            if !resent.as_ref().is_some_and(|slot| slot.has_row) {
                session.put_outbound_row(id, seq, stage, journal);
            }
            after = after.and(session.qos2_stored_at);
        }
        // Set DUP on QoS 1 messages that may have been sent before. For QoS 2 the stored row tells, through `resent`.
        let repeated = own && seq < session.repeated_below && qos == Qos::AtLeastOnce;
        let (consumer, redeliveries) = redelivery_copy
            .as_ref()
            .map_or((None, 0), |redelivery_copy| (redelivery_copy.consumer, redelivery_copy.redeliveries));
        let duplicate = resent.is_some() || repeated || redeliveries > 0;
        debug_assert!(
            !has_row || resent.as_ref().is_some_and(|slot| slot.has_row) || !journal.is_durable(after),
            "I8: a QoS 2 delivery waits until its new row is durable"
        );
        let size = message.size();
        session.in_flight.insert(DeliverySlot {
            id,
            stage,
            has_row,
            size,
            published,
            seq,
            queue,
            stored_at: after,
            redelivery_copy,
        });
        let id = Some(id);
        let message = message.clone();
        (Delivery { id, message, qos, retain, duplicate, subscription_ids, consumer, redeliveries }, after)
    }
}
