//! The loads whose instructions `tests/bench/count` counts: MQTT bytes through hub, broker and store, without
//! a socket, a disk or a clock.
//!
//! Without an argument it lists the loads. With the name of one it runs it and prints the number of messages.
//! Callgrind counts from [`begin_count`] to [`end_count`], except in [`Client::receive`] and in the simulated
//! disk.
#![allow(clippy::unwrap_used)]

use std::hint::black_box;
use std::sync::Arc;

use tidegate_broker::Broker;
use tidegate_model::{AckHold, BrokerConfig, ConnId, Mono, Now, Protocol, StoreEvent, Timeline, Wall};
use tidegate_net::hub::{Hub, PendingOutput};
use tidegate_net::origin::{ConnectionOrigin, PeerAddress};
use tidegate_store::StoreOptions;
use tidegate_store::simulation::{InlineStore, Sabotage, SimMedia};

const DEVICES: usize = 50;
/// A read of the driver takes at most this much.
const READ_BYTES_MAX: usize = 64 << 10;
/// The simulated clock goes on by this much in each round.
const ROUND_MICROS: u64 = 200;
/// A load that needs more rounds for one step is stuck.
const ROUNDS_MAX: usize = 1_000_000;
const START: Wall = Wall(1_800_000_000_000);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subscribers {
    /// So many, with sessions that end with their connections.
    Clean(usize),
    Persistent,
    /// A persistent session that is offline. Counted: the messages on their way to the disk.
    Offline,
    /// The same session comes back. Counted: the messages on their way from the disk.
    Returning,
}

struct Load {
    name: &'static str,
    qos: u8,
    payload_bytes: usize,
    messages: usize,
    /// Messages that the publisher sends before it waits.
    window: usize,
    subscribers: Subscribers,
}

const SMALL: Load = Load {
    name: "",
    qos: 1,
    payload_bytes: 128,
    messages: 20_000,
    window: 50,
    subscribers: Subscribers::Clean(1),
};

const LOADS: [Load; 7] = [
    Load { name: "qos0", qos: 0, ..SMALL },
    Load { name: "qos1", ..SMALL },
    Load { name: "persistent", subscribers: Subscribers::Persistent, ..SMALL },
    Load { name: "1-to-20", messages: 5000, subscribers: Subscribers::Clean(20), ..SMALL },
    Load { name: "64KiB", payload_bytes: 64 << 10, messages: 400, window: 2, ..SMALL },
    Load { name: "fill", messages: 100_000, subscribers: Subscribers::Offline, ..SMALL },
    Load { name: "drain", messages: 100_000, subscribers: Subscribers::Returning, ..SMALL },
];

fn main() {
    let Some(name) = std::env::args().nth(1) else {
        return LOADS.iter().for_each(|load| println!("{}", load.name));
    };
    let load = LOADS.iter().find(|load| load.name == name).expect("the name of a load");
    run(load);
    println!("{}", load.messages);
}

fn run(load: &Load) {
    let mut gateway = Gateway::start();
    let publisher = gateway.connect("publisher", true);
    let (count, clean) =
        if let Subscribers::Clean(count) = load.subscribers { (count, true) } else { (1, false) };
    let subscribers: Vec<usize> =
        (0..count).map(|n| gateway.subscribe(&format!("reader-{n}"), clean)).collect();
    let is_offline = matches!(load.subscribers, Subscribers::Offline | Subscribers::Returning);
    if is_offline {
        gateway.send(subscribers[0], &packet(0xe0, &[]));
        gateway.round();
    }
    let online = if is_offline { &[][..] } else { &subscribers };
    let windows = windows(load);
    begin_count();
    for (sent, bytes) in (1..).map(|n| n * load.window).zip(&windows) {
        gateway.send(publisher, bytes);
        gateway.run_until(|clients| {
            let is_acknowledged = load.qos == 0 || clients[publisher].acknowledged == sent;
            is_acknowledged && online.iter().all(|at| clients[*at].received == sent)
        });
    }
    if load.subscribers == Subscribers::Returning {
        begin_count();
        let reader = gateway.connect("reader-0", false);
        gateway.run_until(|clients| clients[reader].received == load.messages);
    }
    end_count();
}

#[inline(never)]
fn begin_count() {
    black_box("begin");
}

#[inline(never)]
fn end_count() {
    black_box("end");
}

/// What the publisher sends, window by window.
fn windows(load: &Load) -> Vec<Vec<u8>> {
    let publish = |n: usize| {
        let topic = text(&format!("plant/line-4/press-{}/temperature", n % DEVICES));
        let id = ((n % load.window) as u16 + 1).to_be_bytes();
        let id = if load.qos == 0 { &[][..] } else { &id };
        packet(0x30 | load.qos << 1, &[&topic, id, &readings(n, load.payload_bytes)])
    };
    let starts = (0..load.messages).step_by(load.window);
    starts.map(|start| (start..start + load.window).flat_map(publish).collect()).collect()
}

/// JSON that compresses about as well as sensor data does.
fn readings(n: usize, bytes: usize) -> Vec<u8> {
    let reading =
        |at: usize| format!("{{\"seq\":{n},\"celsius\":{}}}", (n + at) * 7919 % 10_007).into_bytes();
    (0..).flat_map(reading).take(bytes).collect()
}

/// A packet of MQTT 3.1.1.
fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let mut bytes = vec![first];
    let mut length = body.len();
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend(body);
    bytes
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// Hub and store, called in the driver's order.
struct Gateway {
    hub: Hub,
    store: InlineStore,
    timeline: Timeline,
    micros: u64,
    events: Vec<StoreEvent>,
    clients: Vec<Client>,
}

impl Gateway {
    fn start() -> Self {
        let limits = BrokerConfig { hold: AckHold::OFF, ..BrokerConfig::default() };
        let options = StoreOptions::new("simulated".into(), &limits);
        let media = Arc::new(SimMedia::default());
        InlineStore::create(&media, &options).unwrap();
        let (store, recovered) = InlineStore::open(media, &options, Sabotage::default()).unwrap();
        let timeline = Timeline::anchored(START, recovered.newest_wall);
        let mut broker = Broker::new(limits.clone(), 1);
        broker.restore(recovered, timeline.at(Mono(0))).unwrap();
        Self { hub: Hub::new(broker, limits), store, timeline, micros: 0, events: vec![], clients: vec![] }
    }

    fn now(&self) -> Now {
        self.timeline.at(Mono(self.micros))
    }

    /// Returns the client's index.
    fn connect(&mut self, name: &str, clean: bool) -> usize {
        let conn =
            self.hub.open(Protocol::Mqtt, ConnectionOrigin::plain(PeerAddress::Local), self.now()).unwrap();
        let at = self.clients.len();
        self.clients.push(Client::new(conn));
        self.send(at, &packet(0x10, &[&text("MQTT"), &[4, u8::from(clean) << 1, 0, 0], &text(name)]));
        self.run_until(|clients| clients[at].others == 1);
        at
    }

    fn subscribe(&mut self, name: &str, clean: bool) -> usize {
        let at = self.connect(name, clean);
        self.send(at, &packet(0x82, &[&[0, 1], &text("plant/#"), &[1]]));
        self.run_until(|clients| clients[at].others == 2);
        at
    }

    fn send(&mut self, client: usize, bytes: &[u8]) {
        for read in bytes.chunks(READ_BYTES_MAX) {
            self.hub.received(self.clients[client].conn, read, self.now());
        }
    }

    fn run_until(&mut self, is_done: impl Fn(&[Client]) -> bool) {
        for _ in 0..ROUNDS_MAX {
            self.round();
            if is_done(&self.clients) {
                return;
            }
        }
        panic!("the load is stuck");
    }

    fn round(&mut self) {
        self.micros += ROUND_MICROS;
        let now = self.now();
        if self.hub.next_deadline().is_some_and(|at| at <= now.mono) {
            self.hub.tick(now);
        }
        self.run_store(now);
        while let Some(conn) = self.hub.next_dirty() {
            // The identifier of a closed connection may be used again.
            let client = self.clients.iter_mut().rfind(|client| client.conn == conn).unwrap();
            while let Some(output) = self.hub.output(conn) {
                let bytes = client.receive(&output);
                self.hub.wrote(conn, bytes, now);
            }
        }
        for client in self.clients.iter_mut().filter(|client| !client.replies.is_empty()) {
            self.hub.received(client.conn, &client.replies, now);
            client.replies.clear();
        }
    }

    fn run_store(&mut self, now: Now) {
        if let Some(batch) = self.hub.take_batch(now) {
            self.store.submit(batch);
        }
        if self.hub.take_hurry() {
            self.store.hurry();
        }
        for request in self.hub.take_loads() {
            self.store.load(request);
        }
        self.store.turn(false);
        self.store.run_checkpoint(None);
        self.store.serve_loads();
        self.store.poll_events(&mut self.events);
        for event in self.events.drain(..) {
            self.hub.store_event(event, now);
        }
        self.hub.finish_turn(now);
    }
}

/// Counts what it gets, and acknowledges messages.
struct Client {
    conn: ConnId,
    input: Vec<u8>,
    replies: Vec<u8>,
    received: usize,
    acknowledged: usize,
    /// CONNACK and SUBACK.
    others: usize,
}

impl Client {
    fn new(conn: ConnId) -> Self {
        // Room for all that comes at once: a buffer that grows would change what the product's allocations
        // cost.
        let input = Vec::with_capacity(4 << 20);
        let replies = Vec::with_capacity(64 << 10);
        Self { conn, input, replies, received: 0, acknowledged: 0, others: 0 }
    }

    /// Takes all of the output and returns its length.
    #[inline(never)]
    fn receive(&mut self, output: &PendingOutput<'_>) -> usize {
        let before = self.input.len();
        match output {
            PendingOutput::Single(bytes) => self.input.extend_from_slice(bytes),
            PendingOutput::Many(slices) => {
                for slice in slices {
                    self.input.extend_from_slice(slice);
                }
            }
        }
        let taken = self.input.len() - before;
        let mut at = 0;
        while let Some((first, body, length)) = first_packet(&self.input[at..]) {
            match first >> 4 {
                3 => self.received += 1,
                4 => self.acknowledged += 1,
                _ => self.others += 1,
            }
            if first & 0xf6 == 0x32 {
                let id = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
                self.replies.extend([0x40, 2, body[id], body[id + 1]]);
            }
            at += length;
        }
        self.input.drain(..at);
        taken
    }
}

/// The first byte, the body and the whole length of the first packet, if it is complete.
fn first_packet(bytes: &[u8]) -> Option<(u8, &[u8], usize)> {
    let digits = bytes.get(1..)?.iter().position(|byte| *byte < 0x80)? + 1;
    let length = bytes[1..=digits].iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
    let end = 1 + digits + length;
    Some((bytes[0], bytes.get(1 + digits..end)?, end))
}
