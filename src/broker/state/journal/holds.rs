//! When the open batch must be written.
//!
//! Each held message has its own deadline, counted from its arrival, and the deadline ends with the message
//! when that is cancelled. The batch is due at the first deadline that is left. So a flow that its consumers
//! acknowledge in time is never written, although some of it is always in flight.
//!
//! Other operations do not hold a batch, but they may wait in one that is held:
//!
//! - A row or a message that nobody waits for goes with the next deadline, or after `store.linger` if that is
//!   later.
//! - A settlement waits for up to [`SETTLEMENT_MILLIS_MAX`]; its loss only repeats a message. To write it
//!   sooner would write the messages in flight too, whose settlements follow, and so on without end.
//!   Deferred rows have no settlements, so a batch that only they hold is due with its first settlement.
//!   Those of `relaxed` topics have a deadline instead, since their rule asks for one commit in its time.
//! - The commit of `relaxed` messages takes along some that are in flight. Their settlements would cost a
//!   second commit, so a batch of settlements alone waits for as long as such a message does.
//!
//! Bound: one deadline for each operation of the batch.

use std::collections::VecDeque;

use tidegate_model::Mono;

use super::batch::{OpIndex, OpenBatch};

/// The longest that the write of a settlement, which removes a delivered message from the store, is delayed.
const SETTLEMENT_MILLIS_MAX: u64 = 60_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct WriteDeadline {
    /// When the batch must go to the store at the latest.
    pub(super) write_by: Mono,
    /// The message that the deadline is for. The deadline lapses if consumers settle it before it is written.
    /// `None`: it never lapses.
    pub(super) op_index: Option<OpIndex>,
    /// For a message that was acknowledged early: the time by which it is promised to be durable.
    pub(super) durable_by: Option<Mono>,
}

impl WriteDeadline {
    fn has_ended(&self, batch: &OpenBatch) -> bool {
        self.op_index.is_some_and(|op_index| batch.is_cancelled(op_index))
    }
}

/// The deadlines that decide how long the write of the batch that is being collected may be delayed.
#[derive(Debug, Default)]
pub(super) struct BatchHolds {
    /// The times by which messages must be written, the earliest first. That of a message which needs no
    /// write any more is removed when it reaches the front.
    deadlines: VecDeque<WriteDeadline>,
    /// When the batch must be written for the rows that nobody waits for, and that are delayed so that only
    /// their latest value is written.
    deferred_until: Option<Mono>,
    /// The deadline that the batch has for such rows of `relaxed` topics.
    relaxed_rows_by: Option<Mono>,
    /// The number of messages and rows in the batch that have no time of their own by which they must be
    /// written.
    unheld: usize,
    has_settlements: bool,
    /// Until when a batch of settlements alone is held. This outlasts the batch.
    settlements_until: Option<Mono>,
    /// When the batch must be written for the sake of its settlements, and of the operations without a
    /// deadline of their own.
    limit: Option<Mono>,
    linger_millis: u32,
}

impl BatchHolds {
    pub(super) fn new(linger_millis: u32) -> Self {
        Self { linger_millis, ..Self::default() }
    }

    #[inline]
    pub(super) fn count_unheld(&mut self) {
        self.unheld += 1;
    }

    #[inline]
    pub(super) fn count_settlement(&mut self) {
        self.has_settlements = true;
    }

    /// Sets the time by which an operation that has just joined the batch must be written.
    #[inline]
    pub(super) fn add(&mut self, deadline: WriteDeadline) {
        self.unheld = self.unheld.saturating_sub(1);
        self.insert(deadline);
    }

    #[inline]
    fn insert(&mut self, deadline: WriteDeadline) {
        if self.deadlines.back().is_none_or(|last| last.write_by <= deadline.write_by) {
            return self.deadlines.push_back(deadline);
        }
        let at = self.deadlines.partition_point(|other| other.write_by <= deadline.write_by);
        self.deadlines.insert(at, deadline);
    }

    /// Lets the batch's write wait until `until`, so that rows which change often are written once. Only the
    /// first call for a batch counts.
    pub(super) fn defer(&mut self, until: Mono) {
        self.deferred_until.get_or_insert(until);
    }

    /// As [`defer`](Self::defer), but with a deadline, so that settlements wait for it too.
    pub(super) fn defer_relaxed(&mut self, write_by: Mono) {
        if self.relaxed_rows_by.is_none_or(|known| write_by < known) {
            self.relaxed_rows_by = Some(write_by);
            self.insert(WriteDeadline { write_by, op_index: None, durable_by: None });
        }
    }

    /// Lets later batches wait until `until` if they have nothing but settlements.
    pub(super) fn hold_settlements(&mut self, until: Mono) {
        self.settlements_until = Some(until);
    }

    pub(super) fn is_deferring(&self) -> bool {
        self.deferred_until.is_some() || self.relaxed_rows_by.is_some()
    }

    /// Ends the delay of the batch's write.
    pub(super) fn end(&mut self) {
        self.limit = Some(Mono(0));
    }

    /// Whether any message of the batch has a deadline. Exact after [`refresh`](Self::refresh).
    pub(super) fn has_deadlines(&self) -> bool {
        !self.deadlines.is_empty()
    }

    fn first(&self) -> Option<Mono> {
        self.deadlines.front().map(|deadline| deadline.write_by)
    }

    /// When the batch must be written. `None`: nothing asks for a delay.
    #[inline]
    pub(super) fn until(&self) -> Option<Mono> {
        let until = if self.has_deadlines() || !self.has_settlements {
            Mono::earliest([self.first(), self.deferred_until])?
        } else if self.unheld == 0 && !self.is_deferring() {
            self.settlements_until?
        } else {
            return None;
        };
        Some(self.limit.map_or(until, |limit| limit.min(until)))
    }

    /// Updates when the batch must be written. Drops the earliest deadlines if their messages need no write
    /// any more, and sets a time limit for the operations without a deadline.
    #[inline]
    pub(super) fn refresh(&mut self, batch: &OpenBatch, now: Mono) {
        while self.deadlines.front().is_some_and(|first| first.has_ended(batch)) {
            self.deadlines.pop_front();
        }
        self.settlements_until.take_if(|until| *until <= now);
        if self.until().is_some() {
            let lingered = now.plus_millis(self.linger_millis.into());
            let unheld =
                (self.unheld > 0).then(|| self.first().map_or(lingered, |first| first.max(lingered)));
            let settlements = self.has_settlements.then(|| now.plus_millis(SETTLEMENT_MILLIS_MAX));
            self.limit = Mono::earliest([self.limit, unheld, settlements]);
        }
    }

    /// The first time by which a message of the batch is promised to be durable.
    pub(super) fn durable_by(&self, batch: &OpenBatch) -> Option<Mono> {
        let left = self.deadlines.iter().filter(|deadline| !deadline.has_ended(batch));
        left.filter_map(|deadline| deadline.durable_by).min()
    }

    /// Whether a message that was promised to be durable by now is still in the open batch.
    #[inline]
    pub(super) fn is_overdue(&self, batch: &OpenBatch, now: Mono) -> bool {
        let due = self.deadlines.iter().take_while(|deadline| deadline.write_by < now);
        due.filter(|deadline| !deadline.has_ended(batch)).any(|one| one.durable_by.is_some_and(|by| by < now))
    }

    pub(super) fn clear(&mut self) {
        self.deadlines.clear();
        self.deferred_until = None;
        self.relaxed_rows_by = None;
        self.limit = None;
        self.unheld = 0;
        self.has_settlements = false;
    }
}
