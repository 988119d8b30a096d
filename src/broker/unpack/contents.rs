//! The messages of a pack: which of them may come out, and their commit.
//!
//! As in a transaction, all are planned before the first is published, so a full destination refuses the
//! pack as a whole, and a queue may exceed its bounds by one pack. They are published in *parts*, each atomic
//! with the note of its ids. The store writes all parts as one record if they fit into one, and otherwise
//! splits between them: a crash then leaves the first parts, and the rest comes out when the pack is resent.

use tidegate_model::link::VIA_PROPERTY;
use tidegate_model::message::MessageId;
use tidegate_model::pack::{self, Entry, Head, Piece};
use tidegate_model::storage::Space;
use tidegate_model::{Limits, Message, Properties, Wall, topic};

use super::pieces::{Added, Key};
use super::source::{Sender, instead_of_expired};
use super::{Arrival, SEEN_ROW, Setback, Unpack};
use crate::dispatch::Dispatcher;
use crate::journal::Journal;

/// Messages of a part. Each may change another row of the note.
const PART_MESSAGES_MAX: usize = 32;
/// A part takes no further message that brings it beyond so much memory, in bytes.
const PART_BYTES_MAX: u64 = 32 << 10;
/// What a message may have beside its payload, in bytes, if that is as large as a packet.
const HEAD_BYTES_MAX: u64 = 16 << 10;
/// A message takes at most this fraction of the ring: a retained one is written twice.
const RING_PART: u64 = 4;

/// A retained value that is resent may expire this much later than the original, in milliseconds: each
/// counts its lifetime from its own arrival.
const EXPIRY_SLACK_MILLIS: u64 = 60_000;

/// A message that is to come out.
struct Line {
    /// Its place in the pack, from 0.
    at: usize,
    id: Option<MessageId>,
    message: Message,
}

/// The entries of a pack by what becomes of them.
#[derive(Default)]
struct Sorted {
    new: Vec<Line>,
    duplicates: u64,
    rejected: usize,
    /// Why the first of those was rejected.
    reason: Option<String>,
}

/// Measures the memory that publishing keeps alive until the commit.
struct Meter {
    batch_bytes: usize,
    answers_bytes: u64,
    message_bytes: usize,
}

impl Unpack {
    /// Publishes what is new and permitted. If anything is not permitted, the pack becomes a dead letter too.
    /// Those ids are not noted, so the dead letter can be published again once the cause is mended.
    pub(super) fn publish_entries(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        head: &Head,
        entries: Vec<Entry>,
    ) -> Result<(), Setback> {
        let (total, done_before) = (entries.len(), self.cursors.of(arrival.message));
        let sorted = self.sort(dispatcher, arrival, head, entries, done_before);
        for Line { message, .. } in &sorted.new {
            let room = match dispatcher.sessions[arrival.publisher].kind.is_bridge() {
                true => dispatcher.check_room_without_no_local(message, arrival.publisher),
                false => dispatcher.check_room(message, Some(arrival.publisher)),
            };
            room.map_err(|_| Setback::Full(message.clone()))?;
        }
        if let Some(next) = self.commit(dispatcher, arrival, head, &sorted.new) {
            self.cursors.set(arrival.message, next);
            return Err(Setback::Busy);
        }
        if let Some(reason) = sorted.reason {
            let why =
                format!("{} of {total} messages were not unpacked; the first: {reason}", sorted.rejected);
            self.make_dead_letter(dispatcher, arrival, &why)
                .inspect_err(|_| self.cursors.set(arrival.message, total))?;
        }
        if done_before > 0 {
            self.cursors.remove(arrival.message);
        }
        self.stats.duplicates += sorted.duplicates;
        Ok(())
    }

    /// Stores a piece. The last one publishes the message.
    pub(super) fn take_piece(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        head: &Head,
        (piece, mut entry): (Piece, Entry),
    ) -> Result<(), Setback> {
        let (topic, now) = (arrival.message.topic(), arrival.now.mono);
        if let Err(why) = check(dispatcher, arrival, &entry.topic, piece.size.into()) {
            return self.make_dead_letter(dispatcher, arrival, &why);
        }
        let key = Key::new(topic, head, &entry, piece);
        if entry.id.is_some_and(|id| self.seen.contains(topic, &head.queue, id)) {
            self.pieces.remove(dispatcher, &key);
            self.stats.duplicates += 1;
            return Ok(());
        }
        match self.pieces.add(dispatcher, &key, (piece.offset, &entry.payload), now)? {
            Added::Stored => self.unsynced.add(&mut dispatcher.journal, entry.payload.len() as u64),
            Added::Known => self.stats.duplicates += 1,
            Added::Complete(payload) => {
                entry.payload = payload;
                self.publish_entries(dispatcher, arrival, head, vec![entry])?;
                self.pieces.remove(dispatcher, &key);
            }
            Added::Unusable(why) => {
                let why = format!("a piece of the message on {} is discarded: {why}", entry.topic);
                self.make_dead_letter(dispatcher, arrival, &why)?;
                return Err(Setback::Restart);
            }
        }
        Ok(())
    }

    /// The first `done` entries have come out at an earlier try.
    fn sort(
        &self,
        dispatcher: &Dispatcher,
        arrival: &Arrival<'_>,
        head: &Head,
        entries: Vec<Entry>,
        done: usize,
    ) -> Sorted {
        let mut sorted = Sorted { new: Vec::with_capacity(entries.len()), ..Sorted::default() };
        // With its own name in the path, no bridge of this gateway would forward the message.
        let via = head.via.as_deref().filter(|via| Some(*via) != arrival.own_name.as_deref());
        let topic = arrival.message.topic();
        let sender = Sender::new(topic, head, &dispatcher.calendar, arrival.now.wall);
        for (at, mut entry) in entries.into_iter().enumerate() {
            let id = entry.id;
            if id.is_some_and(|id| self.seen.contains(topic, &head.queue, id)) {
                sorted.duplicates += u64::from(at >= done);
                continue;
            }
            if let Some(via) = via {
                entry.properties.get_or_insert_default().user.push((VIA_PROPERTY.into(), via.into()));
            }
            let message = sender.message(entry);
            let bytes = u64::from(message.size()).saturating_sub(HEAD_BYTES_MAX);
            match check(dispatcher, arrival, message.topic(), bytes.max(message.payload().len() as u64)) {
                Ok(()) if at < done => {}
                Ok(()) => sorted.new.push(Line { at, id, message }),
                Err(why) => {
                    sorted.rejected += 1;
                    sorted.reason.get_or_insert(why);
                }
            }
        }
        sorted
    }

    /// Publishes the lines. If they take too much memory for one go, returns where to continue after the
    /// commit.
    fn commit(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        head: &Head,
        mut lines: &[Line],
    ) -> Option<usize> {
        if lines.is_empty() {
            return None;
        }
        let mut bytes = 0;
        while !lines.is_empty() && bytes < dispatcher.limits.store_queue_bytes_max {
            dispatcher.journal.split_point();
            let (count, part_bytes) =
                dispatcher.atomically(|dispatcher| self.publish_part(dispatcher, arrival, head, lines));
            (lines, bytes) = (&lines[count..], bytes + part_bytes);
        }
        dispatcher
            .note_commit(Some(arrival.publisher).filter(|key| !dispatcher.sessions[*key].kind.is_bridge()));
        dispatcher.journal.split_point();
        self.unsynced.add(&mut dispatcher.journal, bytes);
        lines.first().map(|line| line.at)
    }

    /// Publishes the first of the lines, and notes their ids. Returns how many they were, and their memory.
    fn publish_part(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        head: &Head,
        lines: &[Line],
    ) -> (usize, u64) {
        // What a bridge brings in a pack counts as published here, so the same bridge may take it back.
        let publisher = Some(arrival.publisher).filter(|key| !dispatcher.sessions[*key].kind.is_bridge());
        let (mut meter, mut count) = (Meter::start(&dispatcher.journal), 0);
        for Line { id, message, .. } in lines.iter().take(PART_MESSAGES_MAX) {
            if count > 0 && meter.bytes(&dispatcher.journal) + u64::from(message.size()) > PART_BYTES_MAX {
                break;
            }
            count += 1;
            if let Some(id) = *id {
                self.seen.insert(arrival.message.topic(), &head.queue, id);
            }
            if id.is_some_and(MessageId::is_resent)
                && is_retained_already(dispatcher, message, arrival.now.wall)
            {
                self.stats.duplicates += 1;
                continue;
            }
            let is_expired = head.time.is_some() && message.expires() == Some(message.published());
            dispatcher.stats.dropped_expired += u64::from(is_expired);
            let deletion = is_expired.then(|| instead_of_expired(dispatcher, message)).flatten();
            let Some(message) = deletion.as_ref().or((!is_expired).then_some(message)) else { continue };
            let refused = dispatcher.distribute(message, message.topic(), publisher, arrival.now).err();
            dispatcher.count_published(message, refused);
            self.stats.messages += 1;
            self.stats.message_bytes += (message.topic_bytes().len() + message.payload().len()) as u64;
            meter.message_bytes += message.memory();
        }
        for (block, value) in self.seen.take_changes() {
            let key = [SEEN_ROW, &block[..]].concat().into();
            match value {
                Some(value) => dispatcher.journal.put(Space::Broker, key, value.into()),
                None => dispatcher.journal.delete(Space::Broker, key),
            }
        }
        (count, meter.bytes(&dispatcher.journal))
    }
}

impl Meter {
    fn start(journal: &Journal) -> Self {
        Self { batch_bytes: journal.memory(), answers_bytes: journal.answers_memory(), message_bytes: 0 }
    }

    /// A message counts once, whether the batch or a waiting delivery keeps it.
    fn bytes(&self, journal: &Journal) -> u64 {
        let batch = journal.memory().saturating_sub(self.batch_bytes);
        batch.max(self.message_bytes) as u64 + journal.answers_memory().saturating_sub(self.answers_bytes)
    }
}

/// Whether this broker retains the same value, or none for a deletion. A gateway that is in doubt, as after a
/// crash, resends its retained values under new ids, since a newer value may have replaced one that was seen.
fn is_retained_already(dispatcher: &Dispatcher, message: &Message, now: Wall) -> bool {
    let value = dispatcher.retained_values().get(message.topic()).filter(|_| message.retain());
    let Some(value) = value else { return message.retain() && message.payload().is_empty() };
    let properties = |of: &Message| of.properties().map(Properties::of_publisher).unwrap_or_default();
    let lasts_as_long = match (value.due(&dispatcher.calendar), message.expires()) {
        (Some(own), Some(resent)) => own > now && resent.millis_since(own) <= EXPIRY_SLACK_MILLIS,
        (own, resent) => own == resent,
    };
    lasts_as_long && value.payload() == message.payload() && properties(value) == properties(message)
}

/// Whether a message of so many bytes on this topic may come out of the pack. The error is for people.
fn check(dispatcher: &Dispatcher, arrival: &Arrival<'_>, topic: &str, bytes: u64) -> Result<(), String> {
    let (pack_topic, limits) = (arrival.message.topic(), &dispatcher.limits);
    if !pack::may_hold(pack_topic, topic) {
        return Err(match pack::parent(pack_topic) {
            Some(_) if topic == pack_topic => format!("{topic} is the topic of the pack itself"),
            Some(parent) => format!("{topic} is not below {parent}"),
            None => format!("the topic of the pack has no parent that {topic} could be below"),
        });
    }
    topic::check_name(topic, limits).map_err(|error| format!("the topic {error}: {topic}"))?;
    if !dispatcher.sessions[arrival.publisher].may_publish_to(topic) {
        return Err(format!("the ACL does not let the publisher of the pack write to {topic}"));
    }
    let bytes_max = message_bytes_max(limits);
    if bytes > bytes_max {
        return Err(format!(
            "limits.packet_max and store.ring allow {bytes_max} bytes, and {topic} has {bytes}"
        ));
    }
    Ok(())
}

fn message_bytes_max(limits: &Limits) -> u64 {
    u64::from(limits.packet_bytes_max).min(limits.ring_bytes / RING_PART)
}
