//! Mosquitto as the central broker retains what the site retains.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::Upstream;
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually};
use crate::interop::tools::Tools;

fn gateway(brokers: &[SocketAddr], protocol: u8) -> Gateway {
    let urls: Vec<String> = brokers.iter().map(|address| format!("mqtt://{address}")).collect();
    let config = format!(
        "[[bridge]]\nname = \"dc\"\nurls = {urls:?}\nprotocol = {protocol}\nclient_id = \"gateway\"\n\
         down_after = \"1s\"\nback_after = \"1s\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n\
         [[bridge.out]]\nfilter = \"plant/#\"\n"
    );
    GatewayOptions::new().config(&config).start()
}

fn retain(gateway: &Gateway, values: &[(&str, &str, u8)]) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for (topic, payload, qos) in values {
        device.publish(&Message::retained(&format!("plant/{topic}"), *payload, *qos)).unwrap();
    }
    // Its acknowledgement comes when all before it are stored.
    device.publish(&Message::retained("local/done", "x", 1)).unwrap();
}

fn await_values(broker: &Upstream, expected: &str) {
    eventually("the retained values of the central broker", PATIENCE, || {
        let mut reader = Login::fresh(Version::V5, "reader").open(broker.address()).unwrap();
        reader.subscribe("plant/#", 0).unwrap();
        let messages = std::iter::from_fn(|| reader.message_within(Duration::from_millis(100)).unwrap());
        let values: BTreeMap<String, String> =
            messages.filter(|one| one.retain).map(|one| (one.topic[6..].to_owned(), one.text())).collect();
        let found =
            values.iter().map(|(topic, value)| format!("{topic}={value}")).collect::<Vec<_>>().join(" ");
        if found == expected { Ok(()) } else { Err(found) }
    });
}

fn come_back_empty(broker: &mut Upstream) {
    broker.stop();
    std::fs::remove_file(broker.folder.path().join("mosquitto.db")).unwrap();
    broker.restart();
}

#[test]
fn values_and_deletions_of_qos_0_survive_an_outage_a_kill_and_an_empty_central_broker() {
    let Some(tools) = Tools::find() else { return };
    for protocol in [5, 4] {
        let mut central = Upstream::start(&tools);
        let mut gateway = gateway(&[central.address()], protocol);
        retain(&gateway, &[("door", "closed", 1), ("old", "x", 0), ("same", "1", 1)]);
        await_values(&central, "door=closed old=x same=1");
        central.stop();
        retain(&gateway, &[("door", "ajar", 1), ("door", "open", 0), ("old", "", 0)]);
        gateway.kill();
        gateway.restart();
        central.restart();
        await_values(&central, "door=open same=1");
        come_back_empty(&mut central);
        await_values(&central, "door=open same=1");
    }
}

#[test]
fn a_main_broker_that_came_back_empty_behind_a_spare_gets_all_values() {
    let Some(tools) = Tools::find() else { return };
    let mut main = Upstream::start(&tools);
    let spare = Upstream::start(&tools);
    let way = Proxy::to(main.address()).unwrap();
    let gateway = gateway(&[way.address(), spare.address()], 5);
    retain(&gateway, &[("door", "closed", 1), ("same", "1", 1)]);
    await_values(&main, "door=closed same=1");
    way.cut();
    await_values(&spare, "door=closed same=1");
    retain(&gateway, &[("door", "open", 1)]);
    await_values(&spare, "door=open same=1");
    // The login that probes the main broker makes a new session there before the bridge returns.
    come_back_empty(&mut main);
    way.mend();
    await_values(&main, "door=open same=1");
}
