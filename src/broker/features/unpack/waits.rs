//! How long each queue of a site has sent packs that nobody would get.
//!
//! A pack that somebody gets ends the wait, so the next absence of a consumer has the whole time again.
//! A wait that has run out ends only when its own topic has a receiver, or has not come for an hour.
//! Otherwise a topic that nobody ever wants would stop the other topics of its site again and again.
//!
//! Nothing of this is stored: a restart begins the waits anew, and the gateways keep their messages.
//!
//! Bounds: [`WAITS_MAX`] waits, and [`STREAMS_PER_TOPIC_MAX`] of one pack topic. Other packs do not wait.

use std::collections::BTreeMap;

use tidegate_model::Mono;
use tidegate_model::limits::unpack::{STREAMS_PER_TOPIC_MAX, WAITS_MAX};

use super::order::digest;

/// A site's wait for a subscriber may be forgotten after this time without a pack that nobody would get. That
/// is longer than a gateway pauses between two attempts.
const FORGET_MILLIS: u64 = 3_600_000;

/// A queue of a gateway, by the digests of its pack topic and its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SiteQueue {
    pack_topic: u64,
    queue: u64,
}

/// For each queue of a site, how long its packs have waited for a subscriber.
#[derive(Debug, Default)]
pub(super) struct SubscriberWaits(BTreeMap<SiteQueue, Wait>);

#[derive(Debug)]
struct Wait {
    since: Mono,
    /// When the last pack came that nobody would get.
    last: Mono,
    /// Set once the wait for a subscriber has run out: the hash of a topic in the latest pack that nobody
    /// would get. A receiver for that topic resets the wait.
    ran_out_on: Option<u64>,
}

impl SiteQueue {
    pub(super) fn new(pack_topic: &str, queue: &str) -> Self {
        Self { pack_topic: digest(pack_topic), queue: digest(queue) }
    }
}

impl SubscriberWaits {
    /// Records a pack that nobody would get, which has a message on `topic`. Returns whether the site's queue
    /// has waited less than `wait_millis` for a subscriber, so that its gateway should keep the pack.
    pub(super) fn may_wait(&mut self, queue: SiteQueue, topic: &str, wait_millis: u64, now: Mono) -> bool {
        if !self.0.contains_key(&queue) && !self.make_room(queue, now) {
            return false;
        }
        let wait = self.0.entry(queue).or_insert(Wait { since: now, last: now, ran_out_on: None });
        // Keep a wait expired once it has run out. A gateway names its own `subscriber_wait` only after a "not
        // now" receipt, so the next pack may come with a longer one.
        let has_run_out = wait.ran_out_on.is_some() || now.millis_since(wait.since) >= wait_millis;
        wait.last = now;
        wait.ran_out_on = has_run_out.then(|| digest(topic));
        !has_run_out
    }

    /// Records that messages of a site's queue on `topics` have a receiver, which may end that queue's wait
    /// for a subscriber.
    pub(super) fn record_received<'a>(
        &mut self,
        queue: SiteQueue,
        mut topics: impl Iterator<Item = &'a str>,
        now: Mono,
    ) {
        let Some(wait) = self.0.get(&queue) else { return };
        let ends = match wait.ran_out_on {
            None => topics.next().is_some(),
            // End an expired wait only if it is stale or its own topic has a receiver. A topic that nobody ever
            // wants, such as debug output, must not earn a new wait with each reading that has a consumer.
            Some(unwanted) => wait.is_old(now) || topics.any(|topic| digest(topic) == unwanted),
        };
        if ends {
            self.0.remove(&queue);
        }
    }

    /// Whether there is room to track how long the queue `new` waits for a subscriber. At a limit, stale
    /// entries are forgotten first.
    fn make_room(&mut self, new: SiteQueue, now: Mono) -> bool {
        if !self.has_room(new) {
            self.0.retain(|_, wait| !wait.is_old(now));
        }
        self.has_room(new)
    }

    fn has_room(&self, new: SiteQueue) -> bool {
        let of_site = self.0.range(SiteQueue { queue: 0, ..new }..=SiteQueue { queue: u64::MAX, ..new });
        self.0.len() < WAITS_MAX && of_site.count() < STREAMS_PER_TOPIC_MAX
    }
}

impl Wait {
    fn is_old(&self, now: Mono) -> bool {
        now.millis_since(self.last) >= FORGET_MILLIS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MILLIS: u64 = 1_000;

    fn at(millis: u64) -> Mono {
        Mono(0).plus_millis(millis)
    }

    #[test]
    fn a_topic_that_nobody_ever_wants_gets_one_wait_and_a_consumer_that_returns_earns_another() {
        let mut waits = SubscriberWaits::default();
        let queue = SiteQueue::new("a/pack", "dc");
        assert!(waits.may_wait(queue, "a/debug", WAIT_MILLIS, at(0)));
        assert!(!waits.may_wait(queue, "a/debug", WAIT_MILLIS, at(1_000)));
        waits.record_received(queue, ["a/level"].into_iter(), at(1_100));
        assert!(!waits.may_wait(queue, "a/debug", WAIT_MILLIS, at(1_200)));
        waits.record_received(queue, ["a/level", "a/debug"].into_iter(), at(1_300));
        assert!(waits.may_wait(queue, "a/debug", WAIT_MILLIS, at(1_400)));
    }

    #[test]
    fn a_site_with_many_queues_takes_no_room_from_others_and_all_together_are_bounded() {
        let mut waits = SubscriberWaits::default();
        let mut begin = |site: usize, queue: usize, now| {
            waits.may_wait(SiteQueue::new(&site.to_string(), &queue.to_string()), "t", WAIT_MILLIS, now)
        };
        assert_eq!((0..100).filter(|queue| begin(0, *queue, at(0))).count(), STREAMS_PER_TOPIC_MAX);
        let others = (1..=WAITS_MAX).filter(|site| begin(*site, 0, at(0))).count();
        assert_eq!(others, WAITS_MAX - STREAMS_PER_TOPIC_MAX);
        assert!(begin(WAITS_MAX, 0, at(FORGET_MILLIS)));
    }
}
