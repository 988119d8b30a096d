//! The sites whose last pack was not accepted in full, for the status.
//!
//! A site leaves the list with the next whole pack of the same queue, or after [`FORGET_MILLIS`] without a
//! failure. Bound: [`FAILING_SITES_MAX`] sites, of which a status names [`NAMED_MAX`].

use std::collections::BTreeMap;

use tidegate_model::limits::unpack::FAILING_SITES_MAX;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::FailingSite;
use tidegate_model::{Mono, SharedSort};

use super::order::digest;

const NAMED_MAX: usize = 20;
/// A site is forgotten after this time without a failure. That is longer than a gateway pauses between two
/// attempts.
const FORGET_MILLIS: u64 = 20 * 60_000;
/// The longest topic or reason that is kept for the status.
const TEXT_BYTES_MAX: usize = 256;

#[derive(Debug)]
struct Failure {
    topic: Box<str>,
    /// A hash of the name of the gateway's queue that the failed pack came from. `None`: the pack could not
    /// be read.
    queue: Option<u64>,
    reason: Box<str>,
    packs: u64,
    since: Mono,
    last: Mono,
}

/// The last failure of each site, by the digest of its pack topic.
#[derive(Debug, Default)]
pub(super) struct FailingSites(BTreeMap<u64, Failure>);

impl FailingSites {
    /// Records that a pack on `topic` was not accepted, or only in part.
    pub(super) fn record(&mut self, topic: &str, queue: Option<&str>, reason: &str, now: Mono) {
        let known = self.0.remove(&digest(topic)).filter(|known| known.is_recent(now));
        if self.0.len() >= FAILING_SITES_MAX {
            self.0.retain(|_, failure| failure.is_recent(now));
        }
        if self.0.len() < FAILING_SITES_MAX {
            let (packs, since) = known.map_or((1, now), |known| (known.packs + 1, known.since));
            let shown = plain(topic, TEXT_BYTES_MAX);
            let reason = plain(reason, TEXT_BYTES_MAX);
            let failure = Failure { topic: shown, queue: queue.map(digest), reason, packs, since, last: now };
            self.0.insert(digest(topic), failure);
        }
    }

    /// Forgets a site's failure, because a pack of the same queue was accepted in full.
    pub(super) fn clear(&mut self, topic: &str, queue: &str) {
        let is_over = |failure: &Failure| failure.queue.is_none_or(|failed| failed == digest(queue));
        if !self.0.is_empty() && self.0.get(&digest(topic)).is_some_and(is_over) {
            self.0.remove(&digest(topic));
        }
    }

    /// Returns the number of failing sites, and those that have been failing longest.
    pub(super) fn report(&self, now: Mono) -> (u64, Vec<FailingSite>) {
        let mut recent: Vec<_> = self.0.values().filter(|failure| failure.is_recent(now)).collect();
        recent.shared_sort_by_key(|failure| failure.since);
        let site = |failure: &&Failure| FailingSite {
            topic: failure.topic.to_string(),
            reason: failure.reason.to_string(),
            packs: failure.packs,
            age_ms: now.millis_since(failure.since),
        };
        (recent.len() as u64, recent.iter().take(NAMED_MAX).map(site).collect())
    }
}

impl Failure {
    fn is_recent(&self, now: Mono) -> bool {
        now.millis_since(self.last) < FORGET_MILLIS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_names_the_oldest_and_forgets_sites_that_are_silent() {
        let mut failing = FailingSites::default();
        let at = |millis| Mono(0).plus_millis(millis);
        for n in 0..2 * FAILING_SITES_MAX as u64 {
            failing.record(&n.to_string(), None, "why", at(n));
        }
        failing.record("0", None, "again", at(5_000));
        let (count, named) = failing.report(at(6_000));
        assert_eq!((count, named.len()), (FAILING_SITES_MAX as u64, NAMED_MAX));
        let first = FailingSite { topic: "0".into(), reason: "again".into(), packs: 2, age_ms: 6_000 };
        assert_eq!(named[0], first);
        failing.record("new", None, "why", at(FORGET_MILLIS + 4_000));
        assert_eq!(failing.report(at(FORGET_MILLIS + 4_000)).0, 2);
    }
}
