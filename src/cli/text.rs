//! Sentences that several commands share.

pub use tidegate_model::text::counted;
use tidegate_model::text::duration;
pub use tidegate_model::text::wrap::{COLUMNS, wrapped};

/// `28 times in 14 min, most recently 2.0 s ago.` Times are milliseconds since 1970.
pub fn times(count: u64, first: u64, last: u64, now: u64) -> String {
    let ago = duration(now.saturating_sub(last));
    match count {
        0 | 1 => format!("Once, {ago} ago."),
        _ => format!("{count} times in {}, most recently {ago} ago.", duration(last.saturating_sub(first))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_read_like_a_sentence() {
        assert_eq!(times(1, 0, 0, 2000), "Once, 2.0 s ago.");
        assert_eq!(times(28, 0, 840_000, 841_000), "28 times in 14 min, most recently 1.0 s ago.");
        assert_eq!(counted(1, "message", "messages"), "1 message");
        assert_eq!(counted(3404, "message", "messages"), "3,404 messages");
    }
}
