//! The selector that all topic subscriptions of a connection have applies before a message is queued.

use crate::harness::{Client, Gateway, Login, Message, Version};
use crate::stomp::client::Stomp;
use crate::stomp::{gateway, stomp};

const ONLY_A: &str = "selector:topic = 'plant/a'\n";
/// The reason code of a PUBACK for a message that joins no queue.
const NO_SUBSCRIBERS: u8 = 0x10;

fn screen_and_sensor(gateway: &Gateway) -> (Stomp, Client) {
    let mut screen = Stomp::open(stomp(gateway));
    screen.subscribe_to("first", "/topic/plant/#", ONLY_A);
    (screen, Login::fresh(Version::V5, "sensor").open(gateway.address()).unwrap())
}

fn is_queued(sensor: &mut Client, topic: &str) -> bool {
    sensor.publish(&Message::new(topic, topic, 1)).unwrap() != NO_SUBSCRIBERS
}

#[test]
fn a_message_that_the_common_selector_excludes_is_not_queued() {
    let gateway = gateway();
    let (mut screen, mut sensor) = screen_and_sensor(&gateway);
    screen.subscribe_to("second", "/topic/office/#", ONLY_A);
    screen.subscribe("jobs", "jobs", "auto");

    assert!(!is_queued(&mut sensor, "plant/b"));
    for topic in ["plant/a", "$queue/jobs"] {
        assert!(is_queued(&mut sensor, topic));
        assert_eq!(screen.message().text(), topic);
    }
}

#[test]
fn a_subscription_with_another_selector_or_none_gets_its_messages_as_long_as_it_lasts() {
    for (destination, lines) in [("/topic/plant/b", ""), ("/topic/plant/#", "selector:topic = 'plant/b'\n")] {
        let gateway = gateway();
        let (mut screen, mut sensor) = screen_and_sensor(&gateway);
        screen.subscribe_to("second", destination, lines);
        assert!(is_queued(&mut sensor, "plant/b"));
        assert_eq!(screen.message().header("subscription"), "second");

        screen.send("UNSUBSCRIBE\nid:second\nreceipt:u\n\n\0");
        screen.receipt("u");
        assert!(!is_queued(&mut sensor, "plant/b"));
    }
}

#[test]
fn a_selector_ends_with_its_subscription() {
    let gateway = gateway();
    let (mut screen, mut sensor) = screen_and_sensor(&gateway);
    screen.send("UNSUBSCRIBE\nid:first\n\n\0");
    screen.subscribe_to("second", "/topic/plant/#", "selector:topic = 'plant/b'\n");
    assert_eq!(["plant/a", "plant/b"].map(|topic| is_queued(&mut sensor, topic)), [false, true]);
    assert_eq!(screen.message().text(), "plant/b");
}

#[test]
fn a_reply_without_a_subscription_passes_the_selector_of_a_topic() {
    let gateway = gateway();
    let (mut screen, _) = screen_and_sensor(&gateway);
    let mut server = Stomp::open(stomp(&gateway));
    server.subscribe("s", "requests", "auto");

    screen.send("SEND\ndestination:/queue/requests\nreply-to:/temp-queue/replies\n\nquestion\0");
    let reply_to = server.message().header("reply-to").to_owned();
    server.send(format!("SEND\ndestination:{reply_to}\n\nanswer\0"));
    assert_eq!(screen.message().text(), "answer");
}
