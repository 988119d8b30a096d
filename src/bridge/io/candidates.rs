//! The IP addresses of one name during a connection attempt: which is next, and whose error is reported.
//!
//! Bounds: [`ADDRESSES_PER_FAMILY_MAX`].

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::SocketAddr;

use super::error::{AddressFailure, ConnectError, DialError};
use super::tunnel::HandshakeStep;
use crate::requests::DisconnectCause;

/// The most IPv6 addresses that are tried, and the most IPv4 addresses.
const ADDRESSES_PER_FAMILY_MAX: usize = 8;

/// Call [`take_next`](Self::take_next) and [`failed`](Self::failed) in turns, until an address works.
pub struct CandidateAddresses {
    untried: VecDeque<SocketAddr>,
    furthest: Option<Box<AddressFailure>>,
}

impl CandidateAddresses {
    /// The families alternate, so that a broken one does not shut the other out (RFC 8305, section 4). The
    /// resolver's first choice stays first.
    pub fn new(found: &[SocketAddr]) -> Self {
        let is_preferred = |address: &&SocketAddr| address.is_ipv4() == found[0].is_ipv4();
        let (preferred, others): (Vec<SocketAddr>, Vec<SocketAddr>) = found.iter().partition(is_preferred);
        let pairs = (0..ADDRESSES_PER_FAMILY_MAX).flat_map(|at| [preferred.get(at), others.get(at)]);
        Self { untried: pairs.flatten().copied().collect(), furthest: None }
    }

    pub fn untried(&self) -> impl Iterator<Item = &SocketAddr> {
        self.untried.iter()
    }

    /// Whether no address has failed yet.
    pub fn is_untouched(&self) -> bool {
        self.furthest.is_none()
    }

    pub fn take_next(&mut self) -> Option<SocketAddr> {
        self.untried.pop_front()
    }

    /// Records that `step` has failed at `peer`.
    pub fn failed(&mut self, peer: SocketAddr, step: HandshakeStep, error: DialError) {
        let response = Response::of(&error);
        match &mut self.furthest {
            Some(kept) if (kept.step, Response::of(&kept.error)) > (step, response) => {
                // Downgrade the recorded rejection to an outage if this address may be down: one node's wrong
                // certificate must not cause the long backoff. The price is more handshakes if the others never
                // return.
                let may_be_outage = matches!(response, Response::Silence | Response::Error);
                if may_be_outage && kept.cause == DisconnectCause::LoginRejected {
                    kept.cause = DisconnectCause::Unavailable;
                }
            }
            furthest => {
                *furthest = Some(Box::new(AddressFailure { peer, step, cause: error.cause(), error }))
            }
        }
    }

    /// The error of the whole attempt: that of the furthest step.
    pub fn into_error(self) -> DialError {
        self.furthest.map_or(ConnectError::NoAddress.into(), DialError::AtAddress)
    }
}

/// What came back from an address. Among failures of one step, a later variant tells an operator more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Response {
    /// The site has no way there, as to an IPv6 address if it has only IPv4.
    NoRoute,
    Silence,
    Error,
    Rejection,
}

impl Response {
    fn of(error: &DialError) -> Self {
        match error {
            DialError::ProxyUnreachable { error, .. } => Self::of(error),
            DialError::Connect(
                ConnectError::NoRoute { .. } | ConnectError::NoSocket(..) | ConnectError::AddressFamily(..),
            ) => Self::NoRoute,
            DialError::Connect(ConnectError::NoCarrier(_)) => Self::NoRoute,
            DialError::Connect(ConnectError::Failed(_, error)) => match error.kind() {
                ErrorKind::AddrNotAvailable => Self::NoRoute,
                _ => Self::Error,
            },
            DialError::Connect(ConnectError::Timeout { .. })
            | DialError::ProxyTimeout { .. }
            | DialError::HandshakeTimeout { .. } => Self::Silence,
            _ if error.cause() == DisconnectCause::LoginRejected => Self::Rejection,
            _ => Self::Error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::tls::TlsError;

    fn v4(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn v6(port: u16) -> SocketAddr {
        (std::net::Ipv6Addr::LOCALHOST, port).into()
    }

    #[test]
    fn the_families_alternate_with_eight_addresses_each() {
        let order =
            |found: &[SocketAddr]| CandidateAddresses::new(found).untried().copied().collect::<Vec<_>>();
        let many: Vec<_> = (0..20).map(v6).chain((0..20).map(v4)).collect();
        assert_eq!(order(&many), (0..8).flat_map(|n| [v6(n), v4(n)]).collect::<Vec<_>>());
        assert_eq!(order(&[v4(1), v4(2), v4(3), v6(1)]), [v4(1), v6(1), v4(2), v4(3)]);
        assert_eq!(order(&[]), []);
    }

    #[test]
    fn the_error_that_tells_most_is_kept_and_a_node_that_is_down_keeps_the_pause_short() {
        let tcp =
            |kind: ErrorKind| (HandshakeStep::Tcp, DialError::from(ConnectError::Failed(v4(1), kind.into())));
        let no_route = || {
            let error = ErrorKind::NetworkUnreachable.into();
            (
                HandshakeStep::Tcp,
                DialError::from(ConnectError::NoRoute { address: v4(1), interface: None, error }),
            )
        };
        let down = || tcp(ErrorKind::ConnectionRefused);
        let silent = || {
            (HandshakeStep::Tls, DialError::HandshakeTimeout { step: "TLS", host: "dc".into(), millis: 1 })
        };
        let rejected = || {
            let error = std::io::Error::other(rustls::Error::from(rustls::CertificateError::UnknownIssuer));
            (HandshakeStep::Tls, DialError::from(TlsError::Handshake { name: "dc".into(), error }))
        };
        for (failures, text, cause) in [
            ([rejected(), no_route()], "unknown CA", DisconnectCause::LoginRejected),
            ([no_route(), rejected()], "unknown CA", DisconnectCause::LoginRejected),
            ([rejected(), rejected()], "unknown CA", DisconnectCause::LoginRejected),
            ([rejected(), down()], "unknown CA", DisconnectCause::Unavailable),
            ([rejected(), silent()], "unknown CA", DisconnectCause::Unavailable),
            ([silent(), down()], "did not answer", DisconnectCause::Unreachable),
            ([down(), no_route()], "refused", DisconnectCause::Unreachable),
            ([no_route(), no_route()], "this gateway has no route", DisconnectCause::NoRoute),
        ] {
            let mut candidates = CandidateAddresses::new(&[]);
            for (step, error) in failures {
                candidates.failed(v4(1), step, error);
            }
            let error = candidates.into_error();
            assert!(error.to_string().contains(text) && error.cause() == cause, "{error:?}");
        }
    }
}
