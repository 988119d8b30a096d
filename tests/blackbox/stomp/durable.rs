//! Durable subscriptions.

use std::time::Duration;

use crate::harness::{Gateway, Login, Message, Version};
use crate::stomp::client::{Frame, Stomp};
use crate::stomp::{gateway, stomp};

const SHORT: Duration = Duration::from_millis(300);
const DURABLE: &str = "durable:true\nack:client\n";

#[track_caller]
fn bodies(client: &mut Stomp, count: usize) -> Vec<String> {
    client.messages(count).iter().map(Frame::text).collect()
}

#[test]
fn a_durable_subscription_resumes_after_its_connection_and_the_process() {
    let mut gateway = gateway();
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("reports", "/topic/plant/+/report", DURABLE);
    client.send("SEND\ndestination:/topic/plant/1/report\n\nfirst\0");
    let first = client.message();
    assert_eq!((first.text().as_str(), first.header("subscription")), ("first", "reports"));
    client.ack(&first);
    client.disconnect();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/2/report", "second", 1)).unwrap();
    gateway.kill();
    gateway.restart();
    let mut other = Stomp::open(stomp(&gateway));
    other.send("SEND\ndestination:/topic/plant/3/report\nreceipt:r\n\nthird\0");
    other.receipt("r");
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("reports", "/topic/plant/+/report", DURABLE);
    assert_eq!(bodies(&mut client, 2), ["second", "third"]);
    client.reset();
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("any", "/dsub/reports", "ack:client\n");
    let again = client.messages(2);
    for (message, body) in again.iter().zip(["second", "third"]) {
        assert_eq!((message.text().as_str(), message.header("redelivered")), (body, "true"));
        assert_eq!(message.header("subscription"), "any");
    }
}

#[test]
fn a_durable_subscription_ends_when_it_is_unsubscribed_as_one() {
    let gateway = gateway();
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("s", "/topic/a", DURABLE);
    client.send("UNSUBSCRIBE\nid:s\nreceipt:u\n\n\0SEND\ndestination:/topic/a\nreceipt:r\n\nkept\0");
    client.receipt("u");
    client.receipt("r");
    client.subscribe_to("s", "/topic/a", DURABLE);
    assert_eq!(bodies(&mut client, 1), ["kept"]);
    client.send(
        "UNSUBSCRIBE\nid:s\ndurable:true\nreceipt:u\n\n\0SEND\ndestination:/topic/a\nreceipt:r\n\nlost\0",
    );
    client.receipt("u");
    client.receipt("r");
    client.send("SUBSCRIBE\nid:s\ndestination:/dsub/s\nreceipt:d\n\n\0");
    let error = client.error();
    assert!(error.header("message").contains("no such durable subscription"), "{error:?}");
    assert_eq!(error.header("receipt-id"), "d");
}

#[test]
fn a_durable_subscription_has_one_consumer_at_a_time() {
    let gateway = gateway();
    let mut first = Stomp::open(stomp(&gateway));
    first.subscribe_to("s", "/topic/a", "durable-subscription-name:shared\n");
    let mut second = first.another();
    second.subscribe_to("s", "/topic/a", "activemq.subscriptionName:shared\n");
    assert!(first.error().header("message").contains("another connection"));
    second.send("SEND\ndestination:/topic/a\n\nx\0");
    assert_eq!(bodies(&mut second, 1), ["x"]);
    second.silence(SHORT);
}

#[test]
fn messages_cannot_be_sent_to_a_durable_subscription() {
    let gateway = gateway();
    let mut client = Stomp::open(stomp(&gateway));
    client.send("SEND\ndestination:/dsub/s\n\nx\0");
    client.error();
}

#[test]
fn an_acknowledgement_of_a_durable_subscription_is_part_of_its_transaction() {
    let mut gateway = gateway();
    for (end, left) in [("ABORT", vec!["1", "2"]), ("COMMIT", vec!["2"])] {
        let mut client = Stomp::open(stomp(&gateway));
        client.subscribe_to("d", "/topic/wide", "durable:true\nack:client-individual\n");
        if end == "ABORT" {
            client.send("SEND\ndestination:/topic/wide\n\n1\0SEND\ndestination:/topic/wide\n\n2\0");
        }
        let ack = client.messages(2)[0].header("ack").to_owned();
        client.send("BEGIN\ntransaction:t\n\n\0");
        client.send(format!("ACK\nid:{ack}\ntransaction:t\n\n\0"));
        client.send(format!("SEND\ndestination:/queue/wide\ntransaction:t\n\n{end}\0"));
        client.send(format!("{end}\ntransaction:t\nreceipt:e\n\n\0"));
        client.receipt("e");
        gateway.kill();
        gateway.restart();
        let mut again = Stomp::open(stomp(&gateway));
        again.subscribe_to("d", "/dsub/d", "ack:client-individual\n");
        let bodies: Vec<String> = again.messages(left.len()).iter().map(|frame| frame.text()).collect();
        assert_eq!(bodies, left, "after {end}");
        again.silence(Duration::from_millis(200));
    }
    assert_eq!(crate::stomp::client::drain(stomp(&gateway), "wide"), ["COMMIT"]);
}

/// Messages that wait for the durable subscription.
fn stored(gateway: &Gateway, name: &str) -> u64 {
    let status = gateway.status();
    let queues = status["queues"].as_array().unwrap();
    let own = queues.iter().find(|queue| queue["name"].as_str().unwrap().ends_with(name));
    own.map_or(0, |queue| queue["messages"].as_u64().unwrap())
}

#[test]
fn a_durable_subscription_stores_only_what_its_selector_wants_also_after_a_kill() {
    let mut gateway = gateway();
    let send = |gateway: &Gateway, kinds: &[&str]| {
        let mut other = Stomp::open(stomp(gateway));
        for (n, kind) in kinds.iter().enumerate() {
            other.send(format!("SEND\ndestination:/topic/log\nkind:{kind}\nreceipt:{n}\n\n{kind}{n}\0"));
            other.receipt(&n.to_string());
        }
    };
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("log", "/topic/log", &format!("{DURABLE}selector:kind = 'a'\n"));
    client.disconnect();
    send(&gateway, &["a", "b", "a"]);
    gateway.kill();
    gateway.restart();
    send(&gateway, &["b", "b", "a", "c"]);
    assert_eq!(stored(&gateway, "log"), 3);
    // What was stored and is not wanted any more is not delivered; what was not stored does not come back.
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("log", "/topic/log", &format!("{DURABLE}selector:kind IN ('b', 'c')\n"));
    send(&gateway, &["a", "b"]);
    assert_eq!(bodies(&mut client, 1), ["b1"]);
    client.disconnect();
    send(&gateway, &["a", "c"]);
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe_to("log", "/dsub/log", "ack:client\n");
    assert_eq!(bodies(&mut client, 2), ["b1", "c1"], "what was not acknowledged comes again");
    send(&gateway, &["a"]);
    assert_eq!(bodies(&mut client, 1), ["a0"], "without a selector everything is wanted");
}

fn program(gateway: &Gateway, client_id: &str) -> Stomp {
    Stomp::with(stomp(gateway), &format!("CONNECT\naccept-version:1.2\nhost:h\nclient-id:{client_id}\n\n\0"))
}

fn publish(gateway: &Gateway, topic: &str, body: &str) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new(topic, body, 1)).unwrap();
}

/// Subscribes with `id:1`, gets exactly `backlog`, and leaves without acknowledging it.
#[track_caller]
fn assert_backlog(gateway: &Gateway, client_id: &str, topic: &str, backlog: &[&str]) {
    let mut client = program(gateway, client_id);
    client.subscribe_to("1", &format!("/topic/{topic}"), DURABLE);
    assert_eq!(bodies(&mut client, backlog.len()), backlog, "{client_id} {topic}");
    client.silence(SHORT);
    client.disconnect();
}

#[track_caller]
fn error_by_name(gateway: &Gateway, client_id: &str) -> String {
    let mut client = program(gateway, client_id);
    client.send("SUBSCRIBE\nid:s\ndestination:/dsub/1\n\n\0");
    client.error().header("message").to_owned()
}

#[test]
fn programs_with_the_same_name_and_another_destination_or_client_id_each_keep_their_backlog() {
    let mut gateway = gateway();
    let programs = [("", "alarms"), ("", "prices"), ("archive", "alarms"), ("billing", "alarms")];
    for (n, (client_id, topic)) in programs.into_iter().enumerate() {
        assert_backlog(&gateway, client_id, topic, &[]);
        publish(&gateway, topic, &n.to_string());
    }
    gateway.kill();
    gateway.restart();
    let backlogs = [&["0", "2", "3"][..], &["1"], &["2", "3"], &["3"]];
    for ((client_id, topic), backlog) in programs.into_iter().zip(backlogs).rev() {
        assert_backlog(&gateway, client_id, topic, backlog);
    }

    assert!(error_by_name(&gateway, "").contains("several destinations"));
    assert!(error_by_name(&gateway, "stranger").contains("no such durable subscription"));
    let mut archive = program(&gateway, "archive");
    archive.subscribe_to("s", "/dsub/1", "ack:client\n");
    assert_eq!(bodies(&mut archive, 2), ["2", "3"]);
    archive.send("UNSUBSCRIBE\nid:s\ndurable:true\nreceipt:u\n\n\0");
    archive.receipt("u");
    gateway.kill();
    gateway.restart();
    assert!(error_by_name(&gateway, "archive").contains("no such durable subscription"));
    assert_backlog(&gateway, "billing", "alarms", &["3"]);
}

#[test]
fn a_subscription_of_an_older_release_goes_to_the_first_program_with_its_name_and_destination() {
    let mut gateway = gateway();
    // Older releases stored exactly such a session.
    let mut old = Login::persistent(Version::V311, "dsub/1").open(gateway.address()).unwrap();
    old.subscribe("alarms", 1).unwrap();
    old.disconnect().unwrap();
    publish(&gateway, "alarms", "old");

    assert_backlog(&gateway, "shop", "prices", &[]);
    let mut inspector = program(&gateway, "inspector");
    inspector.subscribe_to("s", "/dsub/1", "ack:client\n");
    assert_eq!(bodies(&mut inspector, 1), ["old"]);
    inspector.disconnect();
    assert_backlog(&gateway, "archive", "alarms", &["old"]);
    gateway.kill();
    gateway.restart();
    assert_backlog(&gateway, "", "alarms", &[]);
    assert_backlog(&gateway, "archive", "alarms", &["old"]);
}

/// A screen without a `client-id`, which subscribes to alarms. An empty `queue` is no header.
fn screen(gateway: &Gateway, id: &str, queue: &str) -> Stomp {
    let header = if queue.is_empty() { String::new() } else { format!("x-queue-name:{queue}\n") };
    let mut client = Stomp::open(stomp(gateway));
    client.subscribe_to(id, "/topic/alarms", &format!("{DURABLE}{header}"));
    client
}

fn raise_alarm(gateway: &Gateway) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("alarms", "fire", 1)).unwrap();
}

#[test]
fn x_queue_name_tells_subscribers_with_the_same_id_apart() {
    let mut gateway = gateway();
    screen(&gateway, "sub-0", "").disconnect();
    gateway.kill();
    gateway.restart();
    for queue in ["hall", "office"] {
        screen(&gateway, "sub-0", queue).disconnect();
    }
    raise_alarm(&gateway);
    gateway.kill();
    gateway.restart();

    for queue in ["office", "", "hall"] {
        let mut client = screen(&gateway, "sub-0", queue);
        let alarm = client.message();
        assert_eq!(alarm.text(), "fire", "{queue:?}");
        client.ack(&alarm);
        client.disconnect();
    }
}

#[test]
fn a_subscriber_with_a_new_id_finds_its_backlog_by_x_queue_name() {
    let gateway = gateway();
    screen(&gateway, "first", "hall").disconnect();
    raise_alarm(&gateway);
    assert_eq!(bodies(&mut screen(&gateway, "second", "hall"), 1), ["fire"]);
}
