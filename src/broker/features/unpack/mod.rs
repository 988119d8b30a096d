//! `[[unpack]]`: a pack is replaced by the messages in it. [`tidegate_model::pack`] has the format.
//!
//! The broker gives [`Unpacker`] the packs ([`receive`](Unpacker::receive)) and responds to their senders. It also
//! passes on commits, pages, a timer and the rows of a restart. `Unpacker` knows only the dispatcher.
//!
//! Invariants:
//!
//! - A message and the record of its id are durable together, and nobody gets the message before that. The
//!   pack is acknowledged after its last message. So a pack can be offered any number of times, and only
//!   what is new comes out.
//! - A pack that is not acknowledged waits or is rejected as a whole. No decompressed pack is kept.
//! - A message of an acknowledged pack is left out only if it was seen before, if it is a resent value that
//!   a newer one has replaced, if it has expired, if the pack is a dead letter, if the receipt says so,
//!   or if the pack is counted as dropped.
//! - No retained value of this broker decides whether a message comes out: the gateway's values count.
//!
//! | module | job |
//! |---|---|
//! | `rights` | which messages may come out |
//! | `contents` | which of them are new, and their commit |
//! | `pieces` | large messages that are incomplete |
//! | `receipts`, `streams` | packs that ask for a receipt, and their order |
//! | `last_packs` | the receipt for a gateway that has stopped packing |
//! | `order` | without receipts, no pack overtakes one that was rejected |
//! | `unwanted`, `waits` | packs that nobody would get, and how long their gateways keep them |
//! | `dead` | packs as dead letters, and their retry |
//! | `failing` | the sites whose packs are not taken |
//! | `source` | the time, ID, priority and expiry of what comes out |
//! | `unsynced` | bounds what was unpacked and is not durable |
//!
//! The rows are in [`RowSpace::Broker`]. The bounds are in
//! [`tidegate_model::limits::unpack`].

mod contents;
mod dead;
mod failing;
mod last_packs;
mod order;
mod pieces;
mod receipts;
mod rights;
mod source;
mod streams;
mod unsynced;
mod unwanted;
mod waits;

use std::sync::Arc;

use tidegate_model::pack::{self, Pack, PackHead, ReadError, SeenIds};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::status::UnpackStatus;
use tidegate_model::storage::{RecoveredQueue, RowSpace};
use tidegate_model::{
    BrokerConfig, Message, Mono, Now, Page, PublishOutcome, Qos, QueueId, SessionKey, topic,
};

use crate::core::Dispatcher;
use crate::core::observe::notices::RejectionReason;
use crate::core::publish::backpressure::WaitPolicy;
use crate::core::publish::rejection::PublishRejection;
use crate::state::origin::PackSender;
use failing::FailingSites;
use last_packs::LastPacks;
use order::{PackBarriers, PackCursors, PackPosition};
use pieces::IncompleteMessages;
use rights::RejectedEntries;
use streams::PackStreams;
use unsynced::UnsyncedBytes;
use unwanted::UnwantedPack;
use waits::SubscriberWaits;

/// The key prefix of the rows that record the IDs of unpacked messages.
const SEEN_ROW: &[u8] = b"unpack/seen/";

/// The unpacker, which publishes the messages in the packs of all sites, and drops duplicates.
#[derive(Debug)]
pub(crate) struct Unpacker {
    seen: SeenIds,
    pieces: IncompleteMessages,
    unsynced: UnsyncedBytes,
    barriers: PackBarriers,
    cursors: PackCursors,
    streams: PackStreams,
    last_packs: LastPacks,
    waits: SubscriberWaits,
    failing: FailingSites,
    stats: UnpackStatus,
}

/// A pack as it has arrived.
pub(crate) struct ReceivedPack<'a> {
    pub(crate) message: &'a Message,
    /// The session that has sent the pack. `None` for a retried dead letter to which no ACL applies.
    pub(crate) publisher: Option<SessionKey>,
    /// This broker's name in the list of gateways that a message has passed, which prevents forwarding loops.
    pub(crate) own_name: Option<Arc<str>>,
    pub(crate) may_wait: WaitPolicy,
    /// Whether the pack is a dead letter that an operator retries.
    pub(crate) is_retry: bool,
    pub(crate) now: Now,
}

/// Why a pack is not accepted.
#[derive(Debug)]
enum UnpackError {
    /// The store has to write or read something first.
    Busy,
    /// A destination has no room for this message.
    Full(Message, PublishRejection),
    /// There is no room for a piece or for a dead letter, as the text says.
    NoRoom(&'static str),
    /// An earlier pack was rejected and has not come again.
    Overtakes,
    /// The pack is a piece that cannot be used, for this reason. Its sender has to start the message again.
    Restart(String),
    /// None of the pack's messages may be published.
    Rejected,
    /// Nobody would get any of the pack's messages.
    Unwanted(Box<UnwantedPack>),
}

/// What becomes of a pack that is not acknowledged.
pub(crate) enum UnacknowledgedPack {
    /// The pack is offered again when there may be room. Its sender is not told.
    Waits,
    /// The sender gets this outcome, once all messages that were published from the pack are durable.
    Rejected(PublishOutcome),
}

impl Unpacker {
    pub(crate) fn new(limits: &BrokerConfig) -> Self {
        Self {
            seen: SeenIds::new(usize::try_from(limits.seen_bytes_max()).unwrap_or(usize::MAX)),
            pieces: IncompleteMessages::default(),
            unsynced: UnsyncedBytes::default(),
            barriers: PackBarriers::default(),
            cursors: PackCursors::default(),
            streams: PackStreams::default(),
            last_packs: LastPacks::default(),
            waits: SubscriberWaits::default(),
            failing: FailingSites::default(),
            stats: UnpackStatus::default(),
        }
    }

    /// The unpacker's counters. `None` if no `[[unpack]]` is configured.
    pub(crate) fn stats(&self, limits: &BrokerConfig) -> Option<UnpackStatus> {
        (!limits.unpack.is_empty()).then(|| UnpackStatus {
            incomplete_messages: self.pieces.messages() as u64,
            incomplete_bytes: self.pieces.bytes(),
            incomplete_dropped: self.pieces.dropped(),
            topics: self.seen.topics() as u64,
            memory_bytes: self.seen.memory() as u64 + self.pieces.memory(),
            ..self.stats.clone()
        })
    }

    /// The unpacker's counters with the list of failing sites. `None` if no `[[unpack]]` is configured.
    pub(crate) fn status(&self, limits: &BrokerConfig, now: Mono) -> Option<UnpackStatus> {
        let (failing_sites, failing) = self.failing.report(now);
        Some(UnpackStatus { failing_sites, failing, ..self.stats(limits)? })
    }

    /// A batch has become durable: packs that have waited for it may try again.
    #[inline]
    pub(crate) fn batch_written(&mut self, dispatcher: &mut Dispatcher) {
        if !self.unsynced.is_empty() && self.unsynced.release(&mut dispatcher.journal) {
            dispatcher.wake_publishers();
        }
    }

    /// Whether `page` has pieces of a large message, and so is for [`take_page`](Self::take_page).
    #[inline]
    pub(crate) fn awaits_page(&self, page: &Page) -> bool {
        self.pieces.awaits_page(page)
    }

    /// Handles a page with pieces of a large message that the store has read.
    pub(crate) fn take_page(&mut self, dispatcher: &mut Dispatcher, page: &Page, now: Mono) {
        self.pieces.take_page(dispatcher, page, now);
    }

    /// Discards expired incomplete messages, at [`Timer::Pieces`](crate::core::Timer::Pieces).
    pub(crate) fn timer_expired(&mut self, dispatcher: &mut Dispatcher, now: Mono) {
        self.pieces.expire(dispatcher, now);
    }

    /// Sends the receipts that are due to gateways that have announced that they stop packing. Called at
    /// [`Timer::LastPacks`](crate::core::Timer::LastPacks).
    pub(crate) fn send_last_receipts(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        self.last_packs.send_receipts(dispatcher, now);
    }

    /// The number of timers that the unpacker has set.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn timers(&self) -> usize {
        usize::from(self.pieces.has_timer()) + usize::from(self.last_packs.has_timer())
    }

    /// The number of queues that the unpacker has in the store.
    #[cfg(test)]
    pub(crate) fn stored_queues(&self) -> usize {
        self.pieces.messages()
    }

    /// Whether the row of [`RowSpace::Broker`] with this key is for [`restore`](Self::restore).
    pub(crate) fn owns_row(key: &[u8]) -> bool {
        key.starts_with(SEEN_ROW) || key.starts_with(pieces::ROW)
    }

    /// Restores one of the unpacker's rows at a start. An unreadable row is deleted, so the messages whose
    /// IDs it recorded may be published twice.
    pub(crate) fn restore(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: &[u8],
        value: &[u8],
        find: impl FnOnce(QueueId) -> Option<RecoveredQueue>,
        now: Now,
    ) {
        let is_restored = match key.strip_prefix(SEEN_ROW) {
            Some(block) => self.seen.restore(block, value).is_ok(),
            None => self.pieces.restore(dispatcher, key, value, find, now.mono).is_some(),
        };
        if !is_restored {
            dispatcher.journal.delete_leftover(RowSpace::Broker, key.into());
        }
    }

    /// Unpacks a pack, and publishes those of its messages that are no duplicates and are permitted. `Ok`:
    /// the caller acknowledges the pack once they are on disk.
    pub(crate) fn receive(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
    ) -> Result<(), UnacknowledgedPack> {
        if arrival.may_wait != WaitPolicy::No && self.unsynced.is_full(&dispatcher.limits) {
            return Err(UnacknowledgedPack::Waits);
        }
        match pack::read(arrival.message.payload()) {
            Ok(pack) => match pack.head.sequence {
                Some(sequence) => self.receive_in_stream(dispatcher, arrival, pack, sequence)?,
                None => self.receive_without_receipt(dispatcher, arrival, pack)?,
            },
            Err(error) => self.receive_unreadable(dispatcher, arrival, &error)?,
        }
        self.stats.packs += 1;
        self.stats.pack_bytes += arrival.message.payload().len() as u64;
        Ok(())
    }

    /// Unpacks a pack that asks for no receipt, unless it would overtake an earlier pack that was rejected.
    /// `Ok`: the pack is to be acknowledged.
    fn receive_without_receipt(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        pack: Pack,
    ) -> Result<(), UnacknowledgedPack> {
        let position = PackPosition::of(dispatcher, arrival, &pack);
        let queue = pack.head.queue.clone();
        let result = if self.barriers.stops(position.as_ref(), &pack, arrival.now.mono) {
            Err(UnpackError::Overtakes)
        } else {
            self.take(dispatcher, arrival, pack)
        };
        match result {
            // With `receipts_only`, drop a pack that finds no room: one gateway that asks for no receipts must
            // not stop the packs of all other sites on the bridge.
            Err(error @ (UnpackError::Full(..) | UnpackError::NoRoom(_)))
                if arrival.is_receipts_only(dispatcher) =>
            {
                self.drop_pack(dispatcher, arrival, Some(&queue), &error);
                Ok(())
            }
            result => {
                result.map_err(|error| self.reject_pack(dispatcher, arrival, &error, Some(&queue), position))
            }
        }
    }

    /// Unpacks a pack that asks for no receipt.
    ///
    /// If all its messages are rejected and the client can be told so, they stay with the client. After any
    /// other rejection the pack becomes a dead letter. So does a rejected piece: it is always alone in its
    /// pack, and would stop its queue for good.
    fn take(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        pack: Pack,
    ) -> Result<(), UnpackError> {
        let total = pack.entries.len();
        let is_piece = pack.piece.is_some();
        let head = pack.head.clone();
        let queue = head.queue.as_str();
        let opened = self.open(dispatcher, arrival, pack);
        match &opened {
            Err(UnpackError::Unwanted(unwanted)) => {
                return self.take_unwanted(dispatcher, arrival, &head, unwanted);
            }
            Err(UnpackError::Restart(why)) => self.make_dead_letter(dispatcher, arrival, Some(queue), why)?,
            _ => {}
        }
        let rejections = opened?;
        let Some(why) = rejections.explain(total) else {
            self.failing.clear(arrival.message.topic(), queue);
            return Ok(());
        };
        if rejections.count == total && !is_piece && arrival.acknowledged_client(dispatcher).is_some() {
            self.reject(dispatcher, arrival, queue, total, &why);
            return Err(UnpackError::Rejected);
        }
        self.make_dead_letter(dispatcher, arrival, Some(queue), &why)
            .inspect_err(|_| self.cursors.set(arrival.message, total))
    }

    /// Makes a dead letter of a pack that nobody would get. Without room for that, a client keeps its pack,
    /// but one from a bridge is dropped: it would block the packs of all sites for messages that nobody
    /// wants.
    fn take_unwanted(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        unwanted: &UnwantedPack,
    ) -> Result<(), UnpackError> {
        match self.store_unwanted(dispatcher, arrival, head, unwanted) {
            Err(UnpackError::Busy) => Err(UnpackError::Busy),
            Err(error) if arrival.bridge(dispatcher).is_some() => {
                self.drop_pack(dispatcher, arrival, Some(&head.queue), &error);
                Ok(())
            }
            result => result,
        }
    }

    /// Makes a dead letter of a pack that cannot be decoded. If that is not possible now, the pack waits, is
    /// rejected, or is dropped so that it does not block a bridge.
    fn receive_unreadable(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        error: &ReadError,
    ) -> Result<(), UnacknowledgedPack> {
        let result = if self.unsynced.is_full(&dispatcher.limits) {
            Err(UnpackError::Busy)
        } else {
            self.make_dead_letter(dispatcher, arrival, None, &error.to_string())
        };
        // Find out if a bridge's pack is damaged, and so may be dropped: no release will read it, and it blocks
        // the packs of all sites. An unknown version is kept, since an upgrade can read it.
        let is_damaged =
            arrival.bridge(dispatcher).is_some() && !matches!(error, ReadError::UnknownVersion(_));
        match result {
            Err(error @ UnpackError::NoRoom(_)) if is_damaged || arrival.is_receipts_only(dispatcher) => {
                self.drop_pack(dispatcher, arrival, None, &error);
                Ok(())
            }
            result => result.map_err(|error| self.reject_pack(dispatcher, arrival, &error, None, None)),
        }
    }

    /// Counts and reports a pack that is dropped for lack of room. It is acknowledged, so that it does not
    /// block the packs behind it.
    fn drop_pack(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        queue: Option<&str>,
        error: &UnpackError,
    ) {
        self.stats.dropped_packs += 1;
        if let Some(why) = error.lack_of_room(dispatcher) {
            let detail = format!("a pack is dropped: {}", why.detail);
            self.report(dispatcher, arrival, queue, RejectionReason { detail, ..why });
        }
    }

    /// Publishes the pack's new and permitted messages, or stores its piece. Returns the rejected messages.
    fn open(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        pack: Pack,
    ) -> Result<RejectedEntries, UnpackError> {
        if self.unsynced.is_full(&dispatcher.limits) {
            return Err(UnpackError::Busy);
        }
        self.last_packs.remove(arrival.message.topic());
        let Pack { head, mut entries, piece, .. } = pack;
        if let Some(piece) = piece
            && let Some(entry) = entries.pop()
        {
            let rejections = self.take_piece(dispatcher, arrival, &head, piece, entry)?;
            self.stats.pieces += 1;
            return Ok(rejections);
        }
        self.publish_entries(dispatcher, arrival, &head, entries)
    }

    /// Decides whether the pack waits or is rejected. Later packs must not overtake one that found no room.
    fn reject_pack(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        error: &UnpackError,
        queue: Option<&str>,
        position: Option<PackPosition>,
    ) -> UnacknowledgedPack {
        match error {
            UnpackError::Restart(_) => return UnacknowledgedPack::Rejected(PublishOutcome::TopicInvalid),
            UnpackError::Rejected => return UnacknowledgedPack::Rejected(PublishOutcome::PackRejected),
            UnpackError::Busy if arrival.may_wait != WaitPolicy::No => return UnacknowledgedPack::Waits,
            UnpackError::Full(_, rejection) if dispatcher.waits_for_room(rejection, arrival.may_wait) => {
                dispatcher.record_no_room(rejection, true, arrival.now.mono);
                return UnacknowledgedPack::Waits;
            }
            _ => {}
        }
        let lacks_room = self.report_no_room(dispatcher, arrival, queue, error).is_some();
        // Count no rejection if a bridge only meets a busy store: it waits by offering its pack again after a pause.
        if lacks_room || arrival.bridge(dispatcher).is_none() {
            self.stats.refused += 1;
        }
        if let Some(position) = position
            && !matches!(error, UnpackError::Overtakes)
        {
            self.barriers.raise(position, arrival.now.mono);
        }
        UnacknowledgedPack::Rejected(PublishOutcome::QuotaExceeded)
    }

    /// If the error is a lack of room, reports it and returns what is full.
    fn report_no_room(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        queue: Option<&str>,
        error: &UnpackError,
    ) -> Option<String> {
        if let UnpackError::Full(_, rejection) = error {
            dispatcher.record_no_room(rejection, false, arrival.now.mono);
        }
        let why = error.lack_of_room(dispatcher)?;
        self.report(dispatcher, arrival, queue, why.clone());
        Some(why.detail)
    }

    /// Counts and reports rejected messages of a pack, which stay with their gateway.
    fn reject(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        queue: &str,
        messages: usize,
        why: &str,
    ) {
        self.stats.rejected_messages += messages as u64;
        self.report(dispatcher, arrival, Some(queue), (RejectionCause::PackRejected, why.to_owned()).into());
    }

    /// Tells the status and the log that a pack of the gateway's `queue` is not accepted in full.
    fn report(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        queue: Option<&str>,
        why: RejectionReason,
    ) {
        let topic = arrival.message.topic();
        self.failing.record(topic, queue, &why.detail, arrival.now.mono);
        if let Some(publisher) = arrival.publisher {
            dispatcher.record_any_rejection(publisher, topic, |_| RejectionReason {
                detail: format!("{topic}: {}", why.detail),
                ..why
            });
        }
    }
}

impl UnpackError {
    /// The cause and a text that says what is full. `None` if the error is no lack of room.
    fn lack_of_room(&self, dispatcher: &mut Dispatcher) -> Option<RejectionReason> {
        match self {
            Self::Full(message, rejection) => Some(dispatcher.explain_no_room(message, rejection)),
            Self::NoRoom(why) => Some((RejectionCause::QueueFull, (*why).to_owned()).into()),
            _ => None,
        }
    }
}

impl ReceivedPack<'_> {
    /// Whether a bridge has received the pack on a topic with `receipts_only`. Such a pack is dropped if it
    /// finds no room.
    fn is_receipts_only(&self, dispatcher: &Dispatcher) -> bool {
        let mut filters = dispatcher.limits.unpack_receipts_only.iter();
        self.bridge(dispatcher).is_some()
            && filters.any(|filter| topic::matches(filter, self.message.topic()))
    }

    /// The session of the bridge that has received the pack. `None` if no bridge has.
    fn bridge(&self, dispatcher: &Dispatcher) -> Option<SessionKey> {
        self.publisher.filter(|key| dispatcher.sessions[*key].kind().is_bridge())
    }

    fn sender(&self, dispatcher: &Dispatcher) -> PackSender {
        match self.publisher {
            Some(key) if dispatcher.sessions[key].kind().is_bridge() => PackSender::Bridge,
            Some(key) => PackSender::Client(key),
            None => PackSender::Operator,
        }
    }

    fn client(&self, dispatcher: &Dispatcher) -> Option<SessionKey> {
        self.sender(dispatcher).client()
    }

    /// The client that has published the pack, if it learns of a rejection and keeps the messages. With QoS 0
    /// it does not.
    fn acknowledged_client(&self, dispatcher: &Dispatcher) -> Option<SessionKey> {
        if self.message.qos() == Qos::AtMostOnce { None } else { self.client(dispatcher) }
    }
}
