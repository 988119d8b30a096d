//! Operators look for messages by conditions, and move or remove just those.
//!
//! Each call deals with one [part](QueuePart) of one queue, and says where to continue: so a search
//! through a million messages blocks nobody. The queues of a bridge are searched one after the other.

use std::ops::Range;
use std::sync::Arc;

use tidegate_access::Identity;
use tidegate_model::api::Selector;
use tidegate_model::message::fields::DatedMessage;
use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::status::QueueKind;
use tidegate_model::{Message, Now, Outflow, QueueKey, Seq, Wall, topic};

use super::names::ResolvedQueues;
use super::purge::WholePurge;
use super::transfer::MessageMove;
use super::{OPERATE_MESSAGES_MAX, OperateError};
use crate::core::{CoreView, Dispatcher};
use crate::features::bridges::BridgeServices;
use crate::features::page_reader::{PART_BYTES_MAX, PageReader, QueuePart, memory_part};
use crate::features::unpack::Unpacker;
use crate::state::queue::QueueOwner;
use crate::state::queue::table::Queues;

/// A position in a search has a message's sequence number in these low bits, and the number of its queue in
/// the [`ResolvedQueues`] above them.
const SEQ_BITS: u32 = 44;
/// One step of a purge or a move may fill the store's queue up to its size divided by this number. A step does
/// not wait for room there, because a flood of messages could keep it waiting for ever.
const STORE_QUEUE_DIVISOR: u64 = 4;

/// The conditions by which an operator selects messages. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct SearchCondition {
    /// A valid topic filter. Unlike `topic` in a selector, no user property can stand in for the topic.
    pub filter: Option<Arc<str>>,
    /// A condition on a message's headers.
    pub selector: Option<Arc<dyn Selector>>,
    /// Selects messages published at this time or later.
    pub since: Option<Wall>,
    /// Selects messages published before this time.
    pub until: Option<Wall>,
    /// Selects only messages that were in these queues when their ends were recorded.
    pub ends: Option<Arc<[QueueEnd]>>,
    /// The search fails unless this is still the [`Broker::epoch`](crate::Broker::epoch).
    pub epoch: Option<u64>,
    /// The user whose ACL decides where a move may put a message. `None`: anywhere.
    pub operator: Option<Arc<str>>,
}

/// Where a queue ended at some moment of this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEnd {
    /// The queue's serial number.
    pub serial: u32,
    /// How often its messages had been renumbered.
    pub spills: u8,
    /// The sequence number of the next message to arrive.
    pub tail: Seq,
    /// The bytes of all messages that had arrived.
    pub bytes: u64,
}

impl QueueEnd {
    pub(super) fn of(key: QueueKey, queues: &Queues) -> Self {
        let queue = &queues[key];
        Self {
            serial: queue.serial(),
            spills: queue.spills(),
            tail: queue.tail(),
            bytes: queue.appended_bytes(),
        }
    }
}

impl SearchCondition {
    fn wants(&self, dated @ DatedMessage(message, _): DatedMessage<'_>, returns: u32) -> bool {
        self.since.is_none_or(|since| message.published() >= since)
            && self.until.is_none_or(|until| message.published() < until)
            && self.filter.as_ref().is_none_or(|filter| topic::matches(filter, message.topic()))
            && self.selector.as_ref().is_none_or(|selector| selector.wants(dated, returns))
    }

    /// Whether the content and the time of a message do not matter.
    fn wants_all(&self) -> bool {
        self.filter.is_none() && self.selector.is_none() && self.since.is_none() && self.until.is_none()
    }

    /// The sequence number from which the messages of a queue are not selected.
    fn end_of(&self, now: QueueEnd) -> Seq {
        let Some(ends) = &self.ends else { return now.tail };
        ends.iter().find(|end| end.serial == now.serial).map_or(0, |end| end.tail)
    }

    /// Whether a queue has been renumbered since its end was recorded.
    pub(super) fn is_stale(&self, selection: &ResolvedQueues, queues: &Queues) -> bool {
        let Some(ends) = &self.ends else { return false };
        let mut current = selection.keys().map(|key| QueueEnd::of(key, queues));
        current.any(|now| ends.iter().any(|end| end.serial == now.serial && end.spills != now.spills))
    }

    pub(super) fn skip_condition(&self) -> Option<SegmentSkipCondition> {
        let selector = self.selector.as_ref().and_then(|selector| selector.skip_condition());
        let from = self.since.unwrap_or(Wall(0));
        let until = self.until.unwrap_or(Wall(u64::MAX));
        let is_timed = self.since.is_some() || self.until.is_some();
        let time = is_timed.then(|| SegmentSkipCondition::published(from, until));
        match (selector, time) {
            (Some(selector), Some(time)) => Some(selector.and(time)),
            (one, other) => one.or(other),
        }
    }
}

/// What a search does with the messages that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchAction<'a> {
    /// Returns the messages, including those in flight, but none that has expired on its way to a subscriber.
    Show,
    /// Counts the messages, including those in flight.
    Count,
    /// Removes the messages.
    Purge,
    /// Moves the messages to this queue. With `None`, dead letters return to their original queues.
    Move(Option<&'a str>),
}

impl SearchAction<'_> {
    pub(super) fn is_change(self) -> bool {
        matches!(self, Self::Purge | Self::Move(_))
    }
}

/// Which part of a queue is to be searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SearchRange {
    /// The position at which to start, or 0 for the front of the queue.
    pub from: Seq,
    /// The position before which to stop, or 0 for the queue's current end.
    pub end: Seq,
    /// The most messages to show, move or remove.
    pub count: usize,
}

impl SearchRange {
    /// Whether the range continues a search through a shared subscription that has been renumbered since.
    pub(super) fn is_stale(&self, selection: &ResolvedQueues) -> bool {
        let is_known = selection.queues.iter().any(|(number, _)| *number == self.from >> SEQ_BITS);
        selection.kind == QueueKind::Shared && self.from > 0 && !is_known
    }
}

/// What one call has found.
#[derive(Clone, Debug, Default)]
pub struct SearchResult {
    /// Messages to be shown, with their numbers.
    pub messages: Vec<(Seq, Message)>,
    /// Messages counted, moved or removed.
    pub done: u64,
    /// Messages that were read, whether they match or not.
    pub searched: u64,
    /// The number of matching messages that could not be moved or removed, and the reason for the first.
    pub stay: Option<(u64, OperateError)>,
    /// Whether messages were skipped because their backlog file is unavailable.
    pub is_incomplete: bool,
    /// Where to continue; `None`: everything was searched.
    pub next: Option<Seq>,
    /// The end of the search, to pass as [`SearchRange::end`] in the next call.
    pub end: Seq,
}

/// What a search needs to move the messages that it finds.
pub(super) struct MoveContext<'a> {
    /// The operator's name for the searched queue.
    pub(super) name: &'a str,
    pub(super) bridges: &'a BridgeServices,
    pub(super) unpack: &'a mut Unpacker,
}

/// One step of a search: a range of one queue.
pub(super) struct SearchStep<'a> {
    selection: &'a ResolvedQueues,
    condition: &'a SearchCondition,
    search_range: SearchRange,
    /// The number of the queue in the selection.
    number: u64,
    pub(super) key: QueueKey,
    range: Range<Seq>,
}

impl<'a> SearchStep<'a> {
    /// The first queue that has something to search within `search_range`.
    pub(super) fn first(
        selection: &'a ResolvedQueues,
        condition: &'a SearchCondition,
        search_range: SearchRange,
        queues: &Queues,
    ) -> Option<Self> {
        let mut later =
            selection.queues.iter().filter(|(number, _)| *number >= search_range.from >> SEQ_BITS);
        later.find_map(|&(number, key)| {
            let queue = &queues[key];
            let within =
                |place: u64| (place > 0 && place >> SEQ_BITS == number).then(|| place - (number << SEQ_BITS));
            let all = if selection.only_unmatched { queue.unmatched_range()? } else { 1..queue.tail() };
            let from = within(search_range.from).map_or(all.start, |from| from.max(all.start));
            let end = within(search_range.end).map_or(all.end, |end| end.min(all.end));
            let end = end.min(condition.end_of(QueueEnd::of(key, queues)));
            (queue.messages() > 0 && from < end).then_some(Self {
                selection,
                condition,
                search_range,
                number,
                key,
                range: from..end,
            })
        })
    }

    /// Purges the queue without reading it, if this step takes all from its front on. `None`: it has to be read.
    pub(super) fn purge_whole(&self, dispatcher: &mut Dispatcher) -> Option<SearchResult> {
        let is_unlimited = self.search_range.count as u64 >= dispatcher.queues[self.key].messages();
        let wants_all = self.condition.wants_all() && !self.selection.only_unmatched;
        if self.range.start > 1 || !is_unlimited || !wants_all {
            return None;
        }

        // Find the byte count at the range's end. It is known only for the current tail, or one recorded at a count.
        let end = self.range.end;
        let current = QueueEnd::of(self.key, &dispatcher.queues);
        let mut known = self.condition.ends.as_deref().unwrap_or_default().iter().chain([&current]);
        let at_end = known.find(|known| known.serial == current.serial && known.tail == end)?;
        let later_bytes = current.bytes.checked_sub(at_end.bytes)?;

        let is_of_subscribers = self.selection.kind.is_of_subscribers();
        let found = WholePurge { key: self.key, end, later_bytes, is_of_subscribers }.run(dispatcher)?;
        Some(SearchResult {
            next: self.continues_at(end, &dispatcher.queues),
            end: self.position(end),
            ..found
        })
    }

    /// The messages in the first part of the range that may meet the condition. `None`: the page is being loaded.
    pub(super) fn read(
        &self,
        dispatcher: &mut Dispatcher,
        reader: &mut PageReader,
        now: Now,
    ) -> Option<QueuePart> {
        let condition = self.condition;
        let key = self.key;
        let range = self.range.clone();
        let mut part = match dispatcher.queues[key].is_volatile() {
            true => memory_part(dispatcher.view(), key, range),
            false => reader.stored_part(dispatcher, key, range, condition.skip_condition(), now)?,
        };
        let queue = &mut dispatcher.queues[key];
        if self.selection.only_unmatched {
            part.entries.retain(|entry| queue.is_unmatched(entry));
            if condition.skip_condition().is_none() && !part.is_unavailable {
                queue.narrow_unmatched(
                    self.range.start..part.entries.first().map_or(part.next, |first| first.seq),
                );
            }
        }
        Some(part)
    }

    /// Removes the entries that do not meet the condition.
    fn keep_matches(&self, view: CoreView<'_>, part: &mut QueuePart) {
        let condition = self.condition;
        let owner = view.queues[self.key].owner();
        let returns = |seq| match owner {
            QueueOwner::Group(group) => view.groups[group].returns(seq),
            QueueOwner::Session(_) => 0,
        };
        part.entries
            .retain(|entry| condition.wants(DatedMessage(&entry.message, view.calendar), returns(entry.seq)));
    }

    /// Shows, counts, purges or moves the matches in a part, as many as are wanted and one call may take.
    pub(super) fn act(
        &self,
        dispatcher: &mut Dispatcher,
        action: SearchAction<'_>,
        mut part: QueuePart,
        context: MoveContext<'_>,
        now: Now,
    ) -> Result<SearchResult, OperateError> {
        let MoveContext { name, bridges, unpack } = context;
        let searched = part.entries.len() as u64;
        let mut found =
            SearchResult { searched, is_incomplete: part.is_unavailable, ..SearchResult::default() };
        self.keep_matches(dispatcher.view(), &mut part);
        let rights = self.condition.operator.clone().and_then(|user| {
            dispatcher.view().access.rights_of(&Identity { user: Some(user), ..Identity::default() }, "")
        });

        let mut next = part.next;
        let mut bytes = 0;
        for entry in part.entries {
            let seq = entry.seq;
            if action.is_change() {
                if self.search_range.count == 0 {
                    next = seq;
                    break;
                }
                // Allow a split before each message: with the open batch, a part can exceed a record of the
                // write-ahead log.
                dispatcher.journal.split_point();
            }

            bytes += u64::from(entry.message.size());
            let is_queued =
                dispatcher.queues[self.key].waits(seq) || dispatcher.view().delays.contains(self.key, seq);
            let awaits_resend = !dispatcher.sessions.may_drop(dispatcher.queues[self.key].owner(), seq);
            let is_unsent_to_subscriber =
                self.selection.kind.is_of_subscribers() && is_queued && !awaits_resend;
            let has_expired = entry.message.is_expired(&dispatcher.calendar, now.wall);
            let done = match action {
                SearchAction::Show if is_unsent_to_subscriber && has_expired => continue,
                SearchAction::Show => {
                    found.messages.push((seq, entry.message));
                    Ok(0)
                }
                // Skip the limits below when counting, so that the whole part is counted and its page is not read
                // again.
                SearchAction::Count => {
                    found.done += 1;
                    continue;
                }
                // Keep what a subscriber may have: after a broken QoS 2 handshake it takes a later message for a
                // duplicate.
                _ if self.selection.kind.is_of_subscribers() && !is_unsent_to_subscriber => {
                    Err(OperateError::AlreadySent)
                }
                // Skip a message that is in flight to a consumer.
                _ if !is_queued => Ok(0),
                SearchAction::Purge => {
                    dispatcher.take_out(self.key, &entry, Outflow::Purged);
                    Ok(1)
                }
                SearchAction::Move(to) => MessageMove {
                    from: self.key,
                    name,
                    to,
                    rights: rights.as_ref(),
                    bridges,
                    unpack: &mut *unpack,
                }
                .move_one(dispatcher, &entry, now)
                .map(|()| 1),
            };
            match done {
                Ok(count) => found.done += count,
                Err(error) if error.is_of_one_message() => found.stay.get_or_insert((0, error)).0 += 1,
                Err(error) if found.done == 0 && error != OperateError::Busy => return Err(error),
                Err(_) => {
                    next = seq;
                    break;
                }
            }
            let dealt_with = found.messages.len() + usize::try_from(found.done).unwrap_or(usize::MAX);
            let has_used_share = action.is_change()
                && dispatcher.journal.memory() as u64
                    >= dispatcher.limits.store_queue_bytes_max / STORE_QUEUE_DIVISOR;
            if dealt_with >= self.search_range.count.min(OPERATE_MESSAGES_MAX)
                || bytes >= PART_BYTES_MAX
                || has_used_share
            {
                next = seq + 1;
                break;
            }
        }
        Ok(SearchResult {
            next: self.continues_at(next, &dispatcher.queues),
            end: self.position(self.range.end),
            ..found
        })
    }

    /// Where the search continues when this queue is done below `next`. `None`: it is finished.
    fn continues_at(&self, next: Seq, queues: &Queues) -> Option<Seq> {
        if next < self.range.end {
            return Some(self.position(next));
        }
        let behind = SearchRange { from: (self.number + 1) << SEQ_BITS, ..self.search_range };
        Self::first(self.selection, self.condition, behind, queues).map(|_| behind.from)
    }

    fn position(&self, seq: Seq) -> Seq {
        (self.number << SEQ_BITS) + seq
    }
}
