//! A named queue that a bridge forwards, through rejections, cuts, kills and changes of a ring.

use tidegate_model::{ClientCommand, ClientEvent, Delivery, QueueDef, QueueLimits, SessionExpiry};

use super::ledger::status;
use super::*;

const JOBS: &str = "$queue/jobs";
const REMOTE_TOPIC: &str = "s/jobs";
const DEAD_LETTERS: &str = "dead-letters";
const DEAD_LETTERS_MAX: u64 = 10;
const HOSTS: [&str; 4] = ["a", "a b", "a b c", "b c d"];
const ROUNDS: u64 = 20;
/// Seeds, if `TIDEGATE_JOB_SEEDS` does not say otherwise.
const SEEDS_DEFAULT: u64 = 12;

fn rule_for(queue: &str) -> Rule {
    Rule { local_prefix: "$queue/".into(), remote_prefix: "s/".into(), ..rule(queue) }
}

fn forwarding(hosts: &str, queue: &str) -> Vec<LinkConfig> {
    links(hosts, &LinkConfig { out: vec![rule_for(queue)], ..bridge() })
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

/// Cuts the uplink, and runs until the bridge has noticed.
fn go_offline(world: &mut World, micros: u64) {
    world.cut(None, micros);
    world.run_until(|world| world.connections().next().is_none());
    world.run(SECOND);
}

/// A local consumer of the jobs.
struct Worker(ConnId);

impl Worker {
    /// It has room for `window` unacknowledged jobs.
    fn start(world: &mut World, window: u16) -> Self {
        world.gateway.process.as_mut().unwrap().port_events.clear();
        let conn = world.process().hub().open_port();
        world.command(
            conn,
            commands::connect(commands::login("worker", SessionExpiry::WithConnection, window)),
        );
        world.command(conn, commands::subscribe(1, &[JOBS], QOS1));
        Self(conn)
    }

    /// Acknowledges the jobs that have come within a second.
    fn work(&self, world: &mut World) -> Vec<Delivery> {
        world.run(SECOND);
        let jobs = Self::received(world);
        for id in jobs.iter().filter_map(|job| job.id) {
            world.command(self.0, commands::settle(id));
        }
        jobs
    }

    /// Takes the jobs that have come.
    fn received(world: &mut World) -> Vec<Delivery> {
        let events = world.gateway.process.as_mut().unwrap().port_events.drain(..);
        let job = |event| if let ClientEvent::Deliver(job) = event { Some(job) } else { None };
        events.filter_map(job).collect()
    }

    fn leave(self, world: &mut World) {
        world.command(self.0, ClientCommand::Disconnect { with_will: false, expiry: None });
    }
}

/// A bridge that has jobs of QoS 0 acknowledged, and sends IDs as its only property.
fn with_ids(live_first: bool) -> LinkConfig {
    let mut rule = Rule { keep_qos0: true, ..rule_for("jobs") };
    rule.stamps.id_property = Some("id".into());
    LinkConfig { out: vec![rule], live_first, mark_path: false, ..bridge() }
}

/// Publishes up to eight jobs with the next numbers, a third of them with QoS 0.
fn send_some(world: &mut World, sent: &mut u64) {
    for left in (0..world.random.between(1, 8)).rev() {
        // The last one has QoS 1, so that its write stores all of them before the next fault.
        let qos = if left > 0 && world.random.one_in(3) { QOS0 } else { QOS1 };
        world.send(JOBS, &sent.to_string(), qos);
        *sent += 1;
    }
}

/// Takes the numbers of the jobs that have arrived, in order, and checks their IDs.
fn take_arrived(world: &mut World) -> Vec<u64> {
    let mut ids = BTreeMap::new();
    for job in &world.arrived {
        let first = *ids.entry(&job.payload).or_insert(&job.properties);
        assert_eq!(*first, job.properties, "job {} keeps its ID", job.payload);
    }
    assert_eq!(ids.values().collect::<BTreeSet<_>>().len(), ids.len(), "no two jobs share an ID");
    world.arrived.drain(..).map(|job| job.payload.parse().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn every_job_arrives_in_the_end_through_rejections_cuts_kills_and_new_lists() {
    let tally = seeds::run_all(seeds::first(seeds::number("TIDEGATE_JOB_SEEDS", SEEDS_DEFAULT)), run_seed);
    tally.require(&[
        "dead letters",
        "rounds without room for dead letters",
        "jobs of the worker",
        "resent jobs",
        "seeds with live_first",
    ]);
}

fn run_seed(seed: u64) -> Tally {
    let mut tally = Tally::default();
    let hosts = HOSTS[seed as usize % HOSTS.len()];
    let redelivery_delay_millis = if seed.is_multiple_of(3) { 5_000 } else { 0 };
    let mut world = site_with(seed, hosts, QueueDef { redelivery_delay_millis, ..QueueDef::default() });
    let bridge = with_ids(world.random.one_in(2));
    tally.count("seeds with live_first", bridge.live_first.into());
    // Jobs are on disk before the central broker answers, so a fault finds them in flight.
    world.set_latency(SECOND / 2);
    world.reload(links(hosts, &bridge));
    let mut sent = 0;
    let mut done = BTreeSet::new();
    for _ in 0..ROUNDS {
        done.extend(run_round(&mut world, &bridge, &mut sent));
        let is_stuck = status(&world).set_aside > 0;
        tally.count("rounds without room for dead letters", is_stuck.into());
    }
    tally.count("jobs of the worker", done.len() as u64);
    forbid(&mut world, false);
    for _ in 0..ROUNDS {
        world.run(MINUTE);
        tally.count("dead letters", world.operate(DEAD_LETTERS, SearchAction::Move(None)));
    }
    for job in take_arrived(&mut world) {
        tally.count("resent jobs", (!done.insert(job)).into());
    }
    assert_eq!(done, (0..sent).collect(), "no job is lost");

    // Without rejections and workers, jobs keep their order in an outage and after it.
    let first = sent;
    go_offline(&mut world, 2 * MINUTE);
    for _ in 0..ROUNDS {
        send_some(&mut world, &mut sent);
        world.run(15 * SECOND);
    }
    assert_eq!(take_arrived(&mut world), Vec::from_iter(first..sent), "jobs keep their order");
    tally
}

/// Some jobs, and perhaps a fault while they are in flight. Returns those that a local worker has done.
fn run_round(world: &mut World, bridge: &LinkConfig, sent: &mut u64) -> Vec<u64> {
    let is_forbidden = world.random.one_in(3);
    forbid(world, is_forbidden);
    let worker = world.random.one_in(4).then(|| Worker::start(world, 2));
    send_some(world, sent);
    let mut done = Vec::new();
    if let Some(worker) = worker {
        // It leaves with the jobs that its acknowledgements have made room for.
        done = worker.work(world);
        world.run(SECOND / 4);
        if world.broker().limits().queue_defs[0].redelivery_delay_millis > 0 {
            // A crash fails the oldest of them.
            world.command(worker.0, ClientCommand::Lost);
        } else {
            worker.leave(world);
        }
    }
    let until_fault = world.random.between(SECOND / 2, 2 * SECOND);
    world.run(until_fault);
    // A job of QoS 0 belongs to the worker as soon as it is sent.
    done.extend(Worker::received(world).into_iter().filter(|job| job.id.is_none()));
    let hosts = *world.random.pick(&HOSTS);
    match world.random.below(4) {
        0 => world.kill(),
        1 => world.cut(None, 10 * SECOND),
        2 => world.reload(links(hosts, bridge)),
        _ => {}
    }
    world.run(30 * SECOND);
    done.iter().map(|job| String::from_utf8_lossy(job.message.payload()).parse().unwrap()).collect()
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

/// Fills the dead letters, and has `count` more jobs rejected. Then the central broker accepts jobs again.
fn postpone(world: &mut World, count: u64) {
    forbid(world, true);
    world.add_backlog(JOBS, DEAD_LETTERS_MAX + count);
    world.run(10 * MINUTE);
    assert_eq!(world.sum(|link| link.counters.parked), DEAD_LETTERS_MAX + count, "each is tried once");
    forbid(world, false);
}

fn purge(world: &mut World, queue: &str) {
    while messages_in(world, queue) > 0 {
        assert!(world.operate(queue, SearchAction::Purge) > 0);
        world.run(SECOND);
    }
}

#[test]
fn a_bridge_goes_on_behind_postponed_jobs_and_tries_them_again_with_room_or_when_it_attaches() {
    for attaches in [false, true] {
        let mut world = site_with(1, "a", QueueDef::default());
        postpone(&mut world, 300);
        world.send(JOBS, "good", QOS1);
        assert_eq!(world.arrivals("a"), ["s/jobs=good"]);
        if attaches {
            world.reload(forwarding("a,b", "jobs"));
        } else {
            purge(&mut world, DEAD_LETTERS);
        }
        world.run(MINUTE);
        assert_eq!((world.arrivals("a").len(), messages_in(&world, "jobs")), (300, 0));
    }
}

#[test]
fn a_bridge_takes_what_a_worker_returns_among_postponed_jobs_and_a_worker_takes_those() {
    let mut world = site_with(1, "a", QueueDef::default());
    postpone(&mut world, 1);
    let worker = Worker::start(&mut world, 2);
    go_offline(&mut world, 3 * MINUTE);
    world.send(JOBS, "returned", QOS1);
    forbid(&mut world, true);
    world.send(JOBS, "rejected", QOS1);
    world.run(5 * MINUTE);
    forbid(&mut world, false);
    worker.leave(&mut world);
    assert_eq!(world.arrivals("a"), ["s/jobs=returned"]);
    assert_eq!(Worker::start(&mut world, 100).work(&mut world).len(), 2);
    assert_eq!(messages_in(&world, "jobs"), 0);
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

#[test]
fn an_offline_bridge_leaves_the_jobs_to_a_worker_and_takes_them_again_afterwards() {
    let mut world = site_with(1, "a", QueueDef::default());
    go_offline(&mut world, 5 * MINUTE);
    world.add_backlog(JOBS, 20);
    let worker = Worker::start(&mut world, 100);
    assert_eq!(worker.work(&mut world).len(), 20);
    worker.leave(&mut world);
    world.send(JOBS, "later", QOS1);
    world.run(5 * MINUTE);
    assert_eq!(world.arrivals("a"), ["s/jobs=later"]);
}

#[test]
fn jobs_expire_on_time_in_an_outage_also_after_a_restart() {
    let mut world = site_with(1, "a", QueueDef::default());
    go_offline(&mut world, 60 * MINUTE);
    for restarts in [false, true] {
        world.send_expiring(JOBS, "late", commands::head(world.at()), 30);
        world.run(5 * SECOND);
        if restarts {
            world.kill();
        }
        assert_eq!(messages_in(&world, "jobs"), 1);
        world.run(30 * SECOND);
        assert_eq!(messages_in(&world, "jobs"), 0, "restarts: {restarts}");
    }
}

#[test]
fn a_bridge_that_detaches_fails_no_job() {
    let mut world = site_with(1, "a", QueueDef { redeliveries_max: Some(0), ..QueueDef::default() });
    world.central("a").broker.full_until = NEVER;
    world.send(JOBS, "1", QOS1);
    world.run(SECOND);
    world.reload(forwarding("b", "jobs"));
    assert_eq!(world.arrivals("b"), ["s/jobs=1"]);
}

#[test]
fn a_login_knows_of_waiting_jobs_and_keeps_them_from_a_broker_without_subscribers() {
    let out = vec![Rule { priority: Priority::Low, ..rule_for("jobs") }];
    let mut world = site("a", &LinkConfig { out, inbound: vec![rule("s/#")], ..bridge() });
    world.send(JOBS, "first", QOS1);
    assert_eq!(world.arrivals("a"), ["s/jobs=first"]);
    go_offline(&mut world, 3 * MINUTE);
    world.lose_state("a");
    world.central("a").broker.behaviour.reports_no_subscribers = true;
    world.add_backlog(JOBS, 20);
    world.run(4 * MINUTE);
    assert_eq!((world.connections().count(), messages_in(&world, "jobs")), (1, 20));
    world.central("a").broker.behaviour.reports_no_subscribers = false;
    world.run(2 * MINUTE);
    assert_eq!(messages_in(&world, "jobs"), 0);
}

#[test]
fn a_job_of_qos_0_waits_and_is_acknowledged_only_with_keep_qos0() {
    for (job, qos, keep_qos0) in [(QOS0, QOS1, true), (QOS0, QOS1, false), (QOS1, QOS0, false)] {
        let out = vec![Rule { qos, keep_qos0, ..rule_for("jobs") }];
        let mut world = site("a", &LinkConfig { out, ..bridge() });
        go_offline(&mut world, 3 * MINUTE);
        for number in 0..500 {
            world.send(JOBS, &number.to_string(), job);
        }
        world.run(3 * MINUTE);
        let expected: Vec<_> = (0..500).map(|number| format!("{REMOTE_TOPIC}={number}")).collect();
        assert_eq!(world.arrivals("a"), expected);
        let ledger = status(&world).ledger;
        assert_eq!((ledger.acknowledged, ledger.sent_qos0), if keep_qos0 { (500, 0) } else { (0, 500) });
    }
}

#[test]
fn a_published_or_moved_job_comes_out_of_the_unpacker_once_despite_a_kill() {
    let packing = LinkConfig { out: vec![rule_for("jobs")], pack: Some(packs::within(1000)), ..bridge() };
    let mut world = site_with(1, "a", QueueDef::default());
    forbid(&mut world, true);
    world.send(JOBS, "moved", QOS1);
    world.run(MINUTE);
    world.reload(links("a", &packing));
    world.run(MINUTE);
    while messages_in(&world, DEAD_LETTERS) > 0 {
        assert!(world.operate(DEAD_LETTERS, SearchAction::Move(None)) > 0);
        world.run(SECOND / 10);
    }
    world.send(JOBS, "published", QOS1);
    world.run_until_received();
    world.kill();
    assert_eq!(world.arrivals("a"), ["s/jobs=moved", "s/jobs=published"]);
    assert!(world.packs() > 1, "they were sent again");
}

#[test]
fn jobs_keep_their_order_with_live_first_and_with_rules_of_two_priorities() {
    let low = Rule { priority: Priority::Low, ..rule_for("jobs") };
    for (out, live_first) in [(vec![rule_for("jobs")], true), (vec![low, rule_for("jobs")], false)] {
        let mut world = site("a", &LinkConfig { out, live_first, ..bridge() });
        for number in 0..20 {
            world.send(JOBS, &number.to_string(), QOS1);
        }
        let expected: Vec<_> = (0..20).map(|number| format!("{REMOTE_TOPIC}={number}")).collect();
        assert_eq!(world.arrivals("a"), expected);
    }
}

#[test]
#[ignore = "slow"]
fn only_a_job_of_high_priority_ends_a_pause() {
    let out = vec![Rule { priority: Priority::High, ..rule_for("urgent") }, rule_for("jobs")];
    let mut world = site("a", &LinkConfig { out, backoff_max_millis: 3_600_000, ..bridge() });
    world.cut(None, 300 * MINUTE);
    world.run(300 * MINUTE);
    world.send(JOBS, "1", QOS1);
    world.run(5 * SECOND);
    assert!(world.arrived.is_empty(), "the bridge pauses");
    world.send("$queue/urgent", "2", QOS1);
    world.run(5 * SECOND);
    assert_eq!(world.arrived.len(), 2);
}

#[test]
fn only_one_shard_counts_the_jobs_and_their_age_leaves_out_the_postponed_ones() {
    let mut world = site_with(1, "a b c", QueueDef::default());
    postpone(&mut world, 5);
    go_offline(&mut world, 10 * MINUTE);
    world.add_backlog(JOBS, 3);
    world.run(MINUTE);
    let overview = world.process().overview(&world.net);
    let of_links: u64 = overview.links.iter().map(|link| link.waiting).sum();
    assert_eq!((overview.flow.waiting, of_links), (8, 8));
    assert_eq!(overview.bridges[0].oldest_ms, Some(60_000));
    assert_eq!((status(&world).set_aside, status(&world).backlog()), (5, 3));
    purge(&mut world, "jobs");
    assert_eq!(status(&world).set_aside, 0);
}

#[test]
fn the_status_says_whether_the_jobs_behind_postponed_ones_are_sent() {
    let remedy = |world: &World| {
        let problems = world.process().overview(&world.net).health.problems;
        problems.into_iter().find(|problem| problem.code == "link_stuck").map(|problem| problem.hint)
    };
    let mut world = site_with(1, "a", QueueDef::default());
    postpone(&mut world, 1);
    assert!(remedy(&world).unwrap().ends_with("The other messages are sent."));
    forbid(&mut world, true);
    let large = "x".repeat(limits().queue_memory_bytes_max as usize / 100);
    for _ in 0..40 {
        world.send(JOBS, &large, QOS1);
        world.run(SECOND);
    }
    forbid(&mut world, false);
    world.run(2 * MINUTE);
    assert!(world.arrived.is_empty());
    assert!(remedy(&world).unwrap().ends_with("The jobs behind them wait too."));
    purge(&mut world, DEAD_LETTERS);
    world.run(2 * MINUTE);
    assert_eq!((world.arrived.len(), remedy(&world)), (41, None));
}

#[test]
fn rejections_are_a_problem_for_a_while_although_a_program_reads_the_dead_letters() {
    let is_told = |world: &World| {
        let problems = world.process().overview(&world.net).health.problems;
        problems.iter().any(|problem| problem.code == "link_refused")
    };
    let mut world = site_with(1, "a", QueueDef::default());
    let logger = world.connect("logger", None);
    world.command(logger, commands::subscribe(1, &["$queue/dead-letters"], QOS0));
    forbid(&mut world, true);
    world.add_backlog(JOBS, 3);
    world.run(MINUTE);
    assert_eq!((messages_in(&world, DEAD_LETTERS), is_told(&world)), (0, true));
    world.run(10 * MINUTE);
    assert!(!is_told(&world));
}
