//! What connecting has cost, in measured bytes. Pure.
//!
//! All bytes before the login count. After it, *waste* is what a connection's first minute has used beyond its
//! messages: subscriptions, replays, reports and broken downloads. Waste counts only as far as it repeats,
//! since one broken download, or the replay after a start, says nothing about the next connection.

use std::time::Duration;

use crate::link::budget;

const FIRST_MINUTE: Duration = Duration::from_secs(60);

/// The bytes since the last payment.
#[derive(Debug, Default)]
pub(super) struct ConnectionCosts {
    attempt_bytes: u64,
    first_minute_bytes: u64,
    /// An estimate.
    message_bytes: u64,
    /// The waste of earlier connections. It halves with each one that wastes less.
    usual_waste: u64,
}

impl ConnectionCosts {
    /// Counts bytes of lookups, TCP and handshakes.
    pub(super) fn count_attempt(&mut self, bytes: u64) {
        self.attempt_bytes += bytes;
    }

    /// Counts bytes of a connection whose login is `age` old.
    pub(super) fn count_connection(&mut self, bytes: u64, age: Duration) {
        if age < FIRST_MINUTE {
            self.first_minute_bytes += bytes;
        }
    }

    /// Counts a message or pack of `bytes`, in either direction.
    #[inline]
    pub(super) fn count_message(&mut self, bytes: u64) {
        self.message_bytes += budget::cost(bytes);
    }

    /// Returns the bytes to pay, and begins a new count.
    pub(super) fn take(&mut self) -> u64 {
        let Self { attempt_bytes, first_minute_bytes, message_bytes, usual_waste } = std::mem::take(self);
        let waste = first_minute_bytes.saturating_sub(message_bytes);
        self.usual_waste = if first_minute_bytes > 0 { waste.max(usual_waste / 2) } else { usual_waste };
        attempt_bytes + waste.min(usual_waste)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waste_is_paid_from_its_second_time_on_and_messages_and_later_bytes_never() {
        let mut costs = ConnectionCosts::default();
        for paid in [6_000, 56_000] {
            costs.count_attempt(6_000);
            costs.count_message(9_000);
            costs.count_connection(50_000 + budget::cost(9_000), Duration::ZERO);
            costs.count_connection(70_000, FIRST_MINUTE);
            assert_eq!(costs.take(), paid);
        }
    }
}
