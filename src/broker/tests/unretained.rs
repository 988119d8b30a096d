//! Messages with RETAIN for which the retained values have no room.

use tidegate_model::api::RetainHandling;
use tidegate_model::storage::RowSpace;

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
    let message = rig.message(topic, payload, Qos::AtLeastOnce, true);
    replay_message(rig, bridge, message);
}

fn replay_message(rig: &mut Rig, bridge: ConnId, message: Message) {
    let request = PublishRequest { tag: ReplyTag(1), message };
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
        assert_eq!(rig.broker.stats().retained_rejected, 1);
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

/// The command "open" on `t/b`, which expires after `secs`.
fn expiring(rig: &Rig, secs: u64) -> Message {
    let published = rig.now().wall;
    let expires = Some(published.plus_secs(secs));
    let head = MessageHead { qos: Qos::AtLeastOnce, retain: true, published, expires, properties: None };
    Message::new("t/b", b"open", head)
}

#[test]
fn a_command_that_equals_an_expired_one_is_new() {
    let (mut rig, lamp) = site(tight());
    let bridge = bridge(&mut rig);
    for _ in 0..2 {
        let command = expiring(&rig, 2);
        replay_message(&mut rig, bridge, command);
        assert_eq!(rig.drain(lamp), ["open"]);
        rig.advance_secs(2);
    }
}

#[test]
fn after_a_restart_only_a_later_expiry_makes_a_command_new() {
    let (mut rig, _) = site(tight());
    let link = bridge(&mut rig);
    let command = expiring(&rig, 3600);
    replay_message(&mut rig, link, command.clone());
    rig.kill_and_restart(60);

    let lamp = rig.transient("lamp");
    rig.subscribe(lamp, "t/b", Qos::AtLeastOnce);
    let link = bridge(&mut rig);
    replay_message(&mut rig, link, command);
    assert!(rig.drain(lamp).is_empty());

    let renewed = expiring(&rig, 3600);
    replay_message(&mut rig, link, renewed);
    assert_eq!(rig.drain(lamp), ["open"]);
}

#[test]
fn once_the_limit_is_raised_a_copy_is_retained_and_only_clean_sessions_get_it_again() {
    let (mut rig, _) = site(tight());
    let (valve, _) = rig.durable("valve");
    rig.subscribe(valve, "t/b", Qos::AtLeastOnce);
    let link = bridge(&mut rig);
    rig.retain(link, "t/b", "open", Qos::AtLeastOnce);
    assert_eq!(rig.drain(valve), ["open"]);
    rig.advance_secs(3600);
    rig.limits = BrokerConfig::default();
    rig.kill_and_restart(1);

    let (valve, _) = rig.durable("valve");
    let panel = rig.transient("panel");
    rig.subscribe(panel, "t/b", Qos::AtLeastOnce);
    let live_only = rig.transient("live-only");
    let options = SubscribeOptions { retain_handling: RetainHandling::Skip, ..SubscribeOptions::default() };
    rig.subscribe_with(live_only, "t/b", options, None);
    let link = bridge(&mut rig);
    for _ in 0..2 {
        replay(&mut rig, link, "t/b", "open");
    }

    assert_eq!(rig.drain(panel), ["open"]);
    assert!(rig.drain(valve).is_empty());
    assert!(rig.drain(live_only).is_empty());
    assert_eq!(retained(&mut rig), ["old", "open"]);
}

#[test]
fn a_message_without_room_keeps_retain_as_published() {
    for (filter, qos) in
        [("t/b", Qos::AtMostOnce), ("t/b", Qos::AtLeastOnce), ("$share/g/t/b", Qos::AtMostOnce)]
    {
        let (mut rig, _) = site(tight());
        let relay = rig.transient("relay");
        let options = SubscribeOptions { qos, retain_as_published: true, ..SubscribeOptions::default() };
        rig.subscribe_with(relay, filter, options, None);
        let bridge = bridge(&mut rig);
        rig.retain(bridge, "t/b", "open", qos);

        let flags: Vec<bool> = rig.deliveries(relay).iter().map(|delivery| delivery.retain).collect();
        assert_eq!(flags, [true], "{filter} {qos:?}");
    }
}

#[test]
fn the_mark_of_an_older_store_covers_only_the_messages_from_before_the_upgrade() {
    let mut rig = Rig::new();
    let before = rig.message("t/a", "queued", Qos::AtLeastOnce, true);
    rig.broker.dispatcher.journal.put(RowSpace::Broker, (*b"unpack/not-retained").into(), Box::default());
    let publisher = rig.transient("p");
    rig.retain(publisher, "commit", "1", Qos::AtLeastOnce);
    rig.kill_and_restart(1);
    rig.advance_secs(3600);
    let after = rig.message("t/a", "queued", Qos::AtLeastOnce, true);
    rig.kill_and_restart(1);

    let values = &rig.broker.dispatcher.view().retained;
    assert!(values.may_lack(&before));
    assert!(!values.may_lack(&after));
}

#[test]
fn a_command_is_new_again_after_its_deletion() {
    let (mut rig, lamp) = site(tight());
    let bridge = bridge(&mut rig);
    rig.retain(bridge, "t/b", "open", Qos::AtLeastOnce);
    let rows = rig.store.durable.rows_of(RowSpace::Broker);
    rig.retain(bridge, "t/b", "", Qos::AtLeastOnce);
    rig.advance_secs(3600);
    assert_eq!(rig.store.durable.rows_of(RowSpace::Broker), rows - 1);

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

    let is_unloaded = |topic: &&str| rig.broker.dispatcher.view().retained.get(topic).is_none();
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
    assert_eq!(rig.store.durable.rows_of(RowSpace::Retained), 1);
}

#[test]
fn an_acknowledged_message_has_deleted_its_unloaded_value() {
    let (mut rig, topic) = with_unloaded_value();
    let bridge = bridge(&mut rig);
    rig.retain(bridge, topic, "new", Qos::AtLeastOnce);

    assert_eq!(outcomes(&mut rig, bridge), [PublishOutcome::NoSubscribers]);
    assert_eq!(rig.store.durable.rows_of(RowSpace::Retained), 1);
}

#[test]
fn a_copy_that_differs_only_in_its_path_mark_is_no_news() {
    let (mut rig, lamp) = site(BrokerConfig::default());
    let bridge = bridge(&mut rig);
    for mark in ["central", "central#0123abcd"] {
        let user = vec![(tidegate_model::bridge::VIA_PROPERTY.into(), mark.into())];
        let properties = tidegate_model::Properties { user, ..Default::default() };
        let copy = rig.message("t/b", "open", Qos::AtLeastOnce, true).with_properties(properties);
        replay_message(&mut rig, bridge, copy);
    }
    assert_eq!(rig.drain(lamp), ["open"]);
}

#[test]
fn a_sleeping_device_gets_the_second_copy_once_after_one_of_qos_0() {
    for (second, received) in [(ReplayKind::SecondCopy, &["21"][..]), (ReplayKind::Copy, &[])] {
        let mut rig = Rig::new();
        let valve = rig.connect_with("valve", |_| {});
        rig.subscribe(valve, "t/#", Qos::AtLeastOnce);
        rig.lose(valve);
        let bridge = bridge(&mut rig);
        for (qos, kind) in [(Qos::AtMostOnce, ReplayKind::Copy), (Qos::AtLeastOnce, second)].repeat(2) {
            let request = PublishRequest { tag: ReplyTag(1), message: rig.message("t/set", "21", qos, true) };
            rig.send(bridge, ClientCommand::Link(LinkCommand::Replay { request, kind }));
        }
        let valve = rig.connect_with("valve", |_| {});
        assert_eq!(rig.drain(valve), received);
    }
}
