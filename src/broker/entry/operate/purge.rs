//! Purges a whole queue in one step, without reading it.
//!
//! A purge without a condition takes out what is in memory, and settles the [rest](crate::state::queue::unread) as one
//! run. It reads a queue as any search does if that run has holes, or if messages are delayed, postponed,
//! unmatched or part of a prepared transaction. Bounds: the queue's cache, and the deliveries in flight.

use tidegate_model::{Outflow, QueueKey, Seq};

use super::{OperateError, SearchResult};
use crate::core::{CoreView, Dispatcher};
use crate::state::queue::unread::SparedMessages;
use crate::state::session::in_flight::AwaitedAck;

/// A purge of all messages of one queue below `end`.
pub(super) struct WholePurge {
    pub(super) key: QueueKey,
    pub(super) end: Seq,
    /// The bytes that were appended from `end` on.
    pub(super) later_bytes: u64,
    /// Whether the queue is that of a session or a shared subscription, which keeps what it has sent.
    pub(super) is_of_subscribers: bool,
}

impl WholePurge {
    /// Removes the messages. `None`: they have to be read, and nothing has changed.
    pub(super) fn run(&self, dispatcher: &mut Dispatcher) -> Option<SearchResult> {
        let key = self.key;
        let queue = &dispatcher.queues[key];
        let has_postponed =
            queue.owner().group().is_some_and(|group| dispatcher.groups[group].has_postponed());
        if !queue.may_purge_unread(self.end) || has_postponed || dispatcher.view().delays.is_blocked(key) {
            return None;
        }
        let mut spared = self.deliveries(dispatcher.view());
        let withdrawn =
            if self.is_of_subscribers { Default::default() } else { std::mem::take(&mut spared.sent) };
        let run = queue.unread_run(&spared, self.end)?;

        let mut done = run.range.end - run.range.start;
        let mut next = 0;
        while let Some(entry) = dispatcher.queues[key].next_waiting(next).cloned() {
            next = entry.seq + 1;
            if !spared.sent.contains_key(&entry.seq) {
                dispatcher.journal.split_point();
                done += u64::from(dispatcher.take_out(key, &entry, Outflow::Purged));
            }
        }

        for (seq, _) in withdrawn.range(run.range.clone()) {
            dispatcher.forget_delivery(key, *seq);
        }
        dispatcher.purge_unread(key, run);

        let sent = (spared.in_flight.len() + spared.sent.len()) as u64;
        let stay = (self.is_of_subscribers && sent > 0).then_some((sent, OperateError::AlreadySent));
        Some(SearchResult { done, stay, ..SearchResult::default() })
    }

    /// The queue's messages that are in flight, or await a resend.
    fn deliveries(&self, view: CoreView<'_>) -> SparedMessages {
        let queue = view.queues.reference(self.key);
        let mut spared = SparedMessages { later_bytes: self.later_bytes, ..SparedMessages::default() };
        // Search all sessions for deliveries in flight: one that has left a shared subscription may still have some.
        let slots = view.sessions.iter().flat_map(|(_, session)| session.in_flight().iter());
        for slot in slots.filter(|slot| slot.queue == queue) {
            let sizes = match slot.stage {
                AwaitedAck::Ack | AwaitedAck::Received => &mut spared.in_flight,
                AwaitedAck::Resend => &mut spared.sent,
                AwaitedAck::AckOfCopy | AwaitedAck::Completed => continue,
            };
            sizes.insert(slot.seq, slot.size);
        }
        spared
    }
}
