//! A reader behind Mosquitto that drops repeated ids has each publication exactly once.

use std::collections::BTreeMap;

use super::*;
use crate::harness::{Client, Gateway, GatewayOptions, Message, Proxy, Random};

/// Cuts and kills, if `TIDEGATE_ID_FAULTS` does not say otherwise.
const FAULTS_DEFAULT: u64 = 6;
/// Publications before each of them.
const MESSAGES: u64 = 60;
/// One for each priority, and one that is never stored.
const TOPICS: [&str; 4] = ["high/a", "normal/a", "low/a", "memory/a"];

fn config(uplink: SocketAddr) -> String {
    let rule = |(level, priority): (&str, &str)| {
        format!("[[bridge.out]]\nfilter = \"{level}/#\"\npriority = \"{priority}\"\nid_property = \"id\"\n")
    };
    let rules =
        [("high", "high"), ("normal", "normal"), ("low", "low"), ("memory", "normal")].map(rule).concat();
    format!(
        "[[topic_rule]]\nfilter = \"memory/#\"\ndurability = \"memory\"\n[[bridge]]\nname = \"central\"\n\
         url = \"mqtt://{uplink}\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\nbackoff_max = \"100ms\"\n{rules}"
    )
}

/// All payloads are equal; only the test tells publications apart, by a property.
fn publication(n: u64) -> Message {
    let user = vec![("n".into(), n.to_string())];
    Message { user, ..Message::new(TOPICS[n as usize % TOPICS.len()], "21.5", 1) }
}

struct Reader {
    client: Client,
    ids: BTreeMap<u64, String>,
    publications: BTreeMap<String, u64>,
    repeated: u64,
}

impl Reader {
    fn open(central: SocketAddr) -> Self {
        let mut client = Login::fresh(Version::V5, "reader").keep_alive(0).open(central).unwrap();
        for topic in &TOPICS {
            client.subscribe(topic, 1).unwrap();
        }
        Self { client, ids: BTreeMap::new(), publications: BTreeMap::new(), repeated: 0 }
    }

    fn read_until(&mut self, wanted: u64) {
        while !self.ids.contains_key(&wanted) {
            let user: BTreeMap<_, _> = self.client.message().unwrap().user.into_iter().collect();
            let n = user["n"].parse().unwrap();
            let id = &user["id"];
            self.repeated += u64::from(self.ids.contains_key(&n));
            assert_eq!(self.ids.entry(n).or_insert(id.clone()), id, "publication {n} has two ids");
            assert_eq!(
                *self.publications.entry(id.clone()).or_insert(n),
                n,
                "two publications have the id {id}"
            );
        }
    }
}

fn publish(gateway: &Gateway, numbers: std::ops::Range<u64>) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(numbers.map(publication), 20).unwrap();
}

fn await_acknowledged(gateway: &Gateway) {
    gateway.await_status("an empty queue", |status| {
        let link = &status["links"][0];
        (link["state"] == "up" && link["queue_messages"] == 0).then_some(())
    });
}

#[test]
fn through_cuts_and_kills_each_publication_has_one_id_of_its_own() {
    let Some(tools) = Tools::find() else { return };
    let faults = std::env::var("TIDEGATE_ID_FAULTS").map_or(FAULTS_DEFAULT, |text| text.parse().unwrap());
    let central = Upstream::start(&tools);
    let mut random = Random::for_test("ids");
    let mut reader = Reader::open(central.address());
    let uplink = Proxy::to(central.address()).unwrap();
    // Short connections look like another client with the same identifier.
    let options = GatewayOptions::new().expect_error("client_id");
    let mut gateway = options.config(&config(uplink.address())).start();
    let mut owed = Vec::new();
    for fault in 0..faults {
        await_acknowledged(&gateway);
        // The first message and some more reach Mosquitto; their acknowledgements are lost sooner or later.
        let numbers = fault * MESSAGES..(fault + 1) * MESSAGES;
        uplink.swallow_after(random.between(200, 3_000) as usize);
        publish(&gateway, numbers.clone());
        let is_kill = fault % 2 == 1;
        if is_kill {
            gateway.kill();
        }
        uplink.cut();
        uplink.mend();
        if is_kill {
            gateway.restart();
        }
        owed.extend(numbers.filter(|n| !is_kill || publication(*n).topic != "memory/a"));
        for n in &owed {
            reader.read_until(*n);
        }
    }
    await_acknowledged(&gateway);
    publish(&gateway, faults * MESSAGES..faults * MESSAGES + 1);
    reader.read_until(faults * MESSAGES);
    println!(
        "{faults} cuts and kills: {} publications, {} repetitions dropped",
        reader.ids.len(),
        reader.repeated
    );
    assert!(reader.repeated > 0, "nothing was repeated");
}

#[test]
fn a_cloned_card_repeats_the_ids_of_its_backlog_and_no_other() {
    let Some(tools) = Tools::find() else { return };
    let central = Upstream::start(&tools);
    let mut reader = Reader::open(central.address());
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    let mut gateway = GatewayOptions::new().config(&config(uplink.address())).start();
    publish(&gateway, 0..3);
    assert!(gateway.stop().success());
    let card = gateway.folder().join("card");
    std::fs::copy(gateway.store_file(), &card).unwrap();
    uplink.mend();
    for first in [4, 8] {
        std::fs::copy(&card, gateway.store_file()).unwrap();
        gateway.restart();
        publish(&gateway, first..first + 4);
        for n in first..first + 4 {
            reader.read_until(n);
        }
        gateway.kill();
    }
    assert_eq!((reader.ids.len(), reader.repeated), (11, 3));
}
