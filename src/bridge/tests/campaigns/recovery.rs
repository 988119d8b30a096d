//! Once all is healthy, a backlog leaves at the speed of the uplink, whatever came before.

use super::cloud::{Over, PACK_TOPIC, Refusal};
use super::world::{Looks, adaptive};
use super::*;
use crate::config::pack::PackConfig;

/// What a central broker does with a message for which it has no room.
const OVER: [Over; 5] =
    [Over::PubAck(0x97), Over::PubAck(0x83), Over::Disconnect(0x97), Over::Close, Over::Discard];
/// What the uplink carries in a second, in bytes: about 100 messages.
const BANDWIDTH: u64 = 32_000;
/// The speed is measured over so many seconds.
const SPAN: usize = 3;

/// A backlog of `count` messages, and how much of it leaves in [`SPAN`] at full speed.
fn backlog(count: u32, habits: Habits, has_packs: bool, bad: &[u32]) -> (World, usize) {
    let pack =
        has_packs.then(|| PackConfig { topic: PACK_TOPIC.into(), receipts: false, ..PackConfig::default() });
    let mut world = World::new(LinkConfig { pack, ..adaptive() }, habits, count, bad);
    world.latency = 25_000;
    world.bandwidth = BANDWIDTH;
    world.looks(Looks::Alike);
    world.size(300);
    world.noise(300);
    let speed = (0..2 * SPAN).map(|_| second(&mut world)).skip(SPAN).sum();
    assert!(speed > 75 * SPAN, "{speed}");
    (world, speed)
}

/// Runs for a second. Returns how many new messages have arrived.
fn second(world: &mut World) -> usize {
    let before = world.cloud.order.len();
    world.run(world.now + SECOND);
    world.cloud.order.len() - before
}

/// Within `most` seconds four fifths of `speed` are reached, and kept.
fn check_recovery(world: &mut World, speed: usize, most: usize, what: &str) {
    let mut counts = Vec::new();
    let is_fast = |counts: &[usize]| {
        counts.last_chunk::<SPAN>().is_some_and(|last| 5 * last.iter().sum::<usize>() >= 4 * speed)
    };
    while !is_fast(&counts) {
        assert!(counts.len() < most + SPAN, "{what}: {counts:?} a second");
        assert!(!world.is_done(), "{what}: the backlog is too small to show a speed");
        counts.push(second(world));
    }
    let later: usize = (0..3 * SPAN).map(|_| second(world)).sum();
    assert!(5 * later >= 4 * 3 * speed, "{what}: {later} of {} afterwards", 3 * speed);
}

#[test]
#[ignore = "slow"]
fn a_central_broker_that_was_full_gets_the_backlog_at_full_speed_from_the_next_try_on() {
    for over in OVER {
        for (has_packs, seconds) in [(false, 3), (false, 60), (false, 600), (true, 60), (true, 600)] {
            let what = format!("{over:?} for {seconds} s, packs: {has_packs}");
            let (mut world, speed) = backlog(4_000, Habits { over, ..Habits::default() }, has_packs, &[]);
            world.cloud.room = Some(0);
            world.run(world.now + seconds * SECOND);
            world.cloud.room = None;
            let full = world.now;
            // A central broker that does not answer is waited for before the backoff begins.
            let most = if over == Over::Discard { 300 } else { 65 };
            while second(&mut world) == 0 {
                assert!(world.now < full + most * SECOND, "{what}: no try");
            }
            check_recovery(&mut world, speed, 5, &what);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_rate_limit_that_is_lifted_and_a_slow_consumer_that_catches_up_are_forgotten() {
    for over in OVER {
        for (has_packs, limit) in [(false, Some(1)), (false, Some(20)), (false, None), (true, None)] {
            let what = format!("{over:?}, limit {limit:?}, packs: {has_packs}");
            let (mut world, speed) = backlog(15_000, Habits { over, ..Habits::default() }, has_packs, &[]);
            world.cloud.habits.limit = limit;
            for _ in 0..100 {
                world.cloud.room = limit.is_none().then_some(2);
                world.run(world.now + 3 * SECOND);
            }
            world.cloud.habits.limit = None;
            world.cloud.room = None;
            check_recovery(&mut world, speed, 90, &what);
        }
    }
}

#[test]
#[ignore = "slow"]
fn cuts_and_black_holes_leave_no_rate_behind() {
    for has_packs in [false, true] {
        for (is_hole, millis, times) in
            [(false, 1_500, 60), (false, 2_500, 60), (false, 7_000, 20), (true, 50_000, 4)]
        {
            let what = format!("holes: {is_hole}, each {millis} ms, packs: {has_packs}");
            let (mut world, speed) = backlog(30_000, Habits::default(), has_packs, &[]);
            for _ in 0..times {
                if is_hole {
                    world.swallow()
                } else {
                    world.cut(0)
                }
                world.run(world.now + millis * 1000);
            }
            check_recovery(&mut world, speed, 90, &what);
        }
    }
}

#[test]
#[ignore = "slow"]
fn messages_at_which_the_central_broker_disconnects_leave_no_rate_behind() {
    for refusal in [Refusal::Close, Refusal::Disconnect(0x97), Refusal::PubAck(0x97), Refusal::Ignore] {
        for (count, gap) in [(1, 1), (10, 20), (10, 100)] {
            let what = format!("{refusal:?}, {count} with {gap} between");
            let bad: Vec<u32> = (0..count).map(|n| 1_000 + n * gap).collect();
            let (mut world, speed) = backlog(40_000, Habits { refusal, ..Habits::default() }, false, &bad);
            while world.dead.len() < bad.len() && world.now < 3_600 * SECOND {
                second(&mut world);
            }
            assert_eq!(world.dead_numbers(), bad, "{what}");
            check_recovery(&mut world, speed, 5, &what);
        }
    }
}

#[test]
fn the_status_names_a_rate_that_the_central_broker_has_shown_and_an_operator_can_end_it() {
    let (mut world, speed) =
        backlog(4_000, Habits { over: Over::PubAck(0x97), ..Habits::default() }, false, &[]);
    let per_min = |world: &World| world.status().progress.throttled_per_min;
    assert_eq!(per_min(&world), None);
    world.cloud.habits.limit = Some(10);
    world.run(world.now + 30 * SECOND);
    assert!(per_min(&world).is_some_and(|rate| (480..=720).contains(&rate)), "{:?}", per_min(&world));
    world.cloud.habits.limit = None;
    world.retry();
    assert_eq!(per_min(&world), None);
    check_recovery(&mut world, speed, 2, "after a retry");
    world.cloud.room = Some(0);
    world.run(world.now + 5 * SECOND);
    assert_eq!(per_min(&world), None, "it takes nothing");
}
