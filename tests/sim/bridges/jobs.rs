//! A named queue that a bridge forwards, through rejections, cuts, kills and changes of a ring.

use tidegate_model::{QueueDef, QueueLimits};

use super::*;

const JOBS: &str = "$queue/jobs";
const REMOTE_TOPIC: &str = "s/jobs";
const DEAD_LETTERS: &str = "dead-letters";
const DEAD_LETTERS_MAX: u64 = 10;
const HOSTS: [&str; 4] = ["a", "a b", "a b c", "b c d"];
const ROUNDS: u64 = 20;
/// Seeds, if `TIDEGATE_JOB_SEEDS` does not say otherwise.
const SEEDS_DEFAULT: u64 = 12;

fn forwarding(hosts: &str, queue: &str) -> Vec<LinkConfig> {
    let rule = Rule { local_prefix: "$queue/".into(), remote_prefix: "s/".into(), ..rule(queue) };
    links(hosts, &LinkConfig { out: vec![rule], ..bridge() })
}

/// A gateway that forwards `jobs`, and has little room for dead letters.
fn site_with(seed: u64, hosts: &str, jobs: QueueDef) -> World {
    let few = QueueLimits { messages_max: Some(DEAD_LETTERS_MAX), ..QueueLimits::default() };
    let mut limits = limits();
    limits.queue_defs = vec![
        QueueDef { name: "jobs".into(), ..jobs },
        QueueDef { name: DEAD_LETTERS.into(), limits: few, ..QueueDef::default() },
    ];
    let mut world = World::new(seed, limits, forwarding(hosts, "jobs"));
    world.run(MINUTE);
    world
}

fn forbid(world: &mut World, is_forbidden: bool) {
    for central in world.centrals.values_mut() {
        central.broker.forbidden = is_forbidden.then_some(REMOTE_TOPIC);
    }
}

fn messages_in(world: &World, queue: &str) -> u64 {
    world.broker().messages_in(queue).unwrap()
}

#[test]
fn every_job_arrives_in_the_end_through_rejections_cuts_kills_and_new_lists() {
    let tally = seeds::run_all(seeds::first(seeds::number("TIDEGATE_JOB_SEEDS", SEEDS_DEFAULT)), |seed| {
        let mut tally = Tally::default();
        let mut world = site_with(seed, HOSTS[seed as usize % HOSTS.len()], QueueDef::default());
        // Jobs are on disk before the central broker answers, so a fault finds them in flight.
        world.set_latency(SECOND / 2);
        let mut sent = 0;
        for _ in 0..ROUNDS {
            let is_forbidden = world.random.chance(3);
            forbid(&mut world, is_forbidden);
            for _ in 0..world.random.between(1, 8) {
                world.send(JOBS, &sent.to_string(), QOS1);
                sent += 1;
            }
            let until_fault = world.random.between(SECOND / 2, 2 * SECOND);
            world.run(until_fault);
            let hosts = *world.random.pick(&HOSTS);
            match world.random.below(4) {
                0 => world.kill(),
                1 => world.cut(None, 10 * SECOND),
                2 => world.reload(forwarding(hosts, "jobs")),
                _ => {}
            }
            world.run(30 * SECOND);
            let is_stuck =
                messages_in(&world, DEAD_LETTERS) == DEAD_LETTERS_MAX && messages_in(&world, "jobs") > 0;
            tally.count("rounds without room for dead letters", is_stuck.into());
        }
        forbid(&mut world, false);
        world.kill();
        for _ in 0..ROUNDS {
            world.run(MINUTE);
            let now = world.at();
            tally.count("dead letters", world.broker().move_some(DEAD_LETTERS, None, now).unwrap().done);
        }
        let arrived: BTreeSet<u64> = world.arrived.iter().map(|job| job.payload.parse().unwrap()).collect();
        assert_eq!(arrived, (0..sent).collect(), "no job is lost");
        tally
    });
    tally.require(&["dead letters", "rounds without room for dead letters"]);
}

#[test]
fn a_ring_sends_a_queue_to_one_broker_in_order_and_the_ledger_counts_it() {
    let mut world = site_with(1, "a b c", QueueDef::default());
    for job in 0..50 {
        world.send(JOBS, &job.to_string(), QOS1);
    }
    world.run_until_received();
    let expected: Vec<_> = (0..50).map(|job| format!("{REMOTE_TOPIC}={job}")).collect();
    assert_eq!(world.arrivals(world.arrived[0].host), expected);
    let now = world.at().wall;
    let ledger = world.broker().bridges(now).next().unwrap().ledger;
    assert_eq!((ledger.matched, ledger.acknowledged), (50, 50));
}

#[test]
fn jobs_without_room_among_the_dead_letters_wait_and_are_tried_once_a_minute() {
    let mut world = site_with(1, "a", QueueDef::default());
    forbid(&mut world, true);
    world.add_backlog(JOBS, DEAD_LETTERS_MAX + 5);
    world.run(10 * MINUTE);
    assert_eq!(messages_in(&world, "jobs"), 5);
    assert!(world.sum(|link| link.parked) <= DEAD_LETTERS_MAX + 11 * 5);
    forbid(&mut world, false);
    world.run(MINUTE + SECOND);
    assert_eq!(world.arrived.len(), 5);
}

#[test]
fn a_dead_letter_that_a_bridge_cannot_forward_stays_where_it_is() {
    let mut world = site_with(1, "a", QueueDef { dead_letter: Some("failed".into()), ..QueueDef::default() });
    forbid(&mut world, true);
    world.add_backlog(JOBS, 3);
    world.run(MINUTE);
    world.reload(forwarding("a", "failed"));
    world.run(5 * MINUTE);
    assert_eq!(["failed", DEAD_LETTERS].map(|queue| messages_in(&world, queue)), [3, 0]);
}

#[test]
fn without_dead_letters_a_rejected_job_is_dropped_and_counted() {
    let mut world = site_with(1, "a", QueueDef { dead_letter: None, ..QueueDef::default() });
    forbid(&mut world, true);
    world.add_backlog(JOBS, 3);
    world.run(MINUTE);
    let now = world.at().wall;
    let bridge = world.broker().bridges(now).next().unwrap();
    assert_eq!((bridge.waiting_jobs(), bridge.ledger.dropped["refused"]), (0, 3));
}

#[test]
fn a_job_that_expires_in_an_outage_is_a_dead_letter_if_its_queue_keeps_those() {
    let mut world = site_with(1, "a", QueueDef { dead_letter_expired: true, ..QueueDef::default() });
    world.cut(None, 5 * MINUTE);
    world.run(MINUTE);
    world.send_expiring(JOBS, "late", commands::head(world.at()), 10);
    world.run(10 * MINUTE);
    assert_eq!((world.arrived.len(), messages_in(&world, DEAD_LETTERS)), (0, 1));
}
