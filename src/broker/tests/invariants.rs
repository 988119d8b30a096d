//! Rare turns at which an invariant is at stake. [`Rig::turn`] checks the counters and the memory after each step.

use tidegate_model::storage::RowSpace;
use tidegate_model::{Overflow, QueueLimits};

use super::queues::QUEUE;
use super::*;

const T: TransactionId = TransactionId(1);
const ONE: Qos = Qos::AtLeastOnce;
const TWO: Qos = Qos::ExactlyOnce;

/// The persistent session `a`, which has been sent `x` with this QoS.
fn with_delivery(qos: Qos) -> (Rig, ConnId) {
    let mut rig = Rig::new();
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "t", qos);
    let publisher = rig.transient("p");
    rig.publish(publisher, "t", "x", qos, 1);
    assert_eq!(rig.payloads(conn), ["x"]);
    (rig, conn)
}

/// The session `a` has logged in, and the page with its backlog is being read.
fn with_page_in_flight() -> (Rig, ConnId) {
    let mut rig = Rig::new();
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "t", ONE);
    rig.lose(conn);
    let publisher = rig.transient("p");
    for text in ["1", "2", "3"] {
        rig.publish(publisher, "t", text, ONE, 1);
    }

    rig.auto = false;
    let (conn, _) = rig.durable("a");
    assert_eq!(rig.loads.len(), 1);
    (rig, conn)
}

#[test]
fn a_page_that_was_not_requested_is_ignored() {
    let (mut rig, conn) = with_page_in_flight();
    let other = PageRequest { from: 2, ..rig.loads[0].clone() };
    for is_unavailable in [false, true] {
        let mut page = rig.store.page(other.clone());
        page.is_unavailable = is_unavailable;
        rig.broker.store_event(StoreEvent::Page(page), rig.now());
        rig.turn();
        assert!(rig.payloads(conn).is_empty());
    }

    rig.auto = true;
    rig.turn();
    assert_eq!(rig.drain(conn), ["1", "2", "3"]);
}

#[test]
fn a_queue_that_ends_while_its_page_is_read_frees_the_memory_for_that_page() {
    let (mut rig, _) = with_page_in_flight();
    let page = rig.store.page(rig.loads.remove(0));
    assert!(rig.broker.delete_session("a", rig.now()));
    rig.turn();
    rig.broker.store_event(StoreEvent::Page(page), rig.now());
    rig.settle_store();

    let budget = rig.broker.view().budget;
    assert_eq!(budget.free(false), budget.bytes_max());
}

#[test]
fn a_full_queue_of_the_store_stops_commands_until_it_has_room() {
    let mut rig = Rig::new();
    let most = rig.limits.store_queue_bytes_max;
    for (bytes, is_saturated) in [(most, false), (most + 1, true), (0, false)] {
        rig.broker.set_store_backlog(bytes);
        assert_eq!(rig.broker.is_saturated(), is_saturated, "{bytes}");
    }
}

/// On a full disk the queues of clean sessions cannot spill.
#[test]
fn a_slow_clean_session_on_a_full_disk_costs_a_quick_one_no_message() {
    const MEMORY_BYTES: usize = 256 << 10;
    for overflow in [Overflow::DropHead, QueueLimits::default().overflow] {
        let queue = QueueLimits { overflow, ..QueueLimits::default() };
        let queue_memory_bytes_max = MEMORY_BYTES as u64;
        let mut rig = Rig::with(BrokerConfig { queue, queue_memory_bytes_max, ..BrokerConfig::default() });
        let [_, quick] = ["slow", "quick"].map(|name| {
            let conn = rig.connect_with(name, |request| {
                request.expiry = SessionExpiry::WithConnection;
                request.receive_max = 1;
            });
            rig.subscribe(conn, name, ONE);
            conn
        });
        let publisher = rig.transient("p");
        rig.broker.store_event(StoreEvent::Capacity(tidegate_model::Capacity::Full), rig.now());

        let text = "x".repeat(2000);
        for (topic, messages) in [("slow", 200), ("quick", 4)] {
            for _ in 0..messages {
                rig.publish(publisher, topic, &text, ONE, 1);
                assert!(rig.broker.view().budget.used() <= MEMORY_BYTES, "{overflow:?}");
            }
        }
        assert_eq!(rig.drain(quick).len(), 4, "{overflow:?}");
    }
}

#[test]
fn an_acknowledgement_of_the_wrong_kind_settles_nothing() {
    let completed = || ClientCommand::Completed { delivery: id(1) };
    for (qos, wrong) in [(TWO, settled(id(1))), (TWO, completed()), (ONE, completed())] {
        let (mut rig, conn) = with_delivery(qos);
        rig.send(conn, wrong);
        assert!(matches!(rig.heard(conn)[..], [ClientEvent::Close(_)]), "{qos:?}");
        let (conn, _) = rig.durable("a");
        assert_eq!(rig.drain(conn), ["x"]);
    }
}

#[test]
fn a_job_that_is_acknowledged_beside_its_transaction_is_settled_once() {
    let mut rig = Rig::new();
    let worker = rig.worker("w");
    rig.put(worker, &["1", "2"]);
    let first = rig.deliveries(worker)[0].id.unwrap();
    rig.begin(worker, T);
    rig.act(worker, T, TransactionAction::Settle(first));
    rig.ack(worker, first);
    assert_eq!(rig.commit_transaction(worker, T), TransactOutcome::Done);

    rig.goodbye(worker);
    let next = rig.worker("next");
    assert_eq!(rig.drain(next), ["2"]);
}

#[test]
fn a_transaction_fails_whole_if_the_connection_with_its_job_has_ended() {
    let mut rig = Rig::new();
    let worker = rig.worker("w");
    let manager = rig.transient("m");
    rig.put(manager, &["job"]);
    let delivery = rig.deliveries(worker)[0].id.unwrap();
    rig.begin(manager, T);
    let settle = TransactionAction::Elsewhere { conn: worker, delivery, rejected: None };
    assert_eq!(rig.act(manager, T, settle), TransactOutcome::Done);
    rig.act_publish(manager, T, QUEUE, "result");

    rig.lose(worker);
    assert_eq!(rig.commit_transaction(manager, T), TransactOutcome::DeliveryUnknown);
    let next = rig.worker("next");
    assert_eq!(rig.drain(next), ["job"]);
}

#[test]
fn the_rows_of_qos_2_end_with_their_session() {
    let (mut rig, conn) = with_delivery(TWO);
    rig.publish(conn, "u", "x", TWO, 7);
    let rows = |rig: &Rig| {
        [RowSpace::InboundQos2, RowSpace::OutboundQos2].map(|space| rig.store.durable.rows_of(space))
    };
    assert_eq!(rows(&rig), [1, 1]);

    assert!(rig.broker.delete_session("a", rig.now()));
    rig.turn();
    assert_eq!(rows(&rig), [0, 0]);
}

#[test]
fn after_a_store_error_no_timer_runs() {
    let mut rig = Rig::new();
    let subscriber = rig.transient("s");
    rig.subscribe(subscriber, "status", ONE);
    let device = rig.connect_with("device", |request| request.will = Some(will("status", 1)));
    rig.lose(device);
    assert!(rig.broker.next_deadline().is_some());

    rig.broker.store_event(StoreEvent::Failed("disk".into()), rig.now());
    assert_eq!(rig.broker.next_deadline(), None);
    rig.mono = rig.mono.plus_millis(5000);
    rig.broker.tick(rig.now());
    assert!(!rig.broker.has_effects());
}
