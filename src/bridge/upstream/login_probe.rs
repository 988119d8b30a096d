//! Tests whether a central broker accepts the login, and disconnects at once. Sans-IO.
//!
//! A driver calls [`LoginProbe::open`] when a connection is open, and [`LoginProbe::receive`] with what was
//! read, until it says something.

use bytes::BytesMut;
use tidegate_model::Mono;

use super::{EncodeError, ProtocolClient};
use crate::config::LinkConfig;
use crate::requests::{Credentials, DisconnectCause, SessionPresence, UpstreamOutcome, UpstreamRequest};
use crate::upstream;

/// A central broker's response to a test login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginProbeResult {
    /// The login is accepted.
    Accepted,
    /// The login is rejected, but a retry with other options, such as an older MQTT version, may work.
    TryAgain,
    /// The login has failed for this reason.
    Failed(String),
}

/// Tests whether a central broker accepts the bridge's login, without the will. Reuse the value between
/// tests, because it remembers which CONNECT options work.
#[derive(Debug)]
pub struct LoginProbe {
    session: Box<dyn ProtocolClient>,
    found_no_session: bool,
    is_rejected: bool,
}

impl LoginProbe {
    /// Prepares test logins at the first address of `config`.
    pub fn new(config: &LinkConfig) -> Self {
        // Log in without the will, but with the bridge's Receive Maximum, to which FlashMQ cuts the session's
        // queue. The test acknowledges no message, so all that waits at the central broker stays there.
        let config = LinkConfig { presence: None, ..config.clone() };
        Self { session: upstream::new_client(&config), found_no_session: false, is_rejected: false }
    }

    /// Adds what the bridge itself knows about logins, so that no test deletes its session.
    pub fn recall_logins(&mut self, history: &[Box<str>]) {
        self.session.recall_logins(history);
    }

    /// Whether a test login since the previous call has found the bridge's session missing at the central
    /// broker. That login has created a new session, so the bridge itself would not notice the loss.
    pub fn take_lost_session(&mut self) -> bool {
        std::mem::take(&mut self.found_no_session)
    }

    /// Whether the most recent test login failed because of the password or the client ID.
    pub(crate) fn is_rejected(&self) -> bool {
        self.is_rejected
    }

    /// Begins the test login on a new connection, and appends its first bytes to `out`.
    ///
    /// # Errors
    /// The login cannot be encoded.
    pub fn open(&mut self, login: Credentials, now: Mono, out: &mut BytesMut) -> Result<(), EncodeError> {
        self.is_rejected = false;
        // Abandon the previous test login, in case it has timed out.
        self.session.abandon_login();
        self.session.open(0, login, now)?;
        let before = out.len();
        self.session.take_output(out);
        self.session.log_sent(&out[before..]);
        Ok(())
    }

    /// Reads the result of the test login from `input`. Appends what must be sent to `out`, which after a
    /// success is the disconnect. `None`: more bytes are needed.
    pub fn receive(
        &mut self,
        input: &mut BytesMut,
        now: Mono,
        out: &mut BytesMut,
    ) -> Option<LoginProbeResult> {
        loop {
            let Some(outcome) = self.session.receive(input, now) else {
                // Flush the client's output, since a NATS login is sent only in response to the server's INFO.
                self.session.take_output(out);
                return None;
            };
            match outcome {
                UpstreamOutcome::LoginAccepted(capabilities) => {
                    self.found_no_session |= capabilities.session_presence != SessionPresence::Kept;
                    // Discard pending output, since a test login must not subscribe.
                    self.session.take_output(&mut BytesMut::new());
                    let leave = UpstreamRequest::Leave { forget: false };
                    let before = out.len();
                    let sent = self.session.send(&leave, now, out);
                    self.session.log_sent(&out[before..]);
                    return Some(match sent {
                        Ok(()) => LoginProbeResult::Accepted,
                        Err(error) => LoginProbeResult::Failed(error.to_string()),
                    });
                }
                UpstreamOutcome::Over { cause: DisconnectCause::OtherLogin, .. } => {
                    return Some(LoginProbeResult::TryAgain);
                }
                UpstreamOutcome::Over { cause, why } => {
                    self.is_rejected = cause == DisconnectCause::LoginRejected;
                    return Some(LoginProbeResult::Failed(why));
                }
                _ => {}
            }
        }
    }

    /// The result of a test login whose connection ended before the broker responded.
    pub fn lost(&mut self, why: String, now: Mono) -> LoginProbeResult {
        self.session.lost(why.clone(), now);
        self.receive(&mut BytesMut::new(), now, &mut BytesMut::new()).unwrap_or(LoginProbeResult::Failed(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::address::Address;
    use crate::config::kind::ProtocolKind;

    #[test]
    fn a_test_login_announces_the_receive_maximum_of_the_bridge() {
        const RECEIVE_MAXIMUM_500: [u8; 3] = [0x21, 0x01, 0xf4];
        let addresses = vec![Address { host: "h".into(), port: 1, tls: false }];
        let config =
            LinkConfig { addresses, client_id: "site".into(), inbound_window: 500, ..LinkConfig::default() };
        let mut connect = BytesMut::new();
        LoginProbe::new(&config).open(Credentials::default(), Mono(0), &mut connect).unwrap();
        assert!(connect.windows(3).any(|bytes| bytes == RECEIVE_MAXIMUM_500), "{connect:?}");
    }

    #[test]
    fn an_upstream_that_speaks_first_gets_its_answer() {
        let addresses = vec![Address { host: "h".into(), port: 1, tls: false }];
        let mut login_probe =
            LoginProbe::new(&LinkConfig { kind: ProtocolKind::Nats, addresses, ..LinkConfig::default() });
        let mut out = BytesMut::new();
        login_probe.open(Credentials::default(), Mono(0), &mut out).unwrap();
        assert!(out.is_empty());
        let mut receive =
            |text: &str| login_probe.receive(&mut BytesMut::from(text.as_bytes()), Mono(0), &mut out);
        assert_eq!(receive("INFO {\"server_id\":\"S\",\"client_id\":7,\"headers\":true}\r\n"), None);
        assert_eq!(receive("PONG\r\n"), Some(LoginProbeResult::Accepted));
        assert!(out.starts_with(b"CONNECT ") && out.ends_with(b"PING\r\n"), "{out:?}");
    }
}
