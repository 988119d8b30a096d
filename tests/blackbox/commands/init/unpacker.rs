//! A metered site in two commands, through a Mosquitto with TLS, passwords and the manual's rights.

use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::bridge_test::Central;
use super::{init, said};
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Stopped, Version, eventually, program,
    run_program,
};

const ACL: &str = "\
user gw\ntopic write site-7/pack\ntopic read site-7/pack/receipt
user unpacker\ntopic read +/pack\ntopic write #
user reader\ntopic read #
";
const READINGS: usize = 300;

/// It runs with the files of `init` and no flag that changes them, which the harness would add.
struct Unpacker {
    folder: TempDir,
    child: Child,
}

impl Unpacker {
    fn set_up(central: &Central) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let answers = format!("{}\nunpacker\nright\n", central.url);
        let done = init(folder.path(), &["--unpacker", "--upstream-ca", &central.ca()], &answers);
        let printed = said(&done);
        assert!(done.status.success() && printed.contains("tidegate-test/pack received"), "{printed}");
        let mut command = Command::new(program());
        command.args(["run", "--config", "tidegate.toml", "--data-dir", "data"]).current_dir(folder.path());
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let unpacker = Self { folder, child };
        eventually("the bridge of the unpacker", PATIENCE, || {
            let printed = unpacker.run(&["status", "--json"]).output;
            let status: Value = serde_json::from_str(&printed).map_err(|_| printed.clone())?;
            if status["links"][0]["state"] == "up" { Ok(()) } else { Err(printed) }
        });
        unpacker
    }

    fn run(&self, command: &[&str]) -> Stopped {
        let path = |name: &str| self.folder.path().join(name).display().to_string();
        let own = ["--config", &path("tidegate.toml"), "--data-dir", &path("data")];
        run_program(&[command, &own].concat(), self.folder.path())
    }

    fn await_status(&self, part: &str) {
        eventually(part, PATIENCE, || {
            let printed = self.run(&["status"]).output;
            if printed.contains(part) { Ok(()) } else { Err(printed) }
        });
    }
}

impl Drop for Unpacker {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Returns the running gateway, and what `init` has printed.
fn set_up_gateway(central: &Central) -> (Gateway, String) {
    let folder = tempfile::tempdir().unwrap();
    let answers = format!("site-7\nmqtt://127.0.0.1:1\npump\nsecret\n{}\ngw\nright\n", central.url);
    let done = init(folder.path(), &["--budget", "500", "--upstream-ca", &central.ca()], &answers);
    assert!(done.status.success(), "{}", said(&done));
    let config = fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    let options = GatewayOptions::new().config(&config).set("admin.http=off");
    (options.set("bridge[0].pack.within=200ms").start_in(folder), said(&done))
}

fn consumer_of_everything(central: &Central) -> Client {
    let login = Login::fresh(Version::V5, "reader").user("reader", "right").keep_alive(0);
    let mut consumer = login.open(central.plain).unwrap();
    consumer.subscribe("#", 1).unwrap();
    consumer
}

fn publish(gateway: &Gateway, payloads: impl Iterator<Item = String>) {
    let mut device =
        Login::fresh(Version::V5, "pump").user("pump", "secret").open(gateway.address()).unwrap();
    device.publish_all(payloads.map(|payload| Message::new("level", payload, 1)), 50).unwrap();
}

fn readings() -> impl Iterator<Item = String> {
    (0..READINGS).map(|number| number.to_string())
}

fn assert_each_arrives_once(gateway: &Gateway, consumer: &mut Client) {
    gateway
        .await_status("an empty queue", |status| (status["links"][0]["queue_messages"] == 0).then_some(()));
    publish(gateway, ["last".to_owned()].into_iter());
    let mut arrived = consumer.messages_until("last").unwrap();
    arrived.retain(|message| message.topic == "site-7/level");
    let arrived: Vec<_> =
        arrived.into_iter().map(|message| String::from_utf8(message.payload).unwrap()).collect();
    assert_eq!(arrived, readings().collect::<Vec<_>>());
}

#[test]
fn with_the_unpacker_first_each_reading_arrives_once() {
    let Some(central) = Central::start(ACL) else { return };
    let mut consumer = consumer_of_everything(&central);
    let unpacker = Unpacker::set_up(&central);
    unpacker.await_status("Ready to unpack, and no pack has arrived");
    let (gateway, printed) = set_up_gateway(&central);
    assert!(printed.contains("\nOK: an unpacker has stored a test pack."), "{printed}");
    publish(&gateway, readings());
    let tested = unpacker.run(&["bridge", "test"]);
    assert!(tested.status.success() && tested.output.contains("  ok      subscribe "), "{}", tested.output);
    assert_each_arrives_once(&gateway, &mut consumer);
    unpacker.await_status("Unpacking for 1 site.");
}

#[test]
#[ignore = "slow"]
fn with_the_gateway_first_the_readings_wait_although_a_consumer_gets_the_packs() {
    let Some(central) = Central::start(ACL) else { return };
    let mut consumer = consumer_of_everything(&central);
    let (gateway, printed) = set_up_gateway(&central);
    for part in ["no unpacker answers", "The readings wait on this gateway", "tidegate init --unpacker"] {
        assert!(printed.contains(part) && !printed.contains("\nOK: "), "{printed}");
    }
    publish(&gateway, readings());
    // The pack of the test, and the first one with readings.
    for _ in 0..2 {
        assert_eq!(consumer.message().unwrap().topic, "site-7/pack");
    }
    assert_eq!(gateway.status()["links"][0]["queue_messages"], READINGS);
    let _unpacker = Unpacker::set_up(&central);
    assert_each_arrives_once(&gateway, &mut consumer);
}

#[test]
#[ignore = "slow"]
fn an_unpacker_that_may_not_read_the_packs_fails_its_test() {
    let Some(central) = Central::start(&ACL.replace("topic read +/pack\n", "")) else { return };
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--unpacker", "--upstream", &central.url, "--upstream-ca", &central.ca()];
    let done = init(folder.path(), &flags, "unpacker\nright\n");
    let printed = said(&done);
    assert_eq!(done.status.code(), Some(3), "{printed}");
    assert!(
        printed.contains("  FAILED  subscribe tidegate-test/pack") && printed.contains("ACL"),
        "{printed}"
    );
}

#[test]
fn the_unpacker_takes_no_port_of_another_program_and_has_the_rules_of_the_example() {
    let written = || {
        let folder = tempfile::tempdir().unwrap();
        let flags = ["--unpacker", "--yes", "--no-test", "--upstream", "mqtt://127.0.0.1:2"];
        let done = init(folder.path(), &flags, "");
        assert!(done.status.success(), "{}", said(&done));
        fs::read_to_string(folder.path().join("tidegate.toml")).unwrap()
    };
    let values = |config: &str, key: &str| -> Vec<String> {
        config.lines().filter_map(|line| Some(line.strip_prefix(key)?.trim_matches('"').to_owned())).collect()
    };
    let config = written();
    assert!(values(&config, "url = ")[0].starts_with("mqtt+unix://"), "{config}");
    assert_eq!(values(&config, "reject_control_characters = "), ["true"]);
    let example = include_str!("../../../../config/examples/packs/beside.toml");
    assert_eq!(values(&config, "filter = "), values(example, "filter = "));
    // The unpacker of another test may have the port by now, and give it back.
    let (_other_program, web_ui) = eventually("the port of the web UI", PATIENCE, || {
        let web_ui = values(&written(), "http = ");
        TcpListener::bind(&web_ui[0]).map(|listener| (listener, web_ui)).map_err(|error| error.to_string())
    });
    assert_ne!(values(&written(), "http = "), web_ui);
}
