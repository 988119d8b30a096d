//! The retained values of a central Mosquitto come down at each connection.

use std::net::SocketAddr;

use super::Upstream;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Proxy, Version};
use crate::interop::tools::Tools;

/// A gateway that bridges `plant/#` in both directions.
struct Site {
    central: Upstream,
    uplink: Proxy,
    gateway: Gateway,
}

impl Site {
    fn start(tools: &Tools) -> Self {
        let central = Upstream::start(tools);
        let uplink = Proxy::to(central.address()).unwrap();
        let gateway = gateway(&uplink);
        Self { central, uplink, gateway }
    }

    fn cut(&self) {
        self.gateway.await_status("all acknowledgements", |status| {
            let counters = &status["links"][0]["counters"];
            (counters["received"] == counters["received_committed"]).then_some(())
        });
        self.uplink.cut();
        self.gateway.await_status("the outage", |status| (status["links"][0]["state"] != "up").then_some(()));
    }
}

fn gateway(uplink: &Proxy) -> Gateway {
    let config = format!(
        "[[bridge]]\nname = \"dc\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\n\
         backoff_max = \"200ms\"\n[[bridge.out]]\nfilter = \"plant/#\"\n[[bridge.in]]\nfilter = \"plant/#\"\n",
        uplink.address()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    gateway.await_status("the bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    gateway
}

fn retain(broker: SocketAddr, values: &[(&str, &str, u8)]) {
    let mut client = Login::fresh(Version::V5, "writer").open(broker).unwrap();
    for (topic, payload, qos) in values {
        client.publish(&Message::retained(&format!("plant/{topic}"), *payload, *qos)).unwrap();
    }
    client.ping().unwrap();
}

fn subscriber(broker: SocketAddr) -> Client {
    let mut client = Login::fresh(Version::V5, "reader").open(broker).unwrap();
    client.subscribe("plant/#", 1).unwrap();
    client
}

fn texts_until(client: &mut Client, last: &str) -> Vec<String> {
    client.messages_until(last).unwrap().iter().map(Message::text).collect()
}

/// Waits for the rest of a replay that has begun, and returns the payloads that it brings to the device.
fn rest_of_replay(site: &Site, device: &mut Client) -> Vec<String> {
    let mut client = Login::fresh(Version::V5, "writer").open(site.central.address()).unwrap();
    client.publish(&Message::new("plant/end", "end", 1)).unwrap();
    texts_until(device, "end")
}

#[test]
fn a_reconnect_brings_only_changed_values_and_a_live_repeat_always_arrives() {
    let Some(tools) = Tools::find() else { return };
    let site = Site::start(&tools);
    let mut device = subscriber(site.gateway.address());
    retain(site.central.address(), &[("valve", "open", 0), ("valve", "open", 0), ("heat", "21", 0)]);
    assert_eq!(texts_until(&mut device, "21"), ["open", "open"]);
    site.uplink.cut();
    retain(site.central.address(), &[("heat", "5", 0)]);
    site.uplink.mend();
    assert_eq!(device.message().unwrap().text(), "5");
    retain(site.central.address(), &[("valve", "open", 1), ("valve", "open", 1)]);
    assert_eq!(rest_of_replay(&site, &mut device), ["open", "open"]);
}

#[test]
fn a_replaced_gateway_gets_the_values_although_it_resumes_the_session() {
    let Some(tools) = Tools::find() else { return };
    for has_setpoint_in_flight in [false, true] {
        let mut site = Site::start(&tools);
        retain(site.gateway.address(), &[("mode", "night", 1)]);
        assert_eq!(subscriber(site.central.address()).message().unwrap().text(), "night");
        retain(site.central.address(), &[("heat", "21", 0)]);
        assert!(site.gateway.stop().success());
        if has_setpoint_in_flight {
            retain(site.central.address(), &[("heat", "21", 1)]);
            // The broker sends it into this connection, and marks it as a duplicate in the next.
            drop(Login::persistent(Version::V5, "gateway").open(site.central.address()).unwrap());
        }
        let replacement = gateway(&site.uplink);
        let mut device = subscriber(replacement.address());
        let mut values = [(); 2].map(|()| device.message().unwrap().text());
        values.sort();
        assert_eq!(values, ["21", "night"]);
    }
}

#[test]
fn queued_commands_arrive_before_the_retained_copy_of_the_last_one() {
    let Some(tools) = Tools::find() else { return };
    for (queued, qos) in [(1, 1), (300, 0)] {
        let site = Site::start(&tools);
        let mut device = subscriber(site.gateway.address());
        site.cut();
        retain(site.central.address(), &vec![("valve", "open", 1); queued]);
        retain(site.central.address(), &[("valve", "close", qos), ("heat", "5", 0)]);
        site.uplink.mend();
        let mut commands = texts_until(&mut device, "5");
        commands.extend(rest_of_replay(&site, &mut device));
        assert_eq!(commands, [vec!["open"; queued], vec!["close"]].concat());
    }
}

#[test]
fn a_long_replay_replaces_no_local_value_or_deletion_of_the_outage() {
    let Some(tools) = Tools::find() else { return };
    let site = Site::start(&tools);
    let mut device = subscriber(site.gateway.address());
    let topics: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    retain(site.central.address(), &topics.iter().map(|topic| (&**topic, "old", 1)).collect::<Vec<_>>());
    assert_eq!(rest_of_replay(&site, &mut device).len(), topics.len());
    site.cut();
    // The central broker confirms the changes of QoS 1 long before the copies of these topics arrive.
    retain(site.gateway.address(), &[("496", "", 0), ("497", "new", 0), ("498", "", 1), ("499", "new", 1)]);
    retain(site.central.address(), &[("heat", "5", 0)]);
    site.uplink.mend();
    texts_until(&mut device, "5");
    rest_of_replay(&site, &mut device);
    let mut reader = Login::fresh(Version::V5, "late").open(site.gateway.address()).unwrap();
    for topic in ["496", "497", "498", "499", "heat"] {
        reader.subscribe(&format!("plant/{topic}"), 0).unwrap();
    }
    assert_eq!(texts_until(&mut reader, "5"), ["new", "new"]);
}
