//! The checks can fail. In each test a machine does something for which the model knows no cause.

use super::model::Kind;
use super::pack_off::{GATEWAY, world};
use super::world::{Role, World};
use crate::kit::mqtt::{self, Publish};
use crate::kit::scripted::Behaviour;
use crate::kit::{SECOND, gateway};

/// One site that does not pack.
fn plain_world() -> World {
    let mut world = world(Behaviour::default());
    world.set_pack(false);
    world.come_to_rest().unwrap();
    world
}

impl World {
    /// Restarts the gateway with a file of which the model does not know.
    fn edit_file(&mut self, old: &str, new: &str) {
        let config = self.setup.gateway_config(GATEWAY, &self.sites[GATEWAY].bridge);
        self.gateways[GATEWAY].reload(gateway::load(&config.replace(old, new)));
        self.stop(GATEWAY, gateway::End::Orderly, SECOND);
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
    world.model.messages[number].was_rejected = false;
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
