//! Values that have to be sent again: after a restore, on an operator's command, and when a pack was a
//! duplicate or a queue has dropped them.

use tidegate_bridge::config::template::TopicTemplate;

use super::retained::{Run, random_links, seed_count, topics};
use super::*;

/// Short runs for each seed of the long ones.
const RUNS_PER_SEED: u64 = 8;

fn packing() -> LinkConfig {
    LinkConfig { pack: Some(packs::within(0)), ..bridge() }
}

/// A long run writes each topic again and again, which hides most faults. So these are short, write two
/// topics, and stop at any moment.
#[test]
#[ignore = "slow"]
fn at_rest_both_sides_retain_the_same_after_restores_backlogs_and_lost_acknowledgements() {
    seeds::run_all(seeds::first(seed_count() * RUNS_PER_SEED), |seed| {
        let mut run = Run::new(seed);
        run.world.toggles_packs = seed % 2 == 0;
        for name in ["", "a", "b", "c", "d"] {
            let lag = *run.world.random.pick(&[0, 0, 2 * SECOND]);
            run.world.gateway.faults.lags.insert(name, lag);
        }
        let links = random_links(&mut run.world.random, &run.hosts);
        run.world.reload(links);
        run.world.run(MINUTE);
        run.world.gateway.back_up();
        for _ in 0..run.world.random.between(5, 40) {
            run.short_step();
        }
        run.come_to_rest()
    });
}

impl Run {
    fn short_step(&mut self) {
        let world = &mut self.world;
        match world.random.between(0, 99) {
            0..=4 => world.gateway.back_up(),
            5..=6 => self.restore(),
            7..=8 => drop(world.operate(QUEUE, SearchAction::Purge)),
            9 => assert_eq!(world.broker().resend_retained(None, world.at()), ["dc"]),
            10..=17 => {
                let messages = *world.random.pick(&[3, 60, 150]);
                world.add_backlog("t/readings", messages);
            }
            18..=27 => {
                let outage = *world.random.pick(&[0, SECOND, 10 * SECOND]);
                world.cut(None, outage);
            }
            28..=37 => {
                // Only the list changes.
                let link = world.configured().remove(0);
                let LinkConfig { live_first, window, out, .. } = link;
                let hosts = *world.random.pick(&self.hosts);
                world.reload(links(hosts, &LinkConfig { live_first, window, out, ..bridge() }));
            }
            38..=41 => self.kill(),
            42..=54 => return self.step(),
            _ => {
                let topic = *world.random.pick(&["s/1", "s/1", "t/1"]);
                self.write(topic);
            }
        }
        self.pause(&[0, self.world.latency, 3 * self.world.latency, SECOND, 12 * SECOND]);
    }

    fn restore(&mut self) {
        self.world.restore();
        self.unknown.extend(self.world.centrals.values().flat_map(|central| central.retained.clone()));
        self.devices_with_will.clear();
    }
}

#[test]
fn a_restore_resends_the_values_of_the_backup_once_and_leaves_those_that_it_does_not_know() {
    for is_killed in [false, true] {
        let mut world = site("a", &bridge());
        for topic in ["s/mode", "s/pump"] {
            world.retain(topic, "old", QOS1);
        }
        world.arrivals("a");
        world.gateway.back_up();
        for (topic, value) in [("s/mode", "new"), ("s/pump", ""), ("s/later", "new")] {
            world.retain(topic, value, QOS1);
        }
        world.arrivals("a");
        world.restore();
        if is_killed {
            world.cut(None, 10 * SECOND);
            world.run(2 * SECOND);
            world.kill();
        }
        assert_eq!(world.arrivals("a"), ["s/mode=old!", "s/pump=old!"]);
        world.kill();
        assert_eq!(world.arrivals("a"), [""; 0]);
        assert_eq!(world.central("a").retained["s/later"], "new");
        world.retain("s/later", "", QOS1);
        assert_eq!(world.arrivals("a"), ["s/later=!"]);
    }
}

#[test]
fn a_restored_backlog_that_the_unpacker_has_seen_confirms_no_value() {
    let mut world = site("a", &packing());
    world.cut(None, 10 * SECOND);
    world.retain("s/1", "old", QOS1);
    world.run(2 * SECOND);
    world.gateway.back_up();
    world.retain("s/1", "new", QOS1);
    assert_eq!(world.arrivals("a"), ["s/1=old!", "s/1=new!"]);
    world.restore();
    assert_eq!(world.arrivals("a"), ["s/1=old!"]);
}

#[test]
fn a_deletion_that_the_unpacker_has_seen_does_not_confirm_a_later_one() {
    let mut world = site("a", &packing());
    world.retain("s/1", "", QOS1);
    world.retain("s/1", "value", QOS1);
    world.run_until_received();
    world.cut(None, 10 * SECOND);
    world.run(SECOND);
    world.retain("s/1", "", QOS0);
    world.run(2 * SECOND);
    world.kill();
    assert_eq!(world.arrivals("a"), ["s/1=!", "s/1=value!", "s/1=!"]);
}

/// The link of a broker that has left the list drains its backlog at one that stays. Meanwhile new values go
/// there over that broker's own link.
#[test]
#[ignore = "slow"]
fn with_live_first_an_old_value_that_another_link_brings_late_does_not_stay() {
    let bridge = LinkConfig { live_first: true, window: 10, ..bridge() };
    let mut overtaken = 0;
    for (step, is_killed) in (0..40).flat_map(|step| [(step, false), (step, true)]) {
        let mut world = World::new(1, limits(), links("a c", &bridge));
        world.gateway.faults.lags.insert("c", 3 * SECOND);
        world.run(MINUTE);
        world.cut(None, SECOND);
        world.run(SECOND / 2);
        for topic in topics() {
            world.retain(&topic, "old", QOS1);
        }
        for topic in topics() {
            world.send(&topic, "", QOS1);
        }
        world.reload(links("a b", &bridge));
        world.run(step * SECOND / 4);
        for topic in topics() {
            world.retain(&topic, "new", QOS1);
        }
        if is_killed {
            world.run(5 * SECOND / 2);
            world.kill();
        }
        world.run(3 * MINUTE);
        assert_eq!(world.differences(topics()), [""; 0], "step {step}, killed: {is_killed}");
        let is_overtaken = |host: &str| {
            topics().any(|topic| {
                let values =
                    world.arrived.iter().filter(|one| one.host == host && one.retain && one.topic == topic);
                values.skip_while(|one| one.payload != "new").any(|one| one.payload == "old")
            })
        };
        overtaken += usize::from(world.centrals.keys().copied().any(is_overtaken));
    }
    assert!(overtaken > 0, "no old value came after a new one");
}

#[test]
#[ignore = "slow"]
fn a_value_that_is_dropped_each_time_it_is_resent_is_tried_again_later() {
    let slow = LinkConfig { window: 1, rate_max: Some(1), ..bridge() };
    let mut world = site("a", &slow);
    world.retain("s/1", "value", QOS1);
    world.arrivals("a");
    world.add_backlog("t/readings", 5);
    world.retain("s/1", "", QOS1);
    for _ in 0..3_000 {
        world.operate(QUEUE, SearchAction::Purge);
        world.add_backlog("t/readings", 1);
        world.run(SECOND / 10);
    }
    assert_eq!(world.central("a").retained.len(), 1, "each copy was purged");
    world.run(61 * MINUTE);
    assert_eq!(world.differences(topics()), [""; 0]);
}

#[test]
fn the_command_resends_each_value_to_its_central_broker_also_after_an_outage_and_a_kill() {
    for is_killed in [false, true] {
        let mut world = site("a b", &bridge());
        for topic in topics() {
            world.retain(&topic, "x", QOS1);
        }
        let first = ["a", "b"].map(|host| world.arrivals(host));
        assert_eq!(world.broker().resend_retained(Some("other"), world.at()), [""; 0]);
        assert_eq!(world.arrivals("a"), [""; 0]);
        if is_killed {
            world.cut(None, 3 * SECOND);
            world.run(SECOND);
        }
        assert_eq!(world.broker().resend_retained(Some("dc"), world.at()), ["dc"]);
        if is_killed {
            world.run(SECOND / 10);
            world.kill();
        }
        assert_eq!(["a", "b"].map(|host| world.arrivals(host)), first);
    }
}

#[test]
fn a_rule_with_remote_topic_resends_nothing() {
    let events = Rule { remote_topic: Some(TopicTemplate::parse("events/%t").unwrap()), ..rule("s/#") };
    let mut world = site("a,b", &LinkConfig { out: vec![events, rule("t/#")], ..bridge() });
    for topic in ["s/1", "t/1"] {
        world.retain(topic, "x", QOS1);
    }
    assert_eq!(world.arrivals("a"), ["events/s%2F1=x!", "t/1=x!"]);
    world.cut(None, SECOND);
    world.forget("a");
    assert_eq!(world.arrivals("a"), ["t/1=x!"], "after a lost session");
    world.gateway.back_up();
    world.restore();
    assert_eq!(world.arrivals("a"), ["t/1=x!"], "after a restore");
    world.broker().resend_retained(None, world.at());
    assert_eq!(world.arrivals("a"), ["t/1=x!"], "on the command");
    world.cut(Some("a"), NEVER);
    assert_eq!(world.arrivals("b"), ["t/1=x!"], "at a standby");
}
