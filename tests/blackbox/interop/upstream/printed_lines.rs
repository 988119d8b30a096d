//! A backlog reaches a slow consumer whole, through a Mosquitto with only the lines that `init` prints.
//!
//! `TIDEGATE_BACKLOG_MESSAGES` is the backlog, and `TIDEGATE_BACKLOG_CONSUMER_MILLIS` the time that the
//! consumer takes for each message.

use std::collections::BTreeSet;
use std::time::Duration;

use tempfile::TempDir;

use super::Upstream;
use crate::commands::init::{init, said};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, central_mosquitto_lines};
use crate::interop::tools::Tools;

/// Twice what Mosquitto holds for a consumer with 1,000 messages in flight and its default queue.
const MESSAGES_DEFAULT: usize = 4_000;
pub(super) const GATEWAY: &str = "--name site --listen mqtt://127.0.0.1:1 --user meter";

fn parameter(name: &str) -> Option<usize> {
    std::env::var(format!("TIDEGATE_BACKLOG_{name}")).ok().map(|text| text.parse().expect("a number"))
}

/// Returns the files, and what `init` has printed.
pub(super) fn set_up(flags: &str, url: &str) -> (TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let own = ["--no-test", "--upstream", url, "--upstream-user", "none"];
    let done = init(folder.path(), &flags.split(' ').chain(own).collect::<Vec<_>>(), "secret\n");
    assert!(done.status.success(), "{}", said(&done));
    (folder, said(&done))
}

pub(super) fn start(flags: &str, mosquitto: &Upstream, options: GatewayOptions) -> Gateway {
    let (folder, _) = set_up(flags, &format!("mqtt://{}", mosquitto.address()));
    let config = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    options.config(&config).set("admin.http=off").start_in(folder)
}

/// The lines for Mosquitto that `init` prints with these flags.
pub(super) fn printed_lines(flags: &str) -> String {
    let (_, printed) = set_up(flags, "mqtt://127.0.0.1:2");
    let after = printed.split_once("Mosquitto needs:\n").expect(&printed).1;
    after.lines().map_while(|line| line.strip_prefix("  ")).map(|line| format!("{line}\n")).collect()
}

/// Lets a backlog grow while Mosquitto is down, and restarts Mosquitto once more while the consumer reads.
fn assert_arrives_whole(gateway: &Gateway, mosquitto: &mut Upstream) {
    let messages = parameter("MESSAGES").unwrap_or(MESSAGES_DEFAULT);
    let work = Duration::from_millis(parameter("CONSUMER_MILLIS").unwrap_or(2) as u64);
    let login = Login::persistent(Version::V311, "database").keep_alive(0);
    let mut consumer = login.open(mosquitto.address()).unwrap();
    consumer.subscribe("site/level", 1).unwrap();
    mosquitto.stop();
    let mut device =
        Login::fresh(Version::V5, "meter").user("meter", "secret").open(gateway.address()).unwrap();
    let readings = (0..messages).map(|number| Message::new("level", format!("{number:100}"), 1));
    device.publish_all(readings, 100).unwrap();

    let mut arrived = BTreeSet::new();
    mosquitto.restart();
    for goal in [messages / 10, messages] {
        consumer = login.open(mosquitto.address()).unwrap();
        while arrived.len() < goal {
            let message =
                consumer.take().unwrap_or_else(|error| panic!("{} of {messages}: {error}", arrived.len()));
            std::thread::sleep(work);
            consumer.settle(&message).unwrap();
            arrived.insert(message.payload);
        }
        if goal < messages {
            mosquitto.stop();
            mosquitto.restart();
        }
    }
}

#[test]
fn init_prints_the_lines_of_the_manual_on_both_sides() {
    for flags in [GATEWAY, "--unpacker"] {
        assert_eq!(printed_lines(flags).trim(), central_mosquitto_lines().trim());
    }
}

#[test]
#[ignore = "slow"]
fn a_plain_backlog_reaches_a_slow_consumer_through_a_restart() {
    let Some(tools) = Tools::find() else { return };
    let mut mosquitto = Upstream::with(&tools, &printed_lines(GATEWAY));
    let gateway = start(GATEWAY, &mosquitto, GatewayOptions::new());
    assert_arrives_whole(&gateway, &mut mosquitto);
}

#[test]
#[ignore = "slow"]
fn a_packed_backlog_reaches_a_slow_consumer_through_a_restart() {
    let Some(tools) = Tools::find() else { return };
    let mut mosquitto = Upstream::with(&tools, &printed_lines("--unpacker"));
    let unpacker = start("--unpacker", &mosquitto, GatewayOptions::new());
    unpacker.await_status("its bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    // The last pack is not full, and would wait five minutes for more.
    let options = GatewayOptions::new().set("bridge[0].pack.within=1s");
    let gateway = start(&format!("{GATEWAY} --metered"), &mosquitto, options);
    assert_arrives_whole(&gateway, &mut mosquitto);
}
