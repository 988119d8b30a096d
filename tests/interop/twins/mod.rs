//! Nobody is worse off than with Mosquitto: one seeded site is played twice, and the *twins* are compared.
//!
//! The gateway of the first twin is Mosquitto, and what its clients have seen is recorded after each step.
//! The gateway of the second is tidegate. After each step it waits until its clients have seen as much. A
//! difference that stays fails the seed, unless the manual lists it: then it is *excused*, and counted.
//!
//! `TIDEGATE_TWIN_SEEDS=1..201` or `=7,19` runs other seeds than the suite's. Only then do devices refuse a
//! reading at a full window, since that depends on time. `TIDEGATE_TWIN_SITES` run side by side.

mod clients;
mod compare;
mod excuses;
mod process;
mod record;
mod site;
mod steps;
mod twin;
mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use super::tools::Tools;
use crate::harness::{Deadline, PATIENCE, Random, needs};
use compare::{Comparison, Difference};
use excuses::Excuse;
use record::Record;
use site::Site;
use steps::Step;
use twin::{Program, Twin};

/// Each of these seeds has found a fault.
const SUITE_SEEDS: &[u64] = &[2, 11, 13, 57, 79];
/// A site mostly waits.
const SITES_DEFAULT: usize = 32;
/// One slow sync can fill a window. So refusals fail a seed only if they come in so many plays in a row.
const REFUSING_PLAYS: usize = 2;
/// The pause between two looks at tidegate's twin grows by this much each time.
const POLL_STEP: Duration = Duration::from_millis(30);

/// What one seed has shown.
#[derive(Default)]
struct Verdict {
    faults: Vec<String>,
    excused: BTreeMap<Difference, Excuse>,
    late_subscriptions: usize,
    arrivals: usize,
    /// Readings that devices have refused, beyond their number behind Mosquitto.
    refusals: usize,
    /// Earlier plays of tidegate's twin that had refusals.
    repeats: usize,
    log: String,
}

/// A seed's draws, and how they are played.
struct Play<'a> {
    tools: &'a Tools,
    site: Site,
    steps: Vec<Step>,
    devices_refuse: bool,
}

#[test]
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
fn judge(tools: &Tools, seed: u64, devices_refuse: bool) -> Verdict {
    let mut random = Random::from_seed(seed);
    let site = Site::draw(&mut random);
    let steps = steps::draw(&mut random, &site);
    let play = Play { tools, site, steps, devices_refuse };
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    let ended = std::thread::scope(|scope| thread.spawn_scoped(scope, || play.both()).unwrap().join());
    let verdict =
        ended.unwrap_or_else(|_| Verdict { faults: vec!["a panic".to_owned()], ..Verdict::default() });
    if !verdict.faults.is_empty() {
        let steps: BTreeMap<_, _> = play.steps.iter().enumerate().collect();
        let faults = verdict.faults.join("\n");
        eprintln!("--- TIDEGATE_TWIN_SEEDS={seed}\n{:?}\n{steps:?}\n{faults}\n{}", play.site, verdict.log);
    }
    verdict
}

fn conclude(verdicts: &BTreeMap<u64, Verdict>) {
    let sum = |count: fn(&Verdict) -> usize| verdicts.values().map(count).sum::<usize>();
    let mut excused =
        BTreeMap::from([(excuses::LATE_SUBSCRIPTION, sum(|verdict| verdict.late_subscriptions))]);
    let mut failed = BTreeSet::new();
    for (seed, verdict) in verdicts {
        for excuse in verdict.excused.values() {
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
    let arrivals = sum(|verdict| verdict.arrivals);
    let repeats = sum(|verdict| verdict.repeats);
    eprintln!(
        "{} seeds, {arrivals} arrivals behind Mosquitto, {repeats} repeats for refusals",
        verdicts.len()
    );
    assert!(failed.is_empty(), "{} seeds failed: {failed:?}", failed.len());
    assert!(arrivals > 0, "nothing was compared");
}

impl Play<'_> {
    fn both(&self) -> Verdict {
        let records = self.on_mosquitto();
        let mut verdict = self.on_tidegate(&records);
        while verdict.refusals > 0 && verdict.faults.is_empty() {
            let plays = verdict.repeats + 1;
            if plays == REFUSING_PLAYS {
                verdict.faults.push(format!("devices refuse {} readings more", verdict.refusals));
            } else {
                verdict = Verdict { repeats: plays, ..self.on_tidegate(&records) };
            }
        }
        verdict
    }

    /// Returns the record after each step.
    fn on_mosquitto(&self) -> Vec<Record> {
        let mut twin = Twin::start(self.tools, &self.site, Program::Mosquitto, self.devices_refuse);
        let mut records = Vec::new();
        for &step in &self.steps {
            twin.play(step);
            twin.flush_bridge();
            twin.observe();
            records.push(twin.record.clone());
        }
        records
    }

    /// Ends at the first step that leaves a difference without an excuse.
    fn on_tidegate(&self, records: &[Record]) -> Verdict {
        let mut twin = Twin::start(self.tools, &self.site, Program::Tidegate, self.devices_refuse);
        let mut verdict = Verdict::default();
        for (index, (&step, mosquitto)) in self.steps.iter().zip(records).enumerate() {
            twin.play(step);
            let mut unexcused = Vec::new();
            for difference in self.catch_up(&mut twin, mosquitto) {
                match self.excuse(difference, mosquitto) {
                    Some(excuse) => verdict.excused.extend([(difference, excuse)]),
                    None => unexcused.push(difference),
                }
            }
            verdict.arrivals = mosquitto.arrived.values().map(Vec::len).sum();
            verdict.refusals = twin.record.refusals().saturating_sub(mosquitto.refusals());
            if let Some((first, more)) = unexcused.split_first() {
                let sent = &mosquitto.sent[first.number];
                verdict
                    .faults
                    .push(format!("step {index}, {step:?}: {first:?}, {sent:?}, {} more", more.len()));
                break;
            }
        }
        verdict.late_subscriptions = twin.late_subscriptions;
        verdict.log = twin.log();
        verdict.faults.extend(verdict.log.lines().filter(|line| line.contains("ERROR ")).map(str::to_owned));
        verdict
    }

    /// Waits until each difference has an excuse, or the patience ends. Returns the differences.
    fn catch_up(&self, twin: &mut Twin<'_>, mosquitto: &Record) -> Vec<Difference> {
        let deadline = Deadline::after(PATIENCE);
        let mut pause = Duration::ZERO;
        loop {
            twin.observe();
            let differences =
                Comparison { site: &self.site, mosquitto, tidegate: &twin.record }.differences();
            let are_excused =
                differences.iter().all(|difference| self.excuse(*difference, mosquitto).is_some());
            if are_excused || deadline.is_over() {
                return differences;
            }
            pause += POLL_STEP;
            std::thread::sleep(pause);
        }
    }

    fn excuse(&self, difference: Difference, record: &Record) -> Option<Excuse> {
        excuses::find(&self.site, difference, record)
    }
}
