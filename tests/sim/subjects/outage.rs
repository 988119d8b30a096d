//! An uplink that is offline for three days while its topics are kept in memory alone.

use std::sync::atomic::Ordering;

use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::{BrokerConfig, ConnId, Durability, SessionExpiry, TopicRule};

use crate::kit::commands;
use crate::kit::core::Core;

const HOURS: u64 = 72;
/// Seconds between two messages.
const PAUSE_SECS: u64 = 10;
const MEMORY_BYTES_MAX: u64 = 256 << 10;
const UPLINK: ConnId = ConnId(1);
const DEVICE: ConnId = ConnId(2);

/// All bytes that the store has written.
fn written(core: &Core) -> u64 {
    let counters = core.store.counters();
    let all = [&counters.ring_bytes, &counters.cold_bytes, &counters.header_bytes, &counters.scratch_bytes];
    all.into_iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
}

#[test]
#[ignore = "slow"]
fn three_days_without_an_uplink_write_nothing_of_what_is_kept_in_memory_and_keep_within_its_bound() {
    let rule = TopicRule {
        filter: "telemetry/#".into(),
        durability: Durability::Memory(1000),
        disk_part: WHOLE_DISK,
    };
    let limits = BrokerConfig {
        topic_rules: vec![rule],
        queue_memory_bytes_max: MEMORY_BYTES_MAX,
        ..BrokerConfig::default()
    };
    let mut core = Core::new(&limits);
    core.leave_subscribed(UPLINK, "uplink", "telemetry/#");
    core.connect(DEVICE, "device", SessionExpiry::WithConnection, 10);
    // The disconnect is written a moment later.
    core.run();
    core.pass(60_000);
    core.run();
    let before = written(&core);
    let count = HOURS * 3600 / PAUSE_SECS;
    let mut most = 0;
    for number in 0..count {
        core.pass(PAUSE_SECS * 1_000);
        core.run();
        core.publish(DEVICE, "telemetry/a", number.to_string().as_bytes(), None);
        core.run();
        core.store.check_disk();
        core.store.idle();
        most = most.max(core.broker.gauges().queue_memory as u64);
    }
    assert_eq!(written(&core), before, "nothing is written");
    assert!(most <= MEMORY_BYTES_MAX, "{most} bytes of memory");
    let waiting = core.broker.gauges().queued;
    println!(
        "{waiting} of {count} messages wait in {most} bytes, {} were dropped",
        core.broker.stats().dropped_oldest
    );
    assert!(waiting > 100 && waiting + core.broker.stats().dropped_oldest == count);
    core.connect(UPLINK, "uplink", SessionExpiry::Never, 10);
    let mut numbers: Vec<u64> = vec![];
    while let Some(delivery) = core.next_delivery() {
        numbers.push(std::str::from_utf8(delivery.message.payload()).unwrap().parse().unwrap());
        core.send(UPLINK, commands::settle(delivery.id.unwrap()));
    }
    assert!(numbers.iter().copied().eq(count - waiting..count), "the newest ones, in order: {numbers:?}");
}
