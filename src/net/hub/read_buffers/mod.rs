//! The buffers of packets that have not arrived whole.
//!
//! A large packet needs a [reservation](reservations), and is then read without a copy: the driver reads into
//! the packet's own buffer, which becomes the message. After two large packets of the same length the next
//! one is expected to match, and is read at once into a buffer of that length.
//!
//! Reservations get the same half of the read buffers as [blocked](super::blocked) commands. With more, a packet would
//! be read only to find no memory to wait in: it would be rejected at a full queue, or overfill the store's queue.
//!
//! A STOMP frame without `content-length` is *open-ended*: only its last byte tells its length. It is read in
//! usual portions into a buffer that grows. A large one reserves room for the longest frame. If reservations
//! grew instead, many such frames could fill the memory while none of them is complete. A frame whose command is
//! blocked keeps only its length.
//!
//! Invariant: `bytes` is the capacity of all buffers, those that are lent included. Bounds:
//! `read_buffers_bytes_max`, and one spare buffer of at most [`EXPECTED_BYTES_MAX`].

mod reservations;

use tidegate_model::limits::{BLOCKED_COMMANDS_DIVISOR, SMALL_PACKETS_DIVISOR};
use tidegate_model::{ConnId, Mono};

use super::blocked::WaitReason;
use super::connections::{ConnectionState, Connections};
use crate::traffic::Traffic;
use reservations::{ReservationStage, Reservations};

/// The most bytes that are allocated in advance for a packet without a reservation. Beyond that its buffer
/// grows only with the bytes that arrive, whatever length the header announces.
const UNRESERVED_BYTES_MAX: usize = 4 << 10;
/// Packets from this size on need a reservation.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// While memory for small packets is getting short, an open-ended frame needs a reservation from this size on.
/// It then waits with one usual read in its buffer, like a large packet that announces its length.
const CROWDED_OPEN_ENDED_BYTES_MIN: usize = 16 << 10;
/// A message shares its read buffer if the unused rest is at most the packet's length divided by this number.
pub(super) const SLACK_DIVISOR: usize = 8;
/// The smallest packet length that is predicted and read in place. Shorter packets fit into a usual read.
const EXPECTED_BYTES_MIN: usize = 16 << 10;
/// The largest packet length that is predicted and read in place. Longer packets need several reads anyway.
const EXPECTED_BYTES_MAX: usize = 256 << 10;
/// Packets that are read in place cost little for their size, so a turn may read this many times as much.
const IN_PLACE_READS: usize = 4;
/// The average packet length from which a connection gets larger reads. With smaller packets a usual read
/// brings enough, and more would fill the subscribers' outboxes beyond the processor's cache.
const COARSE_BYTES_MIN: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reserved {
    #[default]
    No,
    /// The connection is not read until it gets a reservation.
    Waiting,
    Yes,
}

/// The buffered input of one connection, and the sizes of its recent packets.
#[derive(Debug, Default)]
pub(super) struct InputBuffer {
    /// The start of a packet whose end has not arrived, or packets that must wait.
    partial: Vec<u8>,
    /// The length of the first packet in `partial`, once known.
    need: usize,
    /// Whether `need` is only a lower bound.
    is_open_ended: bool,
    reserved: Reserved,
    /// Whether the packets of the last read averaged at least [`COARSE_BYTES_MIN`].
    is_coarse: bool,
    /// Length of the last large packet; 0: the last one was small.
    last_length: u32,
    /// Whether the last two large packets had the same length.
    is_steady: bool,
}

impl InputBuffer {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.partial
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.partial.capacity()
    }

    /// Bytes that the first packet is known to lack.
    pub(super) fn missing(&self) -> usize {
        self.need.saturating_sub(self.partial.len())
    }

    /// Sets the length that the input must reach before it is decoded again.
    pub(super) fn expect(&mut self, bytes: usize) {
        self.need = bytes;
        self.is_open_ended = false;
    }

    /// As [`expect`](Self::expect), for an open-ended frame.
    pub(super) fn expect_at_least(&mut self, bytes: usize) {
        self.need = bytes;
        self.is_open_ended = true;
    }

    pub(super) fn is_open_ended(&self) -> bool {
        self.is_open_ended
    }

    pub(super) fn has_reservation(&self) -> bool {
        self.reserved == Reserved::Yes
    }

    pub(super) fn awaits_reservation(&self) -> bool {
        self.reserved == Reserved::Waiting
    }

    /// Whether the next read may go into a buffer of the packet's own.
    #[inline]
    pub(super) fn is_read_in_place(&self) -> bool {
        if self.partial.is_empty() {
            self.is_steady
        } else {
            self.has_reservation() && self.missing() > 0 && !self.is_open_ended
        }
    }

    pub(super) fn is_coarse(&self) -> bool {
        self.is_coarse
    }

    pub(super) fn reads_per_turn(&self) -> usize {
        if self.is_steady { IN_PLACE_READS } else { 1 }
    }

    /// Records a read of `bytes` with this many packets.
    pub(super) fn record_read(&mut self, bytes: usize, packets: u64) {
        self.is_coarse = bytes as u64 >= packets * COARSE_BYTES_MIN;
    }

    /// Records the length of a completed packet, in order to predict the next one.
    pub(super) fn record_packet(&mut self, bytes: usize) {
        let is_large = (EXPECTED_BYTES_MIN..=EXPECTED_BYTES_MAX).contains(&bytes);
        let length = if is_large { bytes as u32 } else { 0 };
        self.is_steady = is_large && length == self.last_length;
        self.last_length = length;
    }
}

/// The memory of all connections' [`InputBuffer`].
#[derive(Debug)]
pub(super) struct ReadBuffers {
    bytes: u64,
    bytes_max: u64,
    /// What an open-ended frame reserves.
    open_ended_bytes_max: usize,
    reservations: Reservations,
    /// Whether reservations or blocked commands have changed since the waiting packets were last reviewed.
    has_changed: bool,
    /// A buffer for the next large packet.
    spare: Vec<u8>,
}

impl ReadBuffers {
    pub(super) fn new(bytes_max: u64, frame_bytes_max: u64) -> Self {
        let reservations = Reservations::new(bytes_max / BLOCKED_COMMANDS_DIVISOR);
        let open_ended_bytes_max = frame_bytes_max.min(bytes_max) as usize;
        Self {
            bytes: 0,
            bytes_max,
            open_ended_bytes_max,
            reservations,
            has_changed: false,
            spare: Vec::new(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub(super) fn unreserved_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.reservations.allocated_bytes())
    }

    #[cfg(test)]
    pub(super) fn reserved_bytes(&self) -> u64 {
        self.reservations.bytes()
    }

    pub(super) fn append(&mut self, input: &mut InputBuffer, bytes: &[u8]) {
        let before = input.partial.capacity();
        let len = input.partial.len();
        let wanted = len + bytes.len();
        if wanted > before {
            let room = match (input.has_reservation(), input.is_open_ended) {
                (false, _) => input.need.min((before * 2).max(UNRESERVED_BYTES_MAX)),
                // Allocate a reserved packet at once, because growing might copy it.
                (true, false) => input.need,
                (true, true) => self.open_ended_bytes_max.min(wanted + wanted / SLACK_DIVISOR),
            };
            input.partial.reserve_exact(room.max(wanted) - len);
        }
        input.partial.extend_from_slice(bytes);
        self.bytes += (input.partial.capacity() - before) as u64;
    }

    /// Buffers what is left of a read.
    #[inline]
    pub(super) fn keep(&mut self, slot: &mut ConnectionState, rest: &[u8], now: Mono) {
        if !rest.is_empty() && !slot.ending {
            if slot.input.partial.is_empty() {
                self.reserve_early(slot, slot.input.need, now);
            }
            self.append(&mut slot.input, rest);
        }
    }

    /// Takes a connection's buffer, with the length of its first packet if that is known.
    pub(super) fn take(&mut self, input: &mut InputBuffer) -> (Vec<u8>, usize) {
        self.bytes -= input.partial.capacity() as u64;
        (std::mem::take(&mut input.partial), input.need)
    }

    /// Undoes [`take`](Self::take).
    pub(super) fn put_back(&mut self, input: &mut InputBuffer, buffer: Vec<u8>) {
        self.bytes += buffer.capacity() as u64;
        input.partial = buffer;
    }

    /// Keeps a used buffer as the spare for the next large packet, if its size is suitable.
    pub(super) fn keep_spare(&mut self, mut buffer: Vec<u8>) {
        if self.spare.capacity() == 0
            && (EXPECTED_BYTES_MIN..=EXPECTED_BYTES_MAX).contains(&buffer.capacity())
        {
            buffer.clear();
            self.spare = buffer;
        }
    }

    /// The buffer for a connection that [is read in place](InputBuffer::is_read_in_place), and the bytes that it
    /// lacks. `has_small_room`: a packet too small for a reservation may be read now.
    #[inline(never)]
    pub(super) fn lend(
        &mut self,
        slot: &mut ConnectionState,
        has_small_room: bool,
    ) -> Option<(Vec<u8>, usize)> {
        if slot.ending || slot.must_wait() {
            return None;
        }
        let input = &mut slot.input;
        if !input.partial.is_empty() {
            let missing = input.missing();
            let before = input.partial.capacity();
            input.partial.reserve_exact(missing);
            self.bytes += (input.partial.capacity() - before) as u64;
            self.reservations.set_unallocated(slot.id, 0);
            return Some((std::mem::take(&mut input.partial), missing));
        }
        let bytes = input.last_length as usize;
        let has_room =
            if bytes < LARGE_BYTES_MIN { has_small_room } else { self.reservations.has_room(bytes) };
        if !has_room {
            return None;
        }
        let mut buffer = std::mem::take(&mut self.spare);
        if buffer.capacity() != bytes {
            buffer = Vec::with_capacity(bytes);
        }
        input.need = 0;
        self.bytes += buffer.capacity() as u64;
        Some((buffer, bytes))
    }

    /// Takes back a buffer that was lent.
    pub(super) fn take_back(&mut self, slot: Option<&mut ConnectionState>, buffer: Vec<u8>) {
        if buffer.is_empty() {
            self.bytes -= buffer.capacity() as u64;
            self.spare = buffer;
        } else if let Some(slot) = slot {
            slot.input.partial = buffer;
        }
    }

    /// Reserves room for a predicted packet, once its first bytes have been read in place.
    pub(super) fn on_read_in_place(&mut self, slot: &mut ConnectionState, now: Mono) {
        if slot.input.need == 0 {
            self.reserve_early(slot, slot.input.partial.len(), now);
        }
    }

    /// Reserves room at the start of a large packet if possible, which saves a copy later.
    fn reserve_early(&mut self, slot: &mut ConnectionState, bytes: usize, now: Mono) {
        let may_ask = slot.input.reserved == Reserved::No && !slot.ending;
        if self.needs_reservation(bytes) && may_ask && self.reservations.has_room(bytes) {
            slot.input.reserved = Reserved::Yes;
            self.reservations.grant(slot.id, bytes, 0, now);
        }
    }

    /// Whether a packet of `bytes` needs a reservation. One that exceeds the limit of all read buffers gets
    /// none, and runs into that limit.
    #[inline]
    fn needs_reservation(&self, bytes: usize) -> bool {
        bytes >= LARGE_BYTES_MIN && bytes as u64 <= self.bytes_max
    }

    /// Requests, updates or releases the connection's reservation after a read.
    pub(super) fn update_reservation(
        &mut self,
        slots: &mut Connections,
        key: usize,
        traffic: &mut Traffic,
        now: Mono,
    ) {
        let ConnectionState { id, ref input, ending, blocked, .. } = slots[key];
        let arrived = input.partial.len();
        let bytes = if input.is_open_ended { self.open_ended_bytes(&slots[key]) } else { input.need };
        let unallocated = bytes.saturating_sub(input.partial.capacity());
        let is_large = arrived > 0 && !ending && self.needs_reservation(bytes);
        match (input.reserved, is_large) {
            (Reserved::No, false) | (Reserved::Waiting, true) => return,
            // Keep the reservation of a complete packet while its command is blocked.
            (Reserved::Yes, _) if blocked => return,
            (Reserved::Yes, true) if self.reservations.record_progress(id, bytes, arrived, now) => {
                return self.reservations.set_unallocated(id, unallocated);
            }
            _ => self.release_reservation(slots, key, now),
        }
        if is_large && self.reservations.has_room(bytes) {
            slots[key].input.reserved = Reserved::Yes;
            self.reservations.grant(id, bytes, arrived, now);
            self.reservations.set_unallocated(id, unallocated);
        } else if is_large {
            slots[key].input.reserved = Reserved::Waiting;
            self.shrink(&mut slots[key].input);
            self.reservations.enqueue(id, bytes);
            self.has_changed = true;
            traffic.large_packets_held_back += 1;
        }
    }

    /// Frees the unused part of a buffer that must wait. A packet that began in the last read of a large one
    /// was allocated whole, under that one's reservation.
    fn shrink(&mut self, input: &mut InputBuffer) {
        let (mut buffer, _) = self.take(input);
        buffer.shrink_to_fit();
        self.put_back(input, buffer);
    }

    /// The length that the connection's open-ended frame is taken to have.
    fn open_ended_bytes(&self, slot: &ConnectionState) -> usize {
        let input = &slot.input;
        let is_crowded = self.unreserved_bytes() > self.bytes_max / SMALL_PACKETS_DIVISOR / 4;
        let asks_early = is_crowded || input.reserved != Reserved::No;
        let large_from = if asks_early { CROWDED_OPEN_ENDED_BYTES_MIN } else { LARGE_BYTES_MIN };
        if slot.attached && input.need >= large_from {
            input.need.max(self.open_ended_bytes_max)
        } else {
            input.need
        }
    }

    /// Releases the connection's reservation, and grants waiting ones.
    pub(super) fn release_reservation(&mut self, slots: &mut Connections, key: usize, now: Mono) {
        if std::mem::take(&mut slots[key].input.reserved) == Reserved::No {
            return;
        }
        self.reservations.remove(slots[key].id);
        self.grant_waiting(slots, now);
    }

    /// Sets the connection's reservation, if it has one, to the `bytes` of its command, which is now blocked for
    /// `reason`.
    pub(super) fn on_blocked(
        &mut self,
        slots: &mut Connections,
        key: usize,
        bytes: u64,
        reason: &WaitReason,
        now: Mono,
    ) {
        let stage = match reason {
            WaitReason::Room { .. } => ReservationStage::Parked,
            WaitReason::Consumer(_) => ReservationStage::AwaitsConsumer,
        };
        self.reservations.complete(slots[key].id, usize::try_from(bytes).unwrap_or(usize::MAX), stage);
        self.grant_waiting(slots, now);
    }

    /// Records that a command is no longer blocked.
    pub(super) fn on_released(&mut self) {
        self.has_changed = true;
    }

    /// Whether to call [`grant_past_parked`](Self::grant_past_parked).
    #[inline]
    pub(super) fn may_pass_parked(&self) -> bool {
        self.reservations.waits_behind_parked() && self.has_changed
    }

    /// Grants reservations to the packets that [parked ones](reservations) must not block. `would_park` tells
    /// whether a connection's packet would find no room either. Returns whether any was granted.
    pub(super) fn grant_past_parked(
        &mut self,
        slots: &mut Connections,
        mut would_park: impl FnMut(&ConnectionState) -> bool,
        now: Mono,
    ) -> bool {
        self.has_changed = false;
        let mut has_granted = false;
        while let Some((id, bytes)) =
            self.reservations.next_that_passes(|id| slots.get(id).is_some_and(&mut would_park))
        {
            self.grant(slots, id, bytes, now);
            has_granted = true;
        }
        has_granted
    }

    /// Grants reservations in order of arrival, as far as they fit.
    fn grant_waiting(&mut self, slots: &mut Connections, now: Mono) {
        self.has_changed = true;
        while let Some((id, bytes)) = self.reservations.next_that_fits() {
            self.grant(slots, id, bytes, now);
        }
    }

    fn grant(&mut self, slots: &mut Connections, id: ConnId, bytes: usize, now: Mono) {
        let input = &mut slots.get_mut(id).expect("a closed connection does not wait").input;
        input.reserved = Reserved::Yes;
        self.reservations.grant(id, bytes, input.partial.len(), now);
        self.reservations.set_unallocated(id, bytes.saturating_sub(input.partial.capacity()));
        slots.unblock(id);
    }

    /// When the first reservation times out.
    pub(super) fn next_timeout(&self) -> Option<Mono> {
        self.reservations.next_timeout()
    }

    /// Connections that have sent their packet too slowly while others wait. A connection that was not read
    /// is not to blame, and its time begins again.
    pub(super) fn overdue(
        &mut self,
        slots: &Connections,
        reading_was_paused: bool,
        now: Mono,
    ) -> Vec<ConnId> {
        if self.next_timeout().is_none_or(|at| at > now) {
            return Vec::new();
        }
        let is_excused =
            |id, is_overdue| reading_was_paused || (is_overdue && slots.is_blocked_or_paused(id));
        self.reservations.overdue(now, is_excused)
    }

    /// The key of the connection to close if the read buffers exceed their limit: the one with the largest
    /// buffer that has no reservation, unless those that wait for a reservation are the cause.
    #[inline]
    pub(super) fn over_limit(&self, slots: &Connections) -> Option<usize> {
        if self.bytes > self.bytes_max { self.next_to_close(slots) } else { None }
    }

    #[cold]
    fn next_to_close(&self, slots: &Connections) -> Option<usize> {
        let reserved = self.reservations.owners().filter_map(|id| slots.get(id));
        let reserved: u64 = reserved.map(|slot| slot.input.partial.capacity() as u64).sum();
        // Close nobody if only reserved packets cause the excess. A single one may exceed its share, and the
        // unreserved buffers are within theirs.
        if reserved > 0 && self.bytes - reserved <= self.bytes_max / SMALL_PACKETS_DIVISOR {
            return None;
        }

        // Close the longest waiter if the partial packets of waiting producers cause the excess. The largest
        // buffer may then be the result of the worker that they all wait for.
        let waiting = self.reservations.waiters().filter_map(|id| slots.get(id));
        let waiting: u64 = waiting.map(|slot| slot.input.partial.capacity() as u64).sum();
        if waiting > self.bytes_max / SMALL_PACKETS_DIVISOR {
            return self.reservations.waiters().find_map(|id| slots.key(id));
        }

        let others = slots.iter().filter(|(_, slot)| !slot.input.has_reservation());
        others.max_by_key(|(_, slot)| slot.input.partial.capacity()).map(|(key, _)| key)
    }
}
