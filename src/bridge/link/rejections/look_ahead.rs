//! Reaches the messages behind a window that is full of deferred ones.
//!
//! The link *bypasses* all messages of the window: they stay queued at the local broker, which delivers the
//! ones behind them. When one of those is accepted, or none is left to try, the bridge attaches to the local
//! broker anew. Then all come back in their order, and those that had failed are recognized by topic and
//! time.

use std::collections::VecDeque;

use tidegate_model::{Mono, Wall};

use super::{RejectionAction, SOON_MILLIS, SuspicionState};
use crate::link::window::{Entry, QUARANTINED_MAX, Window};

/// Skips a window full of failing messages, to test whether the central broker accepts those queued behind.
#[derive(Debug, Default)]
pub(super) struct LookAhead {
    phase: Phase,
    /// Identifies each failed message that was left in the local broker's queue, to recognize it when it is
    /// delivered again: its topic, time of publication and [`Entry::first_sequence`].
    bypassed: Vec<(Box<str>, Wall, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Off,
    /// The messages queued behind the failing ones are being tried. `skips_topics`: those on a topic that has
    /// failed are skipped too, since they would overtake messages that were skipped unsent.
    Looking { until: Mono, skips_topics: bool },
    /// The link is reopening its sessions at the local broker, to get the skipped messages delivered again.
    Returning,
}

impl LookAhead {
    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.phase != Phase::Off
    }

    #[inline]
    pub(super) fn is_returning(&self) -> bool {
        self.phase == Phase::Returning
    }

    /// The number of failed messages that were left in the local broker's queue in order to try later ones,
    /// and are not back in the window.
    #[inline]
    pub(super) fn suspended(&self) -> usize {
        self.bypassed.len()
    }

    /// When the link stops waiting for messages queued behind the failing ones, and returns to those it has
    /// skipped. `None`: no later messages are being tried.
    pub(super) fn until(&self) -> Option<Mono> {
        if let Phase::Looking { until, .. } = self.phase { Some(until) } else { None }
    }

    /// Empties the window but leaves its messages queued at the local broker, which then delivers the ones
    /// behind them. That tests whether the central broker accepts any others.
    pub(super) fn bypass_window(
        &mut self,
        window: &mut Window,
        actions: &mut VecDeque<RejectionAction>,
        now: Mono,
    ) {
        debug_assert!(window.in_flight() == 0, "I6: no message in flight is left to be delivered again");
        let mut skips_topics = matches!(self.phase, Phase::Looking { skips_topics: true, .. });
        for entry in window.take_all() {
            let message = entry.message();
            let is_suspended = entry.state().is_suspended();
            skips_topics |= !is_suspended;
            if is_suspended && self.bypassed.len() < QUARANTINED_MAX.into() {
                self.bypassed.push((message.topic().into(), message.published(), entry.first_sequence()));
            }
            actions.push_back(RejectionAction::Bypass(entry));
        }
        self.phase = Phase::Looking { until: now.plus_millis(SOON_MILLIS), skips_topics };
    }

    /// Adds a delivery to the window while failed messages have been skipped in order to try later ones.
    /// Returns an action instead if this delivery must be skipped too. `newest_accepted` is the highest
    /// [`Entry::first_sequence`] that the central broker has accepted.
    #[inline(never)]
    pub(super) fn admit(
        &mut self,
        entry: Entry,
        window: &mut Window,
        newest_accepted: u64,
    ) -> Option<RejectionAction> {
        let topic = entry.message().topic();
        let published = entry.message().published();
        let known = self.bypassed.iter().position(|(other, at, _)| **other == *topic && *at == published);
        match (self.phase, known) {
            // Skip a delivery on the topic of a skipped message, so that it cannot overtake the unsent ones.
            (Phase::Looking { skips_topics: true, .. }, _)
                if self.bypassed.iter().any(|(other, ..)| **other == *topic) =>
            {
                return Some(RejectionAction::Bypass(entry));
            }
            (Phase::Off, Some(index)) => {
                let (.., first_sequence) = self.bypassed.remove(index);
                // Restore a skipped message's state: retry it at once if the broker has accepted a later message,
                // and otherwise defer it.
                let state = if first_sequence < newest_accepted {
                    SuspicionState::Resumed
                } else {
                    SuspicionState::Deferred
                };
                window.push_returned(entry, state, first_sequence);
            }
            _ => window.push(entry),
        }
        None
    }

    /// Stops trying the messages behind the failing ones, and asks for the skipped ones to be delivered
    /// again.
    pub(super) fn end(&mut self, actions: &mut VecDeque<RejectionAction>) {
        if self.until().is_some() {
            self.phase = Phase::Returning;
            actions.push_back(RejectionAction::Reattach);
        }
    }

    /// Stops skipping failed messages, because the link's sessions at the local broker have ended. Returns
    /// whether the link ended them on purpose, to get the skipped messages delivered again.
    pub(super) fn detached(&mut self) -> bool {
        std::mem::take(&mut self.phase) == Phase::Returning
    }
}
