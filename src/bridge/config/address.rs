//! Where an upstream is. Pure.

use super::LinkConfig;
use super::kind::Kind;

/// What a WebSocket is asked for when the URL has no path.
const PATH_DEFAULT: &str = "/mqtt";

/// One upstream address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// TLS.
    pub tls: bool,
}

impl Address {
    /// Reads `mqtt://host[:port]` or `mqtts://host[:port]`; an IPv6 address stands in brackets. The default
    /// ports are 1883 and 8883.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the text.
    pub fn parse(url: &str) -> Result<Self, String> {
        match parse(url)? {
            (address, None) => Ok(address),
            (_, Some(_)) => {
                Err(format!("`{url}`: a WebSocket cannot be used here: write mqtt:// or mqtts://"))
            }
        }
    }
}

/// Reads what [`Address::parse`] does, and `ws://host[:port][/path]` or `wss://host[:port][/path]` with the
/// path of the WebSocket. Their default ports are 80 and 443. And `stomp://`, `stomps://`, `nats://` and
/// `nats+tls://`, with the ports 61613, 61614 and 4222.
///
/// # Errors
/// A sentence that says what is wrong with the text.
pub fn parse(url: &str) -> Result<(Address, Option<String>), String> {
    let (scheme, rest) = url
        .split_once("://")
        .ok_or_else(|| format!("`{url}` is no address: write mqtt://host:port or mqtts://host:port"))?;
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    if let Some((login, host)) = authority.rsplit_once('@') {
        let shown = match login.split_once(':') {
            Some((user, _)) => url.replacen(login, &format!("{user}:***"), 1),
            None => url.to_owned(),
        };
        return Err(format!(
            "`{shown}`: a user name and a password do not belong into the address: write {scheme}://{host}, and give them on their own"
        ));
    }
    let (tls, is_websocket, port) = match scheme {
        "mqtt" | "tcp" => (false, false, 1883),
        "mqtts" | "ssl" | "tls" => (true, false, 8883),
        "ws" => (false, true, 80),
        "wss" => (true, true, 443),
        "stomp" => (false, false, 61613),
        "stomps" | "stomp+ssl" => (true, false, 61614),
        "nats" => (false, false, 4222),
        "nats+tls" => (true, false, 4222),
        _ => {
            return Err(format!(
                "`{url}`: scheme `{scheme}` is unknown: write mqtt://, mqtts://, ws:// or wss://, stomp:// or stomps://, nats:// or \
                 nats+tls://"
            ));
        }
    };
    let (rest, path) = match rest.find(['/', '?']).filter(|_| is_websocket) {
        Some(at) => rest.split_at(at),
        None => (rest, ""),
    };
    let (host, port) = host_and_port(url, rest, port)?;
    let path = if is_websocket { Some(request_path(url, path)?) } else { None };
    Ok((Address { host, port, tls }, path))
}

fn request_path(url: &str, path: &str) -> Result<String, String> {
    if let Some(wrong) = path.chars().find(|c| !c.is_ascii_graphic() || *c == '#') {
        return Err(format!("`{url}`: the path must not hold {wrong:?}: write it percent-encoded"));
    }
    Ok(match path.chars().next() {
        None => PATH_DEFAULT.to_owned(),
        Some('/') => path.to_owned(),
        Some(_) => format!("/{path}"),
    })
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", Kind::Mqtt.scheme(self.tls), self.authority())
    }
}

impl Address {
    fn authority(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl LinkConfig {
    /// The path of the WebSocket at the address with this index, if there is one.
    #[must_use]
    pub fn websocket(&self, index: usize) -> Option<&str> {
        self.websockets.get(index)?.as_deref()
    }

    /// The address with this index, for people.
    #[must_use]
    pub fn url(&self, index: usize) -> Option<String> {
        let address = self.addresses.get(index)?;
        let Some(path) = self.websocket(index) else {
            return Some(format!("{}://{}", self.kind.scheme(address.tls), address.authority()));
        };
        let scheme = if address.tls { "wss" } else { "ws" };
        // A query may hold a signature that nobody else is to see.
        let path = path.split('?').next().unwrap_or_default();
        Some(format!("{scheme}://{}{path}", address.authority()))
    }
}

/// Takes `host`, `host:port`, `[v6]` or `[v6]:port` apart. `url` is what complaints show.
pub fn host_and_port(url: &str, rest: &str, default: u16) -> Result<(String, u16), String> {
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = match rest.strip_prefix('[').and_then(|r| r.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, tail)) => {
            let port = tail.strip_prefix(':').ok_or_else(|| format!("`{url}`: `{tail}` is no port"))?;
            (host, Some(port))
        }
        None => rest.rsplit_once(':').map_or((rest, None), |(host, port)| (host, Some(port))),
    };
    let plain_host = !host.is_empty() && !host.contains(['/', '@', '[', ']', '?', '#', ' ']);
    if !plain_host || (host.contains(':') && !rest.starts_with('[')) {
        return Err(format!(
            "`{url}`: `{host}` is no host name; credentials and paths have keys of their own"
        ));
    }
    let port = match port {
        None => default,
        Some(text) => text
            .parse()
            .ok()
            .filter(|port| *port != 0)
            .ok_or_else(|| format!("`{url}`: `{text}` is no port"))?,
    };
    Ok((host.to_owned(), port))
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
        let said = parse("mqtts://ann:hunter2@h").unwrap_err();
        assert!(said.contains("write mqtts://h,") && !said.contains("hunter2"), "{said}");
        for bad in ["ws://a/b c", "ws://a/b#c", "ws://u@h/x", "ws:///mqtt", "mqtt://[::1]9"] {
            assert!(parse(bad).is_err_and(|text| text.contains(bad)), "{bad}");
        }
    }
}
