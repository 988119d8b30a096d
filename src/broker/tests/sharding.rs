//! Several central brokers that share the topics of one bridge: who gets what, and what becomes of order when
//! their list changes.

mod offline;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use tidegate_model::bridge::placement::{BrokerRanking, fnv};
use tidegate_model::bridge::sharding::{CHANGE_MESSAGES_MAX, ShardKeySource, ShardingConfig};
use tidegate_model::bridge::{BRIDGE_PREFIX, state_topic};
use tidegate_model::limits::{QueueRule, WHOLE_DISK};
use tidegate_model::status::BrokerShare;
use tidegate_model::{Durability, Overflow, QueueLimits, Random, TopicRule};

use super::*;
use crate::features::bridges::LinkSessionConfig;

/// Messages of the random test, if `TIDEGATE_SHARING_MESSAGES` does not say otherwise.
const MESSAGES_DEFAULT: u32 = 2_000;
const TOPICS: u64 = 30;
/// For so long a link that is offline is waited for.
const PATIENCE_SECS: u64 = 180;

/// Whole topics, and `mark` so that there may be other rules.
#[derive(Debug)]
struct Whole(u64);

impl ShardKeySource for Whole {
    fn key(&self, topic: &str) -> (u64, u8) {
        (fnv(topic.as_bytes()) ^ self.0, 1)
    }
}

/// Names and weights; a name alone weighs 1, and `-` is the only broker of a plain bridge.
fn list(text: &str) -> Vec<(Box<str>, u8)> {
    let broker = |word: &str| match word.split_once(':') {
        Some((name, weight)) => (name.into(), weight.parse().unwrap()),
        None => (if word == "-" { "".into() } else { word.into() }, 1),
    };
    text.split(' ').map(broker).collect()
}

fn queue(broker: &str) -> String {
    if broker.is_empty() { "$bridge/dc".into() } else { format!("$bridge/dc/{broker}") }
}

/// The broker that has the topic by a list.
fn master(brokers: &str, topic: &str) -> String {
    let list = list(brokers);
    let map = BrokerRanking::new(list.iter().map(|(name, weight)| (&**name, *weight)));
    list[map.master(fnv(topic.as_bytes()), 1, 0).unwrap()].0.to_string()
}

/// A topic below `t/` that moves from one broker to another.
fn moving(before: &str, after: &str, [from, to]: [&str; 2]) -> String {
    let moves = |topic: &String| master(before, topic) == from && master(after, topic) == to;
    (0..).map(|n| format!("t/{n}")).find(moves).unwrap()
}

impl Rig {
    /// What the driver does at a start and when the configuration is read again.
    fn share(&mut self, brokers: &str, mark: u64) {
        let wanted = list(brokers);
        let mut names: BTreeSet<Box<str>> = self.broker.brokers_in_use("dc");
        names.extend(wanted.iter().map(|(name, _)| name.clone()));
        let filter = |filter: &str| SubscribeFilter {
            filter: filter.into(),
            options: SubscribeOptions {
                qos: Qos::AtLeastOnce,
                no_local: true,
                retain_handling: RetainHandling::SendIfNew,
                ..SubscribeOptions::default()
            },
        };
        let session = |client_id: String, wanted: &str, priority| LinkSessionConfig {
            client_id: client_id.into(),
            filters: vec![filter(wanted)],
            exclusions: vec![],
            live: None,
            keep_qos0: None,
            best_effort: None,
            last_value_only: None,
            sends_ids: false,
            needs_unmetered: false,
            priority,
        };
        let of_broker = |name: &str| {
            let own = queue(name);
            [
                session(own.clone(), "#", super::links::all_but_urgent("alarm/#")),
                session(own + ":high", "alarm/#", None),
            ]
        };
        let sessions: Vec<LinkSessionConfig> = names.iter().flat_map(|name| of_broker(name)).collect();
        let now = self.now();
        self.broker.prepare_links(&sessions, now);
        let wanted = ShardingConfig {
            bridge: "dc".into(),
            list: wanted,
            gateway: 0,
            keys: Arc::new(Whole(mark)),
            mark,
            failover_millis: 1000 * PATIENCE_SECS,
        };
        self.broker.prepare_upstreams(vec![wanted], Vec::new(), now);
        self.turn();
    }

    fn attach(&mut self, broker: &str) -> ConnId {
        self.connect_with(&queue(broker), |request| request.kind = SessionKind::Bridge)
    }

    /// Its link is there, and says whether it is up.
    fn tell(&mut self, link: ConnId, broker: &str, is_up: bool) {
        let topic = state_topic(queue(broker).strip_prefix(BRIDGE_PREFIX).unwrap());
        self.retain(link, &topic, if is_up { "1" } else { "0" }, Qos::AtMostOnce);
    }

    fn say(&mut self, topic: &str, numbers: std::ops::Range<u32>) {
        let publisher = self.transient("publisher");
        for number in numbers {
            self.publish(publisher, topic, &number.to_string(), Qos::AtLeastOnce, 1);
        }
        self.lose(publisher);
    }

    fn waiting(&self, broker: &str) -> u64 {
        self.queue(&queue(broker)).messages
    }
}

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[test]
fn a_message_joins_the_queue_of_the_one_broker_that_has_its_topic() {
    let mut rig = Rig::new();
    rig.share("a b c", 0);
    let mut expected = BTreeMap::from([("a", 0), ("b", 0), ("c", 0)]);
    for number in 0..60 {
        let topic = format!("t/{number}");
        rig.say(&topic, 0..1);
        *expected.get_mut(&*master("a b c", &topic)).unwrap() += 1;
    }
    assert!(
        expected.iter().all(|(broker, count)| *count > 0 && rig.waiting(broker) == *count),
        "{expected:?}"
    );
    // What one of them sends here does not go up again to another one.
    let link = rig.attach("a");
    rig.publish(link, "t/0", "from a", Qos::AtLeastOnce, 1);
    assert_eq!(["a", "b", "c"].map(|broker| rig.waiting(broker)).iter().sum::<u64>(), 60);
    assert_eq!(rig.broker.sharded_bridges().count(), 1);
}

#[test]
fn what_is_older_leaves_before_what_is_newer_when_a_broker_is_added_also_after_a_kill() {
    let topic = moving("a b", "a b c", ["a", "c"]);
    let mut rig = Rig::new();
    rig.share("a b", 0);
    rig.say(&topic, 0..5);
    rig.share("a b c", 0);
    rig.say(&topic, 5..9);
    assert_eq!((rig.waiting("a"), rig.waiting("c")), (5, 4), "the new list is in force at once");
    rig.kill_and_restart(1);
    rig.share("a b c", 0);
    let a = rig.attach("a");
    let c = rig.attach("c");
    assert_eq!((rig.payloads(c), rig.broker.sharded_bridges().next().unwrap().pauses), (vec![], true));
    assert_eq!(rig.drain(a), numbers(0..5));
    assert_eq!(rig.drain(c), numbers(5..9));
    rig.say(&topic, 9..10);
    assert_eq!((rig.drain(c), rig.broker.sharded_bridges().next().unwrap().pauses), (numbers(9..10), false));
}

#[test]
#[ignore = "slow"]
fn a_list_changes_when_the_queues_are_short_or_after_an_hour_of_flow() {
    let topic = moving("a b", "a b c", ["a", "c"]);
    let mut rig = Rig::new();
    rig.share("a b", 0);
    rig.say(&topic, 0..CHANGE_MESSAGES_MAX as u32 + 10);
    rig.share("a b c", 0);
    let status = rig.broker.sharded_bridges().next().unwrap();
    assert_eq!(
        (status.brokers, status.next),
        (BrokerShare::list(&list("a b")), BrokerShare::list(&list("a b c")))
    );
    let a = rig.attach("a");
    let mut sent: VecDeque<Delivery> = rig.deliveries(a).into();
    for _ in 0..10 {
        rig.say(&topic, 0..1);
        rig.ack(a, sent.pop_front().unwrap().id.unwrap());
    }
    assert_eq!(rig.waiting("c"), 0);
    // Nothing flows for an hour, then one message each five seconds.
    rig.advance_secs(4000);
    for _ in 0..700 {
        rig.say(&topic, 0..1);
        sent.extend(rig.deliveries(a));
        rig.ack(a, sent.pop_front().unwrap().id.unwrap());
        rig.advance_secs(5);
    }
    assert_eq!(rig.waiting("c"), 0, "it has flowed for less than an hour");
    for _ in 0..30 {
        rig.say(&topic, 0..1);
        sent.extend(rig.deliveries(a));
        rig.ack(a, sent.pop_front().unwrap().id.unwrap());
        rig.advance_secs(5);
    }
    assert!(rig.waiting("c") > 0);
}

#[test]
fn another_order_of_the_same_brokers_holds_nothing_up() {
    let of =
        |broker: &str| (0..).map(|n| format!("t/{n}")).find(|topic| master("a b", topic) == broker).unwrap();
    let mut rig = Rig::new();
    rig.share("a b", 0);
    rig.say(&of("a"), 0..3);
    rig.share("b a", 0);
    rig.say(&of("b"), 0..2);
    let b = rig.attach("b");
    assert_eq!(rig.drain(b), numbers(0..2), "nothing waits for what another broker has to take");
    assert_eq!(rig.broker.sharded_bridges().next().unwrap().brokers, BrokerShare::list(&list("b a")));
}

#[test]
fn messages_in_memory_hold_up_nobody_after_a_restart_in_a_pause() {
    let rule =
        TopicRule { filter: "live/#".into(), durability: Durability::Memory(1000), disk_part: WHOLE_DISK };
    let mut rig = Rig::with(BrokerConfig { topic_rules: vec![rule], ..BrokerConfig::default() });
    let topic = moving("a b", "a b c", ["a", "c"]);
    rig.share("a b", 0);
    rig.say(&topic, 0..5);
    rig.share("a b c", 0);
    rig.say(&topic, 5..9);
    rig.kill_and_restart(1);
    rig.share("a b c", 0);
    let a = rig.attach("a");
    let c = rig.attach("c");
    let live = (0..).map(|n| format!("live/{n}")).find(|topic| master("a b c", topic) == "a").unwrap();
    rig.say(&live, 0..1);
    let mut got = vec![];
    loop {
        let deliveries = rig.deliveries(a);
        let stored: Vec<_> = deliveries.iter().filter(|one| one.message.topic() == topic).collect();
        if stored.is_empty() {
            break;
        }
        got.extend(stored.iter().map(|one| payload(one)));
        // The one in memory stays in flight.
        for one in &stored {
            rig.ack(a, one.id.unwrap());
        }
    }
    assert_eq!((got, rig.drain(c)), (numbers(0..5), numbers(5..9)));
}

#[test]
fn the_queue_of_a_broker_that_is_listed_no_more_empties_itself_and_ends() {
    let limits = BrokerConfig { session_expiry_max_secs: Some(10), ..BrokerConfig::default() };
    let topic = moving("a b", "a", ["b", "a"]);
    let mut rig = Rig::with(limits);
    rig.share("a b", 0);
    rig.say(&topic, 0..3);
    rig.share("a", 0);
    rig.say(&topic, 3..5);
    rig.advance_secs(100);
    rig.kill_and_restart(100);
    rig.share("a", 0);
    rig.advance_secs(100);
    assert_eq!(rig.broker.brokers_in_use("dc"), ["a".into(), "b".into()].into());
    let a = rig.attach("a");
    let b = rig.attach("b");
    assert!(rig.payloads(a).is_empty());
    assert_eq!((rig.drain(b), rig.drain(a)), (numbers(0..3), numbers(3..5)));
    assert_eq!(rig.broker.brokers_in_use("dc"), ["a".into()].into());
    rig.share("a", 0);
    assert!(!rig.broker.queues().any(|queue| queue.name == "$bridge/dc/b"));
}

#[test]
fn a_plain_bridge_gets_more_brokers_and_becomes_plain_again() {
    let mut rig = Rig::new();
    rig.share("-", 0);
    assert_eq!(rig.broker.sharded_bridges().count(), 0, "a plain bridge shares nothing");
    rig.say("t/1", 0..3);
    rig.share("a b", 0);
    rig.say("t/1", 3..6);
    let owner = master("a b", "t/1");
    let plain = rig.attach("");
    let own = rig.attach(&owner);
    assert!(rig.payloads(own).is_empty());
    assert_eq!((rig.drain(plain), rig.drain(own)), (numbers(0..3), numbers(3..6)));
    rig.lose(plain);
    rig.lose(own);
    rig.share("a b", 0);
    rig.say("t/1", 6..8);
    rig.share("-", 0);
    rig.say("t/1", 8..9);
    let plain = rig.attach("");
    let own = rig.attach(&owner);
    assert!(rig.payloads(plain).is_empty());
    assert_eq!((rig.drain(own), rig.drain(plain)), (numbers(6..8), numbers(8..9)));
    rig.share("-", 0);
    assert_eq!((rig.broker.sharded_bridges().count(), rig.broker.queues().count()), (0, 2));
    let rows = rig.store.applied.rows.keys().filter(|(_, key)| key.starts_with(b"placement/"));
    assert_eq!(rows.count(), 0, "nothing is left of it");
}

#[test]
fn other_rules_wait_for_what_is_older_however_long_the_queues_are() {
    let mut rig = Rig::new();
    rig.share("a b", 0);
    let count = CHANGE_MESSAGES_MAX as u32 + 5;
    let by = |mark: u64, topic: &str| {
        let map = BrokerRanking::new([("a", 1), ("b", 1)]);
        map.master(fnv(topic.as_bytes()) ^ mark, 1, 0).unwrap()
    };
    let topic = (0..).map(|n| format!("t/{n}")).find(|topic| (by(0, topic), by(7, topic)) == (0, 1)).unwrap();
    rig.say(&topic, 0..count);
    rig.share("a b", 7);
    rig.say(&topic, count..count + 3);
    // Another change before the first one is through.
    rig.share("a b", 0);
    rig.say(&topic, count + 3..count + 5);
    let a = rig.attach("a");
    let b = rig.attach("b");
    assert!(rig.payloads(b).is_empty());
    assert_eq!(rig.drain(a), numbers(0..count));
    assert_eq!((rig.drain(b), rig.drain(a)), (numbers(count..count + 3), numbers(count + 3..count + 5)));
}

#[test]
fn an_alarm_does_not_wait_for_readings_when_the_list_changes() {
    let mut rig = Rig::new();
    rig.share("a b", 0);
    rig.say("t/1", 0..3);
    rig.share("a b c", 0);
    rig.say("alarm/1", 0..1);
    let owner = master("a b c", "alarm/1");
    let urgent =
        rig.connect_with(&format!("{}:high", queue(&owner)), |request| request.kind = SessionKind::Bridge);
    assert_eq!(rig.drain(urgent), ["0"]);
}

#[test]
fn messages_that_are_never_written_keep_their_order_too_and_none_is_dropped() {
    let rule =
        TopicRule { filter: "t/#".into(), durability: Durability::Memory(1000), disk_part: WHOLE_DISK };
    let mut rig = Rig::with(BrokerConfig { topic_rules: vec![rule], ..BrokerConfig::default() });
    let topic = moving("a b", "a b c", ["a", "c"]);
    rig.share("a b", 0);
    rig.say(&topic, 0..3);
    rig.share("a b c", 0);
    rig.say(&topic, 3..5);
    let a = rig.attach("a");
    let c = rig.attach("c");
    assert!(rig.payloads(c).is_empty());
    assert_eq!((rig.drain(a), rig.drain(c)), (numbers(0..3), numbers(3..5)));
}

#[test]
fn what_a_rule_says_of_a_bridge_holds_for_the_queues_of_all_its_brokers() {
    let limits =
        QueueLimits { messages_max: Some(2), overflow: Overflow::DropHead, ..QueueLimits::default() };
    let rule = QueueRule { client_pattern: "$bridge/dc".into(), limits };
    let mut rig = Rig::with(BrokerConfig { queue_rules: vec![rule], ..BrokerConfig::default() });
    rig.share("a b", 0);
    rig.say("t/1", 0..5);
    rig.say("alarm/1", 0..5);
    assert_eq!(rig.waiting("a") + rig.waiting("b"), 2);
    let urgent = format!("{}:high", queue(&master("a b", "alarm/1")));
    assert_eq!(rig.queue(&urgent).messages, 2);
}

#[test]
fn a_message_that_was_set_apart_goes_back_to_the_broker_that_has_its_topic_now() {
    let topic = moving("a b", "a b c", ["a", "c"]);
    let mut rig = Rig::new();
    rig.share("a b", 0);
    rig.say(&topic, 0..1);
    assert_eq!(rig.move_all("$bridge/dc/a", Some("aside")), Ok(1));
    rig.share("a b c", 0);
    assert_eq!(rig.move_all("aside", Some("$bridge/dc/a")), Ok(1));
    assert_eq!((rig.waiting("a"), rig.waiting("c")), (0, 1));
}

/// Central brokers that acknowledge when they like, publishers, lists that change, and kills.
struct World {
    rig: Rig,
    random: Random,
    wanted: String,
    links: BTreeMap<Box<str>, ConnId>,
    publisher: ConnId,
    /// Deliveries that are not acknowledged yet.
    under_way: Vec<(ConnId, DeliveryId)>,
    /// Published and not acknowledged to the publisher.
    unsure: VecDeque<(u16, u64, u32)>,
    next: Vec<u32>,
    tag: u16,
    /// By topic: what has arrived at any broker.
    arrived: Vec<BTreeSet<u32>>,
    twice: u32,
    overtaken: u32,
    kills: u32,
    changes: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            rig: Rig::new(),
            random: Random(seed),
            wanted: "a b c".into(),
            links: BTreeMap::new(),
            publisher: ConnId(0),
            under_way: Vec::new(),
            unsure: VecDeque::new(),
            next: vec![0; TOPICS as usize],
            tag: 0,
            arrived: vec![BTreeSet::new(); TOPICS as usize],
            twice: 0,
            overtaken: 0,
            kills: 0,
            changes: 0,
        };
        world.begin();
        world.rig.auto = false;
        world
    }

    /// Sessions and links for what the configuration says.
    fn begin(&mut self) {
        let auto = std::mem::replace(&mut self.rig.auto, true);
        self.rig.share(&self.wanted.clone(), 0);
        self.links.clear();
        for name in self
            .rig
            .broker
            .brokers_in_use("dc")
            .into_iter()
            .chain(list(&self.wanted).into_iter().map(|b| b.0))
        {
            if !self.links.contains_key(&name) {
                let conn = self.rig.attach(&name);
                self.links.insert(name, conn);
            }
        }
        self.under_way.clear();
        self.rig.auto = auto;
    }

    fn publish(&mut self, topic: u64, number: u32) {
        self.tag = self.tag % 60_000 + 1;
        self.unsure.push_back((self.tag, topic, number));
        let publisher = self.publisher;
        self.rig.publish(publisher, &format!("t/{topic}"), &number.to_string(), Qos::AtLeastOnce, self.tag);
    }

    fn hear(&mut self) {
        for event in self.rig.heard(self.publisher) {
            if let ClientEvent::Published { tag, .. } = event {
                self.unsure.retain(|(unsure, ..)| *unsure != tag.0);
            }
        }
        for conn in self.links.values().copied().collect::<Vec<_>>() {
            for delivery in self.rig.deliveries(conn) {
                self.under_way.push((conn, delivery.id.unwrap()));
                let topic: usize = delivery.message.topic()[2..].parse().unwrap();
                let number: u32 = payload(&delivery).parse().unwrap();
                let arrived = &mut self.arrived[topic];
                if arrived.contains(&number) {
                    self.twice += 1;
                } else {
                    self.overtaken += u32::from(arrived.last().is_some_and(|last| *last > number));
                    arrived.insert(number);
                }
            }
        }
    }

    /// Some of what is in flight is acknowledged, in the order of each link.
    fn acknowledge(&mut self, share: u64) {
        let idle = self.random.below(4) as usize;
        let idle = self.links.values().nth(idle).copied();
        for (conn, delivery) in std::mem::take(&mut self.under_way) {
            let waits = self.under_way.iter().any(|(other, _)| *other == conn);
            if waits || (share > 0 && (Some(conn) == idle || self.random.one_in(share))) {
                self.under_way.push((conn, delivery));
            } else {
                self.rig.ack(conn, delivery);
            }
        }
    }

    fn change(&mut self) {
        const LISTS: [&str; 7] = ["a b c", "a b", "b c d", "a:3 b c", "a b c d e", "a b c:0", "-"];
        self.wanted = LISTS[self.random.below(LISTS.len() as u64) as usize].into();
        self.changes += 1;
        // Links end and start anew, as when all of them have changed.
        for conn in self.links.values().copied().collect::<Vec<_>>() {
            self.rig.lose(conn);
        }
        self.begin();
    }

    fn kill(&mut self) {
        self.kills += 1;
        self.rig.kill_and_restart(1);
        self.begin();
        self.publisher = self.rig.transient("publisher");
        // Nobody has told the publisher that these are safe.
        for (_, topic, number) in std::mem::take(&mut self.unsure) {
            self.publish(topic, number);
        }
    }

    fn step(&mut self) {
        match self.random.below(100) {
            0 => self.change(),
            1 if self.random.one_in(3) => self.kill(),
            2..=5 => self.rig.advance_secs(1),
            6..=25 => {
                let count = self.random.below(3) as usize;
                self.rig.commit(count);
                self.rig.turn();
            }
            26..=35 => while self.rig.serve_page() {},
            36..=60 => self.acknowledge(3),
            _ => {
                let topic = self.random.below(TOPICS);
                let number = self.next[topic as usize];
                self.next[topic as usize] += 1;
                self.publish(topic, number);
            }
        }
        self.hear();
    }

    fn finish(&mut self) {
        self.rig.auto = true;
        for _ in 0..20_000 {
            self.rig.turn();
            self.hear();
            if self.under_way.is_empty() && self.rig.broker.gauges().queued == 0 {
                return;
            }
            self.acknowledge(0);
            self.rig.advance_secs(1);
        }
        panic!("it does not come to an end: {:?}", self.rig.broker.sharded_bridges().collect::<Vec<_>>());
    }
}

#[test]
fn order_holds_and_nothing_is_lost_while_lists_change_and_the_process_is_killed() {
    let messages =
        std::env::var("TIDEGATE_SHARING_MESSAGES").map_or(MESSAGES_DEFAULT, |text| text.parse().unwrap());
    let seed = std::env::var("TIDEGATE_SEED").map_or(1, |text| text.parse().unwrap());
    let mut world = World::new(seed);
    world.publisher = world.rig.transient("publisher");
    while world.next.iter().sum::<u32>() < messages {
        world.step();
    }
    world.finish();
    let World { twice, overtaken, kills, changes, .. } = world;
    eprintln!(
        "seed {seed}: {messages} messages, {kills} kills, {changes} lists, {twice} twice, {overtaken} overtaken"
    );
    for (topic, arrived) in world.arrived.iter().enumerate() {
        assert_eq!(
            arrived.len() as u32,
            world.next[topic],
            "seed {seed}: messages of topic {topic} are lost"
        );
    }
    assert_eq!(overtaken, 0, "seed {seed}");
    assert!(kills > 0 && changes > 0, "seed {seed}");
}
