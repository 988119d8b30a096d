//! Transactions and operators' commands that find no room: each message stays in exactly one place.

use tidegate_model::status::QueueKind;
use tidegate_model::storage::RowSpace;
use tidegate_model::{Capacity, Overflow, QueueLimits};

use super::queues::QUEUE;
use super::*;
use crate::entry::operate::OperateError;

const T: TransactionId = TransactionId(1);
const TAG: ReplyTag = ReplyTag(1);

fn prepare(xid: &str) -> ClientCommand {
    ClientCommand::Prepare { tag: TAG, transaction: T, xid: xid.to_owned().into() }
}

fn commit(xid: &str) -> ClientCommand {
    ClientCommand::Decide { tag: TAG, xid: xid.to_owned().into(), commit: true }
}

fn set_capacity(rig: &mut Rig, capacity: Capacity) {
    rig.broker.store_event(StoreEvent::Capacity(capacity), rig.now());
    rig.turn();
}

/// Each queue takes two messages, and [`QUEUE`] has them.
fn with_full_queue() -> (Rig, ConnId) {
    let queue = QueueLimits { messages_max: Some(2), overflow: Overflow::Reject, ..QueueLimits::default() };
    let mut rig = Rig::with(BrokerConfig { queue, ..BrokerConfig::default() });
    let conn = rig.transient("p");
    rig.put(conn, &["1", "2"]);
    (rig, conn)
}

fn jobs_are_full() -> OperateError {
    OperateError::TargetFull { kind: QueueKind::Named, queue: QUEUE.into() }
}

/// An open transaction with four messages on the disk, and their payloads.
fn with_transaction_on_disk() -> (Rig, ConnId, Vec<String>) {
    let mut rig = Rig::with(BrokerConfig { transaction_bytes_max: 1024, ..BrokerConfig::default() });
    let conn = rig.transient("p");
    rig.put(conn, &["first"]);
    let texts: Vec<_> = (0..4).map(|n| n.to_string().repeat(2000)).collect();
    rig.begin(conn, T);
    for text in &texts {
        rig.act_publish(conn, T, QUEUE, text);
    }
    assert_eq!(rig.staged_transactions(), 1);
    (rig, conn, texts)
}

#[test]
fn a_move_to_a_full_queue_leaves_its_message_where_it_is() {
    let (mut rig, conn) = with_full_queue();
    rig.publish(conn, "$queue/other", "3", Qos::AtLeastOnce, 1);
    assert_eq!(rig.move_all("other", Some("jobs")), Err(jobs_are_full()));
    assert_eq!(rig.queue("$queue/other").messages, 1);

    let worker = rig.worker("w");
    assert_eq!(rig.drain(worker), ["1", "2"]);
    assert_eq!(rig.move_all("other", Some("jobs")), Ok(1));
    assert_eq!(rig.drain(worker), ["3"]);
}

#[test]
fn an_import_counts_only_the_messages_that_have_found_room() {
    let (mut rig, _) = with_full_queue();
    let messages = ["a", "b", "c"].map(|text| rig.message("t", text, Qos::AtLeastOnce, false));
    assert_eq!(rig.broker.import_some("jobs", &messages, rig.now()), Err(jobs_are_full()));
    assert_eq!(rig.broker.import_some("other", &messages, rig.now()), Ok(2));
    rig.turn();
    assert_eq!([QUEUE, "$queue/other"].map(|name| rig.queue(name).messages), [2, 2]);
}

#[test]
fn a_transaction_on_a_full_disk_takes_no_further_message_and_fails_whole() {
    let (mut rig, conn, _) = with_transaction_on_disk();
    set_capacity(&mut rig, Capacity::Full);
    let action = TransactionAction::Publish(rig.message(QUEUE, "x", Qos::AtLeastOnce, false));
    assert_eq!(rig.act(conn, T, action), TransactOutcome::LimitExceeded);

    set_capacity(&mut rig, Capacity::Free);
    assert_eq!(rig.commit_transaction(conn, T), TransactOutcome::LimitExceeded);
    assert_eq!((rig.queue(QUEUE).messages, rig.staged_transactions()), (1, 0));
}

#[test]
fn a_committed_transaction_waits_on_a_full_disk_and_then_arrives_whole() {
    let (mut rig, conn, texts) = with_transaction_on_disk();
    rig.auto = false;
    rig.send(conn, ClientCommand::Commit { tag: TAG, transaction: T });
    rig.commit(usize::MAX);
    rig.turn();
    assert_eq!(rig.loads.len(), 1);

    rig.auto = true;
    set_capacity(&mut rig, Capacity::Full);
    assert_eq!(rig.queue(QUEUE).messages, 1);
    set_capacity(&mut rig, Capacity::Free);
    let worker = rig.worker("w");
    assert!(rig.drain(worker)[1..] == texts);
}

#[test]
fn a_job_that_exceeds_the_memory_for_transactions_is_not_prepared_and_stays_in_its_queue() {
    let mut rig = Rig::with(BrokerConfig { transactions_bytes_max: 4096, ..BrokerConfig::default() });
    let worker = rig.worker("w");
    rig.put(worker, &[&"x".repeat(5000)]);
    let job = rig.deliveries(worker)[0].id.unwrap();
    rig.begin(worker, T);
    assert_eq!(rig.act(worker, T, TransactionAction::Settle(job)), TransactOutcome::Done);
    assert_eq!(rig.transact(worker, prepare("x")), TransactOutcome::LimitExceeded);

    rig.lose(worker);
    let next = rig.worker("next");
    assert_eq!(rig.drain(next).len(), 1);
}

#[test]
fn acknowledgements_count_against_the_memory_for_transactions() {
    let mut rig = Rig::with(BrokerConfig { transactions_bytes_max: 1024, ..BrokerConfig::default() });
    let worker = rig.worker("w");
    rig.put(worker, &["job"; 100]);
    let jobs = rig.deliveries(worker);
    assert_eq!(rig.begin(worker, T), TransactOutcome::Done);
    let mut outcomes = jobs.iter().map(|job| rig.act(worker, T, TransactionAction::Settle(job.id.unwrap())));
    assert_eq!(outcomes.find(|it| *it != TransactOutcome::Done), Some(TransactOutcome::LimitExceeded));
    assert!(rig.broker.transactions.memory_bytes() <= 1024);
    assert_eq!(rig.queue(QUEUE).messages, 100);
}

#[test]
fn the_oldest_decision_gives_way_at_the_bound() {
    const DECISIONS_MAX: usize = 1024;
    let mut rig = Rig::new();
    let conn = rig.transient("manager");
    for xid in (0..=DECISIONS_MAX).map(|n| n.to_string()) {
        rig.begin(conn, T);
        rig.transact(conn, prepare(&xid));
        rig.transact(conn, commit(&xid));
    }
    assert_eq!(rig.store.durable.rows_of(RowSpace::Decided), DECISIONS_MAX);
    assert_eq!(rig.transact(conn, commit("0")), TransactOutcome::Unknown);
    assert_eq!(rig.transact(conn, commit("1")), TransactOutcome::Done);
}

#[test]
fn the_topics_of_a_transaction_on_the_disk_count_against_the_memory_for_transactions() {
    let limits =
        BrokerConfig { transaction_bytes_max: 1, transactions_bytes_max: 1024, ..BrokerConfig::default() };
    let mut rig = Rig::with(limits);
    let conn = rig.transient("p");
    let long = "x".repeat(2000);
    rig.begin(conn, T);
    for (topic, payload, outcome) in
        [(QUEUE, &*long, TransactOutcome::Done), (&*long, "x", TransactOutcome::LimitExceeded)]
    {
        let action = TransactionAction::Publish(rig.message(topic, payload, Qos::AtLeastOnce, false));
        assert_eq!(rig.act(conn, T, action), outcome);
    }
    assert!(rig.broker.transactions.memory_bytes() <= 1024);

    assert_eq!(rig.commit_transaction(conn, T), TransactOutcome::LimitExceeded);
    assert_eq!(rig.staged_transactions(), 0);
}
