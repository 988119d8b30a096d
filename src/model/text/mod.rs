//! Text for and from people: counts, durations, sizes, URLs and tables. Text from peers is bounded and
//! sanitized.

pub mod remedy;
pub mod shell;
pub mod signing;
pub mod table;
pub mod units;
pub mod url;
pub mod wrap;

use std::net::SocketAddr;

use crate::time::{Wall, rfc3339};

/// The length at which a peer's error text is truncated. It is far more than any real one has, because the
/// end is often the part that matters.
pub const CAUSE_BYTES_MAX: usize = 2000;

/// `34 s`, `14 min`, `3 h 12 min`, `30 h`, `12 days`, `5 months`, `3 years`.
pub fn span(seconds: u64) -> String {
    const HOUR: u64 = 3600;
    const DAY: u64 = 24 * HOUR;
    match seconds {
        0..60 => format!("{seconds} s"),
        60..HOUR => format!("{} min", seconds / 60),
        HOUR..DAY if seconds % HOUR >= 60 => format!("{} h {} min", seconds / HOUR, seconds % HOUR / 60),
        HOUR..172_800 => format!("{} h", seconds / HOUR),
        172_800..5_184_000 => format!("{} days", seconds / DAY),
        5_184_000..63_072_000 => format!("{} months", seconds / (30 * DAY)),
        _ => format!("{} years", seconds / (365 * DAY)),
    }
}

/// A [`span`] of milliseconds, with tenths below ten seconds: `1.5 s`, `34 s`.
pub fn duration(millis: u64) -> String {
    match millis / 1000 {
        seconds @ 0..10 => format!("{seconds}.{} s", millis % 1000 / 100),
        seconds => span(seconds),
    }
}

/// Bytes as carriers count them: `850 B`, `12 kB`, `4.2 MB`, `20 MB`, `1.5 GB`.
pub fn volume(bytes: u64) -> String {
    let units = [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];
    let (unit, factor) = units.into_iter().find(|(_, factor)| bytes >= *factor).unwrap_or(("B", 1));
    match (bytes / factor, bytes % factor * 10 / factor) {
        (whole @ 0..100, tenths @ 1..) => format!("{whole}.{tenths} {unit}"),
        (whole, _) => format!("{whole} {unit}"),
    }
}

/// `2026-12-24 09:35:02 UTC` of milliseconds since 1970. Every time that a command shows is in UTC.
pub fn instant(millis: u64) -> String {
    let text = rfc3339(Wall(millis)).replace('T', " ");
    format!("{} UTC", text.split('.').next().unwrap_or_default())
}

/// An [`instant`] without its date: `09:35:02 UTC`.
pub fn time_of_day(millis: u64) -> String {
    instant(millis).split_once(' ').map_or_else(String::new, |(_, time)| time.to_owned())
}

/// The listed `names` of `count` things: `a`, `a and b`, `a, b and 9 more`.
pub fn some_of(names: &[impl AsRef<str>], count: u64) -> String {
    let unlisted = count.saturating_sub(names.len() as u64);
    let more = (unlisted > 0).then(|| format!("{} more", crate::rejections::text::grouped(unlisted)));
    let parts: Vec<&str> = names.iter().map(AsRef::as_ref).chain(more.as_deref()).collect();
    match &parts[..] {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => parts.concat(),
    }
}

/// `1 message`, `48,210 messages`.
pub fn messages(count: u64) -> String {
    counted(count, "message", "messages")
}

/// `1 message waits`, `48,210 messages wait`.
pub fn waiting(count: u64) -> String {
    counted(count, "message waits", "messages wait")
}

/// A count with the singular or the plural.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    let number = crate::rejections::text::grouped(count);
    format!("{number} {}", if count == 1 { one } else { many })
}

/// Removes each ` (os error 111)` from a text, since it repeats the words before it.
pub fn without_errno(text: &str) -> String {
    let mut parts = text.split(" (os error ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |out, part| match part.split_once(')') {
        Some((number, rest)) if number.parse::<u32>().is_ok() => out + rest,
        _ => out + " (os error " + part,
    })
}

/// An error message without its errno and its full stop.
pub fn reason(text: &str) -> &str {
    let text = text.trim_end_matches('.');
    match text.rsplit_once(" (os error ") {
        Some((reason, number)) if number.ends_with(')') => reason,
        _ => text,
    }
}

/// A peer's error text as a [`reason`], truncated and sanitized for use in a sentence.
pub fn cause(text: &str) -> Box<str> {
    crate::rejections::text::plain(reason(text), CAUSE_BYTES_MAX)
}

/// A topic or a filter, bounded and sanitized.
pub fn topic(text: &str) -> Box<str> {
    crate::rejections::text::plain(text, crate::bridge::ledger::TOPIC_BYTES_MAX)
}

/// A name from a peer or a user, bounded and sanitized.
pub fn name(text: &str) -> Box<str> {
    crate::rejections::text::plain(text, 60)
}

/// An address as a URL.
pub fn url_of(address: SocketAddr, is_secure: bool) -> String {
    format!("{}://{address}", if is_secure { "https" } else { "http" })
}

/// A program's version, with its commit if that is known: "1.2.3 (0a1b2c3d)".
pub fn version(number: &str, commit: Option<&str>) -> String {
    match commit {
        Some(commit) => format!("{number} ({commit})"),
        None => number.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_has_no_errno_and_no_full_stop() {
        assert_eq!(reason("Connection refused (os error 111)"), "Connection refused");
        assert_eq!(reason("no route."), "no route");
        assert_eq!(reason("refused (os error 1), again"), "refused (os error 1), again");
    }

    #[test]
    fn times_are_as_exact_as_people_want_them() {
        let spans =
            [0, 59, 60, 3599, 3600, 11_520, 86_399, 90_000, 172_800, 14_428_800, 100_000_000].map(span);
        let said = [
            "0 s",
            "59 s",
            "1 min",
            "59 min",
            "1 h",
            "3 h 12 min",
            "23 h 59 min",
            "25 h",
            "2 days",
            "5 months",
            "3 years",
        ];
        assert_eq!(spans, said);
        assert_eq!(
            [1540, 34_500, 3_725_000, 90_000_000].map(duration),
            ["1.5 s", "34 s", "1 h 2 min", "25 h"]
        );
    }

    #[test]
    fn instants_are_dates_in_utc() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_772_323_200, "2026-03-01 00:00:00 UTC"),
            (1_798_761_599, "2026-12-31 23:59:59 UTC"),
        ] {
            assert_eq!(instant(seconds * 1000), text);
            assert_eq!(time_of_day(seconds * 1000), text[11..]);
        }
    }
}
