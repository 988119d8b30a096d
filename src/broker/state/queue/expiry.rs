//! The state of a queue's search for expired messages, and its age limit.

use tidegate_model::{Calendar, Mono, Overflow, QueueLimits, Wall};

use super::Queue;

/// The least time between two searches of one queue for expired messages. Each may cost a useless disk read.
pub(crate) const PASS_MILLIS_MIN: u64 = 600_000;
/// The most searches in a row that may come sooner. A queue earns one more in each [`PASS_MILLIS_MIN`].
const PROMPT_PASSES_MAX: u64 = 8;

/// The state of the next pass that removes a queue's expired messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExpiryPass {
    /// No pass is planned: the queue has a consumer, or its first messages do not expire.
    #[default]
    None,
    /// A pass starts at this time.
    Due(Mono),
    /// A pass is running, and the pending page is for it.
    Reading,
}

impl ExpiryPass {
    /// Whether a pass at `due` would begin sooner than this one.
    #[inline]
    pub(crate) fn is_later_than(self, due: Mono) -> bool {
        match self {
            Self::None => true,
            Self::Due(planned) => due < planned,
            Self::Reading => false,
        }
    }
}

/// Whether a queue holds messages that expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiryState {
    No,
    /// One has joined, the queue was recovered with unknown content, or it has an age limit.
    Maybe,
    /// As `Maybe`, and a pass has seen the front of the filling queue when so many messages had left it.
    FrontSeen {
        departed: u32,
    },
}

impl ExpiryState {
    /// The state of an empty queue. With an age limit, each message that joins will expire.
    pub(super) fn of_empty(limits: &QueueLimits) -> Self {
        if limits.age_secs_max.is_some() { Self::Maybe } else { Self::No }
    }
}

impl Queue {
    #[inline]
    pub(crate) fn age_secs_max(&self) -> Option<u32> {
        self.limits.age_secs_max
    }

    /// When a message whose age counts from `since` reaches the queue's age limit.
    pub(crate) fn too_old_at(&self, since: Wall, calendar: &Calendar) -> Option<Wall> {
        self.limits.age_secs_max.map(|secs| calendar.due(since, since.plus_secs(secs.into())))
    }

    /// Whether a message whose age counts from `since` has reached the queue's age limit.
    pub(crate) fn is_too_old(&self, since: Wall, calendar: &Calendar, now: Wall) -> bool {
        self.too_old_at(since, calendar).is_some_and(|at| at <= now)
    }

    /// As [`is_too_old`](Self::is_too_old), at the time of the queue's last pass.
    pub(crate) fn was_too_old_at_last_pass(&self, since: Wall, calendar: &Calendar) -> bool {
        self.is_too_old(since, calendar, self.last_pass_at)
    }

    #[inline]
    pub(crate) fn may_contain_expiring(&self) -> bool {
        self.expiring != ExpiryState::No
    }

    /// Records that a message which expires has joined.
    pub(crate) fn record_expiring(&mut self) {
        if self.expiring == ExpiryState::No {
            self.expiring = ExpiryState::Maybe;
        }
    }

    /// Whether expired messages could soon keep new ones out: the queue may hold some, and has reached half of
    /// its limit. With `drop-head` new ones always get in.
    pub(crate) fn is_filling(&self) -> bool {
        self.may_contain_expiring() && self.limits.overflow != Overflow::DropHead && !self.is_below_half()
    }

    /// Whether the first message may be another than the last pass has found.
    pub(crate) fn has_unseen_front(&self) -> bool {
        self.expiring != ExpiryState::FrontSeen { departed: self.departed() }
    }

    /// Whether the queue's next pass may come without the usual pause.
    pub(crate) fn has_prompt_pass(&self, now: Mono) -> bool {
        self.passes_earned_at <= now.plus_millis((PROMPT_PASSES_MAX - 1) * PASS_MILLIS_MIN)
    }

    /// Records that a pass reads from the store, which uses up a prompt pass if one is left.
    pub(crate) fn count_pass_read(&mut self, now: Mono) {
        if self.has_prompt_pass(now) {
            self.passes_earned_at = self.passes_earned_at.max(now).plus_millis(PASS_MILLIS_MIN);
        }
    }

    /// Records that a pass has ended at the first message that has not expired.
    pub(crate) fn record_pass_end(&mut self, now: Wall) {
        self.last_pass_at = now;
        if self.messages == 0 {
            self.expiring = ExpiryState::of_empty(&self.limits);
        } else if self.is_filling() {
            self.expiring = ExpiryState::FrontSeen { departed: self.departed() };
        }
    }

    /// The low bits of the number of messages that have left.
    fn departed(&self) -> u32 {
        self.tail.wrapping_sub(self.messages) as u32
    }
}
