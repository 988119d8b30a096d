//! The unsettled deliveries of a bridge: which are in flight, and what goes next. Pure.
//!
//! ```text
//! base <= next <= end      base..next: sent on this connection, or settled     next..end: to be resent
//! ```
//! What was never sent waits behind them, by priority. A delivery gets a [`Tag`] when it is first sent; tags
//! count up and never change. A slot is emptied when its delivery is settled, and empty slots at the front
//! are dropped.
//!
//! A new connection puts `next` back to `base`. Each priority is resent in its first order, and a higher
//! priority overtakes what a lower one has to resend. A message that was refused for now is put back alone.
//! A *deferred* one is not sent, and holds up later messages on its topic. A *quarantined* one is not sent,
//! and holds up nothing.
//!
//! Bounds: the run from `base` to `next` is at most `messages_max` long, settled slots included, unless the
//! window is [stretched](Window::stretch) or has deferred or quarantined messages; as many may overtake on
//! each connection. At most `messages_max` and `bytes_max` are in flight, but one message always may be. The
//! local broker bounds the number of deliveries.

pub(super) mod adaptive;
mod control;
mod out_of_turn;
mod packs;
pub(super) mod priority_queue;
mod quarantined;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use tidegate_model::api::DeliveryId;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;
use tidegate_model::time::Mono;

use super::poison::Blamed;
use super::poison::quarantine::{Failure, Verdict};
use crate::orders::Tag;
use adaptive::Flight;
use priority_queue::PriorityQueue;

/// Most tags between the oldest delivery and the newest one in flight: upstreams name them with 16 bits.
const SPREAD_MAX: u64 = 60_000;
/// By so many messages the window may grow while some are quarantined.
pub const QUARANTINED_MAX: u16 = 1_024;

/// One delivery that is not settled.
#[derive(Clone, Debug)]
pub struct Entry {
    /// What to settle.
    pub delivery: DeliveryId,
    /// The queue that it comes from.
    pub priority: Priority,
    /// The message.
    pub message: Message,
    /// RETAIN flag of the delivery.
    pub retain: bool,
    /// It is a pack, or before it is sent the placeholder of one. `delivery` means nothing then.
    pub is_pack: bool,
    /// The upstream may have got it before.
    pub duplicate: bool,
    /// It was sent on this connection and is not answered.
    pub is_in_flight: bool,
    /// Connections that the upstream ended while this message was in flight.
    pub closings: u8,
    /// When it was sent last.
    pub sent_at: Mono,
    /// Its place among all sends of this window, when it was sent last. Starts at 1.
    pub sequence: u64,
    /// The same, when it was sent first.
    pub first_sequence: u64,
    /// What was in flight when it was sent last, itself included.
    pub flight: Flight,
    /// Offset of its end among the bytes of the connection.
    pub stream_end: u64,
    /// When it was sent first, the upstream had taken so many messages, those in front of it included that
    /// were in flight.
    pub taken_before: Option<u64>,
    /// How often the upstream refused it with a reason that may pass.
    pub refusals: u8,
    /// It is not sent until others show whether the upstream takes anything at all.
    pub is_deferred: bool,
    /// It is or was deferred or quarantined.
    pub was_deferred: bool,
    /// It was deferred, and the upstream has acknowledged others since.
    pub is_outdone: bool,
    /// Enough connections have ended at it.
    pub is_guilty: bool,
    /// The evidence against it when it was deferred, if that was not enough.
    pub blamed: Option<Box<Blamed>>,
    /// The last failure that was held against this message in particular.
    pub failure: Option<Failure>,
    /// It is not sent until its verdict is confirmed or refuted.
    pub is_quarantined: bool,
    /// Why it is quarantined. A retry keeps it.
    pub verdict: Option<Box<Verdict>>,
}

impl Entry {
    /// A delivery that this window has not sent yet.
    #[must_use]
    pub fn new(delivery: DeliveryId, message: Message, retain: bool, duplicate: bool) -> Self {
        Self {
            delivery,
            priority: Priority::Normal,
            message,
            retain,
            duplicate,
            is_pack: false,
            is_in_flight: false,
            closings: 0,
            sent_at: Mono::default(),
            taken_before: None,
            refusals: 0,
            sequence: 0,
            first_sequence: 0,
            flight: Flight::default(),
            stream_end: 0,
            is_deferred: false,
            was_deferred: false,
            is_outdone: false,
            is_guilty: false,
            blamed: None,
            failure: None,
            is_quarantined: false,
            verdict: None,
        }
    }

    /// Later messages that were acknowledged since this one was first sent. `taken`: all acknowledged ones.
    #[must_use]
    pub fn passed(&self, taken: u64) -> u64 {
        self.taken_before.map_or(0, |before| taken.saturating_sub(before))
    }
}

/// The deliveries of one link.
#[derive(Debug)]
pub struct Window {
    slots: VecDeque<Option<Entry>>,
    /// Never sent.
    fresh: PriorityQueue<Entry>,
    base: u64,
    next: u64,
    /// By priority.
    unsettled: [usize; Priority::ALL.len()],
    /// Of these: not in flight.
    waiting: [usize; Priority::ALL.len()],
    in_flight: usize,
    in_flight_bytes: u64,
    messages_max: u64,
    bytes_max: u64,
    /// Deliveries below this may go, whatever is not answered before them.
    stretched_to: u64,
    /// What [`peek`](Self::peek) showed, if it overtakes the delivery at `next`.
    overtaker: Option<Overtaker>,
    /// So many more may overtake on this connection.
    overtakes_left: u64,
    /// Sends so far.
    sequence: u64,
    /// The deferred messages.
    deferred: Vec<(Tag, Message)>,
    /// They hold up later ones on their topics.
    holds_topics: bool,
    quarantined: usize,
}

/// A delivery that goes before others that wait to be resent.
#[derive(Clone, Copy, Debug)]
enum Overtaker {
    /// It has this tag.
    Resent(u64),
    /// It is the first of this priority that was never sent.
    Fresh(Priority),
    /// It has this tag, and was chosen whatever its priority.
    Chosen(u64),
}

impl Window {
    /// An empty window with the bounds of the configuration.
    #[must_use]
    pub fn new(messages_max: u16, bytes_max: u32) -> Self {
        Self {
            slots: VecDeque::new(),
            fresh: PriorityQueue::default(),
            base: 0,
            next: 0,
            unsettled: Default::default(),
            waiting: Default::default(),
            in_flight: 0,
            in_flight_bytes: 0,
            messages_max: u64::from(messages_max.max(1)),
            bytes_max: u64::from(bytes_max),
            stretched_to: 0,
            overtaker: None,
            overtakes_left: 0,
            sequence: 0,
            deferred: Vec::new(),
            holds_topics: false,
            quarantined: 0,
        }
    }

    /// A new connection with its own bound: everything unsettled waits again.
    pub fn rewind(&mut self, messages_max: u16) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.is_in_flight) {
            entry.is_in_flight = false;
            entry.duplicate = true;
        }
        self.next = self.base;
        self.stretched_to = 0;
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.messages_max = u64::from(messages_max.max(1));
        self.waiting = self.unsettled;
        self.overtakes_left = self.messages_max;
    }

    /// The oldest deliveries may never be answered: the next ones need not wait for them on this connection.
    pub fn stretch(&mut self) {
        self.stretched_to = (self.next + self.messages_max).min(self.base + SPREAD_MAX);
    }

    /// The deliveries belong to an attachment that is over; the broker will hand them out again.
    pub fn clear(&mut self) {
        self.base = self.end();
        self.next = self.base;
        self.slots.clear();
        self.fresh.clear();
        self.unsettled = Default::default();
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.waiting = Default::default();
        self.deferred.clear();
        self.quarantined = 0;
    }

    /// Empties the window, and returns the deliveries that it held.
    pub fn take_all(&mut self) -> Vec<Entry> {
        let mut all: Vec<Entry> = self.slots.iter_mut().filter_map(Option::take).collect();
        all.extend(std::iter::from_fn(|| self.fresh.take()));
        all.retain(|entry| !entry.is_pack);
        self.clear();
        all
    }

    /// A delivery joins the end of its priority.
    pub fn push(&mut self, entry: Entry) {
        self.unsettled[entry.priority as usize] += 1;
        self.waiting[entry.priority as usize] += 1;
        self.fresh.push(entry.priority, entry);
    }

    /// The next delivery to be sent, if the bounds allow one.
    pub fn peek(&mut self) -> Option<&Entry> {
        self.pass_over();
        self.overtaker = self.find_overtaker();
        let entry = match self.overtaker {
            None => self.slot(self.next).or_else(|| self.fresh.next())?,
            Some(Overtaker::Resent(position) | Overtaker::Chosen(position)) => self.slot(position)?,
            Some(Overtaker::Fresh(priority)) => self.fresh.first_of(priority)?,
        };
        let run = match (self.deferred.len(), self.quarantined) {
            (0, 0) => self.messages_max,
            (0, _) => (self.messages_max + u64::from(QUARANTINED_MAX)).min(SPREAD_MAX),
            _ => SPREAD_MAX,
        };
        let is_near = self.overtaker.is_some() || self.next < self.stretched_to.max(self.base + run);
        (is_near && self.has_room_for(entry)).then_some(entry)
    }

    #[inline]
    fn has_room_for(&self, entry: &Entry) -> bool {
        let bytes = self.in_flight_bytes + u64::from(entry.message.size());
        (self.in_flight as u64) < self.messages_max && (self.in_flight == 0 || bytes <= self.bytes_max)
    }

    /// The first delivery of the highest priority above that of the one which is to be resent next.
    fn find_overtaker(&self) -> Option<Overtaker> {
        let resent = self.slot(self.next).filter(|_| self.overtakes_left > 0)?;
        let higher = Priority::ALL.into_iter().take(resent.priority as usize);
        higher.filter(|priority| self.waiting[*priority as usize] > 0).find_map(|priority| {
            let may_go = |entry: &Entry| entry.priority == priority && !self.must_wait(entry);
            let position = (self.next..self.end()).find(|position| self.slot(*position).is_some_and(may_go));
            let has_fresh =
                self.end() < self.base + SPREAD_MAX && self.fresh.first_of(priority).is_some_and(may_go);
            position.map(Overtaker::Resent).or(has_fresh.then_some(Overtaker::Fresh(priority)))
        })
    }

    /// Goes on to the next delivery that may be sent.
    fn pass_over(&mut self) {
        loop {
            while self.next < self.end() && self.slot(self.next).is_none_or(|entry| self.must_wait(entry)) {
                self.next += 1;
            }
            let is_held_up = self.next == self.end()
                && !self.deferred.is_empty()
                && self.fresh.next().is_some_and(|entry| self.is_held_up(entry));
            if !is_held_up {
                return;
            }
            self.slots.push_back(self.fresh.take());
        }
    }

    /// Gives the delivery that was shown a slot, if it has none, and moves on. Returns its position.
    fn advance(&mut self) -> u64 {
        let Some(overtaker) = self.overtaker.take() else {
            if self.next == self.end() {
                self.slots.push_back(self.fresh.take());
            }
            self.next += 1;
            return self.next - 1;
        };
        self.overtakes_left -= u64::from(!matches!(overtaker, Overtaker::Chosen(_)));
        match overtaker {
            Overtaker::Resent(position) | Overtaker::Chosen(position) => position,
            Overtaker::Fresh(priority) => {
                self.slots.push_back(self.fresh.take_of(priority));
                self.end() - 1
            }
        }
    }

    /// The delivery that [`peek`](Self::peek) showed is sent now, after the upstream has taken `taken`
    /// others. Returns its tag and whether the upstream may have got it before.
    ///
    /// # Panics
    /// When nothing was shown: a bug of the caller.
    pub fn send(&mut self, taken: u64, now: Mono) -> (Tag, bool) {
        let position = self.advance();
        let index = self.index(position);
        let entry = self.slots[index].as_mut().expect("peek showed this delivery");
        self.sequence += 1;
        if entry.taken_before.is_none() {
            entry.taken_before = Some(taken + self.in_flight as u64);
            entry.first_sequence = self.sequence;
        }
        self.waiting[entry.priority as usize] -= 1;
        self.in_flight += 1;
        self.in_flight_bytes += u64::from(entry.message.size());
        (entry.is_in_flight, entry.sent_at, entry.sequence) = (true, now, self.sequence);
        entry.flight = Flight { messages: self.in_flight as u64, bytes: self.in_flight_bytes };
        (Tag(position), entry.duplicate)
    }

    /// The delivery that [`peek`](Self::peek) showed leaves the window unsent.
    ///
    /// # Panics
    /// When nothing was shown: a bug of the caller.
    pub fn skip(&mut self) -> Entry {
        let position = self.advance();
        let index = self.index(position);
        let entry = self.slots[index].take().expect("peek showed this delivery");
        self.unsettled[entry.priority as usize] -= 1;
        self.waiting[entry.priority as usize] -= 1;
        self.trim();
        entry
    }

    /// [`Entry::sequence`] of the last send.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The oldest delivery that was sent and is not settled, whether or not it is in flight now.
    #[must_use]
    pub fn first_sent(&self) -> Option<(Tag, &Entry)> {
        let first = self.slots.front()?.as_ref().filter(|entry| entry.taken_before.is_some())?;
        Some((Tag(self.base), first))
    }

    /// The delivery with this tag, if it is in flight.
    pub fn sent(&mut self, tag: Tag) -> Option<&mut Entry> {
        let index = usize::try_from(tag.0.checked_sub(self.base)?).ok()?;
        self.slots.get_mut(index)?.as_mut().filter(|entry| entry.is_in_flight)
    }

    /// Takes a delivery that is in flight out of the window.
    pub fn settle(&mut self, tag: Tag) -> Option<Entry> {
        self.sent(tag)?;
        let index = self.index(tag.0);
        let entry = self.slots[index].take()?;
        self.unsettled[entry.priority as usize] -= 1;
        self.in_flight -= 1;
        self.in_flight_bytes -= u64::from(entry.message.size());
        self.trim();
        Some(entry)
    }

    /// The upstream has answered that it did not take a delivery: it is the next one to be sent again.
    pub fn put_back(&mut self, tag: Tag) {
        let Some(entry) = self.sent(tag) else { return };
        entry.is_in_flight = false;
        let (priority, bytes) = (entry.priority, u64::from(entry.message.size()));
        self.waiting[priority as usize] += 1;
        self.in_flight -= 1;
        self.in_flight_bytes -= bytes;
        self.next = self.next.min(tag.0);
    }

    fn must_wait(&self, entry: &Entry) -> bool {
        entry.is_in_flight || entry.is_quarantined || (!self.deferred.is_empty() && self.is_held_up(entry))
    }

    fn is_held_up(&self, entry: &Entry) -> bool {
        entry.is_deferred || (self.holds_topics && !entry.was_deferred && self.has_deferred_topic(entry))
    }

    fn has_deferred_topic(&self, entry: &Entry) -> bool {
        self.deferred.iter().any(|(_, message)| message.topic_bytes() == entry.message.topic_bytes())
    }

    /// Deliveries on other topics can be sent while this one is deferred.
    #[must_use]
    pub fn has_other_topics(&self, tag: Tag) -> bool {
        let Some(entry) = self.slot(tag.0) else { return false };
        let topic = entry.message.topic_bytes();
        let mut all =
            self.slots.iter().flatten().chain(self.fresh.iter()).filter(|other| !other.is_quarantined);
        all.any(|other| other.message.topic_bytes() != topic && !self.has_deferred_topic(other))
    }

    /// The other deliveries on the topic of this one that are in flight and were sent before.
    pub fn resent_on_topic_of(&self, tag: Tag) -> impl Iterator<Item = &Entry> {
        let first = self.slot(tag.0);
        self.slots.iter().flatten().filter(move |entry| {
            let is_like = |first: &Entry| {
                first.sequence != entry.sequence && first.message.topic_bytes() == entry.message.topic_bytes()
            };
            entry.is_in_flight && entry.sequence > entry.first_sequence && first.is_some_and(is_like)
        })
    }

    /// Defers a delivery that is in flight. `holds_topics`: nothing may overtake a deferred one on its topic.
    pub fn defer(&mut self, tag: Tag, holds_topics: bool) {
        let Some(entry) = self.sent(tag) else { return };
        (entry.is_deferred, entry.was_deferred, entry.is_outdone, entry.duplicate) =
            (true, true, false, true);
        let message = entry.message.clone();
        self.deferred.push((tag, message));
        self.put_back(tag);
        self.holds_topics = holds_topics;
        self.next = self.base;
    }

    /// Deliveries that are deferred.
    #[must_use]
    pub fn deferred(&self) -> usize {
        self.deferred.len()
    }

    /// What was deferred goes next. `is_outdone`: the upstream has acknowledged others meanwhile.
    pub fn resume(&mut self, is_outdone: bool) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.is_deferred) {
            (entry.is_deferred, entry.is_outdone) = (false, is_outdone);
        }
        self.deferred.clear();
        self.next = self.base;
    }

    /// The oldest deferred delivery goes next, whatever else is deferred on its topic.
    pub fn resume_oldest(&mut self) {
        let Some(oldest) = self.deferred.iter().map(|(tag, _)| *tag).min() else { return };
        self.deferred.retain(|(tag, _)| *tag != oldest);
        let index = self.index(oldest.0);
        if let Some(entry) = &mut self.slots[index] {
            entry.is_deferred = false;
        }
        self.next = oldest.0;
    }

    /// The delivery in flight that was sent first on this connection, and when.
    #[must_use]
    pub fn oldest(&self) -> Option<(Tag, Mono)> {
        let all = (self.base..).zip(&self.slots).filter_map(|(tag, slot)| Some((Tag(tag), slot.as_ref()?)));
        let (tag, entry) =
            all.filter(|(_, entry)| entry.is_in_flight).min_by_key(|(_, entry)| entry.sequence)?;
        Some((tag, entry.sent_at))
    }

    /// The upstream has ended the connection: whatever is in flight may be the reason.
    pub fn suspect(&mut self) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.is_in_flight) {
            entry.closings = entry.closings.saturating_add(1);
        }
    }

    /// Deliveries that may be the reason why a connection ended.
    #[must_use]
    pub fn suspicious(&self) -> usize {
        self.slots.iter().flatten().filter(|entry| entry.closings > 0).count()
    }

    /// All unsettled deliveries of a priority.
    pub fn of_priority(&self, priority: Priority) -> impl Iterator<Item = &Entry> {
        self.slots.iter().flatten().chain(self.fresh.iter()).filter(move |entry| entry.priority == priority)
    }

    /// All unsettled deliveries.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.slots.iter_mut().flatten().chain(self.fresh.iter_mut())
    }

    /// Deliveries sent on this connection and not yet answered.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Their number and size.
    #[must_use]
    pub fn flight(&self) -> Flight {
        Flight { messages: self.in_flight as u64, bytes: self.in_flight_bytes }
    }

    /// Deliveries not settled.
    #[must_use]
    pub fn unsettled(&self) -> usize {
        self.unsettled.iter().sum()
    }

    /// Some of them belong to another priority than this one.
    #[must_use]
    pub fn has_other_priority(&self, priority: Priority) -> bool {
        self.unsettled() > self.unsettled[priority as usize]
    }

    fn end(&self) -> u64 {
        self.base + self.slots.len() as u64
    }

    fn index(&self, position: u64) -> usize {
        usize::try_from(position - self.base).expect("a window fits into memory")
    }

    fn slot(&self, position: u64) -> Option<&Entry> {
        self.slots.get(self.index(position))?.as_ref()
    }

    fn trim(&mut self) {
        while self.slots.front().is_some_and(Option::is_none) {
            self.slots.pop_front();
            self.base += 1;
        }
        self.next = self.next.max(self.base);
    }
}
