//! The messages of a pack: which of them are new, and their commit.
//!
//! As in a transaction, all are planned before the first is published, so a full destination rejects the
//! pack as a whole, and a queue may exceed its bounds by one pack. They are published in *parts*, each atomic
//! with the record of its ids. The store writes all parts as one record if they fit into one, and otherwise
//! splits between them: a crash then leaves the first parts, and the rest comes out when the pack is resent.

use tidegate_model::Message;
use tidegate_model::bridge::{VIA_PROPERTY, path};
use tidegate_model::message::MessageId;
use tidegate_model::pack::{PackHead, Piece, UnpackedMessage};
use tidegate_model::storage::RowSpace;

use super::pieces::{LargeMessageKey, PieceOutcome};
use super::rights::RejectedEntries;
use super::source::{PackMetadata, instead_of_expired, is_expired};
use super::unwanted::{LastPiece, UnwantedPack};
use super::waits::SiteQueue;
use super::{ReceivedPack, SEEN_ROW, UnpackError, Unpacker};
use crate::core::Dispatcher;
use crate::core::publish::check_room::ReceiverKind;
use crate::state::journal::Journal;
use crate::state::origin::{CommitKind, MessageOrigin};

/// The most messages of a pack that are stored in one atomic step. Each may change another row of the IDs
/// that detect duplicates.
const PART_MESSAGES_MAX: usize = 32;
/// The most memory of one atomic part of a pack, unless its first message alone is larger.
const PART_BYTES_MAX: u64 = 32 << 10;

/// A message of a pack that is new and permitted, and so is to be published.
#[derive(Clone, Debug)]
pub(super) struct NewMessage {
    /// The message's index in the pack.
    at: usize,
    id: Option<MessageId>,
    message: Message,
}

/// The entries of a pack by what becomes of them.
#[derive(Default)]
struct Sorted {
    new: Vec<NewMessage>,
    duplicates: u64,
    rejections: RejectedEntries,
}

/// The new messages of a pack, by whether they have a receiver. Those that are dropped as expired or outdated
/// are left out.
#[derive(Default)]
struct Plan<'a> {
    wanted: Vec<&'a Message>,
    only_retained: Vec<&'a NewMessage>,
    first_unwanted: Option<&'a Message>,
}

/// Measures the memory that publishing keeps alive until the commit.
struct MemoryMeter {
    batch_bytes: usize,
    acks_bytes: u64,
    message_bytes: usize,
}

impl Unpacker {
    /// Publishes the entries of a pack that are new and permitted, and returns the rejected ones. The IDs of
    /// rejected entries are not recorded, so they can be sent again once the cause is fixed.
    pub(super) fn publish_entries(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        entries: Vec<UnpackedMessage>,
    ) -> Result<RejectedEntries, UnpackError> {
        let done = self.cursors.of(arrival.message);
        let mut sorted = self.sort(dispatcher, arrival, head, entries, done);
        if arrival.is_retry && sorted.rejections.count > 0 {
            // Publish only messages with an ID: the pack stays a dead letter, so others would repeat at each retry.
            sorted.new.retain(|new| new.id.is_some());
        }
        let Plan { wanted, only_retained, first_unwanted } = plan(dispatcher, arrival, head, &sorted.new)?;
        let is_any_wanted = !wanted.is_empty() || done > 0;
        if !is_any_wanted && let Some(message) = first_unwanted {
            let values = only_retained.into_iter().filter(|new| new.id.is_some()).cloned().collect();
            let unwanted = UnwantedPack { message: message.clone(), values, last_piece: None };
            return Err(UnpackError::Unwanted(Box::new(unwanted)));
        }
        let queue = SiteQueue::new(arrival.message.topic(), &head.queue);
        self.waits.record_received(queue, wanted.into_iter().map(Message::topic), arrival.now.mono);
        if let Some(next) = self.commit(dispatcher, arrival, head, &sorted.new) {
            // Remember where to continue: the rest waits for the disk, and is published when the pack is offered
            // again.
            self.cursors.set(arrival.message, next);
            return Err(UnpackError::Busy);
        }
        self.cursors.remove(arrival.message);
        self.stats.duplicates += sorted.duplicates;
        Ok(sorted.rejections)
    }

    /// Stores one piece of a message that is too large for a pack. The final piece publishes the whole
    /// message.
    pub(super) fn take_piece(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        piece: Piece,
        mut entry: UnpackedMessage,
    ) -> Result<RejectedEntries, UnpackError> {
        let topic = arrival.message.topic();
        let now = arrival.now.mono;
        let mut rejections = RejectedEntries::default();
        if let Err(why) = self.check(dispatcher, arrival, &entry.topic, piece.size.into()) {
            rejections.add(0, &entry.topic, &why);
            return Ok(rejections);
        }
        let key = LargeMessageKey::new(topic, head, &entry, piece);
        if entry.id.is_some_and(|id| self.seen.contains(topic, &head.queue, id)) {
            self.pieces.remove(dispatcher, &key);
            self.stats.duplicates += 1;
            return Ok(rejections);
        }
        if arrival.is_retry {
            check_receiver_of_piece(dispatcher, arrival, head, &entry)?;
        }
        match self.pieces.add(dispatcher, &key, piece.offset, &entry.payload, now)? {
            PieceOutcome::Stored => self.unsynced.add(&mut dispatcher.journal, entry.payload.len() as u64),
            PieceOutcome::Known => self.stats.duplicates += 1,
            PieceOutcome::Complete(payload) => {
                entry.payload = Vec::new();
                let whole = UnpackedMessage { payload, ..entry.clone() };
                rejections = match self.publish_entries(dispatcher, arrival, head, vec![whole]) {
                    Err(UnpackError::Unwanted(mut unwanted)) => {
                        unwanted.last_piece = Some(LastPiece { key, entry, crc32: piece.crc32 });
                        return Err(UnpackError::Unwanted(unwanted));
                    }
                    result => result?,
                };
                self.pieces.remove(dispatcher, &key);
            }
            PieceOutcome::Unusable(why) => {
                let why = format!("a piece of the message on {} is discarded: {why}", entry.topic);
                return Err(UnpackError::Restart(why));
            }
        }
        Ok(rejections)
    }

    /// Sorts a pack's entries into new, duplicate and rejected ones. The first `done` entries were handled at
    /// an earlier attempt.
    fn sort(
        &self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        entries: Vec<UnpackedMessage>,
        done: usize,
    ) -> Sorted {
        let mut sorted = Sorted { new: Vec::with_capacity(entries.len()), ..Sorted::default() };
        // Leave this gateway's own name out of the path, or none of its bridges would forward the message.
        let via =
            head.via.as_deref().filter(|via| Some(path::gateway_name(via)) != arrival.own_name.as_deref());
        let topic = arrival.message.topic();
        let sender = PackMetadata::new(arrival.message, head, &dispatcher.calendar, arrival.now.wall);
        let seen = self.seen.among(topic, &head.queue, entries.iter().filter_map(|entry| entry.id).collect());
        for (at, mut entry) in entries.into_iter().enumerate() {
            let id = entry.id;
            if id.is_some_and(|id| seen.binary_search(&id).is_ok()) {
                if at >= done {
                    sorted.duplicates += 1;
                }
                continue;
            }
            if let Some(via) = via {
                let mark = path::mark_for(via, &entry.topic, &entry.payload);
                entry.properties.get_or_insert_default().user.push((VIA_PROPERTY.into(), mark.into()));
            }
            let message = sender.message(entry);
            match self.check_message(dispatcher, arrival, &message) {
                // Skip a message without an ID that an earlier attempt has published, which only its index shows.
                Ok(()) if at < done && id.is_none() => {}
                Ok(()) => sorted.new.push(NewMessage { at, id, message }),
                Err(why) => sorted.rejections.add(at, message.topic(), &why),
            }
        }
        sorted
    }

    /// Publishes a pack's messages in atomic parts. If they need too much memory for one disk write, returns
    /// the index in the pack at which to continue after that write.
    pub(super) fn commit(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        mut messages: &[NewMessage],
    ) -> Option<usize> {
        if messages.is_empty() {
            return None;
        }
        let mut bytes = 0;
        while !messages.is_empty() && bytes < dispatcher.limits.store_queue_bytes_max {
            dispatcher.journal.split_point();
            let (count, part_bytes) =
                dispatcher.atomically(|dispatcher| self.publish_part(dispatcher, arrival, head, messages));
            messages = &messages[count..];
            bytes += part_bytes;
        }
        dispatcher.on_transaction_commit(arrival.client(dispatcher));
        dispatcher.journal.split_point();
        self.unsynced.add(&mut dispatcher.journal, bytes);
        messages.first().map(|new| new.at)
    }

    /// Publishes as many of a pack's messages as fit into one atomic step, and stores their IDs to detect
    /// duplicates. Returns their number, and their memory in bytes.
    fn publish_part(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        messages: &[NewMessage],
    ) -> (usize, u64) {
        debug_assert!(
            dispatcher.journal.atomic_step().is_some(),
            "a message and its ID are durable together"
        );
        let commit = CommitKind::Pack(arrival.sender(dispatcher));
        let origin = MessageOrigin::Committed { commit, since: dispatcher.journal.commit_point() };
        let mut meter = MemoryMeter::start(&dispatcher.journal);
        let mut count = 0;
        for new @ NewMessage { id, message, .. } in messages.iter().take(PART_MESSAGES_MAX) {
            if count > 0 && meter.bytes(&dispatcher.journal) + u64::from(message.size()) > PART_BYTES_MAX {
                break;
            }
            count += 1;
            if let Some(id) = *id {
                self.seen.insert(arrival.message.topic(), &head.queue, id);
            }
            if new.is_replaced() {
                self.stats.duplicates += 1;
                continue;
            }
            let deletion;
            let message = if is_expired(head, message) {
                // Count the message as enqueued and expired, so that the counters balance.
                dispatcher.stats.enqueued += 1;
                dispatcher.stats.dropped_expired += 1;
                deletion = instead_of_expired(dispatcher, message);
                let Some(deletion) = &deletion else { continue };
                deletion
            } else {
                message
            };
            if !dispatcher.fits_retained_limits(message) {
                self.stats.not_retained += 1;
            }
            let rejected = dispatcher.distribute(message, message.topic(), origin, arrival.now).err();
            dispatcher.count_published(message, rejected.map(|rejection| rejection.outcome()));
            self.stats.messages += 1;
            self.stats.message_bytes += (message.topic_bytes().len() + message.payload().len()) as u64;
            meter.message_bytes += message.memory();
        }
        for (block, value) in self.seen.take_changes() {
            let key = [SEEN_ROW, &block[..]].concat().into();
            match value {
                Some(value) => dispatcher.journal.put(RowSpace::Broker, key, value.into()),
                None => dispatcher.journal.delete(RowSpace::Broker, key),
            }
        }
        (count, meter.bytes(&dispatcher.journal))
    }
}

impl NewMessage {
    /// Whether the message is a resent retained value that has lost its RETAIN flag, because the gateway has
    /// a newer one.
    fn is_replaced(&self) -> bool {
        self.id.is_some_and(MessageId::is_resent) && !self.message.retain()
    }
}

impl MemoryMeter {
    fn start(journal: &Journal) -> Self {
        Self { batch_bytes: journal.memory(), acks_bytes: journal.pending_acks_memory(), message_bytes: 0 }
    }

    /// The memory that was added since the start. A message counts once, whether the batch or a waiting
    /// delivery keeps it alive.
    fn bytes(&self, journal: &Journal) -> u64 {
        let batch = journal.memory().saturating_sub(self.batch_bytes);
        batch.max(self.message_bytes) as u64 + journal.pending_acks_memory().saturating_sub(self.acks_bytes)
    }
}

/// Checks that the destinations have room for all messages, and finds out which messages have a receiver.
fn plan<'a>(
    dispatcher: &mut Dispatcher,
    arrival: &ReceivedPack<'_>,
    head: &PackHead,
    messages: &'a [NewMessage],
) -> Result<Plan<'a>, UnpackError> {
    let sender = arrival.sender(dispatcher);
    let mut plan = Plan::default();
    for new @ NewMessage { message, .. } in messages {
        let receiver = dispatcher
            .check_room_for_unpacked(message, sender)
            .map_err(|rejection| UnpackError::Full(message.clone(), rejection))?;
        // Skip replaced and expired messages, except an expired one with RETAIN, which still deletes a value.
        if new.is_replaced() || (is_expired(head, message) && !message.retain()) {
            continue;
        }
        match receiver {
            ReceiverKind::Consumer => plan.wanted.push(message),
            ReceiverKind::RetainedValues => plan.only_retained.push(new),
            ReceiverKind::Nobody => plan.first_unwanted = plan.first_unwanted.or(Some(message)),
        }
    }
    Ok(plan)
}

/// Checks that the topic of a retried piece has a receiver. Until then the piece stays a dead letter: among
/// the incomplete messages it would expire. RETAIN does not count as a receiver, because the whole message
/// may exceed the limits of retained values.
fn check_receiver_of_piece(
    dispatcher: &mut Dispatcher,
    arrival: &ReceivedPack<'_>,
    head: &PackHead,
    piece: &UnpackedMessage,
) -> Result<(), UnpackError> {
    let sender = PackMetadata::new(arrival.message, head, &dispatcher.calendar, arrival.now.wall);
    let message = sender.message(piece.clone());
    match dispatcher.check_room_for_unpacked(&message, arrival.sender(dispatcher)) {
        Ok(ReceiverKind::Consumer) => Ok(()),
        Ok(_) => Err(UnpackError::Unwanted(Box::new(UnwantedPack {
            message,
            values: Vec::new(),
            last_piece: None,
        }))),
        Err(rejection) => Err(UnpackError::Full(message, rejection)),
    }
}
