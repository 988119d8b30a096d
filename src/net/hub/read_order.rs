//! Admission to reading, when many publishers send at once.
//!
//! A read brings up to 16 KiB, or 64 KiB of large packets while there is room. Its bytes stay in memory if
//! they end within a packet or a consumer has to catch up. When small packets exceed their share of memory,
//! new publishers and recently held ones are queued unread. Logins and other publishers are read as usual up
//! to three times that share. A client that owes acknowledgements is never queued.
//!
//! Invariants: a connection that is [`Entry::Queued`] is in the list once; `ReadOrder::let_in` counts those
//! that are [`Entry::LetIn`]. Bounds: the list by the number of connections, and each wait by
//! [`QUEUED_MILLIS_MAX`].

use std::collections::VecDeque;

use tidegate_model::api::ConnId;
use tidegate_model::limits::SMALL_PACKETS_PART;
use tidegate_model::time::{Mono, Now};

use super::Hub;

/// The longest wait in the queue, in milliseconds; a client may be waiting for its PINGRESP.
const QUEUED_MILLIS_MAX: u64 = 2_000;
/// Connections that are admitted at a time.
const LET_IN_MAX: usize = 64;
/// What a read brings at most: larger ones fill outboxes faster than peers drain them, smaller ones cost
/// system calls.
const READ_BYTES_MAX: u64 = 16 << 10;
/// The same for packets that are so large that few would share an acknowledgement's packet and a write.
pub const COARSE_READ_BYTES_MAX: usize = 64 << 10;

/// A connection's admission to reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Entry {
    /// It has sent nothing since its login.
    #[default]
    New,
    /// It waits in the queue.
    Queued,
    /// Its next read is admitted.
    LetIn,
    /// It has sent something.
    Known,
}

/// Connections that are read when there is room.
#[derive(Debug, Default)]
pub(super) struct ReadOrder {
    list: VecDeque<(ConnId, Mono)>,
    /// Connections whose read is still to come.
    let_in: u64,
}

impl ReadOrder {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// When the first one has queued up for too long.
    pub(super) fn next_end(&self) -> Option<Mono> {
        self.list.front().map(|(_, since)| since.plus_millis(QUEUED_MILLIS_MAX))
    }
}

impl Hub {
    /// Whether buffered small packets take more than `quarters` of their share of memory.
    pub(super) fn exceeds_share(&self, quarters: u64) -> bool {
        let to_come = self.waiting.read_order.let_in * READ_BYTES_MAX;
        let kept = self.read_bytes.saturating_sub(self.reservations.bytes());
        let small = kept + self.waiting.held_back.bytes() + to_come;
        small > self.limits.read_buffers_bytes_max / SMALL_PACKETS_PART / 4 * quarters
    }

    /// How much one read of the connection may bring.
    #[inline]
    #[must_use]
    pub fn read_bytes_max(&self, id: ConnId) -> usize {
        let is_coarse = self.key(id).is_some_and(|key| self.slots[key].packet_sizes.is_coarse);
        if is_coarse && !self.exceeds_share(1) { COARSE_READ_BYTES_MAX } else { READ_BYTES_MAX as usize }
    }

    /// Whether the connection must wait in the queue. [`take_unblocked`](Self::take_unblocked) names it when
    /// its turn comes.
    #[inline]
    pub fn queues_up(&mut self, id: ConnId, now: impl FnOnce() -> Now) -> bool {
        self.is_queue_needed() && self.must_queue_up(id, now())
    }

    /// Whether small packets take too much memory, or others are queued already.
    pub(super) fn is_queue_needed(&self) -> bool {
        !self.waiting.read_order.is_empty() || self.exceeds_share(4)
    }

    fn must_queue_up(&mut self, id: ConnId, now: Now) -> bool {
        let Some(key) = self.key(id) else { return false };
        let (owes, is_full) = (self.broker.owes_acknowledgements(id), self.exceeds_share(12));
        let slot = &mut self.slots[key];
        // A partial packet may be completed, unless whole ones are held back.
        let has_begun = !slot.partial.is_empty() && self.waiting.held_back.is_empty();
        let is_busy = is_full || self.waiting.held_back.is_busy(id, now.mono);
        let is_known = slot.entry == Entry::Known && !is_busy;
        if !slot.attached || slot.ending || owes || has_begun || is_known || slot.entry == Entry::LetIn {
            return false;
        }
        slot.entry = Entry::Queued;
        self.waiting.read_order.list.push_back((id, now.mono));
        true
    }

    /// Notes that the connection was read or has ended.
    #[inline]
    pub fn was_read(&mut self, id: ConnId) {
        if self.waiting.read_order.let_in > 0
            && let Some(key) = self.key(id)
            && self.slots[key].entry == Entry::LetIn
        {
            self.slots[key].entry = Entry::Known;
            self.waiting.read_order.let_in -= 1;
        }
    }

    /// Admits connections while there is room, and one in each turn that has waited too long.
    pub(super) fn let_in(&mut self, now: Now) {
        for _ in 0..LET_IN_MAX {
            let Some(at) = self.next_to_let_in() else { break };
            self.admit(at);
        }
        if self.waiting.read_order.next_end().is_some_and(|end| end <= now.mono) {
            self.admit(0);
        }
    }

    fn admit(&mut self, at: usize) {
        if let Some((id, _)) = self.waiting.read_order.list.remove(at)
            && let Some(key) = self.key(id)
        {
            self.slots[key].entry = Entry::LetIn;
            self.waiting.read_order.let_in += 1;
            self.unblocked.push(id);
        }
    }

    fn next_to_let_in(&self) -> Option<usize> {
        if !self.exceeds_share(2) {
            return (!self.waiting.read_order.is_empty()).then_some(0);
        }
        let has_begun = |id: ConnId| self.key(id).is_none_or(|key| !self.slots[key].partial.is_empty());
        let mut list = self.waiting.read_order.list.iter();
        if self.waiting.held_back.is_empty() { list.position(|(id, _)| has_begun(*id)) } else { None }
    }
}
