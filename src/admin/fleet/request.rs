//! The wire format of a remote request to a gateway, and of its response. Pure.
//!
//! ```text
//! request:  GET /api/v1/overview       response: 200
//!           Answer-To: tidegate/answers/7f…
//!                                                {"api":1,…}
//! ```
//! Both end their head with an empty line. `Answer-To` is for brokers without MQTT 5.0; with it the Response
//! Topic says the same.

/// The header that names the response topic.
const RESPONSE_TOPIC_HEADER: &str = "Answer-To: ";
/// Longest response in bytes.
pub const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The part of that for the body.
pub(crate) const BODY_BYTES_MAX: usize = RESPONSE_BYTES_MAX - "200\n\n".len();

/// What `fleet.remote = "see"` allows: whole paths, and prefixes that end with `/`.
const READ_ONLY_PATHS: [&str; 10] = [
    "/status",
    "/queues",
    "/queues/peek",
    "/api/v1/overview",
    "/api/v1/refused",
    "/api/v1/clients",
    "/api/v1/clients/",
    "/api/v1/queues",
    "/api/v1/log",
    "/api/v1/topics",
];

/// A remote request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FleetRequest {
    /// Path and query.
    pub path: String,
    /// The topic for the response at the central broker.
    pub response_topic: Option<String>,
}

impl FleetRequest {
    /// Encodes the request.
    pub(crate) fn write(&self) -> String {
        let header = self
            .response_topic
            .as_ref()
            .map_or_else(String::new, |topic| format!("{RESPONSE_TOPIC_HEADER}{topic}\n"));
        format!("GET {}\n{header}\n", self.path)
    }

    /// Decodes a request. `None`: the payload is malformed, or its method is not GET.
    pub(crate) fn read(payload: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(payload).ok()?;
        let mut lines = text.lines();
        let path = lines.next()?.strip_prefix("GET ")?.split(' ').next()?.to_owned();
        let response_topic = lines
            .take_while(|line| !line.is_empty())
            .find_map(|line| line.strip_prefix(RESPONSE_TOPIC_HEADER));
        Some(Self { path, response_topic: response_topic.map(str::to_owned) })
    }

    /// The path without its query.
    pub(crate) fn route(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    /// Whether [`READ_ONLY_PATHS`] allows the request's path.
    pub(crate) fn is_read_only(&self) -> bool {
        let path = self.route();
        let allows_path =
            |allowed: &&str| path == *allowed || (allowed.ends_with('/') && path.starts_with(*allowed));
        READ_ONLY_PATHS.iter().any(allows_path) && self.path.bytes().all(|byte| byte.is_ascii_graphic())
    }
}

/// Encodes a response. Its body has at most [`BODY_BYTES_MAX`].
pub(crate) fn write_response(code: u16, body: &str) -> String {
    format!("{code}\n\n{body}")
}

/// Decodes the status code and the body of a response. `None`: the payload is malformed.
pub(crate) fn read_response(payload: &[u8]) -> Option<(u16, &str)> {
    let (code, body) = std::str::from_utf8(payload).ok()?.split_once("\n\n")?;
    Some((code.parse().ok()?, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_read_as_it_was_written_and_only_looks_are_answered() {
        let request = |path: &str| FleetRequest {
            path: path.into(),
            response_topic: Some("tidegate/answers/7".into()),
        };
        let written = request("/api/v1/clients/pump%2D3").write();
        let read = FleetRequest::read(written.as_bytes()).unwrap();
        assert_eq!(read, request("/api/v1/clients/pump%2D3"));
        assert!(read.is_read_only() && request("/queues/peek?queue=a").is_read_only());
        for other in [
            "/",
            "/store/stats",
            "/queues/matching/purge?queue=a",
            "/queues/matching/search?queue=a&whole=true",
            "/api/v1/watch",
            "/api/v1/queues/orders/messages",
            "/status x",
        ] {
            assert!(!request(other).is_read_only(), "{other}");
        }
        let old = FleetRequest::read(b"GET /status HTTP/1.1\n\nbody").unwrap();
        assert_eq!((old.path.as_str(), old.response_topic), ("/status", None));
        for none in [&b""[..], b"POST /reload\n\n", &[0xff], b"GET"] {
            assert_eq!(FleetRequest::read(none), None);
        }
    }

    #[test]
    fn an_answer_is_read_as_it_was_written() {
        let answer = write_response(200, "{\n\n}");
        assert_eq!(read_response(answer.as_bytes()), Some((200, "{\n\n}")));
        assert_eq!(read_response(b"what?"), None);
    }
}
