//! Delivery reports as a central program and an operator see them.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, Will};
use crate::stomp::client::Stomp;

const TABLE: &str = "[[delivery_report]]\nfilter = '+/commands/#'\ntopic = 'reports'\n";

fn gateway() -> Gateway {
    GatewayOptions::new().config(TABLE).start()
}

fn connect(gateway: &Gateway, id: &str) -> Client {
    Login::persistent(Version::V5, id).open(gateway.address()).unwrap()
}

fn subscriber(gateway: &Gateway, id: &str, filter: &str, qos: u8) -> Client {
    let mut client = connect(gateway, id);
    client.subscribe(filter, qos).unwrap();
    client
}

fn sender(gateway: &Gateway) -> Client {
    Login::fresh(Version::V5, "sender").open(gateway.address()).unwrap()
}

/// The topic of the next report, and its JSON without the time.
fn next_report(centre: &mut Client) -> (String, Value) {
    let message = centre.message().unwrap();
    let mut report: Value = serde_json::from_slice(&message.payload).unwrap();
    report.as_object_mut().unwrap().remove("time").unwrap();
    (message.topic, report)
}

/// The payload, the outcome and the reason of the next report.
fn next_outcome(centre: &mut Client) -> String {
    let (_, report) = next_report(centre);
    let members = ["payload", "delivery_report", "reason"].map(|name| report[name].as_str());
    members.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn await_figure(gateway: &Gateway, name: &str, value: u64) {
    gateway.await_status(name, |status| (status["delivery_reports"][name] == value).then_some(()));
}

#[test]
fn a_report_crosses_the_bridge_with_the_correlation_data_of_its_command() {
    let central = Gateway::start();
    let mut centre = subscriber(&central, "centre", "farm/reports/#", 1);
    let bridge = format!(
        "[[bridge]]\nname = 'up'\nclient_id = 'farm'\nurl = 'mqtt://{}'\n[[bridge.out]]\nfilter = 'reports/#'\nremote_prefix = 'farm/'\n",
        central.address()
    );
    let site = GatewayOptions::new().config(&format!("{TABLE}{bridge}")).start();
    subscriber(&site, "valve", "valve/commands/#", 1).disconnect().unwrap();
    let correlation = Some(b"order-17".to_vec());
    let command = Message { correlation, ..Message::new("valve/commands/state", "open \"A\"", 1) };
    sender(&site).publish(&command).unwrap();
    await_figure(&site, "open", 1);

    let mut valve = connect(&site, "valve");
    valve.message().unwrap();
    let message = centre.message().unwrap();
    assert_eq!((&*message.topic, message.qos), ("farm/reports/delivered", 1));
    assert_eq!(message.correlation, command.correlation);
    let report: Value = serde_json::from_slice(&message.payload).unwrap();
    let time = report["time"].as_u64().unwrap();
    assert!(time.abs_diff(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64) < 60_000, "{report}");
    let expected = json!({
        "delivery_report": "delivered", "topic": command.topic, "to": "valve", "payload": "open \"A\"", "time": time
    });
    assert_eq!(report, expected);
    assert!(!site.run(&["check"]).output.contains("no out rule forwards"));
}

#[test]
fn a_command_for_nobody_is_reported_on_its_own_topic_with_its_first_bytes() {
    let gateway = gateway();
    let mut centre = subscriber(&gateway, "centre", "reports/#", 1);
    sender(&gateway).publish(&Message::new("misspelt/commands/raw", [0xff; 1000], 1)).unwrap();
    let expected = json!({
        "delivery_report": "dropped", "reason": "no_subscriber", "topic": "misspelt/commands/raw",
        "payload_hex": "ff".repeat(256)
    });
    assert_eq!(next_report(&mut centre), ("reports/no_subscriber".to_owned(), expected));
}

#[test]
fn an_expiry_is_reported_although_the_device_sleeps() {
    let gateway = gateway();
    let mut centre = subscriber(&gateway, "centre", "reports/#", 1);
    subscriber(&gateway, "valve", "valve/commands/#", 1).disconnect().unwrap();
    let mut sender = sender(&gateway);
    sender.publish(&Message::new("valve/commands/state", "late", 1).with_expiry(1)).unwrap();
    assert_eq!(next_outcome(&mut centre), "late expired");

    sender.publish(&Message::new("valve/commands/state", "next", 1)).unwrap();
    let mut valve = connect(&gateway, "valve");
    assert_eq!(valve.message().unwrap().text(), "next");
    assert_eq!(next_outcome(&mut centre), "next delivered");
}

#[test]
fn a_command_that_was_sent_before_a_kill_is_not_reported_as_dropped() {
    let mut gateway = gateway();
    subscriber(&gateway, "centre", "reports/#", 1).disconnect().unwrap();
    let mut valve = subscriber(&gateway, "valve", "all/commands/#", 1);
    subscriber(&gateway, "pump", "all/commands/#", 1).disconnect().unwrap();
    sender(&gateway).publish(&Message::new("all/commands/state", "stop", 1)).unwrap();
    valve.take().unwrap();
    gateway.kill();
    gateway.restart();

    let mut centre = connect(&gateway, "centre");
    let _flashed = Login::fresh(Version::V5, "valve").open(gateway.address()).unwrap();
    assert_eq!(next_outcome(&mut centre), "stop unconfirmed session_ended");
    let mut pump = connect(&gateway, "pump");
    pump.message().unwrap();
    assert_eq!(next_outcome(&mut centre), "stop delivered");
}

#[test]
fn only_a_stomp_consumer_that_sends_an_ack_counts_as_delivered() {
    let gateway = GatewayOptions::new().config(&TABLE.replace("+/commands/#", "$queue/+")).start();
    let mut centre = subscriber(&gateway, "centre", "reports/#", 1);
    let mut worker = Stomp::open(gateway.stomp_address());
    for (mode, outcome) in [("auto", "unconfirmed no_ack"), ("client-individual", "delivered")] {
        worker.subscribe(mode, mode, mode);
        sender(&gateway).publish(&Message::new(&format!("$queue/{mode}"), "job", 1)).unwrap();
        let job = worker.message();
        if mode != "auto" {
            worker.ack(&job);
        }
        assert_eq!(next_outcome(&mut centre), format!("job {outcome}"));
    }
}

#[test]
fn a_client_may_publish_beside_the_topics_of_the_reports_but_not_to_them() {
    let gateway = gateway();
    let mut centre = subscriber(&gateway, "centre", "reports/#", 1);
    let with_will = Login::fresh(Version::V5, "early").will(Will::new("reports/delivered", "made up", 1));
    assert!(with_will.open(gateway.address()).is_err());

    let mut sender = sender(&gateway);
    for level in ["delivered", "expired", "dropped", "unconfirmed", "no_subscriber"] {
        assert_eq!(
            sender.publish(&Message::retained(&format!("reports/{level}"), "made up", 1)).unwrap(),
            0x90
        );
    }
    sender.publish(&Message::new("reports/daily", "allowed", 1)).unwrap();
    assert_eq!(centre.message().unwrap().text(), "allowed");
}

#[test]
fn a_reload_applies_the_table_and_the_status_shows_its_figures() {
    let gateway = GatewayOptions::new().config("# defaults").start();
    let mut centre = subscriber(&gateway, "centre", "reports/#", 1);
    subscriber(&gateway, "valve", "valve/commands/#", 1).disconnect().unwrap();
    let worst_case = || gateway.status()["memory"]["worst_case_bytes"].as_u64().unwrap();
    let before = worst_case();
    assert!(!gateway.run(&["status"]).output.contains("commands"));

    std::fs::write(gateway.folder().join("tidegate.toml"), TABLE).unwrap();
    let reload = gateway.run(&["reload"]).output;
    assert!(
        reload.contains("no out rule forwards reports/delivered") && !reload.contains("restart"),
        "{reload}"
    );
    assert_eq!(worst_case() - before, 32 << 20);

    for topic in ["valve/commands/state", "misspelt/commands/state"] {
        sender(&gateway).publish(&Message::new(topic, "open", 1)).unwrap();
    }
    assert_eq!(next_outcome(&mut centre), "open dropped no_subscriber");
    let status = gateway.run(&["status"]).output;
    assert!(status.contains("1 open") && status.contains("delivery reports: 1 no_subscriber"), "{status}");
}

#[test]
#[ignore = "slow"]
fn a_burst_to_many_recipients_loses_no_report() {
    const LAMPS: usize = 100;
    // More than twice as many reports as their memory holds.
    const COMMANDS: usize = 400;
    let gateway = gateway();
    subscriber(&gateway, "centre", "reports/#", 1).disconnect().unwrap();
    for lamp in 0..LAMPS {
        subscriber(&gateway, &format!("lamp-{lamp}"), "all/commands/#", 0).disconnect().unwrap();
    }
    let burst = (0..COMMANDS).map(|number| Message::new("all/commands/scene", format!("{number:300}"), 1));
    sender(&gateway).publish_all(burst, COMMANDS).unwrap();

    let mut centre = connect(&gateway, "centre");
    for _ in 0..LAMPS * COMMANDS {
        assert_eq!(next_report(&mut centre).1["reason"], "offline");
    }
    assert!(centre.message_within(Duration::from_millis(200)).unwrap().is_none());
    assert_eq!(gateway.status()["delivery_reports"]["lost"], 0);
}

#[test]
#[ignore = "slow"]
fn ten_thousand_open_commands_stay_within_the_memory_that_check_prints() {
    const DEVICES: usize = 100;
    const COMMANDS: u64 = 10_000;
    // The peak memory of a run that queues the commands, and of the next start.
    let peaks = |config: &str| {
        let mut gateway = GatewayOptions::new().config(config).start();
        for device in 0..DEVICES {
            let name = format!("valve-{device}");
            subscriber(&gateway, &name, &format!("{name}/commands/#"), 1).disconnect().unwrap();
        }
        let command = |number: u64| Message {
            correlation: Some(format!("{number:036}").into_bytes()),
            ..Message::new(&format!("valve-{}/commands/state", number as usize % DEVICES), [b'x'; 300], 1)
        };
        let commands = (0..COMMANDS).map(|number| command(number).with_expiry(86_400));
        sender(&gateway).publish_all(commands, 100).unwrap();
        let running = gateway.peak_rss();
        gateway.kill();
        gateway.restart();
        ([running, gateway.peak_rss()], gateway)
    };
    let (without, _) = peaks("# defaults");
    let (with, gateway) = peaks(TABLE);
    await_figure(&gateway, "open", COMMANDS);

    let printed = gateway.run(&["check"]).output;
    let line = printed.lines().find(|line| line.contains("delivery reports")).expect(&printed);
    assert!(line.contains("32.0 MiB"), "{line}");
    eprintln!("peaks without reports: {without:?}; with them: {with:?}");
    for (with, without) in with.into_iter().zip(without) {
        assert!(with <= without + (32 << 20), "{with} bytes with reports, and {without} without");
    }
}
