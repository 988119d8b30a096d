//! What a bridge lets in: each command once, and retained messages after its own backlog.

use std::net::SocketAddr;
use std::time::Duration;

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually};

/// Nothing else comes.
const QUIET: Duration = Duration::from_millis(300);

/// A gateway whose bridge has these `keys`, and is connected.
fn site(central: SocketAddr, keys: &str) -> Gateway {
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{central}'\nclient_id = 'site'\nbackoff_min = '50ms'\n\
         backoff_max = '200ms'\n{keys}"
    );
    let gateway = GatewayOptions::new().config(&config).start();
    await_state(&gateway, true);
    gateway
}

fn await_state(gateway: &Gateway, is_up: bool) {
    gateway
        .await_status("the bridge", |status| ((status["links"][0]["state"] == "up") == is_up).then_some(()));
}

fn subscriber(gateway: &Gateway, name: &str, filter: &str) -> Client {
    let mut client = Login::fresh(Version::V5, name).open(gateway.address()).unwrap();
    client.subscribe(filter, 1).unwrap();
    client
}

#[test]
fn a_command_that_has_copied_the_properties_of_a_reading_arrives_with_its_answer() {
    // With a bridge of its own, the central gateway has a name, and so adds marks too.
    let hub = Gateway::start();
    let central = site(hub.address(), "gateway_id = 'central'\nout = [{ filter = 'none' }]");
    let gateway = site(central.address(), "out = [{ filter = 'up/#' }]\nin = [{ filter = 'down/#' }]");
    let mut flow = subscriber(&central, "flow", "up/#");
    let mut pump = subscriber(&gateway, "pump", "down/#");

    pump.publish(&Message::new("up/level", "ON", 1)).unwrap();
    let user = flow.message().unwrap().user;
    assert!(matches!(&user[..], [(_, mark)] if mark.starts_with("site#")), "{user:?}");

    flow.publish(&Message { user, ..Message::new("down/level", "ON", 1) }).unwrap();
    let user = pump.message().unwrap().user;
    pump.publish(&Message { user, ..Message::new("up/answer", "done", 1) }).unwrap();
    assert_eq!(flow.message().unwrap().text(), "done");
}

#[test]
fn overlapping_in_filters_deliver_each_of_several_equal_commands_once() {
    for copies in [true, false] {
        let central =
            GatewayOptions::new().config(&format!("mqtt.copy_per_subscription_id = {copies}")).start();
        let rules = "in = [{ filter = 'cmnd/door/+' }, { filter = 'cmnd/door/#' }, { filter = 'cmnd/+/POWER' }, \
                     { filter = 'cmnd/#' }]";
        let gateway = site(central.address(), rules);
        let mut door = subscriber(&gateway, "door", "cmnd/#");
        let mut operator = Login::fresh(Version::V5, "operator").open(central.address()).unwrap();

        let commands = ["TOGGLE", "TOGGLE", "TOGGLE", "OFF"];
        for command in commands {
            operator.publish(&Message::new("cmnd/door/POWER", command, 1)).unwrap();
        }
        for command in commands {
            assert_eq!(door.message().unwrap().text(), command, "copies: {copies}");
        }
        assert_eq!(door.message_within(QUIET).unwrap(), None);
    }
}

#[test]
fn a_sleeping_device_gets_a_setpoint_whose_own_filter_has_qos_0() {
    let central = Gateway::start();
    let mut operator = Login::fresh(Version::V5, "operator").open(central.address()).unwrap();
    let uplink = Proxy::to(central.address()).unwrap();
    let gateway = site(
        uplink.address(),
        "in = [{ filter = 'cmnd/set', qos = 0 }, { filter = 'cmnd/#' }]\nsession_expiry = '0s'",
    );
    let valve = Login::persistent(Version::V5, "valve");
    let mut awake = valve.open(gateway.address()).unwrap();
    awake.subscribe("cmnd/#", 1).unwrap();
    awake.disconnect().unwrap();
    let mut witness = subscriber(&gateway, "witness", "cmnd/#");

    uplink.cut();
    await_state(&gateway, false);
    operator.publish(&Message { retain: true, ..Message::new("cmnd/set", "21", 1) }).unwrap();
    uplink.mend();
    while witness.message().unwrap().qos == 0 {}
    assert_eq!(valve.open(gateway.address()).unwrap().message().unwrap().text(), "21");
}

fn with_deadline(message: Message, deadline: &str) -> Message {
    Message { user: vec![("until".into(), deadline.into())], ..message }
}

#[test]
fn a_late_message_goes_to_nobody_and_deletes_the_setpoint_that_it_replaces() {
    let central = Gateway::start();
    let gateway = site(central.address(), "in = [{ filter = 'down/#', deadline_property = 'until' }]");
    let mut battery = subscriber(&gateway, "battery", "down/#");
    let mut sender = Login::fresh(Version::V5, "sender").open(central.address()).unwrap();

    let in_a_minute = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 60_000;
    let setpoint = |payload| Message::retained("down/setpoint", payload, 1);
    sender.publish(&with_deadline(setpoint("in time"), &in_a_minute.to_string())).unwrap();
    let got = battery.message().unwrap();
    assert!(got.text() == "in time" && got.expiry.is_some_and(|secs| secs <= 60), "{got:?}");

    sender.publish(&with_deadline(setpoint("late"), "2026-01-01T00:00:00Z")).unwrap();
    sender.publish(&with_deadline(Message::new("down/command", "unreadable", 1), "soon")).unwrap();
    sender.publish(&Message::new("down/command", "without a deadline", 1)).unwrap();
    assert_eq!(battery.message().unwrap().text(), "without a deadline");
    assert_eq!(subscriber(&gateway, "inverter", "down/#").message_within(QUIET).unwrap(), None);

    gateway.await_status("the counts", |status| {
        let counters = &status["links"][0]["counters"];
        (counters["late"] == 1 && counters["deadlines_unreadable"] == 1).then_some(())
    });
    gateway.await_line(&["neither RFC 3339", "down/command"]);
}

#[test]
fn only_a_retained_message_that_a_rule_with_last_value_only_misses_is_no_loss() {
    let central = Gateway::start();
    let uplink = Proxy::to(central.address()).unwrap();
    let gateway = site(uplink.address(), "out = [{ filter = '+/state', last_value_only = true }]");
    let mut dashboard = subscriber(&central, "dashboard", "+/state");
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();

    uplink.cut();
    await_state(&gateway, false);
    for message in ["1", "2"].map(|value| Message::retained("pump/state", value, 1)) {
        pump.publish(&message).unwrap();
    }
    pump.publish(&Message::new("valve/state", "not retained", 1)).unwrap();
    uplink.mend();

    assert_eq!(dashboard.message().unwrap().text(), "2");
    let ledger = &gateway.status()["bridges"][0]["ledger"];
    assert_eq!((&ledger["superseded"], &ledger["dropped"]["qos0_offline"]), (&2.into(), &1.into()));
}

#[test]
fn with_mqtt_311_only_a_topic_that_the_bridge_has_sent_has_echoes() {
    for retain in [true, false] {
        let appliance = Gateway::start();
        let keys = format!(
            "protocol = 4\nout = [{{ filter = 'solar/#' }}]\nin = [{{ filter = '#', retain = {retain} }}]"
        );
        let mut gateway = site(appliance.address(), &keys);
        let mut inverter = subscriber(&appliance, "inverter", "solar/set");

        // The second run resumes its session.
        for _ in 0..2 {
            let mut panel = subscriber(&gateway, "panel", "solar/#");
            eventually("a reading", PATIENCE, || {
                inverter.publish(&Message::new("solar/power", "reading", 1)).unwrap();
                panel.message_within(QUIET).unwrap().ok_or_else(|| "none has come".to_owned())
            });

            panel.send(&Message::new("solar/set", "command", 0)).unwrap();
            assert_eq!(inverter.message().unwrap().text(), "command");
            inverter.publish(&Message::new("solar/power", "last", 1)).unwrap();
            let texts = std::iter::repeat_with(|| panel.message().unwrap().text());
            assert_eq!(texts.take_while(|text| text != "last").filter(|text| text == "command").count(), 1);

            gateway.kill();
            gateway.restart();
        }
    }
}

#[test]
fn a_resumed_session_asks_for_retained_messages_after_its_backlog() {
    const BACKLOG: usize = 60;
    let central = Gateway::start();
    let _consumer = subscriber(&central, "consumer", "up/#");
    let uplink = Proxy::to(central.address()).unwrap();
    let keys = "window = 4\nrate_max = 30\nout = [{ filter = 'up/#' }]\nin = [{ filter = 'down/#' }]";
    let gateway = site(uplink.address(), keys);
    let mut valve = subscriber(&gateway, "valve", "down/#");

    uplink.cut();
    await_state(&gateway, false);
    valve.publish_all(vec![Message::new("up/level", "1", 1); BACKLOG], BACKLOG).unwrap();
    let mut planner = Login::fresh(Version::V5, "planner").open(central.address()).unwrap();
    planner.send(&Message { retain: true, ..Message::new("down/setpoint", "21", 0) }).unwrap();
    planner.ping().unwrap();
    uplink.mend();

    assert_eq!(valve.message().unwrap().text(), "21");
    let traffic = central.status()["traffic"]["messages_in"].clone();
    let received: u64 = traffic.as_array().unwrap().iter().filter_map(|count| count.as_u64()).sum();
    assert!(received > BACKLOG as u64, "{received}");
}
