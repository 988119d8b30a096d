//! One gateway with many clients: the real protocol code, hub, broker and store on a simulated disk, clock
//! and network. Two models know what was promised to whom: `topics` and `jobs`. See `../README.md`.

mod action;
mod card;
mod client;
mod delays;
mod failing;
mod finish;
mod frames;
pub mod gateway;
mod jobs;
pub mod machine;
mod network;
mod oversize;
mod packets;
mod purges;
mod queue_action;
mod queues;
mod roles;
mod rules;
mod run;
mod topics;
mod wire;
mod work;
mod worker;
mod world;

use action::{Step, Theme};
use run::{STEPS, run, seed};
use tidegate_model::storage::RowSpace;
use tidegate_model::testing::say_skipped;
use tidegate_store::simulation::Sabotage;
use world::Planted;

use crate::kit::seeds::{FAILED_ONCE, on_all_cores, seeds_in};
use crate::kit::{Tally, digest};

/// Seeds that every run of the tests repeats.
const FIXED: std::ops::Range<u64> = 1..201;
/// A seed in which a checkpoint finds no space. That is rare, because the store allocates its pages ahead.
const WITH_FAILED_CHECKPOINT: u64 = 809;
/// Seeds that every run of the tests repeats with rules for some topics.
const WITH_RULES: std::ops::Range<u64> = 1..31;
/// Seeds that every run of the tests repeats with a second disk.
const WITH_CARD: std::ops::Range<u64> = 1..31;
/// Seeds that every run of the tests repeats with `durability.hold = "auto"`.
const WITH_AUTO_HOLD: std::ops::Range<u64> = 1..41;
/// Seeds that every run of the tests repeats with consumers that fail.
const WITH_FAILING_CONSUMERS: std::ops::Range<u64> = 1..41;
/// Seeds that every run of the tests repeats with delays and purges.
const WITH_DELAYS: std::ops::Range<u64> = 1..41;
/// Seeds that every run of the tests repeats with steps above a record.
const WITH_LARGE_STEPS: std::ops::Range<u64> = 1..41;
/// One of so many seeds must catch a planted fault.
const PLANTED_SEEDS: u64 = 300;

fn all(seeds: impl Iterator<Item = (u64, Vec<Step>)> + Send) -> Tally {
    on_all_cores(seeds, |n, list| seed(n, list, Planted::default()))
}

/// Each line has a seed and its kind: `devices`, `rules`, `card`, `failing`, `delays`, `oversize` or `any`. `auto` follows
/// if a campaign has drawn that hold, and then `delays` if it has drawn those.
fn failed_once() -> impl Iterator<Item = (u64, Vec<Step>)> {
    FAILED_ONCE.lines().filter(|line| !line.contains(" chain #")).filter_map(|line| {
        let (number, theme) = line.split('#').next()?.trim().split_once(' ')?;
        let n = number.parse().expect("a line of seeds.txt begins with a number");
        let (theme, has_delays) = theme.strip_suffix(" delays").map_or((theme, false), |theme| (theme, true));
        let (theme, is_auto) = theme.strip_suffix(" auto").map_or((theme, false), |theme| (theme, true));
        let list = if theme == "devices" {
            action::steps_about(Theme::Devices, n, STEPS)
        } else if theme == "rules" {
            steps_with_rules(n)
        } else if theme == "card" {
            steps_with_card(n)
        } else if theme == "failing" {
            steps_with_failing_consumers(n)
        } else if theme == "delays" {
            steps_with_delays(n)
        } else if theme == "oversize" {
            large_steps(n)
        } else {
            action::steps(n, STEPS)
        };
        let list = if is_auto { action::with_auto_hold(list) } else { list };
        Some((n, if has_delays { delays::with_delays_and_purges(list, n) } else { list }))
    })
}

#[test]
#[ignore = "slow"]
fn seeds_that_failed_once_hold_now() {
    let tally = all(failed_once());
    assert!(tally.of("runs") > 0, "no line of seeds.txt was understood");
}

#[test]
#[ignore = "slow"]
fn what_was_promised_is_kept_through_everything_that_the_fixed_seeds_bring() {
    let about_devices = FIXED.map(|n| (n, action::steps_about(Theme::Devices, n, STEPS)));
    let about_all = FIXED.map(|n| (n, action::steps(n, STEPS)));
    let steps = action::with_auto_hold(action::steps(WITH_FAILED_CHECKPOINT, STEPS));
    let tally = all(about_devices.chain(about_all).chain([(WITH_FAILED_CHECKPOINT, steps)]));
    tally.require(&[
        "power cuts during a checkpoint",
        "power cuts during recovery",
        "kills during a checkpoint",
        "disk failures",
        "checkpoints",
        "checkpoints_failed",
        "pages_loaded",
        "steps with a full store",
        "refused: quota",
        "ring_waits",
        "dropped: congested",
        "redelivered",
        "dropped: oldest",
        "dropped: expired",
        "shared: moved",
        "shared: returned",
        "wills",
        "takeovers",
        "sessions expired",
        "windows trimmed",
        "jobs taken",
        "jobs purged",
        "jobs moved",
        "queues deleted",
        "dead letters",
        "copies browsed",
        "transactions done",
        "transactions without effect",
        "transactions timed out",
        "never written",
    ]);
}

fn steps_with_failing_consumers(n: u64) -> Vec<Step> {
    failing::with_failing_consumers(action::steps_about(Theme::Both, n, STEPS), n)
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_to_a_nack_or_with_a_clean_worker() {
    let seeds = seeds_in("TIDEGATE_SIM_FAILING_SEEDS").unwrap_or(WITH_FAILING_CONSUMERS);
    all(seeds.flat_map(|n| also_with_delays(steps_with_failing_consumers(n), n))).require(&[
        "NACKs on the durable subscription",
        "dead letters returned to the durable subscription",
        "QoS 2 jobs left by a clean worker",
    ]);
}

/// The runs of a campaign's seed. Every third one runs a second time, with delays and purges.
fn also_with_delays(list: Vec<Step>, n: u64) -> impl Iterator<Item = (u64, Vec<Step>)> {
    let second = n.is_multiple_of(3).then(|| delays::with_delays_and_purges(list.clone(), n));
    std::iter::once(list).chain(second).map(move |list| (n, list))
}

fn steps_with_delays(n: u64) -> Vec<Step> {
    delays::with_delays_and_purges(failing::with_failing_consumers(action::steps(n, STEPS), n), n)
}

#[test]
#[ignore = "slow"]
fn what_was_promised_is_kept_through_delays_and_purges() {
    let seeds = seeds_in("TIDEGATE_SIM_DELAY_SEEDS").unwrap_or(WITH_DELAYS);
    all(seeds.map(|n| (n, steps_with_delays(n)))).require(&[
        "steps with delayed messages",
        "steps with a paused queue",
        "purged for subscribers",
        "spared by a purge",
    ]);
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_a_delay_that_is_too_short() {
    is_noticed_in(steps_with_delays, Planted { halves_delay: true, ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn each_topic_keeps_what_its_rule_promises() {
    let tally = all(WITH_RULES.map(|n| (n, steps_with_rules(n))));
    tally.require(&[
        "QoS 0 kept and forwarded",
        "acknowledged early and lost",
        "power cuts",
        "restarts",
        "never written",
        "steps with a full store",
    ]);
}

#[test]
#[ignore = "slow"]
fn what_was_promised_is_kept_while_acknowledgements_are_held_automatically() {
    let steps = |n| match n % 4 {
        0 => steps_with_rules(n),
        1 => action::steps(n, STEPS),
        _ => action::steps_about(Theme::Devices, n, STEPS),
    };
    let tally = all(WITH_AUTO_HOLD.map(|n| (n, action::with_auto_hold(steps(n)))));
    tally.require(&["never written", "power cuts", "restarts", "redelivered"]);
}

#[test]
#[ignore = "slow"]
fn what_was_promised_is_kept_when_the_pools_of_memory_are_used_up() {
    let tally = all((1..21).map(|n| (n, action::with_full_pools(action::steps(n, STEPS)))));
    tally.require(&["redelivered", "jobs taken"]);
}

#[test]
fn what_was_promised_is_kept_through_a_few_seeds() {
    all((1..7).map(|n| (n, steps_by_turns(n)))).require(&["power cuts", "restarts", "redelivered"]);
}

/// Even seeds are about devices alone.
fn steps_by_turns(n: u64) -> Vec<Step> {
    if n.is_multiple_of(2) { action::steps_about(Theme::Devices, n, STEPS) } else { action::steps(n, STEPS) }
}

fn steps_with_rules(n: u64) -> Vec<Step> {
    action::with_rules(steps_by_turns(n))
}

fn steps_with_card(n: u64) -> Vec<Step> {
    card::with_card(steps_by_turns(n), n)
}

#[test]
#[ignore = "slow"]
fn whatever_becomes_of_a_second_disk_costs_no_message() {
    let tally = all(WITH_CARD.map(|n| (n, steps_with_card(n))));
    tally.require(&[
        "card: pulled out",
        "card: an older copy",
        "card: opened",
        "card: steps with messages there",
        "card: steps with messages unavailable",
        "card: steps with a full one",
        "power cuts during a checkpoint",
    ]);
}

/// Even seeds have a second disk.
fn large_steps(n: u64) -> Vec<Step> {
    let list = oversize::with_large_steps(action::steps_about(Theme::Both, n, STEPS), n);
    let list = if n.is_multiple_of(2) { card::with_card(list, n) } else { list };
    if n.is_multiple_of(5) { list } else { action::with_auto_hold(list) }
}

#[test]
#[ignore = "slow"]
fn what_was_promised_is_kept_through_steps_above_a_record() {
    let seeds = seeds_in("TIDEGATE_SIM_OVERSIZE_SEEDS").unwrap_or(WITH_LARGE_STEPS);
    all(seeds.map(|n| (n, large_steps(n)))).require(&[
        "unlogged batch: rounds",
        "unlogged batch: rounds on a full disk",
        "unlogged batch: power cuts",
        "unlogged batch: power cuts with a second disk",
        "unlogged batch: stops",
    ]);
}

/// Runs only with `TIDEGATE_SIM_SEEDS=from..to`. `TIDEGATE_SIM_RULES=1` adds topic rules,
/// `TIDEGATE_SIM_CARD=1` a second disk. Multiples of 5 begin with `durability.hold = "0ms"`, other seeds with
/// the default.
#[test]
fn campaign() {
    let Some(seeds) = seeds_in("TIDEGATE_SIM_SEEDS") else {
        return say_skipped("it runs only in its campaign");
    };
    let is_set = |name| std::env::var(name).is_ok();
    let has_rules = is_set("TIDEGATE_SIM_RULES");
    let has_card = is_set("TIDEGATE_SIM_CARD");
    let list = |n| match (has_rules, has_card) {
        (false, false) => action::steps(n, STEPS),
        (true, false) => steps_with_rules(n),
        (false, true) => steps_with_card(n),
        (true, true) => card::with_card(steps_with_rules(n), n),
    };
    let list = |n: u64| if n.is_multiple_of(5) { list(n) } else { action::with_auto_hold(list(n)) };
    all(seeds.flat_map(|n| also_with_delays(list(n), n)));
}

#[test]
#[ignore = "slow"]
fn a_seed_repeats_itself() {
    for n in 1..6 {
        let list = action::steps(n, STEPS);
        let once = || digest::of(|| run(&list, Planted::default()).map_err(|failure| failure.what));
        assert_eq!(once(), once(), "seed {n}");
    }
}

#[test]
fn the_digest_notices_a_changed_behaviour() {
    let list = steps_by_turns(2);
    let digest_of = |list: &[Step]| digest::of(|| run(list, Planted::default()).unwrap()).1;
    assert_eq!(digest_of(&list), digest_of(&list));
    assert_ne!(digest_of(&list), digest_of(&action::with_auto_hold(list.clone())));
}

/// Some seed must fail with the planted fault, and pass without it.
fn is_noticed(theme: Theme, planted: Planted) {
    is_noticed_in(|n| action::steps_about(theme, n, STEPS), planted);
}

fn is_noticed_in(steps: impl Fn(u64) -> Vec<Step>, planted: Planted) {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let noticed = (1..=PLANTED_SEEDS).find_map(|n| {
        let list = steps(n);
        let failure = run(&list, planted).err()?;
        run(&list, Planted::default()).is_ok().then_some((n, failure))
    });
    std::panic::set_hook(hook);
    let (n, failure) = noticed.expect("no seed notices the fault");
    println!("seed {n}, step {}: {}", failure.at, failure.what);
}

#[test]
fn the_simulation_notices_syncs_that_do_nothing() {
    is_noticed(Theme::Devices, Planted { lie_every: Some(3), ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_wal_space_that_is_used_again_before_the_checkpoint_is_durable() {
    let sabotage = Sabotage { release_early: true, ..Sabotage::default() };
    is_noticed(Theme::Devices, Planted { sabotage, ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_early_acknowledgements_that_a_stalled_disk_does_not_end() {
    is_noticed_in(steps_with_rules, Planted { trusts_disk: true, ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_a_second_disk_that_is_not_durable_before_the_store_refers_to_it() {
    is_noticed_in(steps_with_card, Planted { card_lies: true, ..Planted::default() });
}

#[test]
fn the_simulation_notices_acknowledgements_before_the_commit() {
    let sabotage = Sabotage { acknowledge_early: true, ..Sabotage::default() };
    is_noticed(Theme::Devices, Planted { sabotage, ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_broken_promises_while_acknowledgements_are_held_automatically() {
    let devices = |n| action::with_auto_hold(action::steps_about(Theme::Devices, n, STEPS));
    let sabotage = Sabotage { acknowledge_early: true, ..Sabotage::default() };
    is_noticed_in(devices, Planted { sabotage, ..Planted::default() });
    is_noticed_in(devices, Planted { lie_every: Some(3), ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_transactions_that_are_committed_in_two_steps() {
    let sabotage = Sabotage { split_batches: true, ..Sabotage::default() };
    is_noticed(Theme::Queues, Planted { sabotage, ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_prepared_transactions_that_are_not_stored() {
    let sabotage = Sabotage { rows_lost: Some(RowSpace::Prepared), ..Sabotage::default() };
    is_noticed(Theme::Queues, Planted { sabotage, ..Planted::default() });
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_decisions_that_are_not_stored() {
    let sabotage = Sabotage { rows_lost: Some(RowSpace::Decided), ..Sabotage::default() };
    is_noticed(Theme::Queues, Planted { sabotage, ..Planted::default() });
}

#[test]
fn the_simulation_notices_redeliveries_that_are_not_flagged_after_a_kill() {
    let sabotage = Sabotage { rows_frozen: Some(RowSpace::NamedQueue), ..Sabotage::default() };
    is_noticed(Theme::Queues, Planted { sabotage, ..Planted::default() });
}
