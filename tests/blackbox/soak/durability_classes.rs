//! What a message costs the disk and the processor, by the kind of safety that a rule gives its topic.
//!
//! One publisher sends at a steady pace; a durable session consumes, or is offline. Without
//! `TIDEGATE_SOAK_KIND_SECONDS` there are few messages, at ten a second alone. With it, at a thousand a
//! second too, and the bounds are strict.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Packet, Version};
use crate::soak::parameter;

const KINDS: [(&str, &str); 4] = [
    ("sync", "durability = \"sync\""),
    ("group 50 ms", "durability = \"group\"\nwithin = \"50ms\""),
    ("relaxed 1 s", "durability = \"relaxed\"\nwithin = \"1s\""),
    ("memory", "durability = \"memory\""),
];
const PAYLOAD_BYTES: usize = 128;
/// Seconds of a small run: some writes of what is relaxed.
const SECONDS: u64 = 5;
/// Up to this rate the publisher waits for each PUBACK, so that messages share no sync on a busy machine
/// either.
const ONE_BY_ONE_RATE_MAX: u64 = 10;
/// Bounds for `relaxed` with nobody there, ten times a second: 600 bytes and 0.15 syncs. A busy machine sends
/// later, so that fewer share a write.
const RELAXED_BYTES_MAX: f64 = 600.0;
const RELAXED_SYNCS_MAX: f64 = 0.15;
const SLACK: f64 = 2.5;

/// For each message.
#[derive(Clone, Copy, Debug)]
struct Cost {
    syncs: f64,
    bytes: f64,
    micros: f64,
}

fn sum(causes: &Value) -> u64 {
    causes.as_object().map_or(0, |causes| causes.values().filter_map(Value::as_u64).sum())
}

/// Syncs, bytes, and processor time in ticks of 10 ms.
fn reading(gateway: &Gateway) -> [u64; 3] {
    let store = gateway.status()["store"].clone();
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", gateway.pid().as_raw_nonzero())).unwrap();
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
    let ticks = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    [sum(&store["syncs"]), sum(&store["bytes_written"]), ticks]
}

/// Sends `count` messages, `rate` a second.
fn publish(client: &mut Client, rate: u64, count: u64) {
    let start = Instant::now();
    let mut heard = 0;
    let mut hear = |client: &mut Client, wait: Duration| {
        if let Some(packet) = client.poll(wait).unwrap() {
            assert!(matches!(packet, Packet::Puback { reason: 0 | 0x10, .. }), "{packet:?}");
            heard += 1;
        }
        heard
    };
    for number in 0..count {
        let at = Duration::from_micros(number * 1_000_000 / rate);
        while let Some(left) = at.checked_sub(start.elapsed()).filter(|left| !left.is_zero()) {
            hear(client, left);
        }
        let payload = format!("{number:0PAYLOAD_BYTES$}");
        let message = Message { id: client.next_id(), ..Message::new("kind/1", payload, 1) };
        client.send(&message).unwrap();
        if rate <= ONE_BY_ONE_RATE_MAX || number + 1 == count {
            while hear(client, crate::harness::PATIENCE) <= number {}
        }
    }
}

fn cost(rule: &str, rate: u64, seconds: u64, is_there: bool) -> Cost {
    let gateway = GatewayOptions::new().config(&format!("[[topic_rule]]\nfilter = \"#\"\n{rule}\n")).start();
    let mut consumer = Login::persistent(Version::V5, "consumer").open(gateway.address()).unwrap();
    consumer.subscribe("kind/#", 1).unwrap();
    let mut publisher = Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap();
    let count = rate * seconds;
    let reader = if is_there {
        Some(std::thread::spawn(move || {
            for _ in 0..count {
                drop(consumer.message().unwrap());
            }
        }))
    } else {
        // When it went is written a moment later, for nobody waits for that.
        let [syncs, ..] = reading(&gateway);
        consumer.disconnect().unwrap();
        gateway.await_status("the session's row", |status| {
            (sum(&status["store"]["syncs"]) > syncs).then_some(())
        });
        None
    };
    let before = reading(&gateway);
    publish(&mut publisher, rate, count);
    let after = reading(&gateway);
    if let Some(reader) = reader {
        reader.join().unwrap();
    }
    let [syncs, bytes, ticks] = std::array::from_fn(|at| (after[at] - before[at]) as f64 / count as f64);
    Cost { syncs, bytes, micros: ticks * 10_000.0 }
}

#[test]
#[ignore = "slow"]
fn a_message_costs_what_the_rule_for_its_topic_says() {
    let long: Option<u64> = parameter("TIDEGATE_SOAK_KIND_SECONDS");
    let rates = if long.is_some() { &[10, 1000][..] } else { &[10] };
    println!("for each message: syncs, bytes, processor time in µs");
    for &rate in rates {
        for is_there in [true, false] {
            let all = std::thread::scope(|scope| {
                let seconds = long.unwrap_or(SECONDS);
                KINDS
                    .map(|(_, rule)| scope.spawn(move || cost(rule, rate, seconds, is_there)))
                    .map(|one| one.join())
            });
            let who = if is_there { "consumer there" } else { "absent" };
            let [sync, group, relaxed, memory] = all.map(|cost| cost.unwrap());
            for ((name, _), Cost { syncs, bytes, micros }) in KINDS.iter().zip([sync, group, relaxed, memory])
            {
                println!(
                    "{rate:5} a second, {who:14} | {name:11} | {syncs:6.3} | {bytes:7.0} | {micros:5.0}"
                );
            }
            assert_eq!((memory.syncs, memory.bytes), (0.0, 0.0), "memory is never written");
            if long.is_some() && is_there {
                assert_eq!(relaxed.bytes, 0.0, "what a consumer acknowledges in time is never written");
            }
            if rate == 10 && !is_there {
                let slack = if long.is_some() { 1.0 } else { SLACK };
                assert!(sync.bytes >= 4000.0 && sync.syncs > 0.5, "{sync:?}");
                assert!(relaxed.bytes <= RELAXED_BYTES_MAX * slack, "{relaxed:?}");
                assert!(relaxed.syncs <= RELAXED_SYNCS_MAX * slack, "{relaxed:?}");
            }
        }
    }
}
