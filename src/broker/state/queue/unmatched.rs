//! Messages in a bridge's queue that no `out` rule matches any more. They keep their place and are not handed
//! out.
//!
//! A stored queue postpones them as it reaches them. A queue in memory hands out what is behind them.
//!
//! Invariant: `messages` is the number of unmatched messages below `counted_to`. Bound: the filters of one
//! bridge.

use std::ops::Range;
use std::sync::Arc;

use tidegate_model::{Seq, Wall, topic};

use super::Queue;
use super::cache::{MemoryBudget, QueueEntry};

/// The local filters of a bridge's `out` rules.
pub(crate) type OutFilters = Arc<[Box<str>]>;

/// The unmatched messages of a queue, after an `out` rule was removed.
#[derive(Debug)]
pub(super) struct UnmatchedRange {
    filters: OutFilters,
    /// No unmatched message lies outside of this range. It ends at the queue's tail when the rules changed.
    range: Range<Seq>,
    counted_to: Seq,
    messages: u64,
    /// In a volatile queue, all waiting messages below this sequence number are unmatched.
    skipped_to: Seq,
}

impl UnmatchedRange {
    fn has(&self, entry: &QueueEntry) -> bool {
        let topic = entry.message.topic();
        entry.seq < self.range.end && !self.filters.iter().any(|filter| topic::matches(filter, topic))
    }
}

impl Queue {
    /// Restricts the messages that wait now to those that `filters` match. `None` lifts the restriction. No
    /// message may be in flight or postponed.
    pub(crate) fn set_out_filters(&mut self, filters: Option<OutFilters>) {
        let range = 1..self.tail;
        self.unmatched = filters.map(|filters| {
            Box::new(UnmatchedRange { filters, range, counted_to: 1, messages: 0, skipped_to: 0 })
        });
        if self.is_volatile() {
            let messages = self.cache.iter().filter(|entry| self.is_unmatched(entry)).count();
            self.count_unmatched(messages as u64, self.tail);
        }
    }

    /// The filters that [`set_out_filters`](Self::set_out_filters) has set.
    pub(crate) fn out_filters(&self) -> Option<&OutFilters> {
        self.unmatched.as_ref().map(|unmatched| &unmatched.filters)
    }

    /// Whether no `out` rule matches `entry` any more.
    #[inline]
    pub(crate) fn is_unmatched(&self, entry: &QueueEntry) -> bool {
        self.unmatched.as_ref().is_some_and(|unmatched| unmatched.has(entry))
    }

    /// The number of unmatched messages counted so far.
    pub(crate) fn messages_unmatched(&self) -> u64 {
        self.unmatched.as_ref().map_or(0, |unmatched| unmatched.messages)
    }

    /// Unsettled messages that are not known to be unmatched.
    pub(crate) fn messages_to_send(&self) -> u64 {
        self.messages.saturating_sub(self.messages_unmatched())
    }

    /// The part of the queue in which unmatched messages are still to be counted.
    pub(crate) fn uncounted(&self) -> Option<Range<Seq>> {
        let uncounted = self.unmatched.as_ref().map(|unmatched| unmatched.counted_to..unmatched.range.end);
        uncounted.filter(|range| !range.is_empty() && self.messages > 0)
    }

    /// Records that the [uncounted](Self::uncounted) range has `messages` unmatched messages below `to`.
    pub(crate) fn count_unmatched(&mut self, messages: u64, to: Seq) {
        if let Some(unmatched) = &mut self.unmatched {
            unmatched.messages += messages;
            unmatched.counted_to = to;
        }
    }

    /// Where unmatched messages may be. `None`: there are none.
    pub(crate) fn unmatched_range(&self) -> Option<Range<Seq>> {
        let may_have_some = self.messages_unmatched() > 0 || self.uncounted().is_some();
        if !may_have_some {
            return None;
        }
        self.unmatched.as_ref().map(|unmatched| unmatched.range.clone())
    }

    /// Records that `clear` has no unmatched message. Later searches skip it if it covers the start of their
    /// range.
    pub(crate) fn narrow_unmatched(&mut self, clear: Range<Seq>) {
        if let Some(unmatched) = self.unmatched.as_mut().filter(|known| clear.contains(&known.range.start)) {
            unmatched.range.start = clear.end;
        }
    }

    /// Updates the number of unmatched messages after `entry` was discarded.
    pub(crate) fn uncount_unmatched(&mut self, entry: &QueueEntry) {
        if let Some(unmatched) = &mut self.unmatched
            && entry.seq < unmatched.counted_to
            && unmatched.has(entry)
        {
            unmatched.messages = unmatched.messages.saturating_sub(1);
        }
    }

    /// The first waiting message of a volatile queue that is not unmatched.
    pub(crate) fn next_matched(&self) -> Option<&QueueEntry> {
        let Some(unmatched) = &self.unmatched else { return self.front() };
        let next = |entry: &&QueueEntry| self.cache.from(entry.seq + 1);
        std::iter::successors(self.cache.from(unmatched.skipped_to), next).find(|entry| !unmatched.has(entry))
    }

    /// As [`waiting_since`](Self::waiting_since), for the matched messages in memory.
    pub(crate) fn matched_since(&self) -> Option<Wall> {
        let mut entries = std::iter::successors(self.next_matched(), |entry| self.cache.from(entry.seq + 1));
        let oldest = entries.find(|entry| !self.is_unmatched(entry) && !self.is_copy_for_bridge(entry))?;
        Some(oldest.message.published())
    }

    /// Hands out the [`next_matched`](Self::next_matched) message of a queue in memory.
    pub(crate) fn hand_out_matched(&mut self, budget: &mut MemoryBudget) -> Option<QueueEntry> {
        let entry = self.cache.take(self.next_matched()?.seq, budget, true)?;
        self.handed_to = self.handed_to.max(entry.seq + 1);
        self.unsettled += 1;
        self.skip_unmatched_to(entry.seq);
        Some(entry)
    }

    /// Starts the next search for a matched message at `seq`.
    pub(super) fn skip_unmatched_to(&mut self, seq: Seq) {
        if let Some(unmatched) = &mut self.unmatched {
            unmatched.skipped_to = seq;
        }
    }
}
