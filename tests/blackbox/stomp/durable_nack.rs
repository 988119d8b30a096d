//! NACK on a durable subscription.

use crate::harness::{Gateway, GatewayOptions, Login, Message, Random, Version};
use crate::stomp::client::{Stomp, assert_has};
use crate::stomp::stomp;

fn subscriber(gateway: &Gateway, name: &str) -> Stomp {
    let mut client = Stomp::open(stomp(gateway));
    client.subscribe_to(name, "/topic/alarms", "durable:true\nack:client-individual\n");
    client
}

fn publish(gateway: &Gateway, body: &str) {
    let mut client = Stomp::open(stomp(gateway));
    client.send(format!("SEND\ndestination:/topic/alarms\nreceipt:r\n\n{body}\0"));
    client.receipt("r");
}

#[test]
fn a_rejected_message_comes_again_becomes_a_dead_letter_and_returns_to_its_subscription_alone() {
    let gateway =
        GatewayOptions::new().config("[[queue_def]]\nname = 'dsub/failing'\nredeliveries_max = 2\n").start();
    let mut failing = subscriber(&gateway, "failing");
    let mut other = subscriber(&gateway, "other");
    publish(&gateway, "fire");
    let mut message = failing.message();
    for count in ["1", "2"] {
        failing.nack(&message);
        message = failing.message();
        assert_eq!((message.text().as_str(), message.header("redelivery-count")), ("fire", count));
    }
    failing.nack(&message);
    assert!(gateway.run(&["queue", "move", "dead-letters"]).status.success());
    assert_eq!(failing.message().text(), "fire");
    publish(&gateway, "end");
    assert_eq!([other.message().text(), other.message().text()], ["fire", "end"]);
    assert_eq!(gateway.status()["traffic"]["undelivered"]["rejected"], 0);
}

#[test]
#[ignore = "slow"]
fn a_backlog_that_is_rejected_as_a_whole_is_kept_beyond_half_of_the_disk() {
    const MESSAGES: usize = 110;
    let gateway = Gateway::with(&["store.disk_max=56MiB"]);
    drop(subscriber(&gateway, "logger"));
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let mut random = Random::for_test("pictures");
    for _ in 0..MESSAGES {
        assert_eq!(device.publish(&Message::new("alarms", random.bytes(200_000), 1)).unwrap(), 0);
    }

    let mut logger = subscriber(&gateway, "logger");
    for _ in 0..MESSAGES {
        let message = logger.message();
        logger.send(format!("NACK\nid:{}\nrequeue:false\nreceipt:r\n\n\0", message.header("ack")));
        logger.await_receipt("r");
    }
    assert_eq!(gateway.status()["traffic"]["undelivered"]["rejected"], 0);

    assert!(gateway.run(&["queue", "move", "dead-letters"]).status.success());
    for _ in 0..MESSAGES {
        let message = logger.message();
        logger.send(format!("ACK\nid:{}\n\n\0", message.header("ack")));
    }
}

#[test]
fn a_program_that_filters_by_nack_leaves_half_of_the_dead_letter_queue_to_others() {
    let gateway =
        GatewayOptions::new().config("[[queue_def]]\nname = 'dead-letters'\nmessages_max = 4\n").start();
    let mut filter = subscriber(&gateway, "filter");
    for body in ["1", "2", "3", "4", "5"] {
        publish(&gateway, body);
        let message = filter.message();
        filter.answer("NACK", &message, "requeue:false\n");
    }
    assert_has(stomp(&gateway), "dead-letters", ["1", "2"]);
    let traffic = &gateway.status()["traffic"];
    assert_eq!(traffic["undelivered"]["rejected"], 3);
    assert_eq!(traffic["dropped"]["queue_full_oldest"], 0);
}

#[test]
fn only_with_cumulative_acks_a_prefetch_keeps_the_next_message_behind_a_rejected_one() {
    for (mode, after_nack) in [("client", "1"), ("client-individual", "2")] {
        let gateway = Gateway::start();
        let mut client = Stomp::open(stomp(&gateway));
        client.subscribe_to("s", "/topic/alarms", &format!("durable:true\nack:{mode}\nprefetch-count:1\n"));
        publish(&gateway, "1");
        publish(&gateway, "2");
        let first = client.message();
        client.send(format!("NACK\nid:{}\n\n\0", first.header("ack")));
        let second = client.message();
        assert_eq!(second.text(), after_nack, "{mode}");
        client.send(format!("ACK\nid:{}\n\n\0", second.header("ack")));
        assert_ne!(client.message().text(), after_nack, "{mode}");
    }
}

#[test]
fn a_rejected_message_on_a_memory_topic_ends_at_the_limit_and_is_not_written() {
    let config = "[[queue_def]]\nname = 'dsub/*'\nredeliveries_max = 2\n\
                  [[topic_rule]]\nfilter = 'alarms'\ndurability = 'memory'\n";
    let gateway = GatewayOptions::new().config(config).start();
    let mut failing = subscriber(&gateway, "failing");
    publish(&gateway, "fire");
    for _ in 0..3 {
        let message = failing.message();
        failing.nack(&message);
    }
    publish(&gateway, "next");
    assert_eq!(failing.message().text(), "next");
    let status = gateway.status();
    assert_eq!([&status["traffic"]["undelivered"]["rejected"], &status["work"]["dead_letters"]], [1, 0]);
}
