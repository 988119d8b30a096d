//! Many backlogs of large messages: pages that exceed their reservations, and messages that are returned.

use tidegate_model::{BrokerConfig, ConnId, Protocol, Random};

use crate::rig::Rig;
use crate::{LARGE_BYTES, MIB, WINDOWS_BYTES, assert_run_within, limits, packets, small_packets};

/// As many as are read at a time.
const BACKLOGS: u16 = 64;

/// The windows have room for a page of each backlog, and each message is far larger than a page.
fn small_pages() -> BrokerConfig {
    BrokerConfig {
        packet_bytes_max: 128 << 10,
        queue_memory_bytes_max: MIB,
        queue_window_bytes_max: 8 << 10,
        ..limits()
    }
}

fn stated(limits: &BrokerConfig) -> u64 {
    limits.queue_memory_bytes_max + limits.overshoot_bytes_max() + limits.pages_excess_bytes_max()
}

fn open(rig: &mut Rig, bytes: &[u8]) -> ConnId {
    rig.open(Protocol::Mqtt, bytes).expect("there is room")
}

fn delivered(rig: &Rig) -> u64 {
    rig.hub.broker().stats().delivered.iter().sum()
}

/// Each client has a backlog of one large message behind `prefix` and its number. All connect, and their
/// pages arrive together.
fn with_large_pages(prefix: &str, flags: u8, is_stalled: bool) -> Rig {
    let mut rig = Rig::new(&small_pages());
    let mut random = Random::for_test("large pages");
    let login = |n| packets::connect(&format!("c{n}"), packets::KEPT);
    let publisher = open(&mut rig, &packets::connect("publisher", &[]));
    for n in 1..=BACKLOGS {
        let topic = format!("{prefix}{n}");
        let conn = open(&mut rig, &[login(n), packets::subscribe_qos2(&topic)].concat());
        rig.close(conn);
        let payload = vec![7; random.between(80_000, 130_000) as usize];
        rig.send(publisher, &packets::publish(flags, n, &topic, &[], &payload));
    }
    rig.holds_pages = true;
    for n in 1..=BACKLOGS {
        open(&mut rig, &login(n));
    }
    rig.holds_pages = false;
    rig.is_stalled = is_stalled;
    rig.settle();
    rig
}

#[test]
fn large_pages_for_consumers_that_acknowledge_nothing_stay_within_their_parts() {
    assert_run_within(with_large_pages("$queue/q", packets::QOS_1, false), stated(&small_pages()));
}

#[test]
fn large_pages_whose_deliveries_wait_for_the_disk_stay_within_their_parts() {
    assert_run_within(with_large_pages("t/", packets::QOS_2, true), stated(&small_pages()));

    let mut rig = with_large_pages("t/", packets::QOS_2, true);
    rig.is_stalled = false;
    rig.settle();
    assert_eq!(delivered(&rig), u64::from(BACKLOGS));
}

#[test]
fn messages_that_are_returned_while_another_is_unacknowledged_stay_within_the_windows() {
    const QUEUES: u64 = 30;
    let mut rig = Rig::new(&small_packets());
    let mut random = Random::for_test("returned");
    let publisher = open(&mut rig, &packets::connect("publisher", &[]));
    for n in 0..QUEUES {
        for id in 1..=12 {
            let bytes = if id == 1 { 1 } else { random.between(LARGE_BYTES / 2, LARGE_BYTES) };
            let topic = format!("$queue/q{n}");
            let payload = vec![7; bytes as usize];
            rig.send(publisher, &packets::publish(packets::QOS_1, id, &topic, &[], &payload));
        }
    }
    for n in 0..QUEUES {
        let subscribe = packets::subscribe([format!("$queue/q{n}")]);
        open(
            &mut rig,
            &[packets::connect(&format!("c{n}"), packets::ONE_AT_A_TIME), subscribe.clone()].concat(),
        );
        let leaving = open(&mut rig, &[packets::connect("leaving", &[]), subscribe].concat());
        rig.close(leaving);
    }
    assert!(rig.hub.broker().stats().returned >= 5 * QUEUES, "each queue has filled the windows");
    assert_run_within(rig, WINDOWS_BYTES + 2 * LARGE_BYTES);
}
