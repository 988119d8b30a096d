//! Sharding: several central brokers share the topics of one bridge. Pure.
//!
//! Each central broker has a link and a queue of its own, and a message joins its queue when it is published.
//! So a broker that is down delays only its own topics, and a standby sends the same queue over another
//! connection. The map from topics to brokers is a hash: it needs no state and no registry.

use std::sync::Arc;

use tidegate_model::bridge::placement::{BrokerRanking, KeyLevels, backups, fnv};
use tidegate_model::bridge::sharding::{ShardKeySource, ShardingConfig};
use tidegate_model::{Priority, topic};

use crate::config::address::Address;
use crate::config::rules::{Direction, RuleSet};
use crate::config::standbys::StandbyKind;
use crate::config::{LinkConfig, Rule, ShardConfig};

/// Computes the sharding key of a local topic from its name at the central brokers.
#[derive(Debug)]
struct Keys(RuleSet);

impl ShardKeySource for Keys {
    fn key(&self, topic: &str) -> (u64, u8) {
        match self.0.map(topic) {
            Some((remote, rule)) => (key_of(&remote, rule), rule.masters),
            // Hash the local topic if no rule forwards it, since the caller still needs a shard.
            None => (fnv(topic.as_bytes()), 1),
        }
    }
}

/// The hash of the sharding key of the remote topic `remote`. Dots and slashes between levels give the same
/// hash.
pub fn key_of(remote: &str, rule: &Rule) -> u64 {
    if rule.is_dotted { rule.key.hash(&remote.replace('.', "/")) } else { rule.key.hash(remote) }
}

impl LinkConfig {
    /// The name of the bridge that the link belongs to.
    pub fn bridge(&self) -> &str {
        match &self.upstream {
            Some(_) => self.name.split('/').next().unwrap_or_default(),
            None => &self.name,
        }
    }

    /// The name of the link's shard. Empty: the bridge is not sharded.
    pub fn broker(&self) -> &str {
        self.upstream.as_ref().map_or("", |upstream| &upstream.name)
    }

    /// Whether the link's central broker was removed from the configuration.
    pub fn is_removed(&self) -> bool {
        self.upstream.as_ref().is_some_and(|upstream| upstream.is_removed)
    }

    /// Whether the link receives the messages that wait in the session of this gateway's former client ID.
    pub fn drains_old_session(&self) -> bool {
        self.is_removed() && !self.inbound.is_empty()
    }

    /// Whether the link is to unsubscribe, so that its old session collects no new messages.
    pub fn must_unsubscribe(&self) -> bool {
        self.upstream.as_ref().is_some_and(|upstream| upstream.must_unsubscribe)
    }

    /// The link's client ID and the URL of its primary, by which a later run finds the session. Empty if the
    /// link has no `in` rules.
    pub fn session_identity(&self) -> Vec<String> {
        if self.inbound.is_empty() {
            return Vec::new();
        }
        let url = self.url(0);
        url.map_or_else(Vec::new, |url| vec![self.client_id.clone(), url])
    }

    /// The configured link in `links` that has the same bridge and the same primary as this one.
    fn successor<'a>(&self, links: &'a [Self]) -> Option<&'a Self> {
        let is_successor = |other: &&Self| {
            !other.is_removed() && other.bridge() == self.bridge() && other.place(0) == self.place(0)
        };
        links.iter().find(is_successor)
    }

    /// Whether a configured link in `links` uses the same client ID at one of this link's addresses. The
    /// session there belongs to that link, which a second login would disconnect.
    pub fn has_client_id_conflict(&self, links: &[Self]) -> bool {
        links.iter().any(|other| {
            !other.is_removed() && other.client_id == self.client_id && self.shares_address_with(other)
        })
    }

    /// Whether the two links have an address in common. Behind one web server, the WebSocket path tells
    /// brokers apart.
    fn shares_address_with(&self, other: &Self) -> bool {
        let is_shared = |index| (0..other.addresses.len()).any(|at| other.place(at) == self.place(index));
        (0..self.addresses.len()).any(is_shared)
    }

    /// An address with the path of its WebSocket.
    pub(crate) fn place(&self, index: usize) -> Option<(&Address, Option<&str>)> {
        let path = self.websockets.get(index).and_then(Option::as_deref);
        Some((self.addresses.get(index)?, path))
    }

    /// Whether the running link can switch to `new` without a restart: the primary is the same, and only the
    /// link's share of the bridge or its standbys differ.
    pub fn can_become(&self, new: &Self) -> bool {
        let is_same_cluster = || (&self.addresses, &self.websockets) == (&new.addresses, &new.websockets);
        self.upstream.is_some()
            && self.is_removed() == new.is_removed()
            && self.place(0) == new.place(0)
            && (self.standbys == StandbyKind::OtherShards || is_same_cluster())
            && self.with_shard_of(new) == *new
    }

    /// A copy of this configuration with the addresses, the shard and the share of the limits that `new` has.
    pub fn with_shard_of(&self, new: &Self) -> Self {
        Self {
            addresses: new.addresses.clone(),
            websockets: new.websockets.clone(),
            upstream: new.upstream.clone(),
            inbound_window: new.inbound_window,
            rate_max: new.rate_max,
            bytes_per_second_max: new.bytes_per_second_max,
            ..self.clone()
        }
    }

    /// Makes this the link of the shard `name`. The client ID gets that suffix at every broker, so that a
    /// broker which forbids it is noticed before the first failover between shards.
    pub fn for_broker(mut self, name: &str, weight: u8) -> Self {
        self.name = format!("{}/{name}", self.bridge());
        self.client_id = format!("{}-{name}", self.client_id);
        self.upstream = Some(ShardConfig { name: name.to_owned(), weight, ..ShardConfig::default() });
        self
    }

    /// A link that sends the queue of the removed shard `broker` to the central broker of `self`.
    fn in_place_of(&self, broker: &str) -> Self {
        let client_id = match self.broker() {
            "" => self.client_id.as_str(),
            shard => self.client_id.strip_suffix(&format!("-{shard}")).unwrap_or(&self.client_id),
        };
        let (name, client_id) = match broker {
            "" => (self.bridge().to_owned(), client_id.to_owned()),
            _ => (format!("{}/{broker}", self.bridge()), format!("{client_id}-{broker}")),
        };
        Self {
            name,
            client_id,
            own_state_topic: None,
            presence: None,
            inbound: Vec::new(),
            upstream: Some(ShardConfig {
                name: broker.to_owned(),
                is_removed: true,
                ..ShardConfig::default()
            }),
            ..self.clone()
        }
    }
}

/// The links that empty the queues of removed shards. `in_use` gives, for a bridge's name, the shards that
/// still need a link.
pub fn leftovers(links: &[LinkConfig], in_use: impl Fn(&str) -> Vec<Box<str>>) -> Vec<LinkConfig> {
    let mut found = Vec::new();
    for bridge in bridges(links) {
        let list = brokers(&bridge);
        let gateway = bridge[0].via_id();
        for name in in_use(bridge[0].bridge()) {
            if list.iter().any(|(known, _)| **known == *name) {
                continue;
            }
            let next = backups(&list, &name, gateway).first().copied().unwrap_or(list[0].0);
            let link = bridge.iter().find(|link| link.broker() == next).unwrap_or(&bridge[0]);
            let mut left = link.in_place_of(&name);
            while left.has_client_id_conflict(links) {
                left.client_id.push_str("-old");
            }
            found.push(left);
        }
    }
    found
}

/// The links that drain the sessions of former client IDs after a reload from `old` to `new`.
///
/// When a central broker stays in a bridge under another name, as when one `url` becomes a list, the
/// gateway's client ID there changes. Commands may still wait in the old session, so a link with the old ID
/// receives them. It [unsubscribes](ready_to_unsubscribe) once its successor has connected. `is_at_primary`
/// tells whether the link with a given name is connected to its primary.
pub fn draining_links(
    old: &[LinkConfig],
    new: &[LinkConfig],
    is_at_primary: impl Fn(&str) -> bool,
) -> Vec<LinkConfig> {
    let mut found = Vec::new();
    let is_done =
        |link: &LinkConfig| link.is_removed() && link.must_unsubscribe() && is_at_primary(&link.name);
    let waits = |link: &&LinkConfig| !(link.inbound.is_empty() || is_done(link));
    for link in old.iter().filter(waits) {
        let is_gone = new.iter().all(|other| other.name != link.name);
        if is_gone && let Some(next) = link.successor(new) {
            let inbound = link.inbound.iter().map(|rule| Rule { on_demand: false, ..rule.clone() }).collect();
            let client_id = link.client_id.clone();
            // Set `down_after` to 0, so that the draining link fails over at once if its primary is offline: new
            // messages wait until its queue is empty.
            let draining =
                LinkConfig { client_id, inbound, down_after_millis: 0, ..next.in_place_of(link.broker()) };
            if !draining.has_client_id_conflict(new) {
                found.push(draining);
            }
        }
    }
    found
}

/// As [`draining_links`], at the start of the process. `saved` has the name of each link of the earlier run,
/// with its [stored identity](LinkConfig::session_identity). The current `in` rules apply to what waits
/// there.
pub fn recalled(saved: impl Iterator<Item = (String, Vec<String>)>, new: &[LinkConfig]) -> Vec<LinkConfig> {
    let old = saved.filter_map(|(name, session_identity)| {
        let [client_id, url] = <[String; 2]>::try_from(session_identity).ok()?;
        let (bridge, broker) = name.split_once('/').unwrap_or((&*name, ""));
        let mut links = new.iter().filter(|link| !link.is_removed() && link.bridge() == bridge);
        let next = links.find(|link| link.url(0).as_ref() == Some(&url))?;
        let upstream = Some(ShardConfig { name: broker.to_owned(), ..ShardConfig::default() });
        Some(LinkConfig { name: name.clone(), client_id, upstream, ..next.clone() })
    });
    draining_links(&old.collect::<Vec<_>>(), new, |_| false)
}

/// New configurations for the draining links in `running` that may unsubscribe now, because their successor
/// has connected or does not exist.
pub fn ready_to_unsubscribe(running: &[LinkConfig], is_at_primary: impl Fn(&str) -> bool) -> Vec<LinkConfig> {
    let is_replaced =
        |link: &&LinkConfig| link.successor(running).is_none_or(|next| is_at_primary(&next.name));
    let waiting = running.iter().filter(|link| link.drains_old_session() && !link.must_unsubscribe());
    let quiet = |link: &LinkConfig| {
        let upstream =
            link.upstream.clone().map(|upstream| ShardConfig { must_unsubscribe: true, ..upstream });
        LinkConfig { upstream, ..link.clone() }
    };
    waiting.filter(is_replaced).map(quiet).collect()
}

/// The links of each bridge, in the order of the configuration, without those of removed shards.
fn bridges(links: &[LinkConfig]) -> Vec<Vec<&LinkConfig>> {
    let mut bridges: Vec<Vec<&LinkConfig>> = Vec::new();
    for link in links.iter().filter(|link| !link.is_removed()) {
        match bridges.iter_mut().find(|bridge| bridge[0].bridge() == link.bridge()) {
            Some(bridge) => bridge.push(link),
            None => bridges.push(vec![link]),
        }
    }
    bridges
}

fn weight(link: &LinkConfig) -> u8 {
    link.upstream.as_ref().map_or(1, |upstream| upstream.weight)
}

/// The configured shards of each bridge, in the form that the local broker needs.
pub fn wanted(links: &[LinkConfig]) -> Vec<ShardingConfig> {
    let one = |bridge: Vec<&LinkConfig>| ShardingConfig {
        bridge: bridge[0].bridge().into(),
        list: bridge.iter().map(|link| (link.broker().into(), weight(link))).collect(),
        gateway: fnv(bridge[0].via_id().as_bytes()),
        keys: Arc::new(Keys(RuleSet::new(Direction::Out, &bridge[0].out))),
        mark: mark(&bridge[0].out, bridge[0].via_id()),
        failover_millis: failover_millis(bridge[0]),
    };
    bridges(links).into_iter().map(one).collect()
}

/// The longest time that a link needs to notice a dead connection, retry its primary and fail over.
fn failover_millis(link: &LinkConfig) -> u64 {
    let silence = u64::from(link.keep_alive_secs) * 1000 + link.ack_timeout_millis;
    let attempts = link.backoff_max_millis + link.connect_timeout_millis;
    link.down_after_millis + silence + attempts
}

/// Where a topic goes by the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicDestination {
    /// The name of the bridge.
    pub bridge: String,
    /// The topic at the central broker. `None`: no rule forwards it.
    pub topic: Option<String>,
    /// The filter of `exclude` that keeps the topic here in spite of the rules.
    pub exclusion: Option<String>,
    /// The topic's shard, then the standbys in the order in which this gateway tries them. Empty: the bridge
    /// is not sharded.
    pub brokers: Vec<String>,
    /// What decides about the topic. `None`: no rule forwards it.
    pub route: Option<TopicRoute>,
}

/// The rules that decide about a forwarded topic, and the queue in which its messages wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRoute {
    /// The index of the first `out` rule that matches.
    pub rule: usize,
    /// The priority of the topic's messages.
    pub priority: Priority,
    /// The index of a rule that sets this priority, if one does.
    pub priority_rule: Option<usize>,
    /// The queue's whole name. A forwarded named queue keeps its messages itself.
    pub queue: String,
}

/// Where the messages on a topic go, for each bridge.
pub fn destinations(links: &[LinkConfig], topic: &str) -> Vec<TopicDestination> {
    bridges(links).into_iter().map(|bridge| destination(&bridge, topic)).collect()
}

fn destination(bridge: &[&LinkConfig], topic: &str) -> TopicDestination {
    let first = bridge[0];
    let mut found = TopicDestination { bridge: first.bridge().to_owned(), ..TopicDestination::default() };
    // Apply `exclude` only to ordinary topics. A named queue is forwarded only by a rule with its whole name.
    if !topic::is_queue(topic) {
        found.exclusion = first.exclusion_of(topic).map(str::to_owned);
    } else if !first.forwarded_queues().any(|queue| queue == topic) {
        return found;
    }

    let rules = RuleSet::new(Direction::Out, &first.out);
    let Some((remote, rule)) = rules.map(topic) else { return found };
    let gateway = fnv(first.via_id().as_bytes());
    let master = BrokerRanking::new(brokers(bridge)).master(key_of(&remote, rule), rule.masters, gateway);
    let own = master.map_or(first, |at| bridge[at]);
    if !own.broker().is_empty() {
        found.brokers = [vec![own.broker().to_owned()], standby_shards(bridge, own)].concat();
    }

    found.topic = Some(remote);
    found.route = route(&rules, rule, own, topic);
    found
}

/// The route of `topic`, which `rule` of `rules` forwards over `link`.
fn route(rules: &RuleSet, rule: &Rule, link: &LinkConfig, topic: &str) -> Option<TopicRoute> {
    let is_queue = topic::is_queue(topic);
    let priority = match is_queue {
        true => rules.priority_of_queue(topic)?,
        false => rules.priority_rules().priority_of(topic, false)?,
    };
    let sets_priority = |(filter, other): (&str, &Rule)| {
        other.names_priority && other.priority == priority && topic::matches(filter, topic)
    };
    Some(TopicRoute {
        rule: link.out.iter().position(|other| other == rule)?,
        priority,
        priority_rule: rules.subscriptions().position(sets_priority),
        queue: if is_queue { topic.to_owned() } else { priority.queue_of(&link.session_id()) },
    })
}

/// The name and the shards of each sharded bridge.
pub fn shares(links: &[LinkConfig]) -> Vec<(String, Vec<ShardShare>)> {
    let several = bridges(links).into_iter().filter(|bridge| bridge[0].upstream.is_some());
    let share = |bridge: &[&LinkConfig], link: &LinkConfig| {
        let list = brokers(bridge);
        let all: u32 = list.iter().map(|(_, weight)| u32::from(*weight)).sum();
        ShardShare {
            broker: link.broker().to_owned(),
            percent: u32::from(weight(link)) * 100 / all.max(1),
            client_id: link.client_id.clone(),
            backups: standby_shards(bridge, link),
        }
    };
    several
        .map(|bridge| {
            let shares = bridge.iter().map(|link| share(&bridge, link)).collect();
            (bridge[0].bridge().to_owned(), shares)
        })
        .collect()
}

/// One shard and its share of a bridge's topics, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardShare {
    /// The shard's name.
    pub broker: String,
    /// The shard's share of the topics, in percent.
    pub percent: u32,
    /// This gateway's client ID at the shard.
    pub client_id: String,
    /// The shards that replace this one while it is down, in the order in which this gateway tries them.
    pub backups: Vec<String>,
}

/// The names of the shards that are standbys of `link`, in the order in which it tries them.
fn standby_shards(bridge: &[&LinkConfig], link: &LinkConfig) -> Vec<String> {
    let others = bridge.iter().filter(|other| other.name != link.name);
    let at = |index| others.clone().find(|other| other.place(0) == link.place(index));
    (1..link.addresses.len()).filter_map(at).map(|other| other.broker().to_owned()).collect()
}

fn brokers<'a>(bridge: &[&'a LinkConfig]) -> Vec<(&'a str, u8)> {
    bridge.iter().map(|link| (link.broker(), weight(link))).collect()
}

/// A hash of everything in `rules` that decides a topic's shard. The hash is stored, so it must not change
/// for any other reason.
pub(crate) fn mark(rules: &[Rule], gateway: &str) -> u64 {
    let mut text = String::new();
    for rule in rules {
        let made = rule.remote_topic.as_ref().map(|template| (template.fill("t"), template.contains_topic()));
        let levels = match &rule.key {
            KeyLevels::All => Vec::new(),
            KeyLevels::First(count) => vec![0, *count],
            KeyLevels::These(levels) => levels.clone(),
        };
        let parts = [&rule.local_prefix, &rule.filter, &rule.remote_prefix];
        for part in parts {
            text += &format!("{part}\0");
        }
        if let Some((topic, holds_topic)) = made {
            text += &format!("{topic}\0{holds_topic}\0");
        }
        for level in &levels {
            text += &format!("{level},");
        }
        if rule.masters > 1 {
            text += &format!("\0{}\0{gateway}", rule.masters);
        }
        text.push('\n');
    }
    fnv(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(name: &str) -> LinkConfig {
        let rule = Rule { filter: "#".into(), remote_prefix: "sites/17/".into(), ..Rule::default() };
        LinkConfig { name: name.into(), client_id: "gw".into(), out: vec![rule], ..LinkConfig::default() }
    }

    fn ring(names: &[&str]) -> Vec<LinkConfig> {
        names.iter().map(|name| link("dc").for_broker(name, 1)).collect()
    }

    #[test]
    fn topics_are_placed_by_their_name_at_the_central_brokers() {
        let [wanted] = &wanted(&ring(&["a", "b"]))[..] else { panic!("one bridge") };
        assert_eq!(wanted.list, [("a".into(), 1), ("b".into(), 1)]);
        assert_eq!(wanted.keys.key("sensors/a"), (fnv(b"sites/17/sensors/a"), 1));
        let mut rules = link("dc").out;
        rules[0].key = KeyLevels::First(2);
        assert_eq!(Keys(RuleSet::new(Direction::Out, &rules)).key("sensors/a").0, fnv(b"sites/17"));
    }

    #[test]
    fn a_topic_has_the_same_broker_for_whoever_asks_and_the_others_stand_in() {
        let mut links = [ring(&["a", "b", "c"]), vec![link("plain")]].concat();
        let address = |port| Address { host: "h".into(), port, tls: false };
        for (at, link) in links.iter_mut().enumerate() {
            link.addresses = vec![address(at as u16)];
        }
        links[0].addresses.extend([address(2), address(1)]);
        let found = destinations(&links, "sensors/a");
        assert_eq!(found[0].topic.as_deref(), Some("sites/17/sensors/a"));
        assert_eq!(found[0].brokers, ["a", "c", "b"]);
        assert_eq!((&*found[1].bridge, found[1].brokers.len()), ("plain", 0));
        let shares = shares(&links);
        assert_eq!((shares[0].1[0].backups.len(), shares[0].1[1].backups.len()), (2, 0));
        assert_eq!((shares.len(), shares[0].1[2].percent, &*shares[0].1[2].client_id), (1, 33, "gw-c"));
        let mut none = link("dc");
        none.out[0].filter = "other/#".into();
        assert_eq!(destinations(&[none], "sensors/b")[0].topic, None);
    }

    #[test]
    fn the_mark_changes_with_what_decides_and_with_nothing_else() {
        let rules = |change: fn(&mut Rule)| {
            let mut rules = link("dc").out;
            change(&mut rules[0]);
            rules
        };
        let first = mark(&rules(|_| {}), "gw");
        // It stands in stores.
        assert_eq!(first, fnv(b"\0#\0sites/17/\0\n"));
        assert_eq!(mark(&rules(|rule| rule.retain = false), "other"), first);
        let others = [
            mark(&rules(|rule| rule.remote_prefix.clear()), "gw"),
            mark(&rules(|rule| rule.key = KeyLevels::First(2)), "gw"),
            mark(&rules(|rule| rule.key = KeyLevels::These(vec![2])), "gw"),
            mark(&rules(|rule| rule.masters = 2), "gw"),
            mark(&rules(|rule| rule.masters = 2), "other"),
        ];
        let different: std::collections::BTreeSet<u64> = others.into_iter().chain([first]).collect();
        assert_eq!(different.len(), 6);
    }

    #[test]
    fn a_link_goes_once_more_to_a_broker_that_knows_it_under_another_name() {
        let address = |port| Address { host: "h".into(), port, tls: false };
        let with = |link: LinkConfig, port| {
            let rule = Rule { filter: "commands/#".into(), on_demand: true, ..Rule::default() };
            LinkConfig { addresses: vec![address(port)], inbound: vec![rule], ..link }
        };
        let plain = [with(link("dc"), 1)];
        let ring: Vec<_> =
            ring(&["a", "b"]).into_iter().zip([1, 2]).map(|(link, port)| with(link, port)).collect();
        let names = |old: &[LinkConfig], new: &[LinkConfig], is_done| {
            let found = draining_links(old, new, |_| is_done);
            assert!(found.iter().all(|link| link.is_removed() && link.place(0) == plain[0].place(0)));
            found.into_iter().map(|link| format!("{} {}", link.name, link.client_id)).collect::<Vec<_>>()
        };
        assert_eq!(names(&plain, &ring, false), ["dc gw"]);
        assert_eq!(names(&ring, &plain, false), ["dc/a gw-a"]);
        assert!(names(&ring, &ring[1..], false).is_empty(), "nobody goes there any more");
        for (old, new) in [(&plain[..], &ring[..]), (&ring[..], &plain[..]), (&ring[..], &ring[..])] {
            let saved = old.iter().map(|link| (link.name.clone(), link.session_identity()));
            assert_eq!(
                recalled(saved, new),
                draining_links(old, new, |_| false),
                "a restart changes nothing"
            );
        }
        let running = [draining_links(&plain, &ring, |_| false), ring.clone()].concat();
        assert_eq!(names(&running, &ring, true), ["dc gw"], "it is still needed");
        assert!(ready_to_unsubscribe(&running, |name| name != "dc/a").is_empty());
        let quiet = ready_to_unsubscribe(&running, |name| name == "dc/a");
        assert!(quiet[0].must_unsubscribe() && running[0].can_become(&quiet[0]));
        assert_eq!(names(&quiet, &ring, false), ["dc gw"], "it has not been there");
        assert!(names(&quiet, &ring, true).is_empty());
    }

    #[test]
    fn a_name_that_another_bridge_has_taken_over_at_a_central_broker_is_left_to_it() {
        let at_broker = |link: LinkConfig| {
            let address = Address { host: "h".into(), port: 1, tls: false };
            LinkConfig { addresses: vec![address], inbound: vec![Rule::default()], ..link }
        };
        let old = [at_broker(link("dc"))];
        let new = [ring(&["a"]), vec![link("commands")]].concat();
        let new: Vec<_> = new.into_iter().map(at_broker).collect();
        assert!(draining_links(&old, &new, |_| false).is_empty(), "the other bridge takes in what waits");
        let in_use = |bridge: &str| if bridge == "dc" { vec!["".into()] } else { Vec::new() };
        let [left] = &leftovers(&new, in_use)[..] else { panic!("one link") };
        assert_eq!((&*left.name, &*left.client_id), ("dc", "gw-old"));
    }

    #[test]
    fn the_same_name_at_another_broker_behind_one_web_server_keeps_no_commands_back() {
        let at_path = |path: &str, link: LinkConfig| LinkConfig {
            addresses: vec![Address { host: "h".into(), port: 443, tls: true }],
            websockets: vec![Some(path.into())],
            inbound: vec![Rule::default()],
            ..link
        };
        let old = [at_path("/a", link("dc"))];
        let new = [at_path("/a", link("dc").for_broker("a", 1)), at_path("/b", link("commands"))];
        let [draining] = &draining_links(&old, &new, |_| false)[..] else { panic!("one link") };
        assert_eq!((&*draining.name, &*draining.client_id), ("dc", "gw"));
    }

    #[test]
    fn a_broker_that_is_listed_no_more_gets_a_link_to_one_of_the_others_until_it_is_empty() {
        let needs = |names: &'static [&str]| move |_: &str| names.iter().map(|name| (*name).into()).collect();
        assert!(leftovers(&ring(&["a", "b"]), needs(&["a", "b"])).is_empty());
        let left = leftovers(&ring(&["a", "b"]), needs(&["a", "c", ""]));
        let names: Vec<_> =
            left.iter().map(|link| (&*link.name, &*link.client_id, link.is_removed())).collect();
        assert_eq!(names, [("dc/c", "gw-c", true), ("dc", "gw", true)]);
        let [back] = &leftovers(&[link("dc")], needs(&["a", ""]))[..] else { panic!("one link") };
        assert_eq!((&*back.name, &*back.client_id, back.bridge()), ("dc/a", "gw-a", "dc"));
        assert_eq!(wanted(&left).len(), 0, "they get nothing new");
    }
}
