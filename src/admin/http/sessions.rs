//! One-time keys of `tidegate open`, and sessions of the web UI. In memory only.
//!
//! Bounds: `KEYS_MAX` keys, of which the oldest is evicted, `SESSIONS_MAX` sessions, of which the user
//! with the most loses its oldest, and `ENDED_MAX` reasons why sessions have ended. Times are milliseconds of a
//! monotonic clock.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::Serialize;
use subtle::ConstantTimeEq;
use tidegate_access::password::PasswordHash;
use tidegate_access::roles::Role;

/// The most unused keys that are kept.
const KEYS_MAX: usize = 8;
/// The lifetime of an unused key.
pub(crate) const KEY_MILLIS: u64 = 600_000;
/// The most sessions that are open at a time.
const SESSIONS_MAX: usize = 32;
/// The lifetime of a session.
pub(crate) const SESSION_MILLIS: u64 = 12 * 3_600_000;
/// The most ended sessions whose reason is remembered.
const ENDED_MAX: usize = 128;

/// 32 random bytes.
pub type LoginSecret = [u8; 32];

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebUser {
    /// The user name, or a description for somebody who logged in with a key of `tidegate open`.
    pub name: Arc<str>,
    /// Viewer or operator.
    pub role: Role,
    /// The stored form of the password that opened the session; `None`: the login used a key.
    pub password: Option<PasswordHash>,
}

/// Why a session of the web UI has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LoginEndReason {
    Logout,
    Expired,
    Restart,
    NewPassword,
    UserDeleted,
    NoRole,
    Evicted,
}

#[derive(Debug)]
struct Entry {
    secret: LoginSecret,
    who: WebUser,
    until: u64,
}

#[derive(Debug, Default)]
pub(crate) struct WebSessions {
    keys: Vec<Entry>,
    open: Vec<Entry>,
    /// The oldest first.
    ended: VecDeque<(LoginSecret, LoginEndReason)>,
}

impl WebSessions {
    /// Adds a key that can be redeemed once, within [`KEY_MILLIS`].
    pub(crate) fn add_key(&mut self, secret: LoginSecret, who: WebUser, now: u64) {
        self.keys.retain(|entry| entry.until > now);
        if self.keys.len() >= KEYS_MAX {
            self.keys.remove(0);
        }
        self.keys.push(Entry { secret, who, until: now + KEY_MILLIS });
    }

    /// Consumes a key and returns its user.
    pub(crate) fn redeem(&mut self, key: &LoginSecret, now: u64) -> Option<WebUser> {
        let at = find(&self.keys, key, now)?;
        Some(self.keys.remove(at).who)
    }

    /// Opens a session.
    pub(crate) fn open(&mut self, secret: LoginSecret, who: WebUser, now: u64) {
        while let Some(at) = self.open.iter().position(|entry| entry.until <= now) {
            self.end(at, LoginEndReason::Expired);
        }
        if self.open.len() >= SESSIONS_MAX {
            self.end(self.to_evict(who.role), LoginEndReason::Evicted);
        }
        debug_assert!(self.open.len() < SESSIONS_MAX, "one eviction makes room for the new session");
        self.open.push(Entry { secret, who, until: now + SESSION_MILLIS });
    }

    /// The index of the session to evict for a new one with this role. A viewer evicts an operator's session
    /// only if no viewer has one.
    fn to_evict(&self, role: Role) -> usize {
        let count = |who: &WebUser| self.open.iter().filter(|entry| entry.who.name == who.name).count();
        let rank = |who: &WebUser| (who.role > role, Reverse(count(who)), who.role);
        (0..self.open.len()).min_by_key(|at| rank(&self.open[*at].who)).unwrap_or(0)
    }

    /// The user of the unexpired session with this secret.
    pub(crate) fn user_of(&self, secret: &LoginSecret, now: u64) -> Option<&WebUser> {
        find(&self.open, secret, now).map(|at| &self.open[at].who)
    }

    /// Ends a session.
    pub(crate) fn close(&mut self, secret: &LoginSecret, why: LoginEndReason) {
        if let Some(at) = find(&self.open, secret, 0) {
            self.end(at, why);
        }
    }

    /// Why the session with this secret has ended. `None`: it is open, or the reason may have been forgotten.
    pub(crate) fn end_reason(&self, secret: &LoginSecret, now: u64) -> Option<LoginEndReason> {
        if let Some(at) = find(&self.open, secret, 0) {
            return (self.open[at].until <= now).then_some(LoginEndReason::Expired);
        }
        match self.ended.iter().find(|(ended, _)| bool::from(ended.ct_eq(secret))) {
            Some((_, why)) => Some(*why),
            // Report a restart: no ended session has been forgotten yet, so this process never opened this one.
            None if self.ended.len() < ENDED_MAX => Some(LoginEndReason::Restart),
            None => None,
        }
    }

    fn end(&mut self, at: usize, why: LoginEndReason) {
        debug_assert!(self.ended.len() <= ENDED_MAX, "the list of ended sessions stays within its bound");
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back((self.open.remove(at).secret, why));
    }
}

fn find(entries: &[Entry], secret: &LoginSecret, now: u64) -> Option<usize> {
    entries.iter().position(|entry| bool::from(entry.secret.ct_eq(secret)) && entry.until > now)
}

/// A secret in hexadecimal digits.
pub fn secret_to_hex(secret: &LoginSecret) -> String {
    HEXLOWER_PERMISSIVE.encode(secret)
}

/// Parses a secret from 64 hexadecimal digits.
pub fn parse_secret(text: &str) -> Option<LoginSecret> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann() -> WebUser {
        WebUser { name: "ann".into(), role: Role::Operator, password: None }
    }

    #[test]
    fn a_key_is_good_once_and_a_session_lasts_for_a_while() {
        let mut sessions = WebSessions::default();
        sessions.add_key([1; 32], ann(), 0);
        assert_eq!(sessions.redeem(&[2; 32], 1), None);
        assert_eq!(sessions.redeem(&[1; 32], 1), Some(ann()));
        assert_eq!(sessions.redeem(&[1; 32], 2), None, "it is used up");
        sessions.open([9; 32], ann(), 1);
        assert_eq!(sessions.user_of(&[9; 32], SESSION_MILLIS), Some(&ann()));
        assert_eq!(sessions.user_of(&[9; 32], SESSION_MILLIS + 1), None);
        sessions.add_key([3; 32], ann(), 10);
        assert_eq!(sessions.redeem(&[3; 32], 10 + KEY_MILLIS), None, "too late");
    }

    #[test]
    fn a_session_ends_when_it_is_told_to_and_the_oldest_makes_room() {
        let mut sessions = WebSessions::default();
        for n in 0..=SESSIONS_MAX as u8 {
            sessions.open([n; 32], ann(), 0);
        }
        assert_eq!((sessions.user_of(&[0; 32], 1), sessions.open.len()), (None, SESSIONS_MAX));
        assert!(sessions.user_of(&[1; 32], 1).is_some());
        sessions.close(&[1; 32], LoginEndReason::Logout);
        assert_eq!(sessions.user_of(&[1; 32], 1), None);
    }

    #[test]
    fn a_session_that_has_ended_has_its_true_reason_or_none() {
        use LoginEndReason::{Evicted, Expired, NewPassword, Restart};
        let mut sessions = WebSessions::default();
        for n in 0..=SESSIONS_MAX as u8 {
            sessions.open([n; 32], ann(), 0);
        }
        sessions.close(&[1; 32], NewPassword);
        let reasons = [0, 1, 2, 255].map(|n| sessions.end_reason(&[n; 32], 1));
        assert_eq!(reasons, [Some(Evicted), Some(NewPassword), None, Some(Restart)]);
        assert_eq!(sessions.end_reason(&[2; 32], SESSION_MILLIS), Some(Expired));

        for n in 40..250 {
            sessions.open([n; 32], ann(), 0);
        }
        assert_eq!((sessions.end_reason(&[0; 32], 1), sessions.ended.len()), (None, ENDED_MAX));
    }

    #[test]
    fn a_secret_is_read_as_it_was_written() {
        let secret: LoginSecret = std::array::from_fn(|n| n as u8 * 8);
        assert_eq!(parse_secret(&secret_to_hex(&secret)), Some(secret));
        for wrong in ["", "ab", &"g".repeat(64), &"é".repeat(32)] {
            assert_eq!(parse_secret(wrong), None);
        }
    }

    #[test]
    fn the_logins_of_one_viewer_end_only_its_own_sessions() {
        let viewer = |name: &str| WebUser { name: name.into(), role: Role::Viewer, password: None };
        let mut sessions = WebSessions::default();
        for n in 0..20 {
            sessions.open([n; 32], ann(), 0);
        }
        sessions.open([20; 32], viewer("carl"), 0);
        for n in 21..200 {
            sessions.open([n; 32], viewer("bob"), 0);
        }
        assert!((0..=20).chain([199]).all(|n| sessions.user_of(&[n; 32], 1).is_some()));
        assert_eq!(sessions.open.len(), SESSIONS_MAX);
    }
}
