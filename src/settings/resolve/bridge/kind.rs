//! The protocol of a central broker, and the keys that belong to it.

use tidegate_bridge::config::Rule;
use tidegate_bridge::config::kind::ProtocolKind;

use crate::place::SettingsError;
use crate::raw::RawBridge;
use crate::resolve::KeyCheck;

/// Longest name of a virtual host, in bytes: that of RabbitMQ.
const VIRTUAL_HOST_BYTES_MAX: usize = 255;

/// The protocol, which is the same at all addresses.
pub fn of(raw: &RawBridge, at: &str, check: &KeyCheck<'_>) -> Result<ProtocolKind, SettingsError> {
    let mut kinds = raw.url.iter().chain(&raw.urls).map(|url| ProtocolKind::of(url));
    let first = kinds.next().unwrap_or_default();
    match kinds.all(|kind| kind == first) {
        true => Ok(first),
        false => {
            let what = "the addresses speak different protocols, so they cannot fail over to each other: write a bridge for each protocol";
            check.fail(&format!("{at}.urls"), what)
        }
    }
}

/// The virtual host of a STOMP broker.
pub(crate) fn virtual_host(
    raw: &RawBridge,
    kind: ProtocolKind,
    at: &str,
    check: &KeyCheck<'_>,
) -> Result<Option<String>, SettingsError> {
    let key = format!("{at}.virtual_host");
    match &raw.virtual_host {
        Some(_) if kind != ProtocolKind::Stomp => {
            check.fail(&key, "applies only with stomp:// or stomps:// in `url`: remove this key")
        }
        Some(name)
            if name.is_empty() || name.len() > VIRTUAL_HOST_BYTES_MAX || name.contains(char::is_control) =>
        {
            check.fail(
                &key,
                format!("expected 1 to {VIRTUAL_HOST_BYTES_MAX} bytes in one line, such as \"plant\""),
            )
        }
        name => Ok(name.clone()),
    }
}

/// Marks the rules of a STOMP or NATS bridge, whose central broker separates topic levels with dots.
pub fn rules(kind: ProtocolKind, rules: Vec<Rule>) -> Vec<Rule> {
    rules.into_iter().map(|rule| Rule { is_dotted: kind != ProtocolKind::Mqtt, ..rule }).collect()
}
