//! Proxies between a link and its upstream: HTTP CONNECT (RFC 9110, 9.3.6) and SOCKS5 (RFC 1928, RFC 1929).
//! Pure.
//!
//! A driver opens a connection to the proxy, then calls [`Handshake::take_output`] and writes what it gets,
//! and [`Handshake::receive`] with what it reads, until the tunnel is open. From then on the connection leads
//! to the upstream, so TLS goes from end to end.
//!
//! Bounds: an answer of [`ANSWER_BYTES_MAX`]; how long it may take is for the driver to say.

pub(crate) mod http;
pub(crate) mod socks5;
#[cfg(test)]
mod tests;

use crate::config::proxy::{ProxyKind, ProxyLogin};
use http::Http;
use socks5::Socks5;

pub use socks5::TEXT_BYTES_MAX;

/// Longest answer of a proxy, in bytes.
pub const ANSWER_BYTES_MAX: usize = 8 << 10;
/// Characters of a proxy's own words that a person gets to see.
const WORDS_SHOWN_MAX: usize = 80;

/// Why a proxy opened no tunnel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoTunnel {
    /// It looks no names up: with an address in the place of the name it may work.
    NameNotTaken,
    /// A sentence that names the remedy.
    Refused(String),
}

impl NoTunnel {
    fn refused(why: impl Into<String>) -> Self {
        Self::Refused(why.into())
    }
}

/// A conversation with a proxy until the tunnel is open.
#[derive(Debug)]
pub struct Handshake {
    speaker: Speaker,
    output: Vec<u8>,
    /// What has come and is not understood yet.
    input: Vec<u8>,
    /// The upstream speaks first, and may do so right behind the proxy's last answer.
    is_greeted: bool,
}

#[derive(Debug)]
enum Speaker {
    Http(Http),
    Socks5(Socks5),
}

/// What the start of the input is to a speaker.
pub(crate) enum ProxyReply {
    /// More bytes are needed.
    Half,
    /// An answer of so many bytes; the conversation goes on.
    Answer(usize),
    /// The last answer, of so many bytes: the tunnel is open.
    Open(usize),
}

impl Handshake {
    /// Asks a proxy for a tunnel to `host`, a name or an address, and `port`.
    ///
    /// # Errors
    /// The request cannot be written: a sentence that says why.
    pub fn new(kind: ProxyKind, login: Option<ProxyLogin>, host: &str, port: u16) -> Result<Self, String> {
        let mut output = Vec::new();
        let speaker = match kind {
            ProxyKind::Http => Speaker::Http(Http::new(login.as_ref(), host, port, &mut output)),
            ProxyKind::Socks5 => Speaker::Socks5(Socks5::new(login, host, port, &mut output)?),
        };
        Ok(Self { speaker, output, input: Vec::new(), is_greeted: false })
    }

    /// The upstream speaks first. What has come of that when the tunnel opens is in
    /// [`take_greeting`](Self::take_greeting).
    pub fn expect_greeting(&mut self) {
        self.is_greeted = true;
    }

    /// What the upstream has said already. To be asked once the tunnel is open.
    pub fn take_greeting(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.input)
    }

    /// Bytes for the proxy.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Bytes came from the proxy. `true`: the tunnel is open.
    ///
    /// # Errors
    /// There will be no tunnel.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<bool, NoTunnel> {
        self.input.extend_from_slice(bytes);
        loop {
            let heard = match &mut self.speaker {
                Speaker::Http(http) => http.receive(&self.input)?,
                Speaker::Socks5(socks) => socks.receive(&self.input, &mut self.output)?,
            };
            match heard {
                ProxyReply::Half if self.input.len() < ANSWER_BYTES_MAX => return Ok(false),
                ProxyReply::Half => {
                    let what = "the proxy's answer has no end: is it a proxy? Check the address and the port in `proxy`";
                    return Err(NoTunnel::refused(what));
                }
                ProxyReply::Answer(length) => drop(self.input.drain(..length)),
                ProxyReply::Open(length) if self.is_greeted || length == self.input.len() => {
                    self.input.drain(..length);
                    return Ok(true);
                }
                // The upstream waits for the link to speak first, so these bytes are not from there.
                ProxyReply::Open(_) => {
                    let what = "the proxy sends something of its own behind its answer: it is not usable for this link";
                    return Err(NoTunnel::refused(what));
                }
            }
        }
    }
}

/// A proxy's own words, for people: one line, cut, without control characters.
fn words(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let plain = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    plain.take(WORDS_SHOWN_MAX).collect()
}
