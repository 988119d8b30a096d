//! The opening handshake of a WebSocket with a central broker (RFC 6455, 4.1), for the sub-protocol `mqtt`
//! [MQTT-6.0.0-3]. Sans-IO.

use std::io;

use httparse::{EMPTY_HEADER, Response, Status};
use tungstenite::handshake::derive_accept_key;
use tungstenite::http::StatusCode;

use crate::config::address::Address;

/// Longest response to the request, in bytes.
pub const RESPONSE_BYTES_MAX: usize = 8 << 10;
/// The most header fields of the response.
const HEADERS_MAX: usize = 128;

/// The central broker opens no WebSocket.
#[derive(Debug, thiserror::Error)]
pub enum WebSocketError {
    #[error("WebSocket: the connection broke: {}", super::tls::describe_late(.0))]
    ConnectionLost(#[from] io::Error),
    #[error(
        "WebSocket: the central broker closed the connection instead of answering: check the port and the path in `url`"
    )]
    Closed,
    #[error("no random numbers for a WebSocket")]
    NoRandom,
    #[error("WebSocket: the server does not speak HTTP: check the port in `url`")]
    NotHttp,
    #[error("WebSocket: the HTTP response is too long: check `url`")]
    ResponseTooLong,
    #[error("WebSocket: the HTTP response is malformed: {0}")]
    Malformed(httparse::Error),
    #[error("WebSocket: the response does not match the request: does a proxy cache responses?")]
    WrongAcceptKey,
    #[error("WebSocket: the central broker does not speak MQTT at this path: check the path in `url`")]
    WrongSubprotocol,
    #[error("WebSocket: the central broker answers {0}: {remedy}", remedy = remedy(*.0))]
    Status(StatusCode),
}

/// The HTTP request for a WebSocket at `path`. `key`: 16 random bytes in base64.
pub fn request(address: &Address, path: &str, key: &str) -> String {
    let host = if address.host.contains(':') { format!("[{}]", address.host) } else { address.host.clone() };
    // Omit a default port from the Host header, as browsers do, since some URL signatures cover that header.
    let port = match (address.tls, address.port) {
        (false, 80) | (true, 443) => String::new(),
        (_, port) => format!(":{port}"),
    };
    format!(
        "GET {path} HTTP/1.1\r\nHost: {host}{port}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
    )
}

/// Looks for the whole response at the start of `input`: its length, behind which frames follow; `None`: more
/// bytes are needed.
///
/// # Errors
/// The response opens no WebSocket for MQTT.
pub fn parse_response(input: &[u8], key: &str) -> Result<Option<usize>, WebSocketError> {
    if !input.starts_with(&b"HTTP/1."[..input.len().min(7)]) {
        return Err(WebSocketError::NotHttp);
    }
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut response = Response::new(&mut headers);
    match response.parse(input).map_err(WebSocketError::Malformed)? {
        Status::Complete(length) => check(&response, key).map(|()| Some(length)),
        Status::Partial if input.len() < RESPONSE_BYTES_MAX => Ok(None),
        Status::Partial => Err(WebSocketError::ResponseTooLong),
    }
}

fn check(response: &Response<'_, '_>, key: &str) -> Result<(), WebSocketError> {
    let header = |name: &str| {
        response
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name))
            .map(|header| header.value)
    };
    let status = StatusCode::from_u16(response.code.unwrap_or_default());
    let status = status.map_err(|_| WebSocketError::Malformed(httparse::Error::Status))?;
    if status != StatusCode::SWITCHING_PROTOCOLS {
        return Err(WebSocketError::Status(status));
    }
    if header("Sec-WebSocket-Accept") != Some(derive_accept_key(key.as_bytes()).as_bytes()) {
        return Err(WebSocketError::WrongAcceptKey);
    }
    match header("Sec-WebSocket-Protocol").unwrap_or_default() {
        name if name.is_empty() || name.eq_ignore_ascii_case(b"mqtt") => Ok(()),
        _ => Err(WebSocketError::WrongSubprotocol),
    }
}

fn remedy(status: StatusCode) -> &'static str {
    match status.as_u16() {
        200..=299 => "an ordinary web server answers: check the port and the path in `url`",
        300..=399 => "the central broker redirects to another address: write that one in `url`",
        401 | 403 => "the central broker denies access: check the path in `url` and the client certificate",
        404 => {
            "there is nothing at this path: write the right one in `url`; many brokers have /mqtt, some /ws or /"
        }
        400 | 426 => "this is not an MQTT over WebSocket endpoint: check the port and the path in `url`",
        500..=599 => "the web server in front of the central broker cannot reach it",
        _ => "check `url`",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
    const ACCEPTED: &str = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n";

    #[test]
    fn the_request_names_path_host_and_protocol() {
        let text = |url: &str| {
            let (address, path) = crate::config::address::parse(url).unwrap();
            request(&address, &path.unwrap(), KEY)
        };
        assert!(text("wss://cloud.example").starts_with("GET /mqtt HTTP/1.1\r\nHost: cloud.example\r\n"));
        let full = text("ws://[::1]:8080/$iothub/websocket?iothub-no-client-cert=true");
        assert!(full.starts_with(
            "GET /$iothub/websocket?iothub-no-client-cert=true HTTP/1.1\r\nHost: [::1]:8080\r\n"
        ));
        assert!(full.contains("Sec-WebSocket-Protocol: mqtt\r\n") && full.ends_with("\r\n\r\n"));
    }

    #[test]
    fn an_answer_opens_the_websocket_and_frames_may_follow() {
        let head = format!("{ACCEPTED}Sec-WebSocket-Protocol: mqtt\r\n\r\n");
        for cut in 0..head.len() {
            assert_eq!(parse_response(&head.as_bytes()[..cut], KEY).unwrap(), None);
        }
        assert_eq!(parse_response(format!("{head}\u{2}\0").as_bytes(), KEY).unwrap(), Some(head.len()));
        assert!(parse_response(format!("{ACCEPTED}\r\n").as_bytes(), KEY).unwrap().is_some());
    }

    #[test]
    fn each_other_answer_names_the_remedy() {
        for (head, part) in [
            ("HTTP/1.1 404 Not Found\r\n\r\n".to_owned(), "many brokers have /mqtt"),
            ("HTTP/1.1 200 OK\r\n\r\n<html>".to_owned(), "ordinary web server"),
            ("HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n".to_owned(), "another address"),
            ("HTTP/1.1 403 Forbidden\r\n\r\n".to_owned(), "denies access"),
            (format!("{ACCEPTED}Sec-WebSocket-Protocol: v12.stomp\r\n\r\n"), "does not speak MQTT"),
            (ACCEPTED.replace("s3pP", "xxxx") + "\r\n", "does not match the request"),
            ("HTTP/1.1 abc\r\n\r\n".to_owned(), "is malformed"),
            (" \u{2}\0\0".to_owned(), "does not speak HTTP"),
            (format!("HTTP/1.1 101 x\r\nX: {}", "x".repeat(RESPONSE_BYTES_MAX)), "is too long"),
        ] {
            let said = parse_response(head.as_bytes(), KEY).unwrap_err().to_string();
            assert!(said.contains(part), "{said}");
        }
    }
}
