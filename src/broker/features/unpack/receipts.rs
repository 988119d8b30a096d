//! Packs that ask for a receipt. Their gateway keeps what is not taken, so nothing of them is kept here, and
//! they are acknowledged whatever the receipt says. Only one that nobody wants becomes a dead letter.
//!
//! A receipt has QoS 0, joins no queue, and leaves when all that came out of its pack is durable.

use tidegate_model::pack::{self, Pack, PackHead, PackSequence, Receipt, ReceiptOutcome};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::{ClientEvent, Message, MessageHead, PublishOutcome, Qos, Wall};

use super::streams::PackOrder;
use super::unwanted::UnwantedPack;
use super::{ReceivedPack, UnacknowledgedPack, UnpackError, Unpacker};
use crate::core::Dispatcher;
use crate::core::publish::backpressure::WaitPolicy;
use crate::state::router::{Route, Sink};

impl Unpacker {
    /// Unpacks a pack that asks for a receipt, if it is the next of its stream and there is room, and sends
    /// the receipt.
    pub(super) fn receive_in_stream(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        pack: Pack,
        sequence: PackSequence,
    ) -> Result<(), UnacknowledgedPack> {
        // Delay the receipt for an empty `last` pack from a bridge, by which a gateway stops packing, until its
        // retained values have left here. If the gateway is a client here, the messages that it sends singly
        // follow its packs in any case.
        if let Some(bridge) = arrival.bridge(dispatcher)
            && sequence.last
            && pack.entries.is_empty()
        {
            self.last_packs.add(dispatcher, arrival.message.topic(), sequence, bridge, arrival.now.mono);
            return Ok(());
        }
        let outcome = match self.streams.order_of(arrival.message.topic(), sequence) {
            PackOrder::Repeated => {
                self.stats.duplicates += pack.entries.len() as u64;
                return Ok(());
            }
            PackOrder::Gap => {
                self.stats.out_of_sequence += 1;
                ReceiptOutcome::OutOfSequence
            }
            PackOrder::Next => self.take_next(dispatcher, arrival, pack, sequence)?,
        };
        self.stats.receipts += 1;
        send(dispatcher, arrival, &Receipt::new(sequence, outcome));
        Ok(())
    }

    /// Unpacks a pack that has arrived in order, and returns what its receipt is to say. `Err`: the store is
    /// busy, and the pack is offered again without a receipt.
    fn take_next(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        pack: Pack,
        sequence: PackSequence,
    ) -> Result<ReceiptOutcome, UnacknowledgedPack> {
        debug_assert!(
            self.streams.order_of(arrival.message.topic(), sequence) == PackOrder::Next,
            "I3: the packs of a stream are unpacked in order"
        );
        let head = pack.head.clone();
        let total = pack.entries.len();
        let is_offered_again =
            arrival.bridge(dispatcher).is_some() && arrival.message.qos() != Qos::AtMostOnce;
        match self.open(dispatcher, arrival, pack) {
            Ok(rejections) => {
                self.streams.advance(arrival.message.topic(), sequence);
                match rejections.explain(total) {
                    Some(why) => self.reject(dispatcher, arrival, &head.queue, rejections.count, &why),
                    None => self.failing.clear(arrival.message.topic(), &head.queue),
                }
                Ok(ReceiptOutcome::Taken(rejections.list))
            }
            // Let the pack wait while the store is a moment behind. That delays all sites alike, and is not worth
            // sending their packs over the uplinks again.
            Err(UnpackError::Busy) if arrival.may_wait != WaitPolicy::No => Err(UnacknowledgedPack::Waits),
            Err(UnpackError::Busy) if is_offered_again => {
                Err(UnacknowledgedPack::Rejected(PublishOutcome::QuotaExceeded))
            }
            Err(UnpackError::Restart(_)) => Ok(ReceiptOutcome::StartAgain),
            Err(UnpackError::Unwanted(unwanted)) => {
                Ok(self.outcome_if_unwanted(dispatcher, arrival, &head, sequence, &unwanted))
            }
            Err(error) => Ok(self.outcome_if_no_room(dispatcher, arrival, &head, &error)),
        }
    }

    /// Decides the receipt for a pack whose messages have no receiver: "not now" until `subscriber_wait` has
    /// run out, and then "taken", with the pack kept as a dead letter.
    fn outcome_if_unwanted(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        sequence: PackSequence,
        unwanted: &UnwantedPack,
    ) -> ReceiptOutcome {
        // Respond "not now" during `subscriber_wait`, so that the gateway keeps its messages: the consumer may be
        // restarting.
        if self.waits_for_subscriber(&dispatcher.limits, arrival, head, unwanted) {
            let why = unwanted.explain();
            self.report(
                dispatcher,
                arrival,
                Some(&head.queue),
                (RejectionCause::PackRejected, why.clone()).into(),
            );
            return ReceiptOutcome::NotNow(why);
        }
        if let Err(error) = self.store_unwanted(dispatcher, arrival, head, unwanted) {
            return self.outcome_if_no_room(dispatcher, arrival, head, &error);
        }
        self.streams.advance(arrival.message.topic(), sequence);
        ReceiptOutcome::Taken(Vec::new())
    }

    /// Counts and reports a pack that cannot be stored now. Returns the outcome for its receipt, which tells
    /// the gateway to send it again later.
    fn outcome_if_no_room(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        error: &UnpackError,
    ) -> ReceiptOutcome {
        self.stats.refused += 1;
        let why = self.report_no_room(dispatcher, arrival, Some(&head.queue), error);
        ReceiptOutcome::NotNow(why.unwrap_or_else(|| "the unpacker is busy".into()))
    }
}

/// Sends a receipt through the bridge that has received the pack, whatever its `out` rules are. The receipt
/// for a client's pack goes to the clients that subscribe to the receipt topic.
fn send(dispatcher: &mut Dispatcher, arrival: &ReceivedPack<'_>, receipt: &Receipt) {
    let message = message_of(arrival.message.topic(), receipt, arrival.now.wall);
    if let Some(bridge) = arrival.bridge(dispatcher) {
        dispatcher.send_ack(bridge, dispatcher.journal.all(), ClientEvent::PackReceipt(message));
        return;
    }
    let (routes, _) = dispatcher.route(message.topic());
    let is_client = |route: &&Route| match route.sink {
        Sink::Session(key) => dispatcher.sessions[key].kind().is_client(),
        Sink::Group(_) => false,
    };
    let routes: Vec<Route> = routes.iter().filter(is_client).cloned().collect();
    dispatcher.atomically(|dispatcher| dispatcher.pass_on(&routes, &message, None));
    dispatcher.on_transaction_commit(None);
}

pub(super) fn message_of(pack_topic: &str, receipt: &Receipt, now: Wall) -> Message {
    let head = MessageHead { qos: Qos::AtMostOnce, published: now, ..MessageHead::default() };
    Message::new(&pack::receipt_topic(pack_topic), &receipt.encode(), head)
}
