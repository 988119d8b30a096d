//! Finds the queues that keep rejecting messages while nobody takes one from them.
//!
//! A *blockage* is a run of rejections by one queue, between which no consumer or operator has taken a
//! message. A publisher that waits for room counts as rejected for as long as it may wait. A queue is
//! *blocked* if its blockage has lasted, and it still has no room. So neither one burst is reported, nor a
//! full queue whose consumer works: that is back pressure.
//!
//! Nothing here runs for an accepted message. Bound: one entry for each queue, which is removed with it.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_model::status::Forwarding;
use tidegate_model::{Mono, QueueKey};

use crate::core::publish::plan::verdict_on_full_disk;
use crate::core::publish::rejection::{FullQueue, NoRoomCause, PublishRejection};
use crate::core::space::DisplacementTiming;
use crate::core::{CoreView, Dispatcher};
use crate::state::demand::{DiskClaim, ShortageCause};
use crate::state::queue::Queue;
use crate::state::queue::overflow::OverflowOutcome;

/// How long a blockage may last if the queue's subscriber is offline, or it waits for an unmetered link.
const OFFLINE_GRACE: Duration = Duration::from_secs(10);
/// The same for any other queue, whose consumer may be at a long job, or start only now and then.
const BUSY_GRACE: Duration = Duration::from_secs(600);

/// For so long after its last rejection, a queue is said to reject publishers.
const REJECTING_TIME: Duration = Duration::from_secs(600);

/// The latest blockage of each queue that has had one.
#[derive(Debug, Default)]
pub(crate) struct QueueBlockages {
    by_queue: BTreeMap<QueueKey, Blockage>,
}

#[derive(Clone, Copy, Debug)]
struct Blockage {
    /// What the last rejected message has asked for.
    claim: DiskClaim,
    /// The queue's [`taken`] messages. Another count ends the blockage.
    taken: u64,
    since: Mono,
    /// The last rejection, or the end of a publisher's wait, which may lie ahead.
    until: Mono,
}

impl QueueBlockages {
    /// Records that the queue has rejected a message, whose publisher now waits for up to `wait`.
    fn record(&mut self, key: QueueKey, queue: &Queue, claim: DiskClaim, wait: Duration, now: Mono) {
        let mut blockage = Blockage { claim, taken: taken(queue), since: now, until: now + wait };
        if let Some(earlier) = self.by_queue.get(&key)
            && earlier.taken == blockage.taken
        {
            blockage.since = earlier.since;
            blockage.until = blockage.until.max(earlier.until);
        }
        self.by_queue.insert(key, blockage);
    }

    /// Forgets a queue that is removed, since the next one may get its key.
    pub(crate) fn forget(&mut self, key: QueueKey) {
        self.by_queue.remove(&key);
    }

    /// The queues whose blockage has outlasted its grace, each with the claim that it has rejected last.
    fn beyond_grace(&self, view: CoreView<'_>, now: Mono) -> impl Iterator<Item = (QueueKey, DiskClaim)> {
        self.by_queue.iter().filter_map(move |(key, blockage)| {
            let (queue, owners) = (&view.queues[*key], view.owners());
            let is_offline = owners.is_subscriber(queue) && !owners.is_connected(queue);
            let is_held =
                view.forwarding(queue) == Some(Forwarding::AwaitsUnmetered) && !owners.has_client(queue);
            let grace = if is_offline || is_held { OFFLINE_GRACE } else { BUSY_GRACE };
            let has_lasted = blockage.until.min(now).since(blockage.since) >= grace;
            (has_lasted && blockage.taken == taken(queue)).then_some((*key, blockage.claim))
        })
    }

    #[cfg(any(test, feature = "simulation"))]
    fn check(&self, queues: &crate::state::queue::table::Queues) {
        for (key, blockage) in &self.by_queue {
            let queue = queues.get(*key).expect("a blockage is removed with its queue");
            assert!(blockage.taken <= taken(queue), "a blockage is not that of an earlier queue");
            assert!(blockage.since <= blockage.until, "a blockage begins before it ends");
        }
    }
}

/// The messages that consumers and operators have taken from the queue. Expired ones do not count, because
/// they also leave a queue that everybody has forgotten.
fn taken(queue: &Queue) -> u64 {
    let counters = queue.counters();
    counters.delivered + counters.rejected + counters.moved + counters.purged
}

impl Dispatcher {
    /// Records the rejection for each queue that has caused it. A publisher that `waits` is not heard again until
    /// there is room, or its time is up.
    #[cold]
    pub(crate) fn record_no_room(&mut self, rejection: &PublishRejection, waits: bool, now: Mono) {
        let PublishRejection::Queues(full) = rejection else { return };
        let wait_max = Duration::from_millis(self.limits.publisher_wait_millis_max.into());
        let wait = if waits { wait_max } else { Duration::ZERO };

        for &FullQueue { key, claim, obstacle } in full {
            // Record no blockage for a message that exceeds the limit by itself: no consumer could make room for it.
            if obstacle != NoRoomCause::Oversize {
                self.blockages.record(key, &self.queues[key], claim, wait, now);
            }
        }
    }
}

impl<'a> CoreView<'a> {
    /// The queues that have rejected messages for a while, and would reject the last one again.
    pub(crate) fn blocked_queues(self, now: Mono) -> impl Iterator<Item = &'a Queue> {
        let overdue = self.blockages.beyond_grace(self, now);
        overdue
            .filter(move |(key, claim)| self.has_no_room(*key, *claim))
            .map(move |(key, _)| &self.queues[key])
    }

    /// Whether the queue has lately rejected a message for lack of disk space, and would reject it again.
    pub(crate) fn rejects_for_disk(self, key: QueueKey, now: Mono) -> bool {
        self.blockages.by_queue.get(&key).is_some_and(|blockage| {
            now < blockage.until + REJECTING_TIME
                && self.queues[key].verdict(blockage.claim.size) != OverflowOutcome::Reject
                && self.has_no_room(key, blockage.claim)
        })
    }

    fn has_no_room(self, key: QueueKey, claim: DiskClaim) -> bool {
        let queue = &self.queues[key];
        if queue.verdict(claim.size) == OverflowOutcome::Reject {
            return true;
        }
        match self.disk.shortage(key, claim, self.queues, self.owners()) {
            None => false,
            Some(shortage) if shortage.cause == ShortageCause::Stalled => true,
            // Count the queue as having room if older messages are being dropped: the next checkpoint frees their
            // space.
            Some(shortage) if shortage.displacing == DisplacementTiming::Soon => false,
            Some(shortage) => verdict_on_full_disk(queue, shortage) == OverflowOutcome::Reject,
        }
    }

    /// Compares the blockages with the table of queues.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check_blockages(self) {
        self.blockages.check(self.queues);
    }
}
