//! Mosquitto loses its sessions, and the bridge is back before the consumer.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Upstream;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually};
use crate::interop::tools::Tools;

const READINGS: u64 = 300;

fn consumer(central: &Upstream) -> Client {
    let mut consumer = Login::fresh(Version::V5, "consumer").open(central.address()).unwrap();
    consumer.subscribe("plant/#", 1).unwrap();
    consumer
}

/// The central broker stops, readings are queued, and it starts without its sessions.
fn restart_with_backlog(central: &mut Upstream, gateway: &Gateway) {
    central.stop();
    gateway.await_status("the outage", |status| (status["links"][0]["state"] != "up").then_some(()));
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all((0..READINGS).map(|n| Message::new("plant/level", n.to_string(), 1)), 20).unwrap();
    std::fs::remove_file(central.folder.path().join("mosquitto.db")).unwrap();
    central.restart();
}

/// Returns the ledger at that moment.
fn await_headline(gateway: &Gateway, headline: &str) -> Value {
    eventually(headline, PATIENCE, || {
        let overview: Value = serde_json::from_str(&gateway.get("/api/v1/overview").1).unwrap();
        let is_shown = overview["health"]["headline"] == headline;
        is_shown.then(|| overview["bridges"][0]["ledger"].clone()).ok_or(overview["health"].to_string())
    })
}

#[test]
#[ignore = "slow"]
fn a_bridge_in_both_directions_gets_commands_while_it_waits_for_the_consumer_through_a_restart() {
    let Some(tools) = Tools::find() else { return };
    let mut central = Upstream::start(&tools);
    let mut first = consumer(&central);
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\nbackoff_min = '50ms'\n\
         backoff_max = '200ms'\nout = [{{ filter = 'plant/#' }}]\nin = [{{ filter = 'plant/#' }}]\n",
        central.address()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/level", "first", 1)).unwrap();
    assert_eq!(first.message().unwrap().text(), "first");
    gateway.await_status("the PUBACK", |status| {
        (status["bridges"][0]["ledger"]["acknowledged"] == 1).then_some(())
    });

    restart_with_backlog(&mut central, &gateway);
    await_headline(&gateway, "Waiting for a subscriber at dc");
    gateway.stop();
    gateway.restart();
    assert_eq!(await_headline(&gateway, "Waiting for a subscriber at dc")["waiting"], READINGS);
    let mut valve = Login::fresh(Version::V5, "valve").open(gateway.address()).unwrap();
    valve.subscribe("plant/valve", 1).unwrap();
    let mut app = Login::fresh(Version::V5, "app").open(central.address()).unwrap();
    // The backlog has one topic, so its next try is five seconds behind the one that the headline has shown.
    app.publish(&Message::new("plant/valve", "close", 1)).unwrap();
    assert_eq!(valve.message().unwrap().text(), "close");
    assert_eq!(await_headline(&gateway, "Waiting for a subscriber at dc")["waiting"], READINGS);

    let mut second = consumer(&central);
    let earlier = second.messages_until(&(READINGS - 1).to_string()).unwrap();
    assert_eq!(earlier.len() as u64, READINGS - 1);
    second.publish(&Message::new("plant/valve", "open", 1)).unwrap();
    assert_eq!(valve.message().unwrap().text(), "open");
}

#[test]
fn a_backlog_waits_for_the_consumer_through_a_restart_until_a_reload_turns_the_wait_off() {
    let Some(tools) = Tools::find() else { return };
    let mut central = Upstream::start(&tools);
    let mut first = consumer(&central);
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\nbackoff_min = '50ms'\n\
         backoff_max = '200ms'\nout = [{{ filter = 'plant/#' }}]\n",
        central.address()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/level", "first", 1)).unwrap();
    assert_eq!(first.message().unwrap().text(), "first");
    gateway.await_status("the PUBACK", |status| {
        (status["bridges"][0]["ledger"]["acknowledged"] == 1).then_some(())
    });

    restart_with_backlog(&mut central, &gateway);
    await_headline(&gateway, "Waiting for a subscriber at dc");
    gateway.kill();
    gateway.restart();
    assert_eq!(await_headline(&gateway, "Waiting for a subscriber at dc")["waiting"], READINGS);
    let mut second = consumer(&central);
    let mut seen = BTreeSet::new();
    while (seen.len() as u64) < READINGS {
        let text = second.message().unwrap().text().to_owned();
        // The kill may have taken the record of its acknowledgement.
        if text != "first" {
            let number: u64 = text.parse().unwrap();
            assert!(number <= seen.len() as u64, "{number} has overtaken others");
            seen.insert(number);
        }
    }
    gateway
        .await_status("the PUBACKs", |status| (status["bridges"][0]["ledger"]["waiting"] == 0).then_some(()));
    assert_eq!(await_headline(&gateway, "Forwarding to dc")["no_subscribers"], 0);

    restart_with_backlog(&mut central, &gateway);
    await_headline(&gateway, "Waiting for a subscriber at dc");
    std::fs::write(gateway.folder().join("tidegate.toml"), config + "subscriber_wait = '0s'\n").unwrap();
    assert!(gateway.run(&["reload"]).status.success());
    gateway
        .await_status("the backlog", |status| (status["bridges"][0]["ledger"]["waiting"] == 0).then_some(()));
    let ledger = await_headline(&gateway, "Nobody subscribes at dc");
    assert!(gateway.run(&["status"]).output.contains("plant/level"));
    assert_eq!(
        (&ledger["no_subscribers"], &ledger["acknowledged"]),
        (&READINGS.into(), &(2 * READINGS).into())
    );
}

#[test]
fn resent_values_that_nobody_reads_hold_up_no_reading_and_are_no_unread_topic() {
    let Some(tools) = Tools::find() else { return };
    for stamp in ["", ", id_property = 'id'"] {
        let mut central = Upstream::start(&tools);
        let mut first = consumer(&central);
        first.subscribe("descriptions/#", 0).unwrap();
        let config = format!(
            "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\nbackoff_min = '50ms'\n\
             backoff_max = '200ms'\nout = [{{ filter = '#'{stamp} }}]\n",
            central.address()
        );
        let gateway = GatewayOptions::new().config(&config).start();
        let await_ledger = |term: &str| {
            gateway.await_status(term, |status| {
                (status["bridges"][0]["ledger"][term].as_u64() >= Some(READINGS)).then_some(())
            })
        };
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        let descriptions = (0..READINGS).map(|n| Message::retained(&format!("descriptions/{n}"), "{}", 1));
        device.publish_all(descriptions, 20).unwrap();
        await_ledger("acknowledged");

        // The lost session begins a wait of ten minutes.
        central.stop();
        std::fs::remove_file(central.folder.path().join("mosquitto.db")).unwrap();
        central.restart();
        assert!(gateway.run(&["retained", "resend"]).status.success());
        await_ledger("no_subscribers");
        let mut second = consumer(&central);
        device.publish(&Message::new("plant/level", "reading", 1)).unwrap();
        assert_eq!(second.message().unwrap().text(), "reading");
        assert!(!gateway.status().to_string().contains("\"no_subscribers_topic\":\""));
    }
}
