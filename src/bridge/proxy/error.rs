//! Why a proxy opens no tunnel. Each message names the remedy.

use thiserror::Error;

use super::TEXT_BYTES_MAX;

/// The handshake with a proxy has failed. A status is the code and reason phrase of an HTTP response, a
/// target the `host:port` that was requested.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProxyError {
    /// A SOCKS5 proxy resolves no names. A request for an IP address may work.
    #[error("the proxy does not accept host names")]
    NamesUnsupported,
    /// A name, user name or password does not fit into a SOCKS5 request.
    #[error("{0} exceeds the SOCKS5 limit of {TEXT_BYTES_MAX} bytes")]
    FieldTooLong(&'static str),
    /// The response exceeds [`RESPONSE_BYTES_MAX`](super::RESPONSE_BYTES_MAX).
    #[error("the proxy's response is too long: is it a proxy? Check the address and the port in `proxy`")]
    ResponseTooLong,
    /// Bytes follow the response, although the client speaks first.
    #[error("the proxy sends extra data after its response: the bridge cannot use it")]
    TrailingBytes,
    /// The response starts like HTTP and cannot be parsed.
    #[error("the proxy's response is not HTTP: check the port in `proxy`")]
    MalformedHttp,
    /// The peer speaks another protocol.
    #[error("the server at the proxy's address does not speak {expected}: {hint}")]
    WrongProtocol {
        /// The configured protocol.
        expected: &'static str,
        /// What the first byte suggests.
        hint: &'static str,
    },
    /// An HTTP proxy does not offer Basic authentication.
    #[error(
        "the proxy requires an unsupported authentication scheme ({0}): have it allow Basic, or access \
         without a login"
    )]
    UnsupportedAuthScheme(String),
    /// The credentials are wrong.
    #[error(
        "the proxy rejects the login{}: check proxy_username and the password in proxy_password_file",
        in_parentheses(.0.as_deref())
    )]
    LoginRejected(Option<String>),
    /// No credentials are configured.
    #[error("the proxy requires a login{}: set proxy_username and proxy_password_file", in_parentheses(.0.as_deref()))]
    LoginRequired(Option<String>),
    /// A SOCKS5 proxy accepts none of the offered methods.
    #[error(
        "the proxy does not accept a login with user name and password: have it allow that, or remove \
         proxy_username if the gateway needs no login"
    )]
    NoAcceptableMethod,
    /// A SOCKS5 proxy chose a method that was not offered.
    #[error("the proxy chose an authentication method that was not offered: it does not follow SOCKS5")]
    UnofferedMethod,
    /// The rules of an HTTP proxy forbid the target. Target and status.
    #[error(
        "the proxy forbids connections to {0} ({1}): have it allow CONNECT to this port, or use port 443 of \
         the central broker"
    )]
    HttpForbidden(String, String),
    /// An HTTP proxy cannot connect. Target and status.
    #[error("the proxy cannot reach {0} ({1}): check `url`, and whether the proxy may connect there")]
    HttpUnreachable(String, String),
    /// Any other HTTP status. Target and status.
    #[error("the proxy refuses a connection to {0} ({1}): check the proxy's log")]
    HttpRejected(String, String),
    /// The rules of a SOCKS5 proxy forbid the target.
    #[error(
        "the proxy forbids connections to {0}: have it allow this port, or use port 443 of the central broker"
    )]
    SocksForbidden(String),
    /// A SOCKS5 proxy cannot connect. Target and reply code.
    #[error(
        "the proxy cannot reach {0}: {why} (code {1}); check `url`, and whether the proxy may connect there",
        why = socks_reply(*.1)
    )]
    SocksUnreachable(String, u8),
}

fn in_parentheses(status: Option<&str>) -> String {
    status.map(|status| format!(" ({status})")).unwrap_or_default()
}

/// RFC 1928, section 6.
fn socks_reply(code: u8) -> &'static str {
    match code {
        3 => "the network is unreachable",
        4 => "the host cannot be reached, or its name does not resolve there",
        5 => "the central broker refuses the connection",
        6 => "the connection timed out",
        8 => "the proxy does not support this address type",
        _ => "the proxy does not say why",
    }
}
