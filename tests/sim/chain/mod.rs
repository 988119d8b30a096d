//! The whole way of a message: device, gateway, uplink, central broker, unpacker, consumer. See
//! `../README.md`.
//!
//! A seed draws the machines and the features (`setup`), then minutes of traffic and faults (`faults`,
//! `unpacker`, `exclude`, `no_room`, `flow`, `links`). Then all is healthy, and `checks` compares what has arrived with
//! what was promised (`model`, `ends`, `values`, `waits`, `ages`, `reports`) and with what was counted (`ledgers`).
//! Each seed has a second run, with deadlines and `[presence]` (`control_room`).

mod ages;
mod budget;
mod checks;
mod control_room;
mod copies;
mod ends;
mod exclude;
mod faults;
mod flow;
mod ledgers;
mod links;
mod model;
mod no_room;
mod pack_off;
mod planted;
mod reports;
mod setpoints;
mod setup;
mod unpacker;
mod values;
mod waits;
mod world;

use exclude::Excluder;
use faults::Fault;
use model::{Exclusion, Kind};
use unpacker::Operator;
use world::{Role, World};

use crate::kit::link::Planted;
use crate::kit::{CheckResult, NEVER, Random, SECOND, Tally, digest, seeds, trace};

/// Seeds that every run of the tests repeats.
const FIXED: std::ops::Range<u64> = 1..41;
/// Seconds of traffic and faults.
const SECONDS: u64 = 240;
/// Readings that each site adds before all is healthy.
const BACKLOG: u64 = 120;

impl World {
    fn play(&mut self, seed: u64) -> CheckResult {
        let mut operator = Operator::new(seed, &self.setup);
        let mut excluder = Excluder::new(seed);
        let mut setpoints = Random(seed ^ (23 << 32));
        let mut without_room = Random(seed ^ (37 << 32));
        let mut links = Random(seed ^ (62 << 32));
        let mut valves = Random(seed ^ (105 << 32));
        let raises = self.draw_raises(&mut Random(seed ^ (41 << 32)));
        self.warm_up()?;
        // A run with a few frequent kinds of fault finds more than one with all kinds, each rare.
        let mut faults: Vec<Fault> = Fault::ALL.into_iter().filter(|_| self.random.one_in(3)).collect();
        faults.push(*self.random.pick(&Fault::ALL));
        let one_in = *self.random.pick(&[4, 10, 25]);
        let mut healthy_at = 0;
        if self.setup.receipts && self.later.one_in(2) {
            for broker in &mut self.scripted {
                broker.loses_packs = Some(Random(self.later.number()));
            }
        }
        for second in 0..SECONDS {
            for site in 0..self.sites.len() {
                self.add_traffic(site);
            }
            self.change_setpoints(&mut setpoints);
            self.add_commands_without_room(&mut without_room);
            self.command_valves(&mut valves);
            // Faults meet messages in flight.
            let longest = *self.random.pick(&[20_000, 200_000, SECOND]);
            let delay = self.random.below(longest);
            self.run(delay)?;
            self.change_links(&mut links)?;
            if self.random.one_in(one_in) || second + 1 == SECONDS {
                let fault = *self.random.pick(&faults);
                healthy_at = healthy_at.max(self.net.now + self.inject(fault) + SECOND);
            }
            self.run(SECOND - delay)?;
            healthy_at = healthy_at.max(operator.work(self));
            healthy_at = healthy_at.max(excluder.work(self));
            healthy_at = healthy_at.max(self.raise_due_limits(&raises, second));
            if second % 5 == 0 {
                self.check_headlines()?;
            }
        }
        for (site, variant) in (0..self.sites.len()).flat_map(|site| (0..BACKLOG).map(move |n| (site, n))) {
            self.publish(site, Kind::Reading, variant);
        }
        self.run(healthy_at.saturating_sub(self.net.now))?;
        for broker in &mut self.scripted {
            broker.loses_packs = None;
        }
        trace(self.net.now, "world", format_args!("all is healthy"));
        self.reach_harbour(&mut links);
        self.lift_budgets()?;
        self.check_drain()?;
        self.check_fresh_messages()?;
        self.check_nats()?;
        self.check_commands_without_room(&mut without_room)?;
        self.check_raised_limits(&raises)?;
        self.send_many_commands()?;
        self.check_losses()?;
        self.check_reports()?;
        self.end_excludes()?;
        self.check_unpacker()?;
        operator.excuse_lost_values(self);
        self.check_retained()?;
        self.check_setpoints()?;
        self.check_excluded_values(&excluder)?;
        self.check_resend()
    }

    /// All subscribe, and some messages go the whole way.
    fn warm_up(&mut self) -> CheckResult {
        self.run(30 * SECOND)?;
        if let Some(auditor) = self.clients.get_mut(&Role::Auditor) {
            auditor.go_offline(NEVER, &mut self.net);
        }
        for (site, variant) in (0..self.sites.len()).flat_map(|site| (0..3).map(move |n| (site, n))) {
            self.publish(site, Kind::Reading, variant);
        }
        self.run(20 * SECOND)?;
        self.is_warming_up = false;
        self.run(10 * SECOND)
    }
}

/// The fault is planted in the bridges of the sites.
fn run(seed: u64, planted: Option<Planted>) -> Result<Tally, String> {
    let mut world = World::new(seed);
    let sites = world.sites.len();
    for gateway in &mut world.gateways[..sites] {
        gateway.faults.planted = planted;
    }
    trace(0, "world", format_args!("{:?}", world.setup));
    let played = seeds::catch(|| world.play(seed));
    played.map_err(|what| format!("chain, seed {seed}, at {} s: {what}", world.net.now / SECOND))?;
    let arrived = world.model.messages.iter().filter(|message| message.arrived_at.is_some());
    world.tally.count("messages arrived", arrived.count() as u64);
    let excluded = world.model.messages.iter().filter(|message| message.exclusion == Exclusion::Excluded);
    world.tally.count("messages excluded", excluded.count() as u64);
    for cause in world.model.excused_losses() {
        world.tally.count(format!("messages excused: {cause:?}"), 1);
    }
    world.tally.count("runs", 1);
    Ok(world.tally)
}

fn run_all(seeds: impl Iterator<Item = u64> + Send) -> Tally {
    seeds::on_all_cores(seeds.map(|seed| (seed, ())), |seed, ()| run(seed, None))
}

#[test]
#[ignore = "slow"]
fn every_acknowledged_message_goes_the_whole_way() {
    let failed_once =
        seeds::FAILED_ONCE.lines().filter_map(|line| line.split_once(" chain ")?.0.parse().ok());
    let tally = run_all(FIXED.chain(failed_once));
    tally.require(&[
        "headline: all is well",
        "retained values compared",
        "setpoints compared",
        "dead letters: forbidden",
        "fault: broker forgets",
        "fault: broker is full",
        "fault: consumer is late without its session",
        "fault: gateway loses power",
        "fault: unpacker loses power",
        "fault: central loses power",
        "operator: restore",
        "unpacker: beside",
        "unpacker: central",
        "unpacker: restore",
        "unpacker: emptied",
        "unpacker: reload",
        "unpacker: date is set",
        "fresh messages that can expire",
        "packs with receipts lost",
        "NAT: interval found",
        "messages counted: Expired",
        "messages counted: QueueFull",
        "messages counted: NoSubscriber",
        "messages excluded",
        "exclude: reload",
        "exclude: restart",
        "exclude: plain backlog in an outage",
        "exclude: packed backlog in an outage",
        "exclude: retained values left alone",
        "sharding",
        "failover",
        "budget: holds messages",
    ]);
}

/// A few seeds, or those of `TIDEGATE_CHAIN_SEEDS=from..to`.
#[test]
fn any_seeds() {
    let seeds = seeds::seeds_in("TIDEGATE_CHAIN_SEEDS").unwrap_or(1..4);
    assert!(run_all(seeds.clone()).of("runs") > 0);
    assert!(control_room::run_all(seeds).of("runs") > 0);
}

/// The remedy of forwarding-details.md, "Dead letters". In this seed the unpacker's backlog crawls without it.
#[test]
#[ignore = "slow"]
fn rate_max_keeps_the_speed_where_a_rate_limit_would_hide_a_forbidden_message() {
    const SEED: u64 = 1755;
    let mut world = World::new(SEED);
    let limit = world.setup.behaviour.unwrap().rate_max.unwrap();
    world.reload_unpacker(&format!("rate_max = {}", limit - 1));
    world.play(SEED).unwrap();
    assert_eq!(world.tally.of(checks::SLOW_AT_RATE_LIMIT), 0);
}

#[test]
#[ignore = "slow"]
fn a_seed_repeats_itself() {
    for seed in 1..4 {
        let once = || digest::of(|| run(seed, None));
        assert_eq!(once(), once());
    }
}

#[test]
fn a_message_that_is_settled_before_its_acknowledgement_is_noticed() {
    assert!(
        FIXED
            .into_iter()
            .any(|seed| run(seed, Some(Planted::SettlesEarly)).is_err_and(|what| what.contains(": lost: ")))
    );
}
