//! The recipe of a store whose durable STOMP subscriptions share a name, and the check that each still belongs
//! to its program.

use super::{folder_with, image, record, recorded_store, releases_since};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};
use crate::stomp::client::{Frame, Stomp};

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.2.0";
const FILE: &str = "stomp-subscriptions.lz4";

/// The `client-id` and the topic of each subscription, and its backlog. The first message of a backlog is
/// published right after its subscription.
const SUBSCRIPTIONS: [(&str, &str, &[&str]); 3] =
    [("archive", "alarms", &["1", "3"]), ("archive", "prices", &["2"]), ("billing", "alarms", &["3"])];

fn options() -> GatewayOptions {
    GatewayOptions::new()
        .config("[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\n")
}

fn subscribe(gateway: &Gateway, client_id: &str, topic: &str) -> Stomp {
    let connect = format!("CONNECT\naccept-version:1.2\nhost:h\nclient-id:{client_id}\n\n\0");
    let mut program = Stomp::with(gateway.stomp_address(), &connect);
    program.subscribe_to("1", &format!("/topic/{topic}"), "durable:true\nack:client\n");
    program
}

fn recipe() -> Vec<u8> {
    let mut gateway = options().start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for (client_id, topic, backlog) in SUBSCRIPTIONS {
        subscribe(&gateway, client_id, topic).disconnect();
        device.publish(&Message::new(topic, backlog[0], 1)).unwrap();
    }
    gateway.kill();
    std::fs::read(gateway.store_file()).unwrap()
}

/// The programs return in the opposite order, so a subscription without an owner would go to the wrong one.
fn check(store: &[u8]) {
    let gateway = options().start_in(folder_with(store));
    for (client_id, topic, backlog) in SUBSCRIPTIONS.into_iter().rev() {
        let messages = subscribe(&gateway, client_id, topic).messages(backlog.len());
        let bodies: Vec<String> = messages.iter().map(Frame::text).collect();
        assert_eq!(bodies, backlog, "{client_id}, {topic}");
    }
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let store = recipe();
    record(FILE, image::compress(&store));
    check(&store);
}

#[test]
fn the_stomp_subscriptions_of_every_release_stay_with_their_programs() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        check(&recorded_store(release, FILE));
    }
}
