//! How long a queue takes to settle a message. For a bridge that is the way to the central broker and back.
//!
//! The estimate is the recent peak, since one late message causes a commit. It falls once per round trip, not
//! with each message: a pack or a backlog settles many at once, and the youngest of them says nothing about
//! the next one.

use tidegate_model::Wall;

/// The cap on the estimated time that a consumer takes to settle a message. Twice the longest hold.
pub(crate) const LAG_MILLIS_MAX: u16 = 500;

/// An estimate of the time that a queue's consumer takes to settle a message.
#[derive(Debug)]
pub(crate) struct SettleLag {
    peak_millis: u16,
    /// When the estimate `peak_millis` was last updated.
    measured_at: Wall,
    /// When the consumer last settled a message, or a message arrived in the empty queue.
    progress_at: Wall,
}

impl Default for SettleLag {
    fn default() -> Self {
        Self { peak_millis: LAG_MILLIS_MAX, measured_at: Wall(0), progress_at: Wall(0) }
    }
}

impl SettleLag {
    /// Updates the estimate with a message that the consumer has settled `now`.
    #[inline]
    pub(crate) fn on_settle(&mut self, published: Wall, now: Wall) {
        let millis = millis_between(published, now);
        // Let only a message that was published after the last update lower the estimate. The youngest messages
        // of a pack are settled after next to no time, and would distort it.
        if millis >= self.peak_millis || published >= self.measured_at {
            self.peak_millis = millis.max(self.peak_millis - self.peak_millis.div_ceil(8));
            self.measured_at = now;
        }
        self.progress_at = now;
    }

    /// Returns the milliseconds in which a new message is expected to be settled. `is_alone` says that the
    /// queue was empty.
    #[inline]
    pub(crate) fn on_enqueue(&mut self, is_alone: bool, now: Wall) -> u16 {
        if is_alone {
            self.progress_at = now;
        }
        // Count the time without progress as lag too, since a silent uplink settles nothing.
        self.peak_millis.max(millis_between(self.progress_at, now))
    }
}

#[inline]
fn millis_between(earlier: Wall, later: Wall) -> u16 {
    later.millis_since(earlier).min(LAG_MILLIS_MAX.into()) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message each second up to the 20th, settled after 300 ms.
    fn steady() -> SettleLag {
        let mut lag = SettleLag::default();
        for second in 1..20 {
            lag.on_settle(Wall(second * 1000), Wall(second * 1000 + 300));
        }
        lag
    }

    #[test]
    fn the_silence_of_a_consumer_counts_only_while_it_has_messages() {
        let mut lag = steady();
        assert_eq!(lag.on_enqueue(true, Wall(60_000)), 300);
        assert_eq!(lag.on_enqueue(false, Wall(60_400)), 400);
    }

    #[test]
    fn the_youngest_messages_of_a_pack_do_not_lower_the_estimate() {
        let mut lag = steady();
        for published in (20_000..30_000).step_by(10) {
            lag.on_settle(Wall(published), Wall(30_000));
        }
        assert_eq!(lag.on_enqueue(true, Wall(30_010)), LAG_MILLIS_MAX);
    }
}
