//! Bounds of a queue and what happens at them.

use tidegate_model::{Overflow, QueueLimits};

use super::Queue;

/// Bytes of unsettled messages that a queue without a copy in the store may hold when no explicit bound is
/// set.
pub(crate) const VOLATILE_QUEUE_BYTES_MAX: u64 = 16 << 20;

/// Messages by which a queue that drops its oldest ones may exceed its bound while those are read back from
/// the disk.
const DROP_OVERSHOOT_MESSAGES_MAX: u64 = 1024;
/// While its disk has room, such a queue may also exceed its bound by this much and one largest message.
/// Otherwise one picture would count as thousands of readings, and those behind it would be dropped.
pub(crate) const DROP_OVERSHOOT_BYTES_MAX: u64 = 4 << 20;

/// What a message may take beside its payload, which alone counts for Mosquitto's `max_queued_bytes`.
const TOPIC_AND_PROPERTIES_BYTES: u64 = 256;

/// What happens to a new message, given the limits of its queue and the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverflowOutcome {
    /// The message fits.
    Accept,
    /// The message is rejected, so that its publisher keeps it.
    Reject,
    /// The message is dropped for this queue.
    DropNew,
    /// The message is accepted, and the oldest waiting messages are dropped to make room.
    DropOldest,
    /// The message is accepted on a full disk. As many bytes are dropped from the front of the longest
    /// backlog there.
    Replace,
    /// Like `Replace`, but drops only messages whose own share of the disk is used up too.
    ReplaceCapped,
}

/// A number of messages, and their total size in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MessageAmount {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

impl MessageAmount {
    pub(crate) fn of_one(size: u32) -> Self {
        Self { messages: 1, bytes: size.into() }
    }
}

impl std::ops::Add for MessageAmount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }
}

impl std::ops::Sub for MessageAmount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(other.messages),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

/// What happens to a new message of `size` bytes in a queue that has `messages` and `bytes` already.
pub fn verdict(limits: &QueueLimits, messages: u64, bytes: u64, size: u32) -> OverflowOutcome {
    let fits = limits.messages_max.is_none_or(|max| messages < max)
        && limits.bytes_max.is_none_or(|max| bytes.saturating_add(u64::from(size)) <= max);
    match limits.overflow {
        _ if fits => OverflowOutcome::Accept,
        Overflow::Reject | Overflow::Block => OverflowOutcome::Reject,
        Overflow::DropTail => OverflowOutcome::DropNew,
        Overflow::DropHead => OverflowOutcome::DropOldest,
    }
}

impl Queue {
    /// Whether the queue exceeds both its limits and its size at the start, by
    /// [`DROP_OVERSHOOT_MESSAGES_MAX`] and also by `bytes`.
    pub(crate) fn has_overshot(&self, bytes: u64) -> bool {
        let allowed = bytes.max(DROP_OVERSHOOT_MESSAGES_MAX * self.mean_size());
        self.excess_bytes() >= self.excess_at_start + allowed
    }

    /// Ends the allowance for the size at the start, if the queue is within its limits now.
    pub(crate) fn forget_dropped_excess(&mut self) {
        if !self.is_over_bound() {
            self.excess_at_start = 0;
        }
    }

    /// The bytes above the queue's limits. Excess messages count with the mean size.
    pub(super) fn excess_bytes(&self) -> u64 {
        let messages = self.limits.messages_max.map_or(0, |max| self.messages.saturating_sub(max));
        let bytes = self.limits.bytes_max.map_or(0, |max| self.bytes.saturating_sub(max));
        bytes.max(messages * self.mean_size())
    }

    fn mean_size(&self) -> u64 {
        self.bytes.checked_div(self.messages).unwrap_or(0).max(1)
    }

    pub(crate) fn bytes_max(&self) -> Option<u64> {
        self.limits.bytes_max
    }

    /// Whether the limits leave no room for another message of the mean size.
    pub(crate) fn is_full(&self) -> bool {
        self.verdict(self.mean_size().try_into().unwrap_or(u32::MAX)) != OverflowOutcome::Accept
    }

    /// Whether a message of `size` bytes exceeds the queue's `bytes_max` by itself.
    pub(crate) fn is_too_small_for(&self, size: u32) -> bool {
        self.limits.bytes_max.is_some_and(|max| u64::from(size) > max)
    }

    /// Whether Mosquitto might queue one more message behind `content`, with `bytes_max` as its `max_queued_bytes` and with
    /// `queued_messages_max`. It counts only payloads, apart from `in_flight_bytes`, and queues a message of any
    /// size while they are below the limit.
    ///
    /// The sum of the payloads is not stored, so each message that Mosquitto could hold gets an allowance.
    pub(crate) fn has_room_as_in_mosquitto(
        &self,
        content: MessageAmount,
        queued_messages_max: Option<u64>,
        in_flight_bytes: u32,
    ) -> bool {
        let is_below_count = self.limits.messages_max.is_none_or(|max| content.messages < max);
        let Some(bytes_max) = self.limits.bytes_max else { return is_below_count };

        // Limit the messages that get an allowance. Without a count limit, Mosquitto queues at most one per byte.
        let with_allowance = content.messages.min(queued_messages_max.unwrap_or(bytes_max));
        let uncounted = with_allowance * TOPIC_AND_PROPERTIES_BYTES + u64::from(in_flight_bytes);
        is_below_count && content.bytes.saturating_sub(uncounted) < bytes_max
    }

    /// The messages that wait or are in flight.
    pub(crate) fn amount(&self) -> MessageAmount {
        MessageAmount { messages: self.messages, bytes: self.bytes }
    }

    /// Whether the queue would be within its limits with this `content`.
    pub(crate) fn would_fit(&self, content: MessageAmount) -> bool {
        self.limits.messages_max.is_none_or(|max| content.messages <= max)
            && self.limits.bytes_max.is_none_or(|max| content.bytes <= max)
    }

    /// Whether the queue may reject a transaction at its limits, or drop it.
    pub(crate) fn limits_transactions(&self) -> bool {
        match self.limits.overflow {
            Overflow::Reject | Overflow::Block => {
                self.limits.messages_max.is_some() || self.limits.bytes_max.is_some()
            }
            Overflow::DropTail => true,
            Overflow::DropHead => false,
        }
    }

    /// Whether the queue holds less than half of what its limits allow.
    pub(crate) fn is_below_half(&self) -> bool {
        self.has_room_to_spare(2, 0)
    }

    /// Whether the queue is empty, or would accept a message of `size` bytes even if it held `times` as much.
    pub(crate) fn has_room_to_spare(&self, times: u64, size: u32) -> bool {
        self.messages == 0
            || verdict(&self.limits, self.messages * times, self.bytes * times, size)
                == OverflowOutcome::Accept
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::glob::pattern_matches;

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
    fn a_bound_is_reached_by_count_or_by_bytes() {
        let mut limits =
            QueueLimits { messages_max: Some(2), bytes_max: Some(100), ..QueueLimits::default() };
        assert_eq!(verdict(&limits, 1, 50, 50), OverflowOutcome::Accept);
        assert_eq!(verdict(&limits, 2, 50, 1), OverflowOutcome::Reject);
        limits.overflow = Overflow::DropTail;
        assert_eq!(verdict(&limits, 1, 50, 51), OverflowOutcome::DropNew);
        limits.overflow = Overflow::DropHead;
        assert_eq!(verdict(&limits, 2, 50, 1), OverflowOutcome::DropOldest);
    }
}
