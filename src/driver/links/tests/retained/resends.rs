//! Values that have to be sent again: after a restore, on an operator's command, and when a pack was a
//! duplicate or a queue has dropped them.

use tidegate_bridge::config::template::Template;
use tidegate_model::storage::fake::State;

use super::cases::site;
use super::*;

const QOS0: Qos = Qos::AtMostOnce;
const QOS1: Qos = Qos::AtLeastOnce;
/// Seeds of the short runs that failed once. They always run.
const SEEDS_KEPT: [u64; 0] = [];
/// Short runs for each seed of the long ones.
const RUNS_PER_SEED: u64 = 8;
const QUEUE: &str = "$bridge/dc";

fn packing() -> LinkConfig {
    LinkConfig { pack: Some(packs::within(0)), ..bridge() }
}

impl World {
    /// Runs until the central broker has got more. Its acknowledgement is still on the way.
    fn run_until_received(&mut self) {
        let (before, until) = (self.messages_received(), self.now + 2 * MINUTE);
        while self.messages_received() == before {
            assert!(self.now < until, "nothing arrives");
            self.run(1_000);
        }
    }

    fn add_backlog(&mut self, device: ConnId, messages: u64) {
        let head = MessageHead { qos: QOS1, ..MessageHead::default() };
        (0..messages).for_each(|_| self.publish(device, "t/readings", "", head.clone()));
    }
}

/// A long run writes each topic again and again, which hides most faults. So these are short, write two
/// topics, and stop at any moment.
#[test]
fn at_rest_both_sides_retain_the_same_after_restores_backlogs_and_lost_acknowledgements() {
    let seeds = seeds();
    for seed in (seeds.start..seeds.start + (seeds.end - seeds.start) * RUNS_PER_SEED).chain(SEEDS_KEPT) {
        eprintln!("seed {seed}");
        let mut run = Run::new(seed);
        run.world.toggles_packs = seed % 2 == 0;
        for name in ["", "a", "b", "c", "d"] {
            let lag = pick(&mut run.world.random, &[0, 0, 2 * SECOND]);
            run.world.lags.insert(name.into(), lag);
        }
        let links = random_links(&mut run.world.random, &run.hosts);
        run.world.reload(&links);
        run.world.run(MINUTE);
        let mut backup = run.world.back_up();
        for _ in 0..run.world.random.between(5, 40) {
            run.short_step(&mut backup);
        }
        run.come_to_rest(seed);
    }
}

impl Run {
    fn short_step(&mut self, backup: &mut State) {
        let world = &mut self.world;
        match world.random.between(0, 99) {
            0..=4 => *backup = world.back_up(),
            5..=6 => self.restore(backup.clone()),
            7..=8 => drop(world.broker.purge_some(QUEUE, world.at())),
            9 => assert_eq!(world.broker.resend_retained(None, world.at()), ["dc"]),
            10..=17 => {
                let messages = pick(&mut world.random, &[3, 60, 150]);
                world.add_backlog(self.device, messages);
            }
            18..=27 => {
                let outage = pick(&mut world.random, &[0, SECOND, 10 * SECOND]);
                world.cut(None, outage);
            }
            28..=37 => {
                // Only the list changes.
                let link = configured(&world.configs()).remove(0);
                let LinkConfig { live_first, window, out, .. } = link;
                let hosts = pick(&mut world.random, &self.hosts);
                world.reload(&links(hosts, &LinkConfig { live_first, window, out, ..bridge() }));
            }
            38..=41 => self.kill(),
            42..=54 => return self.step(),
            _ => {
                let topic = pick(&mut world.random, &["s/1", "s/1", "t/1"]);
                self.write(topic);
            }
        }
        let world = &mut self.world;
        let longest = pick(&mut world.random, &[0, world.latency, 3 * world.latency, SECOND, 12 * SECOND]);
        let pause = world.random.between(0, longest);
        world.run(pause);
        world.broker.check();
    }

    fn restore(&mut self, backup: State) {
        self.world.restore(backup);
        self.unknown.extend(self.world.centrals.values().flat_map(|central| central.retained.clone()));
        self.device = self.world.connect("device", None);
        self.plugs.clear();
    }
}

#[test]
fn a_restore_resends_the_values_of_the_backup_once_and_leaves_those_that_it_does_not_know() {
    for is_killed in [false, true] {
        let (mut world, device) = site("a", &bridge());
        ["s/mode", "s/pump"].into_iter().for_each(|topic| world.retain(device, topic, "old", QOS1));
        world.arrivals("a");
        let backup = world.back_up();
        for (topic, value) in [("s/mode", "new"), ("s/pump", ""), ("s/later", "new")] {
            world.retain(device, topic, value, QOS1);
        }
        world.arrivals("a");
        world.restore(backup);
        if is_killed {
            world.cut(None, 10 * SECOND);
            world.run(2 * SECOND);
            world.kill();
        }
        assert_eq!(world.arrivals("a"), ["s/mode=old!", "s/pump=old!"]);
        let device = world.kill();
        assert_eq!(world.arrivals("a"), [""; 0]);
        assert_eq!(world.central("a").retained["s/later"], "new");
        world.retain(device, "s/later", "", QOS1);
        assert_eq!(world.arrivals("a"), ["s/later=!"]);
    }
}

#[test]
fn a_restored_backlog_that_the_unpacker_has_seen_confirms_no_value() {
    let (mut world, device) = site("a", &packing());
    world.cut(None, 10 * SECOND);
    world.retain(device, "s/1", "old", QOS1);
    world.run(2 * SECOND);
    let backup = world.back_up();
    world.retain(device, "s/1", "new", QOS1);
    assert_eq!(world.arrivals("a"), ["s/1=old!", "s/1=new!"]);
    world.restore(backup);
    assert_eq!(world.arrivals("a"), ["s/1=old!"]);
}

#[test]
fn a_deletion_that_the_unpacker_has_seen_does_not_confirm_a_later_one() {
    let (mut world, device) = site("a", &packing());
    world.retain(device, "s/1", "", QOS1);
    world.retain(device, "s/1", "value", QOS1);
    world.run_until_received();
    world.cut(None, 10 * SECOND);
    world.run(SECOND);
    world.retain(device, "s/1", "", QOS0);
    world.run(2 * SECOND);
    world.kill();
    assert_eq!(world.arrivals("a"), ["s/1=!", "s/1=value!", "s/1=!"]);
}

/// The link of a broker that has left the list drains its backlog at one that stays. Meanwhile new values go
/// there over that broker's own link.
#[test]
fn with_live_first_an_old_value_that_another_link_brings_late_does_not_stay() {
    let bridge = LinkConfig { live_first: true, window: 10, ..bridge() };
    let mut overtaken = 0;
    for (step, is_killed) in (0..40).flat_map(|step| [(step, false), (step, true)]) {
        let mut world = World::new(1, Limits::default(), links("a c", &bridge));
        world.lags.insert("c".into(), 3 * SECOND);
        let device = world.connect("device", None);
        world.run(MINUTE);
        world.cut(None, SECOND);
        world.run(SECOND / 2);
        topics().for_each(|topic| world.retain(device, &topic, "old", QOS1));
        topics().for_each(|topic| {
            world.publish(device, &topic, "", MessageHead { qos: QOS1, ..MessageHead::default() })
        });
        world.reload(&links("a b", &bridge));
        world.run(step * SECOND / 4);
        topics().for_each(|topic| world.retain(device, &topic, "new", QOS1));
        if is_killed {
            world.run(5 * SECOND / 2);
            world.kill();
        }
        world.run(3 * MINUTE);
        assert_eq!(world.differences(topics()), [""; 0], "step {step}, killed: {is_killed}");
        let is_overtaken = |central: &central::Central| {
            topics().any(|topic| {
                let values = central.received.iter().filter(|(of, _, retain)| *retain && *of == topic);
                values.skip_while(|(_, value, _)| value != "new").any(|(_, value, _)| value == "old")
            })
        };
        overtaken += usize::from(world.centrals.values().any(is_overtaken));
    }
    assert!(overtaken > 0, "no old value came after a new one");
}

#[test]
fn a_value_that_is_dropped_each_time_it_is_resent_is_tried_again_later() {
    let slow = LinkConfig { window: 1, rate_max: Some(1), ..bridge() };
    let (mut world, device) = site("a", &slow);
    world.retain(device, "s/1", "value", QOS1);
    world.arrivals("a");
    world.add_backlog(device, 5);
    world.retain(device, "s/1", "", QOS1);
    for _ in 0..3_000 {
        world.broker.purge_some(QUEUE, world.at()).unwrap();
        world.add_backlog(device, 1);
        world.run(SECOND / 10);
    }
    assert_eq!(world.central("a").retained.len(), 1, "each copy was purged");
    world.run(61 * MINUTE);
    assert_eq!(world.differences(topics()), [""; 0]);
}

#[test]
fn the_command_resends_each_value_to_its_central_broker_also_after_an_outage_and_a_kill() {
    for is_killed in [false, true] {
        let (mut world, device) = site("a b", &bridge());
        topics().for_each(|topic| world.retain(device, &topic, "x", QOS1));
        let first = ["a", "b"].map(|host| world.arrivals(host));
        assert_eq!(world.broker.resend_retained(Some("other"), world.at()), [""; 0]);
        assert_eq!(world.arrivals("a"), [""; 0]);
        if is_killed {
            world.cut(None, 3 * SECOND);
            world.run(SECOND);
        }
        assert_eq!(world.broker.resend_retained(Some("dc"), world.at()), ["dc"]);
        if is_killed {
            world.run(SECOND / 10);
            world.kill();
        }
        assert_eq!(["a", "b"].map(|host| world.arrivals(host)), first);
    }
}

#[test]
fn a_rule_with_remote_topic_resends_nothing() {
    let events = Rule { remote_topic: Some(Template::parse("events/%t").unwrap()), ..rule("s/#") };
    let (mut world, device) = site("a,b", &LinkConfig { out: vec![events, rule("t/#")], ..bridge() });
    ["s/1", "t/1"].into_iter().for_each(|topic| world.retain(device, topic, "x", QOS1));
    assert_eq!(world.arrivals("a"), ["events/s%2F1=x!", "t/1=x!"]);
    world.cut(None, SECOND);
    world.central("a").forget();
    assert_eq!(world.arrivals("a"), ["t/1=x!"], "after a lost session");
    world.restore(world.back_up());
    assert_eq!(world.arrivals("a"), ["t/1=x!"], "after a restore");
    world.broker.resend_retained(None, world.at());
    assert_eq!(world.arrivals("a"), ["t/1=x!"], "on the command");
    world.cut(Some("a"), u64::MAX);
    assert_eq!(world.arrivals("b"), ["t/1=x!"], "at a standby");
}
