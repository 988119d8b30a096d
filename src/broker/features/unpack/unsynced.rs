//! What was unpacked and is not durable yet.
//!
//! A small pack can become many messages, and their deliveries wait for the commit even if the store gets
//! none of them. So the hub's bound on what waits for the store does not cover them, and they are counted
//! here. Bound: no pack begins beyond `store_queue_bytes_max`, and one pack adds as much at most.

use std::collections::VecDeque;

use tidegate_model::BrokerConfig;

use crate::state::journal::{CommitPoint, Journal};

/// The memory of unpacked messages that are not on disk yet: the bytes for each pending write, the oldest
/// first.
#[derive(Debug, Default)]
pub(super) struct UnsyncedBytes(VecDeque<(CommitPoint, u64)>);

impl UnsyncedBytes {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Stops counting the batches that are durable. Returns whether there were any.
    #[inline(never)]
    pub(super) fn release(&mut self, journal: &mut Journal) -> bool {
        let before = self.0.len();
        while self.0.front().is_some_and(|(at, _)| journal.is_written(*at)) {
            self.0.pop_front();
        }
        self.0.len() < before
    }

    pub(super) fn is_full(&self, limits: &BrokerConfig) -> bool {
        self.0.iter().map(|(_, bytes)| bytes).sum::<u64>() >= limits.store_queue_bytes_max
    }

    /// Counts `bytes` of memory until all operations so far are durable, and has them written at once.
    pub(super) fn add(&mut self, journal: &mut Journal, bytes: u64) {
        // Mark the batch as urgent, so that it ends even if it is empty, which calls `release`.
        journal.make_urgent();
        let at = journal.write_at_once();
        match self.0.back_mut() {
            Some((last, sum)) if last.is_same(at) => *sum += bytes,
            _ => self.0.push_back((at, bytes)),
        }
    }
}
