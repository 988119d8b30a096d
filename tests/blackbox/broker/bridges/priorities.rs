//! Urgent messages among many others, from one gateway to another.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Proxy, Version, eventually};

/// Readings that wait, if `TIDEGATE_LINK_READINGS` does not say otherwise.
const READINGS_DEFAULT: u32 = 2_000;
const ALARMS: u32 = 10;
/// Longest wait for everything.
const PATIENCE: Duration = Duration::from_secs(300);

fn readings() -> u32 {
    std::env::var("TIDEGATE_LINK_READINGS").map_or(READINGS_DEFAULT, |text| text.parse().expect("a number"))
}

fn link(upstream: &Proxy, alarms: &str) -> String {
    format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n\n\
         [[bridge.out]]\nfilter = \"plant/#\"\n\n[[bridge.out]]\nfilter = \"plant/alarm/#\"\n{alarms}",
        upstream.address()
    )
}

fn waiting(gateway: &Gateway) -> u64 {
    gateway.status()["links"][0]["queue_messages"].as_u64().unwrap()
}

fn publish(gateway: &Gateway, topic: &str, numbers: std::ops::Range<u32>) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(numbers.map(|n| Message::new(topic, n.to_string(), 1)), 500).unwrap();
}

/// What arrived of a topic, without repetitions.
fn first_ones(arrived: &[(String, u32)], topic: &str) -> Vec<u32> {
    let mut seen = BTreeSet::new();
    arrived.iter().filter(|(of, n)| of == topic && seen.insert(*n)).map(|(_, n)| *n).collect()
}

#[test]
fn alarms_leave_before_the_readings_that_wait_and_both_keep_their_order_through_kills() {
    let readings = readings();
    let upstream = Gateway::start();
    let proxy = Proxy::to(upstream.address()).unwrap();
    proxy.cut();
    let config = link(&proxy, "priority = \"high\"\n");
    let mut gateway = GatewayOptions::new().config(&config).start();
    publish(&gateway, "plant/a", 0..readings);
    gateway.kill();
    gateway.restart();
    publish(&gateway, "plant/alarm/x", 0..ALARMS);
    assert_eq!(
        waiting(&gateway),
        u64::from(readings + ALARMS),
        "the sum of both queues, and no message twice"
    );
    let listed = gateway.run(&["queue", "list"]).output;
    assert!(
        listed.contains("  $bridge/central\n") && listed.contains("  $bridge/central:high\n"),
        "{listed}"
    );

    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    proxy.mend();
    let mut arrived: Vec<(String, u32)> = Vec::new();
    let mut seen = BTreeSet::new();
    let mut kills = 0;
    let mut late: Option<(Instant, bool)> = None;
    let until = Instant::now() + PATIENCE;
    while seen.len() < readings as usize || late.is_some_and(|late| !late.1) {
        assert!(Instant::now() < until, "{} arrived", arrived.len());
        let message = central.message().unwrap();
        let number: u32 = message.text().parse().unwrap();
        if message.topic == "plant/a" {
            seen.insert(number);
        }
        arrived.push((message.topic.clone(), number));
        if let Some((published, done)) = late.as_mut().filter(|(_, done)| !*done)
            && message.topic == "plant/alarm/x"
            && message.text() == ALARMS.to_string()
        {
            let wait = Instant::elapsed(published);
            println!("an alarm behind {readings} readings arrived after {} ms", wait.as_millis());
            *done = true;
        }
        if arrived.len() == ALARMS as usize + 200 && late.is_none() {
            late = Some((Instant::now(), false));
            publish(&gateway, "plant/alarm/x", ALARMS..ALARMS + 1);
        }
        if arrived.len() > (kills + 1) * readings as usize / 3 && kills < 2 {
            kills += 1;
            gateway.kill();
            gateway.restart();
        }
    }
    let urgent = arrived.iter().position(|(topic, _)| topic == "plant/a").unwrap();
    assert_eq!(urgent, ALARMS as usize, "the alarms come first");
    assert!(first_ones(&arrived, "plant/a").is_sorted() && first_ones(&arrived, "plant/alarm/x").is_sorted());
    assert_eq!(first_ones(&arrived, "plant/alarm/x").len() as u32, ALARMS + 1);
}

#[test]
fn what_waits_when_a_priority_is_taken_back_leaves_all_the_same() {
    let upstream = Gateway::start();
    let proxy = Proxy::to(upstream.address()).unwrap();
    proxy.cut();
    let mut gateway = GatewayOptions::new().config(&link(&proxy, "priority = \"high\"\n")).start();
    publish(&gateway, "plant/alarm/x", 0..100);
    publish(&gateway, "plant/a", 0..100);
    gateway.kill();
    gateway.use_config(&link(&proxy, ""));
    gateway.restart();
    publish(&gateway, "plant/alarm/x", 100..200);
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/alarm/#", 1).unwrap();
    proxy.mend();
    let alarms: Vec<String> = (0..200).map(|_| central.message().unwrap().text()).collect();
    assert_eq!(alarms, (0..200).map(|n| n.to_string()).collect::<Vec<_>>());
    eventually(
        "an empty queue",
        PATIENCE,
        || if waiting(&gateway) == 0 { Ok(()) } else { Err(gateway.log()) },
    );
    // What was settled last is on disk after an orderly end.
    gateway.stop();
    gateway.restart();
    let listed = gateway.run(&["queue", "list"]).output;
    assert!(!listed.contains("central:high"), "a queue that nobody uses ends: {listed}");
}
