//! Which empty named queue is deleted when a new one meets a limit.
//!
//! Any client creates a queue by naming it, and applications make one for each web page. So a queue is
//! *dispensable* if it has no message and no member, the configuration does not name it, and nobody has a
//! [pin](QueuePins) on it. A bridge is a member of each queue that it forwards, also while it is offline.
//!
//! The queue that has been unused for longest goes first. The order of use is kept only in memory, so that it
//! costs no write: restored queues count as unused since the start.
//!
//! The dispensable queues that were used last are *spared*, up to a tenth of all named queues. A work queue is empty
//! and without a member while its worker restarts, and at the limit it might never get its place back.
//!
//! Bound: a search reads every named queue. It runs only at a limit, and serves up to [`CANDIDATES_MAX`] deletions.

use std::sync::Arc;

use tidegate_model::{GroupKey, SharedSort};

/// The most dispensable queues that one search remembers.
const CANDIDATES_MAX: usize = 256;

/// The number of named queues divided by this is the number of dispensable ones that are spared.
pub(super) const SPARED_DIVISOR: usize = 10;

/// A place in the order in which named queues were used. The default is before every use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UseNumber(u64);

/// Counts the pins on something. A pin is a clone, and ends when it is dropped.
#[derive(Clone, Debug, Default)]
pub(super) struct PinCount(Arc<()>);

impl PinCount {
    pub(super) fn is_pinned(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// Keeps named queues from being deleted as unused, until it is dropped. A transaction needs that: its commit
/// can no longer be rejected, and the limit might not allow its queues to be created again.
#[derive(Debug, Default)]
pub(crate) struct QueuePins {
    pub(super) queues: Vec<PinCount>,
    /// The pin on all named queues, for a transaction whose topics are not all known.
    pub(super) all: Option<PinCount>,
}

/// The order of use of the named queues.
#[derive(Debug, Default)]
pub(super) struct UseOrder {
    latest: UseNumber,
    /// What the last search has found, with the queue that has been unused for longest at the end.
    candidates: Vec<(UseNumber, GroupKey)>,
}

impl UseOrder {
    #[inline]
    pub(super) fn next_use(&mut self) -> UseNumber {
        self.latest.0 += 1;
        self.latest
    }

    /// Takes the queue that has been unused for longest. `last_use` is `Some` only for a dispensable queue, and
    /// `all` has the keys to search. The `spared` ones that were used last are never taken.
    pub(super) fn take_oldest(
        &mut self,
        all: impl Iterator<Item = GroupKey>,
        spared: usize,
        last_use: impl Fn(GroupKey) -> Option<UseNumber>,
    ) -> Option<GroupKey> {
        while let Some((found_at, key)) = self.candidates.pop() {
            if last_use(key) == Some(found_at) {
                return Some(key);
            }
        }

        let mut found: Vec<_> = all.filter_map(|key| Some((last_use(key)?, key))).collect();
        found.shared_sort();
        found.truncate(found.len().saturating_sub(spared));
        self.candidates.extend(found.into_iter().take(CANDIDATES_MAX).rev());
        self.candidates.pop().map(|(_, key)| key)
    }
}
