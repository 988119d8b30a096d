//! Publishers that are faster than a consumer, and were blocked for it lately.
//!
//! The socket of such a publisher may never be empty, and its PINGREQ would be stuck in it. So after
//! [`LATE_MICROS`] its messages pass for a moment each second. Bound: one entry for each connection.

use hashbrown::HashMap;
use tidegate_model::{ConnId, Mono};

/// A read of fewer bytes than this has emptied the socket.
const FULL_READ_BYTES_MIN: usize = 8 << 10;
/// A publisher that was blocked within this time is expected to be blocked again.
const BUSY_MICROS: u64 = 1_000_000;
/// A publisher is *late* when its socket has not been empty for this long.
const LATE_MICROS: u64 = 10_000_000;
/// How long the messages of a late publisher pass, and how often.
pub(super) const PASSING_MICROS: u64 = 100_000;
const PASSING_EVERY_MICROS: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
struct Busy {
    /// When the publisher's socket was last empty.
    since: Mono,
    /// When the publisher was last blocked.
    blocked: Mono,
}

impl Busy {
    fn is_recent(&self, now: Mono) -> bool {
        now.0 - self.blocked.0 < BUSY_MICROS
    }
}

#[derive(Debug, Default)]
pub(super) struct ThrottledPublishers(HashMap<ConnId, Busy>);

impl ThrottledPublishers {
    pub(super) fn contains(&self, id: ConnId, now: Mono) -> bool {
        self.0.get(&id).is_some_and(|busy| busy.is_recent(now))
    }

    #[inline]
    pub(super) fn record_read(&mut self, id: ConnId, bytes: usize, now: Mono) {
        if bytes < FULL_READ_BYTES_MIN
            && !self.0.is_empty()
            && let Some(busy) = self.0.get_mut(&id)
        {
            busy.since = now;
        }
    }

    /// Records that the publisher is about to be blocked. Returns whether it is late, in which case its messages
    /// must pass instead.
    pub(super) fn record_block(&mut self, id: ConnId, has_keep_alive: bool, now: Mono) -> bool {
        let busy = self.0.entry(id).or_insert(Busy { since: now, blocked: now });
        if !busy.is_recent(now) {
            busy.since = now;
        }
        busy.blocked = now;
        let is_late = has_keep_alive && now.0 - busy.since.0 > LATE_MICROS;
        if is_late {
            // Move `since` so that the publisher is late again after `PASSING_EVERY_MICROS`, unless its socket
            // empties.
            busy.since = Mono(now.0 - LATE_MICROS + PASSING_EVERY_MICROS);
        }
        is_late
    }

    pub(super) fn forget(&mut self, id: ConnId) {
        self.0.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The half seconds at which a publisher is late that is blocked in each, and has reads of `bytes`.
    fn late(bytes: usize) -> Vec<u64> {
        let mut busy = ThrottledPublishers::default();
        let is_late = |half: &u64| {
            busy.record_read(ConnId(1), bytes, Mono(half * 500_000));
            busy.record_block(ConnId(1), true, Mono(half * 500_000))
        };
        (0..28).filter(is_late).collect()
    }

    #[test]
    fn only_a_publisher_whose_socket_is_never_empty_becomes_late() {
        assert_eq!(late(FULL_READ_BYTES_MIN), [21, 24, 27]);
        assert_eq!(late(100), [0; 0]);
    }
}
