//! Answers that promise a write, and so must wait for it.

use super::*;

const TWO: Qos = Qos::ExactlyOnce;

fn is_release(event: &ClientEvent) -> bool {
    matches!(event, ClientEvent::DeliverRelease { known: true, .. })
}

/// A persistent subscriber that has got a message of QoS 2. From here on the store commits only on request.
fn with_delivery() -> (Rig, ConnId) {
    let mut rig = Rig::new();
    let (subscriber, _) = rig.durable("subscriber");
    rig.subscribe(subscriber, "t", TWO);
    let publisher = rig.transient("publisher");
    rig.publish(publisher, "t", "x", TWO, 1);
    assert_eq!(rig.payloads(subscriber), ["x"]);
    rig.auto = false;
    (rig, subscriber)
}

#[test]
fn a_retained_message_is_written_before_its_puback_though_its_consumer_has_acknowledged_it() {
    let mut rig = Rig::with(BrokerConfig { hold: AckHold::Millis(250), ..BrokerConfig::default() });
    let (consumer, _) = rig.durable("consumer");
    rig.subscribe(consumer, "t", Qos::AtLeastOnce);
    let publisher = rig.transient("publisher");

    rig.auto = false;
    rig.retain(publisher, "t", "x", Qos::AtLeastOnce);
    assert_eq!(rig.drain(consumer), ["x"]);
    rig.advance_secs(1);
    assert!(rig.heard(publisher).is_empty());

    rig.settle_store();
    assert!(matches!(rig.heard(publisher)[..], [ClientEvent::Published { .. }]));
    rig.auto = true;
    rig.kill_and_restart(1);
    let late = rig.transient("late");
    rig.subscribe(late, "t", Qos::AtLeastOnce);
    assert_eq!(rig.payloads(late), ["x"]);
}

/// On a new connection no earlier PUBREL holds this one back.
#[test]
fn the_pubrel_for_a_repeated_pubrec_waits_for_the_write_of_the_first() {
    let (mut rig, subscriber) = with_delivery();
    rig.send(subscriber, ClientCommand::Received { delivery: id(1) });
    rig.lose(subscriber);
    let subscriber = rig.connect_with("subscriber", |_| {});
    rig.send(subscriber, ClientCommand::Received { delivery: id(1) });
    assert!(rig.heard(subscriber).is_empty());

    rig.settle_store();
    assert!(rig.heard(subscriber).iter().any(is_release));
}

#[test]
fn the_pubrel_that_is_resent_after_a_reconnect_waits_for_the_write_of_its_pubrec() {
    let (mut rig, subscriber) = with_delivery();
    rig.send(subscriber, ClientCommand::Received { delivery: id(1) });
    rig.lose(subscriber);
    let subscriber = rig.connect_with("subscriber", |_| {});
    assert!(!rig.heard(subscriber).iter().any(is_release));

    rig.settle_store();
    assert_eq!(rig.heard(subscriber).iter().filter(|event| is_release(event)).count(), 1);
}
