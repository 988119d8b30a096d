use tidegate_model::storage::RowSpace;
use tidegate_model::{Overflow, QueueLimits};

use super::*;
use crate::core::retained::slice_messages_max;

fn subscribe(rig: &mut Rig, conn: ConnId, filter: &str, retain_handling: RetainHandling) {
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, retain_handling, ..SubscribeOptions::default() };
    rig.subscribe_with(conn, filter, options, Some(9));
    rig.run_timers();
}

#[test]
fn a_retained_message_reaches_later_subscribers_and_an_empty_one_removes_it() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    rig.retain(publisher, "t/1", "on", Qos::AtLeastOnce);
    rig.retain(publisher, "t/2", "zero", Qos::AtMostOnce);
    let conn = rig.transient("a");
    subscribe(&mut rig, conn, "t/#", RetainHandling::Send);
    let delivered = rig.deliveries(conn);
    let view: Vec<_> = delivered.iter().map(|d| (payload(d), d.qos, d.retain)).collect();
    assert_eq!(view, [("on".into(), Qos::AtLeastOnce, true), ("zero".to_string(), Qos::AtMostOnce, true)]);
    assert_eq!(delivered[0].subscription_ids.as_deref(), Some(&[9u32][..]));
    rig.retain(publisher, "t/1", "", Qos::AtLeastOnce);
    assert_eq!(rig.deliveries(conn)[0].message.payload(), b"");
    assert_eq!((rig.broker.gauges().retained, rig.store.durable.rows_of(RowSpace::Retained)), (1, 1));
}

#[test]
fn retained_messages_survive_a_restart_those_of_qos_0_too() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    rig.retain(publisher, "t/0", "zero", Qos::AtMostOnce);
    rig.retain(publisher, "t/1", "one", Qos::AtLeastOnce);
    rig.kill_and_restart(1);
    let conn = rig.transient("a");
    subscribe(&mut rig, conn, "t/+", RetainHandling::Send);
    assert_eq!(rig.payloads(conn), ["zero", "one"]);
}

#[test]
fn a_retained_publication_is_acknowledged_after_it_is_durable() {
    let mut rig = Rig::with(BrokerConfig { hold: AckHold::OFF, ..BrokerConfig::default() });
    let publisher = rig.transient("p");
    rig.auto = false;
    rig.retain(publisher, "t", "x", Qos::AtLeastOnce);
    assert!(rig.heard(publisher).is_empty());
    rig.settle_store();
    assert_eq!(rig.heard(publisher).len(), 1);
    rig.retain(publisher, "t", "y", Qos::AtMostOnce);
    assert_eq!(rig.store.last_is_urgent(), Some(false));
}

#[test]
fn retain_handling_decides_when_they_are_sent() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    rig.retain(publisher, "t", "x", Qos::AtLeastOnce);
    let conn = rig.transient("a");
    for (handling, expected) in
        [(RetainHandling::Skip, 0), (RetainHandling::SendIfNew, 0), (RetainHandling::Send, 1)]
    {
        subscribe(&mut rig, conn, "t", handling);
        assert_eq!(rig.drain(conn).len(), expected, "{handling:?}");
    }
    let other = rig.transient("b");
    subscribe(&mut rig, other, "t", RetainHandling::SendIfNew);
    assert_eq!(rig.drain(other).len(), 1);
}

#[test]
fn live_messages_carry_the_flag_only_if_the_subscription_asks_for_it() {
    let mut rig = Rig::new();
    let plain = rig.transient("a");
    let keeps = rig.transient("b");
    rig.subscribe(plain, "t", Qos::AtMostOnce);
    let options = SubscribeOptions { retain_as_published: true, ..SubscribeOptions::default() };
    rig.subscribe_with(keeps, "t", options, None);
    rig.retain(plain, "t", "x", Qos::AtLeastOnce);
    assert!(!rig.deliveries(plain)[0].retain);
    assert!(rig.deliveries(keeps)[0].retain);
}

#[test]
fn a_huge_set_is_sent_in_slices_and_other_clients_are_served_in_between() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    for n in 0..5000u32 {
        rig.retain(publisher, &format!("t/{n:04}"), &n.to_string(), Qos::AtLeastOnce);
    }
    rig.heard(publisher);
    let (conn, _) = rig.durable("a");
    subscribe_quietly(&mut rig, conn);
    let first = rig.deliveries(conn);
    assert!(first.len() <= 1024, "{}", first.len());
    let mut seen: Vec<String> = first.iter().map(payload).collect();
    for d in &first {
        drop(rig.broker.handle(conn, settled(d.id.unwrap()), rig.now()));
    }
    rig.turn();
    while seen.len() < 5000 {
        let before = seen.len();
        seen.extend(rig.drain(conn));
        rig.run_timers();
        assert!(seen.len() > before || !rig.heard.is_empty(), "stuck at {before}");
        assert!(rig.queue("a").messages <= 1024 + 128);
    }
    let expected: Vec<String> = (0..5000).map(|n: u32| n.to_string()).collect();
    assert_eq!(seen, expected);
    assert_eq!(rig.broker.next_deadline(), None, "no work is left over");
}

#[test]
fn a_queue_with_a_small_bound_gets_each_retained_message_when_there_is_room() {
    for overflow in [Overflow::Reject, Overflow::DropHead, Overflow::DropTail] {
        let queue = QueueLimits { messages_max: Some(10), overflow, ..QueueLimits::default() };
        let mut rig = Rig::with(BrokerConfig { queue, ..BrokerConfig::default() });
        let publisher = rig.transient("p");
        for n in 0..300 {
            rig.retain(publisher, &format!("t/{n:03}"), &n.to_string(), Qos::AtLeastOnce);
        }
        let (conn, _) = rig.durable("a");
        subscribe_quietly(&mut rig, conn);
        let mut seen: Vec<String> = Vec::new();
        loop {
            rig.run_timers();
            let some = rig.drain(conn);
            if some.is_empty() {
                break;
            }
            seen.extend(some);
        }
        assert_eq!(seen, (0..300).map(|n: u32| n.to_string()).collect::<Vec<_>>(), "{overflow:?}");
    }
}

#[test]
fn retained_messages_are_looked_for_only_as_far_as_the_queue_has_room() {
    let queue = QueueLimits { messages_max: Some(8), ..QueueLimits::default() };
    let mut rig = Rig::with(BrokerConfig { queue, ..BrokerConfig::default() });
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "t", Qos::AtLeastOnce);
    let publisher = rig.transient("p");
    let key = rig.broker.dispatcher.sessions.of_client("a").unwrap();
    for (tag, most) in [(1, 128), (2, 1), (3, 1), (4, 0)] {
        rig.publish(publisher, "t", "x", Qos::AtLeastOnce, tag);
        assert_eq!(slice_messages_max(rig.broker.dispatcher.session_queues(), key, Qos::AtLeastOnce), most);
        assert_eq!(slice_messages_max(rig.broker.dispatcher.session_queues(), key, Qos::AtMostOnce), 128);
    }
}

fn subscribe_quietly(rig: &mut Rig, conn: ConnId) {
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
    rig.subscribe_with(conn, "t/#", options, None);
}

#[test]
fn the_answer_to_a_subscription_comes_before_its_retained_messages() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    rig.retain(publisher, "t", "x", Qos::AtLeastOnce);
    let (conn, _) = rig.durable("a");
    let filters = vec![SubscribeFilter {
        filter: "t".into(),
        options: SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() },
    }];
    rig.send(conn, ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters });
    rig.run_timers();
    let heard = rig.heard(conn);
    assert!(matches!(heard[..], [ClientEvent::Subscribed { .. }, ClientEvent::Deliver(_)]), "{heard:?}");
}

#[test]
fn retained_messages_are_bounded_and_a_refusal_is_told() {
    let mut rig = Rig::with(BrokerConfig { retained_messages_max: 1, ..BrokerConfig::default() });
    let publisher = rig.transient("p");
    rig.retain(publisher, "a", "x", Qos::AtLeastOnce);
    rig.heard(publisher);
    rig.retain(publisher, "b", "x", Qos::AtLeastOnce);
    let refused = ClientEvent::Published {
        tag: ReplyTag(1),
        qos: Qos::AtLeastOnce,
        outcome: PublishOutcome::QuotaExceeded,
    };
    assert_eq!(format!("{:?}", rig.heard(publisher)), format!("{:?}", [refused]));
    assert_eq!(rig.broker.stats().retained_rejected, 1);
}

const BRIDGE_STATE: &str = "$SYS/broker/connection/dc/state";

fn attach_bridge(rig: &mut Rig) -> ConnId {
    rig.connect_with("$bridge/dc", |request| request.kind = SessionKind::Bridge)
}

#[test]
fn the_state_of_a_bridge_is_retained_and_delivered_although_the_limits_allow_nothing() {
    for limits in [
        BrokerConfig { retained_messages_max: 0, ..BrokerConfig::default() },
        BrokerConfig { retained_bytes_max: 0, ..BrokerConfig::default() },
    ] {
        let mut rig = Rig::with(limits);
        let bridge = attach_bridge(&mut rig);
        rig.retain(bridge, BRIDGE_STATE, "1", Qos::AtMostOnce);
        let lamp = rig.transient("lamp");
        subscribe(&mut rig, lamp, "$SYS/broker/connection/+/state", RetainHandling::Send);
        rig.retain(bridge, BRIDGE_STATE, "0", Qos::AtMostOnce);
        assert_eq!(rig.payloads(lamp), ["1", "0"]);
        assert_eq!(rig.broker.stats().retained_rejected, 0);
    }
}

#[test]
fn the_state_of_a_bridge_takes_no_room_from_clients_whose_own_states_count() {
    let mut rig = Rig::with(BrokerConfig { retained_messages_max: 1, ..BrokerConfig::default() });
    let bridge = attach_bridge(&mut rig);
    rig.retain(bridge, BRIDGE_STATE, "1", Qos::AtMostOnce);
    for (client, refused) in [("a", 0), ("b", 1)] {
        let conn = rig.transient(client);
        rig.retain(conn, &format!("$SYS/broker/connection/{client}/state"), "1", Qos::AtMostOnce);
        assert_eq!(rig.broker.stats().retained_rejected, refused);
    }
}

#[test]
fn a_retained_message_expires_across_a_restart() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    let wall = rig.now().wall;
    let head = MessageHead {
        qos: Qos::AtLeastOnce,
        retain: true,
        published: wall,
        expires: Some(wall.plus_secs(100)),
        ..MessageHead::default()
    };
    let message = Message::new("t", b"x", head);
    rig.send(publisher, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
    rig.kill_and_restart(50);
    assert_eq!(rig.broker.gauges().retained, 1);
    rig.advance_secs(49);
    assert_eq!(rig.broker.gauges().retained, 1);
    rig.advance_secs(1);
    assert_eq!((rig.broker.gauges().retained, rig.store.durable.rows.len()), (0, 0));
}

#[test]
fn large_retained_messages_are_sent_a_few_at_a_time_and_each_once() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    for n in 0..40 {
        rig.retain(publisher, &format!("t/{n:02}"), &format!("{n:030000}"), Qos::AtMostOnce);
    }
    let conn = rig.transient("a");
    let filters = vec![SubscribeFilter { filter: "t/#".into(), options: SubscribeOptions::default() }];
    rig.send(conn, ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters });
    let first = rig.payloads(conn);
    assert!(first.len() <= 8 * 3, "{}", first.len());
    rig.run_timers();
    let all: Vec<usize> =
        first.into_iter().chain(rig.payloads(conn)).map(|text| text.parse().unwrap()).collect();
    assert_eq!(all, (0..40).collect::<Vec<_>>());
}

#[test]
fn retained_messages_wait_while_the_queue_of_the_store_is_full() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    rig.retain(publisher, "t/1", "picture", Qos::AtLeastOnce);
    let subscribers = ["a", "b"].map(|client| rig.transient(client));

    rig.broker.set_store_backlog(rig.limits.store_queue_bytes_max + 1);
    for conn in subscribers {
        subscribe_quietly(&mut rig, conn);
        rig.run_timers();
        assert_eq!(rig.payloads(conn), [""; 0]);
    }

    rig.broker.set_store_backlog(0);
    rig.run_timers();
    assert_eq!(subscribers.map(|conn| rig.payloads(conn)), [["picture"], ["picture"]]);
}

#[test]
fn what_found_no_room_at_a_start_can_be_removed_all_the_same() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    for topic in &["a", "b"] {
        rig.retain(publisher, topic, "x", Qos::AtLeastOnce);
    }
    rig.limits.retained_messages_max = 1;
    rig.kill_and_restart(1);
    let publisher = rig.transient("p");
    for topic in &["a", "b"] {
        rig.retain(publisher, topic, "", Qos::AtLeastOnce);
    }
    assert_eq!(
        rig.store.applied.rows_of(RowSpace::Retained),
        0,
        "a start with the old limit would bring it back"
    );
}

#[test]
fn a_removal_is_acknowledged_after_an_earlier_one_of_the_same_topic_is_durable() {
    let mut rig = Rig::new();
    let first = rig.transient("p");
    let second = rig.transient("q");
    rig.retain(first, "t", "x", Qos::AtLeastOnce);
    rig.auto = false;
    rig.retain(first, "t", "", Qos::AtMostOnce);
    rig.retain(second, "t", "", Qos::AtLeastOnce);
    assert!(rig.heard(second).is_empty(), "after a power cut the value would be there again");
    rig.settle_store();
    assert_eq!(rig.heard(second).len(), 1);
    rig.retain(second, "t", "", Qos::AtLeastOnce);
    assert_eq!(rig.heard(second).len(), 1, "there is nothing to wait for");
}

/// A gateway with the default hold, and a device whose retained state is `age_secs` old.
fn with_state(age_secs: u64) -> (Rig, ConnId) {
    let mut rig = Rig::with(BrokerConfig { hold: AckHold::Auto, ..BrokerConfig::default() });
    let (device, _) = rig.durable("device");
    rig.retain(device, "state", "old", Qos::AtMostOnce);
    rig.advance_secs(age_secs);
    (rig, device)
}

#[test]
fn a_value_with_qos_0_waits_ten_seconds_for_its_write_if_its_topic_had_one_in_a_quarter_of_an_hour() {
    for (age_secs, killed_after_secs, kept) in
        [(60, 9, "old"), (899, 9, "old"), (899, 10, "new"), (900, 0, "new")]
    {
        let (mut rig, device) = with_state(age_secs);
        rig.retain(device, "state", "new", Qos::AtMostOnce);
        rig.advance_secs(killed_after_secs);
        rig.kill_and_restart(1);
        let reader = rig.transient("reader");
        rig.subscribe(reader, "state", Qos::AtMostOnce);
        assert_eq!(rig.payloads(reader), [kept], "{age_secs} s old, killed after {killed_after_secs} s");
    }
}

#[test]
fn a_value_that_waits_for_its_write_keeps_no_acknowledgement_of_a_command_back() {
    let (mut rig, device) = with_state(1);
    rig.subscribe(device, "command", Qos::AtLeastOnce);
    let button = rig.transient("button");
    rig.publish(button, "command", "toggle", Qos::AtLeastOnce, 1);
    rig.advance_secs(1);
    rig.retain(device, "state", "new", Qos::AtMostOnce);
    assert_eq!(rig.drain(device), ["toggle"]);
    rig.kill_and_restart(1);
    assert_eq!(rig.queue("device").messages, 0);
}

#[test]
fn retained_messages_for_new_subscriptions_leave_room_for_publishers_in_the_stores_queue() {
    const IMAGE_BYTES: usize = 100_000;
    let mut rig = Rig::with(BrokerConfig { store_queue_bytes_max: 2 << 20, ..BrokerConfig::default() });
    let publisher = rig.transient("p");
    rig.retain(publisher, "image", &"x".repeat(IMAGE_BYTES), Qos::AtLeastOnce);
    let devices: Vec<_> = (0..100).map(|n| rig.durable(&format!("device-{n}")).0).collect();

    rig.auto = false;
    for device in &devices {
        let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
        let filters = vec![SubscribeFilter { filter: "image".into(), options }];
        rig.send(*device, ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters });
    }

    // Each round is one commit of a slow disk.
    let mut served = 0;
    while rig.commit(usize::MAX) {
        rig.turn();
        rig.run_timers();
        let copies: usize = devices.iter().map(|device| rig.deliveries(*device).len()).sum();
        assert!(copies * IMAGE_BYTES < rig.limits.store_queue_bytes_max as usize / 2, "{copies}");
        served += copies;
    }
    assert_eq!(served, devices.len());
}

#[test]
fn while_the_disk_stalls_only_subscribers_whose_copies_are_stored_wait() {
    let mut rig = Rig::with(BrokerConfig { store_queue_bytes_max: 2 << 20, ..BrokerConfig::default() });
    let publisher = rig.transient("p");
    rig.retain(publisher, "state", "on", Qos::AtLeastOnce);
    for number in 0..20 {
        rig.retain(publisher, &format!("t/{number}"), &"x".repeat(100_000), Qos::AtLeastOnce);
    }
    let (recorder, _) = rig.durable("recorder");
    let panels = [Qos::AtMostOnce, Qos::AtLeastOnce].map(|qos| (rig.transient(&format!("{qos:?}")), qos));

    rig.auto = false;
    subscribe_unanswered(&mut rig, recorder, "t/#");
    rig.commit(usize::MAX);
    rig.turn();
    rig.run_timers();
    let before_stall = rig.drain(recorder).len();
    assert!((1..20).contains(&before_stall), "{before_stall}");

    for (panel, qos) in panels {
        rig.subscribe(panel, "state", qos);
        rig.run_timers();
        assert_eq!(rig.drain(panel), ["on"], "{qos:?}");
    }
    assert!(rig.drain(recorder).is_empty());

    let mut served = before_stall;
    while rig.commit(usize::MAX) {
        rig.turn();
        rig.run_timers();
        served += rig.drain(recorder).len();
    }
    assert_eq!(served, 20);
}

/// Subscribes with QoS 1, and does not expect the answer yet.
fn subscribe_unanswered(rig: &mut Rig, conn: ConnId, filter: &str) {
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
    let filters = vec![SubscribeFilter { filter: filter.into(), options }];
    rig.send(conn, ClientCommand::Subscribe { tag: ReplyTag(1), subscription_id: None, filters });
}

#[test]
fn a_client_that_clears_its_command_before_the_suback_gets_the_command_first() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    rig.retain(publisher, "command", "open", Qos::AtLeastOnce);
    let (sketch, _) = rig.durable("sketch");

    rig.auto = false;
    subscribe_unanswered(&mut rig, sketch, "command");
    rig.retain(sketch, "command", "", Qos::AtLeastOnce);
    rig.auto = true;
    rig.settle_store();
    rig.run_timers();

    assert_eq!(rig.drain(sketch), ["open", ""]);
}

#[test]
fn a_client_that_clears_commands_during_its_slices_gets_each_once() {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    for number in 0..3000 {
        rig.retain(publisher, &format!("t/{number:04}"), &number.to_string(), Qos::AtMostOnce);
    }
    let sketch = rig.transient("sketch");
    subscribe_quietly(&mut rig, sketch);
    let mut received = rig.payloads(sketch);
    assert!((1..3000).contains(&received.len()), "{}", received.len());

    for topic in ["t/0000", "t/2999"] {
        rig.retain(sketch, topic, "", Qos::AtMostOnce);
    }
    rig.run_timers();
    received.extend(rig.payloads(sketch));

    for command in ["0", "2999"] {
        assert_eq!(received.iter().filter(|payload| *payload == command).count(), 1, "{command}");
    }
}
