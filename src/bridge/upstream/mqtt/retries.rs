//! A working connection tries what the central broker has rejected, since it may last for weeks.
//!
//! A filter takes a SUBSCRIBE. The version and the will take a new login. So do the state messages, because
//! only the first ones of a connection are acknowledged. `filters` and `login_fallback` keep the pauses.

use tidegate_model::Mono;

use super::{Session, Stage};
use crate::orders::Outcome;

impl Session {
    /// When the next try is due.
    pub(super) fn retry_at(&self) -> Option<Mono> {
        if self.stage != Stage::Open {
            return None;
        }
        match self.request_deadline {
            Some(_) => self.relogin_at,
            None => Mono::earliest([self.relogin_at, self.filter_retry_at]),
        }
    }

    pub(super) fn retry_if_due(&mut self, now: Mono) {
        if self.retry_at().is_none_or(|at| at > now) {
            return;
        }
        if self.relogin_at.take_if(|at| *at <= now).is_some() {
            self.outcomes.push_back(Outcome::LoginOutdated);
        } else {
            self.filters.retry(now);
            self.send_next_request(now);
        }
    }
}
