//! Queues whose backlogs are in a file of their own, on a disk that comes late, goes while it is in use, or
//! hangs.

use std::path::Path;

use crate::harness::{Disk, Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually};

/// Images for programs and readings for a session wait on the card, orders in the store.
const CONFIG: &str = "
[[backlog]]
name = 'card'
file = '{card}/backlog.db'
[[queue_def]]
name = 'images'
backlog = 'card'
[[queue_def]]
name = 'orders'
[[queue_rule]]
client = 'reader'
backlog = 'card'
";

const QUEUES: [&str; 2] = ["$queue/images", "$queue/orders"];

struct World {
    gateway: Gateway,
    /// Where the card is mounted, and where it is otherwise.
    places: [std::path::PathBuf; 2],
}

impl World {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let places = ["card", "drawer"].map(|name| folder.path().join(name));
        std::fs::create_dir(&places[0]).unwrap();
        Self::start_in(folder, places)
    }

    fn start_in(folder: tempfile::TempDir, places: [std::path::PathBuf; 2]) -> Self {
        let config = CONFIG.replace("{card}", places[0].to_str().unwrap());
        // A small WAL, so that little gets to the disk.
        let options =
            GatewayOptions::new().config(&config).set("store.ring=1MiB").set("limits.packet_max=64KiB");
        let gateway = options.set("limits.store_queue_max=1MiB").start_in(folder);
        Self { gateway, places }
    }

    fn take_card_out(&self) {
        std::fs::rename(&self.places[0], &self.places[1]).unwrap();
        std::fs::create_dir(&self.places[0]).unwrap();
    }

    fn put_card_in(&self) {
        std::fs::remove_dir(&self.places[0]).unwrap();
        std::fs::rename(&self.places[1], &self.places[0]).unwrap();
    }

    fn await_state(&self, state: &str) {
        self.gateway.await_status(state, |status| {
            (status["store"]["backlogs"][0]["state"].as_str() == Some(state)).then_some(())
        });
    }
}

fn text(number: u64) -> String {
    format!("{number} {}", Random(number).text(1000))
}

/// Publishes the messages `numbers` to both queues.
fn publish(gateway: &Gateway, numbers: std::ops::Range<u64>) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let all = numbers.flat_map(|number| QUEUES.map(|queue| Message::new(queue, text(number), 1)));
    let count = all.clone().count() as u64;
    assert_eq!(device.publish_all(all, 50).unwrap(), count);
}

/// Takes so many messages of a queue and acknowledges them; returns their numbers.
fn take(gateway: &Gateway, queue: &str, count: usize) -> Vec<u64> {
    let mut worker = Login::fresh(Version::V5, "worker").receive_max(100).open(gateway.address()).unwrap();
    worker.subscribe(queue, 1).unwrap();
    let number = |message: Message| message.text().split(' ').next().unwrap().parse().unwrap();
    let taken = (0..count).map(|_| number(worker.message().unwrap())).collect();
    // Its answer comes behind all acknowledgements.
    worker.ping().unwrap();
    taken
}

fn size(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |file| file.len())
}

#[test]
#[ignore = "slow"]
fn a_backlog_waits_on_the_card_that_its_queue_names_through_kills_and_without_the_card() {
    let mut world = World::start();
    publish(&world.gateway, 0..4000);
    world.gateway.kill();
    world.gateway.restart();
    world.await_state("in_use");
    let stored = world.gateway.status()["store"]["backlogs"][0]["stored_bytes"].as_u64().unwrap();
    assert!(stored > 2_000_000, "{stored} bytes are on the card");

    // The next start finds no card. Orders go on, images wait and take new ones.
    world.gateway.kill();
    world.take_card_out();
    world.gateway.restart();
    world.await_state("missing");
    let health = world.gateway.status()["health"]["reasons"].to_string();
    assert!(health.contains("card") && health.contains("is unavailable"), "{health}");
    publish(&world.gateway, 4000..6000);
    assert_eq!(take(&world.gateway, QUEUES[1], 6000), (0..6000).collect::<Vec<_>>());
    let mut worker = Login::fresh(Version::V5, "early").open(world.gateway.address()).unwrap();
    worker.subscribe(QUEUES[0], 1).unwrap();
    worker.ping().unwrap();

    // It is taken up while the gateway runs, and whoever waits gets everything in order.
    world.put_card_in();
    let first = worker.message().unwrap();
    assert!(first.text().starts_with("0 "), "{}", first.text());
    worker.ping().unwrap();
    worker.disconnect().unwrap();
    world.await_state("in_use");
    assert_eq!(take(&world.gateway, QUEUES[0], 3000), (1..3001).collect::<Vec<_>>());

    // The card goes while it is in use.
    world.take_card_out();
    world.await_state("missing");
    publish(&world.gateway, 6000..7000);
    assert_eq!(take(&world.gateway, QUEUES[1], 1000), (6000..7000).collect::<Vec<_>>());
    world.put_card_in();
    world.await_state("in_use");
    assert_eq!(take(&world.gateway, QUEUES[0], 3999), (3001..7000).collect::<Vec<_>>());
    let verified = world.gateway.run(&["store", "verify"]);
    assert_eq!(verified.status.code(), Some(0), "{}", verified.output);
    assert!(world.gateway.stop().success());
}

#[test]
#[ignore = "slow"]
fn what_a_lost_card_held_is_given_up_only_by_an_order() {
    let mut world = World::start();
    let reader = Login::persistent(Version::V5, "reader");
    reader.open(world.gateway.address()).unwrap().subscribe("readings", 1).unwrap();
    let mut device = Login::fresh(Version::V5, "device").open(world.gateway.address()).unwrap();
    let readings =
        |numbers: std::ops::Range<u64>| numbers.map(|number| Message::new("readings", text(number), 1));
    assert_eq!(device.publish_all(readings(0..3000), 50).unwrap(), 3000);
    drop(device);
    assert!(world.gateway.stop().success());
    assert!(size(&world.places[0].join("backlog.db")) > 3_000_000);
    std::fs::remove_file(world.places[0].join("backlog.db")).unwrap();
    world.gateway.restart();
    world.await_state("missing");
    let refused = world.gateway.run(&["store", "forget", "card"]);
    assert!(refused.output.contains("stop it first"), "{}", refused.output);
    let mut device = Login::fresh(Version::V5, "device").open(world.gateway.address()).unwrap();
    assert_eq!(device.publish_all(readings(3000..4000), 50).unwrap(), 1000);
    drop(device);
    assert!(world.gateway.stop().success());
    let done = world.gateway.run(&["store", "forget", "card"]);
    assert_eq!(done.status.code(), Some(0), "{}", done.output);
    assert!(done.output.contains("\"messages_given_up\": 3000"), "{}", done.output);
    world.gateway.restart();
    let mut client = reader.open(world.gateway.address()).unwrap();
    let first = client.message().unwrap();
    assert!(first.text().starts_with("3000 "), "{}", first.text());
    eventually("a new file", PATIENCE, || match size(&world.places[0].join("backlog.db")) {
        0 => Err("no file".to_owned()),
        _ => Ok(()),
    });
}

#[test]
#[ignore = "slow"]
fn others_go_on_beside_a_card_that_hangs_and_it_is_taken_up_when_it_answers() {
    let Some(card) = Disk::mount(256) else { return };
    let mut world = World::start_in(tempfile::tempdir().unwrap(), [card.path(); 2].map(Path::to_owned));
    publish(&world.gateway, 0..2000);
    let frozen = card.freeze();
    // More than the WAL and the store's queue hold.
    publish(&world.gateway, 2000..5000);
    world.await_state("failed");
    world.gateway.await_line(&["card", "its disk does not answer", "dmesg"]);
    assert_eq!(take(&world.gateway, QUEUES[1], 5000), (0..5000).collect::<Vec<_>>());
    drop(frozen);
    world.await_state("in_use");
    publish(&world.gateway, 5000..6000);
    assert_eq!(take(&world.gateway, QUEUES[0], 6000), (0..6000).collect::<Vec<_>>());
    let verified = world.gateway.run(&["store", "verify"]);
    assert_eq!(verified.status.code(), Some(0), "{}", verified.output);
    assert!(world.gateway.stop().success());
}
