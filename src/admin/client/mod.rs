//! A minimal HTTP client for the admin interface: one request per connection.
//!
//! Bounds: [`RESPONSE_BYTES_MAX`] and [`RESPONSE_MILLIS_MAX`] for a whole response.

pub mod follow;

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

/// Largest response in bytes.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Milliseconds for a whole exchange; more than the server needs to find that its broker is stalled.
pub(crate) const RESPONSE_MILLIS_MAX: u64 = 5000;

/// Most headers of a response.
const HEADERS_MAX: usize = 32;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing listens there: the gateway is not running, or uses another store.
    #[error("cannot connect to {0}: is the gateway running?")]
    NotRunning(String),
    /// An error of the socket.
    #[error("cannot read from the admin interface: {0}")]
    Io(#[from] io::Error),
    /// The response has a status code other than 200.
    #[error("the admin interface returned {code}: {body}")]
    ErrorStatus {
        /// HTTP status code.
        code: u16,
        /// The response's body.
        body: String,
    },
    /// The response is malformed.
    #[error("invalid response from the admin interface: {0}")]
    BadResponse(&'static str),
}

impl ClientError {
    /// The `error` field of the gateway's response if there is one, or else this error's own text.
    pub fn sentence(&self) -> String {
        let given = match self {
            Self::ErrorStatus { body, .. } => serde_json::from_str::<serde_json::Value>(body).ok(),
            _ => None,
        };
        given.and_then(|body| body["error"].as_str().map(str::to_owned)).unwrap_or_else(|| self.to_string())
    }
}

/// Sends `GET path` and returns the body.
pub fn get(socket: &Path, path: &str) -> Result<String, ClientError> {
    send(socket, "GET", path, "")
}

/// Sends `POST path` without a body.
pub fn post(socket: &Path, path: &str) -> Result<String, ClientError> {
    send(socket, "POST", path, "")
}

/// Sends `POST path` with a JSON body.
pub fn post_text(socket: &Path, path: &str, body: &str) -> Result<String, ClientError> {
    send(socket, "POST", path, body)
}

/// Sends `DELETE path`.
pub fn delete(socket: &Path, path: &str) -> Result<String, ClientError> {
    send(socket, "DELETE", path, "")
}

fn send(socket: &Path, method: &str, path: &str, body: &str) -> Result<String, ClientError> {
    exchange(connect(socket)?, method, path, body)
}

/// As [`get`], on a TCP address. Reads, writes and timeouts are the same system calls for both kinds of socket.
#[cfg(test)]
pub(crate) fn get_tcp(address: std::net::SocketAddr, path: &str) -> Result<String, ClientError> {
    let stream = std::os::fd::OwnedFd::from(std::net::TcpStream::connect(address)?);
    exchange(stream.into(), "GET", path, "")
}

fn connect(socket: &Path) -> Result<UnixStream, ClientError> {
    UnixStream::connect(socket).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            ClientError::NotRunning(socket.display().to_string())
        }
        _ => ClientError::Io(error),
    })
}

fn exchange(mut stream: UnixStream, method: &str, path: &str, body: &str) -> Result<String, ClientError> {
    if !path.starts_with('/') || path.bytes().any(|byte| !byte.is_ascii_graphic()) {
        return Err(ClientError::BadResponse("the request path is invalid"));
    }
    let end = Instant::now() + Duration::from_millis(RESPONSE_MILLIS_MAX);
    stream.set_write_timeout(Some(Duration::from_millis(RESPONSE_MILLIS_MAX)))?;
    let length = match body.len() {
        0 => String::new(),
        length => format!("Content-Type: application/json\r\nContent-Length: {length}\r\n"),
    };
    write!(stream, "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{length}Connection: close\r\n\r\n{body}")?;
    let mut response = Vec::new();
    let mut chunk = [0; 16 << 10];
    loop {
        let left = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero());
        stream.set_read_timeout(Some(left.ok_or_else(|| io::Error::from(io::ErrorKind::TimedOut))?))?;
        match stream.read(&mut chunk) {
            Ok(0) => return parse(&response),
            Ok(count) => response.extend_from_slice(&chunk[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
        if response.len() > RESPONSE_BYTES_MAX {
            return Err(ClientError::BadResponse("it is too long"));
        }
    }
}

fn parse(response: &[u8]) -> Result<String, ClientError> {
    let head = Head::parse(response)?;
    let body =
        str::from_utf8(&response[head.bytes..]).map_err(|_| ClientError::BadResponse("it is not UTF-8"))?;
    if head.content_length != Some(body.len()) {
        return Err(ClientError::BadResponse("its length differs from Content-Length"));
    }
    match head.code {
        200 => Ok(body.to_owned()),
        code => Err(ClientError::ErrorStatus { code, body: body.to_owned() }),
    }
}

/// What the client needs of the status line and headers.
struct Head {
    code: u16,
    content_length: Option<usize>,
    /// Where the body begins.
    bytes: usize,
}

impl Head {
    fn parse(response: &[u8]) -> Result<Self, ClientError> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let (bytes, code) = match (head.parse(response), head.code) {
            (Ok(httparse::Status::Complete(bytes)), Some(code)) => (bytes, code),
            (Ok(_), _) | (_, Some(_)) => return Err(ClientError::BadResponse("its headers are incomplete")),
            (Err(_), None) => return Err(ClientError::BadResponse("its first line has no status code")),
        };
        let length = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length"));
        let content_length = length.and_then(|header| str::from_utf8(header.value).ok()?.parse().ok());
        Ok(Self { code, content_length, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_answer_is_not_taken_for_a_whole_one() {
        let whole = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbody";
        assert_eq!(parse(whole).unwrap(), "body");
        for end in 0..whole.len() {
            assert!(matches!(parse(&whole[..end]), Err(ClientError::BadResponse(_))), "cut at {end}");
        }
    }

    #[test]
    fn an_answer_other_than_200_is_an_error_with_its_body() {
        let error = parse(b"HTTP/1.1 503 Nope\r\ncontent-length: 2\r\n\r\n{}").unwrap_err();
        assert!(matches!(error, ClientError::ErrorStatus { code: 503, ref body } if body == "{}"), "{error}");
        assert_eq!(error.sentence(), error.to_string());
        let told = ClientError::ErrorStatus { code: 409, body: r#"{"error":"it is full"}"#.into() };
        assert_eq!(told.sentence(), "it is full");
    }

    #[test]
    fn a_missing_socket_means_that_the_gateway_does_not_run() {
        let dir = tempfile::tempdir().unwrap();
        let error = get(&dir.path().join("none.sock"), "/status").unwrap_err();
        assert!(matches!(error, ClientError::NotRunning(_)), "{error}");
    }
}
