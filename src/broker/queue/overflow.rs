//! Bounds of a queue and what happens at them.

use tidegate_model::glob::pattern_matches;
use tidegate_model::{Limits, Overflow, QueueLimits};

use super::Queue;

/// Bytes of unsettled messages that a queue without a copy in the store may hold when no explicit bound is
/// set.
pub(crate) const VOLATILE_QUEUE_BYTES_MAX: u64 = 16 << 20;

/// Messages by which a queue that drops its oldest ones may exceed its bound while those are read back from
/// the disk.
pub(crate) const DROP_OVERSHOOT_MESSAGES_MAX: u64 = 1024;

/// What a full queue makes of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It fits.
    Accept,
    /// Its publisher is told to keep it.
    Refuse,
    /// It is dropped for this queue.
    DropNew,
    /// It is accepted; the oldest waiting messages make room.
    DropOldest,
    /// It is accepted on a full disk, and as much of the oldest messages of the longest backlog there goes.
    Replace,
    /// The same, but only messages go for which the disk is full too.
    ReplaceCapped,
}

/// The bounds for the queue called `name` (a client identifier, or `$share/group/filter`): those of the first
/// rule that matches, otherwise the general ones.
pub(crate) fn limits_for(limits: &Limits, name: &str) -> QueueLimits {
    let rule = limits.queue_rules.iter().find(|rule| pattern_matches(&rule.client_pattern, name));
    rule.map_or(limits.queue, |rule| rule.limits)
}

/// `queue` after `size` more bytes in one more message stays within `limits`, or what to do.
pub fn verdict(limits: &QueueLimits, messages: u64, bytes: u64, size: u32) -> Verdict {
    let fits = limits.messages_max.is_none_or(|max| messages < max)
        && limits.bytes_max.is_none_or(|max| bytes.saturating_add(u64::from(size)) <= max);
    match limits.overflow {
        _ if fits => Verdict::Accept,
        Overflow::Reject | Overflow::Block => Verdict::Refuse,
        Overflow::DropTail => Verdict::DropNew,
        Overflow::DropHead => Verdict::DropOldest,
    }
}

impl Queue {
    /// It is empty, or would take a message of `size` bytes even if it held `times` as much.
    pub(crate) fn has_room_to_spare(&self, times: u64, size: u32) -> bool {
        self.messages == 0
            || verdict(&self.limits, self.messages * times, self.bytes * times, size) == Verdict::Accept
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::limits::QueueRule;

    use super::*;

    #[test]
    fn a_star_stands_for_any_run_of_characters() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("a*c", "abbc", true),
            ("a*c", "abbcd", false),
            ("*line-*", "production-line-7", true),
            ("a*b*c", "aXbXbXc", true),
            ("abc", "abcd", false),
            ("", "", true),
            ("**", "x", true),
        ] {
            assert_eq!(pattern_matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn the_first_rule_that_matches_wins() {
        let rule = |pattern: &str, max| QueueRule {
            client_pattern: pattern.into(),
            limits: QueueLimits { messages_max: Some(max), ..QueueLimits::default() },
        };
        let limits = Limits { queue_rules: vec![rule("a*", 1), rule("*", 2)], ..Limits::default() };
        assert_eq!(limits_for(&limits, "abc").messages_max, Some(1));
        assert_eq!(limits_for(&limits, "xyz").messages_max, Some(2));
    }

    #[test]
    fn a_bound_is_reached_by_count_or_by_bytes() {
        let mut limits =
            QueueLimits { messages_max: Some(2), bytes_max: Some(100), ..QueueLimits::default() };
        assert_eq!(verdict(&limits, 1, 50, 50), Verdict::Accept);
        assert_eq!(verdict(&limits, 2, 50, 1), Verdict::Refuse);
        limits.overflow = Overflow::DropTail;
        assert_eq!(verdict(&limits, 1, 50, 51), Verdict::DropNew);
        limits.overflow = Overflow::DropHead;
        assert_eq!(verdict(&limits, 2, 50, 1), Verdict::DropOldest);
    }
}
