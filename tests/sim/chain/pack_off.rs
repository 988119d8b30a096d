//! `pack` is turned off while old retained values are still on their way through an unpacker beside the
//! central broker.

use super::model::Kind;
use super::setup::{Bridge, Brokers, Setup, SiteSetup, Unpacker};
use super::world::World;
use crate::kit::gateway::{self, Clock, End};
use crate::kit::net::LTE;
use crate::kit::scripted::Behaviour;
use crate::kit::{Random, SECOND};

pub const GATEWAY: usize = 0;
pub const UNPACKER: usize = 1;
const HOUR: u64 = 3_600 * SECOND;

/// One site that packs with receipts, and has three retained values at the central broker.
pub fn world(behaviour: Behaviour) -> World {
    let site = SiteSetup {
        nat: None,
        budget: None,
        links: None,
        age_max: None,
        retained_max: None,
        has_inbox_bytes_max: false,
        has_reports: false,
        has_control_room: false,
        host: "gateway-0",
        shape: LTE,
        clock: Clock::Battery,
        keep_qos0: true,
        subscriber_wait: None,
        overflow: None,
        has_small_inbox: false,
        on_demand: false,
    };
    let behaviour = Some(behaviour);
    let unpacker = Some(Unpacker::Beside);
    let setup = Setup {
        behaviour,
        brokers: vec!["a"],
        unpacker,
        sites: vec![site],
        receipts: true,
        has_display: false,
    };
    let mut world = World::with(setup, Random(1), Random(2));
    world.set_pack(true);
    world.warm_up().unwrap();
    world.set_states(3);
    world
}

impl World {
    pub fn wait(&mut self, micros: u64) {
        self.run(micros).unwrap();
    }

    pub fn set_pack(&mut self, is_on: bool) {
        let bridge = Bridge {
            brokers: Brokers::One,
            pack: is_on.then_some((0, 32_768)),
            priorities: false,
            live_first: false,
            window: None,
            rate_max: None,
            bytes_per_second_max: None,
            exclude: Vec::new(),
            keys: Vec::new(),
            rule_keys: Vec::new(),
        };
        self.sites[0].bridge = bridge;
        self.reconfigure(GATEWAY);
        // packs.md: plain messages may overtake a pack.
        for message in self.model.sent(0) {
            message.excuses.order = true;
            message.excuses.repeat = true;
        }
        self.wait(5 * SECOND);
    }

    pub fn set_states(&mut self, topics: u64) {
        for variant in 0..topics {
            self.publish(0, Kind::State, variant);
        }
        self.wait(3 * SECOND);
    }

    /// Of three values the first is replaced, the second is deleted, and the third stays.
    fn turn_pack_off_and_change_values(&mut self) {
        self.set_pack(false);
        self.publish(0, Kind::Deletion, 1);
        self.set_states(1);
    }

    pub fn stop(&mut self, index: usize, how: End, micros: u64) {
        self.gateways[index].end(how, micros, &self.net);
        self.wait(5 * SECOND);
    }

    pub fn assert_newest_values_stand(&mut self) {
        assert_eq!(self.compare_retained(), Ok(None));
        assert!(!self.awaits_unpacker() && self.model.excused_values.is_empty());
    }
}

#[test]
#[ignore = "slow"]
fn a_pack_that_has_waited_a_day_at_the_broker_does_not_win_though_the_gateway_has_restarted() {
    let mut world = world(Behaviour::default());
    world.stop(UNPACKER, End::Kill, 24 * HOUR);
    world.set_states(3);
    world.turn_pack_off_and_change_values();
    world.stop(GATEWAY, End::Kill, SECOND);
    world.wait(23 * HOUR);
    assert!(world.awaits_unpacker());
    world.wait(HOUR + 20 * SECOND);
    world.assert_newest_values_stand();
}

#[test]
fn an_old_pack_does_not_win_if_the_broker_gets_another_url() {
    let mut world = world(Behaviour::default());
    world.stop(UNPACKER, End::Kill, 600 * SECOND);
    world.set_states(3);
    world.turn_pack_off_and_change_values();
    let before = world.setup.gateway_config(0, &world.sites[0].bridge);
    let after = before.replace("\"mqtt://a\"", "\"mqtt://a:1884\"");
    assert_ne!(before, after);
    world.gateways[GATEWAY].reload(gateway::load(&after));
    world.wait(60 * SECOND);
    assert!(world.awaits_unpacker());
    world.wait(660 * SECOND);
    world.assert_newest_values_stand();
}

#[test]
#[ignore = "slow"]
fn a_value_that_has_waited_in_the_queue_of_the_unpacker_does_not_win() {
    let mut world = world(Behaviour::default());
    world.reload_unpacker("rate_max = 2");
    world.wait(10 * SECOND);
    for variant in 0..200 {
        world.publish(0, Kind::Reading, variant);
    }
    world.set_states(3);
    world.wait(10 * SECOND);
    assert_eq!(world.waiting_at(GATEWAY), 0, "all has its receipt");
    world.stop(UNPACKER, End::Orderly, 2 * HOUR);
    world.turn_pack_off_and_change_values();
    world.stop(GATEWAY, End::Orderly, SECOND);
    world.wait(2 * HOUR);
    assert!(world.awaits_unpacker() && world.waiting_at(UNPACKER) > 50);
    world.wait(120 * SECOND);
    world.assert_newest_values_stand();
}

#[test]
#[ignore = "slow"]
fn an_unpacker_that_has_lost_its_session_resends_no_old_value() {
    let mut world = world(Behaviour::default());
    world.turn_pack_off_and_change_values();
    world.stop(UNPACKER, End::Kill, 2 * HOUR);
    world.scripted[0].restart(SECOND, true, &mut world.net);
    world.wait(2 * HOUR + 30 * SECOND);
    world.assert_newest_values_stand();

    // The unpacker still retains the third value, and must not take it for a duplicate.
    world.set_pack(true);
    world.scripted[0].restart(SECOND, true, &mut world.net);
    world.wait(HOUR + 100 * SECOND);
    world.assert_newest_values_stand();
}

#[test]
fn an_old_pack_does_not_win_if_pack_is_turned_on_again_before_the_unpacker_is_back() {
    let mut world = world(Behaviour::default());
    world.stop(UNPACKER, End::Kill, 600 * SECOND);
    world.set_states(3);
    world.turn_pack_off_and_change_values();
    world.set_pack(true);
    world.wait(660 * SECOND);
    world.assert_newest_values_stand();
}
