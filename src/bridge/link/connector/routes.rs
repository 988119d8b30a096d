//! What a new route does to the pause, and the move of a working connection to an unmetered route.

use tidegate_model::Mono;

use super::Connector;
use crate::config::kind::ProtocolKind;
use crate::status::LinkState;
use crate::targets::{Failback, ReturnStep};

/// A connection that is left for an unmetered route.
#[derive(Debug)]
pub(super) struct MoveToUnmetered {
    /// Awaits the central broker's last messages, as a failback does. `None`: none are awaited.
    drain: Option<Failback>,
}

impl Connector {
    /// Sets whether the connection, or else the next attempt, uses an unmetered interface.
    pub(in crate::link) fn set_unmetered(&mut self, is_unmetered: bool) {
        self.is_unmetered = is_unmetered;
    }

    pub(in crate::link) fn is_rejected(&self) -> bool {
        self.is_rejected
    }

    /// Ends the pause for an attempt over a new route. A metered one still waits until the budget has earned what
    /// earlier attempts have cost, or a flapping modem would spend it.
    pub(in crate::link) fn on_new_route(&mut self, now: Mono) {
        self.failed_logins.end_pauses(false, now);
        // Reset the backoff to keep the next pauses short, since DNS often works only a moment after the route.
        if !self.backoff.alarm() {
            self.backoff.reset();
        }
        self.attempt_when_paid(now);
    }

    /// Starts an attempt, or pauses until the budget can pay for one.
    pub(super) fn attempt_when_paid(&mut self, now: Mono) {
        if self.is_unmetered || self.paid_at <= now {
            return self.start_attempt(now);
        }
        self.state = LinkState::Backoff;
        self.is_paused_by_budget = true;
        self.deadline = Some(self.alarm_attempts.end_of_pause(self.paid_at).max(now));
    }

    /// Makes the link reconnect once nothing is in flight in either direction.
    pub(in crate::link) fn begin_move(&mut self, kind: ProtocolKind, now: Mono) {
        self.begin_renewal();
        // Wait for the broker's last incoming messages only with MQTT, since the other protocols receive none.
        self.moving =
            Some(MoveToUnmetered { drain: (kind == ProtocolKind::Mqtt).then(|| Failback::draining(now)) });
    }

    /// The next step before the link reconnects to the same address. Only a move has any before
    /// [`ReturnStep::Go`]. `is_drained`: all incoming messages are stored and acknowledged.
    pub(in crate::link) fn next_return_step(&mut self, is_drained: bool, now: Mono) -> ReturnStep {
        match &mut self.moving {
            Some(MoveToUnmetered { drain: Some(drain) }) => drain.next_return_step(is_drained, true, now),
            _ => ReturnStep::Go { forget: false },
        }
    }
}

impl MoveToUnmetered {
    pub(super) fn on_pong(&mut self, is_drained: bool) {
        if let Some(drain) = &mut self.drain {
            drain.handle_pong(is_drained);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.drain.as_ref()?.next_deadline()
    }

    pub(super) fn handle_timeout(&mut self, now: Mono) {
        if self.next_deadline().is_some_and(|at| at <= now) {
            self.drain = None;
        }
    }
}
