//! Remedies for a message that is too large, and for a disk that is too small.

use super::*;
use crate::harness::{Disk, Random};

fn device(gateway: &Gateway) -> Client {
    Login::fresh(Version::V5, "device").open(gateway.address()).unwrap()
}

#[test]
fn the_remedy_for_a_central_broker_that_disconnects_at_large_messages_lets_the_others_pass() {
    let central = Gateway::with(&["limits.packet_max=16KiB"]);
    let mut reader = device(&central);
    reader.subscribe("plant/#", 1).unwrap();
    // MQTT 3.1.1 cannot announce the limit.
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\nprotocol = 4\nbackoff_min = '50ms'\n\
         backoff_max = '100ms'\nout = [{{ filter = 'plant/#' }}]\n",
        central.address()
    );
    let mut site = GatewayOptions::new().config(&config).expect_error("client_id").start();
    let picture = Message::new("plant/picture", [7; 20_000], 1);
    device(&site).publish(&picture).unwrap();

    eventually("the remedy", PATIENCE, || {
        let said = site.run(&["status"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
        if said.contains("set the bridge's packet_max") { Ok(()) } else { Err(said) }
    });
    assert!(site.stop().success());
    site.use_config(&format!("{config}packet_max = '16KiB'\n"));
    site.restart();

    device(&site).publish_all([picture, Message::new("plant/level", "last", 1)], 1).unwrap();
    assert_eq!(reader.messages_until("last").unwrap(), []);
}

/// Queues messages until one is rejected, or there are `count`. Returns whether all were accepted.
fn takes_pictures(gateway: &Gateway, count: usize) -> bool {
    let mut random = Random::for_test("pictures");
    let mut camera = device(gateway);
    (0..count).all(|_| camera.publish(&Message::new(QUEUE, random.text(200_000), 1)).unwrap() < 0x80)
}

#[test]
#[ignore = "slow"]
fn the_remedy_for_a_disk_that_the_reserve_leaves_no_room_works() {
    let Some(disk) = Disk::mount(88) else { return };
    let mut gateway = GatewayOptions::new().start_in(disk.folder());
    assert!(!takes_pictures(&gateway, 100));
    gateway.await_line(&["the disk is", "store.disk_reserve keeps 64.0 MiB"]);

    assert!(gateway.stop().success());
    gateway.use_config("store.disk_reserve = '8MiB'");
    gateway.restart();

    assert!(takes_pictures(&gateway, 100));
}

#[test]
#[ignore = "slow"]
fn the_reserve_is_not_blamed_for_a_store_at_its_disk_max() {
    let gateway = Gateway::with(&["store.disk_max=32MiB"]);
    assert!(!takes_pictures(&gateway, 400));

    let warning = gateway.await_line(&["the disk is", "Most of the backlog"]);

    assert!(!warning.contains("disk_reserve"), "{warning}");
}
