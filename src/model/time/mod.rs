//! Time as an argument: no logic reads a clock.
//!
//! [`Mono`] never goes backwards, and serves keep-alive, backoff and all other intervals within a run.
//! [`Wall`] is what is stored: milliseconds on a *timeline* that resumes after the store's newest time and
//! then follows the monotonic clock. It is not the date, so a jump of the date rewrites one row of the
//! [`Calendar`] and no message. Whatever leaves as a date goes through [`Calendar::date`]. The difference of
//! two instants never overstates an age; the calendar adds downtime that was learned late.

mod calendar;

use std::ops::Add;
use std::time::Duration;

pub use calendar::{
    CONFIRMING_JUMP_MILLIS_MIN, Calendar, ClockState, DATE_MIN, DOUBT_UPTIME_MILLIS_MAX, JUMP_MILLIS_MIN,
    StartupClocks, SystemDate,
};

/// Monotonic time in microseconds since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// The instant `millis` milliseconds later; saturates at the end of time.
    #[inline]
    #[must_use]
    pub fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis.saturating_mul(1000)))
    }

    /// Milliseconds from `earlier` to `self`; 0 when `earlier` is later.
    #[inline]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }

    /// The time from `earlier` to `self`; zero when `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// Whole milliseconds since the process started.
    #[inline]
    pub fn as_millis(self) -> u64 {
        self.0 / 1000
    }

    /// The earliest of the deadlines that are set. It is written as a fold because each round of the event
    /// loop calls it, and chained iterators take several times as long.
    #[inline]
    pub fn earliest<const N: usize>(deadlines: [Option<Self>; N]) -> Option<Self> {
        let first = deadlines.iter().fold(u64::MAX, |first, at| at.map_or(first, |at| first.min(at.0)));
        deadlines.iter().any(Option::is_some).then_some(Self(first))
    }
}

impl Add<Duration> for Mono {
    type Output = Self;

    /// Saturates at the end of time.
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
    }
}

/// Milliseconds on the timeline; where it is called a date, since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Wall(pub u64);

impl Wall {
    /// The instant `seconds` later; saturates at the end of time.
    #[inline]
    #[must_use]
    pub fn plus_secs(self, seconds: u64) -> Self {
        Self(self.0.saturating_add(seconds.saturating_mul(1000)))
    }

    /// Milliseconds from `earlier` to `self`; 0 when `earlier` is later.
    #[inline]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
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
    pub fn anchored(system: Wall, newest_stored: Wall) -> Self {
        Self { anchor: system.max(newest_stored) }
    }

    /// The reading at `mono`.
    #[inline]
    pub fn at(&self, mono: Mono) -> Now {
        Now { mono, wall: Wall(self.anchor.0.saturating_add(mono.as_millis())) }
    }
}

/// A date in the format of RFC 3339, in UTC: `2026-12-24T09:35:02.007Z`. Dates after the year 9999 are
/// written as its last millisecond.
pub fn rfc3339(Wall(millis): Wall) -> String {
    let at = ::time::UtcDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000);
    let at = at.unwrap_or(::time::UtcDateTime::MAX);
    let year = at.year();
    let month = u8::from(at.month());
    let day = at.day();
    let (hour, minute, second, milli) = at.as_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// Reads a date in UTC from 1970 on: `2026-03-01`, optionally with `T06:30` or ` 06:30:15`, and with `Z`.
pub fn parse_utc(text: &str) -> Option<Wall> {
    fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
        // Require digits only, because `parse` alone would accept a sign.
        let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        if is_digits { text.parse().ok() } else { None }
    }
    let text = text.strip_suffix('Z').unwrap_or(text);
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let mut date = date.splitn(3, '-');
    let mut clock = clock.splitn(3, ':');
    let year = number(date.next()?)?;
    let month = ::time::Month::try_from(number::<u8>(date.next()?)?).ok()?;
    let date = ::time::Date::from_calendar_date(year, month, number(date.next()?)?).ok()?;
    let hour = number(clock.next()?)?;
    let minute = number(clock.next()?)?;
    let at = date.with_hms(hour, minute, clock.next().map_or(Some(0), number)?).ok()?.as_utc();
    Some(Wall(u64::try_from(at.unix_timestamp()).ok()? * 1000))
}

/// Reads a time of RFC 3339 from 1970 on, which has a time zone.
pub fn parse_rfc3339(text: &str) -> Option<Wall> {
    let time = ::time::OffsetDateTime::parse(text, &::time::format_description::well_known::Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok().map(Wall)
}

/// The first 00:00 UTC at or after `date` that begins this day of a month, or the last day of a shorter
/// month.
pub fn next_day_of_month(date: Wall, day: u8) -> Wall {
    const DAY_MILLIS: u64 = 86_400_000;
    let is_wanted_day = |millis: &u64| {
        let at = ::time::UtcDateTime::from_unix_timestamp_nanos(i128::from(*millis) * 1_000_000);
        at.is_ok_and(|at| at.day() == day.min(at.month().length(at.year())))
    };
    let first = date.0.div_ceil(DAY_MILLIS);
    let mut days = (first..first + 31).map(|day| day.saturating_mul(DAY_MILLIS));
    Wall(days.find(is_wanted_day).unwrap_or(date.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_written_in_utc_with_milliseconds() {
        assert_eq!(rfc3339(DATE_MIN), "2026-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(Wall(951_868_799_007)), "2000-02-29T23:59:59.007Z");
        assert_eq!(rfc3339(Wall(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn dates_from_1970_to_9999_are_read() {
        assert_eq!(parse_utc("2026-1-1"), Some(DATE_MIN));
        assert_eq!(parse_utc("9999-12-31 23:59:59Z"), Some(Wall(253_402_300_799_000)));
        for text in
            ["1969-12-31", "10000-01-01", "2100-02-29", "2026-01-01T6", "2026-01-01T0:0:0:0", "2026-+1-1"]
        {
            assert_eq!(parse_utc(text), None, "{text}");
        }
    }

    #[test]
    fn a_day_that_a_month_lacks_is_its_last_one() {
        for (from, day, next) in [
            ("2027-01-31T00:01", 31, "2027-02-28"),
            ("2028-02-01", 30, "2028-02-29"),
            ("2027-02-28T00:01", 29, "2027-03-29"),
            ("2027-04-01", 31, "2027-04-30"),
            ("2027-12-01T00:01", 1, "2028-01-01"),
            ("2027-12-01", 1, "2027-12-01"),
        ] {
            assert_eq!(Some(next_day_of_month(parse_utc(from).unwrap(), day)), parse_utc(next), "{from}");
        }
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
