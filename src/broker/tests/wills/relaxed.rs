//! Wills on a `relaxed` topic. Its time is 8 s, so a row is due after 6 s.

use super::*;

fn rig() -> Rig {
    let rule = TopicRule { filter: "w".into(), durability: Durability::Relaxed(8000), disk_part: WHOLE_DISK };
    let topic_rules = vec![rule];
    let mut rig = Rig::with(BrokerConfig { topic_rules, hold: AckHold::OFF, ..BrokerConfig::default() });
    let (observer, _) = rig.durable("observer");
    rig.subscribe(observer, "#", Qos::AtLeastOnce);
    rig.lose(observer);
    rig
}

fn sensor(rig: &mut Rig, client: &str) -> ConnId {
    with_will(rig, client, 0, SessionExpiry::WithConnection)
}

fn stored_wills(rig: &Rig) -> usize {
    rig.store.durable.rows_of(RowSpace::Will)
}

/// What the observer gets after a kill, once every will is due.
fn after_kill(rig: &mut Rig) -> Vec<String> {
    rig.kill_and_restart(1);
    rig.auto = true;
    rig.advance_secs(1000);
    rig.advance_secs(8);
    let (observer, _) = rig.durable("observer");
    rig.drain(observer)
}

#[test]
fn a_short_connection_writes_nothing_for_its_will() {
    let mut rig = rig();
    rig.auto = false;
    let conn = sensor(&mut rig, "a");
    rig.advance_secs(5);
    rig.goodbye(conn);
    rig.advance_secs(100);
    assert_eq!(rig.store.uncommitted(), 0);
}

#[test]
fn the_commit_of_another_topic_does_not_take_a_young_will_along() {
    let mut rig = rig();
    let conn = sensor(&mut rig, "a");
    rig.publish(conn, "alarm", "fire", Qos::AtLeastOnce, 1);
    assert_eq!(after_kill(&mut rig), ["fire"]);
}

#[test]
fn a_will_on_another_topic_is_still_durable_before_its_connack() {
    let mut rig = rig();
    rig.auto = false;
    let conn = log_in(&mut rig, "a other gone");
    assert!(rig.heard(conn).is_empty());
    rig.settle_store();
    assert_eq!((stored_wills(&rig), rig.heard(conn).len()), (1, 1));
}

#[test]
fn wills_that_have_had_half_of_their_time_share_a_commit() {
    let mut rig = rig();
    for client in ["a", "b", "c", "d", "e", "f"] {
        sensor(&mut rig, client);
        assert_eq!(stored_wills(&rig), 0);
        rig.advance_secs(1);
    }
    assert_eq!(stored_wills(&rig), 3);
    rig.advance_secs(2);
    assert_eq!(stored_wills(&rig), 3);
    rig.advance_secs(1);
    assert_eq!(after_kill(&mut rig).len(), 6);
}

#[test]
fn a_will_is_stored_while_its_delay_runs() {
    let mut rig = rig();
    let conn = with_will(&mut rig, "a", 60, SessionExpiry::Never);
    rig.lose(conn);
    rig.advance_secs(6);
    assert_eq!(after_kill(&mut rig), ["gone"]);
}

#[test]
fn a_will_that_is_published_without_a_row_is_durable_in_the_time_since_its_login() {
    let mut rig = rig();
    rig.auto = false;
    let conn = sensor(&mut rig, "a");
    rig.advance_secs(5);
    rig.lose(conn);
    assert_eq!(rig.store.uncommitted(), 0);
    rig.advance_secs(1);
    rig.settle_store();
    assert_eq!(after_kill(&mut rig), ["gone"]);
}

#[test]
fn a_normal_stop_stores_every_will() {
    let mut rig = rig();
    sensor(&mut rig, "a");
    sensor(&mut rig, "b");
    rig.broker.shutdown(rig.now());
    rig.turn();
    assert_eq!(after_kill(&mut rig), ["gone", "gone"]);
}

#[test]
fn a_stored_will_is_removed_at_once_while_messages_are_held() {
    let mut rig = rig();
    let conn = sensor(&mut rig, "a");
    rig.advance_secs(6);
    assert_eq!(stored_wills(&rig), 1);
    rig.publish(conn, "w", "reading", Qos::AtLeastOnce, 1);
    rig.goodbye(conn);
    assert_eq!(after_kill(&mut rig), ["reading"]);
}

#[test]
fn a_connack_waits_until_no_crash_can_bring_the_earlier_will_back() {
    let mut rig = rig();
    let old = sensor(&mut rig, "a");
    rig.advance_secs(6);
    rig.auto = false;
    rig.goodbye(old);
    let new = log_in(&mut rig, "a w gone");
    assert!(rig.heard(new).is_empty());
    rig.settle_store();
    assert_eq!((stored_wills(&rig), rig.heard(new).len()), (0, 1));
}

#[test]
fn no_will_is_postponed_while_the_disk_is_behind() {
    let mut rig = rig();
    rig.auto = false;
    sensor(&mut rig, "a");
    rig.advance_secs(9);
    let late = log_in(&mut rig, "b w gone");
    assert!(rig.heard(late).is_empty());
    rig.settle_store();
    assert_eq!((stored_wills(&rig), rig.heard(late).len()), (2, 1));

    sensor(&mut rig, "c");
    assert_eq!(rig.store.uncommitted(), 0, "the disk has caught up");
}
