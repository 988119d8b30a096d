//! Retained values and subscriptions at the central brokers, in virtual time: the whole way from a device's
//! message to the central broker's table.

mod cases;
mod central;
mod ledger;
mod packs;
mod resends;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::standbys::Standbys;
use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_bridge::link::backoff::Jitter;
use tidegate_bridge::targets::sharding;
use tidegate_model::api::{
    ClientCommand, ConnId, ConnectRequest, PublishRequest, ReplyTag, SessionExpiry, SessionKind, Will,
};
use tidegate_model::limits::{Limits, Overflow, QueueLimits};
use tidegate_model::link::placement::backups;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, MessageHead, Qos};

use crate::links::configured;
use world::{SECOND, World};

const MINUTE: u64 = 60 * SECOND;
/// Seeds of the random test, if `TIDEGATE_RETAINED_SEEDS` does not say otherwise. `TIDEGATE_SEED` is the
/// first.
const SEEDS_DEFAULT: u64 = 30;
/// Seeds that failed once. They always run.
const SEEDS_KEPT: [u64; 1] = [321];
const STEPS: u32 = 150;
/// Forwarded with RETAIN, each by a rule of its own. The first topic of each has a will.
const TREES: [&str; 2] = ["s", "t"];
const TOPICS_PER_TREE: u64 = 6;
/// Hosts with a comma stand in for each other; those with a space share the topics.
const SINGLE: [&str; 4] = ["a", "a,b", "a,b,c", "a,c"];
const RINGS: [&str; 4] = ["a b", "a b c", "b c d", "a c"];

fn rule(filter: &str) -> Rule {
    Rule { filter: filter.into(), ..Rule::default() }
}

/// A bridge for the topics below `s/` and `t/`, without addresses.
fn bridge() -> LinkConfig {
    LinkConfig {
        name: "dc".into(),
        client_id: "gateway".into(),
        gateway_id: "gateway".into(),
        backoff_max_millis: 8_000,
        down_after_millis: 5_000,
        back_after_millis: 10_000,
        out: TREES.map(|tree| rule(&format!("{tree}/#"))).into(),
        ..LinkConfig::default()
    }
}

/// The links of `bridge` to these hosts.
fn links(hosts: &str, bridge: &LinkConfig) -> Vec<LinkConfig> {
    let address = |host: &str| Address { host: host.into(), port: 1883, tls: false };
    if !hosts.contains(' ') {
        return vec![LinkConfig { addresses: hosts.split(',').map(address).collect(), ..bridge.clone() }];
    }
    let list: Vec<(&str, u8)> = hosts.split(' ').map(|host| (host, 1)).collect();
    let link = |(name, weight): &(&str, u8)| {
        let addresses = [*name].into_iter().chain(backups(&list, name, "gateway")).map(address).collect();
        LinkConfig { addresses, standbys: Standbys::Others, ..bridge.clone() }.for_broker(name, *weight)
    };
    list.iter().map(link).collect()
}

impl World {
    fn connect(&mut self, client_id: &str, will: Option<Will>) -> ConnId {
        let (conn, now) = (ConnId(self.fresh()), self.at());
        let (client_id, expiry) = (client_id.into(), SessionExpiry::WithConnection);
        let request = ConnectRequest {
            client_id,
            clean_start: true,
            expiry,
            receive_max: 10,
            will,
            kind: SessionKind::Client,
        };
        self.broker.handle(conn, ClientCommand::Connect(Box::new(request)), now);
        conn
    }

    fn publish(&mut self, conn: ConnId, topic: &str, payload: &str, head: MessageHead) {
        let (now, links) = (self.at(), configured(&self.configs()));
        self.observed.published(topic, &links);
        let message = Message::new(topic, payload.as_bytes(), MessageHead { published: now.wall, ..head });
        self.broker.handle(conn, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }), now);
    }

    /// A device writes a retained value, or deletes it.
    fn retain(&mut self, conn: ConnId, topic: &str, payload: &str, qos: Qos) {
        self.publish(conn, topic, payload, MessageHead { qos, retain: true, ..MessageHead::default() });
    }

    /// The topics on which the central broker in use does not retain what the site does.
    fn differences(&self, topics: impl Iterator<Item = String>) -> Vec<String> {
        self.differences_but(topics, &BTreeSet::new())
    }

    /// The same without the `unknown` values on topics that have none at the site.
    fn differences_but(
        &self,
        topics: impl Iterator<Item = String>,
        unknown: &BTreeSet<(String, String)>,
    ) -> Vec<String> {
        let configs = self.configs();
        let differs = |topic: String| {
            let here = self.broker.peek_retained(&topic, None, 1, self.at()).unwrap().messages.pop();
            let here = here.map(|value| String::from_utf8(value.payload().to_vec()).unwrap());
            let owner = sharding::destinations(&configs, &topic).remove(0).brokers.first().cloned();
            let host = self.host_in_use(&owner.unwrap_or_default());
            let counts =
                |value: &&String| here.is_some() || !unknown.contains(&(topic.clone(), (*value).clone()));
            let there = host.map(|host| self.centrals[host].retained.get(&topic).filter(counts));
            (there != Some(here.as_ref())).then(|| format!("{topic}: {here:?} here, {there:?} at {host:?}"))
        };
        topics.filter_map(differs).collect()
    }

    fn messages_received(&self) -> usize {
        self.centrals.values().map(|central| central.received.len()).sum()
    }
}

/// One seed of the random test.
struct Run {
    world: World,
    /// The lists of hosts that reloads choose from.
    hosts: Vec<&'static str>,
    device: ConnId,
    /// The devices with wills.
    plugs: BTreeMap<String, ConnId>,
    has_forgotten: bool,
    /// Topic and value of what the central brokers retained at a restore. They may keep it where the gateway
    /// has no value.
    unknown: BTreeSet<(String, String)>,
}

fn topics() -> impl Iterator<Item = String> {
    TREES.into_iter().flat_map(|tree| (0..TOPICS_PER_TREE).map(move |number| format!("{tree}/{number}")))
}

fn pick<T: Copy>(random: &mut Jitter, choices: &[T]) -> T {
    choices[random.between(0, choices.len() as u64 - 1) as usize]
}

fn random_links(random: &mut Jitter, hosts: &[&str]) -> Vec<LinkConfig> {
    let mut bridge =
        LinkConfig { live_first: pick(random, &[false, true]), window: pick(random, &[4, 100]), ..bridge() };
    for rule in &mut bridge.out {
        rule.priority = pick(random, &[Priority::Normal, Priority::Normal, Priority::High, Priority::Low]);
        let kinds = [
            (Qos::AtLeastOnce, false),
            (Qos::AtLeastOnce, false),
            (Qos::AtLeastOnce, true),
            (Qos::AtMostOnce, false),
        ];
        (rule.qos, rule.keep_qos0) = pick(random, &kinds);
    }
    if hosts == SINGLE {
        bridge.inbound =
            ["in/1", "in/2", "in/3"].into_iter().filter(|_| pick(random, &[false, true])).map(rule).collect();
    }
    links(pick(random, hosts), &bridge)
}

impl Run {
    fn new(seed: u64) -> Self {
        let random = &mut Jitter::new(seed);
        let hosts = [SINGLE.to_vec(), RINGS.to_vec(), [&SINGLE[..], &RINGS, &["b,a"]].concat()]
            [(seed % 3) as usize]
            .clone();
        let small =
            QueueLimits { messages_max: Some(20), overflow: Overflow::DropHead, ..QueueLimits::default() };
        let queue = if random.between(0, 3) == 0 { small } else { Limits::default().queue };
        let mut world = World::new(seed, Limits { queue, ..Limits::default() }, random_links(random, &hosts));
        world.latency = pick(random, &[1_000, 20_000, 300_000]);
        let device = world.connect("device", None);
        Self::of(world, hosts, device)
    }

    fn of(world: World, hosts: Vec<&'static str>, device: ConnId) -> Self {
        Self { world, hosts, device, plugs: BTreeMap::new(), has_forgotten: false, unknown: BTreeSet::new() }
    }

    fn step(&mut self) {
        let world = &mut self.world;
        let host = pick(&mut world.random, &["a", "a", "b", "c"]);
        let outage = world.random.between(0, 40 * SECOND);
        match world.random.between(0, 99) {
            0..=3 => world.cut(None, outage),
            4..=8 => world.cut(Some(host), outage),
            9 => {
                world.cut(Some(host), outage / 2);
                world.central(host).forget();
                self.has_forgotten = true;
            }
            10..=12 => {
                let new = random_links(&mut world.random, &self.hosts);
                world.reload(&new);
            }
            13..=15 => self.kill(),
            16..=22 => self.toggle_plug(),
            23..=28 => {
                let head = MessageHead { qos: Qos::AtLeastOnce, ..MessageHead::default() };
                (0..15).for_each(|_| world.publish(self.device, "s/readings", "", head.clone()));
            }
            _ => {
                let at = world.random.between(0, 2 * TOPICS_PER_TREE - 1);
                self.write(&topics().nth(at as usize).unwrap());
            }
        }
        let world = &mut self.world;
        let longest = pick(&mut world.random, &[0, world.latency, world.latency, SECOND, 10 * SECOND]);
        let pause = world.random.between(0, longest);
        world.run(pause);
        world.broker.check();
    }

    /// A deletion, a value that comes again and again, or a new one.
    fn write(&mut self, topic: &str) {
        let world = &mut self.world;
        let new = world.fresh().to_string();
        let payload = pick(&mut world.random, &["", "", "ON", "OFF", &new, &new, &new]);
        let qos = pick(&mut world.random, &[Qos::AtMostOnce, Qos::AtLeastOnce]);
        world.retain(self.device, topic, payload, qos);
    }

    /// A device with a retained will comes, or dies.
    fn toggle_plug(&mut self) {
        let world = &mut self.world;
        let topic = format!("{}/0", pick(&mut world.random, &TREES));
        if let Some(conn) = self.plugs.remove(&topic) {
            world.broker.handle(conn, ClientCommand::Lost, world.at());
            return;
        }
        let will = Will {
            topic: topic.as_str().into(),
            payload: b"Offline"[..].into(),
            qos: pick(&mut world.random, &[Qos::AtMostOnce, Qos::AtLeastOnce]),
            retain: true,
            properties: None,
            expiry_secs: None,
            delay_secs: 0,
        };
        let conn = world.connect(&topic, Some(will));
        world.retain(conn, &topic, "Online", Qos::AtMostOnce);
        self.plugs.insert(topic, conn);
    }

    /// A write that the kill takes may have reached the central broker. Nobody writes it again.
    fn kill(&mut self) {
        let world = &mut self.world;
        let is_changed = world.random.between(0, 2) == 0;
        let links = if is_changed {
            random_links(&mut world.random, &self.hosts)
        } else {
            configured(&world.configs())
        };
        world.restart(links);
        self.device = world.connect("device", None);
        self.plugs.clear();
    }

    /// A reload takes out the rule for one tree, or for both. The next change of the links brings it back.
    fn remove_rules(&mut self) {
        let mut links = configured(&self.world.configs());
        let kept = pick(&mut self.world.random, &["s/#", "t/#", "other/#"]);
        links.iter_mut().for_each(|link| link.out.retain(|rule| rule.filter == kept));
        links
            .iter_mut()
            .filter(|link| link.out.is_empty())
            .for_each(|link| link.out.push(Rule { retain: false, ..rule("other/#") }));
        self.world.reload(&links);
    }

    /// Runs until both sides agree and nothing moves any more.
    fn come_to_rest(&mut self, seed: u64) {
        // A central broker that has never resumed a session is served once an hour.
        let until = self.world.now + if self.has_forgotten { 90 } else { 30 } * MINUTE;
        loop {
            let before = (self.world.messages_received(), self.world.moves());
            self.world.run(2 * MINUTE);
            let differences = self.world.differences_but(topics(), &self.unknown);
            if differences.is_empty() && before == (self.world.messages_received(), self.world.moves()) {
                return;
            }
            assert!(self.world.now < until, "seed {seed}: {differences:?}");
        }
    }

    fn check_filters(&self, seed: u64) {
        let link = self.world.configs().remove(0);
        let Some(host) = self.world.host_in_use("").filter(|host| *host == link.addresses[0].host) else {
            return;
        };
        let wanted: BTreeSet<String> = link.inbound.iter().map(|rule| rule.filter.clone()).collect();
        assert_eq!(self.world.centrals[host].sessions[&link.client_id].filters, wanted, "seed {seed}");
    }
}

#[test]
fn at_rest_both_sides_retain_the_same_whatever_has_happened() {
    come_to_the_same_values(false);
}

#[test]
fn at_rest_both_sides_retain_the_same_though_packing_is_turned_on_and_off() {
    come_to_the_same_values(true);
}

fn seeds() -> std::ops::Range<u64> {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("TIDEGATE_SEED", 1);
    first..first + number("TIDEGATE_RETAINED_SEEDS", SEEDS_DEFAULT)
}

fn come_to_the_same_values(toggles_packs: bool) {
    let (mut messages, mut on_standby) = (0, 0);
    for seed in seeds().chain(SEEDS_KEPT) {
        eprintln!("seed {seed}");
        let mut run = Run::new(seed);
        run.world.toggles_packs = toggles_packs;
        for _ in 0..STEPS {
            if run.world.random.between(0, 99) == 0 {
                run.remove_rules();
            }
            run.step();
        }
        if configured(&run.world.configs())[0].out.len() < TREES.len() {
            let all = random_links(&mut run.world.random, &run.hosts);
            run.world.reload(&all);
        }
        let last = configured(&run.world.configs()).remove(0);
        if last.addresses.len() > 1 && seed % 2 == 0 {
            run.world.cut(Some(&last.addresses[0].host), u64::MAX);
            on_standby += 1;
        }
        run.come_to_rest(seed);
        run.check_filters(seed);
        messages += run.world.messages_received();
    }
    eprintln!("{messages} messages, {on_standby} ended on a standby");
}
