//! The proxy between a bridge and its central broker.

use super::Secret;
use std::path::PathBuf;

/// What a proxy speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyKind {
    /// HTTP CONNECT.
    Http,
    /// SOCKS5.
    Socks5,
}

/// A proxy and how to log in there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// What it speaks.
    pub kind: ProxyKind,
    /// Name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User name; `None`: no login.
    pub username: Option<String>,
    /// Password; `password_file` wins.
    pub password: Option<Secret>,
    /// Holds the password; read anew for each connection.
    pub password_file: Option<PathBuf>,
}

impl Proxy {
    /// Reads `http://host[:port]` or `socks5://host[:port]`. The default ports are 3128 and 1080.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the text.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url
            .split_once("://")
            .ok_or_else(|| format!("`{url}` is no proxy: write http://host:port or socks5://host:port"))?;
        let (kind, port) = match scheme {
            "http" => (ProxyKind::Http, 3128),
            "socks5" | "socks5h" => (ProxyKind::Socks5, 1080),
            "https" => {
                return Err(format!(
                    "`{url}`: TLS to a proxy is not supported: write http://, if the proxy has a port without TLS; TLS to \
                     the upstream goes through it all the same"
                ));
            }
            _ => return Err(format!("`{url}`: scheme `{scheme}` is unknown: write http:// or socks5://")),
        };
        if rest.contains('@') {
            return Err(
                "credentials do not belong into a URL: use proxy_username and proxy_password_file".to_owned()
            );
        }
        let (host, port) = super::address::host_and_port(url, rest, port)?;
        Ok(Self { kind, host, port, username: None, password: None, password_file: None })
    }
}

impl std::fmt::Display for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.kind == ProxyKind::Http { "http" } else { "socks5" };
        write!(f, "{scheme}://{}", authority(&self.host, self.port))
    }
}

/// What to log in with at the proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyLogin {
    /// User name.
    pub username: String,
    /// Password; may be empty.
    pub password: Secret,
}

/// `host:port`, an IPv6 address in brackets.
pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
