//! When a link on a metered connection probes an unmetered route, in order to move there. Pure.
//!
//! The first probe comes once the route has lasted [`STABLE_TIME`]. Each probe doubles the pause before the next one.
//! That includes a successful one, since the attempt that follows may still end up on the metered link.

use std::time::Duration;

use tidegate_model::Mono;

/// A vehicle that passes a hotspot is to keep its connection.
const STABLE_TIME: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The schedule of the probes of one unmetered route.
#[derive(Debug, Default)]
pub(super) struct RouteProbeSchedule {
    /// When the route has lasted long enough. `None`: there is no such route.
    stable_at: Option<Mono>,
    paused_until: Mono,
    pause: Duration,
    is_running: bool,
}

impl RouteProbeSchedule {
    /// Begins anew, because a new connection would take another route. `is_wanted`: the link may move there.
    pub(super) fn on_route(&mut self, is_wanted: bool, now: Mono) {
        *self =
            Self { stable_at: is_wanted.then(|| now + STABLE_TIME), pause: STABLE_TIME, ..Self::default() };
    }

    #[inline]
    pub(super) fn due(&self) -> Option<Mono> {
        let stable_at = self.stable_at?;
        (!self.is_running).then(|| stable_at.max(self.paused_until))
    }

    pub(super) fn begin(&mut self) {
        self.is_running = true;
    }

    /// Returns whether the route has stayed the same during the probe.
    pub(super) fn end(&mut self, now: Mono) -> bool {
        if !std::mem::take(&mut self.is_running) {
            return false;
        }
        self.pause = (2 * self.pause).min(PAUSE_MAX);
        self.paused_until = now + self.pause;
        true
    }

    pub(super) fn end_pause(&mut self, now: Mono) {
        self.pause = STABLE_TIME;
        self.paused_until = now;
    }
}
