//! Adds the state of another broker, before the first client. This is all that `mosquitto_db` may do to ours.
//!
//! The other broker has acknowledged its queued messages, so the bounds of a queue drop none of them.

use tidegate_model::api::{SubscribeFilter, SubscribeOutcome};
use tidegate_model::storage::RowSpace;
use tidegate_model::{DeliveryId, DeliveryOptions, Message, Now, QueueId, ReplyTag, Seq, SessionKey};

use crate::Broker;
use crate::core::observe::notices::RejectionReason;
use crate::core::{CoreView, Dispatcher};
use crate::entry::operate::transfer::TargetQueue;
use crate::state::origin::MessageOrigin;
use crate::state::queue::QueueOwner;
use crate::state::session::in_flight::AwaitedAck;
use crate::state::session::rows::{SessionRow, encode_inbound, qos2_key};

/// The broker during one step of an import.
pub(crate) struct Import<'a> {
    broker: &'a mut Broker,
    now: Now,
}

impl<'a> Import<'a> {
    pub(crate) fn new(broker: &'a mut Broker, now: Now) -> Self {
        Self { broker, now }
    }

    pub(crate) fn view(&self) -> CoreView<'_> {
        self.broker.view()
    }

    /// Stores a row of the importer's own, in the batch of the records so far.
    pub(crate) fn put_row(&mut self, key: &[u8], value: Box<[u8]>) {
        self.broker.dispatcher.journal.put(RowSpace::Broker, key.into(), value);
    }

    /// Adds an offline session. `row` describes it, given the ID of its new queue.
    pub(crate) fn add_session(&mut self, client_id: &str, row: impl FnOnce(QueueId) -> SessionRow) {
        let dispatcher = &mut self.broker.dispatcher;
        let key = dispatcher.sessions.next_key();
        let queue = dispatcher.create_queue(QueueOwner::Session(key), true, client_id);
        let row = row(dispatcher.queues[queue].id().expect("a durable queue has an ID"));
        dispatcher.restore_session(client_id, row, queue, self.now);
        dispatcher.sessions[key].store(&mut dispatcher.journal);
    }

    /// Subscribes as the session's client would. Returns the rejection, if any.
    pub(crate) fn subscribe(
        &mut self,
        key: SessionKey,
        id: Option<u32>,
        filter: &SubscribeFilter,
    ) -> Option<SubscribeOutcome> {
        self.broker.subscribe_one(key, id, filter).err()
    }

    /// Retains a message without delivering it.
    pub(crate) fn retain(&mut self, message: &Message) -> Result<(), RejectionReason> {
        let dispatcher = &mut self.broker.dispatcher;
        let (_, rule_index) = dispatcher.route(message.topic());
        let result = dispatcher.retain(message, rule_index, MessageOrigin::Import, self.now);
        result.map(drop).map_err(|_| dispatcher.view().why_not_retained(message))
    }

    /// Publishes a message that the other broker had not routed yet.
    pub(crate) fn publish(
        &mut self,
        by: Option<SessionKey>,
        message: &Message,
    ) -> Result<(), RejectionReason> {
        let dispatcher = &mut self.broker.dispatcher;
        let origin = by.map_or(MessageOrigin::Internal, |key| dispatcher.origin_of(key));
        let result = dispatcher.distribute(message, message.topic(), origin, self.now);
        result.map(drop).map_err(|rejection| dispatcher.explain_no_room(message, &rejection))
    }

    /// Queues a message for the bridge whose session is called `name`. Returns `false` if none of its rules matches.
    pub(crate) fn queue_for_bridge(&mut self, name: &str, message: &Message, retain: bool) -> bool {
        let Broker { dispatcher, bridges, .. } = self.broker;
        let target = TargetQueue { name, sharding: &bridges.sharding };
        // Ignore the bridge's `exclude` when choosing the queue, since the message was queued already.
        let Ok(key) = target.session_of_bridge(dispatcher, name, message) else { return false };
        let queue = dispatcher.sessions[key].queue();
        let options = DeliveryOptions { retain, ..DeliveryOptions::default() };
        dispatcher.join_from_elsewhere(queue, message, &options, self.now);
        dispatcher.on_consumer_absent(queue, self.now);
        true
    }

    /// Queues a message for a client. One that `was_sent` is resent with the DUP flag.
    pub(crate) fn queue(
        &mut self,
        key: SessionKey,
        message: &Message,
        options: DeliveryOptions,
        was_sent: bool,
    ) {
        let dispatcher = &mut self.broker.dispatcher;
        let queue = dispatcher.sessions[key].queue();
        let seq = dispatcher.queues[queue].tail();
        dispatcher.join(queue, message, options, self.now);
        dispatcher.on_consumer_absent(queue, self.now);
        if was_sent {
            dispatcher.sessions[key].restore_sent_below(seq + 1);
            dispatcher.sessions[key].store(&mut dispatcher.journal);
        }
    }

    /// Restores the packet identifier of a client's QoS 2 message. Returns `false` if its session is not stored.
    pub(crate) fn await_release(&mut self, key: SessionKey, packet_id: u16) -> bool {
        let Dispatcher { sessions, journal, .. } = &mut self.broker.dispatcher;
        sessions[key].restore_inbound(ReplyTag(packet_id));
        let Some(number) = sessions[key].number() else { return false };
        journal.put(RowSpace::InboundQos2, qos2_key(number, packet_id), encode_inbound());
        true
    }

    /// Restores a QoS 2 delivery with its packet identifier, by which the client recognizes a duplicate.
    pub(crate) fn continue_handshake(
        &mut self,
        key: SessionKey,
        packet_id: u16,
        stage: AwaitedAck,
        seq: Seq,
    ) {
        let Dispatcher { sessions, queues, journal, .. } = &mut self.broker.dispatcher;
        let session = &mut sessions[key];
        if session.is_durable()
            && let Some(id) = DeliveryId::new(packet_id)
            && session.in_flight().get(id).is_none()
        {
            session.put_outbound_row(id, seq, stage, journal);
            session.restore_outbound(id, stage, seq, queues, journal);
        }
    }
}
