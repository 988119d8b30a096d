//! The ledger of a bridge with all features on. After every step it must balance, and its terms must agree
//! with what the devices, the operator and the wire have seen.

use std::collections::BTreeMap;

use tidegate_admin::report::ledger::BridgeStatus;
use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_bridge::link::backoff::Jitter;
use tidegate_model::api::Delivery;
use tidegate_model::limits::{Durability, Limits, Overflow, QueueLimits, TopicRule, WHOLE_DISK};
use tidegate_model::message::{MessageHead, Qos};
use tidegate_model::topic;

use super::world::{SECOND, World};
use super::{MINUTE, RINGS, Run, SINGLE, pick, random_links};
use crate::links::configured;

/// Seeds, if `TIDEGATE_LEDGER_SEEDS` does not say otherwise. `TIDEGATE_SEED` is the first.
const SEEDS_DEFAULT: u64 = 30;
const STEPS: u32 = 200;
const QUEUE: &str = "$bridge/dc";

/// What was seen from outside since the process started.
#[derive(Debug, Default)]
pub struct Observed {
    /// Publications on a topic of a rule.
    matched: u64,
    /// Positive PUBACKs that reached the gateway.
    acknowledged: u64,
    /// PUBLISH packets with QoS 0 that left it.
    sent_qos0: u64,
    purged: u64,
    moved_in: u64,
    moved_out: u64,
}

/// A planted silent drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A message leaves a queue past the ledger.
    Uncounted,
    /// The bridge settles a delivery that it has not sent.
    SettledUnsent,
    /// The bridge forgets a QoS 0 message.
    Forgotten,
}

impl Fault {
    /// It befalls this delivery.
    pub fn takes(self, delivery: &Delivery) -> bool {
        self == if delivery.id.is_some() { Self::SettledUnsent } else { Self::Forgotten }
    }
}

/// The first byte and the body of each packet.
fn packets(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&first, mut rest) = bytes.split_first()?;
        let body = tidegate_model::varint::take_bytes(&mut rest)?;
        bytes = rest;
        Some((first, body))
    })
}

impl Observed {
    pub fn published(&mut self, topic: &str, links: &[LinkConfig]) {
        let mut rules = links.iter().take(1).flat_map(|link| &link.out);
        self.matched += u64::from(rules.any(|rule| topic::matches(&rule.filter, topic)));
    }

    pub fn written(&mut self, bytes: &[u8]) {
        self.sent_qos0 += packets(bytes).filter(|(first, _)| first & 0xf6 == 0x30).count() as u64;
    }

    pub fn read(&mut self, bytes: &[u8]) {
        self.acknowledged +=
            packets(bytes).filter(|(first, body)| *first == 0x40 && body.len() == 2).count() as u64;
    }
}

pub fn status(world: &World) -> BridgeStatus {
    let [counted] = &world.broker.ledgers().collect::<Vec<_>>()[..] else { panic!("there is one bridge") };
    BridgeStatus::new(counted, Vec::new(), None)
}

/// The first thing that does not agree.
fn audit(world: &World) -> Option<String> {
    let (terms, seen, stats) = (status(world).ledger, &world.observed, world.broker.stats());
    let entered: u64 = terms.entered().iter().map(|(_, count)| count).sum();
    let left = terms.left().iter().map(|(_, count)| count).chain(terms.dropped.values()).sum::<u64>();
    // The broker publishes the wills itself.
    let matched = terms.matched.clamp(seen.matched, seen.matched + stats.wills);
    let pairs = [
        ("the equation", entered, left + terms.waiting),
        ("matched", terms.matched, matched),
        ("acknowledged", terms.acknowledged, seen.acknowledged),
        ("sent with QoS 0", terms.sent_qos0, seen.sent_qos0),
        ("dead letters", terms.dead_letters, stats.dead_letters),
        ("purged", terms.purged, seen.purged),
        ("moved in", terms.moved_in, seen.moved_in),
        ("moved out", terms.moved_out, seen.moved_out),
    ];
    // The packets on the wire do not tell how many messages they hold.
    let is_known = |what: &str| !(world.toggles_packs && ["acknowledged", "sent with QoS 0"].contains(&what));
    let (what, counted, expected) = pairs
        .into_iter()
        .filter(|(what, ..)| is_known(what))
        .find(|(_, counted, expected)| counted != expected)?;
    Some(format!("{what}: {counted}, not {expected}: {terms:?}"))
}

fn begin(seed: u64) -> Run {
    let random = &mut Jitter::new(seed);
    let hosts = [SINGLE, RINGS].concat();
    let overflow = pick(random, &[Overflow::DropHead, Overflow::DropTail]);
    let queue =
        QueueLimits { messages_max: pick(random, &[Some(20), None]), overflow, ..QueueLimits::default() };
    let in_memory = TopicRule {
        filter: "+/memory/#".into(),
        durability: Durability::Memory(1000),
        disk_part: WHOLE_DISK,
    };
    let limits = Limits { queue, topic_rules: vec![in_memory], ..Limits::default() };
    let mut world = World::new(seed, limits, random_links(random, &hosts));
    let device = world.connect("device", None);
    Run::of(world, hosts, device)
}

/// Beside the steps of the test of retained values: floods, expiry, refusals, removed rules and an operator.
fn step(run: &mut Run) {
    let world = &mut run.world;
    match world.random.between(0, 99) {
        0..=29 => {
            let topics =
                ["s/reading", "t/reading", "t/memory/a", "s/forbidden", "t/memory/forbidden", "local"];
            let (topic, qos) = (
                pick(&mut world.random, &topics),
                pick(&mut world.random, &[Qos::AtMostOnce, Qos::AtLeastOnce]),
            );
            let expires =
                pick(&mut world.random, &[None, Some(2)]).map(|secs| world.at().wall.plus_secs(secs));
            let counts = if qos == Qos::AtMostOnce { [1, 5, 5, 1200] } else { [1, 1, 3, 8] };
            for _ in 0..pick(&mut world.random, &counts) {
                world.publish(run.device, topic, "x", MessageHead { qos, expires, ..MessageHead::default() });
            }
        }
        30..=31 => {
            let mut links = configured(&world.configs());
            links.iter_mut().for_each(|link| link.out.retain(|rule: &Rule| rule.filter != "t/#"));
            world.reload(&links);
        }
        32..=37 => operate(world),
        _ => return run.step(),
    }
    let pause = world.random.between(0, SECOND);
    world.run(pause);
}

fn operate(world: &mut World) {
    let kind = world.random.between(0, 3);
    // The first call may only ask for a page.
    for _ in 0..3 {
        let (now, broker, seen) = (world.at(), &mut world.broker, &mut world.observed);
        let (done, counter) = match kind {
            0 => (broker.purge_some(QUEUE, now), &mut seen.purged),
            1 => (broker.move_some(QUEUE, Some("later"), now), &mut seen.moved_out),
            2 => (broker.move_some("later", Some(QUEUE), now), &mut seen.moved_in),
            _ => (broker.move_some("dead-letters", None, now), &mut seen.moved_in),
        };
        *counter += done.map_or(0, |progress| progress.done);
        world.run(0);
    }
}

/// Adds the terms that were ever above 0 to `seen`. Returns the first fault.
fn run(seed: u64, fault: Option<Fault>, seen: &mut BTreeMap<String, u64>) -> Option<String> {
    run_from(&mut begin(seed), seed, fault, seen)
}

fn run_from(
    run: &mut Run,
    seed: u64,
    fault: Option<Fault>,
    seen: &mut BTreeMap<String, u64>,
) -> Option<String> {
    for number in 0..STEPS {
        step(run);
        if number == STEPS - 20 {
            run.world.fault = fault;
        }
        if run.world.fault == Some(Fault::Uncounted) {
            run.world.broker.drop_uncounted();
        }
        if let Some(what) = audit(&run.world) {
            return Some(format!("seed {seed}, step {number}: {what}"));
        }
        status(&run.world).ledger.flat().into_keys().for_each(|term| *seen.entry(term).or_default() += 1);
    }
    run.world.run(10 * MINUTE);
    let queues = run.world.broker.queues().filter(|queue| queue.name.contains(QUEUE));
    let (queued, waiting) =
        (queues.map(|queue| queue.messages).sum::<u64>(), status(&run.world).ledger.waiting);
    let at_rest = (queued != waiting).then(|| format!("{waiting} wait, and {queued} are queued"));
    audit(&run.world).or(at_rest).map(|what| format!("seed {seed}, at rest: {what}"))
}

#[test]
fn the_ledger_balances_and_agrees_with_the_wire_after_every_step() {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, seeds) = (number("TIDEGATE_SEED", 1), number("TIDEGATE_LEDGER_SEEDS", SEEDS_DEFAULT));
    let mut seen = BTreeMap::new();
    for seed in first..first + seeds {
        eprintln!("seed {seed}");
        assert_eq!(run(seed, None, &mut seen), None);
    }
    eprintln!("{seeds} seeds of {STEPS} steps; steps with each term above 0: {seen:?}");
    let none = tidegate_admin::report::ledger::Terms::default();
    let terms = none.entered().into_iter().chain(none.left()).map(|(term, _)| term);
    let drops = ["dropped_qos0_offline", "dropped_qos0_congested", "dropped_queue_full", "dropped_refused"];
    for term in terms.chain(drops).filter(|_| seeds >= SEEDS_DEFAULT) {
        assert!(seen.contains_key(term), "the seeds bring no {term} about");
    }
}

#[test]
fn the_ledger_balances_though_packing_is_turned_on_and_off() {
    let mut packs = 0;
    for seed in 1..=SEEDS_DEFAULT / 2 {
        eprintln!("seed {seed}");
        let mut run = begin(seed);
        run.world.toggles_packs = true;
        assert_eq!(run_from(&mut run, seed, None, &mut BTreeMap::new()), None);
        packs += run.world.centrals.values().map(|central| central.packs.len()).sum::<usize>();
    }
    assert!(packs > 100, "{packs} packs");
}

#[test]
fn a_planted_silent_drop_is_caught() {
    for (fault, told) in [
        (Fault::Uncounted, "the equation"),
        (Fault::SettledUnsent, "acknowledged"),
        (Fault::Forgotten, "are queued"),
    ] {
        let caught = (1..=SEEDS_DEFAULT).find_map(|seed| run(seed, Some(fault), &mut BTreeMap::new()));
        let caught = caught.unwrap_or_else(|| panic!("no seed notices {fault:?}"));
        assert!(caught.split('{').next().unwrap().contains(told), "{fault:?}: {caught}");
        eprintln!("{fault:?}: {caught}");
    }
}
