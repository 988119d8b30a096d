//! The recipe of a store whose bridge excludes topics, and the check that a lifted exclusion is noticed.

use super::{folder_with, image, record, recorded_store, releases_since};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.4.0";
const FILE: &str = "exclusions.lz4";

/// The bridge leads to `central`, a port of 127.0.0.1. Its rule drops RETAIN, so only the stored exclusions
/// tell which retained values it has never forwarded.
fn options(central: u16, exclude: &str) -> GatewayOptions {
    GatewayOptions::new().config(&format!(
        "[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\n\
         [[bridge]]\nname = 'central'\nurl = 'mqtt://127.0.0.1:{central}'\nclient_id = 'gateway'\n\
         exclude = [{exclude}]\nout = [{{ filter = '#', retain = false }}]\n"
    ))
}

fn recipe() -> Vec<u8> {
    let mut gateway = options(free_port(), "'lifted/#', 'private/#'").start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for topic in ["lifted/state", "private/state", "plant/state"] {
        device.publish(&Message::retained(topic, "on", 1)).unwrap();
    }
    gateway.kill();
    std::fs::read(gateway.store_file()).unwrap()
}

fn check(store: &[u8]) {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("+/state", 1).unwrap();
    let gateway = options(central.address().port(), "'private/#'").start_in(folder_with(store));
    assert_eq!(reader.message().unwrap().topic, "plant/state");
    assert_eq!(reader.message().unwrap().topic, "lifted/state");
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("last/state", "on", 1)).unwrap();
    assert_eq!(reader.message().unwrap().topic, "last/state");
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let store = recipe();
    record(FILE, image::compress(&store));
    check(&store);
}

#[test]
fn a_topic_that_any_release_excluded_gets_its_value_forwarded_when_the_filter_is_removed() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        check(&recorded_store(release, FILE));
    }
}
