//! Everything at a time, chosen by a seed: what an upstream rejects and in which way, how messages
//! look, how slow it is, where the uplink breaks.

use tidegate_model::Random;

use super::cloud::Refusal;
use super::world::{Looks, config};
use super::*;

/// Every reason of a DISCONNECT that a server may send, but for the one that says that somebody else has
/// logged in.
const DISCONNECTS: [u8; 27] = [
    0x00, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8b, 0x8d, 0x8f, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98,
    0x99, 0x9a, 0x9b, 0x9c, 0x9d, 0x9e, 0x9f, 0xa0, 0xa1, 0xa2,
];
/// Every reason of a PUBACK that is an error.
const PUBACKS: [u8; 7] = [0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99];

struct Plan {
    habits: Habits,
    looks: Looks,
    bad: Vec<u32>,
    window: u16,
    latency: u64,
    poison_qos0: (u32, u32),
    cuts: u32,
}

/// Bad messages in runs of up to 12, often at the start and at the end.
fn bad_ones(jitter: &mut Random, count: u32) -> Vec<u32> {
    let mut bad = std::collections::BTreeSet::new();
    for _ in 0..jitter.between(1, 5) {
        let length = jitter.one_of(&[1, 1, 1, 2, 3, 5, 12]);
        let place = [0, count - length, jitter.between(0, u64::from(count - length)) as u32];
        let start = place[jitter.between(0, 7).min(2) as usize];
        bad.extend(start..start + length);
    }
    bad.into_iter().collect()
}

/// The upstream gives a reason that would not be the message's fault.
fn is_vague(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::PubAck(0x97))
        || matches!(
            refusal,
            Refusal::Disconnect(0x89 | 0x8b | 0x8d | 0x93 | 0x96..=0x98 | 0x9c | 0x9d | 0x9f | 0xa0)
        )
}

fn plan(seed: u64, count: u32) -> Plan {
    let jitter = &mut Random(seed);
    let version = jitter.one_of(&[4, 5, 5]);
    let refusal = match jitter.between(0, 3) {
        0 | 1 if version == 5 => Refusal::Disconnect(jitter.one_of(&DISCONNECTS)),
        2 if version == 5 => Refusal::PubAck(jitter.one_of(&PUBACKS)),
        _ => Refusal::Close,
    };
    let habits = Habits {
        version,
        refusal,
        close_millis: jitter.one_of(&[0, 0, 0, 20, 400, 2_000, 6_000]),
        goes_on: jitter.between(0, 1) == 1,
        ack_millis: jitter.one_of(&[0, 0, 10, 100, 700]),
        ack_batch: jitter.one_of(&[1, 1, 10]),
        receive_max: jitter.one_of(&[5, 20, 100, u16::MAX]),
        ..Habits::default()
    };
    let mut bad = bad_ones(jitter, count);
    if is_vague(refusal) {
        // Only others show that the upstream works, so there must be some behind the last bad one.
        bad.retain(|number| *number < count - 100);
    }
    Plan {
        habits,
        looks: jitter.one_of(&[Looks::Alone, Looks::Topic, Looks::Size, Looks::Retain, Looks::Alike]),
        bad,
        window: jitter.one_of(&[20, 100, 100, 1_000]),
        latency: jitter.one_of(&[100, 1_000, 20_000, 150_000]),
        poison_qos0: jitter.one_of(&[(0, 0), (0, 0), (3, 0), (10, 7)]),
        cuts: jitter.one_of(&[0, 0, 0, 1, 5]),
    }
}

fn run(seed: u64, count: u32, adaptive_window: bool) {
    let Plan { habits, looks, bad, window, latency, poison_qos0, cuts } = plan(seed, count);
    let what = format!(
        "seed {seed}: {habits:?}, {looks:?}, {bad:?}, window {window}, {latency} µs, {poison_qos0:?}, {cuts} cuts"
    );
    let count = ending_well(count, &bad);
    let config = LinkConfig { adaptive_window, ..config(window, 0) };
    let mut world = World::new(config, habits, count, &bad);
    world.latency = latency;
    world.looks(looks);
    world.poison_qos0(poison_qos0.0, poison_qos0.1);
    let jitter = &mut Random(!seed);
    for _ in 0..cuts {
        let until = world.now + jitter.between(0, 5 * SECOND);
        world.run(until);
        world.cut(jitter.between(0, 1) * jitter.between(0, 5 * SECOND));
    }
    world.run(world.now + 24 * 3_600 * SECOND);
    assert!(world.is_done(), "{what}: {:?}", world.status());
    assert_eq!(world.cloud.order.len() + bad.len(), count as usize, "{what}");
    let is_sorted =
        (0..5).all(|topic| world.cloud.order.iter().filter(|number| *number % 5 == topic).is_sorted());
    assert!(is_sorted, "{what}: each topic in order");
    let mut dead = world.dead_numbers();
    dead.sort_unstable();
    assert_eq!(dead, bad, "{what}");
    if cuts == 0 && poison_qos0.1 == 0 {
        for (number, (_, times)) in &world.cloud.arrivals {
            let most = if bad.contains(number) { 20 } else { 3 };
            assert!(*times <= most, "{what}: message {number} came {times} times");
        }
    }
}

/// Seeds that once lost, kept or gave up a message, with 2,000 messages each.
const FAILED_ONCE: [u64; 15] =
    [170, 364, 545, 728, 738, 837, 1388, 1991, 2168, 2612, 2671, 3210, 3348, 4137, 5025];

#[test]
#[ignore = "slow"]
fn whatever_comes_together_the_bad_messages_alone_become_dead_letters_and_the_others_arrive_in_order() {
    let seeds = if messages() > 2_000 { 5_000 } else { 200 };
    for seed in 0..seeds {
        run(seed, messages().min(2_000), false);
    }
    for seed in seeds..seeds + seeds / 4 {
        run(seed, messages().min(2_000), true);
    }
}

#[test]
#[ignore = "slow"]
fn what_failed_once_does_not_fail_again() {
    for seed in FAILED_ONCE {
        run(seed, 2_000, false);
    }
}
