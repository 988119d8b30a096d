//! How far the stored count is ahead of the real one.
//!
//! The stored count is ahead by about an hour's traffic, and is written again before the real one reaches it.
//! So after a power cut the count is too high by that much, and never too low. A clean stop stores the exact
//! count. Nothing is reserved before a byte is counted, and the first reservation is small: a gateway that
//! restarts again and again loses less each time than its connection costs.

use tidegate_model::Wall;

use super::period::{DAY_MILLIS, HOUR_MILLIS};

pub(super) const RESERVED_BYTES_MIN: u64 = 4_000;
const RESERVED_BYTES_MAX: u64 = 16_000_000;
/// The data usage on disk is overstated, in case of a power cut, by at most the budget divided by this. A
/// usage that exceeds the budget takes the budget's place.
const RESERVED_MAX_DIVISOR: u64 = 1_000;
/// The largest factor by which the safety margin in the stored data usage grows from one write to the next.
const RESERVED_GROWTH_MAX: u64 = 16;

/// The safety margin that was added to the data usage when it was last stored, so that a power cut leaves no
/// bytes uncounted. `used` is always the real usage of the budget period, estimates included.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UsageReservation {
    at: Wall,
    used: u64,
    /// The bytes by which the stored data usage exceeded the real one when it was written.
    bytes: u64,
}

impl UsageReservation {
    pub(super) fn new(used: u64, bytes: u64, at: Wall) -> Self {
        Self { at, used, bytes }
    }

    pub(super) fn covers(&self, used: u64) -> bool {
        used <= self.used + self.bytes
    }

    /// The bytes by which the stored data usage still exceeds the real usage, `used`.
    pub(super) fn left(&self, used: u64) -> u64 {
        (self.used + self.bytes).saturating_sub(used)
    }

    pub(super) fn is_exact(&self, used: u64) -> bool {
        self.bytes == 0 && self.used == used
    }

    /// The safety margin, about an hour's traffic, with which to store the data usage again. `None`: no write
    /// is due, since the present margin is neither nearly used up, nor large and a day old.
    pub(super) fn next_bytes(&self, used: u64, budget_bytes: u64, now: Wall) -> Option<u64> {
        let used_since = used.saturating_sub(self.used);
        let millis = now.millis_since(self.at);
        // Rewrite a large safety margin after a day, or a power cut would charge it to a site that has gone quiet.
        let is_stale = millis >= DAY_MILLIS && self.bytes > RESERVED_BYTES_MIN;
        let is_nearly_used = used_since > self.bytes / 4 * 3;
        if !is_nearly_used && !is_stale {
            return None;
        }
        let hourly = used_since.saturating_mul(HOUR_MILLIS) / millis.max(1);
        let most = (budget_bytes.max(used) / RESERVED_MAX_DIVISOR).min(self.bytes * RESERVED_GROWTH_MAX);
        Some(hourly.min(most).clamp(RESERVED_BYTES_MIN, RESERVED_BYTES_MAX))
    }
}
