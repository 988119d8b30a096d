//! Links between gateways, and their queues, seen from outside.

mod brokers_offline;
mod budget;
mod commands;
#[cfg(target_arch = "x86_64")]
mod dates;
mod exclude;
mod inbound;
mod incoming_losses;
mod jobs;
mod limits;
mod loops;
mod on_demand;
mod one_topic;
mod presence;
mod priorities;
mod qos0_bytes;
mod reload;
mod remote;
mod removed_rules;
mod renamed;
mod retained;
#[cfg(target_arch = "x86_64")]
mod rollback;
mod sharding;
mod stops;
mod threads;
mod tokens;
mod uplinks;
mod usage;

use std::io::Write;

use serde_json::Value;

use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually, free_port,
};

/// Starts of the test of first messages, if `TIDEGATE_LINK_STARTS` does not say otherwise.
const STARTS_DEFAULT: u32 = 10;
/// Messages of each of them.
const FIRST_MESSAGES: u64 = 20;

/// A link called `central` whose `out` rules have these filters.
fn link(upstream: std::net::SocketAddr, filters: &[&str]) -> String {
    let rules = filters.iter().map(|filter| format!("[[bridge.out]]\nfilter = \"{filter}\"\n"));
    format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{upstream}\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\n\
         backoff_max = \"500ms\"\n\n{}",
        rules.collect::<String>()
    )
}

fn nowhere() -> std::net::SocketAddr {
    (std::net::Ipv4Addr::LOCALHOST, free_port()).into()
}

fn waiting(status: &Value) -> u64 {
    status["links"][0]["queue_messages"].as_u64().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_flood_of_qos_0_takes_no_place_from_what_a_link_must_carry() {
    const ROUNDS: u32 = 40;
    let upstream = Gateway::start();
    let gateway = GatewayOptions::new().config(&link(upstream.address(), &["plant/#"])).start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/last", 1).unwrap();
    gateway.await_status("the link", |status| (status["links"][0]["state"] == "up").then_some(()));
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let chatter = Message::new("plant/a", "x", 0).encode(Version::V5).repeat(1200);
    for round in 0..ROUNDS {
        let id = device.next_id();
        let last = Message { id, ..Message::new("plant/last", round.to_string(), 1) };
        let bytes = [chatter.clone(), last.encode(Version::V5)].concat();
        device.writer().unwrap().write_all(&bytes).unwrap();
        device.finish(1, id).unwrap();
        assert_eq!(central.message().unwrap().text(), round.to_string());
    }
    assert_eq!(gateway.status()["links"][0]["reconnects"], 0);
}

/// The first connection that the gateway takes, without a pause between attempts.
fn first_connection(gateway: &Gateway, name: &str) -> Client {
    let login = Login::fresh(Version::V311, name);
    let until = std::time::Instant::now() + PATIENCE;
    loop {
        match login.open(gateway.address()) {
            Ok(client) => return client,
            Err(error) => assert!(std::time::Instant::now() < until, "{error}"),
        }
    }
}

#[test]
#[ignore = "slow"]
fn what_the_first_client_publishes_is_in_the_links_queue_also_for_a_new_rule() {
    let starts = std::env::var("TIDEGATE_LINK_STARTS").ok();
    let starts =
        starts.map_or(STARTS_DEFAULT, |text| text.parse().expect("TIDEGATE_LINK_STARTS is a number"));
    let publish = |gateway: &Gateway, topic: &str| {
        let mut device = first_connection(gateway, "device");
        for n in 0..FIRST_MESSAGES {
            device.publish(&Message::new(topic, n.to_string(), 1)).unwrap();
        }
    };
    for start in 0..starts {
        let upstream = nowhere();
        let mut gateway = GatewayOptions::new().config(&link(upstream, &["old/#"])).prepare();
        gateway.spawn();
        publish(&gateway, "old/a");
        assert_eq!(waiting(&gateway.status()), FIRST_MESSAGES, "start {start}");
        gateway.kill();
        gateway.use_config(&link(upstream, &["new/#"]));
        gateway.spawn();
        publish(&gateway, "new/a");
        assert_eq!(waiting(&gateway.status()), 2 * FIRST_MESSAGES, "start {start}, after a rule was added");
        publish(&gateway, "old/a");
        assert_eq!(waiting(&gateway.status()), 2 * FIRST_MESSAGES, "start {start}, for a rule that is gone");
    }
    eprintln!("{} starts: every message from the first connection on was in the link's queue", 2 * starts);
}

#[test]
fn an_operator_sees_and_mends_the_queue_of_a_link() {
    let upstream = nowhere();
    let mut gateway = GatewayOptions::new().config(&link(upstream, &["plant/#"])).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for n in 0..300 {
        device.publish(&Message::new("plant/a", format!("reading {n}"), 1)).unwrap();
    }
    let run = |arguments: &[&str]| {
        let stopped = gateway.run(&[&["queue"], arguments].concat());
        assert!(stopped.status.success(), "{}", stopped.output);
        stopped.output
    };
    let listed = run(&["list"]);
    assert!(
        listed.lines().any(|line| line.contains(" 300 ") && line.ends_with("$bridge/central")),
        "{listed}"
    );
    let seen = run(&["peek", "$bridge/central", "--count", "2"]);
    assert!(seen.starts_with("300 messages wait\n") && seen.contains("reading 0\n"), "{seen}");
    assert!(seen.contains("reading 1\n") && !seen.contains("reading 2\n"), "{seen}");
    assert_eq!(
        run(&["move", "$bridge/central", "--to", "aside"]),
        "300 messages\nCreated the queue \"aside\".\n"
    );
    assert_eq!(waiting(&gateway.status()), 0);
    device.publish(&Message::new("plant/a", "later", 1)).unwrap();
    eventually("the link's queue", PATIENCE, || {
        if waiting(&gateway.status()) == 1 { Ok(()) } else { Err(gateway.status()["links"].to_string()) }
    });
    assert_eq!(run(&["move", "aside", "--to", "$bridge/central"]), "300 messages\n");
    assert_eq!(run(&["purge", "$bridge/central"]), "301 messages\n");
    let refused = gateway.run(&["queue", "delete", "$bridge/central"]);
    assert!(!refused.status.success() && refused.output.contains("configuration"), "{}", refused.output);

    device.publish(&Message::new("plant/a", "last", 1)).unwrap();
    gateway.kill();
    gateway.use_config("# no bridge\n");
    gateway.restart();
    gateway.await_line(&["not in the configuration any more"]);
    let deleted = gateway.run(&["queue", "delete", "$bridge/central"]);
    assert_eq!(deleted.output, "1 messages\n");
}

/// Waits until the last value of a topic is there for somebody who comes now.
fn await_last_value(gateway: &Gateway, topic: &str, value: &str) {
    eventually("the last value", PATIENCE, || {
        let mut late = Login::fresh(Version::V5, "late").open(gateway.address()).unwrap();
        late.subscribe(topic, 1).unwrap();
        match late.message_within(std::time::Duration::from_millis(50)) {
            Ok(Some(message)) if message.retain && message.text() == value => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn an_upstream_that_has_lost_the_session_gets_the_last_values_again() {
    let mut upstream = Gateway::start();
    let config = link(upstream.address(), &["plant/#"]) + "[[bridge.in]]\nfilter = \"cmd/#\"\n";
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::retained("plant/door", "open", 1)).unwrap();
    await_last_value(&upstream, "plant/door", "open");
    upstream.kill();
    std::fs::remove_dir_all(upstream.folder().join("data")).unwrap();
    upstream.restart();
    await_last_value(&upstream, "plant/door", "open");
}

#[test]
fn a_value_that_came_from_the_central_broker_is_not_sent_back_also_after_a_restart() {
    let mut upstream = Gateway::start();
    let config = link(upstream.address(), &["plant/#"]) + "[[bridge.in]]\nfilter = \"plant/#\"\n";
    let mut gateway = GatewayOptions::new().config(&config).start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.publish(&Message::retained("plant/command", "stop", 1)).unwrap();
    await_last_value(&gateway, "plant/command", "stop");
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::retained("plant/door", "open", 1)).unwrap();
    await_last_value(&upstream, "plant/door", "open");
    gateway.stop();
    upstream.kill();
    std::fs::remove_dir_all(upstream.folder().join("data")).unwrap();
    upstream.restart();
    gateway.restart();
    // Values are sent in the order of their topics.
    await_last_value(&upstream, "plant/door", "open");
    assert_eq!(upstream.status()["retained"]["messages"], 1);
}

#[test]
fn an_operator_sees_where_a_link_fails_and_need_not_wait_for_the_end_of_a_pause() {
    let upstream = Gateway::start();
    let network = Proxy::to(upstream.address()).unwrap();
    network.cut();
    let config = link(network.address(), &["plant/#"]).replace("50ms", "1h").replace("500ms", "1h");
    let gateway = GatewayOptions::new().config(&config).start();
    let paused = |status: &Value| {
        let link = &status["links"][0];
        (link["next_attempt"].is_u64() && link["state"] == "backoff").then(|| link.clone())
    };
    let down = gateway.await_status("a pause", paused);
    assert_eq!(
        (&down["stage"], &down["address"]),
        (&"login".into(), &format!("mqtt://{}", network.address()).into())
    );
    let shown = gateway.run(&["status"]).output;
    assert!(shown.contains("fails at the login, next attempt in "), "{shown}");
    network.mend();
    // It may want to try another way to log in, after one more pause.
    eventually("the link", PATIENCE, || {
        let retry = gateway.run(&["queue", "retry", "$bridge/central"]);
        assert!(retry.status.success(), "{}", retry.output);
        std::thread::sleep(std::time::Duration::from_millis(200));
        let link = gateway.status()["links"][0].clone();
        if link["state"] == "up" { Ok(()) } else { Err(link.to_string()) }
    });
    let shown = gateway.run(&["status"]).output;
    let address = format!("mqtt://{}", network.address());
    assert!(shown.contains("central: connected for ") && shown.contains(&address), "{shown}");
    let unknown = gateway.run(&["queue", "retry", "other"]);
    assert!(!unknown.status.success() && unknown.output.contains("there is no bridge"), "{}", unknown.output);
}
