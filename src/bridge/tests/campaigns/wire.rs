//! The uplink in virtual time: a round-trip time, a rate, and a buffer in front of the narrowest place. TCP
//! loses nothing here; what would overrun the buffer is measured.

use std::collections::VecDeque;

use super::world::SECOND;

/// Payload of one TCP segment, in bytes.
const SEGMENT_BYTES: usize = 1_448;
/// Headers of TCP and IP, in bytes.
const HEADER_BYTES: u64 = 52;

/// An uplink as users have it.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub rtt_micros: u64,
    pub bytes_per_second: u64,
    pub buffer_bytes: u64,
}

pub const LTE: Shape = Shape { rtt_micros: 60_000, bytes_per_second: 625_000, buffer_bytes: 250_000 };
pub const SAT: Shape = Shape { rtt_micros: 600_000, bytes_per_second: 125_000, buffer_bytes: 125_000 };
pub const THIN: Shape = Shape { rtt_micros: 1_500_000, bytes_per_second: 2_500, buffer_bytes: 64_000 };

/// The way up.
#[derive(Default)]
pub struct Wire {
    /// When it has carried all that was written.
    free_at: u64,
    /// When the last segment arrives. TCP lets no later one overtake it, even if the latency has fallen.
    arrives_at: u64,
    /// When the acknowledgement of each segment arrives, and its payload.
    unacked: VecDeque<(u64, usize)>,
    /// Nothing passes on this connection, and nothing says so.
    pub is_black_hole: bool,
    pub segments: u64,
    /// With headers.
    pub carried_bytes: u64,
    /// The most that has waited in the buffer.
    pub buffered_bytes_max: u64,
}

impl Wire {
    /// A new connection. The old one was reset.
    pub fn connected(&mut self, now: u64) {
        self.free_at = now;
        self.arrives_at = now;
        self.is_black_hole = false;
        self.unacked.clear();
    }

    /// Cuts `bytes` into segments, and says after how long each arrives. `rate` 0: it has no bound.
    pub fn carry(&mut self, bytes: &[u8], rate: u64, latency: u64, now: u64) -> Vec<(u64, Vec<u8>)> {
        self.forget_acked(now);
        if self.is_black_hole {
            self.unacked.push_back((u64::MAX, bytes.len()));
            return Vec::new();
        }
        let carry = |segment: &[u8]| {
            let size = segment.len() as u64 + HEADER_BYTES;
            self.free_at = self.free_at.max(now) + (size * SECOND).checked_div(rate).unwrap_or(0);
            self.buffered_bytes_max = self.buffered_bytes_max.max((self.free_at - now) * rate / SECOND);
            self.segments += 1;
            self.carried_bytes += size;
            self.unacked.push_back((self.free_at + 2 * latency, segment.len()));
            self.arrives_at = self.arrives_at.max(self.free_at + latency);
            (self.arrives_at - now, segment.to_vec())
        };
        bytes.chunks(if rate == 0 { usize::MAX } else { SEGMENT_BYTES }).map(carry).collect()
    }

    /// What is on its way is lost, and so is all that follows on this connection.
    pub fn swallow(&mut self, now: u64) {
        self.forget_acked(now);
        for (at, _) in &mut self.unacked {
            *at = u64::MAX;
        }
        self.is_black_hole = true;
    }

    /// The length of the sender's send queue.
    pub fn unacked_bytes(&mut self, now: u64) -> usize {
        self.forget_acked(now);
        self.unacked.iter().map(|(_, bytes)| bytes).sum()
    }

    fn forget_acked(&mut self, now: u64) {
        while self.unacked.front().is_some_and(|(at, _)| *at <= now) {
            self.unacked.pop_front();
        }
    }
}
