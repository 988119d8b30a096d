//! Reservations of read buffers for large packets.
//!
//! The buffer of a large packet becomes the message, so its body is in memory once. All reservations fit into
//! the bound on read buffers. A connection that gets none is not read until it does, in order of arrival, so
//! a packet with a reservation can always complete. A peer that sends too slowly while others wait is
//! disconnected. Streaming bodies to the disk would save this memory, but a slow publisher would hold up
//! every commit.
//!
//! Bounds: reservations by `read_buffers_bytes_max`, waiters by the number of connections.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::api::{CloseReason, ConnId};
use tidegate_model::limits::SMALL_PACKETS_PART;
use tidegate_model::refusals::Cause;
use tidegate_model::time::{Mono, Now};

use super::Hub;

/// Packets from this size on need a reservation.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// How long a peer may send nothing of its packet while others wait, in milliseconds.
const SILENCE_MILLIS_MAX: u64 = 10_000;
/// How long a packet may take while others wait: this many milliseconds, plus one for each
/// `PACKET_BYTES_PER_MILLI`.
const PACKET_MILLIS: u64 = 30_000;
const PACKET_BYTES_PER_MILLI: u64 = 32;

#[derive(Debug)]
struct Reservation {
    /// Length of the packet.
    bytes: u64,
    /// What has arrived of it.
    arrived: usize,
    granted: Mono,
    heard: Mono,
}

impl Reservation {
    /// When it times out if others wait.
    fn end(&self) -> Mono {
        let whole = self.granted.plus_millis(PACKET_MILLIS + self.bytes / PACKET_BYTES_PER_MILLI);
        whole.min(self.heard.plus_millis(SILENCE_MILLIS_MAX))
    }
}

/// The reservations, and the connections that wait for one.
#[derive(Debug, Default)]
pub struct Reservations {
    held: BTreeMap<ConnId, Reservation>,
    waiting: VecDeque<(ConnId, u64)>,
    /// Sum of the packets' lengths.
    bytes: u64,
}

impl Reservations {
    /// The earliest timeout; `None` while nobody waits.
    pub fn next_end(&self) -> Option<Mono> {
        if self.waiting.is_empty() { None } else { self.held.values().map(Reservation::end).min() }
    }

    /// Sum of the packets' lengths.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn fits(&self, bytes: u64, max: u64) -> bool {
        self.held.is_empty() || self.bytes + bytes <= max - max / SMALL_PACKETS_PART
    }

    fn hold(&mut self, id: ConnId, bytes: u64, arrived: usize, now: Mono) {
        self.bytes += bytes;
        self.held.insert(id, Reservation { bytes, arrived, granted: now, heard: now });
    }

    /// Removes the connection's reservation, or its request for one.
    fn leave(&mut self, id: ConnId) {
        match self.held.remove(&id) {
            Some(place) => self.bytes -= place.bytes,
            None => self.waiting.retain(|(waiting, _)| *waiting != id),
        }
    }
}

impl Hub {
    /// Whether a packet of `bytes` may be read now.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        let reservations = &self.reservations;
        let fits = || {
            reservations.waiting.is_empty()
                && reservations.fits(bytes as u64, self.limits.read_buffers_bytes_max)
        };
        if bytes < LARGE_BYTES_MIN { !self.is_queue_needed() } else { fits() }
    }

    /// Reserves room at the start of a large packet if possible, which saves a copy later.
    pub(super) fn reserve_buffer(&mut self, key: usize, bytes: usize, now: Now) {
        let slot = &self.slots[key];
        let (id, is_settled) = (slot.id, slot.has_reservation || slot.waits_for_buffer || slot.ending);
        let is_large = bytes >= LARGE_BYTES_MIN && bytes as u64 <= self.limits.read_buffers_bytes_max;
        if is_large && !is_settled && self.has_room_for(bytes) {
            self.slots[key].has_reservation = true;
            self.reservations.hold(id, bytes as u64, 0, now.mono);
        }
    }

    /// Requests, updates or releases the connection's reservation after a read.
    pub(super) fn update_reservation(&mut self, key: usize, now: Now) {
        let slot = &self.slots[key];
        if slot.has_reservation && slot.held {
            // The packet is complete and held back; it keeps its reservation.
            return;
        }
        let arrived = slot.partial.len();
        let large = arrived > 0
            && !slot.ending
            && slot.need >= LARGE_BYTES_MIN
            // It will reach the bound by itself.
            && slot.need as u64 <= self.limits.read_buffers_bytes_max;
        if !large && !slot.has_reservation && !slot.waits_for_buffer {
            return;
        }
        let (id, bytes) = (slot.id, slot.need as u64);
        if slot.has_reservation {
            let place = self.reservations.held.get_mut(&id).expect("who is placed has a place");
            if large && arrived >= place.arrived && bytes == place.bytes {
                (place.arrived, place.heard) = (arrived, now.mono);
                return;
            }
            self.release_reservation(key, now);
        }
        if !large {
            return self.release_reservation(key, now);
        }
        let slot = &mut self.slots[key];
        if slot.waits_for_buffer {
            return;
        }
        if self.reservations.waiting.is_empty()
            && self.reservations.fits(bytes, self.limits.read_buffers_bytes_max)
        {
            slot.has_reservation = true;
            self.reservations.hold(id, bytes, arrived, now.mono);
        } else {
            slot.waits_for_buffer = true;
            self.reservations.waiting.push_back((id, bytes));
            self.traffic.large_packets_held_back += 1;
        }
    }

    /// Releases the connection's reservation, and grants waiting ones.
    pub(super) fn release_reservation(&mut self, key: usize, now: Now) {
        let slot = &mut self.slots[key];
        if !slot.has_reservation && !slot.waits_for_buffer {
            return;
        }
        (slot.has_reservation, slot.waits_for_buffer) = (false, false);
        self.reservations.leave(slot.id);
        while let Some(&(id, bytes)) = self.reservations.waiting.front()
            && self.reservations.fits(bytes, self.limits.read_buffers_bytes_max)
        {
            self.reservations.waiting.pop_front();
            let key = self.key(id).expect("who is gone does not wait");
            let slot = &mut self.slots[key];
            (slot.has_reservation, slot.waits_for_buffer) = (true, false);
            self.reservations.hold(id, bytes, slot.partial.len(), now.mono);
            self.unblocked.push(id);
        }
    }

    /// Disconnects peers whose reservations have timed out while others wait.
    pub(super) fn end_overdue_reservations(&mut self, now: Now) {
        if self.reservations.next_end().is_none_or(|end| end > now.mono) {
            return;
        }
        if now.mono < self.grace_until {
            // Reading was paused, which is not the peers' fault.
            return self.reservations.held.values_mut().for_each(|place| {
                (place.granted, place.heard) = (now.mono, now.mono);
            });
        }
        let overdue = self.reservations.held.iter().filter(|(_, place)| place.end() <= now.mono);
        let overdue: Vec<ConnId> = overdue.map(|(id, _)| *id).collect();
        for id in overdue {
            let Some(key) = self.key(id) else { continue };
            if self.slots[key].held {
                // It is held back by flow control.
                let place = self.reservations.held.get_mut(&id);
                place.into_iter().for_each(|place| (place.granted, place.heard) = (now.mono, now.mono));
                continue;
            }
            self.traffic.read_buffer_limit += 1;
            self.note_peer(key, Cause::Slow, "", now);
            self.close_with(key, CloseReason::QuotaExceeded, now);
        }
    }

    /// Enforces the bound on read buffers: disconnects the connections with the largest partial packets that
    /// have no reservation.
    pub(super) fn bound_read_buffers(&mut self, now: Now) {
        let max = self.limits.read_buffers_bytes_max;
        while self.read_bytes > max {
            let has_reservation = self.reservations.held.keys().filter_map(|id| self.key(*id));
            let kept: u64 = has_reservation.map(|key| self.slots[key].partial.capacity() as u64).sum();
            if kept > 0 && self.read_bytes - kept <= max / SMALL_PACKETS_PART {
                return;
            }
            let unreserved = self.slots.iter().filter(|(_, slot)| !slot.has_reservation);
            let Some((key, _)) = unreserved.max_by_key(|(_, slot)| slot.partial.capacity()) else { return };
            self.traffic.read_buffer_limit += 1;
            self.note_peer(key, Cause::Slow, "", now);
            self.close_with(key, CloseReason::QuotaExceeded, now);
        }
    }
}
