//! Time as the pure modules see it: an argument, never a clock.
//!
//! Two readings travel together. [`Mono`] never goes backwards and serves keep-alive, back-off and every
//! other interval inside one run. [`Wall`] is what survives a restart: milliseconds on a *timeline* that
//! resumes behind the newest time in the store and then follows the monotonic clock. It is not the date, and
//! a jump of the date does not move it. The [`Calendar`] turns its instants into dates and ages.

mod calendar;

pub use calendar::{Calendar, DATE_MIN, JUMP_MILLIS_MIN, Start, SystemDate};

/// Monotonic time in microseconds since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// The instant `millis` milliseconds later; saturates at the end of time.
    #[must_use]
    pub fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis.saturating_mul(1000)))
    }

    /// Milliseconds from `earlier` to `self`; 0 when `earlier` is later.
    #[must_use]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }

    /// Whole milliseconds since the process started.
    #[must_use]
    pub fn as_millis(self) -> u64 {
        self.0 / 1000
    }

    /// The first of the deadlines that are set. Each round asks for it, and chained iterators take several
    /// times as long.
    #[inline]
    #[must_use]
    pub fn earliest<const N: usize>(deadlines: [Option<Self>; N]) -> Option<Self> {
        let first = deadlines.iter().fold(u64::MAX, |first, at| at.map_or(first, |at| first.min(at.0)));
        deadlines.iter().any(Option::is_some).then_some(Self(first))
    }
}

/// Milliseconds on the timeline; where it is called a date, since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Wall(pub u64);

impl Wall {
    /// The instant `seconds` later; saturates at the end of time.
    #[must_use]
    pub fn plus_secs(self, seconds: u64) -> Self {
        Self(self.0.saturating_add(seconds.saturating_mul(1000)))
    }

    /// Milliseconds from `earlier` to `self`; 0 when `earlier` is later.
    #[must_use]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For intervals within this run.
    pub mono: Mono,
    /// For instants that are stored.
    pub wall: Wall,
}

/// Turns raw clock readings into [`Now`]: the only place that knows the anchor of the stable timeline.
#[derive(Clone, Copy, Debug)]
pub struct Timeline {
    anchor: Wall,
}

impl Timeline {
    /// Anchors the timeline at process start: `system` is the system clock then, `newest_stored` the latest
    /// time that the store has seen. Time never runs backwards across a restart, even when the system clock
    /// does.
    #[must_use]
    pub fn anchored(system: Wall, newest_stored: Wall) -> Self {
        Self { anchor: system.max(newest_stored) }
    }

    /// The reading at `mono`.
    #[must_use]
    pub fn at(&self, mono: Mono) -> Now {
        Now { mono, wall: Wall(self.anchor.0.saturating_add(mono.as_millis())) }
    }
}

/// A date as RFC 3339 writes it, in UTC: `2026-12-24T09:35:02.007Z`.
#[must_use]
pub fn rfc3339(Wall(millis): Wall) -> String {
    let (days, seconds) = (millis / 86_400_000, millis / 1000 % 86_400);
    // Years begin in March here, so that a leap day is their last one.
    let days = days + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    let year = year + era * 400 + u64::from(month < 3);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", millis % 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_written_in_utc_with_milliseconds() {
        assert_eq!(rfc3339(DATE_MIN), "2026-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(Wall(951_868_799_007)), "2000-02-29T23:59:59.007Z");
    }

    #[test]
    fn a_clock_that_was_set_back_does_not_move_the_timeline_back() {
        let timeline = Timeline::anchored(Wall(1_000), Wall(5_000));
        assert_eq!(timeline.at(Mono(2_000_000)).wall, Wall(7_000));
    }

    #[test]
    fn the_earliest_deadline_is_one_that_is_set() {
        assert_eq!(Mono::earliest([None, Some(Mono(7)), Some(Mono(3)), None]), Some(Mono(3)));
        assert_eq!(Mono::earliest([None, Some(Mono(u64::MAX))]), Some(Mono(u64::MAX)));
        assert_eq!(Mono::earliest([None, None]), None);
    }

    #[test]
    fn intervals_saturate_instead_of_wrapping() {
        assert_eq!(Mono(5).millis_since(Mono(9_000)), 0);
        assert_eq!(Mono(u64::MAX).plus_millis(1), Mono(u64::MAX));
        assert_eq!(Wall(u64::MAX).plus_secs(1), Wall(u64::MAX));
    }
}
