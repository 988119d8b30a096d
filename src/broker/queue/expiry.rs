//! The state of a queue's search for expired messages.

use tidegate_model::{Mono, Overflow};

use super::Queue;

/// The state of the next pass that removes a queue's expired messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pass {
    /// No pass is planned: the queue has a consumer, or its first messages do not expire.
    #[default]
    None,
    /// A pass starts at this time.
    Due(Mono),
    /// A pass is running, and the pending page is for it.
    Reading,
}

/// Whether a queue holds messages that expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiring {
    No,
    /// One has joined, or the queue was recovered with unknown content.
    Maybe,
    /// As `Maybe`, and a pass has seen the front of the filling queue when so many messages had left it.
    FrontSeen {
        departed: u32,
    },
}

impl Queue {
    #[inline]
    pub(crate) fn may_hold_expiring(&self) -> bool {
        self.expiring != Expiring::No
    }

    /// Records that a message which expires has joined.
    pub(crate) fn note_expiring(&mut self) {
        if self.expiring == Expiring::No {
            self.expiring = Expiring::Maybe;
        }
    }

    /// Whether expired messages could soon keep new ones out: the queue may hold some, and has reached half of
    /// its limit. With `drop-head` new ones always get in.
    pub(crate) fn is_filling(&self) -> bool {
        self.may_hold_expiring() && self.limits.overflow != Overflow::DropHead && !self.is_below_half()
    }

    /// Whether the first message may be another than the last pass has found.
    pub(crate) fn has_unseen_front(&self) -> bool {
        self.expiring != Expiring::FrontSeen { departed: self.departed() }
    }

    /// Records that a pass has ended at the first message that has not expired.
    pub(crate) fn note_pass_end(&mut self) {
        if self.messages == 0 {
            self.expiring = Expiring::No;
        } else if self.is_filling() {
            self.expiring = Expiring::FrontSeen { departed: self.departed() };
        }
    }

    /// The low bits of the number of messages that have left.
    fn departed(&self) -> u32 {
        self.tail.wrapping_sub(self.messages) as u32
    }
}
