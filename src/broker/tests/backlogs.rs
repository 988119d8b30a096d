use tidegate_model::limits::QueueRule;
use tidegate_model::{Capacity, Page, QueueLimits};

use super::*;

/// Queues of clients called `kept...` have their backlogs in the second of two files.
fn limits() -> BrokerConfig {
    let limits = QueueLimits { backlog: Some(1), ..QueueLimits::default() };
    let rule = QueueRule { client_pattern: "kept*".into(), limits };
    BrokerConfig { queue_rules: vec![rule], ..BrokerConfig::default() }
}

fn away(rig: &mut Rig, client: &str, topic: &str) {
    let (conn, _) = rig.durable(client);
    rig.subscribe(conn, topic, Qos::AtLeastOnce);
    rig.lose(conn);
}

fn outcome(rig: &mut Rig, conn: ConnId, topic: &str) -> PublishOutcome {
    rig.publish(conn, topic, "x", Qos::AtLeastOnce, 1);
    match rig.heard(conn)[..] {
        [ClientEvent::Published { outcome, .. }] => outcome,
        ref other => panic!("{other:?}"),
    }
}

#[test]
fn a_full_file_refuses_messages_for_its_own_queues_alone() {
    let mut rig = Rig::with(limits());
    away(&mut rig, "kept", "a");
    away(&mut rig, "other", "b");
    let publisher = rig.transient("p");
    for (backlog, capacity, expected) in [
        (0, Capacity::Full, PublishOutcome::Accepted),
        (1, Capacity::Full, PublishOutcome::QuotaExceeded),
        (0, Capacity::Free, PublishOutcome::QuotaExceeded),
        (1, Capacity::Free, PublishOutcome::Accepted),
    ] {
        rig.broker.store_event(StoreEvent::Backlog(backlog, capacity), rig.now());
        assert_eq!(outcome(&mut rig, publisher, "a"), expected, "{backlog} {capacity:?}");
        assert_eq!(outcome(&mut rig, publisher, "b"), PublishOutcome::Accepted);
    }
}

#[test]
fn a_queue_whose_next_messages_are_away_keeps_its_order_and_goes_on_when_they_are_back() {
    let mut rig = Rig::with(limits());
    away(&mut rig, "kept", "a");
    let publisher = rig.transient("p");
    for n in 1..=5 {
        rig.publish(publisher, "a", &n.to_string(), Qos::AtLeastOnce, n);
    }
    rig.kill_and_restart(1);
    rig.auto = false;
    let (conn, is_there) = rig.durable("kept");
    assert!(is_there);
    let PageRequest { queue, from, is_browse, .. } = rig.loads.pop().expect("a page is asked for");
    let page = Page { queue, from, is_browse, entries: vec![], next: from, is_unavailable: true };
    rig.broker.store_event(StoreEvent::Page(page), rig.now());
    rig.auto = true;
    let publisher = rig.transient("p");
    rig.publish(publisher, "a", "6", Qos::AtLeastOnce, 6);
    assert!(rig.loads.is_empty() && rig.payloads(conn).is_empty(), "it waits, and overtakes nothing");
    assert_eq!(rig.queue("kept").messages, 6);
    rig.broker.store_event(StoreEvent::BacklogAvailable, rig.now());
    rig.turn();
    assert_eq!(rig.drain(conn), ["1", "2", "3", "4", "5", "6"]);
}
