//! HTTP CONNECT, with the login "Basic" (RFC 7617).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;

use super::{NoTunnel, ProxyReply, words};
use crate::config::proxy::{ProxyLogin, authority};

/// The one request and its answer.
#[derive(Debug)]
pub struct Http {
    target: String,
    with_login: bool,
}

/// The head of an answer.
struct Answer<'a> {
    status: u16,
    /// What the status line says behind the number.
    reason: &'a [u8],
    headers: &'a [u8],
}

impl Http {
    /// Appends the request to `out`.
    pub fn new(login: Option<&ProxyLogin>, host: &str, port: u16, out: &mut Vec<u8>) -> Self {
        let target = authority(host, port);
        out.extend_from_slice(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").as_bytes());
        if let Some(login) = login {
            let pair = STANDARD.encode(format!("{}:{}", login.username, login.password.0));
            out.extend_from_slice(format!("Proxy-Authorization: Basic {pair}\r\n").as_bytes());
        }
        out.extend_from_slice(b"\r\n");
        Self { target, with_login: login.is_some() }
    }

    /// Looks at what has come.
    pub fn receive(&self, input: &[u8]) -> Result<ProxyReply, NoTunnel> {
        let start = &b"HTTP/1."[..input.len().min(7)];
        if !input.starts_with(start) {
            return Err(NoTunnel::Refused(not_http(input)));
        }
        let Some(end) = memmem::find(input, b"\r\n\r\n") else { return Ok(ProxyReply::Half) };
        let Some(answer) = parse(&input[..end]) else {
            return Err(NoTunnel::refused("the proxy's answer is no HTTP: check the port in `proxy`"));
        };
        match answer.status {
            100..=199 => Ok(ProxyReply::Answer(end + 4)),
            200..=299 => Ok(ProxyReply::Open(end + 4)),
            _ => Err(NoTunnel::Refused(self.refusal(&answer))),
        }
    }

    fn refusal(&self, answer: &Answer<'_>) -> String {
        let target = &self.target;
        let said = format!("{} {}", answer.status, words(answer.reason));
        let said = said.trim_end();
        match answer.status {
            // tinyproxy says 401 to a wrong password.
            401 | 407 if !takes_basic(answer.headers) => format!(
                "the proxy wants a login of a kind that is not spoken here ({said}): ask for the kind Basic, or for leave to pass \
                 without a login"
            ),
            401 | 407 if self.with_login => format!(
                "the proxy refuses the login ({said}): check proxy_username and the password in proxy_password_file"
            ),
            401 | 407 => {
                format!("the proxy wants a login ({said}): set proxy_username and proxy_password_file")
            }
            403 | 405 => format!(
                "the proxy does not let connections to {target} pass ({said}): have it allow CONNECT to this port, or use port 443 \
                 of the upstream"
            ),
            502..=504 => format!(
                "the proxy cannot reach {target} ({said}): check `url`, and whether the proxy may connect there"
            ),
            _ => format!("the proxy refuses a connection to {target} ({said}): look into the proxy's log"),
        }
    }
}

fn parse(head: &[u8]) -> Option<Answer<'_>> {
    let line_end = memmem::find(head, b"\r\n").unwrap_or(head.len());
    let (line, headers) = head.split_at(line_end);
    let digits = line.get(9..12)?;
    let status = std::str::from_utf8(digits).ok()?.parse().ok()?;
    let is_apart = line[8] == b' ' && line.get(12).is_none_or(|byte| *byte == b' ');
    is_apart.then_some(Answer { status, reason: &line[12..], headers })
}

/// The proxy offers the login "Basic", or does not say what it offers.
fn takes_basic(headers: &[u8]) -> bool {
    let text = String::from_utf8_lossy(headers).to_ascii_lowercase();
    let mut offers = text
        .lines()
        .filter_map(|line| line.split_once("-authenticate:").map(|(_, offers)| offers))
        .flat_map(|offers| offers.split(','))
        .peekable();
    offers.peek().is_none() || offers.any(|offer| offer.trim().starts_with("basic"))
}

fn not_http(input: &[u8]) -> String {
    let what = match input[0] {
        0x05 => "it speaks SOCKS5: write socks5:// in `proxy`",
        0x15 | 0x16 => "it speaks TLS: use its port without TLS",
        _ => "check the address and the port in `proxy`",
    };
    format!("what answers at the proxy's address is no HTTP proxy: {what}")
}
