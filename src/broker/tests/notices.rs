//! What the journal is told, and the last room on the disk.

use std::sync::Arc;

use tidegate_access::RuleSet;
use tidegate_access::policy::AccessRules;
use tidegate_model::limits::{BacklogFile, QueueRule};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::{Capacity, Durability, QueueDef, QueueLimits, TopicRule};

use super::queues::{consumer, rig_with};
use super::*;

fn told(rig: &mut Rig) -> Vec<(RejectionCause, String, u64)> {
    rig.broker
        .observer_mut()
        .take_notices()
        .into_iter()
        .map(|notice| (notice.cause, notice.detail, notice.count))
        .collect()
}

#[test]
fn what_is_denied_is_told_with_its_rule_and_counted_while_it_is_the_same() {
    let mut rig = Rig::new();
    let rules = RuleSet::parse("acl", "deny write secret/#\nallow write,read #\ndeny read x", false).unwrap();
    rig.broker.set_access(
        AccessRules { rules: Some(Arc::new(rules)), ..AccessRules::default() },
        &[],
        rig.now(),
    );
    let conn = rig.transient("a");
    for n in 1..=5 {
        rig.publish(conn, "secret/1", "x", Qos::AtLeastOnce, n);
    }
    rig.publish(conn, "$SYS/x", "x", Qos::AtLeastOnce, 9);
    let told = told(&mut rig);
    assert_eq!(told[0], (RejectionCause::PublishDenied, "secret/1, by the rule at acl:1".to_owned(), 5));
    assert_eq!(told[1].0, RejectionCause::TopicRejected);
    assert!(!rig.broker.observer().has_notices());
}

#[test]
fn the_last_room_on_the_disk_is_for_those_who_are_there() {
    let mut rig = Rig::new();
    let (forgotten, _) = rig.durable("forgotten");
    rig.subscribe(forgotten, "old", Qos::AtLeastOnce);
    rig.lose(forgotten);
    let (present, _) = rig.durable("present");
    rig.subscribe(present, "new", Qos::AtLeastOnce);
    let link = rig.connect_with("$bridge/dc", |request| request.kind = SessionKind::Bridge);
    rig.subscribe(link, "up", Qos::AtLeastOnce);
    rig.lose(link);
    let publisher = rig.transient("p");
    let outcome = |rig: &mut Rig, topic: &str| {
        rig.publish(publisher, topic, "x", Qos::AtLeastOnce, 1);
        match rig.heard(publisher)[..] {
            [ClientEvent::Published { outcome, .. }] => outcome,
            ref other => panic!("{other:?}"),
        }
    };
    rig.publish(publisher, "old", &"x".repeat(300_000), Qos::AtLeastOnce, 1);
    rig.heard(publisher);
    rig.fill_disk(95);
    assert_eq!(outcome(&mut rig, "new"), PublishOutcome::Accepted);
    assert_eq!(outcome(&mut rig, "up"), PublishOutcome::Accepted, "a link's queue never gives way");
    assert_eq!(outcome(&mut rig, "old"), PublishOutcome::QuotaExceeded);
    let told = told(&mut rig);
    assert!(
        told[0].0 == RejectionCause::DiskFull && told[0].1.contains("kept for forgotten, which is offline"),
        "{told:?}"
    );
    rig.durable("forgotten");
    assert_eq!(outcome(&mut rig, "old"), PublishOutcome::Accepted, "it is back");
}

#[test]
fn whoever_finds_a_part_of_the_disk_full_hears_which_part() {
    let rule = TopicRule { filter: "bulk/#".into(), durability: Durability::Sync, disk_part: 70 };
    let kept = QueueLimits { backlog: Some(0), ..QueueLimits::default() };
    let mut rig = Rig::with(BrokerConfig {
        topic_rules: vec![rule],
        queue_rules: vec![QueueRule { client_pattern: "kept".into(), limits: kept }],
        backlogs: vec![BacklogFile { name: "card".into(), path: "/card".into(), disk_bytes_max: None }],
        ..BrokerConfig::default()
    });
    let (kept, _) = rig.durable("kept");
    rig.subscribe(kept, "#", Qos::AtLeastOnce);
    rig.lose(kept);
    let device = rig.transient("device");
    rig.fill_disk(70);
    rig.publish(device, "bulk/a", "x", Qos::AtLeastOnce, 1);
    rig.broker.store_event(StoreEvent::Backlog(0, Capacity::Full), rig.now());
    rig.publish(device, "alarm", "x", Qos::AtLeastOnce, 2);
    let told = told(&mut rig);
    let expected = [
        "bulk/a: the disk is 70 % full, and the rule for \"bulk/#\" leaves the rest to others",
        "alarm: the file of the backlog \"card\" is full, and it would have to be kept for kept, which is offline",
    ];
    assert_eq!(told, expected.map(|detail| (RejectionCause::DiskFull, detail.to_owned(), 1)));
}

#[test]
fn a_denied_topic_is_told_only_while_it_stops_its_queue() {
    let def = QueueDef { name: "jobs".into(), bind: vec!["orders/#".into()], ..QueueDef::default() };
    let mut rig = rig_with(vec![def]);
    let rules = RuleSet::parse("acl", "deny read orders/secret client w", true).unwrap();
    rig.broker.set_access(
        AccessRules { rules: Some(Arc::new(rules)), ..AccessRules::default() },
        &[],
        rig.now(),
    );
    let worker = rig.worker("w");
    let trusted = rig.transient("trusted");
    rig.consume(trusted, ConsumeRequest { messages_max: 1, ..consumer(1) });
    let publisher = rig.transient("p");
    for tag in 1..=2 {
        rig.publish(publisher, "orders/secret", "x", Qos::AtLeastOnce, tag);
    }
    assert_eq!(told(&mut rig), [], "the trusted consumer is only busy");
    rig.lose(trusted);
    let (cause, detail, _) = told(&mut rig).remove(0);
    assert_eq!((cause, &*detail), (RejectionCause::ReadDenied, "orders/secret, which stops the queue jobs"));
    assert!(rig.deliveries(worker).is_empty());
}

#[test]
fn a_lack_of_disk_space_ends_when_the_disk_has_room_again() {
    let mut rig = Rig::new();
    let (forgotten, _) = rig.durable("forgotten");
    rig.subscribe(forgotten, "old", Qos::AtLeastOnce);
    rig.lose(forgotten);
    let publisher = rig.transient("p");
    rig.publish(publisher, "old", &"x".repeat(300_000), Qos::AtLeastOnce, 1);
    rig.heard(publisher);

    rig.fill_disk(95);
    rig.publish(publisher, "old", "x", Qos::AtLeastOnce, 2);
    let lack = rig.broker.observer_mut().take_notices()[0].lack.unwrap();
    assert!(!rig.broker.has_room_after(lack));

    rig.fill_disk(10);
    assert!(rig.broker.has_room_after(lack));
}
