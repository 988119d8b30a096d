//! Overlapping `topic` lines give each topic the name that Mosquitto gives, and no lower QoS.
//!
//! The topics have two levels or more, and no `$`: the manual lists a prefix's own topic and `$` names as
//! differences. `TIDEGATE_TOPIC_SETS` is the number of drawn sets of lines.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::process::{Process, SubscriberWait, Waits, free_address};
use super::twin::Program;
use super::{SHORT_WILL_GRACE, clients};
use crate::harness::{Board, Client, Message, PATIENCE, Random, Version, eventually};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

const SETS_DEFAULT: usize = 8;
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// A plain line above a renaming one, with QoS 0 above QoS 1; and a topic above the `#` that includes it.
const HIDING_LINES: [&str; 2] = [
    "topic # both 0\ntopic # both 0 a/ b/\ntopic +/b/# out 1\n",
    "topic a/b both 0 b/ a/\ntopic a/b/# out 1 b/ a/\n",
];
const PATTERNS: [&str; 9] = ["#", "#", "a/#", "b/#", "+/a", "a/+", "a/b", "+/b/#", "a/b/#"];
const PREFIXES: [&str; 5] = ["\"\"", "\"\"", "\"\"", "a/", "b/"];
const TOPICS: [&str; 12] =
    ["a/a", "a/b", "b/a", "b/b", "c/a", "c/c", "a/a/a", "a/a/b", "a/b/a", "b/a/b", "b/b/a", "b/a/b/c"];
/// It crosses in both directions, by the last line, and so shows that the messages before it have.
const MARK: &str = "mark";

/// How one message has arrived. A broker may send a copy for each subscription.
#[derive(Debug, Default)]
struct Crossing {
    names: BTreeSet<String>,
    qos: u8,
}

/// By direction and the topic that was published.
type Crossings = BTreeMap<String, Crossing>;

#[test]
#[ignore = "slow"]
fn overlapping_lines_give_the_names_of_mosquitto_and_no_lower_qos() {
    let Some(tools) = Tools::find() else { return };
    let mut random = Random::for_test("topic lines");
    let sets = std::env::var("TIDEGATE_TOPIC_SETS").map_or(SETS_DEFAULT, |text| text.parse().unwrap());
    let waits = Waits { subscriber: SubscriberWait::Default, will_grace: SHORT_WILL_GRACE };
    let mut compared = 0;
    for lines in (0..sets).map(|_| draw(&mut random)).chain(HIDING_LINES.map(str::to_owned)) {
        let mosquitto = crossings(&tools, Program::Mosquitto, &lines);
        let tidegate = crossings(&tools, Program::Tidegate(waits, Board::ThisMachine), &lines);
        assert_eq!(Vec::from_iter(tidegate.keys()), Vec::from_iter(mosquitto.keys()), "{lines}");
        for (what, theirs) in &mosquitto {
            let ours = &tidegate[what];
            let is_as_good = ours.names == theirs.names && ours.qos >= theirs.qos;
            assert!(is_as_good, "{lines}{what}: {ours:?}, and with Mosquitto {theirs:?}");
        }
        compared += mosquitto.len();
    }
    assert!(compared >= 2 * TOPICS.len(), "only {compared} messages have crossed");
}

fn draw(random: &mut Random) -> String {
    let mut lines = String::new();
    let mut subscribed = BTreeSet::new();
    for _ in 0..random.between(2, 6) {
        let pattern = random.one_of(&PATTERNS);
        let direction = random.one_of(&["out", "in", "both"]);
        let qos = random.below(2);
        let local = random.one_of(&PREFIXES);
        let remote = random.one_of(&PREFIXES);
        let filter = format!("{}{pattern}", remote.trim_matches('"'));
        if direction != "out" {
            subscribed.insert(filter);
        } else if subscribed.contains(&filter) {
            // Mosquitto would unsubscribe, and so undo the earlier line. The manual lists that.
            continue;
        }
        lines += &format!("topic {pattern} {direction} {qos} {local} {remote}\n");
    }
    lines
}

fn crossings(tools: &Tools, program: Program, lines: &str) -> Crossings {
    let central = Upstream::start(tools);
    let listener = free_address();
    let lines = format!("{lines}topic {MARK} both 1");
    let _gateway = Process::on_conf(tools, program, &lines, listener, central.address());
    drop(clients::operator(listener));
    let mut crossings = cross("in", central.address(), listener);
    crossings.extend(cross("out", listener, central.address()));
    crossings
}

/// Publishes each topic with QoS 1. The payloads tell the messages apart, whatever their names become.
fn cross(direction: &str, from: SocketAddr, to: SocketAddr) -> Crossings {
    let mut publisher = clients::operator(from);
    let mut subscriber = clients::login(Version::V311, "subscriber", false).open(to).unwrap();
    subscriber.subscribe("#", 1).unwrap();
    await_bridge(&mut publisher, &mut subscriber);
    let messages = TOPICS.into_iter().chain([MARK]).map(|topic| (topic, format!("{direction} {topic}")));
    for (topic, payload) in messages {
        publisher.publish(&Message::new(topic, payload, 1)).unwrap();
    }
    let mut crossings = Crossings::new();
    loop {
        let message = subscriber.message().unwrap();
        let what = String::from_utf8(message.payload).unwrap();
        if !what.starts_with(direction) {
            continue;
        }
        if what.ends_with(MARK) {
            return crossings;
        }
        let crossing = crossings.entry(what).or_default();
        crossing.names.insert(message.topic);
        crossing.qos = crossing.qos.max(message.qos);
    }
}

fn await_bridge(publisher: &mut Client, subscriber: &mut Client) {
    eventually("the bridge", PATIENCE, || {
        publisher.publish(&Message::new(MARK, "probe", 1)).unwrap();
        subscriber.message_within(PROBE_PAUSE).unwrap().map(drop).ok_or_else(|| "nothing crosses".to_owned())
    });
}
