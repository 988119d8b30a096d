//! When a trouble at the central broker is over, the bridge is as good as new, without an operator.

use tidegate_bridge::presence::Presence;

use super::*;
use crate::kit::mqtt::{self, Publish};
use crate::kit::scripted::{Trouble, TroubleAnswer};

const ONLINE: &str = "site/online";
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
}

/// What the central broker and the status show of the bridge.
#[derive(Debug, PartialEq)]
struct View {
    version: Option<u8>,
    will: Option<String>,
    filters: Option<BTreeSet<String>>,
    online: Option<String>,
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

fn healthy_site(seed: u64, has_presence: bool) -> World {
    let bridge = LinkConfig {
        inbound: vec![rule("commands/#"), rule("setpoints/#")],
        presence: has_presence.then(|| Presence { online: ONLINE.into(), ..Presence::default() }),
        ..default_bridge()
    };
    let mut world = World::new(seed, limits(), links("a", &bridge));
    world.central("a").broker.behaviour.version_min = 4;
    // It acknowledges nothing, so its queue counts the commands.
    let valve = world.connect("valve", None);
    world.command(valve, commands::subscribe(1, &["commands/#"], QOS1));
    world.run(MINUTE);
    run_with_traffic(&mut world, MINUTE + 10 * SECOND);
    assert_fresh_messages_arrive(&mut world);
    world
}

fn heals(mut world: World, cell: Cell) -> Tally {
    let Cell { packet, answer, alternates, secs, loses_session } = cell;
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

    let mut tally = Tally::default();
    tally.count("runs", 1);
    let is_limited = |world: &World| world.sum(|link| link.progress.throttled_per_min.is_some().into()) > 0;
    if is_limited(&world) {
        tally.count("false rate limits", 1);
        run_with_traffic(&mut world, until + FALSE_RATE_LIMIT);
        assert!(!is_limited(&world), "the rate limit stays");
    }
    tally
}

/// Runs all cells of one packet. A bridge without an online state meets the trouble with its readings.
fn all_cells_heal(packet: u8, codes: &[u8]) {
    let codes = codes.iter().map(|code| TroubleAnswer::Code(*code));
    let mut cells = Vec::new();
    for answer in codes.chain([TroubleAnswer::Close, TroubleAnswer::Silence]) {
        for (alternates, secs) in [(false, 5), (false, 60), (true, 5), (true, 60)] {
            for (loses_session, has_presence) in [(false, false), (false, true), (true, false), (true, true)]
            {
                cells.push((Cell { packet, answer, alternates, secs, loses_session }, has_presence));
            }
        }
    }
    let seeds = seeds::first(seeds::number("TIDEGATE_HEALING_SEEDS", 1));
    let runs = seeds.flat_map(|seed| cells.iter().map(move |cell| (seed, *cell)));
    seeds::on_all_cores(runs, |seed, (cell, has_presence)| {
        seeds::catch(|| Ok(heals(healthy_site(seed, has_presence), cell)))
            .map_err(|what| format!("seed {seed}, {cell:?}, online state {has_presence}: {what}"))
    });
}

#[test]
fn a_trouble_at_connect_leaves_nothing_behind() {
    all_cells_heal(mqtt::CONNECT, &[0x84, 0x87, 0x88]);
}

#[test]
fn a_trouble_at_subscribe_leaves_nothing_behind() {
    all_cells_heal(mqtt::SUBSCRIBE, &[0x80]);
}

#[test]
fn a_trouble_at_publish_leaves_nothing_behind() {
    all_cells_heal(mqtt::PUBLISH, &[0x83, 0x87, 0x97]);
}
