//! A long backlog for a main broker that is dead: the spare gets it as it lies on the disk.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{GatewayOptions, Login, Message, Version, free_port};
use crate::soak::central::{Central, Dislike, Habits, Refusal};
use crate::soak::{mib, parameter};

const PAYLOAD_BYTES: usize = 1024;
const DOWN_AFTER: Duration = Duration::from_secs(1);
/// The first message is at the spare so long after `down_after`.
const FIRST_MAX: Duration = Duration::from_secs(15);
const RSS_MAX: u64 = 32 << 20;
/// Longest wait for everything.
const PATIENCE: Duration = Duration::from_secs(1200);
/// Bytes that the store writes for each message that leaves: a note that it is settled, and no copy.
const SETTLED_BYTES_MAX: u64 = 64;

fn written(status: &Value) -> u64 {
    status["store"]["bytes_written"].as_object().unwrap().values().filter_map(Value::as_u64).sum()
}

#[test]
#[ignore = "slow"]
fn a_backlog_for_a_dead_main_broker_goes_to_the_spare_and_is_not_written_again() {
    let large: Option<u32> = parameter("TIDEGATE_SOAK_MESSAGES");
    let count = large.unwrap_or(20_000);
    let (spare, listener) = Central::bind();
    drop(listener);
    let config = format!(
        "[[bridge]]\nname = \"dc\"\nurls = [\"mqtt://127.0.0.1:{}\", \"mqtt://{}\"]\nclient_id = \"gateway\"\ndown_after = \"1s\"\n\
         backoff_max = \"1s\"\n\n[[bridge.out]]\nfilter = \"out/#\"\n",
        free_port(),
        spare.address()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let message =
        |n: u32| Message::new("out/a", format!("{n:08}{:width$}", "", width = PAYLOAD_BYTES - 8), 1);
    device.publish_all((0..count).map(message), 1000).unwrap();
    let before = written(&gateway.status());

    let listener = std::net::TcpListener::bind(spare.address()).unwrap();
    let begun = Instant::now();
    let habits = Habits {
        version: 5,
        dislike: Dislike::Retain,
        refusal: Refusal::Close,
        close_millis: 0,
        ack_millis: 0,
        limit: None,
    };
    spare.open(listener, habits);
    let mut most = 0;
    while spare.seen().taken.len() < count as usize {
        assert!(begun.elapsed() < PATIENCE, "{} of {count} are at the spare", spare.seen().taken.len());
        most = most.max(gateway.rss());
        std::thread::sleep(Duration::from_millis(20));
    }
    let took = begun.elapsed();
    gateway.await_status("an empty queue", |status| (status["queues_total"]["messages"] == 0).then_some(()));
    let again = written(&gateway.status()) - before;
    let seen = spare.seen();
    let first = seen.taken[0].1.duration_since(begun);
    println!(
        "{count} x {PAYLOAD_BYTES} B for a dead main broker: the first one at the spare after {:.1} s, all after {:.1} s; RSS at most {:.1} \
         MiB; {:.1} bytes written for each",
        first.as_secs_f64(),
        took.as_secs_f64(),
        mib(most),
        again as f64 / f64::from(count)
    );
    assert!(seen.taken.is_sorted_by_key(|(number, _)| *number), "in order");
    assert!(seen.arrivals.values().all(|(_, times)| *times == 1), "none came twice");
    assert!(first <= DOWN_AFTER + FIRST_MAX, "{first:?}");
    // A program with all its debug information takes more by itself.
    assert!(large.is_none() || most <= RSS_MAX, "RSS {} MiB", mib(most));
    assert!(again <= SETTLED_BYTES_MAX * u64::from(count), "{again} bytes written");
}
