//! Whether the next message may be sent, and the timer that asks again. Pure.
//!
//! | part | blocks a message until a time | until an event |
//! |---|---|---|
//! | `connector` | | the bridge is connected |
//! | `rate_limit` | earlier messages are paid for | |
//! | `subscribers` | the next test for a subscriber | the window has a message, and room for it |
//! | `budget` | | its own timer for that priority, a grant, or the count is on disk |
//! | `subscribe_first` | | a SUBSCRIBE is written |
//! | `rejections` | a pause ends, or a retry is due | a suspected message is acknowledged |
//! | `rate_discovery` | the next turn at the detected rate | fewer messages are in flight |

use tidegate_model::Mono;

/// Whether one part of a link lets the next message leave, and if not, when to ask again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum SendPermission {
    /// The message may leave.
    Now,
    /// The message must wait. Ask again at this time, or after an earlier event.
    At(Mono),
    /// The message must wait for something that wakes the link anyway, such as an acknowledgement.
    OnEvent,
}

impl SendPermission {
    /// Blocks a message until `at`, unless that time has come.
    #[inline]
    pub(crate) fn not_before(at: Mono, now: Mono) -> Self {
        if at > now { Self::At(at) } else { Self::Now }
    }

    /// Lets a message leave if `is_allowed`. Otherwise the message waits, without a timer, for an event such
    /// as an acknowledgement.
    #[inline]
    pub(crate) fn now_if(is_allowed: bool) -> Self {
        if is_allowed { Self::Now } else { Self::OnEvent }
    }

    /// When to check again whether the message may be sent. `None`: it may leave now, or waits for an event.
    #[inline]
    pub(crate) fn resume_at(self) -> Option<Mono> {
        match self {
            Self::At(at) => Some(at),
            Self::Now | Self::OnEvent => None,
        }
    }
}

/// Wakes a link when a delay of its next message ends, such as one that a rate limit has imposed.
#[derive(Debug, Default)]
pub(super) struct ResumeTimer {
    at: Option<Mono>,
}

impl ResumeTimer {
    /// Whether `clearance` lets the next message leave now. If the message must wait until a certain time,
    /// this sets the timer to wake the link then.
    #[inline]
    pub(super) fn passes(&mut self, permission: SendPermission) -> bool {
        self.schedule(permission);
        permission == SendPermission::Now
    }

    /// Sets the timer to wake the link at the time until which `clearance` delays the next message, if any.
    #[inline]
    pub(super) fn schedule(&mut self, permission: SendPermission) {
        if let SendPermission::At(at) = permission {
            self.at = Some(at);
        }
    }

    #[inline]
    pub(super) fn cancel(&mut self) {
        self.at = None;
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.at
    }

    pub(super) fn handle_timeout(&mut self, now: Mono) {
        self.at.take_if(|at| *at <= now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_waits_only_for_a_time_that_has_not_come() {
        assert_eq!(SendPermission::not_before(Mono(5), Mono(4)), SendPermission::At(Mono(5)));
        assert_eq!(SendPermission::not_before(Mono(5), Mono(5)), SendPermission::Now);
        assert_eq!(SendPermission::not_before(Mono(5), Mono(6)), SendPermission::Now);
    }

    #[test]
    fn only_a_wait_for_a_time_sets_the_timer() {
        let mut timer = ResumeTimer::default();
        assert!(timer.passes(SendPermission::now_if(true)));
        assert!(!timer.passes(SendPermission::now_if(false)));
        assert_eq!(timer.next_deadline(), None);
        assert!(!timer.passes(SendPermission::At(Mono(5))));
        assert_eq!(timer.next_deadline(), Some(Mono(5)));
    }

    #[test]
    fn the_last_named_time_stays_through_answers_without_a_time() {
        let mut timer = ResumeTimer::default();
        for clearance in [
            SendPermission::At(Mono(5)),
            SendPermission::At(Mono(9)),
            SendPermission::Now,
            SendPermission::OnEvent,
        ] {
            timer.schedule(clearance);
        }
        assert_eq!(timer.next_deadline(), Some(Mono(9)));
    }

    #[test]
    fn the_timer_ends_at_its_time_or_when_it_is_cancelled() {
        let mut timer = ResumeTimer::default();
        timer.schedule(SendPermission::At(Mono(5)));
        timer.handle_timeout(Mono(4));
        assert_eq!(timer.next_deadline(), Some(Mono(5)));
        timer.handle_timeout(Mono(5));
        assert_eq!(timer.next_deadline(), None);

        timer.schedule(SendPermission::At(Mono(9)));
        timer.cancel();
        assert_eq!(timer.next_deadline(), None);
    }
}
