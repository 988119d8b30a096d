//! A consumer that is there never pays for the disk: its publishers go at its pace, and nobody else notices.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Packet, Version};

/// Messages that the store was given so far.
fn stored(gateway: &Gateway) -> u64 {
    gateway.status()["store"]["messages_enqueued"].as_u64().expect("a number")
}

fn open(address: SocketAddr, name: &str) -> Client {
    Login::fresh(Version::V311, name).open(address).unwrap()
}

fn subscriber(address: SocketAddr, name: &str, filter: &str) -> Client {
    let mut client = open(address, name);
    client.subscribe(filter, 1).unwrap();
    client
}

/// Takes `count` messages of each of `publishers`, whose payloads begin with their name and number, and
/// checks their order.
fn take_all(client: &mut Client, publishers: usize, count: usize, pause: Duration) {
    let mut next = vec![0; publishers];
    for _ in 0..publishers * count {
        let message = client.message().unwrap();
        let head = std::str::from_utf8(&message.payload[..16]).unwrap();
        let (from, number) = head.trim_end_matches('.').split_once(' ').unwrap();
        let from: usize = from.parse().unwrap();
        assert_eq!(number, next[from].to_string(), "in order, each once");
        next[from] += 1;
        sleep(pause);
    }
}

fn message(from: usize, number: usize, bytes: usize) -> Message {
    let mut payload = format!("{from} {number}").into_bytes();
    payload.resize(bytes.max(16), b'.');
    Message::new("t", payload, 1)
}

fn publish_all(address: SocketAddr, from: usize, bytes: usize, count: usize, window: usize) {
    let messages = (0..count).map(|number| message(from, number, bytes));
    open(address, &format!("publisher-{from}")).publish_all(messages, window).unwrap();
}

#[test]
#[ignore = "slow"]
fn nothing_is_written_for_consumers_that_are_there_whatever_the_size_and_the_window() {
    let gateway = Gateway::start();
    let address = gateway.address();
    for (bytes, publishers, count, window) in [
        (100, 4, 10_000, 1000),
        (4 << 10, 8, 500, 100),
        (16 << 10, 2, 1000, 20),
        (64 << 10, 2, 300, 20),
        (1_000_000, 10, 5, 5),
    ] {
        let mut client = subscriber(address, "subscriber", "t");
        scope(|scope| {
            for from in 0..publishers {
                scope.spawn(move || publish_all(address, from, bytes, count, window));
            }
            take_all(&mut client, publishers, count, Duration::ZERO);
        });
        assert_eq!(stored(&gateway), 0, "{publishers} publishers of {bytes} bytes, {window} in flight");
    }
}

#[test]
#[ignore = "slow"]
fn a_thousand_publishers_at_once_wait_in_turn() {
    const PUBLISHERS: usize = 1000;
    let gateway = Gateway::start();
    let mut client = subscriber(gateway.address(), "subscriber", "t");
    let mut publishers: Vec<_> =
        (0..PUBLISHERS).map(|from| open(gateway.address(), &format!("publisher-{from}"))).collect();
    scope(|scope| {
        scope.spawn(|| take_all(&mut client, PUBLISHERS, 3, Duration::ZERO));
        for number in 0..3 {
            for (from, publisher) in publishers.iter_mut().enumerate() {
                let message = Message { id: number + 1, ..message(from, usize::from(number), 16 << 10) };
                publisher.send(&message).unwrap();
            }
        }
        for publisher in &mut publishers {
            for id in 1..=3 {
                assert_eq!(publisher.finish(1, id).unwrap(), 0);
            }
        }
    });
}

#[test]
fn a_consumer_that_gets_on_slowly_sets_the_pace() {
    let gateway = Gateway::start();
    let address = gateway.address();
    let mut client = subscriber(address, "subscriber", "t");
    scope(|scope| {
        scope.spawn(move || publish_all(address, 0, 16 << 10, 400, 400));
        take_all(&mut client, 1, 400, Duration::from_millis(5));
    });
    assert_eq!(stored(&gateway), 0);
}

#[test]
#[ignore = "slow"]
fn a_consumer_that_stands_still_delays_its_publisher_once_and_nobody_else() {
    assert_eq!(long_delays_behind_a_stalled_consumer(Version::V5).len(), 1);
    // The second of an MQTT 3 client begins when its first window is full, so its publisher may wait less.
    let delays = long_delays_behind_a_stalled_consumer(Version::V311);
    assert!(delays.len() <= 1, "{delays:?}");
}

fn long_delays_behind_a_stalled_consumer(version: Version) -> Vec<Duration> {
    let gateway = Gateway::start();
    let address = gateway.address();
    let mut stalled = Login::fresh(version, "stalled").open(address).unwrap();
    stalled.subscribe("t", 1).unwrap();
    let mut other = subscriber(address, "other", "other");
    let is_over = AtomicBool::new(false);
    let delays = scope(|scope| {
        scope.spawn(|| {
            let mut publisher = open(address, "neighbour");
            let mut longest = Duration::ZERO;
            while !is_over.load(Ordering::Relaxed) {
                let begin = Instant::now();
                publisher.publish(&Message::new("other", "x", 1)).unwrap();
                other.message().unwrap();
                longest = longest.max(begin.elapsed());
            }
            assert!(longest < Duration::from_millis(900), "{longest:?}");
        });
        let mut publisher = open(address, "publisher");
        let mut delays = Vec::new();
        for number in 0..600 {
            let begin = Instant::now();
            publisher.publish(&message(0, number, 16 << 10)).unwrap();
            delays.extend(Some(begin.elapsed()).filter(|delay| *delay > Duration::from_millis(900)));
        }
        is_over.store(true, Ordering::Relaxed);
        delays
    });
    take_all(&mut stalled, 1, 600, Duration::ZERO);
    delays
}

/// Sends a thousand messages without a pause, while it takes as many. One packet at a time leaves it, as with
/// any client: what it has to acknowledge stands behind what it publishes.
fn flood(client: &mut Client, topic: &'static str) {
    let writer = Arc::new(Mutex::new(client.writer().unwrap()));
    let publisher = Arc::clone(&writer);
    let publisher = std::thread::spawn(move || {
        for id in 1..=1000 {
            let packet = Message { id, ..Message::new(topic, vec![b'x'; 64 << 10], 1) }.encode(Version::V311);
            publisher.lock().unwrap().write_all(&packet).unwrap();
        }
    });
    let mut received = 0;
    let mut accepted = 0;
    while received < 1000 || accepted < 1000 {
        match client.packet().unwrap() {
            Packet::Publish(message) => {
                let [high, low] = message.id.to_be_bytes();
                writer.lock().unwrap().write_all(&[0x40, 2, high, low]).unwrap();
                received += 1;
            }
            Packet::Puback { .. } => accepted += 1,
            other => panic!("{other:?}"),
        }
    }
    publisher.join().unwrap();
}

#[test]
#[ignore = "slow"]
fn clients_that_flood_themselves_and_each_other_do_not_stop() {
    let gateway = Gateway::start();
    for filters in [["a", "b"], ["b", "a"]] {
        let mut clients =
            filters.map(|filter| subscriber(gateway.address(), &format!("client-{filter}"), filter));
        scope(|scope| {
            for (client, topic) in clients.iter_mut().zip(["a", "b"]) {
                scope.spawn(move || flood(client, topic));
            }
        });
    }
}

#[test]
fn a_publisher_that_is_held_back_still_gets_its_answer_to_a_ping() {
    let gateway = Gateway::start();
    let address = gateway.address();
    let mut client = subscriber(address, "subscriber", "t");
    scope(|scope| {
        scope.spawn(move || {
            let mut publisher = Login::fresh(Version::V311, "publisher").keep_alive(2).open(address).unwrap();
            for number in 0..300 {
                let id = number as u16 + 1;
                publisher.send(&Message { id, ..message(0, number, 16 << 10) }).unwrap();
            }
            publisher.ping().unwrap();
            for id in 1..=300 {
                assert_eq!(publisher.finish(1, id).unwrap(), 0);
            }
        });
        take_all(&mut client, 1, 300, Duration::from_millis(12));
    });
    assert_eq!(stored(&gateway), 0);
}

#[test]
fn the_backlog_of_a_slow_consumer_costs_no_sync_and_leaves_nothing_on_the_disk() {
    const COUNT: usize = 6000;
    let mut gateway = Gateway::start();
    let address = gateway.address();
    let mut slow = subscriber(address, "slow", "t");
    let mut quick = subscriber(address, "quick", "t");
    let syncs = |gateway: &Gateway| gateway.status()["store"]["syncs"]["ring"].as_u64().expect("a number");
    // The first batch of a new store writes the row of this boot, whatever else it holds.
    quick.publish(&Message::retained("first", "commit", 1)).unwrap();
    let before = syncs(&gateway);
    scope(|scope| {
        scope.spawn(move || publish_all(address, 0, 4 << 10, COUNT, 100));
        take_all(&mut quick, 1, COUNT, Duration::ZERO);
    });
    assert!(stored(&gateway) > 1000, "what the slow one does not take waits on the disk");
    assert_eq!(syncs(&gateway), before);
    take_all(&mut slow, 1, COUNT / 2, Duration::ZERO);
    gateway.kill();
    let files = std::fs::read_dir(gateway.folder().join("data")).unwrap();
    let files: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    assert!(files.iter().all(|name| !name.contains("scratch")), "{files:?}");
    gateway.restart();
    assert_eq!(gateway.status()["queues_total"]["messages"], 0);
}

#[test]
fn a_client_with_nagle_that_hears_itself_does_not_wait_for_a_delayed_tcp_acknowledgement() {
    let gateway = Gateway::start();
    for qos in [1, 2] {
        let mut client = open(gateway.address(), "echo");
        client.writer().unwrap().set_nodelay(false).unwrap();
        client.subscribe("t", qos).unwrap();
        let mut round_trip = || {
            let start = Instant::now();
            client.publish(&Message::new("t", "x", qos)).unwrap();
            client.message().unwrap();
            start.elapsed()
        };
        let mut times: Vec<_> = (0..101).map(|_| round_trip()).collect();
        times.sort();
        eprintln!("QoS {qos}: the median round trip takes {:?}", times[50]);
        // The delay is 40 ms at least.
        assert!(times[50] < Duration::from_millis(30), "QoS {qos}: {:?}", times[50]);
    }
}

#[test]
fn a_held_puback_does_not_delay_the_next_message_of_a_client_with_nagle() {
    let gateway = GatewayOptions::new().set("durability.hold=10s").start();
    let mut display = Login::persistent(Version::V311, "display").open(gateway.address()).unwrap();
    display.subscribe("t", 1).unwrap();
    let mut device = open(gateway.address(), "device");
    device.writer().unwrap().set_nodelay(false).unwrap();
    let mut two_values = || {
        // A prompt answer makes TCP delay its next acknowledgement.
        device.ping().unwrap();
        let start = Instant::now();
        for id in [1, 2] {
            device.send(&Message { id, ..Message::new("t", "x", 1) }).unwrap();
        }
        let values = [display.take().unwrap(), display.take().unwrap()];
        let elapsed = start.elapsed();
        for (id, value) in (1..).zip(&values) {
            display.settle(value).unwrap();
            device.finish(1, id).unwrap();
        }
        elapsed
    };
    let mut times: Vec<_> = (0..101).map(|_| two_values()).collect();
    times.sort();
    // The delay is 40 ms at least.
    assert!(times[50] < Duration::from_millis(40), "{:?}", times[50]);
}
