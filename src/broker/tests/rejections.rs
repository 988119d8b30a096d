//! Only the queues that have rejected a message decide whether its publisher waits, and only they are blamed.

use tidegate_model::limits::QueueRule;
use tidegate_model::{Overflow, QueueLimits};

use super::*;

const T: TransactionId = TransactionId(1);

/// The queues of `news` (`reject`) and `work` (`block`) are full. `news` subscribes to jobs with `qos`.
fn beside_full_queue(qos: Qos) -> (Rig, ConnId) {
    let rule = |client: &str, overflow| QueueRule {
        client_pattern: client.into(),
        limits: QueueLimits { messages_max: Some(1), overflow, ..QueueLimits::default() },
    };
    let queue_rules = vec![rule("news", Overflow::Reject), rule("work", Overflow::Block)];
    let mut rig = Rig::with(BrokerConfig { queue_rules, ..BrokerConfig::default() });
    let [news, work] = ["news", "work"].map(|name| rig.durable(name).0);
    rig.subscribe(work, "jobs", Qos::AtLeastOnce);
    rig.subscribe(news, "news", Qos::AtLeastOnce);

    let publisher = rig.transient("p");
    for topic in ["news", "jobs"] {
        rig.publish(publisher, topic, "first", Qos::AtLeastOnce, 1);
    }
    rig.subscribe(news, "jobs", qos);
    rig.lose(news);
    rig.lose(work);
    (rig, publisher)
}

fn job(rig: &Rig) -> ClientCommand {
    let message = rig.message("jobs", "second", Qos::AtLeastOnce, false);
    ClientCommand::Publish(PublishRequest { tag: ReplyTag(2), message })
}

fn waits(rig: &mut Rig, conn: ConnId, command: ClientCommand) -> bool {
    let handled = rig.broker.handle_or_wait(conn, command, false, rig.now());
    rig.turn();
    handled.not_now().is_some()
}

#[test]
fn a_queue_blocks_beside_a_full_queue_that_the_message_would_not_join() {
    let (mut rig, publisher) = beside_full_queue(Qos::AtMostOnce);
    let command = job(&rig);
    assert!(waits(&mut rig, publisher, command.clone()));

    let (work, _) = rig.durable("work");
    assert_eq!(rig.drain(work), ["first"]);
    assert!(!waits(&mut rig, publisher, command));
    assert_eq!(rig.drain(work), ["second"]);
}

#[test]
fn a_commit_waits_only_if_each_queue_that_rejects_it_blocks() {
    for (qos, is_blocked) in [(Qos::AtMostOnce, true), (Qos::AtLeastOnce, false)] {
        let (mut rig, publisher) = beside_full_queue(qos);
        rig.begin(publisher, T);
        rig.act_publish(publisher, T, "jobs", "second");
        let commit = ClientCommand::Commit { tag: ReplyTag(2), transaction: T };
        assert_eq!(waits(&mut rig, publisher, commit), is_blocked, "{qos:?}");
    }
}

#[test]
fn the_log_names_the_queue_that_has_rejected() {
    let (mut rig, publisher) = beside_full_queue(Qos::AtMostOnce);
    rig.send(publisher, job(&rig));

    let notices = rig.broker.observer_mut().take_notices();
    let [notice] = &notices[..] else { panic!("{notices:?}") };
    assert!(notice.detail.contains("work") && !notice.detail.contains("news"), "{}", notice.detail);
}
