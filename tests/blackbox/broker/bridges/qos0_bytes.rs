//! The QoS 0 messages of a bridge are bounded by their bytes, in both directions.

use std::sync::{Arc, RwLock};

use super::link;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Proxy, Version};

const PICTURE_BYTES: usize = 500_000;

fn client(gateway: &Gateway, name: &str) -> Client {
    Login::fresh(Version::V5, name).open(gateway.address()).unwrap()
}

fn connected(config: &str) -> Gateway {
    let gateway = GatewayOptions::new().config(config).start();
    gateway.await_status("the bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    gateway
}

#[test]
fn before_a_stalled_uplink_pictures_are_dropped_and_counted_while_readings_wait() {
    const PICTURES: u64 = 100;
    const READINGS: u64 = 50;
    // Small readings, and those of nearly 4 KiB.
    let reading =
        |number: u64| format!("{number:width$}", width = if number.is_multiple_of(2) { 1 } else { 3900 });
    let central = Gateway::start();
    let mut consumer = client(&central, "consumer");
    consumer.subscribe("site/reading", 0).unwrap();
    // The uplink stands still while the test holds this lock.
    let stall = Arc::new(RwLock::new(()));
    let shared = Arc::clone(&stall);
    let uplink = Proxy::watched(central.address(), move || {
        let stall = Arc::clone(&shared);
        [Box::new(move |_| drop(stall.read())), Box::new(|_| {})]
    });
    let uplink = uplink.unwrap();
    let gateway =
        connected(&format!("limits.outboxes_max = '4MiB'\n{}", link(uplink.address(), &["site/#"])));

    let stalled = stall.write().unwrap();
    let mut camera = client(&gateway, "camera");
    for _ in 0..PICTURES {
        camera.send(&Message::new("site/picture", vec![0; PICTURE_BYTES], 0)).unwrap();
    }
    for number in 0..READINGS {
        camera.send(&Message::new("site/reading", reading(number), 0)).unwrap();
    }
    camera.ping().unwrap();
    // The kernel's buffers take some pictures too.
    gateway.await_status("the count of dropped pictures", |status| {
        (status["links"][0]["counters"]["qos0_dropped"].as_u64()? >= PICTURES / 2).then_some(())
    });

    drop(stalled);
    for number in 0..READINGS {
        assert_eq!(consumer.message().unwrap().text(), reading(number));
    }
}

#[test]
fn a_bridge_reads_on_after_each_mebibyte_of_inbound_pictures() {
    let central = Gateway::start();
    let gateway =
        connected(&format!("{}[[bridge.in]]\nfilter = 'down/#'\n", link(central.address(), &["up/#"])));
    let mut screen = client(&gateway, "screen");
    screen.subscribe("down/#", 0).unwrap();

    let mut camera = client(&central, "camera");
    for number in 0..12 {
        let topic = format!("down/{number}");
        camera.send(&Message::new(&topic, vec![0; PICTURE_BYTES], 0)).unwrap();
        assert_eq!(screen.message().unwrap().topic, topic);
    }
    assert_eq!(gateway.status()["links"][0]["reconnects"], 0);
}
