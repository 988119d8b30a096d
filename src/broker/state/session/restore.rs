//! Rebuilds a session from saved state, whether that comes from the store or from Mosquitto's file.

use std::sync::Arc;

use tidegate_model::storage::RowSpace;
use tidegate_model::{DeliveryId, QueueKey, ReplyTag, Seq, Wall};

use super::Session;
use super::in_flight::{AwaitedAck, DeliverySlot};
use super::rows::{SessionRow, qos2_key};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::pools::Pools;
use crate::state::queue::QueueRef;
use crate::state::queue::table::Queues;

impl Session {
    /// The offline session that `row` describes. `tail` is the next sequence number of its `queue`.
    pub(crate) fn restore(
        client_id: Arc<str>,
        row: SessionRow,
        queue: QueueKey,
        tail: Seq,
        pools: &Pools,
        now: Wall,
    ) -> Self {
        let mut session = Self::new(client_id, queue, Some(row.queue), pools);
        session.expiry = row.expiry;
        if row.connected {
            // The client was connected when the last run ended, so any of its messages may have been sent.
            session.restore_sent_below(tail);
            // Start the expiry interval now, so that it does not end early. The real end of the connection is
            // unknown, since an idle gateway stores no time.
            session.disconnected = now;
        } else {
            // Cap the mark at the tail, since the sequence numbers of messages that were never written are used
            // again.
            session.restore_sent_below(row.sent_below.min(tail));
            session.disconnected = row.disconnected;
        }
        session.restore_identity(row.owner, row.listener);
        session
    }

    /// Records that an earlier process may have sent the messages below `seq`, so that they get the DUP flag.
    pub(crate) fn restore_sent_below(&mut self, seq: Seq) {
        self.sent_below = seq;
        self.repeated_below = seq;
    }

    /// Restores a QoS 2 message that the client has sent and not released.
    pub(crate) fn restore_inbound(&mut self, tag: ReplyTag) {
        self.inbound.insert(tag, CommitPoint::PAST);
    }

    /// Restores the QoS 2 delivery `id` of the message `seq`. If the handshake cannot continue, its row is
    /// deleted.
    pub(crate) fn restore_outbound(
        &mut self,
        id: DeliveryId,
        stage: AwaitedAck,
        seq: Seq,
        queues: &Queues,
        journal: &mut Journal,
    ) {
        let queue = &queues[self.queue];
        let is_queued = queue.spilled_from() <= seq && seq < queue.tail();
        let lacks_message = stage == AwaitedAck::Resend && !is_queued;
        let slot = DeliverySlot {
            id,
            stage,
            has_row: true,
            size: 0,
            published: Wall(0),
            seq,
            queue: QueueRef { key: self.queue, serial: queue.serial() },
            stored_at: CommitPoint::PAST,
            redelivery_copy: None,
        };
        if lacks_message || !self.in_flight.restore(slot) {
            if let Some(number) = self.number {
                journal.delete_leftover(RowSpace::OutboundQos2, qos2_key(number, id.get()));
            }
        } else if stage == AwaitedAck::Resend {
            self.resend.insert(seq, id);
        }
    }
}
