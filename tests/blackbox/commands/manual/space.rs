//! "Keep space for important topics" of `docs/limits.md`, on a disk that an outage fills.

use crate::harness::{Gateway, GatewayOptions, Login, Message, Proxy, Random, Version, manual_block};

const PAYLOAD_BYTES: usize = 32 << 10;
/// So many messages are more than the disk of 24 MiB holds.
const DISK_MESSAGES: usize = 800;
const QUOTA_EXCEEDED: u8 = 0x97;

#[test]
#[ignore = "slow"]
fn the_recipe_that_keeps_space_drops_only_telemetry() {
    let central = Gateway::start();
    let mut consumer = Login::fresh(Version::V5, "consumer").open(central.address()).unwrap();
    consumer.subscribe("site/orders/#", 1).unwrap();
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    let recipe = manual_block("docs/limits.md", "disk_part");
    let config = format!(
        "store.disk_max = '24MiB'\nstore.ring = '1MiB'\nstore.disk_reserve = '1MiB'\n\
         limits.packet_max = '64KiB'\nlimits.store_queue_max = '1MiB'\ndurability.hold = '0ms'\n\
         [[bridge]]\nname = 'datacenter'\nurl = 'mqtt://{}'\ngateway_id = 'site'\nclient_id = '%g'\n\
         subscriber_wait = '0s'\n[[bridge.out]]\nfilter = '#'\nremote_prefix = '%g/'\n{}",
        uplink.address(),
        recipe.strip_prefix("[[bridge]]\nname = \"datacenter\"\n").unwrap()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let mut random = Random::for_test("payloads that do not compress");
    let mut is_accepted = |topic: &str| {
        device.publish(&Message::new(topic, random.bytes(PAYLOAD_BYTES), 1)).unwrap() != QUOTA_EXCEEDED
    };
    assert!(is_accepted("orders/0"));
    for _ in 0..DISK_MESSAGES {
        assert!(is_accepted("pump/telemetry/a"));
    }
    let orders = (1..DISK_MESSAGES).find(|number| !is_accepted(&format!("orders/{number}")));
    let orders = orders.expect("a full disk rejects an order, and drops none for it");
    assert!(orders > 1, "telemetry has left no room");

    uplink.mend();
    assert!(gateway.run(&["queue", "retry", "datacenter"]).status.success());
    for number in 0..orders {
        assert_eq!(consumer.message().unwrap().topic, format!("site/orders/{number}"));
    }
}
