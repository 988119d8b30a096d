//! Campaigns of the link in virtual time: upstreams that refuse messages in every way, that are slow, that
//! have limits, and uplinks that break. `TIDEGATE_LINK_MESSAGES` sets the messages of a run:
//! `tests/run campaign bridge-faults`.

mod cloud;
mod costs;
mod denials;
mod evidence;
mod inbound;
mod limits;
mod live;
mod mixed;
mod packs;
mod priorities;
mod receipts;
mod recovery;
mod refusals;
mod services;
mod subscribers;
mod uplinks;
mod wire;
mod world;

use tidegate_model::{Priority, Random};

use crate::config::LinkConfig;
use cloud::Habits;
use world::{SECOND, World};

/// Messages of one run; 10,000 are a whole campaign.
fn messages() -> u32 {
    std::env::var("TIDEGATE_LINK_MESSAGES").map_or(1_500, |text| text.parse().expect("a number"))
}

/// So many messages, and a hundred good ones more if bad ones lie at the end: a message becomes a dead letter
/// only when the central broker takes others.
fn ending_well(count: u32, bad: &[u32]) -> u32 {
    count + if bad.iter().any(|number| number + 100 >= count) { 100 } else { 0 }
}

/// What must hold after every run that has bad messages.
fn check(world: &World, bad: &[u32], what: &str) {
    let count = world.cloud.arrivals.len().max(world.cloud.order.len());
    assert!(world.is_done(), "{what}: not all are settled; {:?}", world.status());
    assert!(world.cloud.order.is_sorted(), "{what}: first deliveries keep the order");
    assert_eq!(world.dead_numbers(), bad, "{what}: the dead letters are the bad ones");
    assert!(world.dead.iter().all(|(_, detail)| !detail.is_empty()));
    assert_eq!(world.cloud.order.len() + bad.len(), count, "{what}: all others arrive");
    for (number, (_, times)) in &world.cloud.arrivals {
        let most = if bad.contains(number) { 7 } else { 3 };
        assert!(*times <= most, "{what}: message {number} came {times} times");
    }
    assert!(!world.status().alarm, "{what}: nobody else uses the client identifier");
}

/// The longest time between a bad message and the last of the first thousand behind it, in seconds. In a
/// small run the bad ones lie closer together, and fewer count.
fn longest_wait(world: &World, bad: &[u32]) -> f64 {
    let wait = |bad: &u32| {
        let behind = world.cloud.taken_at.range(bad + 1..bad + 1 + messages() / 10).map(|(_, at)| *at).max();
        behind.map_or(0, |at| at.saturating_sub(world.cloud.arrivals[bad].0))
    };
    bad.iter().map(wait).max().unwrap_or(0) as f64 / SECOND as f64
}

/// Numbers of the messages from `first` on, or of those before it, in the order in which they were taken
/// first.
fn order(world: &World, first: u32, is_from: bool) -> Vec<u32> {
    world.cloud.order.iter().copied().filter(|number| (*number >= first) == is_from).collect()
}

/// The runs of [`keep_both_orders`]: a seed, and the messages that wait at the start.
fn order_runs() -> impl Iterator<Item = (u64, u32)> {
    let seeds = if messages() > 2_000 { 2_000 } else { 60 };
    (0..seeds).map(|seed| (seed, messages().min(2_000)))
}

/// Messages of `priority`, numbered from `first`, join those that wait, up to `burst` with pauses up to
/// `pause` µs. Through cuts and kills both keep their order, all arrive, and few come twice.
fn keep_both_orders(
    config: impl Fn(u16) -> LinkConfig,
    priority: Priority,
    first: u32,
    burst: u64,
    pause: u64,
    runs: impl IntoIterator<Item = (u64, u32)>,
) {
    for (seed, count) in runs {
        let jitter = &mut Random(seed);
        let window = [5, 20, 100][jitter.between(0, 2) as usize];
        let mut world = World::new(config(window), Habits::default(), count, &[]);
        world.latency = jitter.between(100, 50_000);
        let breaks = jitter.between(1, 12);
        for _ in 0..breaks {
            for _ in 0..jitter.between(0, burst) {
                world.publish(priority);
                let until = world.now + jitter.between(0, pause);
                world.run(until);
            }
            if jitter.between(0, 1) == 0 { world.cut(jitter.between(0, 3) * SECOND) } else { world.kill() }
        }
        world.run(world.now + 3_600 * SECOND);
        assert!(world.is_done() && world.dead.is_empty(), "seed {seed}: {:?}", world.status());
        assert!(
            order(&world, first, true).is_sorted() && order(&world, first, false).is_sorted(),
            "seed {seed}"
        );
        let twice: u64 = world.cloud.arrivals.values().map(|(_, times)| u64::from(times - 1)).sum();
        assert!(
            twice <= breaks * u64::from(window),
            "seed {seed}: {twice} twice, {breaks} breaks, window {window}"
        );
    }
}
