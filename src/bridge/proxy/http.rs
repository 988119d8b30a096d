//! HTTP CONNECT, with the login "Basic" (RFC 7617).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use httparse::{EMPTY_HEADER, Header, Response, Status};
use tidegate_model::text::url::authority;

use super::{ProxyError, ProxyReply};
use crate::config::proxy::ProxyLogin;
use crate::redact::Redactor;

/// The most header fields of a response.
const HEADERS_MAX: usize = 128;
/// Characters of a reason phrase that are shown.
const REASON_CHARS_MAX: usize = 80;

/// The handshake with an HTTP proxy: one CONNECT request and its response.
#[derive(Debug)]
pub struct HttpHandshake {
    target: String,
    with_login: bool,
    redactor: Redactor,
}

impl HttpHandshake {
    /// Appends the request to `out`.
    pub fn new(login: Option<&ProxyLogin>, host: &str, port: u16, out: &mut Vec<u8>) -> Self {
        let target = authority(host, port);
        out.extend_from_slice(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").as_bytes());
        let mut redactor = Redactor::default();
        if let Some(login) = login {
            let pair = STANDARD.encode(format!("{}:{}", login.username, login.password.0));
            redactor = Redactor::new(&[&login.password.0, &pair]);
            out.extend_from_slice(format!("Proxy-Authorization: Basic {pair}\r\n").as_bytes());
        }
        out.extend_from_slice(b"\r\n");
        Self { target, with_login: login.is_some(), redactor }
    }

    /// Parses the response at the start of `input`.
    pub fn receive(&self, input: &[u8]) -> Result<ProxyReply, ProxyError> {
        if !input.starts_with(&b"HTTP/1."[..input.len().min(7)]) {
            return Err(not_http(input[0]));
        }
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = Response::new(&mut headers);
        // Parse leniently, ignoring a proxy's malformed headers, since only the status code matters.
        let mut parser = httparse::ParserConfig::default();
        let parsed = parser.ignore_invalid_headers_in_responses(true).parse_response(&mut response, input);
        let Status::Complete(length) = parsed.map_err(|_| ProxyError::MalformedHttp)? else {
            return Ok(ProxyReply::Incomplete);
        };
        match response.code.unwrap_or_default() {
            100..=199 => Ok(ProxyReply::Intermediate(length)),
            200..=299 => Ok(ProxyReply::Open(length)),
            code => Err(self.rejection(code, &response)),
        }
    }

    fn rejection(&self, code: u16, response: &Response<'_, '_>) -> ProxyError {
        // Redact the reason phrase. Of the control characters, the parser lets only the tab through.
        let reason = self.redactor.text(response.reason.unwrap_or_default());
        let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
        let status = format!("{code} {}", reason.replace('\t', " ").trim()).trim_end().to_owned();
        let target = self.target.clone();
        match code {
            // Treat 401 like 407, since tinyproxy responds with 401 to a wrong password.
            401 | 407 if !offers_basic(response.headers) => ProxyError::UnsupportedAuthScheme(status),
            401 | 407 if self.with_login => ProxyError::LoginRejected(Some(status)),
            401 | 407 => ProxyError::LoginRequired(Some(status)),
            403 | 405 => ProxyError::HttpForbidden(target, status),
            502..=504 => ProxyError::HttpUnreachable(target, status),
            _ => ProxyError::HttpRejected(target, status),
        }
    }
}

/// Whether the proxy offers Basic authentication, or names no scheme.
fn offers_basic(headers: &[Header<'_>]) -> bool {
    let challenges =
        headers.iter().filter(|header| header.name.to_ascii_lowercase().ends_with("-authenticate"));
    let mut schemes = challenges.flat_map(|header| header.value.split(|byte| *byte == b',')).peekable();
    schemes.peek().is_none()
        || schemes.any(|scheme| scheme.trim_ascii().to_ascii_lowercase().starts_with(b"basic"))
}

fn not_http(first: u8) -> ProxyError {
    let hint = match first {
        0x05 => "it speaks SOCKS5: write socks5:// in `proxy`",
        0x15 | 0x16 => "it speaks TLS: use its port without TLS",
        _ => "check the address and the port in `proxy`",
    };
    ProxyError::WrongProtocol { expected: "HTTP", hint }
}
