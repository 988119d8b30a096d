//! The ledger of a bridge with all features on. After every step it must balance, and its terms must agree
//! with what the devices, the operator and the wire have seen.

use tidegate_bridge::config::DenialPolicy;
use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::status::{BridgeStatus, DenialOutcome, LedgerCounts, LinkSnapshot};
use tidegate_model::{Durability, Overflow, QueueLimits, TopicRule};

use super::retained::{RINGS, Run, SINGLE, random_links};
use super::*;
use crate::kit::CheckResult;
use crate::kit::link::Planted;
use crate::kit::mqtt::{self, Packet};
use crate::kit::net::{Captured, Socket};
use crate::kit::process::COMMIT_MICROS_MAX;
use crate::kit::scripted::{Trouble, TroubleAnswer};

/// Seeds, if `TIDEGATE_LEDGER_SEEDS` does not say otherwise. `TIDEGATE_SEED` is the first.
const SEEDS_DEFAULT: u64 = 30;
const STEPS: u32 = 200;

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
    /// The incomplete packet of each direction of each connection.
    partial: BTreeMap<(Socket, bool), Vec<u8>>,
}

/// A planted silent drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A message leaves a queue past the ledger.
    Uncounted,
    InLink(Planted),
}

impl Observed {
    pub fn published(&mut self, topic: &str, links: &[LinkConfig]) {
        let mut rules = links.iter().take(1).flat_map(|link| &link.out);
        self.matched += u64::from(rules.any(|rule| mqtt::matches(&rule.filter, topic)));
    }

    pub fn captured(&mut self, Captured { socket, is_written, bytes }: Captured) {
        let input = self.partial.entry((socket, is_written)).or_default();
        input.extend(bytes);
        while let Some(Packet { kind, flags, body }) = Packet::take(input) {
            self.sent_qos0 += u64::from(is_written && kind == mqtt::PUBLISH && flags & 6 == 0);
            self.acknowledged += u64::from(!is_written && kind == mqtt::PUBACK && body[2] == 0);
        }
    }
}

pub fn status(world: &World) -> BridgeStatus {
    let bridges: Vec<BridgeStatus> = world.broker().bridges(Default::default()).collect();
    let [bridge] = bridges.try_into().expect("there is one bridge");
    bridge
}

fn audit(world: &World) -> CheckResult {
    let terms = status(world).ledger;
    let seen = &world.observed;
    let broker = world.broker();
    let stats = broker.stats();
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
    match pairs.into_iter().find(|(what, counted, expected)| is_known(what) && counted != expected) {
        Some((what, counted, expected)) => Err(format!("{what}: {counted}, not {expected}: {terms:?}")),
        None => Ok(()),
    }
}

fn draw_on_denial(links: Vec<LinkConfig>, random: &mut Random) -> Vec<LinkConfig> {
    let on_denial = *random.pick(&[DenialPolicy::DeadLetter, DenialPolicy::Retry]);
    links.into_iter().map(|link| LinkConfig { on_denial, ..link }).collect()
}

fn begin(seed: u64) -> Run {
    let random = &mut Random(seed);
    let hosts = [SINGLE, RINGS].concat();
    let overflow = *random.pick(&[Overflow::DropHead, Overflow::DropTail]);
    let queue =
        QueueLimits { messages_max: *random.pick(&[Some(20), None]), overflow, ..QueueLimits::default() };
    let in_memory = TopicRule {
        filter: "+/memory/#".into(),
        durability: Durability::Memory(1000),
        disk_part: WHOLE_DISK,
    };
    let limits = BrokerConfig { queue, topic_rules: vec![in_memory], ..limits() };
    let mut links = draw_on_denial(random_links(random, &hosts), random);
    for rule in links.iter_mut().flat_map(|link| &mut link.out) {
        rule.last_value_only = rule.qos == QOS0 && !rule.keep_qos0 && seed.is_multiple_of(2);
    }
    let mut world = World::new(seed, limits, links);
    world.net.capture = Some(Vec::new());
    Run::of(world, hosts)
}

/// Beside the steps of the test of retained values: floods, expiry, refusals, a central ACL that denies
/// everything, removed rules and an operator.
fn step(run: &mut Run) {
    let world = &mut run.world;
    match world.random.between(0, 99) {
        0..=29 => {
            let topics =
                ["s/reading", "t/reading", "t/memory/a", "s/forbidden", "t/memory/forbidden", "local"];
            let topic = *world.random.pick(&topics);
            let qos = *world.random.pick(&[QOS0, QOS1]);
            let expires = world.random.pick(&[None, Some(2)]).map(|secs| world.at().wall.plus_secs(secs));
            let counts = if qos == QOS0 { [1, 5, 5, 1200] } else { [1, 1, 3, 8] };
            for _ in 0..*world.random.pick(&counts) {
                world.publish(
                    world.device,
                    topic,
                    "x",
                    MessageHead { qos, expires, ..MessageHead::default() },
                );
            }
        }
        30..=31 => {
            let mut links = world.configured();
            for link in &mut links {
                link.out.retain(|rule: &Rule| rule.filter != "t/#");
            }
            world.reload(links);
        }
        32..=37 => operate(world),
        38 => {
            let until = world.net.now + world.random.between(0, 30 * SECOND);
            let answer = TroubleAnswer::Code(0x87);
            world.central("a").broker.trouble =
                Some(Trouble { packet: mqtt::PUBLISH, answer, alternates: false, until });
        }
        39..=41 => {
            let links = draw_on_denial(world.configured(), &mut world.random);
            world.reload(links);
        }
        _ => return run.step(),
    }
    let pause = world.random.between(0, SECOND);
    world.run(pause);
}

fn operate(world: &mut World) {
    let kind = world.random.between(0, 3);
    // The first call may only ask for a page.
    for _ in 0..3 {
        let now = world.at();
        let seen = &mut world.observed;
        let mut hub = world.gateway.process.as_ref().unwrap().hub();
        let broker = hub.broker_mut();
        let (queue, action, counter) = match kind {
            0 => (QUEUE, SearchAction::Purge, &mut seen.purged),
            1 => (QUEUE, SearchAction::Move(Some("later")), &mut seen.moved_out),
            2 => ("later", SearchAction::Move(Some(QUEUE)), &mut seen.moved_in),
            _ => ("dead-letters", SearchAction::Move(None), &mut seen.moved_in),
        };
        let done = broker.resume_search(queue, &Default::default(), action, usize::MAX, now);
        *counter += done.map_or(0, |progress| progress.done);
        drop(hub);
        // A page is loaded with the next commit.
        world.run(COMMIT_MICROS_MAX + 200);
    }
}

fn is_denial_retried(link: &LinkSnapshot) -> bool {
    link.progress.last_refusal.as_ref().is_some_and(|last| last.denial == Some(DenialOutcome::Queued))
}

/// Counts the steps with each term above 0. Fails at the first thing that does not agree.
fn play(mut run: Run, fault: Option<Fault>) -> Result<Tally, String> {
    let mut tally = Tally::default();
    for number in 0..STEPS {
        step(&mut run);
        match fault {
            Some(Fault::InLink(planted)) if number == STEPS - 20 => {
                run.world.gateway.faults.planted = Some(planted)
            }
            Some(Fault::Uncounted) if number >= STEPS - 20 => run.world.broker().drop_uncounted(),
            _ => {}
        }
        audit(&run.world).map_err(|what| format!("step {number}: {what}"))?;
        for term in status(&run.world).ledger.flat().into_keys() {
            tally.count(term, 1);
        }
        if run.world.sum(|link| u64::from(is_denial_retried(&link))) > 0 {
            tally.count("retried denials", 1);
        }
    }
    run.world.run(10 * MINUTE);
    audit(&run.world).map_err(|what| format!("at rest: {what}"))?;
    let waiting = status(&run.world).ledger.waiting;
    let queued: u64 = run
        .world
        .broker()
        .queues()
        .filter(|queue| queue.name.contains(QUEUE))
        .map(|queue| queue.messages)
        .sum();
    if queued != waiting {
        return Err(format!("at rest: {waiting} wait, and {queued} are queued"));
    }
    tally.count("packs", run.world.centrals.values().map(|central| central.packs.len() as u64).sum());
    Ok(tally)
}

#[test]
#[ignore = "slow"]
fn the_ledger_balances_and_agrees_with_the_wire_after_every_step() {
    let count = seeds::number("TIDEGATE_LEDGER_SEEDS", SEEDS_DEFAULT);
    let tally = seeds::run_all(seeds::first(count), |seed| play(begin(seed), None).unwrap());
    if count >= SEEDS_DEFAULT {
        let terms = LedgerCounts::default();
        for (term, _) in terms.entered().into_iter().chain(terms.left()) {
            tally.require(&[term]);
        }
        tally.require(&[
            "dropped_qos0_offline",
            "dropped_qos0_congested",
            "dropped_queue_full",
            "dropped_refused",
            "retried denials",
        ]);
    }
}

#[test]
#[ignore = "slow"]
fn the_ledger_balances_though_packing_is_turned_on_and_off() {
    let tally = seeds::run_all(1..=SEEDS_DEFAULT / 2, |seed| {
        let mut run = begin(seed);
        run.world.toggles_packs = true;
        play(run, None).unwrap()
    });
    assert!(tally.of("packs") > 100);
}

#[test]
#[ignore = "slow"]
fn a_planted_silent_drop_is_caught() {
    for (fault, expected) in [
        (Fault::Uncounted, "the equation"),
        (Fault::InLink(Planted::SettlesUnsent), "acknowledged"),
        (Fault::InLink(Planted::ForgetsQos0), "are queued"),
    ] {
        let caught = (1..=SEEDS_DEFAULT).find_map(|seed| play(begin(seed), Some(fault)).err());
        let caught = caught.unwrap_or_else(|| panic!("no seed notices {fault:?}"));
        assert!(caught.split('{').next().unwrap().contains(expected), "{fault:?}: {caught}");
    }
}
