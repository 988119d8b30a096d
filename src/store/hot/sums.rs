//! Sums over all queues, kept up to date with each change of one.

use super::queue::HotQueue;

/// Totals of what the hot tier keeps in memory, for one queue or for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HotTotals {
    /// Sizes of unsettled messages whose records are in the WAL, each counted for every queue.
    pub live_bytes: u64,
    /// Disk space that the unsettled messages will need in addition to `live_bytes`.
    pub padding_bytes: u64,
    /// Memory used by the user properties and subscription identifiers of the unsettled messages.
    pub lists_bytes: u64,
    /// Entries of the queues, including the empty ones of settled messages.
    pub places: usize,
    pub runs: usize,
}

impl HotTotals {
    /// The totals of one queue. They are zero for a scratch queue, which has nothing in the WAL.
    pub fn of(queue: &HotQueue) -> Self {
        if queue.extents.is_some() {
            return Self::default();
        }
        let live_bytes = queue.hot_bytes;
        let padding_bytes = queue.padding_bytes;
        let lists_bytes = queue.lists_bytes;
        Self { live_bytes, padding_bytes, lists_bytes, places: queue.entries.len(), runs: queue.runs.len() }
    }

    /// Disk space that the unsettled messages in the WAL will need in the cold tier.
    pub fn disk_bytes(&self) -> u64 {
        self.live_bytes + self.padding_bytes
    }

    /// Updates the totals after a change of `queue`, whose own totals were `before`.
    pub fn change(&mut self, before: Self, queue: &HotQueue) {
        debug_assert!(
            before.live_bytes <= self.live_bytes && before.places <= self.places,
            "I4: the totals include the bytes and entries of each queue"
        );
        let after = Self::of(queue);
        self.live_bytes = self.live_bytes + after.live_bytes - before.live_bytes;
        self.padding_bytes = self.padding_bytes + after.padding_bytes - before.padding_bytes;
        self.lists_bytes = self.lists_bytes + after.lists_bytes - before.lists_bytes;
        self.places = self.places + after.places - before.places;
        self.runs = self.runs + after.runs - before.runs;
    }
}
