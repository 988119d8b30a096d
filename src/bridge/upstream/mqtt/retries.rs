//! A working connection tries what the central broker has rejected, since it may last for weeks.
//!
//! A filter takes a SUBSCRIBE. The version and the will take a new login. So do the state messages, because
//! only the first ones of a connection are acknowledged. `filters` and `login_fallback` keep the pauses.
//!
//! Many brokers keep a connection whose token or certificate has expired. It could not be replaced, so no try
//! risks it.

use tidegate_model::Mono;

use super::{MqttClient, Stage};
use crate::presence::PresenceTopic;
use crate::requests::UpstreamOutcome;

impl MqttClient {
    /// When the next try is due.
    pub(super) fn retry_at(&self) -> Option<Mono> {
        if self.stage != Stage::Open {
            return None;
        }
        match self.request_deadline {
            Some(_) => self.allowed_relogin_at(),
            None => Mono::earliest([self.allowed_relogin_at(), self.filter_retry_at]),
        }
    }

    pub(super) fn retry_if_due(&mut self, now: Mono) {
        if self.retry_at().is_none_or(|at| at > now) {
            return;
        }
        if self.allowed_relogin_at().is_some_and(|at| at <= now) {
            self.relogin_at = None;
            self.login_fallback.begin_relogin(self.address);
            self.outcomes.push_back(UpstreamOutcome::LoginOutdated);
        } else {
            self.filters.retry(!self.is_login_expired, now);
            self.send_next_request(now);
        }
    }

    fn allowed_relogin_at(&self) -> Option<Mono> {
        if self.is_login_expired { None } else { self.relogin_at }
    }

    pub(super) fn plan_filter_retry(&mut self) {
        self.filter_retry_at = self.filters.retry_at(!self.is_login_expired);
    }

    /// Decides whether and when this connection is replaced. A late PUBACK of a state message changes that.
    pub(super) fn plan_relogin(&mut self, now: Mono) {
        let misses_presence = self.misses_presence();
        if misses_presence && self.login_mode.presence {
            self.login_fallback.rejected_presence(self.address, now);
        }
        self.relogin_at = self.login_fallback.relogin_at(self.address, misses_presence);
    }

    /// Whether the central broker lacks the will or a state message of this connection.
    pub(super) fn misses_presence(&self) -> bool {
        // Count an unacknowledged online state as missing, since the broker still shows the last connection's will.
        let is_ignored = self.presence_reporter.awaits(PresenceTopic::Online)
            && self.login_fallback.has_accepted_online(self.address);
        self.lacks_presence() || self.presence_reporter.is_any_rejected() || is_ignored
    }
}
