//! Reads large packets without a copy: the driver reads into the packet's own buffer, which becomes the
//! message.
//!
//! Only a packet with a reservation is read this way, see [`large`](super::large). After two large packets of
//! the same length the next one is expected to match, and is read at once into a buffer of that length.
//! Bound: one spare buffer of at most [`EXPECTED_BYTES_MAX`].

use tidegate_model::api::ConnId;
use tidegate_model::time::Now;

use super::{Hub, Turn};

/// Packets that do not fit into a usual read are worth a buffer of their own.
const EXPECTED_BYTES_MIN: usize = 16 << 10;
/// Longer packets come in several reads anyway.
const EXPECTED_BYTES_MAX: usize = 256 << 10;

/// A turn of such packets may read this many times the usual amount.
const IN_PLACE_READS: usize = 4;

/// Packets of this length on average are worth larger reads. Of smaller ones a usual read brings enough, and
/// more would fill the outboxes of their readers beyond what the processor's cache holds.
const COARSE_BYTES_MIN: u64 = 1 << 10;

/// The sizes of a connection's recent packets.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PacketSizes {
    /// The last read brought few packets for its length.
    pub(super) is_coarse: bool,
    /// Length of the last large packet; 0: the last one was small.
    length: u32,
    /// The one before was as long.
    is_steady: bool,
}

impl PacketSizes {
    /// Notes a read of `bytes` with this many packets.
    #[inline]
    pub(super) fn note_read(&mut self, bytes: usize, packets: u64) {
        self.is_coarse = bytes as u64 >= packets * COARSE_BYTES_MIN;
    }

    /// A packet of so many bytes is complete.
    pub(super) fn note(&mut self, bytes: usize) {
        let is_large = (EXPECTED_BYTES_MIN..=EXPECTED_BYTES_MAX).contains(&bytes);
        let length = if is_large { bytes as u32 } else { 0 };
        self.is_steady = is_large && length == self.length;
        self.length = length;
    }

    fn expected(self) -> Option<usize> {
        self.is_steady.then_some(self.length as usize)
    }
}

impl Hub {
    /// How many bytes the connection may deliver in one turn. Packets that are read in place cost little for
    /// their size.
    #[must_use]
    #[inline]
    pub fn turn_bytes_max(&self, id: ConnId) -> usize {
        let is_in_place = self.key(id).is_some_and(|key| self.slots[key].packet_sizes.is_steady);
        self.read_bytes_max(id) * if is_in_place { IN_PLACE_READS } else { 1 }
    }

    /// Lends the buffer of the connection's large packet, with the number of missing bytes. It must come back
    /// through [`received_in_place`](Self::received_in_place) or [`return_buffer`](Self::return_buffer)
    /// before any other call.
    #[inline]
    pub fn lend_buffer(&mut self, id: ConnId) -> Option<(Vec<u8>, usize)> {
        let key = self.key(id)?;
        let slot = &self.slots[key];
        if slot.partial.is_empty() {
            return self.lend_fresh_buffer(key, slot.packet_sizes.expected()?);
        }
        self.lend_begun_buffer(key)
    }

    /// For the rest of a packet that has a reservation.
    #[inline(never)]
    fn lend_begun_buffer(&mut self, key: usize) -> Option<(Vec<u8>, usize)> {
        let slot = &mut self.slots[key];
        let missing = slot.need.saturating_sub(slot.partial.len());
        if !slot.has_reservation || slot.ending || slot.must_wait() || missing == 0 {
            return None;
        }
        let before = slot.partial.capacity();
        slot.partial.reserve_exact(missing);
        self.read_bytes += (slot.partial.capacity() - before) as u64;
        Some((std::mem::take(&mut slot.partial), missing))
    }

    /// For the next packet, if there is room for the length that is expected.
    #[inline(never)]
    fn lend_fresh_buffer(&mut self, key: usize, bytes: usize) -> Option<(Vec<u8>, usize)> {
        let slot = &self.slots[key];
        if slot.ending || slot.must_wait() || !self.has_room_for(bytes) {
            return None;
        }
        let mut buffer = std::mem::take(&mut self.spare);
        if buffer.capacity() != bytes {
            buffer = Vec::with_capacity(bytes);
        }
        self.slots[key].need = 0;
        self.read_bytes += buffer.capacity() as u64;
        Some((buffer, bytes))
    }

    /// Nothing was read into the buffer.
    pub fn return_buffer(&mut self, id: ConnId, buffer: Vec<u8>) {
        self.was_read(id);
        if buffer.is_empty() {
            self.read_bytes -= buffer.capacity() as u64;
            self.spare = buffer;
        } else if let Some(key) = self.key(id) {
            self.slots[key].partial = buffer;
        }
    }

    /// Keeps a buffer for the next large packet.
    pub(super) fn keep_spare(&mut self, mut buffer: Vec<u8>) {
        if self.spare.capacity() == 0
            && (EXPECTED_BYTES_MIN..=EXPECTED_BYTES_MAX).contains(&buffer.capacity())
        {
            buffer.clear();
            self.spare = buffer;
        }
    }

    /// One read has put `bytes` more into the buffer.
    pub fn received_in_place(&mut self, id: ConnId, buffer: Vec<u8>, bytes: usize, now: Now) -> Turn {
        self.return_buffer(id, buffer);
        self.receive(id, bytes, now, |hub, key| {
            let slot = &hub.slots[key];
            if slot.need == 0 && !slot.has_reservation {
                hub.reserve_buffer(key, slot.partial.len(), now);
            }
            if hub.slots[key].partial.len() >= hub.slots[key].need {
                hub.feed_partial(key, now);
            }
        })
    }
}
