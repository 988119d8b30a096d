//! Text for a terminal: wrapping at [`COLUMNS`], counts and times.

use tidegate_admin::report::table::duration;
use tidegate_model::text::table;
use tidegate_model::time::{Wall, rfc3339};

/// Width of what is printed.
pub const COLUMNS: usize = 80;

/// The text with a line break in front of each word that would not fit; each line begins with `indent`
/// blanks. A word that is longer than a line stays whole, so that it can be copied.
#[must_use]
pub fn wrapped(text: &str, indent: usize) -> String {
    let mut out = String::new();
    let mut column = 0;
    for word in text.split(' ') {
        let width = table::width(word);
        if column == 0 || column + 1 + width > COLUMNS {
            if column > 0 {
                out.push('\n');
            }
            out.extend(std::iter::repeat_n(' ', indent));
            column = indent;
        } else {
            out.push(' ');
            column += 1;
        }
        out.push_str(word);
        column += width;
    }
    out.push('\n');
    out
}

/// `28 times in 14 min 3 s, the last time 2.0 s ago`. Times are milliseconds since 1970.
#[must_use]
pub fn times(count: u64, first: u64, last: u64, now: u64) -> String {
    let ago = duration(now.saturating_sub(last));
    match count {
        0 | 1 => format!("Once, {ago} ago."),
        _ => format!("{count} times in {}, the last time {ago} ago.", duration(last.saturating_sub(first))),
    }
}

#[must_use]
pub fn counted(count: u64, one: &str, many: &str) -> String {
    match count {
        1 => format!("1 {one}"),
        _ => format!("{} {many}", tidegate_model::refusals::text::grouped(count)),
    }
}

/// `2026-12-24 09:35:02Z` of a time in milliseconds since 1970.
#[must_use]
pub fn utc(millis: u64) -> String {
    let text = rfc3339(Wall(millis)).replace('T', " ");
    format!("{}Z", text.split('.').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_dates_in_utc() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00Z"),
            (951_782_399, "2000-02-28 23:59:59Z"),
            (951_782_400, "2000-02-29 00:00:00Z"),
            (1_772_323_200, "2026-03-01 00:00:00Z"),
            (1_798_761_599, "2026-12-31 23:59:59Z"),
        ] {
            assert_eq!(utc(seconds * 1000), text);
        }
    }

    #[test]
    fn lines_fit_a_terminal_and_long_words_stay_whole() {
        let long = "x".repeat(100);
        let text = wrapped(&format!("{} {long} end", "word ".repeat(30).trim()), 4);
        assert!(
            text.lines()
                .all(|line| line.starts_with("    ") && (line.len() <= COLUMNS || line.trim() == long))
        );
        assert_eq!(text.split_whitespace().count(), 32);
    }

    #[test]
    fn counts_read_like_a_sentence() {
        assert_eq!(times(1, 0, 0, 2000), "Once, 2.0 s ago.");
        assert_eq!(times(28, 0, 840_000, 841_000), "28 times in 14 min 0 s, the last time 1.0 s ago.");
        assert_eq!(counted(1, "message", "messages"), "1 message");
        assert_eq!(counted(3404, "message", "messages"), "3,404 messages");
    }
}
