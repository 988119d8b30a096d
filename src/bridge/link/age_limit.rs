//! The age limit of a bridge's queues, for the deliveries that the link has fetched from them. Pure.
//!
//! The link checks a message before its first send, and *sweeps* all that it has buffered at intervals, so that old
//! messages leave in an outage too. One that was sent before is completed: the central broker may have it.
//! Jobs and copies of retained messages are exempt.
//!
//! So that no message grows too old on a working uplink, a pack waits for at most half of the time that its
//! messages have left.

use std::sync::Arc;
use std::time::Duration;

use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::limits::age::sweep_interval;
use tidegate_model::{Calendar, Delivery, Message, Mono, Priority, Wall};

use super::window::Entry;

/// The age limit of each of a link's queues, and when to look for the messages that have reached it.
#[derive(Debug, Default)]
pub(super) struct AgeLimit {
    secs: [Option<u32>; Priority::ALL.len()],
    calendar: Arc<Calendar>,
    /// `None`: no queue has a limit.
    sweep_at: Option<Mono>,
}

impl AgeLimit {
    pub(super) fn set_calendar(&mut self, calendar: Arc<Calendar>) {
        self.calendar = calendar;
    }

    /// Sets the limit of the queue of `priority`, as the local broker has told it.
    pub(super) fn set(&mut self, priority: Priority, secs: Option<u32>, now: Mono) {
        self.secs[priority as usize] = secs;
        self.sweep_at = Mono::earliest([self.sweep_at, self.sweep_after(now)]);
    }

    /// Whether any queue has a limit.
    #[inline]
    pub(super) fn is_set(&self) -> bool {
        self.sweep_at.is_some()
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.sweep_at
    }

    /// Whether a sweep is due. If so, the next one is scheduled.
    pub(super) fn take_sweep(&mut self, now: Mono) -> bool {
        let is_due = self.sweep_at.is_some_and(|at| at <= now);
        if is_due {
            self.sweep_at = self.sweep_after(now);
        }
        is_due
    }

    /// The limit that applies to `delivery` from the queue of `priority`, if any.
    pub(super) fn age_max(&self, priority: Priority, delivery: &Delivery) -> Option<Duration> {
        let secs = self.secs[priority as usize]?;
        (!is_exempt(delivery)).then(|| Duration::from_secs(secs.into()))
    }

    /// The milliseconds until `message` reaches the limit of the queue of `priority`, if that has one.
    #[inline]
    pub(super) fn millis_left(&self, priority: Priority, message: &Message, now: Wall) -> Option<u64> {
        let millis_max = u64::from(self.secs[priority as usize]?) * 1000;
        Some(millis_max.saturating_sub(self.calendar.age_millis(message.published(), now)))
    }

    #[inline]
    pub(super) fn is_reached(&self, priority: Priority, message: &Message, now: Wall) -> bool {
        self.millis_left(priority, message, now) == Some(0)
    }

    /// Whether an entry of the window has a limit, and has reached it at the time `at`.
    pub(super) fn is_past(&self, entry: &Entry, at: Wall) -> bool {
        let is_spared = entry.is_pack() || entry.is_exempt_from_age_max();
        !is_spared && self.is_reached(entry.priority(), entry.message(), at)
    }

    /// Whether an entry of the window is to be dropped for its age.
    pub(super) fn is_too_old(&self, entry: &Entry, now: Wall) -> bool {
        entry.first_sequence() == 0 && self.is_past(entry, now)
    }

    fn sweep_after(&self, now: Mono) -> Option<Mono> {
        self.secs.iter().flatten().min().map(|secs| now + sweep_interval(*secs))
    }
}

/// Whether the local broker has marked `delivery` as a job or as the copy of a retained message.
#[inline]
pub(super) fn is_exempt(delivery: &Delivery) -> bool {
    DeliveryMark::of(delivery.subscription_ids.as_deref()).is_some()
}
