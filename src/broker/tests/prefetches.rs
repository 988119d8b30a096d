use tidegate_access::Identity;

use super::*;
use crate::DurableName;

/// Opens a durable subscription with a prefetch of 1.
fn open(rig: &mut Rig) -> ConnId {
    let conn = ConnId(rig.next_conn);
    rig.next_conn += 1;
    let name = DurableName { client_id: "".into(), name: "s".into(), filter: Some("t".into()) };
    rig.broker.open_durable_subscription(conn, name, Some(1), Identity::default(), rig.now()).unwrap();
    rig.turn();
    conn
}

fn subscriber_and_publisher(rig: &mut Rig) -> (ConnId, ConnId) {
    let subscriber = open(rig);
    rig.heard(subscriber);
    rig.subscribe(subscriber, "t", Qos::AtLeastOnce);
    (subscriber, rig.transient("publisher"))
}

fn publish(rig: &mut Rig, publisher: ConnId, payloads: &[&str]) {
    for payload in payloads {
        rig.publish(publisher, "t", payload, Qos::AtLeastOnce, 1);
    }
}

fn wait(rig: &mut Rig, seconds: u64) {
    for _ in 0..seconds {
        rig.advance_secs(1);
    }
}

#[test]
fn a_prefetch_holds_while_each_message_is_acknowledged_within_a_minute() {
    let mut rig = Rig::new();
    let (subscriber, publisher) = subscriber_and_publisher(&mut rig);
    publish(&mut rig, publisher, &["1", "2", "3", "4"]);
    for _ in 0..4 {
        wait(&mut rig, 59);
        let [delivery] = &rig.deliveries(subscriber)[..] else { panic!("one comes at a time") };
        rig.ack(subscriber, delivery.id.unwrap());
    }
}

#[test]
fn a_prefetch_ends_for_the_connection_once_messages_have_waited_a_minute() {
    let mut rig = Rig::new();
    let (subscriber, publisher) = subscriber_and_publisher(&mut rig);
    publish(&mut rig, publisher, &["1"]);
    wait(&mut rig, 304);
    publish(&mut rig, publisher, &["2", "3"]);
    wait(&mut rig, 59);
    assert_eq!(rig.payloads(subscriber), ["1"]);
    wait(&mut rig, 6);
    assert_eq!(rig.payloads(subscriber), ["2", "3"]);
    rig.lose(subscriber);
    let subscriber = open(&mut rig);
    assert_eq!(rig.payloads(subscriber), ["1"]);
}
