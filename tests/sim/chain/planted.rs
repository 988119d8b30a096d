//! The checks can fail. In each test a machine does something for which the model knows no cause.

use super::model::{Kind, Loss};
use super::pack_off::{GATEWAY, world};
use super::setup::{Bridge, Brokers, Setup};
use super::world::{Role, World};
use crate::kit::client::Client;
use crate::kit::gateway::End;
use crate::kit::mqtt::{self, Publish};
use crate::kit::scripted::Behaviour;
use crate::kit::{NEVER, Random, SECOND, gateway};

/// One site that does not pack.
fn plain_world() -> World {
    let mut world = world(Behaviour::default());
    world.set_pack(false);
    world.come_to_rest().unwrap();
    world
}

/// A site that has changed from shards to one broker since its backup, and its bridge with shards.
fn world_with_newer_session() -> (World, Bridge) {
    let plain = plain_world();
    let bridge = plain.sites[GATEWAY].bridge.clone();
    let setup = Setup { brokers: vec!["a", "b"], unpacker: None, ..plain.setup };
    let mut world = World::with(setup, Random(1), Random(2));
    let sharded = Bridge { brokers: Brokers::Sharded(1), ..bridge.clone() };
    world.change_bridge(GATEWAY, sharded.clone());
    world.warm_up().unwrap();
    world.back_up(GATEWAY);
    world.change_bridge(GATEWAY, bridge);
    world.wait(60 * SECOND);
    (world, sharded)
}

impl World {
    /// Restarts the gateway with a file of which the model does not know.
    fn edit_file(&mut self, old: &str, new: &str) {
        self.reload_edited(old, new);
        self.stop(GATEWAY, End::Orderly, SECOND);
    }

    fn reload_edited(&mut self, old: &str, new: &str) {
        let config = self.setup.gateway_config(GATEWAY, &self.sites[GATEWAY].bridge);
        self.gateways[GATEWAY].reload(gateway::load(&config.replace(old, new)));
    }

    fn assert_fails_with(&mut self, start: &str) {
        let error = self.come_to_rest().and_then(|()| self.check_losses()).unwrap_err();
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn an_early_expiry_is_noticed() {
    let mut world = plain_world();
    world.net.cut("gateway-0", 4 * SECOND);
    let (number, message) = world.model.create(0, Kind::Expiring, 0, 0);
    let short_lived = Publish { properties: mqtt::seconds(mqtt::MESSAGE_EXPIRY, 2), ..message };
    world.clients.get_mut(&Role::Device(0)).unwrap().publish(number, short_lived);
    world.assert_fails_with("lost: ");
}

/// A site whose model knows an age limit of 25 s, while its file has `age_max`. It is offline for `outage_secs`.
fn world_with_age_limit(age_max: &str, has_packs: bool, outage_secs: u64) -> World {
    let mut world = world(Behaviour::default());
    world.set_pack(has_packs);
    world.setup.sites[0].age_max = Some(25);
    world.edit_file("\"25s\"", age_max);
    world.wait(10 * SECOND);
    world.net.cut("gateway-0", outage_secs * SECOND);
    world.wait(SECOND);
    world.net.encoded = Some(Vec::new());
    world.publish(0, Kind::Reading, 0);
    world
}

#[test]
fn an_age_limit_that_ends_a_younger_message_is_noticed() {
    world_with_age_limit("\"10s\"", false, 20).assert_fails_with("lost: ");
}

#[test]
fn a_message_that_is_first_sent_beyond_the_age_limit_is_noticed_with_packs_too() {
    for has_packs in [false, true] {
        world_with_age_limit("\"never\"", has_packs, 30).assert_fails_with("too old: ");
    }
}

#[test]
fn a_drop_from_a_queue_that_has_room_is_noticed() {
    let mut world = plain_world();
    world.setup.sites[0].overflow = Some("drop-tail");
    world.edit_file("messages_max = 150", "messages_max = 5");
    world.net.cut("gateway-0", 10 * SECOND);
    for variant in 0..100 {
        world.publish(0, Kind::Reading, variant);
    }
    world.assert_fails_with("dropped: ");
}

#[test]
fn a_dead_letter_that_nobody_has_rejected_is_noticed() {
    let mut world = plain_world();
    world.scripted[0].forbidden = Some("sites/0/logs/app");
    let number = world.publish(0, Kind::Log, 0);
    world.wait(5 * SECOND);
    world.model.messages[number].rejections = 0;
    world.assert_fails_with("dead letter: ");
}

#[test]
fn a_wait_that_ends_early_is_noticed_on_either_sign() {
    for (forgets, wait) in [(false, "20s"), (true, "40s")] {
        let mut world = plain_world();
        world.edit_file("state_topic", &format!("subscriber_wait = \"{wait}\"\nstate_topic"));
        world.scripted[0].restart(SECOND, forgets, &mut world.net);
        world.scripted[0].end_session("consumer");
        let absence = if forgets { 60 } else { 28 } * SECOND;
        world.unsubscribe(Role::Consumer("a"), world.net.now + absence);
        for _ in 0..5 {
            world.publish(0, Kind::Reading, 0);
        }
        world.assert_fails_with("lost: ");
    }
}

#[test]
fn an_excluded_message_that_arrives_is_noticed() {
    let mut world = plain_world();
    world.sites[0].bridge.exclude = vec!["logs/#"];
    world.publish(0, Kind::Log, 0);
    world.assert_fails_with("excluded: ");
}

#[test]
fn qos0_that_an_orderly_stop_does_not_write_is_noticed() {
    for (how, is_noticed) in [(End::Kill, false), (End::Orderly, true)] {
        let mut world = plain_world();
        world.net.cut("gateway-0", 20 * SECOND);
        world.wait(5 * SECOND);
        // The next process finds the store as it is now.
        world.gateways[GATEWAY].back_up();
        world.gateways[GATEWAY].restores = true;
        let number = world.publish(0, Kind::Qos0, 0);
        world.wait(SECOND / 5);
        world.stop(GATEWAY, how, SECOND);
        if is_noticed {
            world.assert_fails_with(&format!("lost: {number} "));
        } else {
            assert_eq!(world.come_to_rest().and_then(|()| world.check_losses()), Ok(()));
        }
    }
}

#[test]
fn a_restore_that_loses_a_command_at_the_central_broker_is_noticed() {
    let mut world = plain_world();
    world.back_up(GATEWAY);
    let back_at = world.net.now + 10 * SECOND;
    world.clients.get_mut(&Role::Actuator(0)).unwrap().go_offline(back_at, &mut world.net);
    world.publish(0, Kind::Command, 0);
    world.wait(2 * SECOND);
    world.net.cut("gateway-0", 10 * SECOND);
    let waiting = world.publish(0, Kind::Command, 0);
    world.wait(2 * SECOND);
    world.restore(GATEWAY, SECOND);
    // As if the restored gateway logged in with Clean Start.
    world.scripted[0].end_session("gateway-0");
    world.scripted[0].outcomes.clear();
    world.assert_fails_with(&format!("lost: {waiting} "));
    assert_eq!(Vec::from_iter(world.model.excused_losses()), [Loss::NotInBackup]);
}

#[test]
#[ignore = "slow"]
fn a_bridge_that_never_subscribes_under_its_new_client_id_is_noticed() {
    let (mut world, sharded) = world_with_newer_session();
    world.restore(GATEWAY, 10 * SECOND);
    world.wait(2 * SECOND);
    world.change_bridge(GATEWAY, sharded);
    world.reload_edited("commands/0/#", "other/#");
    world.publish(0, Kind::Command, 0);
    world.wait(60 * SECOND);
    let late = world.publish(0, Kind::Command, 0);
    world.assert_fails_with(&format!("lost: {late} "));
    assert_eq!(Vec::from_iter(world.model.excused_losses()), [Loss::InUnknownSession]);
}

#[test]
fn a_session_that_the_backup_lacks_excuses_a_command_only_if_it_has_left_the_configuration() {
    for is_removed in [false, true] {
        let (mut world, sharded) = world_with_newer_session();
        world.net.cut("gateway-0", 30 * SECOND);
        let number = world.publish(0, Kind::Command, 0);
        if is_removed {
            world.change_bridge(GATEWAY, sharded);
        }
        world.wait(5 * SECOND);
        world.restore(GATEWAY, SECOND);
        world.wait(120 * SECOND);
        let command = &world.model.messages[number];
        assert_eq!(command.arrived_at.is_none(), is_removed);
        assert_eq!(command.excuses.loss, is_removed.then_some(Loss::InUnknownSession));
    }
}

#[test]
fn a_value_that_is_not_retained_is_noticed_although_an_earlier_one_was_rejected() {
    let mut world = plain_world();
    world.scripted[0].forbidden = Some("sites/0/state/0");
    world.set_states(1);
    world.check_losses().unwrap();
    assert_eq!(world.compare_retained(), Ok(None));
    world.edit_file("filter = \"state/#\"", "filter = \"state/#\"\nretain = false");
    world.scripted[0].forbidden = None;
    world.set_states(1);
    let difference = world.compare_retained().unwrap().unwrap();
    assert!(difference.starts_with("retained: sites/0/state/0 "), "{difference}");
}

/// A site whose model knows a `bytes_max` of the actuator's queue, while its file has none.
fn world_without_bytes_max() -> World {
    let mut world = plain_world();
    world.setup.sites[0].has_inbox_bytes_max = true;
    world
}

#[test]
fn a_delivered_command_above_bytes_max_is_noticed() {
    let error = world_without_bytes_max().check_commands_without_room(&mut Random(1)).unwrap_err();
    assert!(error.starts_with("too large: "), "{error}");
}

#[test]
fn a_missed_command_above_bytes_max_that_is_not_counted_is_noticed() {
    let mut world = world_without_bytes_max();
    world.clients.get_mut(&Role::Actuator(0)).unwrap().go_offline(NEVER, &mut world.net);
    let recorder = Client::new("recorder", "gateway-0", "gateway-0", 5).subscribed("commands/0/#");
    world.clients.insert(Role::Recorder(0), recorder);
    world.wait(SECOND);

    let error = world.check_commands_without_room(&mut Random(1)).unwrap_err();
    assert!(error.starts_with("uncounted: "), "{error}");
}
