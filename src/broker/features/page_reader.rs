//! Reads a part of a queue without affecting its consumers, for operators and for counting.
//!
//! The page comes from the store, and what leaves the queue while it is read is remembered, so that nothing
//! is done to a message that somebody else has taken. Bound: one page at a time for all readers.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::{Mono, Now, Page, PageRequest, QueueId, QueueKey, Seq, SharedSort};

use crate::core::{CoreView, Dispatcher};
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::{Queue, QueueOwner, QueueRef};

/// The most bytes of one part, and of the messages that one call moves.
pub(crate) const PART_BYTES_MAX: u64 = 256 << 10;
/// The most messages of one part.
const PART_MESSAGES_MAX: u32 = 512;
/// After so many milliseconds an uncollected page no longer keeps other readers waiting.
const FORGOTTEN_MILLIS: u64 = 2000;

/// Unsettled messages of a queue, in order.
#[derive(Debug)]
pub(crate) struct QueuePart {
    pub(crate) entries: Vec<QueueEntry>,
    /// Where the next part begins.
    pub(crate) next: Seq,
    /// Whether messages are missing because their backlog file is unavailable.
    pub(crate) is_unavailable: bool,
}

/// The page that a reader has asked the store for.
#[derive(Debug)]
struct PendingPage {
    queue: QueueRef,
    id: QueueId,
    from: Seq,
    /// The queue's tail when the page was asked for.
    tail: Seq,
    skip_condition: Option<Arc<SegmentSkipCondition>>,
    asked: Mono,
    page: Option<Page>,
}

/// Reads stored queues, one page at a time.
#[derive(Debug, Default)]
pub(crate) struct PageReader {
    pending: Option<PendingPage>,
}

impl PageReader {
    /// Keeps `page` for its reader, if it is the one that was requested.
    pub(crate) fn receive_page(&mut self, page: Page) {
        if let Some(pending) = &mut self.pending
            && pending.id == page.queue
            && pending.from == page.from
        {
            pending.page = Some(page);
        }
    }

    /// The first part of `range` of a stored queue. The store may omit messages that cannot meet `condition`.
    /// `None` means that the page is being loaded: call it again.
    pub(crate) fn stored_part(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: QueueKey,
        range: Range<Seq>,
        condition: Option<SegmentSkipCondition>,
        now: Now,
    ) -> Option<QueuePart> {
        let queue = dispatcher.queues.reference(key);
        let skip_condition =
            condition.filter(|it| it.is_valid_with(dispatcher.view().calendar)).map(Arc::new);
        if let Some(pending) = &mut self.pending {
            let is_same_request = pending.queue == queue
                && pending.from == range.start
                && pending.skip_condition == skip_condition;
            let page = if is_same_request { pending.page.take() } else { None };
            if page.is_none() && now.mono.millis_since(pending.asked) < FORGOTTEN_MILLIS {
                return None;
            }
            let asked = pending.queue;
            let tail = pending.tail;
            let queue = dispatcher.queues.current_mut(asked);
            let gone = queue.and_then(Queue::end_read);
            if let Some(page) = page
                && let Some(gone) = gone
            {
                self.pending = None;
                return Some(part_of(page, &gone, range.end.min(tail)));
            }
        }
        self.request_page(dispatcher, queue, range.start, skip_condition, now);
        None
    }

    fn request_page(
        &mut self,
        dispatcher: &mut Dispatcher,
        queue: QueueRef,
        from: Seq,
        skip_condition: Option<Arc<SegmentSkipCondition>>,
        now: Now,
    ) {
        if let QueueOwner::Group(group) = dispatcher.queues[queue.key].owner()
            && let Some(skip_condition) = &skip_condition
        {
            dispatcher.groups[group].index_headers(skip_condition, &mut dispatcher.journal);
        }
        let Some(id) = dispatcher.queues[queue.key].id() else { return };
        dispatcher.queues[queue.key].begin_read();
        dispatcher.load_past_consumers(PageRequest {
            queue: id,
            from,
            bytes_max: PART_BYTES_MAX as u32,
            messages_max: PART_MESSAGES_MAX,
            skip_condition: skip_condition.clone(),
            is_browse: true,
        });
        let tail = dispatcher.queues[queue.key].tail();
        self.pending =
            Some(PendingPage { queue, id, from, tail, skip_condition, asked: now.mono, page: None });
    }
}

/// The first part of `range` of a queue in memory, with what is in flight.
pub(crate) fn memory_part(view: CoreView<'_>, key: QueueKey, range: Range<Seq>) -> QueuePart {
    let first = view.next_queued(key, range.start);
    let queued = std::iter::successors(first, |last| view.next_queued(key, last.seq + 1));
    let mut entries: Vec<QueueEntry> = queued.take(PART_MESSAGES_MAX as usize).collect();
    let next = entries.last().map_or(range.end, |last| range.end.min(last.seq + 1));

    // Search all sessions for deliveries in flight: one that has left a shared subscription may still have some.
    let queue = view.queues.reference(key);
    let slots = view.sessions.iter().flat_map(|(_, session)| session.in_flight().iter());
    let in_flight = slots.filter(|slot| slot.queue == queue);
    entries.extend(in_flight.filter_map(|slot| Some(slot.redelivery_copy.clone()?.into_entry(slot.seq))));

    entries.retain(|entry| (range.start..next).contains(&entry.seq));
    entries.shared_sort_by_key(|entry| entry.seq);
    QueuePart { entries, next, is_unavailable: false }
}

/// What a page holds below `end`, without what is `gone` since it was asked for.
fn part_of(page: Page, gone: &BTreeSet<Seq>, end: Seq) -> QueuePart {
    // Treat an empty page that does not advance as the end: later messages were settled before being written.
    let is_past_all = page.entries.is_empty() && page.next <= page.from && !page.is_unavailable;
    let next = if is_past_all { end } else { page.next.min(end) }.max(page.from + 1);
    let entries = page.entries.into_iter().filter(|entry| entry.seq < end && !gone.contains(&entry.seq));
    let entries =
        entries.map(|entry| QueueEntry { seq: entry.seq, message: entry.message, options: entry.options });
    QueuePart { entries: entries.collect(), next, is_unavailable: page.is_unavailable }
}
