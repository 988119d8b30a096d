//! Operators look for messages by conditions, and move or remove just those.
//!
//! Each call deals with one [part](super::parts) of one queue, and says where to continue: so a search
//! through a million messages holds up nobody. The queues of a bridge are searched one after the other.

use std::ops::Range;
use std::sync::Arc;

use tidegate_model::api::Selector;
use tidegate_model::api::table::QueueKey;
use tidegate_model::message::Message;
use tidegate_model::message::fields::Dated;
use tidegate_model::message::probe::Probe;
use tidegate_model::storage::Seq;
use tidegate_model::time::{Now, Wall};

use super::names::Selection;
use super::parts::{Part, memory_part};
use super::{OPERATE_BYTES_MAX, OPERATE_MESSAGES_MAX, OperateError, Progress};
use crate::Broker;
use crate::queue::window::Entry;
use crate::queue::{Discard, Owner};

/// A place in a search is a message's number in its queue. Above so many bits it has the number of that queue
/// among those searched.
const SEQ_BITS: u32 = 44;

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

    pub(super) fn probe(&self) -> Option<Probe> {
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
pub enum SearchAction<'a> {
    /// They are shown. Those that are in flight to consumers are shown too.
    Show,
    /// They are removed.
    Purge,
    /// They go to this queue, or to where they come from.
    Move(Option<&'a str>),
}

/// Which part of a queue is to be searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stretch {
    /// From this place on; 0: from the start.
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
    pub stay: Option<(u64, OperateError)>,
    /// Some messages were not looked at: they are in a file that is unavailable.
    pub lacks_some: bool,
    /// Where to continue; `None`: everything was searched.
    pub next: Option<Seq>,
    /// Where the search ends: to be handed over again.
    pub end: Seq,
}

impl Broker {
    /// Searches a part of a queue. `None`: the page is on its way, ask again with the same.
    ///
    /// # Errors
    /// [`OperateError`] says why nothing was done.
    pub fn search(
        &mut self,
        name: &str,
        condition: &Condition,
        action: SearchAction<'_>,
        stretch: Stretch,
        now: Now,
    ) -> Result<Option<Found>, OperateError> {
        let selection = self.select_queues(name)?;
        let Some((number, key, range)) = self.next_to_search(&selection, stretch) else {
            if action != SearchAction::Show {
                self.end_work(&selection, now);
            }
            return Ok(Some(Found { end: stretch.end, ..Found::default() }));
        };
        self.check_readable(key)?;
        if action != SearchAction::Show {
            self.pause_all(&selection, now);
        }
        if matches!(action, SearchAction::Move(_)) && !self.dispatcher.disk().may_move() {
            return Ok(None);
        }
        let Some(part) = self.meant_part(&selection, key, range.clone(), condition, now) else {
            return Ok(None);
        };
        if part.is_unavailable && action != SearchAction::Show {
            self.end_work(&selection, now);
            return Err(OperateError::Unavailable);
        }
        let mut found = self.do_to_part((key, name), action, part, stretch.count, now)?;
        found.end = (number << SEQ_BITS) + range.end;
        found.next = match found.next.filter(|next| *next < range.end) {
            Some(next) => Some((number << SEQ_BITS) + next),
            None => {
                let behind = Stretch { from: (number + 1) << SEQ_BITS, ..stretch };
                self.next_to_search(&selection, behind).map(|_| behind.from)
            }
        };
        if found.next.is_none() && action != SearchAction::Show {
            self.end_work(&selection, now);
        }
        Ok(Some(found))
    }

    /// A step of purging or moving what waits for removed rules, for a caller that keeps no place.
    pub(super) fn work_on_unmatched(
        &mut self,
        name: &str,
        action: SearchAction<'_>,
        now: Now,
    ) -> Result<Progress, OperateError> {
        let all = Stretch { count: usize::MAX, ..Stretch::default() };
        let found = self.search(name, &Condition::default(), action, all, now)?;
        let left = self.messages_in(name)?;
        match found {
            Some(Found { done: 0, stay: Some((_, error)), .. }) => Err(error),
            Some(Found { done, next: None, .. }) => Ok(Progress { done, left }),
            // What is not counted yet may hold more.
            found => Ok(Progress { done: found.map_or(0, |found| found.done), left: left.max(1) }),
        }
    }

    /// The first queue that has something to search within `stretch`: its number, and which of its messages.
    fn next_to_search(&self, selection: &Selection, stretch: Stretch) -> Option<(u64, QueueKey, Range<Seq>)> {
        selection.queues.iter().filter(|(number, _)| *number >= stretch.from >> SEQ_BITS).find_map(
            |&(number, key)| {
                let queue = &self.dispatcher.queues[key];
                let within = |place: u64| {
                    (place > 0 && place >> SEQ_BITS == number).then(|| place - (number << SEQ_BITS))
                };
                let all = if selection.only_unmatched { queue.unmatched_range()? } else { 1..queue.tail() };
                let from = within(stretch.from).map_or(all.start, |from| from.max(all.start));
                let end = within(stretch.end).map_or(all.end, |end| end.min(all.end));
                (queue.messages() > 0 && from < end).then_some((number, key, from..end))
            },
        )
    }

    /// The messages that are meant in the first part of `range`. `None`: it is on its way.
    fn meant_part(
        &mut self,
        selection: &Selection,
        key: QueueKey,
        range: Range<Seq>,
        condition: &Condition,
        now: Now,
    ) -> Option<Part> {
        let from = range.start;
        let mut part = match self.dispatcher.queues[key].is_volatile() {
            true => memory_part(&self.dispatcher, key, range),
            false => self.operate.reader.stored_part(&mut self.dispatcher, key, range, condition, now)?,
        };
        if selection.only_unmatched {
            part.entries.retain(|entry| self.dispatcher.queues[key].is_unmatched(entry));
            if condition.probe().is_none() && !part.is_unavailable {
                self.dispatcher.queues[key]
                    .narrow_unmatched(from..part.entries.first().map_or(part.next, |first| first.seq));
            }
        }
        let wants = |entry: &Entry| {
            condition.wants(Dated(&entry.message, &self.dispatcher.calendar), self.returns_in(key, entry.seq))
        };
        part.entries.retain(wants);
        Some(part)
    }

    /// Does what is to be done with up to `count` messages of a part. `next` is a number in the queue.
    fn do_to_part(
        &mut self,
        (key, name): (QueueKey, &str),
        action: SearchAction<'_>,
        part: Part,
        count: usize,
        now: Now,
    ) -> Result<Found, OperateError> {
        let mut found = Found { next: Some(part.next), lacks_some: part.is_unavailable, ..Found::default() };
        let mut bytes = 0;
        for entry in part.entries {
            let seq = entry.seq;
            bytes += u64::from(entry.message.size());
            if !self.do_to_one(key, name, action, entry, &mut found, now)? {
                found.next = Some(seq);
                break;
            }
            let dealt_with = found.messages.len() + usize::try_from(found.done).unwrap_or(usize::MAX);
            if dealt_with >= count.min(OPERATE_MESSAGES_MAX) || bytes >= OPERATE_BYTES_MAX {
                found.next = Some(seq + 1);
                break;
            }
        }
        Ok(found)
    }

    /// Does what is to be done with a message that is meant. `false`: neither this nor another one can be
    /// dealt with now.
    fn do_to_one(
        &mut self,
        key: QueueKey,
        name: &str,
        action: SearchAction<'_>,
        entry: Entry,
        found: &mut Found,
        now: Now,
    ) -> Result<bool, OperateError> {
        if action == SearchAction::Show {
            found.messages.push((entry.seq, entry.message));
            return Ok(true);
        }
        if !self.dispatcher.queues[key].waits(entry.seq) {
            // It is in flight to a consumer.
            return Ok(true);
        }
        let done = match action {
            SearchAction::Move(to) => self.move_one(key, name, to, &entry, now),
            SearchAction::Show | SearchAction::Purge => {
                self.dispatcher.stats.purged += u64::from(self.take_out(key, &entry, Discard::Purged));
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
        let queue = &mut self.dispatcher.queues[key];
        if queue.discard(&mut self.dispatcher.budget, cause, |other| other == seq).is_none() {
            if !queue.discard_beyond(seq, size, cause, &mut self.dispatcher.budget) {
                return false;
            }
            queue.uncount_unmatched(entry);
        }
        queue.settle_stored_in(&mut self.dispatcher.journal, seq, size);
        self.dispatcher.forget_delivery(key, seq);
        true
    }

    fn returns_in(&self, key: QueueKey, seq: Seq) -> u32 {
        match self.dispatcher.queues[key].owner() {
            Owner::Group(group) => self.dispatcher.groups[group].returns(seq),
            Owner::Session(_) => 0,
        }
    }
}
