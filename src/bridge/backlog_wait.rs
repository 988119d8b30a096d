//! How long a resumed session waits before it asks for retained values. Sans-IO.
//!
//! Some brokers send the copies late, and a late copy passes for a live command. It would then undo a newer value
//! of the site that is still in the *backlog*: the messages from before the login. On a weak uplink the copies
//! would also delay the backlog's acknowledgements. So the request waits until the backlog has left.

use std::time::Duration;

use tidegate_model::{Mono, Now, Wall};

/// The longest wait, since a setpoint may be missing meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The link sees only one window of its backlog. So the backlog has left if no more of it follows within this time.
const REFILL_TIME: Duration = Duration::from_millis(500);

/// The wait of one connection.
#[derive(Debug)]
pub(crate) struct BacklogWait {
    login: Now,
    /// Since when the link has had no message of the backlog.
    empty_since: Option<Mono>,
}

impl BacklogWait {
    pub(crate) fn new(login: Now) -> Self {
        Self { login, empty_since: None }
    }

    /// The messages that were published before this time are the backlog.
    pub(crate) fn login(&self) -> Wall {
        self.login.wall
    }

    /// Records whether the link has a message of the backlog.
    pub(crate) fn observe(&mut self, has_backlog: bool, now: Mono) {
        self.empty_since = if has_backlog { None } else { self.empty_since.or(Some(now)) };
    }

    /// When the wait ends, unless more of the backlog follows.
    pub(crate) fn end(&self) -> Mono {
        let latest = self.login.mono + WAIT_MAX;
        self.empty_since.map_or(latest, |since| latest.min(since + REFILL_TIME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGIN: Mono = Mono(0);

    #[test]
    fn the_wait_outlasts_a_window_that_is_empty_for_a_moment() {
        let mut wait = BacklogWait::new(Now::default());
        wait.observe(false, LOGIN.plus_millis(100));
        wait.observe(true, LOGIN.plus_millis(101));
        assert_eq!(wait.end(), LOGIN + WAIT_MAX);

        for millis in [900, 1000] {
            wait.observe(false, LOGIN.plus_millis(millis));
        }
        assert_eq!(wait.end(), LOGIN.plus_millis(900) + REFILL_TIME);
    }

    #[test]
    fn no_wait_lasts_beyond_its_limit() {
        let mut wait = BacklogWait::new(Now::default());
        wait.observe(false, LOGIN + WAIT_MAX);
        assert_eq!(wait.end(), LOGIN + WAIT_MAX);
    }
}
