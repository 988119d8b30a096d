//! Extended authentication, in the login and as re-authentication.
//!
//! In a login the login timeout keeps running. During a re-authentication the connection works as usual; a
//! wrong response, or none within the login timeout, ends it.

use std::sync::Arc;

use tidegate_access::{AuthStart, scram};
use tidegate_model::{ConnId, ConnectRequest, Mono};
use tracing::debug;

use super::{DEADLINES_MIN, LoginProgress, Logins, Pending, address_of, certificate_user, kept_bytes};
use crate::hub::connections::ConnectionState;

impl Logins {
    /// Starts the extended authentication that a client asks for in its login.
    pub(super) fn begin_exchange(
        &mut self,
        slot: &ConnectionState,
        method: Box<str>,
        message: Box<[u8]>,
        request: Box<ConnectRequest>,
        now: Mono,
    ) -> LoginProgress {
        let start = AuthStart { method, message, user: certificate_user(slot), address: address_of(slot) };
        let pending = Pending { request, user: None };
        match self.gate.open_exchange(slot.id.0, &start, kept_bytes(&pending), now) {
            Ok(challenge) => {
                self.pending.insert(slot.id, pending);
                LoginProgress::Send { message: challenge, is_last: false }
            }
            Err(denied) => LoginProgress::Decided(pending.decided(slot.id, Err(denied))),
        }
    }

    /// Starts a re-authentication, which must be for the same `user`.
    pub(in crate::hub) fn reauthenticate(
        &mut self,
        slot: &ConnectionState,
        user: Option<Arc<str>>,
        message: Box<[u8]>,
        connections: usize,
        now: Mono,
    ) -> LoginProgress {
        if self.gate.challenged_since(slot.id.0).is_some() {
            return LoginProgress::OutOfOrder;
        }
        let start = AuthStart { method: scram::METHOD.into(), message, user, address: address_of(slot) };
        let challenge = match self.gate.open_exchange(slot.id.0, &start, 0, now) {
            Ok(challenge) => challenge,
            Err(denied) => return LoginProgress::ReauthenticationDenied(denied),
        };
        self.reauthentications.push_back((now, slot.id));
        if self.reauthentications.len() > DEADLINES_MIN + 2 * connections {
            self.reauthentications.retain(|(since, id)| self.gate.challenged_since(id.0) == Some(*since));
        }
        LoginProgress::Send { message: challenge, is_last: false }
    }

    /// Checks a client's response to its challenge.
    pub(in crate::hub) fn respond(&mut self, id: ConnId, message: &[u8], now: Mono) -> LoginProgress {
        let Some(result) = self.gate.close_exchange(id.0, message, now) else {
            return LoginProgress::OutOfOrder;
        };
        match (result, self.pending.remove(&id)) {
            (Ok((identity, last)), Some(pending)) => {
                self.last_messages.insert(id, last);
                LoginProgress::Decided(pending.decided(id, Ok(identity)))
            }
            (Ok((identity, last)), None) => {
                debug!(user = identity.user.as_deref(), "a client has re-authenticated");
                LoginProgress::Send { message: last, is_last: true }
            }
            (Err(denied), Some(pending)) => LoginProgress::Decided(pending.decided(id, Err(denied))),
            (Err(denied), None) => LoginProgress::ReauthenticationDenied(denied),
        }
    }

    /// The server's final authentication message, for the CONNACK.
    pub(in crate::hub) fn take_last_message(&mut self, id: ConnId) -> Option<Vec<u8>> {
        self.last_messages.remove(&id)
    }

    pub(super) fn next_reauthentication_timeout(&self) -> Option<Mono> {
        self.reauthentications.front().map(|(since, _)| since.plus_millis(self.reauthentication_millis_max))
    }

    /// An open connection that has not responded to its challenge in time.
    pub(in crate::hub) fn next_late_reauthentication(&mut self, now: Mono) -> Option<ConnId> {
        while self.next_reauthentication_timeout()? <= now {
            let (since, id) = self.reauthentications.pop_front()?;
            if self.gate.challenged_since(id.0) == Some(since) {
                debug!("a client did not authenticate in time");
                self.gate.forget(id.0);
                return Some(id);
            }
        }
        None
    }
}
