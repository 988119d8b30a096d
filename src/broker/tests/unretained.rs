//! Messages with RETAIN for which the retained values have no room.

use tidegate_model::storage::Space;

use super::*;

/// Room for "old" on one topic, and neither for a second topic nor for [`grown`].
fn tight() -> BrokerConfig {
    BrokerConfig { retained_messages_max: 1, retained_bytes_max: 1000, ..BrokerConfig::default() }
}

fn grown() -> String {
    "x".repeat(1000)
}

/// A gateway that retains "old" on `t/a`, and a subscriber of `t/#` that has got it.
fn site(limits: BrokerConfig) -> (Rig, ConnId) {
    let mut rig = Rig::with(limits);
    let lamp = rig.transient("lamp");
    rig.subscribe(lamp, "t/#", Qos::AtLeastOnce);
    let publisher = rig.transient("first");
    rig.retain(publisher, "t/a", "old", Qos::AtLeastOnce);
    assert_eq!(rig.drain(lamp), ["old"]);
    (rig, lamp)
}

fn bridge(rig: &mut Rig) -> ConnId {
    rig.connect_with("$bridge/dc", |request| request.kind = SessionKind::Bridge)
}

fn retained(rig: &mut Rig) -> Vec<String> {
    let late = rig.transient("late");
    rig.subscribe(late, "t/#", Qos::AtLeastOnce);
    rig.run_timers();
    rig.drain(late)
}

fn outcomes(rig: &mut Rig, conn: ConnId) -> Vec<PublishOutcome> {
    let outcome = |event| match event {
        ClientEvent::Published { outcome, .. } => Some(outcome),
        _ => None,
    };
    rig.heard(conn).into_iter().filter_map(outcome).collect()
}

fn replay(rig: &mut Rig, bridge: ConnId, topic: &str, payload: &str) {
    let request =
        PublishRequest { tag: ReplyTag(1), message: rig.message(topic, payload, Qos::AtLeastOnce, true) };
    rig.send(bridge, ClientCommand::Link(LinkCommand::Replay { request, kind: ReplayKind::Copy }));
}

#[test]
fn a_message_of_a_bridge_is_delivered_with_the_commands_behind_it() {
    for limits in [tight(), BrokerConfig { retained_messages_max: 0, ..tight() }] {
        let mut rig = Rig::with(limits);
        let lamp = rig.transient("lamp");
        rig.subscribe(lamp, "t/#", Qos::AtLeastOnce);
        let bridge = bridge(&mut rig);

        rig.retain(bridge, "t/image", &grown(), Qos::AtLeastOnce);
        rig.publish(bridge, "t/image", "next", Qos::AtLeastOnce, 2);
        assert_eq!(outcomes(&mut rig, bridge), [PublishOutcome::Accepted; 2]);
        assert_eq!(rig.drain(lamp), [grown(), "next".to_owned()]);
        assert_eq!(rig.broker.stats().retained_refused, 1);
    }
}

#[test]
fn a_delivered_message_deletes_the_older_value_also_in_the_store() {
    let by_bridge = |rig: &mut Rig| {
        let bridge = bridge(rig);
        rig.retain(bridge, "t/a", &grown(), Qos::AtLeastOnce);
    };
    let with_qos0 = |rig: &mut Rig| {
        let sensor = rig.transient("sensor");
        rig.retain(sensor, "t/a", &grown(), Qos::AtMostOnce);
    };
    let by_will = |rig: &mut Rig| {
        let will = Will { payload: grown().as_bytes().into(), retain: true, ..will("t/a", 0) };
        let device = rig.connect_with("device", |request| request.will = Some(will));
        rig.lose(device);
    };

    for publish in [by_bridge, with_qos0, by_will] {
        let (mut rig, lamp) = site(tight());
        publish(&mut rig);
        assert_eq!(rig.drain(lamp), [grown()]);
        assert!(retained(&mut rig).is_empty());

        rig.advance_secs(1);
        rig.kill_and_restart(1);
        assert!(retained(&mut rig).is_empty());
    }
}

#[test]
fn a_local_publisher_of_qos_1_or_2_is_rejected_without_any_change() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let (mut rig, lamp) = site(tight());
        let publisher = rig.transient("p");
        rig.retain(publisher, "t/a", &grown(), qos);

        assert_eq!(outcomes(&mut rig, publisher), [PublishOutcome::QuotaExceeded]);
        assert!(rig.drain(lamp).is_empty());
        assert_eq!(retained(&mut rig), ["old"]);
    }
}

#[test]
fn a_bridge_still_holds_its_message_while_only_the_disk_is_full() {
    let (mut rig, _) = site(BrokerConfig::default());
    let bridge = bridge(&mut rig);
    rig.broker.store_event(StoreEvent::Capacity(tidegate_model::Capacity::Full), rig.now());

    rig.retain(bridge, "elsewhere", "new", Qos::AtLeastOnce);
    assert_eq!(outcomes(&mut rig, bridge), [PublishOutcome::QuotaExceeded]);
}

#[test]
fn a_replay_does_not_repeat_a_command_that_found_no_room() {
    let (mut rig, lamp) = site(tight());
    let bridge = bridge(&mut rig);
    rig.retain(bridge, "t/b", "open", Qos::AtLeastOnce);
    for _ in 0..3 {
        replay(&mut rig, bridge, "t/b", "open");
    }

    assert_eq!(outcomes(&mut rig, bridge), [PublishOutcome::Accepted; 4]);
    assert_eq!(rig.drain(lamp), ["open"]);
}

#[test]
fn a_live_command_that_looks_like_a_copy_is_delivered() {
    let (mut rig, lamp) = site(tight());
    let bridge = bridge(&mut rig);
    for command in ["open", "open", "close"] {
        replay(&mut rig, bridge, "t/b", command);
    }
    assert_eq!(rig.drain(lamp), ["open", "close"]);
}

#[test]
fn a_restart_does_not_repeat_a_command_that_found_no_room() {
    let (mut rig, _) = site(tight());
    let link = bridge(&mut rig);
    rig.retain(link, "t/b", "open", Qos::AtLeastOnce);
    rig.kill_and_restart(1);

    let lamp = rig.transient("lamp");
    rig.subscribe(lamp, "t/b", Qos::AtLeastOnce);
    let link = bridge(&mut rig);
    replay(&mut rig, link, "t/b", "open");
    assert!(rig.drain(lamp).is_empty());
}

#[test]
fn a_command_is_new_again_after_its_deletion() {
    let (mut rig, lamp) = site(tight());
    let bridge = bridge(&mut rig);
    rig.retain(bridge, "t/b", "open", Qos::AtLeastOnce);
    let rows = rig.store.durable.rows_of(Space::Broker);
    rig.retain(bridge, "t/b", "", Qos::AtLeastOnce);
    rig.advance_secs(3600);
    assert_eq!(rig.store.durable.rows_of(Space::Broker), rows - 1);

    replay(&mut rig, bridge, "t/b", "open");
    assert_eq!(rig.drain(lamp), ["open", "", "open"]);
}

#[test]
fn a_replay_delivers_a_copy_that_outdates_a_value_once() {
    let (mut rig, lamp) = site(tight());
    let bridge = bridge(&mut rig);
    for _ in 0..3 {
        replay(&mut rig, bridge, "t/a", &grown());
    }

    assert_eq!(rig.drain(lamp), [grown()]);
    assert!(retained(&mut rig).is_empty());
}

/// A gateway whose start has loaded only one of the stored values on `t/a` and `t/b`. Returns the other topic.
fn with_unloaded_value() -> (Rig, &'static str) {
    let (mut rig, _) = site(BrokerConfig::default());
    let publisher = rig.transient("p");
    rig.retain(publisher, "t/b", "old", Qos::AtLeastOnce);
    rig.limits = tight();
    rig.kill_and_restart(1);
    assert_eq!(rig.broker.stats().retained_unloaded, 1);

    let is_unloaded = |topic: &&str| rig.broker.dispatcher.retained_values().get(topic).is_none();
    let topic = ["t/a", "t/b"].into_iter().find(is_unloaded).unwrap();
    (rig, topic)
}

#[test]
fn a_sensor_outdates_its_unloaded_value_without_a_commit_for_each_reading() {
    let (mut rig, topic) = with_unloaded_value();
    let sensor = rig.transient("sensor");
    rig.auto = false;
    for _ in 0..100 {
        rig.retain(sensor, topic, "new", Qos::AtMostOnce);
        assert!(!rig.commit(usize::MAX), "nothing is written yet");
    }

    rig.auto = true;
    rig.advance_secs(3600);
    assert_eq!(rig.store.durable.rows_of(Space::Retained), 1);
}

#[test]
fn an_acknowledged_message_has_deleted_its_unloaded_value() {
    let (mut rig, topic) = with_unloaded_value();
    let bridge = bridge(&mut rig);
    rig.retain(bridge, topic, "new", Qos::AtLeastOnce);

    assert_eq!(outcomes(&mut rig, bridge), [PublishOutcome::NoSubscribers]);
    assert_eq!(rig.store.durable.rows_of(Space::Retained), 1);
}
