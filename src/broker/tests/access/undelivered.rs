//! An acknowledged message that a new ACL withholds is counted as undelivered, wherever it has waited.

use tidegate_model::QueueDef;
use tidegate_model::status::UndeliveredCause;

use super::*;
use crate::DurableName;
use crate::entry::operate::OperateError;

const DENIED: &str = "deny read secret/#\nallow everything";
const ONE: Qos = Qos::AtLeastOnce;

fn denied(rig: &Rig) -> (u64, &str) {
    let undelivered = rig.broker.observer().undelivered();
    (undelivered.count(UndeliveredCause::Denied), undelivered.last_queue(UndeliveredCause::Denied))
}

/// A durable subscription with a `redelivery_delay`, and the secret message that it has got.
fn with_delivery() -> (Rig, ConnId, DeliveryId) {
    let queue_defs = vec![QueueDef { redelivery_delay_millis: 1000, ..QueueDef::default() }];
    let mut rig = Rig::with(BrokerConfig { queue_defs, ..BrokerConfig::default() });
    rig.set_rules("allow everything");
    let reader = ConnId(1000);
    let name = DurableName { client_id: "".into(), name: "s".into(), filter: Some("#".into()) };
    rig.broker.open_durable_subscription(reader, name, None, identity(Some("ann")), rig.now()).unwrap();
    rig.turn();
    rig.subscribe(reader, "#", ONE);

    let writer = rig.login(Some("bob"), "writer", false);
    rig.publish(writer, "secret/a", "x", ONE, 1);
    let delivery = rig.deliveries(reader)[0].id.unwrap();
    (rig, reader, delivery)
}

#[test]
fn a_queued_message_that_the_acl_drops_is_undelivered() {
    let mut rig = Rig::new();
    rig.set_rules("allow everything");
    let reader = rig.login(Some("ann"), "reader", true);
    rig.subscribe(reader, "#", ONE);
    rig.lose(reader);
    let writer = rig.login(Some("bob"), "writer", false);
    for topic in ["secret/a", "open", "secret/b"] {
        rig.publish(writer, topic, topic, ONE, 1);
    }

    rig.set_rules(DENIED);
    let reader = rig.login(Some("ann"), "reader", true);
    assert_eq!(rig.drain(reader), ["open"]);
    assert_eq!(denied(&rig), (2, "reader"));
}

#[test]
fn a_delayed_message_that_the_acl_drops_is_undelivered() {
    let (mut rig, reader, delivery) = with_delivery();
    rig.reject(reader, delivery, true);
    rig.set_rules(DENIED);
    rig.advance_secs(1);
    assert!(rig.payloads(reader).is_empty());
    assert_eq!(denied(&rig), (1, "dsub/s"));
}

#[test]
fn a_rejected_message_that_the_acl_drops_is_undelivered() {
    let (mut rig, reader, delivery) = with_delivery();
    rig.set_rules(DENIED);
    rig.reject(reader, delivery, true);
    assert_eq!(denied(&rig), (1, "dsub/s"));
    rig.advance_secs(1);
    assert!(rig.payloads(reader).is_empty());
}

#[test]
fn a_message_that_the_acl_would_drop_is_not_added_to_a_durable_subscription() {
    let (mut rig, reader, _) = with_delivery();
    rig.set_rules(DENIED);
    for (topic, added) in [("secret/b", Err(OperateError::NoSuchSubscription)), ("open", Ok(1))] {
        let messages = [rig.message(topic, topic, ONE, false)];
        assert_eq!(rig.broker.import_some("dsub/s", &messages, rig.now()), added);
        rig.turn();
    }
    assert_eq!(rig.payloads(reader), ["open"]);
}
