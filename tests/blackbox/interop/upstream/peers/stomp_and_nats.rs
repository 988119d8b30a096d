//! The central brokers in their own protocols: STOMP and NATS. A device's messages go up while the broker is
//! killed again and again, and the gateway once.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::nats::NATS;
use super::{Kind, Peer, Place, journey, nats_reader, stomp_reader};
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually};

/// Kills of the central broker, if `TIDEGATE_PEER_KILLS` does not say otherwise.
const KILLS_DEFAULT: u64 = 1;
/// A broker takes at least one message in this time, on a busy machine.
const SLOWEST: Duration = Duration::from_millis(30);
const TOPIC: &str = "plant/hall/a";
/// The same at the central broker.
const NAME: &str = "plant.hall.a";

/// How one broker gets messages in its own words.
struct Way {
    kind: &'static Kind,
    scheme: &'static str,
    port: fn(&Place) -> u16,
    remote_prefix: &'static str,
    /// What must be there before the first message.
    prepare: fn(SocketAddr),
    /// The numbers that have arrived, in the broker's order.
    read: fn(SocketAddr, u64) -> Vec<u64>,
    /// It drops what it gets twice.
    is_once: bool,
}

impl Way {
    fn address(&self, central: &Peer) -> SocketAddr {
        ([127, 0, 0, 1], (self.port)(&central.place)).into()
    }

    fn gateway(&self, central: &Peer) -> Gateway {
        let trust = match self.scheme.contains("tls") {
            true => format!("ca_file = \"{}\"\n", central.place.file("ca.pem").display()),
            false => String::new(),
        };
        let config = format!(
            "[[bridge]]\nname = \"central\"\nurl = \"{}://localhost:{}\"\nclient_id = \"gateway-17\"\nusername = \"gateway\"\n\
             password = \"secret\"\n{trust}backoff_min = \"50ms\"\nbackoff_max = \"500ms\"\n\n\
             [[bridge.out]]\nfilter = \"plant/#\"\nremote_prefix = \"{}\"\n",
            self.scheme,
            (self.port)(&central.place),
            self.remote_prefix
        );
        GatewayOptions::new().config(&config).start()
    }
}

fn number(variable: &str, usual: u64) -> u64 {
    std::env::var(variable).ok().map_or(usual, |text| text.parse().expect("the variable is a number"))
}

fn run(way: &Way) {
    if let Some(mut central) = Peer::start(way.kind) {
        run_to(way, &mut central);
    }
}

fn run_to(way: &Way, central: &mut Peer) {
    let messages = number("TIDEGATE_PEER_MESSAGES", journey::MESSAGES_DEFAULT);
    let kills = number("TIDEGATE_PEER_KILLS", KILLS_DEFAULT);
    (way.prepare)(way.address(central));
    let started = Instant::now();
    let mut gateway = way.gateway(central);
    let publish = |gateway: &Gateway, from: u64, to: u64| {
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        let numbers = (from..to).map(|n| Message::new(TOPIC, n.to_string(), 1));
        device.publish_all(numbers, 100).unwrap();
    };
    // The first message makes the queue.
    publish(&gateway, 0, 1);
    gateway.await_status("the first message", |status| (status["links"][0]["acked"] == 1).then_some(()));
    central.let_queues_age();
    let part = |n: u64| 1 + (messages - 1) * n / (2 * kills + 1);
    for kill in 0..kills {
        publish(&gateway, part(2 * kill), part(2 * kill + 1));
        central.end();
        publish(&gateway, part(2 * kill + 1), part(2 * kill + 2));
        central.restart();
    }
    // What waits was acknowledged to the device, so nobody but the bridge can send it twice.
    publish(&gateway, part(2 * kills), messages);
    gateway.kill();
    gateway.spawn();
    gateway.await_ready();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/secret", "forbidden", 1)).unwrap();

    let patience = PATIENCE + SLOWEST.saturating_mul(u32::try_from(messages).unwrap());
    eventually("an empty queue", patience, || match &gateway.status()["links"][0] {
        link if link["queue_messages"] == 0 => Ok(()),
        link => Err(link.to_string()),
    });
    let seconds = started.elapsed().as_secs();
    check_refused(&gateway);
    let arrived = (way.read)(way.address(central), messages);
    let mut known = BTreeSet::new();
    let first: Vec<u64> = arrived.iter().copied().filter(|n| known.insert(*n)).collect();
    let missing: Vec<u64> = (0..messages).filter(|n| !known.contains(n)).take(10).collect();
    assert!(missing.is_empty(), "lost: {missing:?} and perhaps others; {} arrived", arrived.len());
    assert!(first.is_sorted(), "first arrivals are not in order: {arrived:?}");
    let repeated = arrived.len() - first.len();
    assert!(!way.is_once || repeated == 0, "{repeated} came twice");
    eprintln!(
        "{} with {}://: {messages} messages arrived in order through {kills} kills, {repeated} repetitions, 0 lost, in {seconds} s",
        way.kind.name, way.scheme
    );
}

/// The message that this user may not send is a dead letter, and says why.
fn check_refused(gateway: &Gateway) {
    let seen = gateway.run(&["queue", "peek", "dead-letters"]);
    assert!(seen.status.success() && seen.output.starts_with("1 message"), "{}", seen.output);
    assert!(seen.output.contains("plant/secret"), "{}", seen.output);
}

fn read_queue(address: SocketAddr, count: u64) -> Vec<u64> {
    stomp_reader::read(address, &format!("/queue/{NAME}"), count)
}

fn queue(kind: &'static Kind) -> Way {
    Way {
        kind,
        scheme: "stomp",
        port: |place| place.own_port,
        remote_prefix: "/queue/",
        prepare: |_| {},
        read: read_queue,
        is_once: false,
    }
}

/// Both protocols with one installation of a broker that is slow to start.
pub(super) fn run_mqtt_and_stomp(kind: &'static Kind) {
    let Some(mut central) = Peer::start(kind) else { return };
    journey::run_to(&mut central);
    run_to(&queue(kind), &mut central);
}

fn stream(scheme: &'static str) -> Way {
    Way {
        kind: &NATS,
        scheme,
        port: |place| place.second_port,
        remote_prefix: "",
        prepare: |address| nats_reader::make_stream(address, "plant", "plant.>"),
        read: |address, count| nats_reader::read(address, "plant", count),
        is_once: true,
    }
}

#[test]
fn a_stream_of_nats_has_each_message_once() {
    run(&stream("nats"));
}

#[test]
fn a_stream_of_nats_has_each_message_once_over_tls() {
    run(&stream("nats+tls"));
}
