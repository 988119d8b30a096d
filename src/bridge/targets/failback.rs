//! While a standby is in use: health checks of the primary, and the return.
//!
//! A link that does not know whether its addresses are one cluster finds out on the way back, while nothing
//! is in flight: it logs in at the primary and asks the standby for a PINGRESP. If that comes, each has
//! sessions of its own.

use tidegate_model::Mono;

/// Longest pause between two health checks of a primary that responds, in milliseconds.
const CHECK_PAUSE_MILLIS_MAX: u64 = 15_000;
/// Shortest pause between two health checks, in milliseconds.
const CHECK_PAUSE_MILLIS_MIN: u64 = 50;
/// The number of health checks within `back_after`.
const HEALTH_CHECKS: u64 = 4;
/// While the primary is down, the pause grows by up to this factor.
const OFFLINE_BACKOFF_FACTOR: u64 = 4;
/// The longest wait for the standby's remaining messages before the link leaves it, in milliseconds.
const PARTING_MILLIS_MAX: u64 = 10_000;

/// The time within which a cluster ends a connection after a login at another node, in milliseconds.
const TAKEOVER_MILLIS: u64 = 1_000;

/// How thorough a health check of the primary is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCheckDepth {
    /// The check only opens a connection, TLS included.
    Connect,
    /// The check logs in, and disconnects at once.
    Login,
}

/// The next step of the return from a standby to the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnStep {
    /// Nothing yet.
    Wait,
    /// Ask the standby for a PINGRESP.
    Ask,
    /// Leave the standby.
    Go {
        /// Whether the link's session at the standby is to end.
        forget: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The standby is in use.
    InUse,
    /// Nothing new is sent.
    Draining,
    /// A health check logs in at the primary, to see whether that ends the connection to the standby.
    TestingLogin,
    /// A PINGREQ to the standby awaits its response. The standby's pending messages arrive before that.
    Asking,
    /// The standby has responded to the ping, and has sent nothing else.
    Drained,
}

/// Schedules the health checks of the primary while a standby is in use, and leads through the return.
#[derive(Clone, Debug)]
pub struct Failback {
    /// The pause between two health checks of a primary that responds.
    shortest_millis: u64,
    pause_millis: u64,
    check_at: Mono,
    /// The health check that is in progress.
    running: Option<HealthCheckDepth>,
    /// When the last test login ended.
    logged_in_at: Option<Mono>,
    /// Since when the primary has passed every health check.
    healthy_since: Option<Mono>,
    phase: Phase,
    /// Whether the primary has accepted the test login of this return.
    has_tested_login: bool,
    leave_by: Option<Mono>,
}

impl Failback {
    pub fn new(back_after_millis: u64, now: Mono) -> Self {
        let shortest_millis =
            (back_after_millis / HEALTH_CHECKS).clamp(CHECK_PAUSE_MILLIS_MIN, CHECK_PAUSE_MILLIS_MAX);
        Self {
            shortest_millis,
            pause_millis: shortest_millis,
            check_at: now.plus_millis(shortest_millis),
            running: None,
            logged_in_at: None,
            healthy_since: None,
            phase: Phase::InUse,
            has_tested_login: false,
            leave_by: None,
        }
    }

    /// Only the steps of the return, for a link that leaves a working connection for another reason.
    pub(crate) fn draining(now: Mono) -> Self {
        Self { phase: Phase::Draining, ..Self::new(0, now) }
    }

    pub(crate) fn is_primary_healthy(&self) -> bool {
        self.healthy_since.is_some()
    }

    pub(crate) fn running(&self) -> Option<HealthCheckDepth> {
        self.running
    }

    pub(crate) fn is_returning(&self) -> bool {
        self.phase != Phase::InUse
    }

    /// Whether a test login is in progress, or has ended within [`TAKEOVER_MILLIS`].
    pub(crate) fn has_just_logged_in(&self, now: Mono) -> bool {
        let is_recent = self.logged_in_at.is_some_and(|at| now.millis_since(at) < TAKEOVER_MILLIS);
        is_recent || self.running == Some(HealthCheckDepth::Login)
    }

    pub fn next_deadline(&self) -> Option<Mono> {
        debug_assert!(
            self.phase != Phase::Asking || self.leave_by.is_some(),
            "the wait for the PINGRESP has a deadline"
        );
        match self.phase {
            Phase::InUse | Phase::TestingLogin if self.running.is_some() => None,
            Phase::InUse | Phase::TestingLogin => Some(self.check_at),
            Phase::Draining | Phase::Asking => self.leave_by,
            Phase::Drained => None,
        }
    }

    pub fn poll_health_check(&mut self, are_independent: bool, now: Mono) -> Option<HealthCheckDepth> {
        let is_due = matches!(self.phase, Phase::InUse | Phase::TestingLogin) && self.check_at <= now;
        if self.running.is_some() || !is_due {
            return None;
        }
        // Log in only at an independent primary or for the final test: in a cluster, a login ends the connection
        // in use.
        let needs_login = are_independent || self.phase == Phase::TestingLogin;
        self.running = Some(if needs_login { HealthCheckDepth::Login } else { HealthCheckDepth::Connect });
        self.running
    }

    /// Records the result of a health check. Returns `true` if it has failed during the return, which is cancelled.
    pub(crate) fn record_health_check(
        &mut self,
        is_healthy: bool,
        back_after_millis: u64,
        now: Mono,
    ) -> bool {
        if self.running.take() == Some(HealthCheckDepth::Login) {
            self.logged_in_at = Some(now);
        }
        if !is_healthy {
            self.healthy_since = None;
            self.check_at = now.plus_millis(self.pause_millis);
            self.pause_millis = (2 * self.pause_millis).min(OFFLINE_BACKOFF_FACTOR * self.shortest_millis);
            return std::mem::replace(&mut self.phase, Phase::InUse) != Phase::InUse;
        }
        self.pause_millis = self.shortest_millis;
        self.check_at = now.plus_millis(self.pause_millis);
        let since = *self.healthy_since.get_or_insert(now);
        match self.phase {
            Phase::TestingLogin => {
                self.phase = Phase::Draining;
                self.has_tested_login = true;
                self.leave_by = None;
            }
            Phase::InUse if now.millis_since(since) >= back_after_millis => {
                self.phase = Phase::Draining;
                self.has_tested_login = false;
                self.leave_by = None;
            }
            _ => {}
        }
        false
    }

    pub(crate) fn postpone(&mut self, at: Mono) {
        self.check_at = self.check_at.max(at);
    }

    pub(crate) fn hasten(&mut self, now: Mono) {
        self.check_at = self.check_at.min(now.plus_millis(self.pause_millis));
    }

    /// The next step of the return. `is_known`: it is known whether the addresses are one cluster.
    pub fn next_return_step(&mut self, is_idle: bool, is_known: bool, now: Mono) -> ReturnStep {
        let leave_by = *self.leave_by.get_or_insert(now.plus_millis(PARTING_MILLIS_MAX));
        match self.phase {
            Phase::Drained => ReturnStep::Go { forget: true },
            Phase::Draining | Phase::Asking if now >= leave_by => ReturnStep::Go { forget: false },
            Phase::Draining if is_idle && (is_known || self.has_tested_login) => {
                self.phase = Phase::Asking;
                ReturnStep::Ask
            }
            Phase::Draining if is_idle => {
                self.phase = Phase::TestingLogin;
                self.check_at = now;
                ReturnStep::Wait
            }
            _ => ReturnStep::Wait,
        }
    }

    /// Records the standby's response to a ping. Returns `true` if the connection has survived a login at the
    /// primary, so that the two are not one cluster.
    pub(crate) fn handle_pong(&mut self, is_idle: bool) -> bool {
        let was_asked = self.phase == Phase::Asking;
        if was_asked {
            self.phase = if is_idle { Phase::Drained } else { Phase::Draining };
        }
        was_asked && self.has_tested_login
    }
}
