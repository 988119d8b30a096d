//! Whose new subscription gets its next slice of retained messages, and when.
//!
//! Each persistent subscriber adds its own copies to the store's queue, and publishers wait while that queue is
//! half full. So the slices pause for a commit after a quarter. Otherwise, on a slow disk, an alarm would wait
//! until a hundred devices have their retained image. Slices that are not stored never pause.
//!
//! Bound: one entry for each session.

use std::collections::VecDeque;

use tidegate_model::{BrokerConfig, SessionKey};

use crate::state::journal::{CommitPoint, Journal};

/// The divisor of `store_queue_max` that gives the bytes after which slices pause.
const STORE_QUEUE_DIVISOR: u64 = 4;

/// The sessions that are ready for a slice, in the order of their turns.
#[derive(Debug, Default)]
pub(super) struct SubscriberTurns {
    ready: VecDeque<SessionKey>,
    /// The sessions whose turn has come during the pause, and whose slices are stored.
    paused: VecDeque<SessionKey>,
    /// The bytes that slices have added to the store's queue since the last pause.
    stored_bytes: u64,
    stored_bytes_max: u64,
    /// The commit for which the slices pause.
    paused_until: Option<CommitPoint>,
}

impl SubscriberTurns {
    pub(super) fn new(limits: &BrokerConfig) -> Self {
        let stored_bytes_max = limits.store_queue_bytes_max / STORE_QUEUE_DIVISOR;
        Self { stored_bytes_max, ..Self::default() }
    }

    pub(super) fn push(&mut self, key: SessionKey) {
        self.ready.push_back(key);
    }

    /// Whether a session would get a slice after [`end_due_pause`](Self::end_due_pause).
    #[inline]
    pub(super) fn is_due(&self, journal: &Journal) -> bool {
        let is_pause_over = || self.paused_until.is_none_or(|point| journal.is_durable(point));
        !self.ready.is_empty() || (!self.paused.is_empty() && is_pause_over())
    }

    /// Takes the session whose turn it is. During a pause, each session that `needs_disk` keeps its turn
    /// for later.
    #[inline]
    pub(super) fn pop(&mut self, needs_disk: impl Fn(SessionKey) -> bool) -> Option<SessionKey> {
        if self.paused_until.is_none() {
            return self.paused.pop_front().or_else(|| self.ready.pop_front());
        }

        while let Some(key) = self.ready.pop_front() {
            if !needs_disk(key) {
                return Some(key);
            }
            self.paused.push_back(key);
        }
        None
    }

    /// Counts the `bytes` that a slice has added to the store's queue. At the bound, starts a commit and pauses.
    pub(super) fn count_stored(&mut self, bytes: u64, journal: &mut Journal) {
        self.stored_bytes += bytes;
        if self.stored_bytes > self.stored_bytes_max {
            self.stored_bytes = 0;
            self.paused_until = Some(journal.write_at_once());
        }
    }

    /// Ends the pause if its commit is durable.
    #[inline]
    pub(super) fn end_due_pause(&mut self, journal: &Journal) {
        self.paused_until.take_if(|point| journal.is_durable(*point));
    }
}
