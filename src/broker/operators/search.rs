//! Operators look for messages by conditions, and move or remove just those.
//!
//! Each call deals with one page of the queue, from a number on, and says where to go on: so a search through a million messages holds up
//! nobody. The page comes from the store past everybody who consumes, and what leaves the queue while it is read is remembered, so that nothing is
//! done to a message that somebody else has taken. Bounds: one page at a time for all searches.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{DESK_BYTES_MAX, DESK_MESSAGES_MAX, DeskError};
use crate::api::Selector;
use crate::api::table::QueueKey;
use crate::broker::Broker;
use crate::broker::effects::Effect;
use crate::message::Message;
use crate::message::fields::Dated;
use crate::message::probe::Probe;
use crate::queue::window::Entry;
use crate::queue::{Discard, Owner, Queue, QueueRef};
use crate::store::contract::{Page, PageRequest, QueueId, Seq};
use crate::time::{Mono, Now, Wall};

/// Messages that are read for one call.
const PAGE_MESSAGES_MAX: u32 = 512;
/// After this time another search takes the place of one that nobody asks for any more, in milliseconds.
const FORGOTTEN_MILLIS: u64 = 2000;

/// Which messages an operator means; without any part: all.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// What it says of their headers.
    pub selector: Option<Arc<dyn Selector>>,
    /// Published then or later.
    pub since: Option<Wall>,
    /// Published before.
    pub until: Option<Wall>,
}

impl Condition {
    fn wants(&self, dated @ Dated(message, _): Dated<'_>, returns: u32) -> bool {
        self.since.is_none_or(|since| message.published() >= since)
            && self.until.is_none_or(|until| message.published() < until)
            && self.selector.as_ref().is_none_or(|selector| selector.wants(dated, returns))
    }

    fn probe(&self) -> Option<Probe> {
        let selector = self.selector.as_ref().and_then(|selector| selector.probe());
        let (from, until) = (self.since.unwrap_or(Wall(0)), self.until.unwrap_or(Wall(u64::MAX)));
        let is_timed = self.since.is_some() || self.until.is_some();
        let time = is_timed.then(|| Probe::published(from, until));
        match (selector, time) {
            (Some(selector), Some(time)) => Some(selector.and(time)),
            (one, other) => one.or(other),
        }
    }
}

/// What is to be done with the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deed<'a> {
    /// They are shown. Those that are under way to consumers are shown too.
    Show,
    /// They are removed.
    Purge,
    /// They go to this queue, or to where they come from.
    Move(Option<&'a str>),
}

/// Which part of a queue is to be searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stretch {
    /// From this number on; 0: from the start.
    pub from: Seq,
    /// Up to here, exclusive; 0: up to what comes last now.
    pub end: Seq,
    /// Messages that are wanted.
    pub count: usize,
}

/// What one call has found.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// Messages to be shown, with their numbers.
    pub messages: Vec<(Seq, Message)>,
    /// Messages moved or removed.
    pub done: u64,
    /// Messages that are meant and stay, and why the first of them does.
    pub stay: Option<(u64, DeskError)>,
    /// Some messages were not looked at: they are in a file that is away.
    pub lacks_some: bool,
    /// Where to go on; `None`: everything was searched.
    pub next: Option<Seq>,
    /// Where the search ends: to be handed over again.
    pub end: Seq,
}

/// The page of a search.
#[derive(Debug)]
pub(in crate::broker) struct Look {
    queue: QueueRef,
    id: QueueId,
    from: Seq,
    probe: Option<Arc<Probe>>,
    asked: Mono,
    page: Option<Page>,
}

impl Look {
    /// The page has come.
    pub(in crate::broker) fn take_in(&mut self, page: Page) {
        if (page.queue, page.from) == (self.id, self.from) {
            self.page = Some(page);
        }
    }
}

impl Broker {
    /// Searches a part of a queue. `None`: the page is on its way, ask again with the same.
    ///
    /// # Errors
    /// [`DeskError`] says why nothing was done.
    pub fn search(
        &mut self,
        name: &str,
        condition: &Condition,
        deed: Deed<'_>,
        stretch: Stretch,
        now: Now,
    ) -> Result<Option<Found>, DeskError> {
        let key = self.desk_queue(name)?;
        if deed != Deed::Show {
            self.rest(key, now);
        }
        let queue = &self.queues[key];
        let end = if stretch.end == 0 { queue.tail() } else { stretch.end.min(queue.tail()) };
        let from = stretch.from.max(1);
        if queue.messages() == 0 || queue.id().is_none() || from >= end {
            self.end_search(key, now);
            return Ok(Some(Found { end, ..Found::default() }));
        }
        let Some((page, gone)) = self.page_of_search(key, from, condition, now) else { return Ok(None) };
        if page.is_away && deed != Deed::Show {
            self.end_search(key, now);
            return Err(DeskError::Away);
        }
        let (next, lacks_some) = (Some(page.next.max(from + 1)), page.is_away);
        let mut found = Found { end, next, lacks_some, ..Found::default() };
        let mut bytes = 0;
        for entry in page.entries {
            let entry = Entry { seq: entry.seq, message: entry.message, options: entry.options };
            let is_meant = entry.seq < end
                && !gone.contains(&entry.seq)
                && condition.wants(Dated(&entry.message, &self.calendar), self.returns_in(key, entry.seq));
            if !is_meant {
                continue;
            }
            let seq = entry.seq;
            bytes += u64::from(entry.message.size());
            if !self.do_to_one(key, name, deed, entry, &mut found, now)? {
                found.next = Some(seq);
                break;
            }
            let count = found.messages.len() + usize::try_from(found.done).unwrap_or(usize::MAX);
            if count >= stretch.count.min(DESK_MESSAGES_MAX) || bytes >= DESK_BYTES_MAX {
                found.next = Some(seq + 1);
                break;
            }
        }
        if found.next.is_some_and(|next| next >= end) {
            found.next = None;
            self.end_search(key, now);
        }
        Ok(Some(found))
    }

    /// Does what is to be done with a message that is meant. `false`: neither this nor another one can be dealt with now.
    fn do_to_one(
        &mut self,
        key: QueueKey,
        name: &str,
        deed: Deed<'_>,
        entry: Entry,
        found: &mut Found,
        now: Now,
    ) -> Result<bool, DeskError> {
        if deed == Deed::Show {
            found.messages.push((entry.seq, entry.message));
            return Ok(true);
        }
        if !self.queues[key].waits(entry.seq) {
            // It is under way to a consumer.
            return Ok(true);
        }
        let done = match deed {
            Deed::Move(to) => self.move_one(key, name, to, &entry, now),
            Deed::Show | Deed::Purge => {
                self.stats.purged += u64::from(self.take_out(key, &entry, Discard::Purged));
                Ok(())
            }
        };
        match done {
            Ok(()) => found.done += 1,
            Err(error) if error.is_of_one_message() => found.stay.get_or_insert((0, error)).0 += 1,
            Err(error) if found.done == 0 => return Err(error),
            Err(_) => return Ok(false),
        }
        Ok(true)
    }

    /// A waiting message leaves its queue; `false`: it does not wait there.
    pub(super) fn take_out(&mut self, key: QueueKey, entry: &Entry, cause: Discard) -> bool {
        let (seq, size) = (entry.seq, entry.message.size());
        let queue = &mut self.queues[key];
        if queue.discard(&mut self.budget, cause, |other| other == seq).is_none()
            && !queue.discard_beyond(seq, size, cause, &mut self.budget)
        {
            return false;
        }
        queue.settle_stored_in(&mut self.journal, seq, size);
        self.forget_delivery(key, seq);
        true
    }

    fn returns_in(&self, key: QueueKey, seq: Seq) -> u32 {
        match self.queues[key].owner() {
            Owner::Group(group) => self.returns_of(group, seq),
            Owner::Session(_) => 0,
        }
    }

    /// The page from `from` on, and what has left the queue since it was asked for; asks for it otherwise.
    fn page_of_search(
        &mut self,
        key: QueueKey,
        from: Seq,
        condition: &Condition,
        now: Now,
    ) -> Option<(Page, BTreeSet<Seq>)> {
        let probe = condition.probe().filter(|probe| probe.holds_with(&self.calendar));
        let (queue, probe) = (self.queue_ref(key), probe.map(Arc::new));
        if let Some(look) = &mut self.looks.search {
            let is_it = look.queue == queue && look.from == from && look.probe == probe;
            let page = look.page.take_if(|_| is_it);
            if page.is_none() && now.mono.millis_since(look.asked) < FORGOTTEN_MILLIS {
                return None;
            }
            let asked = look.queue;
            let queue = self.queues.get_mut(asked.key).filter(|queue| queue.serial() == asked.serial);
            let gone = queue.and_then(Queue::end_look);
            if let (Some(page), Some(gone)) = (page, gone) {
                self.looks.search = None;
                return Some((page, gone));
            }
        }
        if let (Owner::Group(group), Some(probe)) = (self.queues[key].owner(), &probe) {
            self.note_asked(group, probe);
        }
        let id = self.queues[key].id()?;
        self.queues[key].begin_look();
        // The page is to hold what the batch holds.
        self.journal.end_hold();
        self.effects.push(Effect::Load(PageRequest {
            queue: id,
            from,
            bytes_max: DESK_BYTES_MAX as u32,
            messages_max: PAGE_MESSAGES_MAX,
            probe: probe.clone(),
            is_look: true,
        }));
        self.looks.search = Some(Look { queue, id, from, probe, asked: now.mono, page: None });
        None
    }

    /// Everything was searched: a link that rests goes on.
    fn end_search(&mut self, key: QueueKey, now: Now) {
        match self.queues[key].owner() {
            Owner::Group(group) => self.pump_group(group, now),
            Owner::Session(session) => self.end_rest(session, now),
        }
    }
}
