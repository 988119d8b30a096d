//! Nobody is worse off than with Mosquitto: one seeded site is played twice, and the *twins* are compared.
//!
//! The gateway of the first twin is Mosquitto, and what its clients have seen is recorded after each step.
//! The gateway of the second is tidegate. After each step it waits until its clients have seen as much. A
//! difference that stays fails the seed, unless the manual lists it: then it is *excused*, and counted.
//!
//! `TIDEGATE_TWIN_SEEDS=1..201` or `=7,19` runs a *campaign* in place of the suite's seeds. Only then do
//! devices refuse a reading at a full window, since that depends on time. And only then does a bridge that
//! keeps its session have the default `subscriber_wait`, so that a needless wait shows as a delay.
//! A campaign also has the time for kills, and for the default `will_grace`. `TIDEGATE_TWIN_SITES`
//! run side by side.
//!
//! Each seed also draws the [`Board`] of tidegate's gateway, and so its default limits.

mod clients;
mod compare;
mod excuses;
mod packets;
mod process;
mod record;
mod site;
mod steps;
mod strict_lines;
mod topic_lines;
mod twin;
mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use tidegate_model::BrokerConfig;

use super::tools::Tools;
use crate::harness::{Board, PATIENCE, Random, needs};
use compare::{Comparison, Difference};
use excuses::Excuse;
use packets::PacketLog;
use process::{SubscriberWait, Waits};
use record::Record;
use site::{Setup, Site};
use steps::Step;
use twin::{Program, Stalled, Twin};

/// Each of these seeds has found a fault, or a difference that the manual lacked.
const SUITE_SEEDS: &[u64] = &[2, 11, 13, 57, 79, 8033, 30028, 40003, 40053, 60012, 60094, 61038];
/// A site mostly waits. With many more on two busy cores, logins time out and windows fill.
const SITES_DEFAULT: usize = 28;
/// One slow sync can fill a window. So refusals fail a seed only if they come in so many plays in a row.
const REFUSING_PLAYS: usize = 2;
/// Mosquitto's own bridge sometimes stalls, which says nothing about tidegate. A seed has so many tries.
const STALLING_PLAYS: usize = 5;
const SHORT_WILL_GRACE: Duration = Duration::from_secs(3);
/// The pause between two looks at tidegate's twin grows by this much each time.
const POLL_STEP: Duration = Duration::from_millis(30);
/// With the default `subscriber_wait`, a message may be so much later than behind Mosquitto.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// Packs trade time for bytes, so only a message that has outlasted the default `subscriber_wait` is missing.
const PACKED_DELAY_MAX: Duration = Duration::from_secs(660);

/// What one seed has shown.
#[derive(Default)]
struct Verdict {
    faults: Vec<String>,
    excused: BTreeMap<Difference, Excuse>,
    /// For differences that are about no message.
    other_excuses: Vec<Excuse>,
    /// The most that a step has taken longer than behind Mosquitto.
    delay: Duration,
    arrivals: usize,
    /// Readings that devices have refused, beyond their number behind Mosquitto.
    refusals: usize,
    /// Earlier plays of tidegate's twin that had refusals.
    repeats: usize,
    /// Earlier plays in which Mosquitto's bridge stalled.
    stalls: usize,
    log: String,
}

/// A seed's draws, and how they are played.
struct Play<'a> {
    tools: &'a Tools,
    site: Site,
    steps: Vec<Step>,
    devices_refuse: bool,
    waits: Waits,
    board: Board,
}

/// Mosquitto's twin after a step.
#[derive(Clone)]
struct Baseline {
    record: Record,
    /// Until all had arrived.
    took: Duration,
}

#[test]
#[ignore = "slow"]
fn nobody_is_worse_off_than_behind_mosquitto() {
    let Some(tools) = Tools::find() else { return };
    needs::descriptors();
    let chosen = std::env::var("TIDEGATE_TWIN_SEEDS").ok().map(|text| parse_seeds(&text));
    let sites = std::env::var("TIDEGATE_TWIN_SITES").map_or(SITES_DEFAULT, |text| text.parse().unwrap());
    let seeds = Mutex::new(chosen.as_deref().unwrap_or(SUITE_SEEDS).iter().copied());
    let next_seed = || seeds.lock().unwrap().next();
    let verdicts = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..sites {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let verdict = judge(&tools, seed, chosen.is_some());
                    verdicts.lock().unwrap().insert(seed, verdict);
                }
            });
        }
    });
    conclude(&verdicts.into_inner().unwrap());
}

fn parse_seeds(text: &str) -> Vec<u64> {
    let seed = |text: &str| text.parse::<u64>().expect("TIDEGATE_TWIN_SEEDS is like 1..201 or 7,19");
    match text.split_once("..") {
        Some((first, end)) => (seed(first)..seed(end)).collect(),
        None => text.split(',').map(seed).collect(),
    }
}

/// Plays a seed on a thread of its own, so that a panic names the seed and ends no other.
fn judge(tools: &Tools, seed: u64, is_campaign: bool) -> Verdict {
    let mut random = Random(seed);
    let mut site = Site::draw(&mut random);
    let mut steps = steps::draw(&mut random, &mut site);
    if is_campaign {
        steps::draw_kills(&mut steps, &mut random);
    }
    // Without its session a bridge rightly waits for ten minutes.
    let keeps_default = is_campaign && steps::keep_the_session(&steps, &site);
    let subscriber = if keeps_default { SubscriberWait::Default } else { SubscriberWait::Short };
    let default_grace = Duration::from_secs(BrokerConfig::default().will_grace_secs.into());
    let will_grace = if is_campaign { default_grace } else { SHORT_WILL_GRACE };
    let waits = Waits { subscriber, will_grace };
    let board = Board::draw(seed);
    let play = Play { tools, site, steps, devices_refuse: is_campaign, waits, board };
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    let ended = std::thread::scope(|scope| thread.spawn_scoped(scope, || play.verdict()).unwrap().join());
    let verdict =
        ended.unwrap_or_else(|_| Verdict { faults: vec!["a panic".to_owned()], ..Verdict::default() });
    if !verdict.faults.is_empty() {
        let steps: BTreeMap<_, _> = play.steps.iter().enumerate().collect();
        let faults = verdict.faults.join("\n");
        eprintln!(
            "--- TIDEGATE_TWIN_SEEDS={seed}\n{board:?}\n{:?}\n{steps:?}\n{faults}\n{}",
            play.site, verdict.log
        );
    }
    verdict
}

fn conclude(verdicts: &BTreeMap<u64, Verdict>) {
    let sum = |count: fn(&Verdict) -> usize| verdicts.values().map(count).sum::<usize>();
    let mut excused = BTreeMap::<Excuse, usize>::new();
    let mut failed = BTreeSet::new();
    for (seed, verdict) in verdicts {
        for excuse in verdict.excused.values().chain(&verdict.other_excuses) {
            *excused.entry(*excuse).or_default() += 1;
        }
        for fault in &verdict.faults {
            eprintln!("seed {seed}: {fault}");
            failed.insert(seed);
        }
    }
    for (excuse, count) in excused {
        eprintln!("excused {count} times: {excuse}");
    }
    if let Some((seed, slowest)) = verdicts.iter().max_by_key(|(_, verdict)| verdict.delay) {
        eprintln!("the longest delay is {:.1?}, with seed {seed}", slowest.delay);
    }
    let arrivals = sum(|verdict| verdict.arrivals);
    let repeats = sum(|verdict| verdict.repeats);
    let stalls = sum(|verdict| verdict.stalls);
    let on_boards = verdicts.keys().filter(|seed| Board::draw(**seed) != Board::ThisMachine).count();
    eprintln!(
        "{} seeds, {on_boards} on small boards, {arrivals} arrivals behind Mosquitto, {repeats} repeats for \
         refusals, {stalls} for a stalled Mosquitto",
        verdicts.len()
    );
    assert!(failed.is_empty(), "{} seeds failed: {failed:?}", failed.len());
    assert!(arrivals > 0, "nothing was compared");
}

impl Baseline {
    /// How much longer the same step has taken at the other twin so far.
    fn delay_of(&self, twin: &Twin<'_>) -> Duration {
        twin.began_at.elapsed().saturating_sub(self.took)
    }
}

impl Verdict {
    fn compare_packets(&mut self, mosquitto: &PacketLog, tidegate: &PacketLog) {
        for packets::Received { client, packet } in tidegate.beyond(mosquitto) {
            match excuses::for_packet(&packet) {
                Some(excuse) => self.other_excuses.push(excuse),
                None => self.faults.push(format!("{client} gets {packet:02x?} only from tidegate")),
            }
        }
        for property in tidegate.unlisted_connack_properties() {
            self.faults.push(format!("CONNACK has {property:?}"));
        }
    }
}

impl Play<'_> {
    fn verdict(&self) -> Verdict {
        for stalls in 0..STALLING_PLAYS {
            if let Ok(verdict) = self.both() {
                return Verdict { stalls, ..verdict };
            }
        }
        panic!("Mosquitto's bridge stalls in each play");
    }

    /// The twins play at the same time, Mosquitto's ahead.
    fn both(&self) -> Result<Verdict, Stalled> {
        let packets = &PacketLog::default();
        let mut baselines = Vec::new();
        let mut verdict = std::thread::scope(|scope| {
            let (sender, receiver) = sync_channel(self.steps.len());
            let mosquitto = scope.spawn(move || self.on_mosquitto(&sender, packets));
            let verdict = self.on_tidegate(
                receiver.into_iter().inspect(|baseline| baselines.push(baseline.clone())),
                packets,
            );
            match mosquitto.join().unwrap() {
                Err(Stalled) if verdict.faults.is_empty() => Err(Stalled),
                _ => Ok(verdict),
            }
        })?;
        while verdict.refusals > 0 && verdict.faults.is_empty() {
            let plays = verdict.repeats + 1;
            if plays == REFUSING_PLAYS {
                verdict.faults.push(format!("devices refuse {} readings more", verdict.refusals));
            } else {
                verdict = Verdict { repeats: plays, ..self.on_tidegate(baselines.iter().cloned(), packets) };
            }
        }
        Ok(verdict)
    }

    fn on_mosquitto(&self, baselines: &SyncSender<Baseline>, packets: &PacketLog) -> Result<(), Stalled> {
        let mut twin =
            Twin::start(self.tools, &self.site, Program::Mosquitto, self.devices_refuse, packets.clone());
        for &step in &self.steps {
            twin.play(step);
            twin.flush_bridge()?;
            twin.observe_arrivals();
            twin.observe_retained();
            let baseline = Baseline { record: twin.record.clone(), took: twin.began_at.elapsed() };
            // The other twin has ended at a fault.
            if baselines.send(baseline).is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Ends at the first step that leaves a difference without an excuse.
    fn on_tidegate(&self, baselines: impl Iterator<Item = Baseline>, packets: &PacketLog) -> Verdict {
        let mut twin = Twin::start(
            self.tools,
            &self.site,
            Program::Tidegate(self.waits, self.board),
            self.devices_refuse,
            PacketLog::default(),
        );
        let mut verdict = Verdict::default();
        for (index, (&step, baseline)) in self.steps.iter().zip(baselines).enumerate() {
            let mosquitto = &baseline.record;
            twin.play(step);
            let mut unexcused = Vec::new();
            for difference in self.catch_up(&mut twin, &baseline) {
                match self.excuse(difference, mosquitto, &twin) {
                    Some(excuse) => verdict.excused.extend([(difference, excuse)]),
                    None => unexcused.push(difference),
                }
            }
            let delay = baseline.delay_of(&twin);
            verdict.delay = verdict.delay.max(delay);
            verdict.arrivals = mosquitto.arrived.values().map(Vec::len).sum();
            verdict.refusals = twin.record.refusals().saturating_sub(mosquitto.refusals());
            if let Some((first, more)) = unexcused.split_first() {
                let sent = &mosquitto.sent[first.number];
                let when = format!("step {index}, {step:?}, {delay:.0?} after Mosquitto");
                verdict.faults.push(format!("{when}: {first:?}, {sent:?}, {} more", more.len()));
                break;
            }
        }
        verdict.compare_packets(packets, &twin.packets);
        verdict.other_excuses.extend(&twin.excused);
        verdict.log = twin.log();
        verdict.faults.extend(verdict.log.lines().filter(|line| line.contains("ERROR ")).map(str::to_owned));
        verdict
    }

    /// Waits until each difference has an excuse, or the twin is too late. Returns the differences.
    fn catch_up(&self, twin: &mut Twin<'_>, baseline: &Baseline) -> Vec<Difference> {
        let site = &self.site;
        let mosquitto = &baseline.record;
        let are_excused = |differences: &[Difference], twin: &Twin<'_>| {
            differences.iter().all(|difference| self.excuse(*difference, mosquitto, twin).is_some())
        };
        let mut pause = Duration::ZERO;
        loop {
            let left = self.delay_max().saturating_sub(baseline.delay_of(twin));
            twin.observe_arrivals();
            let mut differences = Comparison { site, mosquitto, tidegate: &twin.record }.of_arrivals();
            // Not sooner, or the test's own subscription would end the wait that it measures.
            if are_excused(&differences, twin) {
                twin.observe_retained();
                differences.extend(Comparison { site, mosquitto, tidegate: &twin.record }.of_retained());
            }
            if are_excused(&differences, twin) || left.is_zero() {
                return differences;
            }
            pause += POLL_STEP;
            std::thread::sleep(pause.min(left));
        }
    }

    fn delay_max(&self) -> Duration {
        match (self.waits.subscriber, self.site.setup) {
            (SubscriberWait::Short, _) => PATIENCE,
            (SubscriberWait::Default, Setup::InitMetered) => PACKED_DELAY_MAX,
            (SubscriberWait::Default, Setup::Init | Setup::MosquittoConf) => DELAY_MAX,
        }
    }

    fn excuse(&self, difference: Difference, record: &Record, twin: &Twin<'_>) -> Option<Excuse> {
        let for_gap = || excuses::for_gap(&self.site, difference, record);
        excuses::find(&self.site, difference, record)
            .or_else(|| twin.has_met_gap(difference.number).then(for_gap)?)
    }
}
