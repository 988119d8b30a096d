//! Answers that wait for the store, and how soon the store must write for their sake.
//!
//! Invariant I1: an answer that waits for a batch leaves after the receipt that covers this batch. Answers of
//! a session leave in the order in which they were given. Batches become durable in order, so each of the
//! [`lines`](super::lines) is released from its front.

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{ClientEvent, ConnId};
use tidegate_model::storage::{BatchId, Committed, Op};
use tidegate_model::time::{Mono, Now};

use super::lines::{Line, Lines};
use super::{Journal, Moment};

/// An event that leaves when something is durable.
#[derive(Debug)]
pub struct Waiter {
    /// Whose it is.
    pub session: SessionKey,
    /// The connection that it was meant for.
    pub conn: ConnId,
    /// The event.
    pub event: ClientEvent,
    pub(super) batch: BatchId,
    /// The place in the batch of the only operation that it waits for: a message that may leave the batch
    /// again.
    pub(super) place: Option<usize>,
    /// It waits for others of its connection alone, as long as the store keeps up.
    pub(super) is_early: bool,
    /// It leaves after so many answers of the plain line.
    pub(super) behind: u64,
}

/// What the acknowledgement of a message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckPolicy {
    /// The message is written at once.
    No,
    /// It may be held until then.
    Until(Mono),
    /// It may leave before the message is written, which must be so many milliseconds after this moment.
    Early(u16, Mono),
}

impl Journal {
    /// The event leaves at the moment `after`, behind the events of the session that wait already. Whoever
    /// waits makes the store hurry, but the acknowledgement of a publisher may be held.
    pub fn wait(&mut self, session: SessionKey, conn: ConnId, after: Moment, event: ClientEvent) {
        if !self.is_durable(after) {
            if after.0 < self.building {
                self.need(after.0);
            } else if matches!(event, ClientEvent::Published { .. }) {
                self.make_awaited();
            } else {
                self.make_urgent();
            }
        }
        let is_of_a_message = matches!(event, ClientEvent::Published { .. } | ClientEvent::Released { .. });
        if !is_of_a_message && self.waiters.is_held(session) {
            // It comes behind a held acknowledgement, though it need not wait for anything else.
            self.make_urgent();
        }
        let waiter = Waiter { session, conn, event, batch: after.0, place: None, is_early: false, behind: 0 };
        self.waiters.push(waiter, false, false);
    }

    /// As [`wait`](Self::wait), for the acknowledgement of the message at `place` of the batch being built:
    /// it leaves when the batch is durable, or when everybody has settled the message. `is_first`: nothing
    /// else waits for the session.
    pub fn wait_for_message(
        &mut self,
        (session, conn, is_first): (SessionKey, ConnId, bool),
        place: Option<usize>,
        patience: AckPolicy,
        event: ClientEvent,
    ) {
        match patience {
            AckPolicy::No => self.make_urgent(),
            AckPolicy::Until(until) => {
                self.waited_for = true;
                self.deadline = Some(self.deadline.map_or(until, |other| other.min(until)));
            }
            AckPolicy::Early(..) => {}
        }
        let (batch, is_early) = (self.building, matches!(patience, AckPolicy::Early(..)));
        let waiter = Waiter { session, conn, event, batch, place, is_early, behind: 0 };
        self.waiters.push(waiter, matches!(patience, AckPolicy::Until(_)), is_first);
    }

    /// The store has written.
    pub fn receipt(&mut self, receipt: Committed) {
        self.durable = self.durable.max(receipt.through());
        self.unwaited.release(self.durable);
        self.early.release(self.durable);
    }

    /// The next event that may leave.
    #[inline]
    pub fn next_event(&mut self, now: Now) -> Option<Waiter> {
        if self.may_leave(Line::Plain, now) {
            return self.waiters.pop(Line::Plain);
        }
        if self.may_leave(Line::Held, now) { self.waiters.pop(Line::Held) } else { None }
    }

    /// The first one in this line may leave.
    #[inline]
    fn may_leave(&mut self, line: Line, now: Now) -> bool {
        let Some(front) = self.waiters.front(line) else { return false };
        let (batch, is_early) = (front.batch, front.is_early);
        let is_void = || front.place.is_some_and(|place| self.is_void(batch, place));
        batch <= self.durable || is_void() || is_early && self.may_leave_early(batch, now)
    }

    /// When everything that waits for the session is durable, on an earlier connection too.
    #[must_use]
    pub fn all_of(&self, session: SessionKey) -> Moment {
        let of_session = self.waiters.iter().filter(|waiter| waiter.session == session);
        Moment(of_session.map(|waiter| waiter.batch).max().unwrap_or_default())
    }

    /// Events that wait.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// The connection that waits for the batch being built, if nothing else waits for the store.
    #[must_use]
    pub fn lone_waiter(&self) -> Option<ConnId> {
        let alone = |waiter: &&Waiter| self.waiters.len() == 1 && waiter.batch == self.building;
        self.waiters.iter().next().filter(alone).map(|waiter| waiter.conn)
    }

    /// The store has failed: nothing leaves any more.
    pub fn forget_waiters(&mut self) {
        self.waiters = Lines::default();
    }

    /// Somebody waits for the batch being built, and it is not held.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Somebody waits for the batch being built.
    pub fn make_urgent(&mut self) {
        self.urgent = true;
    }

    /// A publisher waits for the batch being built: its acknowledgement may be held.
    fn make_awaited(&mut self) {
        if self.hold_millis > 0 { self.waited_for = true } else { self.urgent = true }
    }

    /// Somebody waits for an earlier batch, which may have gone without anybody waiting.
    pub(super) fn need(&mut self, batch: BatchId) {
        self.needed = self.needed.max(batch);
    }

    /// Somebody waits for a batch that the store believes to have time; said once.
    pub fn take_hurry(&mut self) -> bool {
        let hurry = self.needed > self.urgent_through.max(self.durable);
        if hurry {
            self.urgent_through = self.before();
            self.early.hurry();
        }
        hurry
    }

    /// Everything done so far is written at once; gives when that is done.
    pub fn write_at_once(&mut self) -> Moment {
        let all = self.all();
        if all.0 == self.building {
            self.make_urgent();
        } else {
            // The store may have time for it.
            self.need(all.0);
        }
        all
    }

    /// What [`write_at_once`](Self::write_at_once) was asked for is durable, as far as it is to be written at
    /// all.
    pub fn is_written(&mut self, asked: Moment) -> bool {
        if asked.0 == self.building {
            // All that was in it may have been settled since: then it is never written, and others may have
            // joined it anew.
            return self.write_at_once().0 < asked.0 && self.before() <= self.durable;
        }
        self.is_durable(asked)
    }

    /// Something was to be written, or somebody waits for it, but nothing is there: it will not be submitted.
    /// That is so when a held message was settled, or when all that waits comes of messages that passing
    /// sessions alone wanted.
    #[must_use]
    pub fn is_void_as_a_whole(&self, now: Mono) -> bool {
        self.ops.len() == self.void
            && (self.void > 0 || self.waited_for || self.urgent)
            && !self.holds_flood(now)
    }

    /// The batch being built, of which nothing is left, begins anew. Whoever waited for it waits for the
    /// batch before it.
    pub fn give_up(&mut self) {
        assert!(self.ops.len() == self.void, "I1: what was to be written is written");
        let (never, before) = (self.building, self.before());
        for waiter in self.waiters.iter_mut().filter(|waiter| waiter.batch >= never) {
            (waiter.batch, waiter.place) = (before, None);
        }
        if self.urgent || self.waited_for {
            self.need(before);
        }
        self.reset();
    }

    /// To be called for each moment that is kept elsewhere, before [`give_up`](Self::give_up): what waits for
    /// the batch being built waits for the batch before it.
    pub fn bring_forward(&self, moment: &mut Moment) {
        if moment.0 >= self.building {
            moment.0 = self.before();
        }
    }

    /// All that wanted the message at `place` of the batch have settled it: it is not going to be written.
    fn is_void(&self, batch: BatchId, place: usize) -> bool {
        batch == self.building
            && matches!(self.ops.get(place), Some(Op::Enqueue { targets, .. }) if targets.is_empty())
    }
}
