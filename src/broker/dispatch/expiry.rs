//! Expired messages of queues that nobody consumes.
//!
//! A consumer's messages are looked at when their turn comes. Where nobody consumes, a *pass* reads a queue
//! from its front, page by page, and settles what has expired, up to the first message that has not: so it
//! reads what it settles and at most one page more, and settled messages stay one run. Expired messages
//! behind one that is still good wait for that one or for their consumer. A delivery that was in flight when
//! its consumer went is not touched: the consumer may have got it.
//!
//! A bridge is attached through an outage, so its queues have passes too. So have the largest queues of a
//! disk that fills.
//!
//! Bounds: one pass per queue in [`PASS_MILLIS_MIN`]; pages as for deliveries, but only a part of those in
//! flight, and only while memory is plentiful.

use tidegate_model::api::table::QueueKey;
use tidegate_model::storage::Seq;
use tidegate_model::time::{Now, Wall};

use super::{Dispatcher, Timer};
use crate::queue::expiry::Pass;
use crate::queue::{Load, Owner, QueueRef};

/// Least time between two passes over one queue: each reads up to a page for nothing.
pub const PASS_MILLIS_MIN: u64 = 600_000;
/// The same while the disk fills, and for a bridge, whose first messages are in memory anyway.
const SHORT_PASS_MILLIS_MIN: u64 = 1_000;
/// A pass for which there is no room now is tried again.
const RETRY_MILLIS: u64 = 10_000;
/// Pages that passes may have in flight.
const PASS_LOADS_MAX: u32 = 4;

impl Dispatcher {
    /// A message that expires at `at` has joined the queue. If it is the first one there, it decides when a
    /// pass is due. In a bridge's queue the first ones may be in flight throughout an outage, so each one
    /// counts.
    pub(super) fn note_expiry(&mut self, key: QueueKey, at: Wall, now: Now) {
        let queue = &self.queues[key];
        let millis = at.millis_since(now.wall).max(self.pass_millis_min(key));
        let decides = match queue.pass {
            Pass::None => {
                queue.messages() == 1 && !self.has_consumer(key) || self.owners().is_bridge(&self.queues[key])
            }
            Pass::Due(due) => {
                now.mono.plus_millis(millis) < due && self.owners().is_bridge(&self.queues[key])
            }
            Pass::Reading => false,
        };
        if decides {
            self.plan_pass(key, millis, now);
        }
    }

    /// Nobody consumes the queue any more, and what waits in front is not known.
    pub(crate) fn note_absence(&mut self, key: QueueKey, now: Now) {
        let queue = &self.queues[key];
        if queue.messages() > 0 && queue.is_lasting() && queue.pass == Pass::None && !self.has_consumer(key) {
            self.plan_pass(key, self.pass_millis_min(key), now);
        }
    }

    /// The disk has begun to fill: passes that are planned come at once.
    pub(super) fn hasten_passes(&mut self, now: Now) {
        let planned = self.queues.iter().filter(|(_, queue)| matches!(queue.pass, Pass::Due(_)));
        for key in planned.map(|(key, _)| key).collect::<Vec<_>>() {
            self.plan_pass(key, 0, now);
        }
    }

    /// Begins a pass now, unless one is in flight.
    pub(super) fn begin_pass_now(&mut self, key: QueueKey, now: Now) {
        if self.queues.get(key).is_some_and(|queue| queue.pass != Pass::Reading) {
            self.cancel_pass(key);
            self.begin_pass(self.queue_ref(key), now);
        }
    }

    /// Deliveries will meet what has expired in the queue soon enough.
    fn has_consumer(&self, key: QueueKey) -> bool {
        self.owners().is_connected(&self.queues[key])
            && !self.owners().is_bridge(&self.queues[key])
            && !self.disk.swept().contains(&key)
    }

    fn pass_millis_min(&self, key: QueueKey) -> u64 {
        if self.disk.is_watching() || self.owners().is_bridge(&self.queues[key]) {
            SHORT_PASS_MILLIS_MIN
        } else {
            PASS_MILLIS_MIN
        }
    }

    fn plan_pass(&mut self, key: QueueKey, millis: u64, now: Now) {
        let at = now.mono.plus_millis(millis);
        self.cancel_pass(key);
        self.timers.insert((at, Timer::Expiry(self.queue_ref(key))));
        self.queues[key].pass = Pass::Due(at);
    }

    /// What waits may have expired sooner than was known.
    pub(crate) fn replan_pass(&mut self, key: QueueKey, now: Now) {
        if matches!(self.queues[key].pass, Pass::Due(_)) {
            self.plan_pass(key, RETRY_MILLIS, now);
        }
    }

    /// The queue goes, or its pass is over.
    pub(super) fn cancel_pass(&mut self, key: QueueKey) {
        let planned = std::mem::take(&mut self.queues[key].pass);
        if let Pass::Due(at) = planned {
            self.timers.remove(&(at, Timer::Expiry(self.queue_ref(key))));
        }
    }

    /// The time for a pass has come.
    pub(crate) fn begin_pass(&mut self, queue_ref: QueueRef, now: Now) {
        let key = queue_ref.key;
        self.queues[key].pass = Pass::None;
        if !self.has_consumer(key) {
            self.queues[key].pass = Pass::Reading;
            self.continue_pass(key, now);
        }
    }

    /// Settles what has expired of what is in memory, and asks for more while everything has.
    pub(super) fn continue_pass(&mut self, key: QueueKey, now: Now) {
        if self.queues[key].pass != Pass::Reading {
            return;
        }
        if self.has_consumer(key) {
            self.queues[key].pass = Pass::None;
            return;
        }
        while self.drop_expired(key, now) {}
        let queue = &self.queues[key];
        if let Some(expires) = queue.front_expires(&self.calendar, |seq| self.is_new(key, seq)) {
            return self.end_pass(key, expires, now);
        }
        if !queue.is_spilled() {
            return self.end_pass(key, None, now);
        }
        let page = self.full_page();
        let has_room = self.loads.in_flight < PASS_LOADS_MAX && self.budget.has_room(page.memory());
        if queue.load() == Load::Idle && has_room {
            self.ask(key, page);
        } else if !matches!(queue.load(), Load::Asked { .. }) {
            self.end_pass(key, None, now);
            self.plan_pass(key, RETRY_MILLIS, now);
        }
    }

    fn drop_expired(&mut self, key: QueueKey, now: Now) -> bool {
        let queue = &mut self.queues[key];
        let dropped = match queue.owner() {
            Owner::Session(session) => {
                let resend = &self.sessions[session].resend;
                queue.discard_expired(&mut self.budget, &self.calendar, now.wall, |seq| {
                    !resend.contains_key(&seq)
                })
            }
            Owner::Group(_) => queue.discard_expired(&mut self.budget, &self.calendar, now.wall, |_| true),
        };
        let Some(entry) = dropped else { return false };
        self.stats.dropped_expired += 1;
        self.settle_expired(key, &entry, now);
        true
    }

    /// The message was not in flight before.
    fn is_new(&self, key: QueueKey, seq: Seq) -> bool {
        match self.queues[key].owner() {
            Owner::Session(session) => !self.sessions[session].resend.contains_key(&seq),
            Owner::Group(_) => true,
        }
    }

    /// The pass is over; the next one is due when the message in front expires.
    fn end_pass(&mut self, key: QueueKey, expires: Option<Wall>, now: Now) {
        self.queues[key].pass = Pass::None;
        if !self.owners().is_connected(&self.queues[key]) && !self.disk.swept().contains(&key) {
            self.queues[key].trim(0, &mut self.budget);
        }
        if let Some(at) = expires {
            self.plan_pass(key, at.millis_since(now.wall).max(self.pass_millis_min(key)), now);
        }
    }
}
