//! Several central brokers, and what happens to messages and commands when one of them, or the uplink, is
//! away.

use std::collections::BTreeMap;
use std::time::Duration;

use super::reload::reload;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually};

const NAMES: [&str; 3] = ["a", "b", "c"];
const TOPICS: usize = 12;
/// Longer than `down_after`.
const OUTAGE: Duration = Duration::from_millis(1_500);
/// Nothing else comes.
const QUIET: Duration = Duration::from_millis(300);

/// Central brokers, the ways to them, and somebody who reads at each.
struct Center {
    brokers: Vec<Gateway>,
    ways: Vec<Proxy>,
    readers: Vec<Client>,
}

impl Center {
    fn new(count: usize) -> Self {
        let brokers: Vec<Gateway> = (0..count).map(|_| Gateway::start()).collect();
        let ways = brokers.iter().map(|broker| Proxy::to(broker.address()).unwrap()).collect();
        let reader = |broker: &Gateway| {
            let mut reader = Login::fresh(Version::V5, "reader").open(broker.address()).unwrap();
            reader.subscribe("plant/#", 1).unwrap();
            reader
        };
        Self { readers: brokers.iter().map(reader).collect(), brokers, ways }
    }

    /// With the weights of its brokers; one without a weight is not in the list.
    fn config(&self, name: &str, weights: &[Option<u8>]) -> String {
        let listed = weights.iter().enumerate().filter_map(|(at, weight)| Some((at, (*weight)?)));
        let one = |(at, weight): (usize, u8)| {
            let name = NAMES[at];
            let address = self.ways[at].address();
            format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{address}\"\nweight = {weight}\n")
        };
        format!(
            "[[bridge]]\nname = \"dc\"\nclient_id = \"{name}\"\ndown_after = \"1s\"\nback_after = \"1s\"\nbackoff_min = \"50ms\"\n\
             backoff_max = \"200ms\"\n{}[[bridge.out]]\nfilter = \"plant/#\"\n[[bridge.in]]\nfilter = \"commands/#\"\n",
            listed.map(one).collect::<String>()
        )
    }

    /// Payloads by topic at each broker, until `count` have come to all together and nothing else does.
    fn arrived(&mut self, count: usize) -> Vec<BTreeMap<String, Vec<String>>> {
        let mut all = vec![BTreeMap::<String, Vec<String>>::new(); self.readers.len()];
        let mut missing = count;
        eventually("all messages at the central brokers", PATIENCE, || {
            for (reader, found) in self.readers.iter_mut().zip(&mut all) {
                while let Some(message) = reader.message_within(Duration::from_millis(10)).unwrap() {
                    found.entry(message.topic.clone()).or_default().push(message.text());
                    missing = missing.saturating_sub(1);
                }
            }
            if missing == 0 { Ok(()) } else { Err(format!("{missing} of {count} are missing")) }
        });
        for reader in &mut self.readers {
            assert_eq!(reader.message_within(QUIET).unwrap(), None);
        }
        all
    }

    fn command(&self, at: usize, text: &str) {
        let mut sender = Login::fresh(Version::V5, "sender").open(self.brokers[at].address()).unwrap();
        sender.publish(&Message::new("commands/door", text, 1)).unwrap();
        sender.disconnect().unwrap();
    }
}

/// One message on each topic.
fn publish(gateway: &Gateway, text: &str) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let message = |topic| Message::new(&format!("plant/{topic}"), text, 1);
    device.publish_all((0..TOPICS).map(message), TOPICS).unwrap();
}

/// Waits until a broker's link is up, there or at another one.
fn await_link(gateway: &Gateway, name: &str, at_home: bool) {
    gateway.await_status("a link", |status| {
        let link = status["links"].as_array()?.iter().find(|link| link["name"] == *name)?;
        (link["state"] == "up" && link["at_home"] == at_home).then_some(())
    });
}

fn await_primary(gateway: &Gateway) {
    for name in &NAMES {
        await_link(gateway, &format!("dc/{name}"), true);
    }
}

#[test]
fn an_uplink_that_is_cut_moves_no_topic_and_a_broker_that_is_gone_for_good_leaves_its_topics_to_the_others() {
    let mut center = Center::new(3);
    let gateway = GatewayOptions::new().config(&center.config("gateway", &[Some(1); 3])).start();
    await_primary(&gateway);
    publish(&gateway, "first");
    let own = center.arrived(TOPICS);
    assert!(own.iter().all(|topics| !topics.is_empty()), "{own:?}");

    center.ways.iter().for_each(Proxy::cut);
    publish(&gateway, "second");
    std::thread::sleep(OUTAGE);
    center.ways.iter().for_each(Proxy::mend);
    let later = center.arrived(TOPICS);
    let topics = |all: &[BTreeMap<String, Vec<String>>]| -> Vec<Vec<String>> {
        all.iter().map(|topics| topics.keys().cloned().collect()).collect()
    };
    assert_eq!(topics(&later), topics(&own));
    await_primary(&gateway);

    center.ways[0].cut();
    publish(&gateway, "third");
    await_link(&gateway, "dc/a", false);
    publish(&gateway, "fourth");
    let without = center.arrived(2 * TOPICS);
    assert!(without[0].is_empty(), "{without:?}");
    assert!(
        without.iter().flat_map(BTreeMap::values).all(|texts| *texts == ["third", "fourth"]),
        "{without:?}"
    );
    let (_, overview) = gateway.get("/api/v1/overview");
    assert!(overview.contains("\"link_at_standby\"") && overview.contains("dc/a"), "{overview}");
    let said = reload(&gateway, &center.config("gateway", &[None, Some(1), Some(1)]), 0);
    assert!(said.contains("dc/a\" is removed"), "{said}");
    publish(&gateway, "fifth");
    let after = center.arrived(TOPICS);
    assert!(after[0].is_empty(), "{after:?}");
}

#[test]
fn a_broker_that_is_offline_for_a_moment_keeps_its_topics_and_gets_them_in_order() {
    let mut center = Center::new(3);
    let patient =
        center.config("gateway", &[Some(1); 3]).replace("down_after = \"1s\"", "down_after = \"1m\"");
    let gateway = GatewayOptions::new().config(&patient).start();
    await_primary(&gateway);
    publish(&gateway, "first");
    let own = center.arrived(TOPICS);
    let count = own[0].len();

    center.ways[0].cut();
    publish(&gateway, "second");
    publish(&gateway, "third");
    let others = center.arrived(2 * (TOPICS - count));
    assert!(others[0].is_empty(), "{others:?}");
    center.ways[0].mend();
    let later = center.arrived(2 * count);
    assert!(later[0].keys().eq(own[0].keys()), "{later:?}");
    assert!(later[0].values().all(|texts| *texts == ["second", "third"]), "{later:?}");
}

#[test]
fn commands_come_from_every_broker_and_wait_at_one_that_is_offline_also_without_a_weight() {
    let center = Center::new(3);
    let gateway = GatewayOptions::new().config(&center.config("gateway", &[Some(1); 3])).start();
    let mut door = Login::fresh(Version::V5, "door").open(gateway.address()).unwrap();
    door.subscribe("commands/#", 1).unwrap();
    await_primary(&gateway);
    for (weight, round) in [(1, "first"), (0, "second")] {
        for (at, name) in NAMES.iter().enumerate() {
            center.command(at, name);
            assert_eq!(door.message().unwrap().text(), *name, "{round}");
        }
        center.ways[0].cut();
        center.command(0, "waits");
        if weight > 0 {
            await_link(&gateway, "dc/a", false);
        }
        center.command(1, "at once");
        assert_eq!(door.message().unwrap().text(), "at once", "{round}");
        assert_eq!(door.message_within(QUIET).unwrap(), None, "{round}");
        center.ways[0].mend();
        assert_eq!(door.message().unwrap().text(), "waits", "{round}");
        await_primary(&gateway);
        reload(&gateway, &center.config("gateway", &[Some(0), Some(1), Some(1)]), 0);
    }
}

#[test]
fn gateways_with_different_lists_are_each_right_by_their_own() {
    let mut center = Center::new(2);
    let one = GatewayOptions::new().config(&center.config("one", &[Some(1), None])).start();
    let both = GatewayOptions::new().config(&center.config("both", &[Some(1), Some(1)])).start();
    publish(&one, "one");
    publish(&both, "both");
    let arrived = center.arrived(2 * TOPICS);
    let of = |at: usize, text: &str| arrived[at].values().flatten().filter(|found| *found == text).count();
    assert_eq!((of(0, "one"), of(1, "one")), (TOPICS, 0));
    assert_eq!(of(0, "both") + of(1, "both"), TOPICS);
    assert!(of(0, "both") > 0 && of(1, "both") > 0, "{arrived:?}");
}
