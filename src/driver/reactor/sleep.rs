//! How long the timer task sleeps, and when its timer is set again.
//!
//! Most deadlines never come: the central broker acknowledges a held message in time. A timer that stayed
//! would wake the thread for nothing, which costs far more than setting it again while the thread is awake.

use std::time::Duration;

use tidegate_model::Mono;

/// The longest sleep. The timer task checks this often whether the store's queue is full.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// A timer is not postponed sooner than this after it was set. A publisher that waits for each acknowledgement
/// makes and ends thousands of deadlines a second.
const POSTPONE_AFTER: Duration = Duration::from_millis(20);

/// One sleep of the timer task.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimerSleep {
    since: Mono,
    until: Mono,
}

impl TimerSleep {
    pub(super) fn new(deadline: Option<Mono>, now: Mono) -> Self {
        let latest = now + SLEEP_MAX;
        Self { since: now, until: deadline.map_or(latest, |at| at.min(latest)) }
    }

    pub(super) fn until(self) -> Mono {
        self.until
    }

    /// Whether the timer is to be set again, now that the hub's next deadline is `deadline`.
    #[inline]
    pub(super) fn is_outdated(self, deadline: Option<Mono>, now: Mono) -> bool {
        match deadline {
            Some(at) if at <= self.until => at < self.until,
            _ => {
                let was_for_deadline = self.until < self.since + SLEEP_MAX;
                was_for_deadline && self.since + POSTPONE_AFTER <= now
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Mono {
        Mono(millis * 1000)
    }

    #[test]
    fn an_earlier_deadline_sets_the_timer_at_once() {
        let sleep = TimerSleep::new(Some(at(250)), at(0));
        assert!(sleep.is_outdated(Some(at(249)), at(0)));
        assert!(!sleep.is_outdated(Some(at(250)), at(100)));
    }

    #[test]
    fn a_deadline_that_has_lapsed_postpones_the_timer_unless_it_was_just_set() {
        let sleep = TimerSleep::new(Some(at(250)), at(0));
        for next in [None, Some(at(300))] {
            assert_eq!([19, 20].map(|now| sleep.is_outdated(next, at(now))), [false, true]);
        }
    }

    #[test]
    fn the_check_of_each_second_is_never_postponed() {
        let sleep = TimerSleep::new(Some(at(60_000)), at(0));
        assert_eq!(sleep.until(), at(1_000));
        assert!(!sleep.is_outdated(None, at(900)));
    }
}
