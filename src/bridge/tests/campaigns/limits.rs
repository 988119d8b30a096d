//! Upstreams that take so many messages a second, and what they do with the others; and what the
//! configuration allows.

use super::cloud::Over;
use super::world::config;
use super::*;
use crate::config::LinkConfig;

/// Messages a second that arrive from a backlog, without any setting.
fn rate(limit: u32, over: Over, latency: u64, window: u16) -> (f64, World) {
    let count = if messages() >= 10_000 { 100 * limit } else { 30 * limit };
    let habits = Habits { limit: Some(limit), over, ..Habits::default() };
    let mut world = World::new(config(window, 0), habits, count, &[]);
    world.latency = latency;
    let start = world.now;
    world.run(start + 3_600 * SECOND);
    assert!(world.is_done() && world.dead.is_empty(), "{limit} {over:?}: {:?}", world.status());
    assert_eq!(world.cloud.order.len() as u32, count);
    (f64::from(count) / ((world.now - start) as f64 / SECOND as f64), world)
}

#[test]
#[ignore = "slow"]
fn four_fifths_of_a_limit_are_used_whatever_happens_to_the_rest() {
    let ways = [
        Over::Discard,
        Over::PubAck(0x97),
        Over::PubAck(0x96),
        Over::Disconnect(0x96),
        Over::Disconnect(0x93),
        Over::Close,
    ];
    for over in ways {
        for limit in [10, 100] {
            for (latency, window) in [(100, 100), (25_000, 100), (25_000, 20), (100, 1_000)] {
                let (rate, _) = rate(limit, over, latency, window);
                assert!(
                    rate >= 0.8 * f64::from(limit),
                    "{limit} a second, {over:?}, {latency} µs, {window}: {rate}"
                );
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn messages_keep_their_order_at_a_limit_though_some_answers_are_slow() {
    for limit in [10, 100] {
        for slow_ack in [0, 7, 40] {
            let habits = Habits { limit: Some(limit), slow_ack, ..Habits::default() };
            let mut world = World::new(config(100, 0), habits, 60 * limit, &[]);
            world.run(3_600 * SECOND);
            assert!(world.is_done() && world.dead.is_empty());
            assert!(world.cloud.order.is_sorted(), "{limit} a second, one answer in {slow_ack} is slow");
        }
    }
}

#[test]
fn poison_messages_do_not_keep_the_limit_from_being_found() {
    for over in [Over::Discard, Over::PubAck(0x97), Over::Disconnect(0x96), Over::Close] {
        let habits = Habits { limit: Some(10), over, ..Habits::default() };
        let bad = [70, 71, 400];
        let mut world = World::new(config(100, 0), habits, 600, &bad);
        world.latency = 10_000;
        // The limit alone makes it a minute.
        world.run(world.now + 120 * SECOND);
        assert!(world.is_done() && world.cloud.order.is_sorted(), "{over:?}: {:?}", world.status());
        assert_eq!(world.dead_numbers(), bad, "{over:?}");
    }
}

#[test]
fn an_upstream_without_a_limit_gets_everything_at_once() {
    let mut world = World::new(config(100, 0), Habits::default(), messages(), &[]);
    world.latency = 10_000;
    let start = world.now;
    world.run(start + 3_600 * SECOND);
    let rounds = u64::from(messages().div_ceil(100)) + 5;
    assert!(world.now - start <= rounds * 20_000, "{} µs for {rounds} rounds", world.now - start);
    assert_eq!((world.connects, world.status().counters.resent), (1, 0));
}

#[test]
fn a_slow_upstream_is_not_taken_for_one_with_a_limit() {
    for (ack_millis, ack_batch) in [(2_000, 1), (1_000, 100), (5_000, 1)] {
        let habits = Habits { ack_millis, ack_batch, ..Habits::default() };
        let mut world = World::new(config(100, 0), habits, messages(), &[]);
        world.run(3_600 * SECOND);
        assert!(world.is_done());
        assert_eq!((world.connects, world.status().counters.resent), (1, 0), "{ack_millis} ms, {ack_batch}");
    }
}

#[test]
fn large_messages_get_through_the_slowest_uplink() {
    for (size, bandwidth) in [(300_000, 8_000), (900_000, 4_000), (20_000, 1_000)] {
        let mut world = World::new(config(100, 0), Habits::default(), 10, &[]);
        world.size(size);
        world.bandwidth = bandwidth;
        world.run(24 * 3_600 * SECOND);
        assert!(world.is_done() && world.dead.is_empty(), "{size} bytes: {:?}", world.status());
        assert!(world.connects <= 9, "{size} bytes: {} connections", world.connects);
    }
}

#[test]
fn as_many_bytes_leave_in_a_minute_as_the_configuration_allows_whatever_the_uplink_does() {
    for (size, latency, cuts) in [(100, 1_000, 0), (2_000, 300_000, 0), (30_000, 20_000, 0), (100, 20_000, 6)]
    {
        let limited = LinkConfig { bytes_per_second_max: Some(20_000), ..config(100, 0) };
        let mut world = World::new(limited, Habits::default(), 1_000_000, &[]);
        world.latency = latency;
        world.size(size);
        world.poison_qos0(3, 0);
        let start = world.now;
        let minute = 60 * SECOND;
        for n in 1..=cuts {
            world.run(start + n * minute / (cuts + 1));
            world.cut(0);
        }
        world.run(start + minute);
        assert!(world.written <= 1_260_000, "{size} bytes, {latency} µs, {cuts} cuts: {}", world.written);
        // A link that was cut pauses.
        let least = if cuts == 0 { 1_140_000 } else { 900_000 };
        assert!(world.written >= least, "{size} bytes, {latency} µs, {cuts} cuts: {}", world.written);
        assert!(world.cloud.order.is_sorted() && world.cloud.poison_qos0 > 0 && world.cloud.order.len() > 10);
    }
}

#[test]
fn a_rate_that_the_configuration_allows_and_one_that_the_upstream_takes_hold_beside_each_other() {
    for (allowed, limit, least, most) in
        [(50, None, 49.0, 51.0), (50, Some(100), 49.0, 51.0), (200, Some(50), 40.0, 51.0)]
    {
        let limited = LinkConfig { rate_max: Some(allowed), ..config(100, 0) };
        let mut world = World::new(limited, Habits { limit, ..Habits::default() }, 3_000, &[]);
        let start = world.now;
        world.run(start + 3_600 * SECOND);
        let rate = 3_000.0 / ((world.now - start) as f64 / SECOND as f64);
        assert!(
            world.is_done() && (least..=most).contains(&rate),
            "{allowed} allowed, {limit:?} taken: {rate}"
        );
    }
}
