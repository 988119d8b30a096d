//! The recipe of a store that has taken a `mosquitto.db` over, and the check that the store still knows it.
//!
//! Mosquitto 2.0.11 wrote `tests/data/mosquitto-db.img`. The file holds the retained value `on` of `state/pump`,
//! and the session `panel` with the messages 1 to 3 of `alarms/door`.

use super::{data, folder_with, image, record, recorded_store, releases_since};
use crate::harness::{GatewayOptions, Login, Message, Version};

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.1.0-4";
const FILE: &str = "takeover.lz4";

fn options() -> GatewayOptions {
    GatewayOptions::new().config(&format!(
        "[store]\nring = '1MiB'\nmosquitto_db = '{}'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\n",
        data("mosquitto-db.img").display()
    ))
}

/// Both the value and the session change after the takeover, so a second takeover would show.
fn recipe() -> Vec<u8> {
    let mut gateway = options().start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::retained("state/pump", "off", 1)).unwrap();
    device.publish(&Message::new("alarms/door", "4", 1)).unwrap();
    gateway.kill();
    std::fs::read(gateway.store_file()).unwrap()
}

fn check(store: &[u8]) {
    let gateway = options().start_in(folder_with(store));
    let mut panel = Login::persistent(Version::V311, "panel").open(gateway.address()).unwrap();
    for number in 1..=4 {
        assert_eq!(panel.message().unwrap().text(), number.to_string());
    }
    panel.subscribe("state/pump", 1).unwrap();
    assert_eq!(panel.message().unwrap().text(), "off");
    let log = gateway.log();
    assert!(!log.contains("mosquitto-db.img"), "the store has forgotten the takeover:\n{log}");
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let store = recipe();
    record(FILE, image::compress(&store));
    check(&store);
}

#[test]
fn the_takeover_of_every_release_keeps_its_data_and_is_not_repeated() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        check(&recorded_store(release, FILE));
    }
}
