//! The address of a central broker, and the URL that names it. Sans-IO.

use tidegate_model::text::url::{Url, UrlError, authority, redacted};

use super::LinkConfig;
use super::kind::ProtocolKind;

/// The path of a WebSocket whose URL has none.
const PATH_DEFAULT: &str = "/mqtt";

/// One address of a central broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether the connection uses TLS.
    pub tls: bool,
}

/// Why a text is not the URL of a central broker or a proxy. The first field is the URL without its password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum AddressError {
    #[error("`{0}` is not an address: write mqtt://host:port or mqtts://host:port")]
    NoScheme(String),
    #[error("`{0}` is not a proxy URL: write http://host:port or socks5://host:port")]
    NoProxyScheme(String),
    #[error("`{0}`: scheme `{1}` is unknown: write {2}")]
    UnknownScheme(String, String, &'static str),
    #[error(
        "`{0}`: a user name and a password do not belong in the address: write {1}, and set them separately"
    )]
    Credentials(String, String),
    #[error("credentials do not belong in a URL: use proxy_username and proxy_password_file")]
    ProxyCredentials,
    #[error("`{0}` {1}")]
    Malformed(String, UrlError),
    #[error("`{0}`: `{1}` is not a port")]
    InvalidPort(String, String),
    #[error("`{0}`: `{1}` is not a host name; credentials and paths have keys of their own")]
    UnexpectedPath(String, String),
    #[error("`{0}`: the path must not contain {1:?}: write it percent-encoded")]
    CharacterInPath(String, char),
    #[error("`{0}`: a WebSocket cannot be used here: write mqtt:// or mqtts://")]
    UnexpectedWebSocket(String),
    #[error(
        "`{0}`: TLS to a proxy is not supported: write http://, if the proxy has a port without TLS; TLS to \
         the central broker still works through it"
    )]
    TlsProxy(String),
}

impl AddressError {
    /// Converts the `error` that [`Url::parse`] has returned for `text`.
    pub(super) fn of(text: &str, error: UrlError) -> Self {
        let shown = redacted(text).into_owned();
        match error {
            UrlError::NoScheme => Self::NoScheme(shown),
            UrlError::Port(port) => Self::InvalidPort(shown, port.into()),
            UrlError::Credentials => {
                let scheme = text.split("://").next().unwrap_or_default();
                let host = text.rsplit('@').next().unwrap_or_default();
                Self::Credentials(shown, format!("{scheme}://{host}"))
            }
            other => Self::Malformed(shown, other),
        }
    }
}

impl Address {
    /// Reads `mqtt://host[:port]` or `mqtts://host[:port]`; an IPv6 address stands in brackets. The default
    /// ports are 1883 and 8883.
    ///
    /// # Errors
    /// The text is no such URL.
    pub fn parse(url: &str) -> Result<Self, AddressError> {
        match parse(url)? {
            (address, None) => Ok(address),
            (_, Some(_)) => Err(AddressError::UnexpectedWebSocket(url.into())),
        }
    }
}

/// Parses the URL of a central broker into its address and, for a WebSocket, its path.
///
/// Beside the schemes of [`Address::parse`], these are accepted, with their default ports: `ws` (80), `wss`
/// (443), `stomp` (61613), `stomps` (61614), `nats` and `nats+tls` (4222).
///
/// # Errors
/// The text is no such URL.
pub fn parse(text: &str) -> Result<(Address, Option<String>), AddressError> {
    let url = Url::parse(text).map_err(|error| AddressError::of(text, error))?;
    let (tls, is_websocket, default_port) = match url.scheme.as_str() {
        "mqtt" | "tcp" => (false, false, 1883),
        "mqtts" | "ssl" | "tls" => (true, false, 8883),
        "ws" => (false, true, 80),
        "wss" => (true, true, 443),
        "stomp" => (false, false, 61613),
        "stomps" | "stomp+ssl" => (true, false, 61614),
        "nats" => (false, false, 4222),
        "nats+tls" => (true, false, 4222),
        _ => {
            let known = "mqtt://, mqtts://, ws:// or wss://, stomp:// or stomps://, nats:// or nats+tls://";
            return Err(AddressError::UnknownScheme(redacted(text).into(), url.scheme, known));
        }
    };
    let path = match is_websocket {
        true => Some(request_path(text, url.path)?),
        false => check_no_path(text, &url).map(|()| None)?,
    };
    Ok((Address { host: url.host.into(), port: port(text, &url, default_port)?, tls }, path))
}

pub(super) fn port(text: &str, url: &Url<'_>, default: u16) -> Result<u16, AddressError> {
    match url.port.unwrap_or(default) {
        0 => Err(AddressError::InvalidPort(redacted(text).into(), "0".into())),
        port => Ok(port),
    }
}

pub(super) fn check_no_path(text: &str, url: &Url<'_>) -> Result<(), AddressError> {
    if url.has_path() {
        return Err(AddressError::UnexpectedPath(redacted(text).into(), format!("{}{}", url.host, url.path)));
    }
    Ok(())
}

fn request_path(url: &str, path: &str) -> Result<String, AddressError> {
    if let Some(wrong) = path.chars().find(|c| !c.is_ascii_graphic() || *c == '#') {
        return Err(AddressError::CharacterInPath(url.into(), wrong));
    }
    Ok(match path.chars().next() {
        None => PATH_DEFAULT.to_owned(),
        Some('/') => path.to_owned(),
        Some(_) => format!("/{path}"),
    })
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", ProtocolKind::Mqtt.scheme(self.tls), self.authority())
    }
}

impl Address {
    fn authority(&self) -> String {
        authority(&self.host, self.port)
    }
}

impl LinkConfig {
    /// The path of the WebSocket at the address with this index, if there is one.
    pub fn websocket(&self, index: usize) -> Option<&str> {
        self.websockets.get(index)?.as_deref()
    }

    /// The address with this index, for display.
    pub fn url(&self, index: usize) -> Option<String> {
        let address = self.addresses.get(index)?;
        let Some(path) = self.websocket(index) else {
            return Some(format!("{}://{}", self.kind.scheme(address.tls), address.authority()));
        };
        let scheme = if address.tls { "wss" } else { "ws" };
        // Strip the URL's query, which may contain a secret signature.
        let path = path.split('?').next().unwrap_or_default();
        Some(format!("{scheme}://{}{path}", address.authority()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn websockets_have_a_path_and_ports_of_their_own() {
        let read = |url: &str| parse(url).map(|(address, path)| (address.port, address.tls, path.unwrap()));
        assert_eq!(read("ws://cloud.example"), Ok((80, false, "/mqtt".into())));
        assert_eq!(read("wss://cloud.example/"), Ok((443, true, "/".into())));
        assert_eq!(read("wss://[::1]:8084/a/b?c=%20"), Ok((8084, true, "/a/b?c=%20".into())));
        let said = parse("mqtts://ann:hunter2@h").unwrap_err().to_string();
        assert!(said.contains("write mqtts://h,") && !said.contains("hunter2"), "{said}");
        for bad in ["ws://a/b c", "ws://a/b#c", "ws://u@h/x", "ws:///mqtt", "mqtt://[::1]9"] {
            assert!(parse(bad).is_err_and(|text| text.to_string().contains(bad)), "{bad}");
        }
    }
}
