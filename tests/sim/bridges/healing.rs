//! When a trouble at the central broker is over, the bridge is as good as new, without an operator.

use tidegate_bridge::presence::PresenceConfig;

use super::*;
use crate::kit::mqtt::{self, Publish};
use crate::kit::scripted::{Trouble, TroubleAnswer};

const ONLINE: &str = "site/online";
const HEALTH: &str = "site/health";
const QUOTA_EXCEEDED: u8 = 0x97;
/// The time to heal, beyond the length of the trouble.
const HEALING: u64 = 120 * SECOND;
/// The one exception: a falsely learned rate limit lasts until this long after the trouble. See
/// `docs/uplinks.md`, "A rate limit at the central broker".
const FALSE_RATE_LIMIT: u64 = 7 * MINUTE;

#[derive(Clone, Copy, Debug)]
struct Cell {
    packet: u8,
    answer: TroubleAnswer,
    alternates: bool,
    secs: u64,
    loses_session: bool,
    tells: Tells,
}

impl Cell {
    /// The cells that may use [`FALSE_RATE_LIMIT`]: the broker treats messages as one with a limit does.
    fn looks_like_a_rate_limit(self) -> bool {
        match (self.packet, self.answer) {
            (mqtt::PUBLISH, TroubleAnswer::Silence) => true,
            (mqtt::PUBLISH, TroubleAnswer::Code(QUOTA_EXCEEDED)) => self.alternates,
            _ => false,
        }
    }
}

/// What the bridge publishes about its gateway.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Tells {
    /// It meets the trouble with its readings.
    Nothing,
    OnlineState,
    FleetReports,
}

/// What the central broker and the status show of the bridge.
#[derive(Debug, PartialEq)]
struct View {
    version: Option<u8>,
    will: Option<String>,
    filters: Option<BTreeSet<String>>,
    online: Option<String>,
    health: Option<String>,
    complaints: Vec<String>,
}

fn view(world: &World) -> View {
    let central = &world.centrals["a"];
    let link = world.process().links[0].status.snapshot();
    View {
        version: central.broker.version_of("gateway"),
        will: central.broker.will_of("gateway").map(str::to_owned),
        filters: central.broker.filters("gateway").cloned(),
        online: central.retained.get(ONLINE).cloned(),
        health: central.retained.get(HEALTH).cloned(),
        complaints: [link.remarks, link.refused_filters].concat(),
    }
}

/// One reading a second, with QoS 0 and 1 in turns.
fn run_with_traffic(world: &mut World, until: u64) {
    while world.net.now < until {
        for (topic, qos) in [("s/qos0", QOS0), ("s/qos1", QOS1)] {
            world.send(topic, "usual", qos);
            world.run(SECOND);
        }
    }
}

fn assert_fresh_messages_arrive(world: &mut World) {
    let commands = |world: &World| world.broker().queues().find(|it| it.name == "valve").unwrap().messages;
    let before = commands(world);
    let command = Publish { topic: "commands/valve".into(), qos: 1, ..Publish::default() };
    world.central("a").broker.publish("operator", command, true, 0).unwrap();
    world.arrived.clear();
    world.send("s/qos0", "fresh", QOS0);
    world.send("s/qos1", "fresh", QOS1);
    world.run(5 * SECOND);
    let fresh = world.arrived.iter().filter(|one| one.payload == "fresh").map(|one| &*one.topic);
    assert_eq!(fresh.collect::<BTreeSet<_>>(), ["s/qos0", "s/qos1"].into());
    assert_eq!(commands(world), before + 1, "the command");
}

fn report(world: &mut World, health: &'static str) {
    world.gateway.process.as_mut().unwrap().links[0].uplink.handle_report(Some(health.into()));
}

fn assert_fresh_report_arrives(world: &mut World) {
    report(world, "fresh");
    world.run(SECOND);
    assert_eq!(view(world).health.as_deref(), Some("fresh"));
}

fn healthy_site(seed: u64, tells: Tells) -> World {
    let health = (tells == Tells::FleetReports).then(|| HEALTH.into());
    let presence = PresenceConfig { online: ONLINE.into(), health, ..PresenceConfig::default() };
    let bridge = LinkConfig {
        inbound: vec![rule("commands/#"), rule("setpoints/#")],
        presence: (tells != Tells::Nothing).then_some(presence),
        ..default_bridge()
    };
    let mut world = World::new(seed, limits(), links("a", &bridge));
    world.central("a").broker.behaviour.version_min = 4;
    report(&mut world, "usual");
    // It acknowledges nothing, so its queue counts the commands.
    let valve = world.connect("valve", None);
    world.command(valve, commands::subscribe(1, &["commands/#"], QOS1));
    world.run(MINUTE);
    run_with_traffic(&mut world, MINUTE + 10 * SECOND);
    assert_fresh_messages_arrive(&mut world);
    world
}

fn heals(mut world: World, cell: Cell) -> Tally {
    let Cell { packet, answer, alternates, secs, loses_session, tells } = cell;
    let before = view(&world);
    let until = world.net.now + secs * SECOND;
    world.central("a").broker.trouble = Some(Trouble { packet, answer, alternates, until });
    world.cut(None, 0);
    if loses_session {
        world.lose_state("a");
    }
    run_with_traffic(&mut world, until + HEALING + secs * SECOND);
    assert_eq!(view(&world), before);
    assert_fresh_messages_arrive(&mut world);
    if tells == Tells::FleetReports {
        assert_fresh_report_arrives(&mut world);
    }

    let mut tally = Tally::default();
    tally.count("runs", 1);
    let is_limited = |world: &World| world.sum(|link| link.progress.throttled_per_min.is_some().into()) > 0;
    if is_limited(&world) {
        assert!(cell.looks_like_a_rate_limit(), "a false rate limit");
        tally.count("false rate limits", 1);
        run_with_traffic(&mut world, until + FALSE_RATE_LIMIT);
        assert!(!is_limited(&world), "the rate limit stays");
    }
    tally
}

/// Runs all cells of one packet.
fn all_cells_heal(packet: u8, codes: &[u8]) {
    let codes = codes.iter().map(|code| TroubleAnswer::Code(*code));
    let mut cells = Vec::new();
    for answer in codes.chain([TroubleAnswer::Close, TroubleAnswer::Silence]) {
        for (alternates, secs) in [(false, 5), (false, 60), (true, 5), (true, 60)] {
            for tells in [Tells::Nothing, Tells::OnlineState, Tells::FleetReports] {
                let cell = |loses_session| Cell { packet, answer, alternates, secs, loses_session, tells };
                cells.extend([false, true].map(cell));
            }
        }
    }
    let seeds = seeds::first(seeds::number("TIDEGATE_HEALING_SEEDS", 1));
    let runs = seeds.flat_map(|seed| cells.iter().map(move |cell| (seed, *cell)));
    seeds::on_all_cores(runs, |seed, cell| {
        seeds::catch(|| Ok(heals(healthy_site(seed, cell.tells), cell)))
            .map_err(|what| format!("seed {seed}, {cell:?}: {what}"))
    });
}

#[test]
#[ignore = "slow"]
fn a_trouble_at_connect_leaves_nothing_behind() {
    all_cells_heal(mqtt::CONNECT, &[0x84, 0x87, 0x88]);
}

#[test]
#[ignore = "slow"]
fn a_trouble_at_subscribe_leaves_nothing_behind() {
    all_cells_heal(mqtt::SUBSCRIBE, &[0x80]);
}

#[test]
#[ignore = "slow"]
fn a_trouble_at_publish_leaves_nothing_behind() {
    all_cells_heal(mqtt::PUBLISH, &[0x83, 0x87, QUOTA_EXCEEDED]);
}

#[test]
fn fleet_reports_return_after_a_start_during_a_trouble() {
    for answer in [TroubleAnswer::Close, TroubleAnswer::Code(0x87), TroubleAnswer::Silence] {
        let mut world = healthy_site(1, Tells::FleetReports);
        let before = view(&world);
        let until = world.net.now + 10 * SECOND;
        world.central("a").broker.trouble =
            Some(Trouble { packet: mqtt::PUBLISH, answer, alternates: false, until });
        world.kill();
        report(&mut world, "usual");
        world.run(10 * SECOND + HEALING);
        assert_eq!(view(&world), before, "{answer:?}");
        assert_fresh_report_arrives(&mut world);
    }
}

#[test]
fn a_retained_message_that_expires_while_it_is_rejected_deletes_the_older_one() {
    for code in [0x83, QUOTA_EXCEEDED] {
        let mut world = healthy_site(1, Tells::Nothing);
        world.retain("s/expiring", "old", QOS1);
        world.retain("s/lasting", "old", QOS1);
        world.run(5 * SECOND);
        let connects = world.sum(|link| link.counters.connects);

        let (answer, until) = (TroubleAnswer::Code(code), world.net.now + 10 * SECOND);
        world.central("a").broker.trouble =
            Some(Trouble { packet: mqtt::PUBLISH, answer, alternates: false, until });
        let expires = Some(tidegate_model::Wall(world.at().wall.0 + 3_000));
        let head = MessageHead { qos: QOS1, retain: true, expires, ..MessageHead::default() };
        world.publish(world.device, "s/expiring", "new", head);
        world.retain("s/lasting", "new", QOS1);
        world.arrived.clear();
        world.run(10 * SECOND + HEALING);

        let retained = &world.centrals["a"].retained;
        assert_eq!(retained.get("s/expiring"), None, "{code:#x}");
        assert_eq!(retained["s/lasting"], "new");
        assert_eq!(
            world.arrived.iter().filter(|one| one.topic == "s/lasting").count(),
            1,
            "no needless copy"
        );
        assert_eq!(world.sum(|link| link.counters.connects), connects, "on the same connection");
        assert_fresh_messages_arrive(&mut world);
    }
}
