//! What becomes of a listener on a machine without IPv6. The start and `tidegate check` both ask here.

use std::net::{Ipv4Addr, SocketAddr};
use std::{fmt, io};

use rustix::io::Errno;

/// Why the gateway does not start if every listener is [unusable](Ipv6Fallback::Unusable).
pub const NO_USABLE_LISTENER: &str =
    "this machine has no IPv6, and all listeners are for it: write an IPv4 address, 0.0.0.0 for all of them";

/// What replaces the IPv6 address of a listener. Its `Display` is the warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ipv6Fallback {
    /// The listener was for every address of both versions, and binds this one instead.
    Ipv4(SocketAddr),
    /// The listener was only for IPv6.
    Unusable,
}

impl Ipv6Fallback {
    /// Decides after binding `addr` has failed with `error`. `None`: the error has another cause.
    pub fn after(error: &io::Error, addr: SocketAddr, ipv6_only: bool) -> Option<Self> {
        if Errno::from_io_error(error) != Some(Errno::AFNOSUPPORT) {
            return None;
        }
        if ipv6_only || !addr.ip().is_unspecified() {
            return Some(Self::Unusable);
        }
        Some(Self::Ipv4((Ipv4Addr::UNSPECIFIED, addr.port()).into()))
    }
}

impl fmt::Display for Ipv6Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ipv4(_) => "this machine has no IPv6: the listener serves only IPv4",
            Self::Unusable => "this machine has no IPv6: this listener is unusable",
        })
    }
}
