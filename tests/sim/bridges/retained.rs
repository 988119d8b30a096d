//! Random runs after which the gateway and its central brokers must have the same retained values and
//! subscriptions.

use tidegate_bridge::targets::sharding;
use tidegate_model::api::Will;
use tidegate_model::{Overflow, QueueLimits};

use super::*;

/// Seeds of the random test, if `TIDEGATE_RETAINED_SEEDS` does not say otherwise. `TIDEGATE_SEED` is the
/// first.
const SEEDS_DEFAULT: u64 = 30;
const STEPS: u32 = 150;
/// The first topic of each tree has a will.
const TOPICS_PER_TREE: u64 = 6;
/// Lists of hosts, as [`links`] reads them.
pub const SINGLE: [&str; 4] = ["a", "a,b", "a,b,c", "a,c"];
pub const RINGS: [&str; 4] = ["a b", "a b c", "b c d", "a c"];

impl World {
    /// The host to which the link for this name in the list of brokers is connected.
    fn host_in_use(&self, broker: &str) -> Option<&str> {
        self.connections().find_map(|(name, host)| (name == broker).then_some(host))
    }

    /// The topics on which the central broker in use does not retain what the site does.
    pub fn differences(&self, topics: impl Iterator<Item = String>) -> Vec<String> {
        self.differences_but(topics, &BTreeSet::new())
    }

    /// The same without the `unknown` values on topics that have none at the site.
    fn differences_but(
        &self,
        topics: impl Iterator<Item = String>,
        unknown: &BTreeSet<(String, String)>,
    ) -> Vec<String> {
        let configs = self.configured();
        let differs = |topic: String| {
            let here = self.broker().peek_retained(&topic, None, 1, self.at()).unwrap().messages.pop();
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
}

/// One seed of the random test.
pub struct Run {
    pub world: World,
    /// The lists of hosts that reloads choose from.
    pub hosts: Vec<&'static str>,
    /// By the topic of the will.
    pub devices_with_will: BTreeMap<String, ConnId>,
    has_forgotten: bool,
    /// Values that were written.
    writes: u64,
    /// Topic and value of what the central brokers retained at a restore. They may keep it where the gateway
    /// has no value.
    pub unknown: BTreeSet<(String, String)>,
}

pub fn topics() -> impl Iterator<Item = String> {
    TREES.into_iter().flat_map(|tree| (0..TOPICS_PER_TREE).map(move |number| format!("{tree}/{number}")))
}

pub fn random_links(random: &mut Random, hosts: &[&str]) -> Vec<LinkConfig> {
    let mut bridge =
        LinkConfig { live_first: *random.pick(&[false, true]), window: *random.pick(&[4, 100]), ..bridge() };
    for rule in &mut bridge.out {
        rule.priority = *random.pick(&[Priority::Normal, Priority::Normal, Priority::High, Priority::Low]);
        let kinds = [(QOS1, false), (QOS1, false), (QOS1, true), (QOS0, false)];
        (rule.qos, rule.keep_qos0) = *random.pick(&kinds);
    }
    if hosts == SINGLE {
        bridge.inbound =
            ["in/1", "in/2", "in/3"].into_iter().filter(|_| *random.pick(&[false, true])).map(rule).collect();
    }
    links(random.pick::<&str>(hosts), &bridge)
}

impl Run {
    pub fn new(seed: u64) -> Self {
        let random = &mut Random(seed);
        let hosts = [SINGLE.to_vec(), RINGS.to_vec(), [&SINGLE[..], &RINGS, &["b,a"]].concat()]
            [(seed % 3) as usize]
            .clone();
        let small =
            QueueLimits { messages_max: Some(20), overflow: Overflow::DropHead, ..QueueLimits::default() };
        let queue = if random.between(0, 3) == 0 { small } else { limits().queue };
        let mut world = World::new(seed, BrokerConfig { queue, ..limits() }, random_links(random, &hosts));
        world.set_latency(*random.pick(&[1_000, 20_000, 300_000]));
        Self::of(world, hosts)
    }

    pub fn of(world: World, hosts: Vec<&'static str>) -> Self {
        Self {
            world,
            hosts,
            devices_with_will: BTreeMap::new(),
            has_forgotten: false,
            writes: 0,
            unknown: BTreeSet::new(),
        }
    }

    pub fn step(&mut self) {
        let world = &mut self.world;
        let host = *world.random.pick(&["a", "a", "b", "c"]);
        let outage = world.random.between(0, 40 * SECOND);
        match world.random.between(0, 99) {
            0..=3 => world.cut(None, outage),
            4..=8 => world.cut(Some(host), outage),
            9 => {
                world.cut(Some(host), outage / 2);
                world.forget(host);
                self.has_forgotten = true;
            }
            10..=12 => {
                let new = random_links(&mut world.random, &self.hosts);
                world.reload(new);
            }
            13..=15 => self.kill(),
            16..=22 => self.toggle_device_with_will(),
            23..=28 => world.add_backlog("s/readings", 15),
            _ => {
                let at = world.random.between(0, 2 * TOPICS_PER_TREE - 1);
                self.write(&topics().nth(at as usize).unwrap());
            }
        }
        self.pause(&[0, self.world.latency, self.world.latency, SECOND, 10 * SECOND]);
    }

    /// Lets time pass, up to one of `longest`.
    pub fn pause(&mut self, longest: &[u64]) {
        let longest = *self.world.random.pick(longest);
        let pause = self.world.random.between(0, longest);
        self.world.run(pause);
        self.world.broker().check();
    }

    /// A deletion, a value that comes again and again, or a new one.
    pub fn write(&mut self, topic: &str) {
        self.writes += 1;
        let world = &mut self.world;
        let new = self.writes.to_string();
        let payload = *world.random.pick(&["", "", "ON", "OFF", &new, &new, &new]);
        let qos = *world.random.pick(&[QOS0, QOS1]);
        world.retain(topic, payload, qos);
    }

    /// A device with a retained will comes, or dies.
    fn toggle_device_with_will(&mut self) {
        let world = &mut self.world;
        let topic = format!("{}/0", world.random.pick(&TREES));
        if let Some(conn) = self.devices_with_will.remove(&topic) {
            return world.process().hub().closed(conn, world.at());
        }
        let will = Will {
            topic: topic.as_str().into(),
            payload: b"Offline"[..].into(),
            qos: *world.random.pick(&[QOS0, QOS1]),
            retain: true,
            properties: None,
            expiry_secs: None,
            delay_secs: 0,
        };
        // The device of the first tree makes up an ID for each connection.
        let client_id =
            if topic.starts_with(TREES[0]) { format!("new-{}", self.writes) } else { topic.clone() };
        let conn = world.connect(&client_id, Some(will));
        world.publish(conn, &topic, "Online", MessageHead { retain: true, ..MessageHead::default() });
        self.devices_with_will.insert(topic, conn);
    }

    /// A write that is lost in the kill may have reached the central broker. Nobody writes it again.
    pub fn kill(&mut self) {
        let world = &mut self.world;
        let is_changed = world.random.between(0, 2) == 0;
        let links =
            if is_changed { random_links(&mut world.random, &self.hosts) } else { world.configured() };
        world.restart(links);
        self.devices_with_will.clear();
    }

    /// A reload takes out the rule for one tree, or for both. The next change of the links brings it back.
    fn remove_rules(&mut self) {
        let mut links = self.world.configured();
        let kept = *self.world.random.pick(&["s/#", "t/#", "other/#"]);
        for link in &mut links {
            link.out.retain(|rule| rule.filter == kept);
        }
        for link in links.iter_mut().filter(|link| link.out.is_empty()) {
            link.out.push(Rule { retain: false, ..rule("other/#") });
        }
        self.world.reload(links);
    }

    /// Runs until both sides agree and nothing moves any more.
    pub fn come_to_rest(&mut self) -> Tally {
        let activity = |world: &World| {
            (world.arrived.len(), world.sum(|link| link.counters.fail_overs + link.counters.returns))
        };
        // A central broker that has never resumed a session may be served only after an hour.
        let until = self.world.net.now + if self.has_forgotten { 90 } else { 30 } * MINUTE;
        loop {
            let before = activity(&self.world);
            self.world.run(2 * MINUTE);
            let differences = self.world.differences_but(topics(), &self.unknown);
            if differences.is_empty() && before == activity(&self.world) {
                let mut tally = Tally::default();
                tally.count("messages", before.0 as u64);
                tally.count("packs", self.world.packs());
                return tally;
            }
            assert!(self.world.net.now < until, "{differences:?}");
        }
    }

    fn check_filters(&self) {
        let link = self.world.configured().remove(0);
        let Some(host) = self.world.host_in_use("").filter(|host| *host == link.addresses[0].host) else {
            return;
        };
        let wanted: BTreeSet<String> = link.inbound.iter().map(|rule| rule.filter.clone()).collect();
        assert_eq!(self.world.centrals[host].broker.filters(&link.client_id), Some(&wanted));
    }
}

#[test]
#[ignore = "slow"]
fn at_rest_both_sides_retain_the_same_whatever_has_happened() {
    come_to_the_same_values(false);
}

#[test]
#[ignore = "slow"]
fn at_rest_both_sides_retain_the_same_though_packing_is_turned_on_and_off() {
    come_to_the_same_values(true);
}

pub fn seed_count() -> u64 {
    seeds::number("TIDEGATE_RETAINED_SEEDS", SEEDS_DEFAULT)
}

fn come_to_the_same_values(toggles_packs: bool) {
    let tally = seeds::run_all(seeds::first(seed_count()), |seed| {
        let mut run = Run::new(seed);
        run.world.toggles_packs = toggles_packs;
        for _ in 0..STEPS {
            if run.world.random.between(0, 99) == 0 {
                run.remove_rules();
            }
            run.step();
        }
        if run.world.configured()[0].out.len() < TREES.len() {
            let all = random_links(&mut run.world.random, &run.hosts);
            run.world.reload(all);
        }
        let last = run.world.configured().remove(0);
        if last.addresses.len() > 1 && seed % 2 == 0 {
            run.world.cut(Some(&last.addresses[0].host), NEVER);
        }
        let tally = run.come_to_rest();
        run.check_filters();
        tally
    });
    assert!(seed_count() < SEEDS_DEFAULT || (tally.of("packs") > 0) == toggles_packs);
}
