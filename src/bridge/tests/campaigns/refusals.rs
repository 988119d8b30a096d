//! One message at which the upstream hangs up, and a thousand that it takes.

use tidegate_model::Random;

use super::cloud::Refusal;
use super::world::config;
use super::*;
use crate::config::MqttVersion;

const HOUR: u64 = 3_600 * SECOND;

/// Ways to refuse a message: an end without a word, one with a reason (topic, size, RETAIN, not authorized,
/// none), an answer.
const WAYS: [Refusal; 10] = [
    Refusal::Close,
    Refusal::Disconnect(0x90),
    Refusal::Disconnect(0x95),
    Refusal::Disconnect(0x9a),
    Refusal::Disconnect(0x87),
    Refusal::Disconnect(0x80),
    Refusal::PubAck(0x87),
    Refusal::PubAckAndClose(0x87),
    Refusal::PubAck(0x80),
    Refusal::PubAck(0x83),
];

/// Ten bad messages: spread, at both ends, and next to each other.
fn places(count: u32) -> [Vec<u32>; 3] {
    let spread = (0..10).map(|n| count / 20 + n * (count / 10)).collect();
    let mut ends = vec![0, 1, count / 2, count / 2 + 1, count / 2 + 3, count / 2 + 40, count - 3, count - 1];
    ends.sort_unstable();
    [spread, ends, (count / 3..count / 3 + 10).collect()]
}

fn run(habits: Habits, window: u16, bad: &[u32], seconds: f64) -> World {
    let what = format!("{habits:?}, window {window}, bad {bad:?}");
    let mut world = World::new(config(window, 0), habits, ending_well(messages(), bad), bad);
    world.run(HOUR);
    check(&world, bad, &what);
    let wait = longest_wait(&world, bad);
    assert!(wait <= seconds, "{what}: the first thousand behind a bad one took {wait} s");
    world
}

#[test]
#[ignore = "slow"]
fn bad_messages_are_found_and_the_others_flow_on_for_each_way_to_refuse() {
    for refusal in WAYS {
        // Each of ten in a row costs four connections, a second apart.
        for (bad, seconds) in places(messages()).into_iter().zip([30.0, 30.0, 45.0]) {
            run(Habits { refusal, ..Habits::default() }, 100, &bad, seconds);
        }
    }
}

#[test]
fn more_messages_above_a_size_limit_than_the_window_holds_delay_no_others() {
    let bad: Vec<u32> = (10..160).collect();
    run(Habits { refusal: Refusal::PubAck(0x95), ..Habits::default() }, 100, &bad, 3.0);
}

#[test]
#[ignore = "slow"]
fn the_upstream_may_close_seconds_later_answer_in_batches_and_speak_the_older_version() {
    let bad = &places(messages())[0];
    for (close_millis, goes_on) in [(20, false), (400, true), (1_000, false), (3_000, false), (5_000, true)] {
        for (ack_millis, ack_batch) in [(0, 1), (40, 1), (100, 16), (500, 50)] {
            for (version, window) in [(5, 100), (4, 20), (4, 1_000)] {
                if window > 100 && close_millis > 1_000 {
                    // All the bad ones lie in one window, and each takes its time.
                    continue;
                }
                let habits =
                    Habits { close_millis, goes_on, ack_millis, ack_batch, version, ..Habits::default() };
                // Late answers to a small window take their time without any bad message too.
                let flow = f64::from(messages() / 10 / u32::from(window)) * ack_millis as f64 / 1_000.0;
                run(habits, window, bad, 30.0 + flow);
            }
        }
    }
}

#[test]
fn a_message_that_is_never_answered_does_not_hold_the_others_up_for_ever() {
    let bad = [100, 900];
    let habits = Habits { refusal: Refusal::Ignore, ..Habits::default() };
    let mut world = World::new(config(100, 0), habits, messages(), &bad);
    world.run(HOUR);
    assert!(world.is_done() && world.now < 300 * SECOND, "{} s", world.now / SECOND);
    assert_eq!(world.dead.len(), 2);
}

#[test]
fn acknowledgements_that_come_half_a_minute_late_cost_no_message() {
    for window in [100, 1_000] {
        let habits = Habits { ack_millis: 30_000, ..Habits::default() };
        let mut world = World::new(config(window, 0), habits, messages(), &[]);
        world.run(24 * HOUR);
        check(&world, &[], "late acknowledgements");
    }
}

#[test]
#[ignore = "slow"]
fn no_cut_of_the_uplink_makes_a_dead_letter() {
    let seeds = if messages() > 2_000 { 0..200u64 } else { 0..20 };
    for seed in seeds {
        let mut jitter = Random(seed);
        let ack_millis = [0, 20, 300][seed as usize % 3];
        let habits =
            Habits { ack_millis, limit: Some(400), over: super::cloud::Over::Discard, ..Habits::default() };
        let habits = if seed % 2 == 0 { Habits { limit: None, ..habits } } else { habits };
        let mut world = World::new(config(100, 0), habits, messages(), &[]);
        world.latency = jitter.between(100, 100_000);
        for _ in 0..20 {
            // Some cuts follow each other at once, some hit the first message of a connection.
            let pause =
                [jitter.between(0, 300_000), jitter.between(0, 3 * SECOND), jitter.between(0, 30 * SECOND)];
            let until = world.now + pause[jitter.between(0, 2) as usize];
            world.run(until);
            world.cut(jitter.between(0, 1) * jitter.between(0, 10 * SECOND));
        }
        world.run(HOUR);
        assert!(world.is_done() && world.dead.is_empty(), "seed {seed}: {:?}", world.dead);
        assert_eq!(world.cloud.order.len() as u32, messages(), "seed {seed}");
        assert!(!world.status().alarm, "seed {seed}: nobody else uses the client identifier");
    }
}

#[test]
fn an_uplink_with_slow_answers_that_is_cut_all_the_time_makes_no_dead_letter() {
    for seed in 0..if messages() > 2_000 { 1_000 } else { 20 } {
        let mut jitter = Random(seed);
        let mut world = World::new(config(20, 0), Habits::default(), 300, &[]);
        world.latency = 500_000;
        while !world.is_done() && world.now < 6 * HOUR {
            let until = world.now + jitter.between(SECOND, 8 * SECOND);
            world.run(until);
            world.cut(0);
        }
        assert!(world.is_done() && world.dead.is_empty(), "seed {seed}: {:?}", world.dead);
        assert!(world.now < HOUR, "seed {seed}: {} s", world.now / SECOND);
    }
}

#[test]
fn bad_messages_are_found_on_a_bad_uplink_too_and_no_other() {
    let bad = places(messages())[0].clone();
    for seed in 0..10 {
        let mut jitter = Random(seed);
        let mut world = World::new(config(100, 0), Habits::default(), messages(), &bad);
        world.latency = 20_000;
        for _ in 0..20 {
            let until = world.now + jitter.between(0, 4 * SECOND);
            world.run(until);
            world.cut(jitter.between(0, 3 * SECOND));
        }
        world.run(HOUR);
        assert_eq!(world.dead_numbers(), bad, "seed {seed}");
        assert!(world.is_done() && world.cloud.order.is_sorted());
    }
}

#[test]
fn the_window_in_front_of_a_bad_message_is_not_sent_again_at_each_try() {
    let world = run(Habits { ack_millis: 40, ..Habits::default() }, 1_000, &[700], 30.0);
    let status = world.status();
    assert!(status.counters.resent < 2_500, "{status:?}");
    assert!(world.connects <= 7, "one for each of its six tries, and one for the rest");
}

#[test]
fn a_link_of_mqtt_311_finds_them_too() {
    let mut old = config(100, 0);
    old.protocol = MqttVersion::V4;
    let bad = [500, 501];
    let mut world = World::new(old, Habits { version: 4, ..Habits::default() }, messages(), &bad);
    world.run(HOUR);
    check(&world, &bad, "MQTT 3.1.1");
}
