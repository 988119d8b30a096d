//! Several central brokers that share the topics of one bridge: a link for each.

use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::rules::{Mistake, remote_filter, remote_filters_overlap};
use tidegate_bridge::config::standbys::StandbyKind;
use tidegate_bridge::config::{self, LinkConfig, Rule};
use tidegate_model::bridge::placement::{KEY_LEVELS_MAX, KeyLevels, WEIGHT_MAX, backups};
use tidegate_model::text::units::Count;

use super::{addresses, link, required, tunnel};
use crate::place::SettingsError;
use crate::raw::{BYTES_PER_SECOND, RawBridge, RawKeyLevels, RawOut, RawUpstream, UPSTREAMS_MAX};
use crate::resolve::KeyCheck;

/// The links of one bridge, in the order of its central brokers.
pub fn links(raw: &RawBridge, at: &str, check: &KeyCheck<'_>) -> Result<Vec<LinkConfig>, SettingsError> {
    if raw.upstream.is_empty() {
        reject_shard_keys(raw, at, check)?;
        return Ok(vec![link(raw, at, check)?]);
    }
    let key = format!("{at}.upstream");
    if raw.url.is_some() || !raw.urls.is_empty() {
        return check.fail(&key, "set `url` or [[bridge.upstream]], not both");
    }
    if raw.upstream.len() > UPSTREAMS_MAX {
        let found = raw.upstream.len();
        return check.fail(&key, format!("expected at most {UPSTREAMS_MAX} central brokers, found {found}"));
    }
    let mut links: Vec<LinkConfig> = Vec::new();
    for (index, upstream) in raw.upstream.iter().enumerate() {
        let own = format!("{key}[{index}]");
        let link = shard_link(raw, upstream, at, &own, check)?;
        for other in &links {
            if other.broker() == link.broker() {
                let what = format!("another central broker is named \"{}\"", other.broker());
                return check.fail(&format!("{own}.name"), what);
            }
            if let Some(url) = shared(&link, other) {
                let what = format!("{url} is central broker \"{}\" already", other.broker());
                return check.fail(&format!("{own}.url"), what);
            }
        }
        links.push(link);
    }
    if links.iter().any(|link| link.kind != links[0].kind) {
        let what = "the central brokers speak different protocols, so they cannot fail over to each other: write a bridge for each protocol";
        return check.fail(&key, what);
    }
    if raw.upstream.iter().all(|upstream| upstream.weight == Count(0)) {
        return check.fail(&key, "every central broker has the weight 0, so none gets a topic");
    }
    if remote_filters_overlap(&links[0]) && !raw.mark_path {
        let what = "`out` and `in` rules overlap: messages that one central broker takes in place of \
                    another would loop; set mark_path = true, or choose prefixes that do not overlap";
        return check.fail(&format!("{at}.mark_path"), what);
    }
    add_shards_as_standbys(&mut links);
    Ok(links)
}

/// An address that both links have. Behind one web server, brokers differ by their path.
fn shared(link: &LinkConfig, other: &LinkConfig) -> Option<String> {
    let urls = |link: &LinkConfig| -> Vec<String> {
        (0..link.addresses.len()).filter_map(|at| link.url(at)).collect()
    };
    let known = urls(other);
    urls(link).into_iter().find(|url| known.contains(url))
}

/// Gives each shard the other shards as its standbys, unless it has several addresses of its own.
fn add_shards_as_standbys(links: &mut [LinkConfig]) {
    type Place = (String, u8, Address, Option<String>);
    let place = |link: &LinkConfig| -> Place {
        let weight = link.upstream.as_ref().map_or(1, |upstream| upstream.weight);
        (
            link.broker().to_owned(),
            weight,
            link.addresses[0].clone(),
            link.websockets.first().cloned().flatten(),
        )
    };
    let places: Vec<Place> = links.iter().map(place).collect();
    let list: Vec<(&str, u8)> = places.iter().map(|(name, weight, ..)| (&**name, *weight)).collect();
    for link in links.iter_mut().filter(|link| link.addresses.len() == 1) {
        let mut paths = vec![link.websockets.first().cloned().flatten()];
        for name in backups(&list, link.broker(), link.via_id()) {
            let Some((_, _, address, path)) = places.iter().find(|(known, ..)| known == name) else {
                continue;
            };
            link.addresses.push(address.clone());
            paths.push(path.clone());
        }
        link.websockets = tunnel::websockets(paths);
        link.standbys = StandbyKind::OtherShards;
    }
}

/// Builds the link to one shard. `at` is the key path of the bridge, and `own` that of the shard.
fn shard_link(
    raw: &RawBridge,
    upstream: &RawUpstream,
    at: &str,
    own: &str,
    check: &KeyCheck<'_>,
) -> Result<LinkConfig, SettingsError> {
    let name = required(&upstream.name, &format!("{own}.name"), "a short name, such as \"a\"", check)?;
    let weight = check.within(&format!("{own}.weight"), upstream.weight, 0..=WEIGHT_MAX.into())?;
    let raw_one = RawBridge { url: upstream.url.clone(), urls: upstream.urls.clone(), ..raw.clone() };
    addresses(&raw_one, own, check)?;
    let link = link(&raw_one, at, check)?;
    // Check the shard's name by the rules for a link's name, since it becomes a part of that.
    if let Err(Mistake { key, what }) =
        config::rules::check(&LinkConfig { name: name.clone(), ..link.clone() })
        && key.as_deref() == Some("name")
    {
        return check.fail(&format!("{own}.name"), what);
    }
    let mut link = link.for_broker(&name, weight);
    // Divide the bridge's inbound window and rate limits among its shards.
    let count = raw.upstream.len() as u32;
    link.inbound_window = (link.inbound_window / count as u16).max(1);
    link.rate_max = link.rate_max.map(|rate| (rate / count).max(1));
    let least = u32::try_from(*BYTES_PER_SECOND.start()).unwrap_or(1);
    link.bytes_per_second_max = link.bytes_per_second_max.map(|bytes| (bytes / count).max(least));
    let below = |topic: String| format!("{topic}/{name}");
    link.own_state_topic = link.own_state_topic.map(below);
    if let Some(presence) = &mut link.presence {
        presence.online = below(std::mem::take(&mut presence.online));
    }
    Ok(link)
}

/// Fails if a rule sets `key` or `masters`. For a bridge without shards, where they would have no effect.
fn reject_shard_keys(raw: &RawBridge, at: &str, check: &KeyCheck<'_>) -> Result<(), SettingsError> {
    for (index, rule) in raw.out.iter().enumerate() {
        let set = [("key", rule.key.is_some()), ("masters", rule.masters != Count(1))];
        if let Some((key, _)) = set.into_iter().find(|(_, is_set)| *is_set) {
            let what = "chooses among several central brokers, and this bridge has one: add [[bridge.upstream]], or remove the key";
            return check.fail(&format!("{at}.out[{index}].{key}"), what);
        }
    }
    Ok(())
}

/// The levels of a rule's topics that decide about their central broker.
pub(crate) fn placed_by(raw: &RawOut, at: &str, check: &KeyCheck<'_>) -> Result<KeyLevels, SettingsError> {
    let key = format!("{at}.key");
    let range = 1..=u64::from(KEY_LEVELS_MAX);
    let level = |level: &u64| check.within(&key, Count(*level), range.clone());
    Ok(match &raw.key {
        None => KeyLevels::All,
        Some(RawKeyLevels::First(levels)) => KeyLevels::First(level(levels)?),
        Some(RawKeyLevels::These(levels)) if levels.len() <= usize::from(KEY_LEVELS_MAX) => {
            KeyLevels::These(levels.iter().map(level).collect::<Result<_, _>>()?)
        }
        Some(RawKeyLevels::These(_)) => {
            return check.fail(&key, format!("names more than {KEY_LEVELS_MAX} levels"));
        }
    })
}

/// The bridge as one link with all addresses, so that each warning appears once.
pub(crate) fn as_one(links: &[LinkConfig]) -> LinkConfig {
    let mut addresses: Vec<Address> = Vec::new();
    for address in links.iter().flat_map(|link| &link.addresses) {
        if !addresses.contains(address) {
            addresses.push(address.clone());
        }
    }
    LinkConfig { name: links[0].bridge().to_owned(), addresses, upstream: None, ..links[0].clone() }
}

/// Warnings about settings that work but are probably unintended.
pub fn add_warnings(links: &[LinkConfig], warnings: &mut Vec<String>) {
    let Some(first) = links.first().filter(|link| link.upstream.is_some()) else { return };
    let mut warn = |what: String| warnings.push(format!("bridge \"{}\": {what}", first.bridge()));
    if remote_filters_overlap(first) {
        warn(
            "`out` and `in` rules overlap: while one central broker is offline, the messages that another \
             one takes in its place cross the uplink twice and are dropped here; choose prefixes that do \
             not overlap"
                .to_owned(),
        );
    }
    for rule in &first.out {
        let filter = remote_filter(rule);
        if is_one_key(rule, &filter) {
            warn(format!(
                "everything of {filter} goes to one central broker, since its key is always the same"
            ));
        }
    }
}

/// Whether `filter` has wildcards, but none in the levels of the rule's `key`, so that one shard gets all.
fn is_one_key(rule: &Rule, filter: &str) -> bool {
    let levels: Vec<&str> = filter.split('/').collect();
    let is_fixed = |level: usize| levels.get(level - 1).is_some_and(|level| !["+", "#"].contains(level));
    let is_many = levels.iter().any(|level| ["+", "#"].contains(level));
    is_many
        && match &rule.key {
            KeyLevels::All => false,
            KeyLevels::First(count) => (1..=usize::from(*count)).all(is_fixed),
            KeyLevels::These(chosen) => chosen.iter().all(|level| is_fixed(usize::from(*level))),
        }
}
