//! The recipe of a store with priority queues, ring queues, selector filters and a second file, and the check
//! that finds all of it again.
//!
//! The first half is in the cold tier at the kill, because the gateway was stopped in between. The second
//! half is in the WAL.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use super::{image, record, recorded_store, releases_since};
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::stomp::client::{Stomp, drain};

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.1.0-2";
/// The store and the second file: where they lie in the gateway's folder, and their names in `tests/data`.
const FILES: [(&str, &str); 2] =
    [("data/tidegate.db", "bridge-queues.lz4"), ("card/backlog.db", "backlog.lz4")];

/// Rounds of messages before the stop, and in all.
const ROUNDS: [u32; 2] = [30, 40];
/// Messages of the queue with filters in each round. Consecutive rounds share a key.
const READINGS: u32 = 40;
const ROUNDS_PER_KEY: u32 = 10;
/// Topics of the bridge with priorities, in the order in which their queues leave.
const BY_PRIORITY: [&str; 3] = ["alarms/a", "plant/a", "logs/a"];
/// Topics of the bridge with a ring.
const RING_TOPICS: u32 = 8;
/// The topics `meters/N` of the brokers `a` and `b`.
const PLACEMENT: [&[u32]; 2] = [&[0, 1, 2, 7], &[3, 4, 5, 6]];

/// `central` is the broker of the bridge with priorities, `a` and `b` are those of the ring.
fn options(folder: &Path, [central, a, b]: [u16; 3]) -> GatewayOptions {
    let backlog = folder.join(FILES[1].0);
    GatewayOptions::new().config(&format!(
        "[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\n\
         [[backlog]]\nname = 'card'\nfile = '{}'\n\
         [[queue_def]]\nname = 'images'\nbacklog = 'card'\n\
         [[queue_rule]]\nclient = '$bridge/ring'\nbacklog = 'card'\n\
         [[bridge]]\nname = 'central'\nurl = 'mqtt://127.0.0.1:{central}'\nclient_id = 'gateway'\n\
         [[bridge.out]]\nfilter = 'alarms/#'\npriority = 'high'\n\
         [[bridge.out]]\nfilter = 'plant/#'\n\
         [[bridge.out]]\nfilter = 'logs/#'\npriority = 'low'\n\
         [[bridge]]\nname = 'ring'\nclient_id = 'gateway'\n\
         [[bridge.upstream]]\nname = 'a'\nurl = 'mqtt://127.0.0.1:{a}'\n\
         [[bridge.upstream]]\nname = 'b'\nurl = 'mqtt://127.0.0.1:{b}'\n\
         [[bridge.out]]\nfilter = 'meters/#'\n",
        backlog.display()
    ))
}

fn folder() -> tempfile::TempDir {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    for name in &["data", "card"] {
        std::fs::create_dir(folder.path().join(name)).unwrap();
    }
    folder
}

fn publish(gateway: &Gateway, rounds: Range<u32>) {
    let mut messages = vec![];
    for round in rounds {
        let meters = (0..RING_TOPICS).map(|n| format!("meters/{n}"));
        let topics = BY_PRIORITY.into_iter().chain(["$queue/images"]).map(str::to_owned).chain(meters);
        messages.extend(topics.map(|topic| Message::new(&topic, round.to_string(), 1)));
        messages.extend((round * READINGS..(round + 1) * READINGS).map(|n| Message {
            user: vec![("key".into(), format!("k{}", round / ROUNDS_PER_KEY))],
            ..Message::new("$queue/readings", n.to_string(), 1)
        }));
    }
    let mut publisher = Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap();
    publisher.publish_all(messages, 50).unwrap();
}

/// The readings that a browser with a selector finds.
fn search(gateway: &Gateway, key: u32) -> Vec<u32> {
    let mut client = Stomp::open(gateway.stomp_address());
    client.subscribe_to(
        "s",
        "/queue/readings",
        &format!("ack:auto\nbrowser:true\nselector:key = 'k{key}'\n"),
    );
    let messages = std::iter::repeat_with(|| client.message());
    let found = messages.take_while(|message| message.find("browser") != Some("end"));
    found.map(|message| message.text().parse().unwrap()).collect()
}

/// The files of a gateway that was killed with all of it.
fn recipe() -> [Vec<u8>; 2] {
    let folder = folder();
    let mut gateway = options(folder.path(), std::array::from_fn(|_| free_port())).start_in(folder);
    publish(&gateway, 0..1);
    // From the first selector on, segments get filters for its header.
    assert_eq!(search(&gateway, 0).len(), READINGS as usize);
    publish(&gateway, 1..ROUNDS[0]);
    assert!(gateway.stop().success());
    gateway.restart();
    publish(&gateway, ROUNDS[0]..ROUNDS[1]);
    gateway.kill();
    FILES.map(|(file, _)| std::fs::read(gateway.folder().join(file)).unwrap())
}

fn reader(central: &Gateway) -> Client {
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    for filter in ["alarms/#", "plant/#", "logs/#", "meters/#"] {
        reader.subscribe(filter, 1).unwrap();
    }
    reader
}

/// The rounds that arrive on each topic, until `count` messages have.
fn arrivals(reader: &mut Client, count: u32) -> BTreeMap<String, Vec<u32>> {
    let mut rounds: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for _ in 0..count {
        let message = reader.message().unwrap();
        rounds.entry(message.topic.clone()).or_default().push(message.text().parse().unwrap());
    }
    rounds
}

fn check(files: &[Vec<u8>; 2]) {
    let folder = folder();
    for ((file, _), content) in FILES.iter().zip(files) {
        std::fs::write(folder.path().join(file), content).unwrap();
    }
    let centrals: [Gateway; 3] = std::array::from_fn(|_| Gateway::start());
    let mut readers = centrals.each_ref().map(reader);
    let ports = centrals.each_ref().map(|central| central.address().port());
    let gateway = options(folder.path(), ports).start_in(folder);
    let all: Vec<u32> = (0..ROUNDS[1]).collect();

    let arrived = arrivals(&mut readers[0], 3 * ROUNDS[1]);
    for topic in &BY_PRIORITY {
        assert_eq!(arrived[*topic], all, "{topic}");
    }

    // The placement of topics is frozen too.
    for (reader, topics) in readers[1..].iter_mut().zip(PLACEMENT) {
        let arrived = arrivals(reader, topics.len() as u32 * ROUNDS[1]);
        let expected = topics.iter().map(|n| (format!("meters/{n}"), all.clone()));
        assert_eq!(arrived, expected.collect());
    }

    let each = ROUNDS_PER_KEY * READINGS;
    for key in 0..ROUNDS[1] / ROUNDS_PER_KEY {
        assert_eq!(search(&gateway, key), (key * each..(key + 1) * each).collect::<Vec<_>>());
    }
    assert_eq!(drain(gateway.stomp_address(), "images"), all.iter().map(u32::to_string).collect::<Vec<_>>());
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let files = recipe();
    for ((_, name), content) in FILES.iter().zip(&files) {
        record(name, image::compress(content));
    }
    check(&files);
}

#[test]
#[ignore = "slow"]
fn the_priorities_rings_filters_and_second_file_of_every_release_open_whole() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        check(&FILES.map(|(_, name)| recorded_store(release, name)));
    }
}
