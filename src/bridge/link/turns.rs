//! Divides a full uplink between unqueued QoS 0 messages and queued ones. Pure.
//!
//! The queued ones get half of the bytes, or a sixteenth if their priority is lower. So QoS 0 that needs more
//! than the rest loses messages while a backlog drains. Turns by count would cost even a thin stream of small
//! values most of them, beside a backlog of pictures.
//!
//! Under a configured rate limit the two kinds alternate, whatever their size and priority.
//!
//! Bound: neither kind is ahead by more than its last message, so an unused share is not saved up.

use tidegate_model::Priority;

use super::rate::RateLimit;
use super::window::priority_queue::PASSED_MAX;

/// Whose turn it is.
#[derive(Debug, Default)]
pub(super) struct Qos0TurnScheduler {
    /// The bytes that queued messages may send before the next QoS 0 message. Negative while they are ahead.
    queued_credit: i64,
}

impl Qos0TurnScheduler {
    #[inline]
    pub(super) fn is_queued_due(&self) -> bool {
        self.queued_credit > 0
    }

    /// Counts a QoS 0 message of `priority`. `queued` is the highest priority of the waiting queued messages.
    #[inline]
    pub(super) fn sent_qos0(&mut self, bytes: u64, priority: Priority, queued: Option<Priority>) {
        let is_higher = queued.is_some_and(|queued| priority < queued);
        let earned = if is_higher { bytes.div_ceil(PASSED_MAX.into()) } else { bytes };
        self.queued_credit = self.queued_credit.min(0) + earned as i64;
    }

    /// Counts the turn of a queued message or a pack. `bytes` is `None` if none could leave.
    #[inline]
    pub(super) fn sent_queued(&mut self, bytes: Option<u64>, rate_limit: &RateLimit) {
        self.queued_credit = match (bytes, rate_limit.is_bounded()) {
            (Some(bytes), false) => self.queued_credit.max(0) - bytes as i64,
            (None, false) | (Some(_), true) => 0,
            (None, true) => self.queued_credit.max(0),
        };
    }
}
