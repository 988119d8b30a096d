//! Admission to reading, when many publishers send at once.
//!
//! A read brings up to 16 KiB, or 64 KiB of large packets while there is room. Its bytes stay in memory if
//! they end within a packet or a consumer has to catch up; `kept` is that memory. When it exceeds the share
//! of small packets, new publishers and recently blocked ones are queued unread. Logins and other publishers
//! are read as usual up to three times that share. A client that owes acknowledgements is never queued.
//!
//! Invariants: a connection that is `Queued` is in the list once; `admitted` counts those that are
//! `Admitted`. Bounds: the list by the number of connections, and each wait by [`QUEUED_MILLIS_MAX`].

use std::collections::VecDeque;

use tidegate_model::limits::SMALL_PACKETS_DIVISOR;
use tidegate_model::{ConnId, Mono};

use super::connections::{ConnectionState, Connections};

/// The longest wait in the queue, in milliseconds; a client may be waiting for its PINGRESP.
const QUEUED_MILLIS_MAX: u64 = 2_000;
/// Connections that are admitted at a time.
const ADMITTED_PER_TURN_MAX: usize = 64;
/// The most bytes of a usual read. Larger reads fill outboxes faster than peers drain them, and smaller ones
/// cost system calls.
const READ_BYTES_MAX: u64 = 16 << 10;
/// The most bytes of a read from a connection with large packets. With usual reads, too few of those would
/// share a write and its acknowledgement.
pub const COARSE_READ_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The client has sent nothing since its login.
    #[default]
    New,
    Queued,
    /// The connection has left the queue, and has not been read yet.
    Admitted,
    /// The client has sent something since its login.
    Known,
}

/// A connection's admission to reading.
#[derive(Debug, Default)]
pub(super) struct ReadAdmission(State);

impl ReadAdmission {
    pub(super) fn is_queued(&self) -> bool {
        self.0 == State::Queued
    }

    /// Records that the client has sent something after its login.
    pub(super) fn record_input(&mut self) {
        if self.0 == State::New {
            self.0 = State::Known;
        }
    }
}

/// What other parts know of a connection that wants to be read.
pub(super) struct ReadCandidate {
    pub(super) owes_acknowledgements: bool,
    /// Whether the connection was blocked for a consumer recently.
    pub(super) is_busy: bool,
    /// Whether any commands are blocked for consumers now.
    pub(super) others_are_blocked: bool,
}

/// Connections that are read when there is room.
#[derive(Debug)]
pub(super) struct ReadOrder {
    queue: VecDeque<(ConnId, Mono)>,
    admitted: u64,
    /// A quarter of the share of small packets.
    quarter_bytes: u64,
}

impl ReadOrder {
    pub(super) fn new(buffers_bytes_max: u64) -> Self {
        Self {
            queue: VecDeque::new(),
            admitted: 0,
            quarter_bytes: buffers_bytes_max / SMALL_PACKETS_DIVISOR / 4,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// When the first queued connection must be admitted at the latest.
    pub(super) fn next_timeout(&self) -> Option<Mono> {
        self.queue.front().map(|(_, since)| since.plus_millis(QUEUED_MILLIS_MAX))
    }

    /// Whether `kept` bytes and the reads of admitted connections exceed this many quarters of the memory for
    /// small packets.
    #[inline]
    fn exceeds(&self, kept: u64, quarters: u64) -> bool {
        kept + self.admitted * READ_BYTES_MAX > self.quarter_bytes * quarters
    }

    /// Whether small packets take more than their share of memory.
    #[inline]
    pub(super) fn exceeds_share(&self, kept: u64) -> bool {
        self.exceeds(kept, 4)
    }

    /// Whether connections must queue to be read: small packets exceed their share, or others are queued
    /// already.
    #[inline]
    pub(super) fn is_needed(&self, kept: u64) -> bool {
        !self.queue.is_empty() || self.exceeds_share(kept)
    }

    #[inline]
    pub(super) fn read_bytes_max(&self, is_coarse: bool, kept: u64) -> usize {
        if is_coarse && !self.exceeds(kept, 1) { COARSE_READ_BYTES_MAX } else { READ_BYTES_MAX as usize }
    }

    /// Queues the connection unless it is exempt. Returns whether it is queued.
    pub(super) fn queue(
        &mut self,
        slot: &mut ConnectionState,
        candidate: ReadCandidate,
        kept: u64,
        now: Mono,
    ) -> bool {
        // Exempt a connection with a partial packet, which may complete it, unless other commands are blocked.
        let has_begun = !slot.input.bytes().is_empty() && !candidate.others_are_blocked;
        let has_turn = match slot.admission.0 {
            State::Known => !candidate.is_busy && !self.exceeds(kept, 12),
            state => state == State::Admitted,
        };
        let is_logged_in = slot.attached && !slot.ending;
        let is_exempt = candidate.owes_acknowledgements || has_begun || has_turn;
        if !is_logged_in || is_exempt {
            return false;
        }
        slot.admission.0 = State::Queued;
        self.queue.push_back((slot.id, now));
        true
    }

    /// Ends the admission of a connection that was read or has closed.
    #[inline]
    pub(super) fn on_read(&mut self, slots: &mut Connections, id: ConnId) {
        if self.admitted > 0
            && let Some(slot) = slots.get_mut(id).filter(|slot| slot.admission.0 == State::Admitted)
        {
            slot.admission.0 = State::Known;
            self.admitted -= 1;
        }
    }

    /// Admits connections while there is room, and one in each turn that has waited too long.
    pub(super) fn admit(&mut self, slots: &mut Connections, kept: u64, others_are_blocked: bool, now: Mono) {
        for _ in 0..ADMITTED_PER_TURN_MAX {
            let has_begun = |id: ConnId| slots.get(id).is_none_or(|slot| !slot.input.bytes().is_empty());
            let next = match (self.exceeds(kept, 2), others_are_blocked) {
                (false, _) => self.queue.front().map(|_| 0),
                // Admit only connections with a partial packet while memory is short: completing one frees its
                // buffer.
                (true, false) => self.queue.iter().position(|(id, _)| has_begun(*id)),
                (true, true) => None,
            };
            let Some(at) = next else { break };
            self.admit_one(slots, at);
        }
        if self.next_timeout().is_some_and(|at| at <= now) {
            self.admit_one(slots, 0);
        }
    }

    fn admit_one(&mut self, slots: &mut Connections, at: usize) {
        if let Some((id, _)) = self.queue.remove(at)
            && let Some(slot) = slots.get_mut(id)
        {
            slot.admission.0 = State::Admitted;
            self.admitted += 1;
            slots.unblock(id);
        }
    }
}
