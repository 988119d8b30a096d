//! Reservations of read buffers for large packets.
//!
//! The buffer of a large packet becomes the message, so its body is in memory once. All reservations fit into
//! half of the read buffers. A connection that gets none is not read until it does, in order of arrival, so
//! a packet with a reservation can always complete. A peer that sends too slowly while others wait is
//! disconnected. Streaming bodies to the disk would save this memory, but a slow publisher would delay
//! every commit.
//!
//! A complete packet whose command waits for room is *parked*. It keeps its memory until a consumer makes that
//! room, and the consumer may first have to send a large packet itself. So parked packets never block a packet
//! for other queues: it passes the waiters that would only be parked too, and alone it may exceed the limit.
//! While the store is behind, no packet passes, since it would have to wait for the store too.
//!
//! Bounds: reservations by `bytes_max`, or else one packet beside the parked ones, which `blocked` bounds; waiters by
//! the number of connections.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::{ConnId, Mono};

/// How long a peer may send nothing of its packet while others wait, in milliseconds.
const SILENCE_MILLIS_MAX: u64 = 10_000;
/// How long a packet may take while others wait: this many milliseconds, plus one for each
/// `PACKET_BYTES_PER_MILLI`.
const PACKET_MILLIS: u64 = 30_000;
const PACKET_BYTES_PER_MILLI: u64 = 32;

#[derive(Debug)]
struct Reservation {
    /// Length of the packet.
    bytes: usize,
    /// The bytes of the packet that have arrived.
    arrived: usize,
    /// The part of `bytes` that the packet's buffer does not have yet.
    unallocated: usize,
    granted: Mono,
    heard: Mono,
    stage: ReservationStage,
}

/// How far a packet with a reservation has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReservationStage {
    Arriving,
    /// Its command waits for a consumer to catch up. That wait ends by itself if the consumer stalls.
    AwaitsConsumer,
    /// Its command waits for room.
    Parked,
}

impl Reservation {
    /// When the reservation times out, provided that other connections wait for one.
    fn timeout(&self) -> Mono {
        let whole = self.granted.plus_millis(PACKET_MILLIS + self.bytes as u64 / PACKET_BYTES_PER_MILLI);
        whole.min(self.heard.plus_millis(SILENCE_MILLIS_MAX))
    }
}

/// The reservations, and the connections that wait for one.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    granted: BTreeMap<ConnId, Reservation>,
    waiting: VecDeque<(ConnId, usize)>,
    /// Sum of the packets' lengths.
    bytes: u64,
    /// Sum of their unallocated parts.
    unallocated: u64,
    /// The limit for `bytes`. A single packet may exceed it.
    bytes_max: u64,
    /// The number of parked packets.
    parked: usize,
}

impl Reservations {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory of the buffers that have a reservation.
    #[inline]
    pub(super) fn allocated_bytes(&self) -> u64 {
        self.bytes - self.unallocated
    }

    pub(super) fn set_unallocated(&mut self, id: ConnId, bytes: usize) {
        if let Some(reservation) = self.granted.get_mut(&id) {
            debug_assert!(
                bytes <= reservation.bytes,
                "I5: the unallocated bytes are a part of the reservation"
            );
            self.unallocated = self.unallocated - reservation.unallocated as u64 + bytes as u64;
            reservation.unallocated = bytes;
        }
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = ConnId> {
        self.granted.keys().copied()
    }

    /// The connections that wait for a reservation, in order of arrival.
    pub(super) fn waiters(&self) -> impl Iterator<Item = ConnId> {
        self.waiting.iter().map(|(id, _)| *id)
    }

    /// Whether a new packet of `bytes` gets a reservation at once.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.waiting.is_empty() && self.fits(bytes)
    }

    fn fits(&self, bytes: usize) -> bool {
        self.granted.is_empty() || self.bytes + bytes as u64 <= self.bytes_max
    }

    pub(super) fn grant(&mut self, id: ConnId, bytes: usize, arrived: usize, now: Mono) {
        debug_assert!(!self.granted.contains_key(&id), "I5: a connection has at most one reservation");
        self.bytes += bytes as u64;
        let stage = ReservationStage::Arriving;
        let reservation = Reservation { bytes, arrived, unallocated: 0, granted: now, heard: now, stage };
        self.granted.insert(id, reservation);
    }

    /// Sets a reservation to the `bytes` of its command, which has left the buffer and waits at `stage`.
    pub(super) fn complete(&mut self, id: ConnId, bytes: usize, stage: ReservationStage) {
        let Some(reservation) = self.granted.get_mut(&id) else { return };
        self.bytes = self.bytes - reservation.bytes as u64 + bytes as u64;
        reservation.bytes = bytes;

        self.parked -= usize::from(reservation.stage == ReservationStage::Parked);
        self.parked += usize::from(stage == ReservationStage::Parked);
        reservation.stage = stage;

        self.set_unallocated(id, bytes);
    }

    pub(super) fn enqueue(&mut self, id: ConnId, bytes: usize) {
        self.waiting.push_back((id, bytes));
    }

    /// Takes the first waiting connection, if its packet fits now.
    pub(super) fn next_that_fits(&mut self) -> Option<(ConnId, usize)> {
        let (_, bytes) = self.waiting.front()?;
        if !self.fits(*bytes) {
            return None;
        }
        self.waiting.pop_front()
    }

    /// Whether connections wait while packets are parked.
    #[inline]
    pub(super) fn waits_behind_parked(&self) -> bool {
        self.parked > 0 && !self.waiting.is_empty()
    }

    /// Takes the first waiting connection that `would_park` rejects, if its packet fits now or all others are
    /// parked.
    pub(super) fn next_that_passes(
        &mut self,
        mut would_park: impl FnMut(ConnId) -> bool,
    ) -> Option<(ConnId, usize)> {
        let at = self.waiting.iter().position(|(id, _)| !would_park(*id))?;
        let (_, bytes) = self.waiting[at];
        let is_alone = self.parked == self.granted.len();
        if !is_alone && !self.fits(bytes) {
            return None;
        }
        self.waiting.remove(at)
    }

    /// Records that `arrived` bytes of a packet of length `bytes` are here. Returns `false` if that is not
    /// the packet for which the connection has its reservation.
    pub(super) fn record_progress(&mut self, id: ConnId, bytes: usize, arrived: usize, now: Mono) -> bool {
        let Some(reservation) = self.granted.get_mut(&id) else { return false };
        let is_same_packet = reservation.stage == ReservationStage::Arriving
            && reservation.bytes == bytes
            && reservation.arrived <= arrived;
        if is_same_packet {
            reservation.arrived = arrived;
            reservation.heard = now;
        }
        is_same_packet
    }

    /// Removes the connection's reservation, or its request for one.
    pub(super) fn remove(&mut self, id: ConnId) {
        match self.granted.remove(&id) {
            Some(reservation) => {
                self.bytes -= reservation.bytes as u64;
                self.unallocated -= reservation.unallocated as u64;
                self.parked -= usize::from(reservation.stage == ReservationStage::Parked);
            }
            None => self.waiting.retain(|(waiting, _)| *waiting != id),
        }
    }

    /// When the first reservation times out; `None` while no connection waits for one.
    pub(super) fn next_timeout(&self) -> Option<Mono> {
        if self.waiting.is_empty() { None } else { self.granted.values().map(Reservation::timeout).min() }
    }

    /// The connections whose reservation has timed out. `restarts` gets each connection and whether it is
    /// overdue, and returns whether to restart its timer instead.
    pub(super) fn overdue(&mut self, now: Mono, restarts: impl Fn(ConnId, bool) -> bool) -> Vec<ConnId> {
        let mut overdue = Vec::new();
        for (id, reservation) in &mut self.granted {
            let is_overdue = reservation.timeout() <= now;
            if restarts(*id, is_overdue) {
                reservation.granted = now;
                reservation.heard = now;
            } else if is_overdue {
                overdue.push(*id);
            }
        }
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_get_their_reservations_in_order_of_arrival() {
        let mut all = Reservations::new(100);
        assert!(all.has_room(150), "a single packet always fits");
        all.grant(ConnId(1), 80, 0, Mono(0));
        all.enqueue(ConnId(2), 90);
        assert!(!all.has_room(10), "it would fit, but another waits");
        assert_eq!(all.next_that_fits(), None);
        all.remove(ConnId(1));
        assert_eq!((all.next_that_fits(), all.bytes()), (Some((ConnId(2), 90)), 0));
    }

    #[test]
    fn only_one_packet_at_a_time_exceeds_the_limit_beside_parked_ones() {
        let mut all = Reservations::new(100);
        all.grant(ConnId(1), 90, 0, Mono(0));
        for id in 2..=4 {
            all.enqueue(ConnId(id), 90);
        }
        let would_park = |id| id == ConnId(2);
        assert_eq!(all.next_that_passes(would_park), None);

        all.complete(ConnId(1), 40, ReservationStage::Parked);
        assert_eq!(all.next_that_passes(would_park), Some((ConnId(3), 90)));
        all.grant(ConnId(3), 90, 0, Mono(0));
        all.complete(ConnId(3), 90, ReservationStage::AwaitsConsumer);
        assert_eq!(all.next_that_passes(would_park), None);

        all.remove(ConnId(3));
        assert_eq!(all.next_that_passes(would_park), Some((ConnId(4), 90)));
    }

    #[test]
    fn a_silent_peer_times_out_only_while_another_waits() {
        let mut all = Reservations::new(100);
        all.grant(ConnId(1), 80, 0, Mono(0));
        assert_eq!(all.next_timeout(), None);
        all.enqueue(ConnId(2), 80);
        let timeout = Mono(0).plus_millis(SILENCE_MILLIS_MAX);
        assert_eq!(all.next_timeout(), Some(timeout));
        assert_eq!(all.overdue(timeout, |_, _| false), [ConnId(1)]);
        assert_eq!(all.overdue(timeout, |_, _| true), []);
        assert_eq!(all.next_timeout(), Some(timeout.plus_millis(SILENCE_MILLIS_MAX)));
    }
}
