//! `[[unpack]]`: a pack is replaced by the messages in it. [`tidegate_model::pack`] has the format.
//!
//! Invariants:
//!
//! - A message and the note of its id are durable together, and nobody gets the message before that. The
//!   pack is acknowledged after its last message. So a pack can be offered any number of times, and only
//!   what is new comes out.
//! - A pack is done, or comes back as a whole: to wait, or refused. Nothing keeps an inflated pack.
//! - What does not come out of an acknowledged pack was seen before, or has no id and is retained here
//!   already, or the pack is a dead letter.
//!
//! | module | job |
//! |---|---|
//! | `contents` | which messages may come out, and their commit |
//! | `pieces` | large messages that are incomplete |
//! | `order` | no pack overtakes one that was refused |
//! | `unsynced` | bounds what was unpacked and is not durable |
//!
//! The rows are in [`Space::Broker`], where earlier releases leave them alone. The bounds are in
//! [`tidegate_model::limits::unpack`].

mod contents;
mod order;
mod pieces;
mod unsynced;

use std::sync::Arc;

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{ClientCommand, PublishOutcome, PublishRequest};
use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::limits::unpack::SEEN_BYTES_MAX;
use tidegate_model::message::dead_letter::DETAIL;
use tidegate_model::message::{Message, Qos};
use tidegate_model::pack::{self, Pack, Seen};
use tidegate_model::refusals::Cause;
use tidegate_model::refusals::text::plain;
use tidegate_model::storage::{QueueId, RecoveredQueue, Space};
use tidegate_model::time::Now;
use tidegate_model::topic::{self, QUEUE_PREFIX};

use crate::Broker;
use crate::dispatch::Dispatcher;
use crate::dispatch::backpressure::{Handled, MayWait};
use crate::dispatch::named::dead_letters::{Reason, dead_letter};
use crate::dispatch::publish::Distributed;
use order::{Barriers, Cursors, Place};
use pieces::Pieces;
use unsynced::Unsynced;

/// Begins the keys of the rows that note what was seen.
const SEEN_ROW: &[u8] = b"unpack/seen/";
/// Longest reason in a dead letter, in bytes.
const DETAIL_BYTES_MAX: usize = 512;

/// What was unpacked since the start, and what waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnpackStats {
    /// Packs that were acknowledged, pieces and dead letters included.
    pub packs: u64,
    /// Their payloads in bytes.
    pub pack_bytes: u64,
    /// Messages that came out.
    pub messages: u64,
    /// Their topics and payloads in bytes.
    pub message_bytes: u64,
    /// Messages and pieces that were dropped because they had come before.
    pub duplicates: u64,
    /// Packs that were a piece of a large message.
    pub pieces: u64,
    /// Packs that became dead letters.
    pub dead_letters: u64,
    /// Packs that were refused for lack of room.
    pub refused: u64,
    /// Large messages that wait for further pieces.
    pub incomplete_messages: u64,
    /// The bytes that have arrived of them.
    pub incomplete_bytes: u64,
    /// Large messages whose pieces were dropped before the last one came.
    pub incomplete_dropped: u64,
    /// Pack topics with a note of what was seen.
    pub topics: u64,
    /// Memory of the notes and of the pieces in bytes.
    pub memory_bytes: u64,
}

/// The state of all pack topics. The filters are in the dispatcher's limits.
#[derive(Debug)]
pub(crate) struct Unpack {
    seen: Seen,
    pub(crate) pieces: Pieces,
    pub(crate) unsynced: Unsynced,
    barriers: Barriers,
    cursors: Cursors,
    stats: UnpackStats,
}

/// A pack as it has arrived.
struct Arrival<'a> {
    message: &'a Message,
    publisher: SessionKey,
    /// The name of this gateway in the path of messages.
    own_name: Option<Arc<str>>,
    may_wait: MayWait,
    now: Now,
}

/// Why a pack is not acknowledged.
#[derive(Debug)]
enum Setback {
    /// The store has to write or read something first.
    Busy,
    /// A destination has no room for this message.
    Full(Message),
    /// There is no room for a piece or for a dead letter, as the text says.
    NoRoom(&'static str),
    /// An earlier pack was refused and has not come again.
    Overtakes,
    /// It is a piece that continues nothing. Its sender has to start the message again.
    Restart,
}

impl Broker {
    /// Messages on topics that match these filters are packs from now on.
    pub fn set_unpack(&mut self, filters: Vec<Box<str>>) {
        self.dispatcher.limits.unpack = filters;
    }

    /// `None` without `[[unpack]]`.
    #[must_use]
    pub fn unpack_stats(&self) -> Option<UnpackStats> {
        let Unpack { seen, pieces, stats, .. } = &self.unpack;
        (!self.dispatcher.limits.unpack.is_empty()).then(|| UnpackStats {
            incomplete_messages: pieces.messages() as u64,
            incomplete_bytes: pieces.bytes(),
            incomplete_dropped: pieces.dropped(),
            topics: seen.topics() as u64,
            memory_bytes: seen.memory() as u64 + pieces.memory(),
            ..*stats
        })
    }

    #[inline(always)]
    pub(crate) fn is_pack_topic(&self, topic: &str) -> bool {
        let filters = &self.dispatcher.limits.unpack;
        !filters.is_empty() && matches_any(filters, topic)
    }

    /// Unpacks a message that its client may publish, and answers it.
    #[inline(never)]
    pub(crate) fn publish_pack(
        &mut self,
        key: SessionKey,
        request: PublishRequest,
        may_wait: MayWait,
        now: Now,
    ) -> Handled {
        let PublishRequest { tag, message } = &request;
        let arrival = Arrival { message, publisher: key, own_name: self.links.gateway(), may_wait, now };
        let (outcome, after) = match self.unpack.receive(&mut self.dispatcher, &arrival) {
            Ok(()) => {
                self.dispatcher.acknowledge_publish(key, *tag, message, Distributed::written(), now);
                return Handled::Done;
            }
            Err(Refused::ToWait) => return Handled::retry(ClientCommand::Publish(request)),
            Err(Refused::With(outcome)) => (outcome, self.dispatcher.journal.all()),
        };
        self.answer_rejected(key, &request, outcome, after)
    }
}

/// What the sender of a pack learns of a [`Setback`].
enum Refused {
    /// Nothing: the pack is offered again when there may be room.
    ToWait,
    With(PublishOutcome),
}

impl Unpack {
    pub(crate) fn new() -> Self {
        Self {
            seen: Seen::new(SEEN_BYTES_MAX),
            pieces: Pieces::default(),
            unsynced: Unsynced::default(),
            barriers: Barriers::default(),
            cursors: Cursors::default(),
            stats: UnpackStats::default(),
        }
    }

    /// The row of [`Space::Broker`] is for [`restore`](Self::restore).
    pub(crate) fn owns_row(key: &[u8]) -> bool {
        key.starts_with(SEEN_ROW) || key.starts_with(pieces::ROW)
    }

    /// A row that cannot be read is deleted: what it has noted may come twice.
    pub(crate) fn restore(
        &mut self,
        dispatcher: &mut Dispatcher,
        (key, value): (&[u8], &[u8]),
        find: impl FnOnce(QueueId) -> Option<RecoveredQueue>,
        now: Now,
    ) {
        let is_restored = match key.strip_prefix(SEEN_ROW) {
            Some(block) => self.seen.restore(block, value).is_ok(),
            None => self.pieces.restore(dispatcher, (key, value), find, now.mono).is_some(),
        };
        if !is_restored {
            dispatcher.journal.delete_leftover(Space::Broker, key.into());
        }
    }

    fn receive(&mut self, dispatcher: &mut Dispatcher, arrival: &Arrival<'_>) -> Result<(), Refused> {
        if arrival.may_wait != MayWait::No && self.unsynced.is_full(&dispatcher.limits) {
            return Err(Refused::ToWait);
        }
        let read = pack::read(arrival.message.payload());
        let place = read.as_ref().ok().and_then(|pack| Place::of(dispatcher, arrival, pack));
        let result = match read {
            Ok(pack) if self.barriers.stops(place.as_ref(), &pack, arrival.now.mono) => {
                Err(Setback::Overtakes)
            }
            _ if self.unsynced.is_full(&dispatcher.limits) => Err(Setback::Busy),
            Ok(pack) => self.open(dispatcher, arrival, pack),
            Err(error) => self.make_dead_letter(dispatcher, arrival, &error.to_string()),
        };
        if let Err(setback) = result {
            return Err(self.refuse(dispatcher, arrival, setback, place));
        }
        self.stats.packs += 1;
        self.stats.pack_bytes += arrival.message.payload().len() as u64;
        Ok(())
    }

    fn open(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        pack: Pack,
    ) -> Result<(), Setback> {
        let Pack { head, mut entries, piece, .. } = pack;
        let Some((piece, entry)) = piece.and_then(|piece| Some((piece, entries.pop()?))) else {
            return self.publish_entries(dispatcher, arrival, &head, entries);
        };
        self.take_piece(dispatcher, arrival, &head, (piece, entry))?;
        self.stats.pieces += 1;
        Ok(())
    }

    /// Decides whether the pack waits. If not, later ones are kept behind it.
    fn refuse(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        setback: Setback,
        place: Option<Place>,
    ) -> Refused {
        let Arrival { publisher, may_wait, now, .. } = *arrival;
        match setback {
            Setback::Restart => return Refused::With(PublishOutcome::TopicInvalid),
            Setback::Busy if may_wait != MayWait::No => return Refused::ToWait,
            Setback::Full(ref message) if dispatcher.waits_for_room(message, may_wait) => {
                return Refused::ToWait;
            }
            Setback::Full(ref message) => {
                dispatcher.notice_publish(publisher, message, PublishOutcome::QuotaExceeded);
            }
            Setback::NoRoom(why) => {
                let topic = arrival.message.topic();
                dispatcher.notice_any(publisher, topic, |_| (Cause::QueueFull, format!("{topic}: {why}")));
            }
            Setback::Busy | Setback::Overtakes => {}
        }
        // A bridge offers its pack again after a pause, which is its way to wait.
        let is_pause = !dispatcher.sessions[publisher].kind.is_client()
            && matches!(setback, Setback::Busy | Setback::Overtakes);
        self.stats.refused += u64::from(!is_pause);
        if let Some(place) = place.filter(|_| !matches!(setback, Setback::Overtakes)) {
            self.barriers.raise(place, now.mono);
        }
        Refused::With(PublishOutcome::QuotaExceeded)
    }

    /// The pack itself joins the dead letters, so that no topic appears there which its publisher may not
    /// use.
    fn make_dead_letter(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        why: &str,
    ) -> Result<(), Setback> {
        let Arrival { message, publisher, now, .. } = *arrival;
        let why = plain(why, DETAIL_BYTES_MAX);
        let mut properties = message.properties().cloned().unwrap_or_default();
        properties.user.retain(|(name, _)| &**name != DETAIL);
        properties.user.push((DETAIL.into(), why.clone()));
        let date = dispatcher.calendar.date(now.wall);
        let letter = dead_letter(&message.with_properties(properties), "", Reason::Pack, 0, date);
        let memory = letter.memory() as u64;
        dispatcher.journal.split_point();
        let queue = format!("{QUEUE_PREFIX}{DEAD_LETTERS}");
        if !dispatcher.put_dead_letter(&queue, letter, Qos::AtLeastOnce, now) {
            return Err(Setback::NoRoom("the pack cannot be unpacked, and the dead-letter queue is full"));
        }
        self.unsynced.add(&mut dispatcher.journal, memory);
        self.stats.dead_letters += 1;
        let topic = message.topic();
        dispatcher.notice_any(publisher, topic, |_| (Cause::BadPack, format!("{topic}: {why}")));
        Ok(())
    }
}

#[inline(never)]
fn matches_any(filters: &[Box<str>], topic: &str) -> bool {
    filters.iter().any(|filter| topic::matches(filter, topic))
}
