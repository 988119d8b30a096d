//! A transaction is checked as a whole, whether it is in memory or in the store.

use super::*;

const BOTH: [Sender; 2] = [Sender::Transaction, Sender::LargeTransaction];
const NO_ROOM: TransactOutcome = TransactOutcome::Rejected(PublishOutcome::QuotaExceeded);

fn one_message(overflow: Overflow) -> BrokerConfig {
    with_queue(QueueLimits { messages_max: Some(1), overflow, ..QueueLimits::default() })
}

impl Scene {
    /// Three messages for the watched queue, behind more other topics than are routed again at a commit.
    fn behind_other_topics(&self) -> Vec<Message> {
        let others = (0..10).map(|number| self.message(&format!("$queue/other-{number}"), 1));
        others.chain(vec![self.message("site/app/new", 400); 3]).collect()
    }

    fn commit(&mut self, messages: &[Message]) -> TransactOutcome {
        let (conn, command) = self.ready("sender", messages);
        self.rig.transact(conn, command)
    }
}

#[test]
fn a_full_queue_rejects_a_transaction_whichever_of_its_messages_it_would_get() {
    for sender in BOTH {
        let mut scene = Scene::new(sender, one_message(Overflow::Reject));
        scene.put("site/app/old", &[1]);
        assert_eq!(scene.commit(&scene.behind_other_topics()), NO_ROOM, "{sender:?}");
        assert_eq!((scene.counts(), scene.rig.queue("$queue/other-0").messages), ((1, 0, 0), 0));
    }
}

#[test]
fn a_queue_takes_only_one_of_several_open_transactions_beyond_its_limit() {
    for sender in BOTH {
        let mut scene = Scene::new(sender, one_message(Overflow::Reject));
        let commits = ["a", "b", "c"].map(|client| scene.ready(client, &scene.behind_other_topics()));
        let outcomes = commits.map(|(conn, commit)| scene.rig.transact(conn, commit));
        assert_eq!(outcomes, [TransactOutcome::Done, NO_ROOM, NO_ROOM], "{sender:?}");
        assert_eq!(scene.counts(), (3, 0, 0));
    }
}

#[test]
fn a_commit_waits_for_a_large_one_that_is_about_to_fill_its_queue() {
    let mut scene = Scene::new(Sender::LargeTransaction, one_message(Overflow::Reject));
    let [first, second] = ["a", "b"].map(|client| scene.ready(client, &scene.behind_other_topics()));
    scene.rig.broker.handle(first.0, first.1, scene.rig.now());
    let later = scene.rig.broker.handle_or_wait(second.0, second.1, true, scene.rig.now()).not_now();
    scene.rig.turn();
    assert_eq!(scene.counts(), (3, 0, 0));

    let (app, _) = scene.rig.durable(APP);
    scene.rig.drain(app);
    assert_eq!(scene.rig.transact(second.0, *later.unwrap().command), TransactOutcome::Done);
    assert_eq!((scene.rig.drain(app).len(), scene.rig.broker.transactions.memory_bytes()), (3, 0));
}

#[test]
fn a_message_of_a_large_transaction_waits_for_room() {
    let mut scene = Scene::new(Sender::LargeTransaction, one_message(Overflow::Block));
    scene.put("site/app/old", &[1]);
    let (conn, commit) = scene.ready("sender", &[scene.message("other", 1)]);
    let action = TransactionAction::Publish(scene.message("site/app/new", 2));
    let act = ClientCommand::Act { tag: TAG, transaction: T, action };
    let later = scene.rig.broker.handle_or_wait(conn, act, false, scene.rig.now()).not_now();

    let (app, _) = scene.rig.durable(APP);
    assert_eq!(scene.rig.drain(app), ["x"]);
    assert_eq!(scene.rig.transact(conn, *later.unwrap().command), TransactOutcome::Done);
    assert_eq!(scene.rig.transact(conn, commit), TransactOutcome::Done);
    assert_eq!(scene.rig.drain(app), ["xx"]);
}

#[test]
fn the_queues_of_a_large_transaction_count_against_the_memory_for_transactions() {
    let queue = QueueLimits { messages_max: Some(10), ..QueueLimits::default() };
    let limits = BrokerConfig { queue, transactions_bytes_max: 4096, ..BrokerConfig::default() };
    let mut scene = Scene::new(Sender::LargeTransaction, limits);
    let messages: Vec<_> = (0..100).map(|number| scene.message(&format!("$queue/{number}"), 1)).collect();
    let (conn, commit) = scene.ready("sender", &messages);
    assert!(scene.rig.broker.transactions.memory_bytes() <= 4096);
    assert_eq!(scene.rig.transact(conn, commit), TransactOutcome::LimitExceeded);
}

fn one_retained() -> BrokerConfig {
    BrokerConfig { retained_messages_max: 1, ..BrokerConfig::default() }
}

/// Retained messages: each one's topic, size and QoS.
fn values(scene: &Scene, values: &[(&str, usize, Qos)]) -> Vec<Message> {
    values
        .iter()
        .map(|(topic, bytes, qos)| scene.rig.message(topic, &"x".repeat(*bytes), *qos, true))
        .collect()
}

#[test]
fn a_commit_is_rejected_unless_all_its_retained_messages_fit() {
    use Qos::{AtLeastOnce as One, AtMostOnce as Zero};
    for sender in BOTH {
        for (changes, outcome, retained) in [
            (&[("a", 1, One), ("b", 1, One)][..], NO_ROOM, (None, None)),
            (&[("a", 1, Zero), ("b", 1, One)], NO_ROOM, (None, None)),
            (&[("a", 1, One), ("b", 1, One), ("a", 0, One)], NO_ROOM, (None, None)),
            (&[("a", 1, One), ("b", 1, Zero)], TransactOutcome::Done, (Some(1), None)),
            (&[("a", 1, One), ("a", 2, One)], TransactOutcome::Done, (Some(2), None)),
            (&[("a", 1, One), ("a", 0, One), ("b", 1, One)], TransactOutcome::Done, (None, Some(1))),
        ] {
            let mut scene = Scene::new(sender, one_retained());
            assert_eq!(scene.commit(&values(&scene, changes)), outcome, "{sender:?}, {changes:?}");
            assert_eq!((scene.retained("a"), scene.retained("b")), retained, "{sender:?}, {changes:?}");
        }
    }
}

/// Two large transactions with `count` retained messages each. That of `a` is committed, and its messages are
/// not published yet. Returns the commit of `b`.
fn applying(retained_messages_max: u32, count: usize) -> (Scene, (ConnId, ClientCommand)) {
    let limits = BrokerConfig { retained_messages_max, ..BrokerConfig::default() };
    let mut scene = Scene::new(Sender::LargeTransaction, limits);
    let [first, second] = ["a", "b"].map(|client| {
        let value = |number| scene.rig.message(&format!("{client}/{number}"), "x", Qos::AtLeastOnce, true);
        let messages: Vec<_> = (0..count).map(value).collect();
        scene.ready(client, &messages)
    });
    scene.rig.broker.handle(first.0, first.1, scene.rig.now());
    (scene, second)
}

#[test]
fn a_commit_waits_for_a_large_one_that_is_about_to_take_its_retained_room() {
    let (mut scene, (conn, commit)) = applying(1199, 600);
    let later = scene.rig.broker.handle_or_wait(conn, commit, true, scene.rig.now()).not_now();
    scene.rig.turn();

    assert_eq!(scene.rig.transact(conn, *later.unwrap().command), NO_ROOM);
    assert_eq!((scene.retained("a/599"), scene.retained("b/0")), (Some(1), None));
}

#[test]
fn two_large_commits_that_fit_together_retain_all_their_messages() {
    let (mut scene, (conn, commit)) = applying(1200, 600);
    assert_eq!(scene.rig.transact(conn, commit), TransactOutcome::Done);
    assert_eq!((scene.retained("a/599"), scene.retained("b/599")), (Some(1), Some(1)));
    assert!(!scene.rig.broker.dispatcher.view().retained.has_reserved_room());
}

#[test]
fn a_single_message_gets_only_the_retained_room_that_a_large_commit_leaves() {
    let (mut scene, (conn, _)) = applying(601, 600);
    for topic in ["fits", "too-many"] {
        let message = scene.rig.message(topic, "x", Qos::AtLeastOnce, true);
        let publish = ClientCommand::Publish(tidegate_model::api::PublishRequest { tag: TAG, message });
        scene.rig.broker.handle(conn, publish, scene.rig.now());
    }
    scene.rig.turn();
    assert_eq!(["fits", "too-many", "a/599"].map(|topic| scene.retained(topic)), [Some(1), None, Some(1)]);
}

#[test]
fn retained_messages_that_grow_too_much_together_leave_the_older_ones() {
    // With the second limit, only the first message stays in memory.
    for transaction_bytes_max in [1, 50_000, 1 << 20] {
        let limits =
            BrokerConfig { retained_bytes_max: 64 << 10, transaction_bytes_max, ..BrokerConfig::default() };
        let mut scene = Scene::new(Sender::Transaction, limits);
        for (bytes, outcome) in [(1, TransactOutcome::Done), (40_000, NO_ROOM)] {
            let both = values(&scene, &[("a", bytes, Qos::AtLeastOnce), ("b", bytes, Qos::AtLeastOnce)]);
            assert_eq!(scene.commit(&both), outcome, "{transaction_bytes_max}");
            assert_eq!((scene.retained("a"), scene.retained("b")), (Some(1), Some(1)));
        }
    }
}

#[test]
fn a_transaction_is_not_prepared_unless_all_its_retained_messages_fit() {
    for sender in BOTH {
        let mut scene = Scene::new(sender, one_retained());
        let both = values(&scene, &[("a", 1, Qos::AtLeastOnce), ("b", 1, Qos::AtLeastOnce)]);
        let (conn, _) = scene.ready("sender", &both);
        let prepare = ClientCommand::Prepare { tag: TAG, transaction: T, xid: "x".into() };
        assert_eq!(scene.rig.transact(conn, prepare), NO_ROOM, "{sender:?}");
    }
}

#[test]
fn a_large_transaction_is_checked_for_more_retained_topics_than_it_can_remember() {
    for (retained_messages_max, outcome) in [(300, TransactOutcome::Done), (299, NO_ROOM)] {
        let limits =
            BrokerConfig { retained_messages_max, transactions_bytes_max: 4096, ..BrokerConfig::default() };
        let mut scene = Scene::new(Sender::LargeTransaction, limits);
        let value = |number| scene.rig.message(&format!("site/state/{number}"), "x", Qos::AtLeastOnce, true);
        let all: Vec<_> = (0..300).map(value).collect();
        let (conn, commit) = scene.ready("sender", &all);
        assert!(scene.rig.broker.transactions.memory_bytes() <= 4096);
        assert_eq!(scene.rig.transact(conn, commit), outcome);
    }
}

#[test]
fn a_drop_tail_queue_takes_all_of_a_transaction_or_nothing() {
    for sender in BOTH {
        for (present, sizes, counts) in [
            (&[700][..], [600, 10, 600], (1, 3, 0)),
            (&[700], [10, 600, 600], (1, 3, 0)),
            (&[700], [200, 200, 200], (1, 3, 0)),
            (&[700], [10, 10, 10], (4, 0, 0)),
            (&[], [600, 600, 600], (3, 0, 0)),
            (&[], [2000, 10, 600], (3, 0, 0)),
        ] {
            let mut scene = Scene::new(sender, small_queue(Overflow::DropTail));
            scene.put("site/app/old", present);
            assert_eq!(
                scene.commit(&sizes.map(|bytes| scene.message("site/app/new", bytes))),
                TransactOutcome::Done
            );
            assert_eq!(scene.counts(), counts, "{sender:?}, {present:?}, {sizes:?}");
        }
    }
}

#[test]
fn a_drop_tail_queue_takes_no_second_transaction_of_the_same_batch_beyond_its_limit() {
    let mut scene = Scene::new(Sender::Transaction, one_message(Overflow::DropTail));
    for (conn, commit) in ["a", "b"].map(|client| scene.ready(client, &scene.behind_other_topics())) {
        scene.rig.broker.handle(conn, commit, scene.rig.now());
    }
    scene.rig.turn();
    assert_eq!(scene.counts(), (3, 3, 0));
}

#[test]
fn a_drop_tail_queue_takes_nothing_of_a_transaction_that_its_disk_has_no_room_for() {
    for sender in BOTH {
        let limits = with_queue(QueueLimits { overflow: Overflow::DropTail, ..QueueLimits::default() });
        let rule =
            TopicRule { filter: "site/app/capped".into(), durability: Durability::Hold, disk_part: 60 };
        let mut scene = Scene::new(sender, BrokerConfig { topic_rules: vec![rule], ..limits });
        scene.fill_disk(70);
        scene.commit(&["site/app/new", "site/app/capped"].map(|topic| scene.message(topic, 400)));
        assert_eq!(scene.counts(), (0, 2, 0), "{sender:?}");
    }
}

#[test]
fn a_transaction_may_replace_a_message_of_a_full_drop_tail_queue_that_it_acknowledges() {
    let limits =
        QueueLimits { messages_max: Some(2), overflow: Overflow::DropTail, ..QueueLimits::default() };
    let mut scene = Scene::new(Sender::Transaction, with_queue(limits));
    scene.put("site/app/old", &[1, 2]);
    let (app, _) = scene.rig.durable(APP);
    let first = scene.rig.deliveries(app)[0].id.unwrap();

    scene.rig.begin(app, T);
    scene.rig.act_publish(app, T, "site/app/new", "again");
    scene.rig.act(app, T, TransactionAction::Settle(first));
    scene.rig.commit_transaction(app, T);
    assert_eq!(scene.counts(), (2, 0, 0));
}

#[test]
fn a_drop_tail_queue_takes_nothing_of_a_large_transaction_after_a_restart_either() {
    let mut scene = Scene::new(Sender::LargeTransaction, one_message(Overflow::DropTail));
    scene.put("site/app/old", &[1]);
    let (conn, commit) = scene.ready("sender", &scene.behind_other_topics());
    scene.rig.auto = false;
    scene.rig.send(conn, commit);
    scene.rig.commit(usize::MAX);

    scene.rig.auto = true;
    scene.rig.kill_and_restart(1);
    scene.rig.run_timers();
    assert_eq!((scene.counts(), scene.rig.queue("$queue/other-9").messages), ((1, 3, 0), 1));
    assert!(!scene.rig.store.durable.rows.keys().any(|(_, key)| key.starts_with(b"skipping/")));
}
