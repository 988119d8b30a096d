//! Real clusters of three nodes as the central broker, from the files of `docs/cluster.md` and
//! `config/examples/cluster`. Needs root.
//!
//! The logs of nodes and gateways are left in `target/tmp/clusters`.

mod campaign;
mod flows;
mod nats;
mod network;
mod nodes;
mod rabbitmq;
mod site;
mod tally;
mod traffic;

use std::fmt::Display;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Signal, kill_process};

use super::two_sites::{BACKEND, BACKEND_PASSWORD, SITE, SITE_PASSWORD};
use crate::harness::{GatewayOptions, eventually, needs};
use nats::Nats;
use network::{NODES, others};
use nodes::{Broker, Cluster};
use site::Site;
use tally::Tally;
use traffic::{Arrival, Place, Receiver, Sender, numbered};

const PAGE: &str = "docs/cluster.md";
/// The client ID of the central subscriber to all that gateways send over MQTT.
const CONSUMER: &str = "consumer";

/// How long a start, an election or a failover may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(400);
/// The time between two questions to a cluster or a gateway.
const POLL: Duration = Duration::from_millis(300);

fn await_that<T, E: Display>(what: &str, mut probe: impl FnMut() -> Result<T, E>) -> T {
    eventually(what, PATIENCE, || {
        probe().map_err(|why| why.to_string()).inspect_err(|_| std::thread::sleep(POLL))
    })
}

fn results_folder() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("clusters")
}

/// An empty folder for the logs of one run.
fn log_folder(name: &str) -> PathBuf {
    let folder = results_folder().join(name);
    drop(std::fs::remove_dir_all(&folder));
    std::fs::create_dir_all(&folder).unwrap();
    folder
}

fn publish(place: Place, topic: &str, sender: &str, numbers: Range<u64>) {
    let mut client = await_that("a login", || place.visit(&format!("{sender}-{}", numbers.start)));
    client.publish_all(numbers.map(|number| numbered(topic, sender, number)), 1).unwrap();
}

fn await_all(
    sender: &str,
    numbers: impl IntoIterator<Item = u64>,
    arrivals: impl Fn() -> Vec<Arrival>,
) -> Tally {
    let numbers = Vec::from_iter(numbers);
    await_that(&format!("all messages of the {sender}"), || {
        let mut tally = Tally::default();
        tally.add(sender, &numbers, &arrivals());
        if tally.lost == 0 { Ok(tally) } else { Err(format!("{tally:?}")) }
    })
}

#[test]
fn a_killed_nats_node_costs_no_reading_and_commands_keep_their_order() {
    let look = || network::is_possible().and_then(|()| needs::program("nats-server"));
    let Some(program) = needs::peer(look) else { return };
    let nats = Nats { program };
    let logs = log_folder("suite");
    let hasty = "[[bridge]]\ndown_after = \"2s\"\nback_after = \"1s\"\nbackoff_max = \"1s\"";
    let bridges = nats.bridges().replace("[[bridge]]", hasty);
    let mut sites: [Site; NODES] =
        std::array::from_fn(|node| Site::prepare(node, GatewayOptions::new(), &bridges, &logs));
    let names = sites.each_ref().map(|site| site.name.clone());
    network::within(|machines| {
        let mut cluster = Cluster::new(&nats, machines, &names, &logs);
        let victim = cluster.leader();
        let survivor = Place::Node(others(victim)[0]);
        let site = &mut sites[victim];
        site.gateway.restart();
        site.await_primary();
        site.assert_closed_to(&nats, &names[others(victim)[0]]);
        let commands = format!("{}/commands/valve", site.name);
        let consumer = Receiver::start(survivor, CONSUMER, "+/answers/valve");
        let device = Receiver::start(site.place(), "device", "commands/#");
        let mut sensor = Sender::start(site.place(), "sensor".into(), "sensors/flow".into());
        publish(survivor, &commands, "operator", 0..1);
        await_all("operator", 0..1, || device.arrivals());
        publish(site.place(), "sensors/level", "burst", 0..100);

        // The MQTT port of NATS 2.9 loses what it acknowledges during an election. So the commands come after
        // that, and the gateway stands still until they wait for it.
        kill_process(site.gateway.pid(), Signal::STOP).unwrap();
        cluster.kill(victim);
        nats::await_elections(victim);
        publish(survivor, &commands, "operator", 1..21);
        kill_process(site.gateway.pid(), Signal::CONT).unwrap();
        publish(site.place(), "sensors/level", "burst", 100..200);
        publish(site.place(), nats.mqtt_topic(), "valve", 0..20);
        site.await_failover();
        publish(survivor, &commands, "operator", 21..22);
        assert_eq!(await_all("operator", 0..22, || device.arrivals()).overtaken, 0);
        assert_eq!(await_all("valve", 0..20, || consumer.arrivals()).overtaken, 0);

        cluster.start(&[victim]);
        site.await_primary();
        publish(survivor, &commands, "operator", 22..23);
        await_all("operator", 0..23, || device.arrivals());
        sensor.stop();
        assert_eq!(await_all("sensor", sensor.acknowledged(), || nats.read_stream()).repeated, 0);
        assert_eq!(await_all("burst", 0..200, || nats.read_stream()).repeated, 0);
    });
}
