//! The order of a bridge's primary and standbys.

use tidegate_bridge::config::address::{Address, parse};
use tidegate_bridge::config::standbys::StandbyKind;
use tidegate_model::bridge::placement;

use super::Url;
use crate::raw::RawBridge;
use crate::resolve::KeyCheck;

/// The addresses without duplicates, the primary first. With `spread`, the order depends on the gateway's ID.
pub fn in_order(urls: Vec<Url>, raw: &RawBridge) -> Vec<Url> {
    let mut distinct: Vec<Url> = Vec::with_capacity(urls.len());
    for url in urls {
        if !distinct.iter().any(|known| is_same(known, &url)) {
            distinct.push(url);
        }
    }
    if !raw.spread {
        return distinct;
    }
    let hosts: Vec<&str> = distinct.iter().map(|(address, _)| &*address.host).collect();
    let order = placement::spread(&hosts, raw.gateway_id.as_deref().unwrap_or_default());
    order.into_iter().map(|place| distinct[place].clone()).collect()
}

/// Whether two URLs are equal, ignoring the case of their host names.
fn is_same(one: &Url, other: &Url) -> bool {
    let (one, path) = one;
    let (other, other_path) = other;
    let rest = |address: &Address| (address.port, address.tls);
    one.host.eq_ignore_ascii_case(&other.host) && rest(one) == rest(other) && path == other_path
}

/// How the bridge's addresses are related: with `spread` they are the nodes of one cluster.
pub fn kind(raw: &RawBridge) -> StandbyKind {
    if raw.spread { StandbyKind::Cluster } else { StandbyKind::Unknown }
}

/// Warns of each address that is listed twice, since one of the two is probably a typo.
pub fn add_warnings(raw: &RawBridge, at: &str, check: &KeyCheck<'_>, warnings: &mut Vec<String>) {
    let brokers = raw.upstream.iter().enumerate();
    let of_brokers = brokers.map(|(index, one)| (format!("{at}.upstream[{index}].urls"), &one.urls));
    let url_lists = std::iter::once((format!("{at}.urls"), &raw.urls)).chain(of_brokers);
    for (key, urls) in url_lists {
        let read: Vec<Url> = urls.iter().filter_map(|url| parse(url).ok()).collect();
        for (place, url) in read.iter().enumerate() {
            if read[..place].iter().filter(|known| is_same(known, url)).count() == 1 {
                // Strip the query from the URL in the warning: it may contain a secret signature.
                let shown = urls[place].split('?').next().unwrap_or_default();
                let what = format!(
                    "{shown} is listed twice and counts once: replace it with another address, or remove it"
                );
                warnings.push(check.origins.error(&key, what).to_string());
            }
        }
    }
}
