//! URLs of listeners, central brokers and proxies, and percent-encoding.
//!
//! [`Url`] only takes the text apart. Which schemes, ports and paths are allowed is up to its caller.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// All but the unreserved characters of RFC 3986, 2.3.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// `scheme://host[:port][/path][?query]`, with an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url<'a> {
    /// The scheme, in lower case.
    pub scheme: String,
    /// A name or an IP address, without brackets.
    pub host: &'a str,
    /// The port, which may be 0; `None` if the URL names none.
    pub port: Option<u16>,
    /// All that follows the port, unchecked: empty, or from its `/`, `?` or `#` on.
    pub path: &'a str,
}

/// Why a text is no [`Url`]. The message follows the URL, which is to be shown [`redacted`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// There is no `://`.
    #[error("is not a URL; write scheme://host:port")]
    NoScheme,
    /// There is an `@` before the host.
    #[error("contains credentials, which do not belong in a URL")]
    Credentials,
    /// The host is empty.
    #[error("names no host")]
    NoHost,
    /// The host holds white space or brackets.
    #[error("contains \"{0}\", which is not a host name")]
    Host(Box<str>),
    /// There are several colons outside of brackets.
    #[error("contains an IPv6 address, which needs brackets, such as [::1]")]
    Brackets,
    /// What follows the host is no port.
    #[error("has the port \"{0}\", which is not a number up to 65535")]
    Port(Box<str>),
}

impl<'a> Url<'a> {
    /// Takes `text` apart. White space around it is ignored.
    ///
    /// # Errors
    /// The first part that is wrong. No error holds a part of a password.
    pub fn parse(text: &'a str) -> Result<Self, UrlError> {
        let (scheme, rest) = split_scheme(text).ok_or(UrlError::NoScheme)?;
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        match split_port(authority) {
            Ok((host, port)) if !authority.contains('@') => Ok(Self { scheme, host, port, path }),
            // Report the parse error only if there is no `@` at all: it could quote a password that has a slash.
            Err(error) if !rest.contains('@') => Err(error),
            _ => Err(UrlError::Credentials),
        }
    }

    /// Whether more than a slash follows the port.
    pub fn has_path(&self) -> bool {
        !matches!(self.path, "" | "/")
    }
}

/// The scheme in lower case, and what follows `://`.
pub fn split_scheme(text: &str) -> Option<(String, &str)> {
    text.trim().split_once("://").map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest))
}

/// `host:port`, with an IPv6 address in brackets.
pub fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// `url` with `***` in place of a password.
pub fn redacted(url: &str) -> Cow<'_, str> {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let parts = rest.rsplit_once('@').and_then(|(login, host)| Some((login.split_once(':')?.0, host)));
    parts.map_or(Cow::Borrowed(url), |(user, host)| format!("{scheme}{user}:***@{host}").into())
}

/// Percent-encodes all but letters, digits and `-._~`, as for the value of a query parameter.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    percent_encode(bytes.as_ref(), RESERVED).to_string()
}

/// As [`encode`], and dots too: clients would resolve a path segment `..`.
pub fn encode_segment(text: &str) -> String {
    const SEGMENT: &AsciiSet = &RESERVED.add(b'.');
    percent_encode(text.as_bytes(), SEGMENT).to_string()
}

/// Splits `host`, `host:port`, `[v6]` or `[v6]:port`.
fn split_port(authority: &str) -> Result<(&str, Option<u16>), UrlError> {
    let (host, tail) = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some(parts) => parts,
        None if authority.matches(':').count() > 1 => return Err(UrlError::Brackets),
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    if host.is_empty() {
        return Err(UrlError::NoHost);
    }
    if host.contains(['[', ']']) || host.contains(char::is_whitespace) {
        return Err(UrlError::Host(host.into()));
    }
    match tail.strip_prefix(':') {
        Some(port) => Ok((host, Some(port.parse().map_err(|_| UrlError::Port(port.into()))?))),
        None if tail.is_empty() => Ok((host, None)),
        None => Err(UrlError::Port(tail.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_scheme_host_port_and_path() {
        for (text, scheme, host, port, path) in [
            ("mqtt://central", "mqtt", "central", None, ""),
            (" MQTT://Localhost:0/ ", "mqtt", "Localhost", Some(0), "/"),
            ("wss://[::1]:8084/a@b?c=%20", "wss", "::1", Some(8084), "/a@b?c=%20"),
            ("ws://h?x", "ws", "h", None, "?x"),
        ] {
            assert_eq!(Url::parse(text), Ok(Url { scheme: scheme.into(), host, port, path }));
        }
    }

    #[test]
    fn an_error_names_the_wrong_part_and_never_a_password() {
        for (text, error) in [
            ("central:1883", UrlError::NoScheme),
            ("mqtt://ann@h", UrlError::Credentials),
            ("mqtt://ann:se/cret@h", UrlError::Credentials),
            ("ws:///mqtt", UrlError::NoHost),
            ("mqtt://a b", UrlError::Host("a b".into())),
            ("mqtt://::1", UrlError::Brackets),
            ("mqtt://[::1]9", UrlError::Port("9".into())),
            ("mqtt://h:65536", UrlError::Port("65536".into())),
        ] {
            assert_eq!(Url::parse(text), Err(error), "{text}");
        }
        assert_eq!(redacted("mqtt://ann:se/c@ret@h:1"), "mqtt://ann:***@h:1");
        assert_eq!(redacted("mqtt://ann@h:1"), "mqtt://ann@h:1");
    }

    #[test]
    fn percent_encoding_keeps_only_unreserved_characters() {
        assert_eq!(encode("a/ä 1.0_~-%"), "a%2F%C3%A4%201.0_~-%25");
        assert_eq!(encode_segment(".."), "%2E%2E");
    }
}
