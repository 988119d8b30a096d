//! Who may receive a large packet now.
//!
//! A packet that is received in many reads takes as much memory as it has arrived, until it is whole. So a
//! large one needs a *place*: all places together fit into the bound on read buffers, and a connection that
//! finds no room waits unread, in the order of arrival, until others are done. Whoever has a place can
//! therefore always complete its packet. A peer that does not send, or hardly, while others wait for its
//! place is ended. Bounds: places by the bytes that are kept for them, those who wait by the connections.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::api::{CloseReason, ConnId};
use tidegate_model::limits::SMALL_PACKETS_PART;
use tidegate_model::refusals::Cause;
use tidegate_model::time::{Mono, Now};

use super::Hub;

/// Packets from this size on need a place.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// How long a peer may send nothing of its packet while others wait, in milliseconds.
const SILENCE_MILLIS_MAX: u64 = 10_000;
/// How long a packet may take while others wait, in milliseconds: so long, and a millisecond for each of
/// these bytes.
const PACKET_MILLIS: u64 = 30_000;
const PACKET_BYTES_PER_MILLI: u64 = 32;

#[derive(Debug)]
struct LargeSlot {
    /// Length of the packet.
    bytes: u64,
    /// What has arrived of it.
    arrived: usize,
    granted: Mono,
    heard: Mono,
}

impl LargeSlot {
    /// When it has to make room for those who wait.
    fn end(&self) -> Mono {
        let whole = self.granted.plus_millis(PACKET_MILLIS + self.bytes / PACKET_BYTES_PER_MILLI);
        whole.min(self.heard.plus_millis(SILENCE_MILLIS_MAX))
    }
}

/// Large packets that are being received, and those that wait for it.
#[derive(Debug, Default)]
pub struct LargeSlots {
    held: BTreeMap<ConnId, LargeSlot>,
    waiting: VecDeque<(ConnId, u64)>,
    /// Sum of the packets' lengths.
    bytes: u64,
}

impl LargeSlots {
    /// When somebody has to make room; `None`: nobody waits.
    pub fn next_end(&self) -> Option<Mono> {
        if self.waiting.is_empty() { None } else { self.held.values().map(LargeSlot::end).min() }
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
        self.held.insert(id, LargeSlot { bytes, arrived, granted: now, heard: now });
    }

    /// The connection's place, or its wish for one, is gone.
    fn leave(&mut self, id: ConnId) {
        match self.held.remove(&id) {
            Some(place) => self.bytes -= place.bytes,
            None => self.waiting.retain(|(waiting, _)| *waiting != id),
        }
    }
}

impl Hub {
    /// A packet of so many bytes may come now, and has a place if it needs one.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        let places = &self.places;
        let fits =
            || places.waiting.is_empty() && places.fits(bytes as u64, self.limits.read_buffers_bytes_max);
        if bytes < LARGE_BYTES_MIN { !self.is_queue_needed() } else { fits() }
    }

    /// A large packet of so many bytes begins: one that finds a place at once need not be copied there later.
    pub(super) fn take_place(&mut self, key: usize, bytes: usize, now: Now) {
        let slot = &self.slots[key];
        let (id, is_settled) = (slot.id, slot.placed || slot.waits_for_buffer || slot.ending);
        let is_large = bytes >= LARGE_BYTES_MIN && bytes as u64 <= self.limits.read_buffers_bytes_max;
        if is_large && !is_settled && self.has_room_for(bytes) {
            self.slots[key].placed = true;
            self.places.hold(id, bytes as u64, 0, now.mono);
        }
    }

    /// After a read: the connection needs a place, has one, or is done with it.
    pub(super) fn update_place(&mut self, key: usize, now: Now) {
        let slot = &self.slots[key];
        if slot.placed && slot.held {
            // The packet is whole and waits for a consumer in its place.
            return;
        }
        let arrived = slot.partial.len();
        let large = arrived > 0
            && !slot.ending
            && slot.need >= LARGE_BYTES_MIN
            // It will reach the bound by itself.
            && slot.need as u64 <= self.limits.read_buffers_bytes_max;
        if !large && !slot.placed && !slot.waits_for_buffer {
            return;
        }
        let (id, bytes) = (slot.id, slot.need as u64);
        if slot.placed {
            let place = self.places.held.get_mut(&id).expect("who is placed has a place");
            if large && arrived >= place.arrived && bytes == place.bytes {
                (place.arrived, place.heard) = (arrived, now.mono);
                return;
            }
            self.leave_place(key, now);
        }
        if !large {
            return self.leave_place(key, now);
        }
        let slot = &mut self.slots[key];
        if slot.waits_for_buffer {
            return;
        }
        if self.places.waiting.is_empty() && self.places.fits(bytes, self.limits.read_buffers_bytes_max) {
            slot.placed = true;
            self.places.hold(id, bytes, arrived, now.mono);
        } else {
            slot.waits_for_buffer = true;
            self.places.waiting.push_back((id, bytes));
            self.traffic.large_packets_held_back += 1;
        }
    }

    /// The connection needs no place any more: those who wait get theirs.
    pub(super) fn leave_place(&mut self, key: usize, now: Now) {
        let slot = &mut self.slots[key];
        if !slot.placed && !slot.waits_for_buffer {
            return;
        }
        (slot.placed, slot.waits_for_buffer) = (false, false);
        self.places.leave(slot.id);
        while let Some(&(id, bytes)) = self.places.waiting.front()
            && self.places.fits(bytes, self.limits.read_buffers_bytes_max)
        {
            self.places.waiting.pop_front();
            let key = self.key(id).expect("who is gone does not wait");
            let slot = &mut self.slots[key];
            (slot.placed, slot.waits_for_buffer) = (true, false);
            self.places.hold(id, bytes, slot.partial.len(), now.mono);
            self.unblocked.push(id);
        }
    }

    /// Time has passed: peers that keep others waiting pay.
    pub(super) fn end_overdue_places(&mut self, now: Now) {
        if self.places.next_end().is_none_or(|end| end > now.mono) {
            return;
        }
        if now.mono < self.excused {
            // Nobody was read: that is not their fault.
            return self.places.held.values_mut().for_each(|place| {
                (place.granted, place.heard) = (now.mono, now.mono);
            });
        }
        let overdue = self.places.held.iter().filter(|(_, place)| place.end() <= now.mono);
        let overdue: Vec<ConnId> = overdue.map(|(id, _)| *id).collect();
        for id in overdue {
            let Some(key) = self.key(id) else { continue };
            if self.slots[key].held {
                // It waits for us.
                let place = self.places.held.get_mut(&id);
                place.into_iter().for_each(|place| (place.granted, place.heard) = (now.mono, now.mono));
                continue;
            }
            self.traffic.read_buffer_limit += 1;
            self.note_peer(key, Cause::Slow, "", now);
            self.end_by_us(key, CloseReason::QuotaExceeded, now);
        }
    }

    /// Partly received packets take too much memory: the connections with the largest ones that have no place
    /// pay.
    pub(super) fn bound_read_buffers(&mut self, now: Now) {
        let max = self.limits.read_buffers_bytes_max;
        while self.read_bytes > max {
            let placed = self.places.held.keys().filter_map(|id| self.key(*id));
            let kept: u64 = placed.map(|key| self.slots[key].partial.capacity() as u64).sum();
            if kept > 0 && self.read_bytes - kept <= max / SMALL_PACKETS_PART {
                return;
            }
            let unplaced = self.slots.iter().filter(|(_, slot)| !slot.placed);
            let Some((key, _)) = unplaced.max_by_key(|(_, slot)| slot.partial.capacity()) else { return };
            self.traffic.read_buffer_limit += 1;
            self.note_peer(key, Cause::Slow, "", now);
            self.end_by_us(key, CloseReason::QuotaExceeded, now);
        }
    }
}
