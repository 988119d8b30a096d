//! The pause between two resends of all retained values to a central broker that never resumes a session.
//!
//! Each login there looks like a loss of all values. A broker that is restarted twice should get them back
//! soon, and an uplink that keeps dropping should not carry them each time. So the pause starts short, and
//! doubles while the losses go on.

use std::time::Duration;

use tidegate_model::Wall;

/// The first pause.
const PAUSE_MIN: Duration = Duration::from_secs(5);
/// The longest pause, and the only one on a metered uplink.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// After so many doublings the pause is [`PAUSE_MAX`]. It bounds the extra resends in one run of losses.
const DOUBLINGS_MAX: u8 = 10;
/// If no resend is needed for this long after a pause has ended, the next pause is the first one again.
const QUIET_MIN: Duration = Duration::from_secs(3600);

/// When lost sessions have last caused a resend, and how long the pause after it is. Both are stored.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SweepPause {
    pub(super) since: Option<Wall>,
    pub(super) doublings: u8,
}

impl SweepPause {
    /// When the pause ends. `None`: there has been no resend.
    pub(super) fn end(self, is_metered: bool) -> Option<Wall> {
        let doubled = PAUSE_MIN * (1 << self.doublings.min(DOUBLINGS_MAX));
        let length = if is_metered { PAUSE_MAX } else { doubled.min(PAUSE_MAX) };
        Some(self.since?.plus_secs(length.as_secs()))
    }

    /// Begins the pause after a resend that starts `now`.
    pub(super) fn begin(&mut self, now: Wall) {
        let was_quiet = self.end(false).is_none_or(|end| now >= end.plus_secs(QUIET_MIN.as_secs()));
        self.doublings = if was_quiet { 0 } else { self.doublings.saturating_add(1).min(DOUBLINGS_MAX) };
        self.since = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::super::bridge::CentralBrokerSync;
    use super::*;

    const DAY_SECS: u64 = 86_400;

    /// The seconds of one day at which all values are resent. At some seconds a login finds no session.
    fn resends(is_metered: bool, has_login: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut target = CentralBrokerSync::default();
        let mut seconds = Vec::new();
        for second in 0..DAY_SECS {
            let now = Wall(0).plus_secs(second);
            if has_login(second) {
                target.login(false, is_metered, now);
            }
            target.start_deferred(is_metered, now);
            if target.sweep.take().is_some() {
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn the_pause_doubles_from_five_seconds_to_an_hour() {
        let pauses: Vec<u64> = resends(false, |_| true).windows(2).map(|two| two[1] - two[0]).collect();
        assert_eq!(pauses[..10], [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560]);
        assert!(pauses[10..].iter().all(|pause| *pause == PAUSE_MAX.as_secs()), "{pauses:?}");
    }

    #[test]
    fn a_day_with_a_reconnect_each_minute_costs_at_most_ten_more_resends_than_one_an_hour() {
        let count = |is_metered| resends(is_metered, |second: u64| second.is_multiple_of(60)).len();
        assert_eq!(count(true), 24);
        assert!(count(false) <= 34, "{}", count(false));
    }

    #[test]
    fn the_pause_is_short_again_after_a_quiet_hour() {
        let seconds = resends(false, |second| second < 20_000 || [31_000, 31_001].contains(&second));
        assert!(seconds.ends_with(&[31_000, 31_005]), "{seconds:?}");
    }
}
