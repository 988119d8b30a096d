//! Proxies between a bridge and its central broker: HTTP CONNECT (RFC 9110, 9.3.6) and SOCKS5 (RFC 1928, RFC
//! 1929). Sans-IO.
//!
//! A driver opens a connection to the proxy, then calls [`ProxyHandshake::take_output`] and writes what it gets,
//! and [`ProxyHandshake::receive`] with what it reads, until the tunnel is open. From then on the connection leads
//! to the central broker, so TLS goes from end to end.
//!
//! Bounds: a response of [`RESPONSE_BYTES_MAX`]; how long it may take is for the driver to say.

mod error;
pub(crate) mod http;
pub(crate) mod socks5;
#[cfg(test)]
mod tests;

use crate::config::proxy::{ProxyKind, ProxyLogin};
use http::HttpHandshake;
use socks5::Socks5Handshake;

pub use error::ProxyError;
pub use socks5::TEXT_BYTES_MAX;

/// Longest response of a proxy, in bytes.
pub const RESPONSE_BYTES_MAX: usize = 8 << 10;

/// The handshake with a proxy until the tunnel is open.
#[derive(Debug)]
pub struct ProxyHandshake {
    protocol: Protocol,
    output: Vec<u8>,
    /// Received bytes that are not parsed yet.
    input: Vec<u8>,
    /// Whether the central broker speaks first, as NATS does. Its bytes may directly follow the proxy's.
    server_speaks_first: bool,
}

#[derive(Debug)]
enum Protocol {
    Http(HttpHandshake),
    Socks5(Socks5Handshake),
}

/// The result of parsing the start of the proxy's input.
pub(crate) enum ProxyReply {
    /// More bytes are needed.
    Incomplete,
    /// An intermediate response, with its length in bytes.
    Intermediate(usize),
    /// The last response, with its length in bytes: the tunnel is open.
    Open(usize),
}

impl ProxyHandshake {
    /// Asks a proxy for a tunnel to `host`, a name or an address, and `port`.
    ///
    /// # Errors
    /// The request cannot be encoded.
    pub fn new(
        kind: ProxyKind,
        login: Option<ProxyLogin>,
        host: &str,
        port: u16,
    ) -> Result<Self, ProxyError> {
        let mut output = Vec::new();
        let protocol = match kind {
            ProxyKind::Http => Protocol::Http(HttpHandshake::new(login.as_ref(), host, port, &mut output)),
            ProxyKind::Socks5 => Protocol::Socks5(Socks5Handshake::new(login, host, port, &mut output)?),
        };
        Ok(Self { protocol, output, input: Vec::new(), server_speaks_first: false })
    }

    /// Allows bytes behind the proxy's last response, for a central broker that speaks first.
    /// [`take_greeting`](Self::take_greeting) returns them.
    pub(crate) fn expect_greeting(&mut self) {
        self.server_speaks_first = true;
    }

    /// Takes the central broker's bytes that came with the proxy's last response. Call it once the tunnel is
    /// open.
    pub(crate) fn take_greeting(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.input)
    }

    /// Takes the bytes to write to the proxy.
    pub(crate) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Handles `bytes` from the proxy. Returns whether the tunnel is open.
    ///
    /// # Errors
    /// The proxy rejects the tunnel, or its response is invalid.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<bool, ProxyError> {
        self.input.extend_from_slice(bytes);
        loop {
            let reply = match &mut self.protocol {
                Protocol::Http(http) => http.receive(&self.input)?,
                Protocol::Socks5(socks) => socks.receive(&self.input, &mut self.output)?,
            };
            match reply {
                ProxyReply::Incomplete if self.input.len() < RESPONSE_BYTES_MAX => return Ok(false),
                ProxyReply::Incomplete => return Err(ProxyError::ResponseTooLong),
                ProxyReply::Intermediate(length) => drop(self.input.drain(..length)),
                ProxyReply::Open(length) if self.server_speaks_first || length == self.input.len() => {
                    self.input.drain(..length);
                    return Ok(true);
                }
                // Reject bytes behind the proxy's response: they cannot be the central broker's, which waits for
                // the login.
                ProxyReply::Open(_) => return Err(ProxyError::TrailingBytes),
            }
        }
    }
}
