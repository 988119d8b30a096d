//! The route of a link: its proxy, and the local address and interface.

use std::net::IpAddr;

use tidegate_bridge::config::Secret;
use tidegate_bridge::config::proxy::{Proxy, ProxyKind};
use tidegate_bridge::proxy::TEXT_BYTES_MAX;

use crate::place::SettingsError;
use crate::raw::RawBridge;
use crate::resolve::KeyCheck;

/// Longest name of a network interface in Linux, in bytes.
const INTERFACE_BYTES_MAX: usize = 15;

/// The proxy with its login. `at` is the bridge's key path.
pub fn proxy(raw: &RawBridge, at: &str, check: &KeyCheck<'_>) -> Result<Option<Proxy>, SettingsError> {
    let key = |name: &str| format!("{at}.{name}");
    let logins = [
        ("proxy_username", raw.proxy_username.is_some()),
        ("proxy_password", raw.proxy_password.is_some()),
        ("proxy_password_file", raw.proxy_password_file.is_some()),
    ];
    let login = logins.into_iter().find(|(_, is_set)| *is_set);
    let Some(url) = &raw.proxy else {
        return match login {
            Some((name, _)) => check.fail(&key(name), "there is no proxy to log in at: set `proxy` too"),
            None => Ok(None),
        };
    };
    let proxy = Proxy::parse(url).or_else(|what| check.fail(&key("proxy"), what.to_string()))?;
    match (&raw.proxy_username, login) {
        (None, Some((name, _))) => check.fail(&key(name), "a password needs `proxy_username`"),
        (Some(name), _) if name.is_empty() => check.fail(&key("proxy_username"), "must not be empty"),
        (Some(name), _) if proxy.kind == ProxyKind::Http && name.contains(':') => {
            check.fail(&key("proxy_username"), "an HTTP proxy user name must not contain `:`")
        }
        (Some(name), _) if proxy.kind == ProxyKind::Socks5 && name.len() > TEXT_BYTES_MAX => {
            check.fail(&key("proxy_username"), format!("SOCKS5 carries at most {TEXT_BYTES_MAX} bytes"))
        }
        _ => Ok(Some(Proxy {
            username: raw.proxy_username.clone(),
            password: raw.proxy_password.clone().map(Secret),
            password_file: raw.proxy_password_file.clone(),
            ..proxy
        })),
    }
}

/// The address of this machine that connections come from.
pub(crate) fn local_address(
    raw: &RawBridge,
    at: &str,
    check: &KeyCheck<'_>,
) -> Result<Option<IpAddr>, SettingsError> {
    let Some(text) = &raw.local_address else { return Ok(None) };
    let key = format!("{at}.local_address");
    match text.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Ok(None),
        Ok(ip) => Ok(Some(ip)),
        Err(_) => check.fail(
            &key,
            format!("\"{text}\" is not an IP address of this machine; for the name of a network interface use `interface`"),
        ),
    }
}

/// The network interface that connections leave through.
pub(crate) fn interface(
    raw: &RawBridge,
    at: &str,
    check: &KeyCheck<'_>,
) -> Result<Option<String>, SettingsError> {
    let Some(name) = &raw.interface else { return Ok(None) };
    if let Some(what) = interface_mistake(name, INTERFACE_BYTES_MAX) {
        return check.fail(&format!("{at}.interface"), what);
    }
    Ok(Some(name.clone()))
}

/// The message for the user, if no network interface can have this name.
pub(super) fn interface_mistake(name: &str, bytes_max: usize) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_graphic() && c != '/';
    let is_name = (1..=bytes_max).contains(&name.len()) && name.chars().all(is_allowed);
    (!is_name).then(|| {
        format!("\"{name}\" is not a network interface name, such as \"wwan0\"; `ip link` lists them")
    })
}

/// Checks the length of `alpn`, and that the bridge uses TLS.
pub(crate) fn alpn(raw: &RawBridge, at: &str, check: &KeyCheck<'_>) -> Result<(), SettingsError> {
    let key = format!("{at}.alpn");
    let urls = raw.url.iter().chain(&raw.urls);
    match &raw.alpn {
        Some(name) if name.is_empty() || name.len() > TEXT_BYTES_MAX => {
            check.fail(&key, format!("expected 1 to {TEXT_BYTES_MAX} bytes, such as \"x-amzn-mqtt-ca\""))
        }
        Some(_) if urls.into_iter().all(|url| url.starts_with("mqtt://") || url.starts_with("ws://")) => {
            check.fail(&key, "needs TLS: write mqtts:// or wss:// in `url`")
        }
        _ => Ok(()),
    }
}

/// The paths of WebSockets, if there are any.
pub(crate) fn websockets(paths: Vec<Option<String>>) -> Vec<Option<String>> {
    if paths.iter().any(Option::is_some) { paths } else { Vec::new() }
}
