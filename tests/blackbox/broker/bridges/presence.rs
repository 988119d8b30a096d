//! What the upstream is told about a gateway.

use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use super::*;
use crate::harness::run_program;

const ONLINE: &str = "tidegate/gateway/online";
const HEALTH: &str = "tidegate/gateway/health";
const KEEP_ALIVE_SECS: f64 = 2.0;

fn telling(upstream: std::net::SocketAddr) -> String {
    format!("[fleet]\nbridge = \"central\"\n\n{}", link(upstream, &["plant/#"]))
        .replace("client_id", "keep_alive = \"2s\"\nclient_id")
}

/// The next value of a topic, whatever else comes.
fn next_value(central: &mut Client, topic: &str) -> String {
    loop {
        let message = central.message().unwrap();
        if message.topic == topic {
            return message.text();
        }
    }
}

#[test]
fn the_upstream_knows_that_a_gateway_is_gone_and_keeps_its_last_report() {
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("tidegate/#", 1).unwrap();
    let mut gateway = GatewayOptions::new().config(&telling(upstream.address())).start();
    for way in ["kill -9", "silence", "a stop"] {
        assert_eq!(next_value(&mut central, ONLINE), "1", "{way}");
        let report: Value = serde_json::from_str(&next_value(&mut central, HEALTH)).unwrap();
        assert_eq!(
            (&report["state"], &report["problems"]),
            (&"ready".into(), &Value::Array(vec![])),
            "{way}"
        );
        let began = Instant::now();
        match way {
            "a stop" => drop(gateway.stop()),
            "kill -9" => drop(gateway.kill()),
            // As after a power failure nobody ends the connection.
            _ => kill_process(gateway.pid(), Signal::STOP).unwrap(),
        }
        assert_eq!(next_value(&mut central, ONLINE), "0", "{way}");
        let keep_alives = began.elapsed().as_secs_f64() / KEEP_ALIVE_SECS;
        eprintln!("{way}: the upstream knew it after {keep_alives:.2} keep-alives");
        if way == "silence" {
            gateway.kill();
        }
        if way != "a stop" {
            gateway.restart();
        }
    }
    let mut late = Login::fresh(Version::V5, "late").open(upstream.address()).unwrap();
    late.subscribe(HEALTH, 1).unwrap();
    let last = late.message().unwrap();
    assert!(last.retain && last.text().contains("\"state\":\"ready\""), "{last:?}");
}

#[test]
fn after_an_outage_the_state_is_there_before_the_backlog() {
    let messages = std::env::var("TIDEGATE_PRESENCE_BACKLOG").map_or(2_000, |text| text.parse().unwrap());
    let upstream = Gateway::start();
    let network = Proxy::to(upstream.address()).unwrap();
    network.cut();
    let mut gateway = GatewayOptions::new().config(&telling(network.address())).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all((0..messages).map(|n| Message::new("plant/a", n.to_string(), 1)), 100).unwrap();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("#", 0).unwrap();
    gateway.kill();
    network.mend();
    gateway.restart();
    let first: Vec<Message> = (0..3).map(|_| central.message().unwrap()).collect();
    let topics: Vec<&str> = first.iter().map(|message| &*message.topic).collect();
    assert_eq!(topics, [ONLINE, HEALTH, "plant/a"]);
    let report: Value = serde_json::from_str(&first[1].text()).unwrap();
    assert_eq!(report["waiting"], messages);
    assert!(first[1].payload.len() < 450, "{report}");
}

#[test]
fn each_of_several_central_brokers_lists_the_gateway_once_also_while_another_one_is_offline() {
    let brokers = [Gateway::start(), Gateway::start()];
    let way = Proxy::to(brokers[0].address()).unwrap();
    let one =
        |name: &str, address| format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{address}\"\n");
    let config = format!(
        "[fleet]\nbridge = \"dc\"\nremote = \"see\"\n\n[[bridge]]\nname = \"dc\"\nclient_id = \"gateway\"\ndown_after = \"1s\"\nback_after = \"1s\"\n\
         backoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n{}{}[[bridge.out]]\nfilter = \"plant/#\"\n",
        one("a", way.address()),
        one("b", brokers[1].address())
    );
    let mut witness = Login::fresh(Version::V5, "witness").open(brokers[1].address()).unwrap();
    witness.subscribe(ONLINE, 1).unwrap();
    let gateway = GatewayOptions::new().config(&config).start();
    let at = |a: &str, wanted: bool| {
        gateway.await_status("the link of the first broker", |status| {
            let link = status["links"].as_array()?.iter().find(|link| link["name"] == a)?;
            (link["state"] == "up" && link["at_home"] == wanted).then_some(())
        });
    };
    let ask = |command: &[&str], urls: &[&str]| run_program(&[command, urls].concat(), gateway.folder());
    let fleet = |urls: &[&str]| -> Value {
        let seen = ask(&["fleet", "--json"], urls);
        assert!(seen.status.success(), "{}", seen.output);
        serde_json::from_str::<Value>(&seen.output).unwrap()["gateways"].clone()
    };
    let [a, b] = [way.address(), brokers[1].address()].map(|address| format!("mqtt://{address}"));
    let is_listed_once = |urls: &[&str]| {
        eventually("the gateway", PATIENCE, || match fleet(urls) {
            seen if seen[0]["state"] == "ready" || seen[0]["state"] == "degraded" => Ok(seen),
            seen => Err(seen.to_string()),
        })
    };
    at("dc/a", true);
    for urls in [&["--url", &*a][..], &["--url", &b], &["--url", &a, "--url", &b]] {
        assert_eq!(is_listed_once(urls).as_array().unwrap().len(), 1);
    }
    way.cut();
    at("dc/a", false);
    assert_eq!(is_listed_once(&["--url", &a, "--url", &b]).as_array().unwrap().len(), 1);
    let seen = ask(&["status", "--gateway", "gateway"], &["--via", &b]);
    assert!(seen.status.success(), "{}", seen.output);
    way.mend();
    at("dc/a", true);
    // The link that has stood in there for a while has not said that the gateway is gone.
    while let Some(message) = witness.message_within(Duration::from_millis(300)).unwrap() {
        assert_eq!(message.text(), "1");
    }
}

#[test]
fn a_central_tidegate_keeps_the_state_that_a_gateway_publishes_as_mosquitto_does() {
    const STATE: &str = "$SYS/broker/connection/site/state";
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe(STATE, 1).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\nout = [{{ filter = 'plant/#' }}]\n\
         state_topic = '{STATE}'\nstate_at = 'upstream'\n",
        upstream.address()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    assert_eq!(next_value(&mut central, STATE), "1");
    gateway.kill();
    assert_eq!(next_value(&mut central, STATE), "0");
    gateway.restart();
    assert_eq!(next_value(&mut central, STATE), "1");

    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::new("plant/level", "7", 1)).unwrap();
    let reading =
        std::iter::repeat_with(|| central.message().unwrap()).find(|one| one.topic != STATE).unwrap();
    assert!(reading.user.iter().any(|(name, _)| name == "tidegate-via"), "{reading:?}");
}
