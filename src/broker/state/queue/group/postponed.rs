//! The jobs of a named queue that bridges have postponed, and skip.
//!
//! Bound: one number for each. Bridges reach a job only with all earlier ones in the queue's cache, whose
//! memory therefore bounds these too.

use std::collections::BTreeSet;

use tidegate_model::Seq;

use super::Group;
use crate::state::queue::Queue;
use crate::state::queue::cache::QueueEntry;

/// Exists only while a job is postponed.
#[derive(Debug, Default)]
pub(super) struct PostponedJobs {
    jobs: BTreeSet<Seq>,
    /// All waiting jobs below this number are postponed, so the search for the next one begins here.
    search_from: Seq,
}

impl Group {
    /// Makes bridges skip the job `seq`.
    pub(crate) fn postpone(&mut self, seq: Seq) {
        self.postponed.get_or_insert_default().jobs.insert(seq);
    }

    /// Lets bridges try all postponed jobs again.
    pub(crate) fn resume_postponed(&mut self) {
        self.postponed = None;
    }

    #[inline]
    pub(crate) fn has_postponed(&self) -> bool {
        self.postponed.is_some()
    }

    pub(crate) fn postponed_count(&self) -> u64 {
        self.postponed.as_ref().map_or(0, |postponed| postponed.jobs.len() as u64)
    }

    #[inline]
    pub(super) fn is_postponed(&self, seq: Seq) -> bool {
        self.postponed.as_ref().is_some_and(|postponed| postponed.jobs.contains(&seq))
    }

    /// Moves the search past the postponed jobs in the cache of `queue`, which is this group's.
    pub(crate) fn skip_postponed(&mut self, queue: &Queue) {
        let Some(postponed) = &mut self.postponed else { return };
        while let Some(entry) = queue.next_waiting(postponed.search_from)
            && postponed.jobs.contains(&entry.seq)
        {
            postponed.search_from = entry.seq + 1;
        }
    }

    /// The first job in memory behind those that were [skipped](Self::skip_postponed).
    pub(crate) fn next_for_bridges<'a>(&self, queue: &'a Queue) -> Option<&'a QueueEntry> {
        queue.next_waiting(self.postponed.as_ref().map_or(0, |postponed| postponed.search_from))
    }

    /// Lets bridges find a job that a consumer has returned, although they have postponed later ones.
    pub(crate) fn offer_to_bridges(&mut self, seq: Seq) {
        if let Some(postponed) = &mut self.postponed
            && !postponed.jobs.contains(&seq)
        {
            postponed.search_from = postponed.search_from.min(seq);
        }
    }

    /// Forgets a job that has left the queue.
    #[inline]
    pub(super) fn forget_postponed(&mut self, seq: Seq) {
        let Some(postponed) = &mut self.postponed else { return };
        postponed.jobs.remove(&seq);
        if postponed.jobs.is_empty() {
            self.postponed = None;
        }
    }
}
