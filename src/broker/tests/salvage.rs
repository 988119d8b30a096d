//! A start on a store whose rows and queues disagree, as after damage.

use tidegate_model::storage::{RowSpace, SalvageInfo};

use super::queues::{QUEUE, consumer};
use super::*;

const DEAD: &str = "$queue/dead-letters";

/// The persistent session `a`, which has been sent `x` with QoS 2.
fn with_delivery() -> Rig {
    let mut rig = Rig::new();
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "t", Qos::ExactlyOnce);
    let publisher = rig.transient("p");
    rig.publish(publisher, "t", "x", Qos::ExactlyOnce, 1);
    assert_eq!(rig.payloads(conn), ["x"]);
    rig
}

/// Starts a new broker on the store, without its first turn.
fn restore_damaged(rig: &mut Rig) {
    let mut recovered = rig.store.restart();
    recovered.salvage = Some(SalvageInfo { first_new: recovered.next_queue, ..SalvageInfo::default() });
    rig.broker = Broker::new(rig.limits.clone(), 8);
    rig.heard.clear();
    rig.broker.restore(recovered, rig.now()).unwrap();
}

fn dead_letters(rig: &mut Rig) -> Vec<String> {
    let conn = rig.transient("finder");
    rig.consume(conn, ConsumeRequest { queue: DEAD.into(), ..consumer(1) });
    rig.drain(conn)
}

#[test]
fn a_session_whose_queue_was_deleted_does_not_come_back() {
    let mut rig = with_delivery();
    rig.store.durable.queues.clear();
    restore_damaged(&mut rig);
    rig.turn();
    assert_eq!(rig.store.durable.rows_of(RowSpace::Session), 0);
    assert!(!rig.durable("a").1);
}

#[test]
fn a_delivery_of_qos_2_whose_message_is_gone_is_forgotten() {
    for is_damaged in [false, true] {
        let mut rig = with_delivery();
        for queue in rig.store.durable.queues.values_mut() {
            queue.entries.clear();
        }
        if is_damaged {
            restore_damaged(&mut rig);
            rig.turn();
        } else {
            rig.kill_and_restart(1);
        }
        assert_eq!(rig.store.durable.rows_of(RowSpace::OutboundQos2), 0, "{is_damaged}");

        let (conn, _) = rig.durable("a");
        let publisher = rig.transient("p");
        rig.publish(publisher, "t", "y", Qos::ExactlyOnce, 1);
        assert_eq!(rig.drain(conn), ["y"], "{is_damaged}");
    }
}

#[test]
fn a_decided_transaction_whose_effects_are_lost_becomes_dead_letters() {
    let mut rig = Rig::new();
    let conn = rig.transient("p");
    let tag = ReplyTag(1);
    let transaction = TransactionId(1);
    rig.begin(conn, transaction);
    rig.act_publish(conn, transaction, QUEUE, "result");
    rig.transact(conn, ClientCommand::Prepare { tag, transaction, xid: "x".into() });
    let mut prepared = rig.store.durable.clone();
    rig.transact(conn, ClientCommand::Decide { tag, xid: "x".into(), commit: true });

    let rows = std::mem::take(&mut rig.store.durable.rows);
    prepared.rows.extend(rows.into_iter().filter(|((space, _), _)| *space == RowSpace::Decided));
    rig.store.durable = prepared;
    restore_damaged(&mut rig);
    rig.turn();
    assert_eq!(rig.broker.prepared_transactions().count(), 0);
    assert_eq!(dead_letters(&mut rig), ["result"]);
}

#[test]
fn messages_without_an_owner_stay_stored_until_there_may_be_a_queue_for_dead_letters() {
    let mut rig = with_delivery();
    rig.store.durable.rows.clear();
    rig.limits.named_queues_max = 0;
    restore_damaged(&mut rig);

    // A turn would object to the stored queue that the broker leaves alone.
    let mut pages = 0;
    for _ in 0..4 {
        if let Some(batch) = rig.broker.take_batch(rig.now()) {
            rig.store.submit(batch);
        }
        rig.commit(usize::MAX);
        let mut effects = Vec::new();
        rig.broker.take_effects(&mut effects);
        for effect in effects {
            if let Effect::Load(request) = effect {
                rig.loads.push(request);
            }
        }
        pages += usize::from(rig.serve_page());
    }
    assert_eq!((pages, rig.broker.queues().count()), (1, 0));

    rig.limits.named_queues_max = 1;
    rig.kill_and_restart(1);
    assert_eq!(dead_letters(&mut rig), ["x"]);
}

/// Stores the row of a committed transaction whose queue does not exist.
fn store_move(rig: &mut Rig, version: u8) {
    rig.store.durable.rows.insert((RowSpace::Moving, 99u32.to_be_bytes().into()), [version].into());
}

#[test]
fn a_committed_transaction_whose_queue_is_gone_is_forgotten() {
    let mut rig = with_delivery();
    store_move(&mut rig, 1);
    rig.kill_and_restart(1);
    assert_eq!((rig.store.durable.rows_of(RowSpace::Moving), rig.staged_transactions()), (0, 0));
    let (conn, _) = rig.durable("a");
    assert_eq!(rig.payloads(conn), ["x"]);
}

#[test]
fn a_committed_transaction_of_an_unknown_version_stops_the_start() {
    let mut rig = Rig::new();
    store_move(&mut rig, u8::MAX);
    let refusal = rig.broker.restore(rig.store.restart(), rig.timeline.at(rig.mono)).unwrap_err();
    assert_eq!(refusal.to_string(), "stored row: unknown version");
}
