//! What a publisher of `sync` messages notices of a flow of `relaxed` ones beside it, which goes as fast as
//! it can.
//!
//! Stretches with and without the flow take turns. `TIDEGATE_SOAK_BESIDE_MESSAGES` makes them long; then 99
//! of 100 acknowledgements take at most 100 ms beside the flow.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Packet, SHORT, Version};
use crate::soak::parameter;

const CONFIG: &str = "[[topic_rule]]\nfilter = \"flow/#\"\ndurability = \"relaxed\"\nwithin = \"1s\"\n";
/// Messages of one stretch, and stretches of each kind.
const MESSAGES: usize = 50;
const STRETCHES: usize = 2;
const STRETCHES_LONG: usize = 10;
/// Messages of the flow in flight.
const WINDOW: usize = 100;
/// Between two messages of the other publisher.
const PAUSE: Duration = Duration::from_millis(5);
/// The 99th percentile of the wait beside the flow.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// Publishes until it is told to end; returns how many messages were acknowledged.
fn flow(address: SocketAddr, ends: &AtomicBool) -> usize {
    let mut client = Login::fresh(Version::V5, "flow").open(address).unwrap();
    let mut sent = 0;
    let mut heard = 0;
    while !ends.load(Ordering::Relaxed) || heard < sent {
        while !ends.load(Ordering::Relaxed) && sent < heard + WINDOW {
            let message = Message { id: client.next_id(), ..Message::new("flow/1", [7; 128], 1) };
            client.send(&message).unwrap();
            sent += 1;
        }
        if let Some(packet) = client.poll(SHORT).unwrap() {
            assert!(matches!(packet, Packet::Puback { reason: 0, .. }), "{packet:?}");
            heard += 1;
        }
    }
    heard
}

/// How long each acknowledgement takes of messages that are written before it leaves.
fn delays(gateway: &Gateway, count: usize) -> Vec<Duration> {
    let mut client = Login::fresh(Version::V5, "careful").open(gateway.address()).unwrap();
    let one = |number| {
        std::thread::sleep(PAUSE);
        let begun = Instant::now();
        assert_eq!(client.publish(&Message::new("safe/1", format!("{number:0128}"), 1)).unwrap(), 0);
        begun.elapsed()
    };
    (0..count).map(one).collect()
}

fn p99(delays: &mut [Duration]) -> Duration {
    delays.sort_unstable();
    delays[delays.len() * 99 / 100]
}

#[test]
#[ignore = "slow"]
fn who_wants_a_message_on_the_disk_does_not_wait_long_beside_a_relaxed_flow() {
    let long: Option<usize> = parameter("TIDEGATE_SOAK_BESIDE_MESSAGES");
    let (count, stretches) = long.map_or((MESSAGES, STRETCHES), |count| (count, STRETCHES_LONG));
    let mut worst = Duration::ZERO;
    for is_there in [true, false] {
        let gateway = GatewayOptions::new().config(CONFIG).start();
        let mut absent = Login::persistent(Version::V5, "absent").open(gateway.address()).unwrap();
        absent.subscribe("safe/#", 1).unwrap();
        let mut consumer = Login::persistent(Version::V5, "consumer").open(gateway.address()).unwrap();
        consumer.subscribe("flow/#", 1).unwrap();
        absent.disconnect().unwrap();
        let ends = AtomicBool::new(false);
        let mut alone = vec![];
        let mut beside = vec![];
        let mut flowed = 0;
        std::thread::scope(|scope| {
            if is_there {
                let ends = &ends;
                scope.spawn(move || {
                    while !ends.load(Ordering::Relaxed) {
                        drop(consumer.message_within(SHORT))
                    }
                });
            } else {
                consumer.disconnect().unwrap();
            }
            for _ in 0..stretches {
                alone.extend(delays(&gateway, count));
                let ends = AtomicBool::new(false);
                flowed += std::thread::scope(|scope| {
                    let flow = scope.spawn(|| flow(gateway.address(), &ends));
                    beside.extend(delays(&gateway, count));
                    ends.store(true, Ordering::Relaxed);
                    flow.join().unwrap()
                });
            }
            ends.store(true, Ordering::Relaxed);
        });
        let [alone, beside] = [p99(&mut alone), p99(&mut beside)];
        let times = beside.as_secs_f64() / alone.as_secs_f64();
        let who = if is_there { "there" } else { "absent" };
        println!(
            "consumer of the flow {who}: {flowed} messages flowed; p99 alone {alone:?}, beside {beside:?}: {times:.2} times"
        );
        assert!(flowed > stretches * count, "the flow goes on while others wait for the disk");
        worst = worst.max(beside);
    }
    assert!(long.is_none() || worst <= WAIT_MAX, "{worst:?}");
}
