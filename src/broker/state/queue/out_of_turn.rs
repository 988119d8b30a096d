//! Messages that leave a queue out of turn: for consumers with a selector, and for prepared transactions.
//!
//! What was taken out of turn is remembered by its number, because a page read later would bring it again.
//! While a page is in flight that also goes for what has meanwhile been settled. Only queues with a copy in
//! the store know turns. Bounds: what is in flight, and what is settled while one page is read.

use std::collections::BTreeSet;

use tidegate_model::{Outflow, Seq};

use super::cache::{MemoryBudget, QueueEntry};
use super::left::LeftMessage;
use super::{PageLoadState, Queue};

/// The sequence numbers to ignore in a loaded page, because their messages were handed out of turn.
#[derive(Debug, Default)]
pub(super) struct OutOfTurnMessages {
    /// The messages that are in flight out of turn.
    taken: BTreeSet<Seq>,
    /// The messages of `taken` that were settled since the pending page was requested.
    settled: BTreeSet<Seq>,
    /// Whether the pending page is only scanned, and does not join the cache.
    is_scanning: bool,
    /// Whether the store filters the pending page by the scanners' selectors.
    filtered: bool,
}

impl Queue {
    /// The first waiting message in memory from `seq` on.
    pub(crate) fn next_waiting(&self, seq: Seq) -> Option<&QueueEntry> {
        self.cache.from(seq)
    }

    /// Hands out the waiting message `seq`, whatever waits before it.
    pub(crate) fn hand_out_of_turn(&mut self, seq: Seq, budget: &mut MemoryBudget) -> Option<QueueEntry> {
        if self.cache.front().is_some_and(|front| front.seq == seq) {
            return self.hand_out(budget);
        }
        let volatile = self.is_volatile();
        let entry = self.cache.take(seq, budget, volatile)?;
        self.take_out_of_turn(seq);
        Some(entry)
    }

    /// Counts the message `seq` as in flight out of turn. It must be stored, and not in the cache.
    pub(crate) fn take_out_of_turn(&mut self, seq: Seq) {
        assert!(!self.is_volatile() && seq < self.tail, "only what is in the store");
        assert!(self.out_of_turn.get_or_insert_default().taken.insert(seq), "a message is taken once");
        self.unsettled += 1;
    }

    /// Marks a message in flight as out of turn, so that the cache can be loaded again without duplicating
    /// it.
    pub(crate) fn keep_out_of_turn(&mut self, seq: Seq) {
        self.out_of_turn.get_or_insert_default().taken.insert(seq);
    }

    /// Whether the message is in flight out of turn, or still was when the pending page was requested.
    pub fn is_taken(&self, seq: Seq) -> bool {
        let out_of_turn = self.out_of_turn.as_ref();
        out_of_turn
            .is_some_and(|out_of_turn| out_of_turn.taken.contains(&seq) || out_of_turn.settled.contains(&seq))
    }

    /// Messages that are in flight out of turn.
    pub(super) fn taken_count(&self) -> usize {
        self.out_of_turn.as_ref().map_or(0, |out_of_turn| out_of_turn.taken.len())
    }

    /// Records that the message `seq` is settled, if it was handed out of turn.
    pub(crate) fn settled_out_of_turn(&mut self, seq: Seq) {
        if let Some(out_of_turn) = &mut self.out_of_turn
            && out_of_turn.taken.remove(&seq)
            && matches!(self.load, PageLoadState::Asked { .. })
        {
            out_of_turn.settled.insert(seq);
        }
    }

    /// Records that the message `seq` was returned. Returns whether it had been handed out of turn.
    pub(crate) fn returned_out_of_turn(&mut self, seq: Seq) -> bool {
        self.out_of_turn.as_mut().is_some_and(|out_of_turn| out_of_turn.taken.remove(&seq))
    }

    /// Whether the message `seq` waits to be handed out, in memory or only in the store. The result is
    /// meaningless for a settled message.
    pub fn waits(&self, seq: Seq) -> bool {
        let is_in_cache = self.cache.from(seq).is_some_and(|entry| entry.seq == seq);
        is_in_cache || ((self.loaded_to..self.tail).contains(&seq) && !self.is_taken(seq))
    }

    /// Whether all these messages can still be in the queue: those that do not wait must be in flight or postponed.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn may_hold(&self, seqs: impl Iterator<Item = Seq>) -> bool {
        let elsewhere =
            u64::from(self.unsettled) + self.postponed.as_ref().map_or(0, |postponed| postponed.messages);
        seqs.filter(|seq| !self.waits(*seq)).count() as u64 <= elsewhere
    }

    /// Discards the message `seq`, if it waits beyond the cache.
    pub(crate) fn discard_beyond(
        &mut self,
        seq: Seq,
        size: u32,
        outflow: Outflow,
        budget: &mut MemoryBudget,
    ) -> Option<LeftMessage> {
        if self.is_volatile() || seq < self.loaded_to || !self.waits(seq) {
            return None;
        }
        // Mark the message as taken, so that a page that is being loaded does not bring it back.
        self.take_out_of_turn(seq);
        self.unsettled -= 1;
        Some(self.leave(seq, size, outflow, budget).written())
    }

    /// Starts to record settled messages until [`end_read`](Self::end_read), while a page is read for an
    /// operator.
    pub(crate) fn begin_read(&mut self) {
        self.settled_during_read = Some(Box::default());
    }

    /// Returns the messages settled since [`begin_read`](Self::begin_read). `None` if there were too many to
    /// record.
    pub(crate) fn end_read(&mut self) -> Option<BTreeSet<Seq>> {
        self.settled_during_read.take().map(|settled| *settled)
    }

    /// Forgets what was recorded for the pending page.
    pub(super) fn end_page_request(&mut self) {
        if let Some(out_of_turn) = &mut self.out_of_turn {
            out_of_turn.settled.clear();
            out_of_turn.is_scanning = false;
        }
    }

    /// Whether the pending page is only scanned, and does not join the cache.
    pub(crate) fn is_scanning(&self) -> bool {
        self.out_of_turn.as_ref().is_some_and(|out_of_turn| out_of_turn.is_scanning)
    }

    /// Records the request of a page to scan, which starts at `from` and has `reserved` bytes of the budget.
    pub(crate) fn begin_scan_request(&mut self, from: Seq, reserved: usize, filtered: bool) {
        assert!(
            self.load == PageLoadState::Idle && from >= self.loaded_to && from < self.tail,
            "beyond the cache"
        );
        self.load = PageLoadState::Asked { from, until: self.tail, reserved, stale: false };
        let out_of_turn = self.out_of_turn.get_or_insert_default();
        out_of_turn.is_scanning = true;
        out_of_turn.filtered = filtered;
    }

    /// Whether the store filters the page to scan by the selectors of the consumers that it was requested
    /// for.
    pub(crate) fn is_filtered(&self) -> bool {
        self.out_of_turn.as_ref().is_some_and(|out_of_turn| out_of_turn.filtered)
    }

    /// Returns the entries of a page to scan, except those handed out of turn. `None` if the page was not
    /// requested.
    pub(crate) fn end_scan_request(
        &mut self,
        page: tidegate_model::Page,
        budget: &mut MemoryBudget,
    ) -> Option<Vec<QueueEntry>> {
        let PageLoadState::Asked { from, reserved, .. } = self.load else { return None };
        if page.from != from {
            return None;
        }
        self.load = PageLoadState::Idle;
        budget.unreserve(reserved);
        // Filter out only the taken messages: the load cursor may have moved back since the request, but not forward.
        let fresh = page.entries.into_iter().filter(|entry| !self.is_taken(entry.seq));
        let entries =
            fresh.map(|entry| QueueEntry { seq: entry.seq, message: entry.message, options: entry.options });
        let entries = entries.collect();
        self.end_page_request();
        Some(entries)
    }
}
