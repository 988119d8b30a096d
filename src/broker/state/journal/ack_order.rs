//! The order of the acks that wait.
//!
//! Acks that wait for a commit are in one *common* list: batches become durable in order, so it is served from
//! its front. A held acknowledgement may leave at any time, so its connection gets a list of its own and blocks
//! nobody else. Later acks of that connection wait behind it. Earlier ones may still be in the common list, and
//! leave first.
//!
//! Invariant: a connection whose first ack may leave is in `ready`. Bound: that of the acks.

use std::collections::{BTreeMap, VecDeque};

use hashbrown::HashMap;
use tidegate_model::{ConnId, Mono};

use super::acks::ReleaseCondition;
use super::{AckPolicy, OpIndex, PendingEvent};

/// An ack that waits in its connection's own list, because it or an earlier one is a deliberately delayed
/// acknowledgement.
#[derive(Debug)]
struct HeldAck {
    waiter: PendingEvent,
    /// How many acks must have left the list that all connections share before this one may leave. That
    /// keeps its connection's acks in order.
    behind: u64,
    /// Until when the ack is delayed to test whether its publisher keeps sending. Zero without such a
    /// test.
    not_before: Mono,
    /// Whether the ack is held for no longer than a commit takes.
    is_short: bool,
}

/// The acks to clients, such as PUBACKs, and the deliveries that wait for a disk write or a deliberate
/// delay. Those of one connection leave in order, but may overtake those of another.
#[derive(Debug, Default)]
pub(super) struct PendingAcks {
    common: VecDeque<PendingEvent>,
    /// Memory of all acks that wait for the disk.
    bytes: u64,
    /// The number of acks that have ever joined `common`, the list that all connections share.
    joined: u64,
    /// A separate list of acks for each connection with a deliberately delayed acknowledgement, so that it
    /// blocks no other connection. No list is empty.
    held: BTreeMap<ConnId, VecDeque<HeldAck>>,
    /// For each message whose write is being delayed, the connection that waits for its acknowledgement.
    publishers: HashMap<OpIndex, ConnId>,
    /// Connections whose first ack may be able to leave.
    ready: VecDeque<ConnId>,
    /// When each trial ends, with its connection, the earliest first.
    trials: VecDeque<(Mono, ConnId)>,
    /// Set if an ack may have become free to leave without a disk write since the last
    /// [`take_changed`](Self::take_changed).
    has_changed: bool,
}

impl PendingAcks {
    /// Puts an ack behind all others of its connection.
    #[inline]
    pub(super) fn push(&mut self, waiter: PendingEvent) {
        if self.has_held(waiter.conn) {
            return self.push_held(waiter, true, AckPolicy::Sync);
        }
        self.joined += 1;
        self.bytes += u64::from(waiter.bytes);
        self.common.push_back(waiter);
    }

    /// Whether the connection has a list of its own.
    #[inline]
    pub(super) fn has_held(&self, conn: ConnId) -> bool {
        !self.held.is_empty() && self.held.contains_key(&conn)
    }

    /// Whether the connection has a list of its own, whose last ack is not in a short hold.
    #[inline]
    pub(super) fn has_long_hold(&self, conn: ConnId) -> bool {
        !self.held.is_empty()
            && self.held.get(&conn).and_then(VecDeque::back).is_some_and(|held| !held.is_short)
    }

    /// What the first ack in the connection's own list waits for.
    pub(super) fn first_held(&self, conn: ConnId) -> Option<ReleaseCondition> {
        self.held.get(&conn)?.front().map(|held| held.waiter.condition)
    }

    /// Queues an ack in its connection's own list, where its delay blocks no other connection. `is_first`
    /// says that the shared list has nothing for the connection. If `policy` is a trial, the ack does not
    /// leave before its end.
    #[inline(never)]
    pub(super) fn push_held(&mut self, waiter: PendingEvent, is_first: bool, policy: AckPolicy) {
        let conn = waiter.conn;
        self.bytes += u64::from(waiter.bytes);
        if let Some(op_index) = waiter.condition.op_index {
            self.publishers.insert(op_index, conn);
        }

        let mut not_before = Mono(0);
        if let AckPolicy::Trial(end) = policy {
            not_before = end;
            self.trials.push_back((end, conn));
        }

        let list = self.held.entry(conn).or_insert_with(|| VecDeque::with_capacity(1));
        // Make the first ack of a new list wait for the common list, which may have earlier ones of its connection.
        let behind = if is_first || !list.is_empty() { 0 } else { self.joined };
        let is_short = matches!(policy, AckPolicy::Short(_));
        list.push_back(HeldAck { waiter, behind, not_before, is_short });
    }

    /// Has the acknowledgement of the message at `op_index` checked again, because its consumers have settled it
    /// and it needs no write.
    pub(super) fn on_cancel(&mut self, op_index: OpIndex) {
        if let Some(conn) = self.publishers.remove(&op_index) {
            self.ready.push_back(conn);
        }
        self.has_changed = true;
    }

    /// Ends the connection's trial, if one is running. Returns whether the
    /// connection has acks in a list of its own, which a delayed acknowledgement causes.
    pub(super) fn end_trial(&mut self, conn: ConnId) -> bool {
        let Some(list) = self.held.get_mut(&conn) else { return false };
        if self.trials.iter().any(|(_, other)| *other == conn) {
            self.trials.retain(|(_, other)| *other != conn);
            for held in list.iter_mut() {
                held.not_before = Mono(0);
            }
            self.ready.push_back(conn);
            self.has_changed = true;
        }
        true
    }

    /// Has the first ack in each connection's own list checked again for whether it may leave.
    pub(super) fn wake_all(&mut self) {
        self.ready.clear();
        self.ready.extend(self.held.keys());
    }

    /// Whether an ack may be able to leave even without a commit. Clears `has_changed`.
    #[inline]
    pub(super) fn take_changed(&mut self, now: Mono) -> bool {
        std::mem::take(&mut self.has_changed) || self.next_trial_end().is_some_and(|end| end <= now)
    }

    #[inline]
    pub(super) fn next_trial_end(&self) -> Option<Mono> {
        self.trials.front().map(|(end, _)| *end)
    }

    /// Forgets who waits for which message of the open batch, when that is submitted or discarded.
    #[inline]
    pub(super) fn forget_op_indexes(&mut self) {
        self.publishers.clear();
    }

    #[inline]
    pub(super) fn first_common(&self) -> Option<ReleaseCondition> {
        self.common.front().map(|waiter| waiter.condition)
    }

    #[inline]
    pub(super) fn pop_common(&mut self) -> Option<PendingEvent> {
        self.common.pop_front().inspect(|waiter| self.bytes -= u64::from(waiter.bytes))
    }

    /// Finds the next ack in the connections' own lists that waits neither for an earlier ack nor for a
    /// trial, and returns its condition. The caller then calls [`pop_ready`](Self::pop_ready) if that
    /// is met, or else [`skip_ready`](Self::skip_ready).
    #[inline]
    pub(super) fn first_ready(&mut self, now: Mono) -> Option<ReleaseCondition> {
        while let Some(&(end, conn)) = self.trials.front()
            && end <= now
        {
            self.trials.pop_front();
            self.ready.push_back(conn);
        }
        let left = self.joined - self.common.len() as u64;
        loop {
            let first = self.held.get(self.ready.front()?).and_then(VecDeque::front);
            match first.filter(|held| held.behind <= left && held.not_before <= now) {
                Some(held) => return Some(held.waiter.condition),
                None => self.skip_ready(),
            }
        }
    }

    pub(super) fn skip_ready(&mut self) {
        self.ready.pop_front();
    }

    pub(super) fn pop_ready(&mut self) -> Option<PendingEvent> {
        let conn = self.ready.front()?;
        let list = self.held.get_mut(conn)?;
        let held = list.pop_front()?;
        if list.is_empty() {
            self.held.remove(conn);
        }
        self.bytes -= u64::from(held.waiter.bytes);
        Some(held.waiter)
    }

    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.common.len() + self.held.values().map(VecDeque::len).sum::<usize>()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PendingEvent> {
        self.common.iter().chain(self.held.values().flatten().map(|held| &held.waiter))
    }

    pub(super) fn conditions_mut(&mut self) -> impl Iterator<Item = &mut ReleaseCondition> {
        let held = self.held.values_mut().flatten().map(|held| &mut held.waiter);
        self.common.iter_mut().chain(held).map(|waiter| &mut waiter.condition)
    }
}
