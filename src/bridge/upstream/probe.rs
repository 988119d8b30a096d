//! Sees whether an upstream takes logins, and leaves at once. Pure.
//!
//! A driver calls [`LoginProbe::enter`] when a connection is open, and [`LoginProbe::receive`] with what was
//! read, until it says something.

use bytes::BytesMut;
use tidegate_model::time::Mono;

use super::Conversation;
use crate::config::LinkConfig;
use crate::orders::{Cause, Credentials, Memory, Order, Outcome};
use crate::upstream;

/// What an upstream has said to a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// It takes logins.
    Welcome,
    /// It takes none like this one. Another way to log in is worth a try.
    TryAgain,
    /// It takes none, and this is why.
    No(String),
}

/// Logs in as the link does, but for its will. It learns how an upstream wants that, so keep it.
#[derive(Debug)]
pub struct LoginProbe {
    session: Box<dyn Conversation>,
    found_no_session: bool,
}

impl LoginProbe {
    /// Nothing is known of the upstream.
    #[must_use]
    pub fn new(config: &LinkConfig) -> Self {
        // What waits at the upstream stays there.
        let config = LinkConfig { presence: None, inbound_window: 1, ..config.clone() };
        Self { session: upstream::begin(&config), found_no_session: false }
    }

    /// A login since the last call has found no session. It has made one, so the link itself will not notice.
    pub fn take_lost_session(&mut self) -> bool {
        std::mem::take(&mut self.found_no_session)
    }

    /// A connection is open: logs in.
    ///
    /// # Errors
    /// A sentence that says why the login cannot be written.
    pub fn enter(&mut self, login: Credentials, now: Mono, out: &mut BytesMut) -> Result<(), String> {
        self.session.open(0, login, now)?;
        self.session.take_output(out);
        Ok(())
    }

    /// Bytes came. `None`: more are needed.
    pub fn receive(&mut self, input: &mut BytesMut, now: Mono, out: &mut BytesMut) -> Option<ProbeResult> {
        loop {
            let Some(outcome) = self.session.receive(input, now) else {
                // Some upstreams speak first, and the login is the answer.
                self.session.take_output(out);
                return None;
            };
            match outcome {
                Outcome::Welcome(terms) => {
                    self.found_no_session |= terms.memory != Memory::Kept;
                    // Subscriptions that were about to leave.
                    self.session.take_output(&mut BytesMut::new());
                    let leave = Order::Leave { forget: false };
                    return Some(match self.session.send(&leave, now, out) {
                        Ok(()) => ProbeResult::Welcome,
                        Err(why) => ProbeResult::No(why),
                    });
                }
                Outcome::Over { cause: Cause::OtherLogin, .. } => return Some(ProbeResult::TryAgain),
                Outcome::Over { why, .. } => return Some(ProbeResult::No(why)),
                _ => {}
            }
        }
    }

    /// The connection has ended before the upstream has said anything.
    pub fn lost(&mut self, why: String, now: Mono) -> ProbeResult {
        self.session.lost(why.clone(), now);
        self.receive(&mut BytesMut::new(), now, &mut BytesMut::new()).unwrap_or(ProbeResult::No(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::address::Address;
    use crate::config::kind::Kind;

    #[test]
    fn an_upstream_that_speaks_first_gets_its_answer() {
        let addresses = vec![Address { host: "h".into(), port: 1, tls: false }];
        let mut login_probe =
            LoginProbe::new(&LinkConfig { kind: Kind::Nats, addresses, ..LinkConfig::default() });
        let mut out = BytesMut::new();
        login_probe.enter(Credentials::default(), Mono(0), &mut out).unwrap();
        assert!(out.is_empty());
        let mut receive =
            |text: &str| login_probe.receive(&mut BytesMut::from(text.as_bytes()), Mono(0), &mut out);
        assert_eq!(receive("INFO {\"server_id\":\"S\",\"client_id\":7,\"headers\":true}\r\n"), None);
        assert_eq!(receive("PONG\r\n"), Some(ProbeResult::Welcome));
        assert!(out.starts_with(b"CONNECT ") && out.ends_with(b"PING\r\n"), "{out:?}");
    }
}
