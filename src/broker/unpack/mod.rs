//! `[[unpack]]`: a pack is replaced by the messages in it. [`tidegate_model::pack`] has the format.
//!
//! The broker gives [`Unpack`] the packs ([`receive`](Unpack::receive)) and answers their senders. It also
//! passes on commits, pages, a timer and the rows of a restart. `Unpack` knows only the dispatcher.
//!
//! Invariants:
//!
//! - A message and the note of its id are durable together, and nobody gets the message before that. The
//!   pack is acknowledged after its last message. So a pack can be offered any number of times, and only
//!   what is new comes out.
//! - A pack that is not acknowledged waits or is refused as a whole. No decompressed pack is kept.
//! - A message of an acknowledged pack is left out only if it was seen before, if it is a resent value that
//!   is retained here already, if it has expired, or if the pack is a dead letter.
//!
//! | module | job |
//! |---|---|
//! | `contents` | which messages may come out, and their commit |
//! | `pieces` | large messages that are incomplete |
//! | `order` | no pack overtakes one that was refused |
//! | `source` | the time, ID, priority and expiry of what comes out |
//! | `unsynced` | bounds what was unpacked and is not durable |
//!
//! The rows are in [`Space::Broker`], where earlier releases leave them alone. The bounds are in
//! [`tidegate_model::limits::unpack`].

mod contents;
mod order;
mod pieces;
mod source;
mod unsynced;

use std::sync::Arc;

use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::limits::unpack::SEEN_BYTES_MAX;
use tidegate_model::message::dead_letter::DETAIL;
use tidegate_model::pack::{self, Pack, Seen};
use tidegate_model::refusals::Cause;
use tidegate_model::refusals::text::plain;
use tidegate_model::status::UnpackStatus;
use tidegate_model::storage::{RecoveredQueue, Space};
use tidegate_model::topic::{self, QUEUE_PREFIX};
use tidegate_model::{Message, Mono, Now, Page, PublishOutcome, Qos, QueueId, SessionKey};

use crate::dispatch::Dispatcher;
use crate::dispatch::backpressure::MayWait;
use crate::dispatch::named::dead_letters::{Reason, dead_letter};
use order::{Barriers, Cursors, Place};
use pieces::Pieces;
use unsynced::Unsynced;

/// Begins the keys of the rows that note what was seen.
const SEEN_ROW: &[u8] = b"unpack/seen/";
/// Longest reason in a dead letter, in bytes.
const DETAIL_BYTES_MAX: usize = 512;

/// The state of all pack topics.
#[derive(Debug)]
pub(crate) struct Unpack {
    /// Messages on topics that match these are packs.
    filters: Vec<Box<str>>,
    seen: Seen,
    pieces: Pieces,
    unsynced: Unsynced,
    barriers: Barriers,
    cursors: Cursors,
    stats: UnpackStatus,
}

/// A pack as it has arrived.
pub(crate) struct Arrival<'a> {
    pub(crate) message: &'a Message,
    pub(crate) publisher: SessionKey,
    /// The name of this gateway in the path of messages.
    pub(crate) own_name: Option<Arc<str>>,
    pub(crate) may_wait: MayWait,
    pub(crate) now: Now,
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

/// What becomes of a pack that is not acknowledged.
pub(crate) enum Unacknowledged {
    /// It is offered again when there may be room. Its sender is not told.
    Waits,
    /// Its sender gets this answer, once all that came out of the pack is durable.
    Refused(PublishOutcome),
}

impl Unpack {
    pub(crate) fn new(filters: Vec<Box<str>>) -> Self {
        Self {
            filters,
            seen: Seen::new(SEEN_BYTES_MAX),
            pieces: Pieces::default(),
            unsynced: Unsynced::default(),
            barriers: Barriers::default(),
            cursors: Cursors::default(),
            stats: UnpackStatus::default(),
        }
    }

    pub(crate) fn set_filters(&mut self, filters: Vec<Box<str>>) {
        self.filters = filters;
    }

    /// Messages on this topic are for [`receive`](Self::receive).
    #[inline(always)]
    pub(crate) fn is_pack_topic(&self, topic: &str) -> bool {
        !self.filters.is_empty() && matches_any(&self.filters, topic)
    }

    /// `None` without filters.
    pub(crate) fn stats(&self) -> Option<UnpackStatus> {
        (!self.filters.is_empty()).then(|| UnpackStatus {
            incomplete_messages: self.pieces.messages() as u64,
            incomplete_bytes: self.pieces.bytes(),
            incomplete_dropped: self.pieces.dropped(),
            topics: self.seen.topics() as u64,
            memory_bytes: self.seen.memory() as u64 + self.pieces.memory(),
            ..self.stats
        })
    }

    /// A batch has become durable: packs that have waited for it may try again.
    #[inline]
    pub(crate) fn batch_written(&mut self, dispatcher: &mut Dispatcher) {
        if !self.unsynced.is_empty() && self.unsynced.release(&mut dispatcher.journal) {
            dispatcher.budget.make_room();
        }
    }

    /// The page is for [`take_page`](Self::take_page).
    #[inline]
    pub(crate) fn awaits_page(&self, page: &Page) -> bool {
        self.pieces.awaits_page(page)
    }

    /// The store has read pieces of a large message.
    pub(crate) fn take_page(&mut self, dispatcher: &mut Dispatcher, page: &Page, now: Mono) {
        self.pieces.take_page(dispatcher, page, now);
    }

    /// [`Timer::Pieces`](crate::dispatch::Timer::Pieces) has expired.
    pub(crate) fn timer_expired(&mut self, dispatcher: &mut Dispatcher, now: Mono) {
        self.pieces.expire(dispatcher, now);
    }

    /// The number of timers that it has set.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn timers(&self) -> usize {
        self.pieces.has_timer().into()
    }

    /// The number of queues that it has in the store.
    #[cfg(test)]
    pub(crate) fn stored_queues(&self) -> usize {
        self.pieces.messages()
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

    /// Publishes what is new in a pack that its client may publish. `Ok`: the pack is to be acknowledged when
    /// the open batch is durable.
    pub(crate) fn receive(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
    ) -> Result<(), Unacknowledged> {
        if arrival.may_wait != MayWait::No && self.unsynced.is_full(&dispatcher.limits) {
            return Err(Unacknowledged::Waits);
        }
        let read = pack::read(arrival.message.payload());
        let place = read
            .as_ref()
            .ok()
            .and_then(|pack| Place::of(&dispatcher.sessions[arrival.publisher], arrival, pack));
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

    /// Decides whether the pack waits or is refused. Later packs must not overtake a refused one.
    fn refuse(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &Arrival<'_>,
        setback: Setback,
        place: Option<Place>,
    ) -> Unacknowledged {
        let Arrival { publisher, may_wait, now, .. } = *arrival;
        match setback {
            Setback::Restart => return Unacknowledged::Refused(PublishOutcome::TopicInvalid),
            Setback::Busy if may_wait != MayWait::No => return Unacknowledged::Waits,
            Setback::Full(ref message) if dispatcher.waits_for_room(message, may_wait) => {
                return Unacknowledged::Waits;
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
        Unacknowledged::Refused(PublishOutcome::QuotaExceeded)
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
