//! Purges the messages that are only in the store, without reading them.
//!
//! The store settles only runs without holes, and needs their bytes. Both follow from the queue's counters, once
//! the messages in memory and in flight are taken off.

use std::collections::BTreeMap;
use std::ops::Range;

use tidegate_model::Seq;

use super::cache::MemoryBudget;
use super::{PageLoadState, Queue};
use crate::state::journal::Journal;

/// Consecutive messages that wait only in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnreadRun {
    pub(crate) range: Range<Seq>,
    bytes: u64,
}

/// The messages of a queue that a purge leaves.
#[derive(Debug, Default)]
pub(crate) struct SparedMessages {
    /// The size of each message in flight.
    pub(crate) in_flight: BTreeMap<Seq, u32>,
    /// The size of each waiting message that a subscriber may have already. 0: it is not known.
    pub(crate) sent: BTreeMap<Seq, u32>,
    /// The bytes that were appended from the end of the purge on.
    pub(crate) later_bytes: u64,
}

impl Queue {
    /// Sum of the sizes of all messages that were appended since the start.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Whether the queue has messages below `end` only in the store, and nothing needs to know each of them.
    pub(crate) fn may_purge_unread(&self, end: Seq) -> bool {
        let is_plain = self.postponed.is_none() && self.unmatched_range().is_none();
        let is_loading_in_turn = !self.is_scanning() && self.load != PageLoadState::Unavailable;
        self.is_persistent() && self.loaded_to < end && is_plain && is_loading_in_turn
    }

    /// The messages below `end` that wait only in the store, behind the `spared` ones. `None`: there are none, or
    /// they are not consecutive.
    pub(crate) fn unread_run(&self, spared: &SparedMessages, end: Seq) -> Option<UnreadRun> {
        // Give up if a message is delayed or part of a prepared transaction, since its position is not known.
        if spared.in_flight.len() != self.unsettled as usize {
            return None;
        }

        let loaded = spared.in_flight.range(..self.loaded_to).map(|(_, size)| *size);
        let loaded_count = (loaded.clone().count() + self.cache.len()) as u64;
        let has_holes = loaded_count + (self.tail - self.loaded_to) != self.messages;
        if has_holes {
            return None;
        }

        let loaded = loaded.chain(self.cache.iter().map(|entry| entry.message.size()));
        let mut other_bytes = spared.later_bytes + loaded.map(u64::from).sum::<u64>();
        let mut first = self.loaded_to;
        let mut stored: BTreeMap<&Seq, &u32> = spared.in_flight.range(first..).collect();
        stored.extend(spared.sent.range(first..));
        for (&seq, &size) in stored {
            if seq != first || size == 0 {
                return None;
            }
            first += 1;
            other_bytes += u64::from(size);
        }
        (first < end).then(|| UnreadRun { range: first..end, bytes: self.bytes.saturating_sub(other_bytes) })
    }

    /// Removes the messages of an [`unread_run`](Self::unread_run), and counts them as purged.
    pub(crate) fn purge_unread(&mut self, run: UnreadRun, journal: &mut Journal, budget: &mut MemoryBudget) {
        let UnreadRun { range, bytes } = run;
        let id = self.id.expect("only a stored queue has unread messages");
        let count = range.end - range.start;
        assert!(self.loaded_to <= range.start && count <= self.messages, "I6: a message leaves a queue once");
        self.messages -= count;
        self.bytes = if self.messages == 0 { 0 } else { self.bytes.saturating_sub(bytes) };
        self.counters.purged(count);
        budget.make_room();

        // Discard the pages that are being loaded, which may bring purged messages.
        self.move_back(self.loaded_to);
        self.settled_during_read = None;
        // Move the load cursor past the purged run, or that would be a hole for the next purge.
        if self.loaded_to == range.start {
            self.loaded_to = range.end;
        }

        self.stored_to = self.stored_to.max(range.end);
        journal.settle_unread(&mut self.marks, id, range, bytes);
    }
}
