//! Acks that wait for the store, and how soon the store must write for their sake.
//!
//! An *ack* is any response to a client's command, such as PUBACK, SUBACK or CONNACK. Invariant I1: an ack leaves
//! after the receipt that covers its batch. That of a message may also leave when the message is cancelled, if
//! that is all it waits for. A retained value or the state of QoS 2 is never cancelled by a consumer. The acks of
//! a connection leave in the order in which they were queued, see [`PendingAcks`].

use tidegate_model::memory::heap_bytes;
use tidegate_model::storage::{BatchId, CommitReceipt};
use tidegate_model::{ClientEvent, ConnId, Mono, ReplyTag, SessionKey};

use super::ack_order::PendingAcks;
use super::holds::WriteDeadline;
use super::{CommitPoint, Journal, OpIndex};

/// The memory that is charged for one ack that waits for the disk, in bytes: a slot in the list where it
/// waits, and one in each of the two output lists that it leaves through. All three grow by doubling, and
/// never shrink.
pub(crate) const PENDING_ACK_BYTES: u32 =
    2 * (size_of::<PendingEvent>() + 2 * size_of::<(ConnId, ClientEvent)>()) as u32;

/// An ack or a delivery that is kept from its client until a disk write is complete.
#[derive(Debug)]
pub(crate) struct PendingEvent {
    pub session: SessionKey,
    /// The connection that the event is meant for. The session may have another one by now.
    pub conn: ConnId,
    pub event: ClientEvent,
    pub(super) condition: ReleaseCondition,
    /// The memory that is charged for this ack.
    pub(super) bytes: u32,
}

/// When an ack that waits for the disk may be sent to its client. Any one of the three fields is enough.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReleaseCondition {
    /// The ack may leave once this batch is durable.
    batch: BatchId,
    /// The ack may be sent once the message at this index of the batch needs no write, because all its
    /// consumers have settled it.
    pub(super) op_index: Option<OpIndex>,
    /// Set for a `relaxed` message: the ack may leave at once, as long as the disk keeps up.
    is_relaxed: bool,
}

/// What the acknowledgement of a message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckPolicy {
    /// The message is written without delay, and acknowledged when it is on disk.
    Sync,
    /// [`AckDelay`](crate::state::ack_delay::AckDelay) chooses how long to delay the write.
    Auto,
    /// The message is written at this time and then acknowledged. If all its consumers settle it earlier, it
    /// is acknowledged then, without a write.
    Held(Mono),
    /// As `Held`, but for no longer than a commit takes: a [short hold](crate::state::ack_delay).
    Short(Mono),
    /// The write and the acknowledgement are delayed until this time, even if the consumers settle the
    /// message earlier. That shows whether the publisher keeps sending without acknowledgements.
    Trial(Mono),
    /// The acknowledgement leaves at once. The message must be durable within these milliseconds of this
    /// time.
    Relaxed(u16, Mono),
}

impl Journal {
    /// The policy for a stored message of `bytes` from `session`: that of its topic, unless it is part of a flood.
    #[inline]
    pub(crate) fn policy_for(
        &mut self,
        of_topic: AckPolicy,
        session: SessionKey,
        bytes: usize,
        now: Mono,
    ) -> AckPolicy {
        match of_topic {
            AckPolicy::Relaxed(..) => {
                self.fairness.throttle(session, bytes, now).map_or(of_topic, AckPolicy::Held)
            }
            AckPolicy::Held(_) | AckPolicy::Short(_) | AckPolicy::Trial(_) => of_topic,
            AckPolicy::Sync | AckPolicy::Auto => {
                self.fairness.protect(session, now);
                of_topic
            }
        }
    }

    /// Lets the connection's oldest acknowledgement leave as soon as the disk allows.
    #[inline(never)]
    pub(crate) fn release_oldest(&mut self, conn: ConnId, now: Mono) {
        self.pending_acks.end_trial(conn);
        // Force a commit only if the oldest ack still waits for the disk. Ending a trial may have freed it already.
        if self.pending_acks.first_held(conn).is_some_and(|oldest| !self.is_met(oldest, now)) {
            self.end_hold();
        }
    }

    /// Whether the latest ack for `conn` is held for longer than a commit takes.
    #[inline]
    pub(crate) fn is_holding(&self, conn: ConnId) -> bool {
        self.pending_acks.has_long_hold(conn)
    }

    /// Queues `event` until `after` is durable, behind the acks that already wait for its connection. The
    /// batch of `after` is written at once.
    pub(crate) fn wait(&mut self, session: SessionKey, conn: ConnId, after: CommitPoint, event: ClientEvent) {
        if !self.is_durable(after) {
            self.need(after.0);
        }
        // End the connection's hold for any other event, so that a SUBACK, say, does not wait behind a held PUBACK.
        if !matches!(event, ClientEvent::Published { .. } | ClientEvent::Released { .. }) {
            self.end_hold_of(conn);
        }

        let condition = ReleaseCondition { batch: after.0, ..ReleaseCondition::default() };
        let bytes = PENDING_ACK_BYTES + lists_bytes(&event) as u32;
        // Never pause a connection for a delivery: its consumer's window or the store's queue bounds those.
        let cause = (!matches!(event, ClientEvent::Deliver(_))).then_some(conn);
        self.pending_acks.push(PendingEvent { session, conn, event, condition, bytes });

        if self.has_many_pending_acks() {
            self.on_ack_limit_exceeded(cause);
        }
    }

    /// Has everything written without delay, because the acks that wait for the disk use too much memory.
    /// The hub stops reading the connection `cause` until acks have left, so a delay would only stall it.
    #[cold]
    #[inline(never)]
    fn on_ack_limit_exceeded(&mut self, cause: Option<ConnId>) {
        self.write_at_once();
        if let Some(conn) = cause {
            self.end_hold_of(conn);
            self.conn_over_ack_limit = cause;
        }
    }

    /// Memory of the acks that wait, in bytes, without the messages of deliveries.
    #[inline]
    pub(crate) fn pending_acks_memory(&self) -> u64 {
        self.pending_acks.bytes()
    }

    /// Whether the acks that wait for the disk use so much memory that clients who add more must be
    /// paused.
    #[inline]
    pub(crate) fn has_many_pending_acks(&self) -> bool {
        self.pending_acks.bytes() > self.pending_acks_bytes_high
    }

    /// Returns and forgets the last connection that added an ack while the waiting acks used too much
    /// memory. The hub stops reading it.
    #[inline]
    pub(crate) fn take_conn_over_ack_limit(&mut self) -> Option<ConnId> {
        self.conn_over_ack_limit?;
        self.conn_over_ack_limit.take()
    }

    /// Lets the connection's held acknowledgements leave as soon as the disk allows.
    pub(crate) fn end_hold_of(&mut self, conn: ConnId) {
        if self.pending_acks.end_trial(conn) {
            self.make_urgent();
        }
    }

    /// Queues `event`, the acknowledgement of a message that is not written yet, until `policy` lets it
    /// leave. `op_index` is the message's index in the batch, given if the acknowledgement waits for nothing
    /// else. `is_first` says that no other ack waits for the session.
    #[inline]
    pub(crate) fn wait_for_message(
        &mut self,
        session: SessionKey,
        conn: ConnId,
        is_first: bool,
        op_index: Option<OpIndex>,
        policy: AckPolicy,
        event: ClientEvent,
    ) {
        let is_relaxed = matches!(policy, AckPolicy::Relaxed(..));
        let condition = ReleaseCondition { batch: self.open, op_index, is_relaxed };
        let waiter = PendingEvent { session, conn, event, condition, bytes: PENDING_ACK_BYTES };

        match policy {
            AckPolicy::Sync | AckPolicy::Auto | AckPolicy::Relaxed(..) => {
                self.urgent |= !is_relaxed;
                self.pending_acks.push(waiter);
            }
            AckPolicy::Held(write_by) | AckPolicy::Short(write_by) | AckPolicy::Trial(write_by) => {
                self.holds.add(WriteDeadline { write_by, op_index, durable_by: None });
                self.pending_acks.push_held(waiter, is_first, policy);
                // Release the ack if the message is cancelled already, as after delivery to a consumer that needs
                // no ack.
                if let Some(op_index) = op_index.filter(|op_index| self.batch.is_cancelled(*op_index)) {
                    self.pending_acks.on_cancel(op_index);
                }
            }
        }

        if self.has_many_pending_acks() {
            self.on_ack_limit_exceeded(Some(conn));
        }
    }

    /// Records a commit of the store: the batches that `receipt` covers are durable.
    pub(crate) fn receipt(&mut self, receipt: CommitReceipt) {
        self.durable = self.durable.max(receipt.through());
        debug_assert!(self.durable < self.open, "I1: only a submitted batch becomes durable");
        self.spilled.release(self.durable);
        self.relaxed.release(self.durable);
        self.pending_acks.wake_all();
    }

    /// Whether [`next_ack`](Self::next_ack) may have an ack even without a disk write: consumers
    /// have settled an unwritten message since the last call, or a trial has ended.
    #[inline]
    pub(crate) fn take_acks_due(&mut self, now: Mono) -> bool {
        self.pending_acks.take_changed(now)
    }

    /// Removes and returns the next ack that no longer has to wait for the disk, in the order of its
    /// connection.
    #[inline]
    pub(crate) fn next_ack(&mut self, now: Mono) -> Option<PendingEvent> {
        if self.pending_acks.first_common().is_some_and(|condition| self.is_met(condition, now)) {
            debug_assert!(
                self.pending_acks.first_common().is_some_and(|first| {
                    first.batch <= self.durable
                        || first.is_relaxed
                        || (first.batch == self.open && first.op_index.is_some())
                }),
                "I1: an ack leaves only after its commit, a cancellation or under a relaxed rule"
            );
            return self.pending_acks.pop_common();
        }

        while let Some(condition) = self.pending_acks.first_ready(now) {
            if self.is_met(condition, now) {
                debug_assert!(
                    condition.batch <= self.durable
                        || condition.is_relaxed
                        || (condition.batch == self.open && condition.op_index.is_some()),
                    "I1: a held ack leaves only after its commit, a cancellation or under a relaxed rule"
                );
                return self.pending_acks.pop_ready();
            }
            self.pending_acks.skip_ready();
        }
        None
    }

    #[inline]
    fn is_met(
        &mut self,
        ReleaseCondition { batch, op_index, is_relaxed }: ReleaseCondition,
        now: Mono,
    ) -> bool {
        batch <= self.durable
            || (batch == self.open && op_index.is_some_and(|op_index| self.batch.is_cancelled(op_index)))
            || (is_relaxed && self.may_ack_early(batch, now))
    }

    /// Stops acknowledgements from waiting for the disk if their messages were settled before being written.
    /// They then wait only for earlier acks. Call it before the open batch is submitted or discarded.
    pub(super) fn free_cancelled_acks(&mut self) {
        for condition in self.pending_acks.conditions_mut().filter(|condition| condition.batch == self.open) {
            if condition.op_index.is_some_and(|op_index| self.batch.is_cancelled(op_index)) {
                *condition = ReleaseCondition::default();
            }
        }
    }

    /// The commit point at which all waiting acks of the session may leave, including those for an earlier
    /// connection.
    pub(crate) fn all_of(&self, session: SessionKey) -> CommitPoint {
        let of_session = self.pending_acks.iter().filter(|waiter| waiter.session == session);
        CommitPoint(of_session.map(|waiter| waiter.condition.batch).max().unwrap_or_default())
    }

    /// The number of waiting acks.
    pub(crate) fn waiting(&self) -> usize {
        self.pending_acks.len()
    }

    /// Drops all waiting acks: after a store error no acknowledgement may leave.
    pub(crate) fn forget_waiters(&mut self) {
        self.pending_acks = PendingAcks::default();
    }

    /// Whether somebody waits for the batch that is being collected, so that it is not held.
    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Has the batch that is being collected written without delay.
    pub(crate) fn make_urgent(&mut self) {
        self.urgent = true;
    }

    /// Has `batch` written without delay, because somebody now waits for it. It may already be with the store
    /// as not urgent.
    pub(super) fn need(&mut self, batch: BatchId) {
        debug_assert!(batch <= self.open, "nobody waits for a batch that has not begun");
        if batch == self.open { self.urgent = true } else { self.needed = self.needed.max(batch) }
    }

    /// Whether the store must be told to write now, because somebody waits for a batch that was submitted as
    /// not urgent. Returns `true` only once for each such batch.
    pub(crate) fn take_hurry(&mut self) -> bool {
        let hurry = self.needed > self.urgent_through.max(self.durable);
        if hurry {
            self.urgent_through = self.submitted();
        }
        hurry
    }

    /// Has all operations so far written at once. Returns the commit point at which they are durable.
    pub(crate) fn write_at_once(&mut self) -> CommitPoint {
        let all = self.all();
        self.need(all.0);
        all
    }

    /// Whether all operations up to `asked`, a result of [`write_at_once`](Self::write_at_once), are durable
    /// or cancelled.
    pub(crate) fn is_written(&mut self, asked: CommitPoint) -> bool {
        if asked.0 == self.open {
            // Request the write again: the open batch may have been discarded and refilled under the same ID.
            return self.write_at_once().0 < asked.0 && self.submitted() <= self.durable;
        }
        self.is_durable(asked)
    }

    /// Whether the batch that is being collected has nothing left to write, though it had operations or
    /// somebody waits for it. Such a batch is never submitted, so [`discard_batch`](Self::discard_batch) must
    /// be called.
    #[inline]
    pub(crate) fn is_batch_cancelled(&self) -> bool {
        !self.batch.has_work() && (self.batch.has_cancelled() || self.urgent)
    }

    /// Discards the batch that is being collected, which has nothing left to write. Acks that waited for
    /// it wait for the previous batch instead.
    pub(crate) fn discard_batch(&mut self) {
        assert!(!self.batch.has_work(), "I1: what was to be written is written");
        debug_assert!(self.atomic.is_none(), "no batch is discarded within an atomic step");
        self.free_cancelled_acks();

        let submitted = self.submitted();
        let mut is_needed = self.urgent;
        for condition in self.pending_acks.conditions_mut().filter(|condition| condition.batch > submitted) {
            condition.batch = submitted;
            condition.op_index = None;
            is_needed = true;
        }
        if is_needed {
            self.need(submitted);
            self.pending_acks.wake_all();
        }

        self.reset();
    }

    /// Moves `point` from the open batch to the previous one. To be called before
    /// [`discard_batch`](Self::discard_batch) for each commit point that is kept outside the journal.
    pub(crate) fn bring_forward(&self, point: &mut CommitPoint) {
        point.0 = point.0.min(self.submitted());
    }
}

/// Memory of the lists in an ack, whose length a client decides, in bytes.
fn lists_bytes(event: &ClientEvent) -> usize {
    match event {
        ClientEvent::Subscribed { outcomes, .. } => heap_bytes(size_of_val(&**outcomes)),
        ClientEvent::Unsubscribed { existed, .. } => heap_bytes(size_of_val(&**existed)),
        ClientEvent::PackReceipt(receipt) => receipt.memory(),
        ClientEvent::Connected(connected) => {
            let texts = [&connected.assigned_client_id, &connected.response_information];
            heap_bytes(size_of_val(&**connected))
                + heap_bytes(connected.unreleased.capacity() * size_of::<ReplyTag>())
                + texts.into_iter().flatten().map(|text| heap_bytes(text.len())).sum::<usize>()
        }
        _ => 0,
    }
}
