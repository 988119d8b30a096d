//! QoS 0 messages in the queue of a bridge.

use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::{Capacity, Durability, QueueLimits, TopicRule};

use super::*;

/// The bridge forwards `a/#`, `b` and `$SYS/#`, and keeps QoS 0 of all but `b`.
fn keeping(limits: BrokerConfig) -> (Rig, ConnId) {
    let mut rig = Rig::with(limits);
    let keep_qos0 = TopicFlagRules::new([("a/#", true), ("b", false), ("$SYS/#", true)]);
    rig.prepare(&[LinkSessionConfig { keep_qos0, ..session(UP, &["a/#", "b", "$SYS/#"]) }]);
    let device = rig.transient("device");
    (rig, device)
}

impl Rig {
    fn advance_millis(&mut self, millis: u64) {
        self.mono = self.mono.plus_millis(millis);
        self.run_timers();
    }
}

#[test]
fn qos_0_and_wills_wait_in_order_with_the_others_and_leave_with_qos_1() {
    let (mut rig, device) = keeping(BrokerConfig::default());
    let dying = rig.connect_with("node", |request| {
        request.will = Some(Will { qos: Qos::AtMostOnce, ..will("a/death", 0) });
    });
    rig.publish(device, "a/x", "0", Qos::AtMostOnce, 0);
    rig.publish(device, "b", "not kept", Qos::AtMostOnce, 0);
    rig.publish(device, "a/x", "1", Qos::AtLeastOnce, 1);
    rig.lose(dying);
    rig.retain(device, "$SYS/broker/connection/device/state", "1", Qos::AtMostOnce);
    rig.retain(device, "a/birth", "2", Qos::AtMostOnce);
    rig.advance_millis(750);
    rig.kill_and_restart(1);
    let link = rig.link();
    let sent: Vec<_> = rig.deliveries(link).iter().map(|one| (payload(one), one.qos)).collect();
    assert_eq!(sent, ["0", "1", "gone", "2"].map(|text| (text.to_owned(), Qos::AtLeastOnce)));
}

#[test]
fn what_the_central_broker_acknowledges_in_time_is_never_written() {
    let (mut rig, device) = keeping(BrokerConfig::default());
    let link = rig.link();
    for _ in 0..50 {
        rig.publish(device, "a/x", "reading", Qos::AtMostOnce, 0);
        rig.advance_millis(100);
        assert_eq!(rig.drain(link), ["reading"]);
    }
    assert_eq!(rig.broker.stats().never_written, 50);
}

#[test]
fn a_steady_flow_is_not_written_while_some_of_it_is_always_in_flight_and_an_outage_ends_that() {
    let (mut rig, device) = keeping(BrokerConfig::default());
    let link = rig.link();
    let mut in_flight = std::collections::VecDeque::new();
    for _ in 0..200 {
        rig.publish(device, "a/x", "reading", Qos::AtMostOnce, 0);
        in_flight.extend(rig.deliveries(link));
        rig.advance_millis(50);
        if in_flight.len() > 4 {
            rig.ack(link, in_flight.pop_front().unwrap().id.unwrap());
        }
    }
    assert_eq!(rig.broker.stats().never_written, 196);
    // The oldest of the four is 200 ms old.
    rig.advance_millis(550);
    rig.kill_and_restart(1);
    assert_eq!(rig.queue(UP).messages, 4);
}

#[test]
fn a_topic_rule_that_accepts_a_loss_holds_for_qos_0_too() {
    let rule = |filter: &str, durability| TopicRule { filter: filter.into(), durability, disk_part: 100 };
    let topic_rules =
        vec![rule("a/memory", Durability::Memory(1000)), rule("a/slow", Durability::Relaxed(8000))];
    for (topic, millis, expected) in [("a/memory", 9000, 0), ("a/slow", 5000, 0), ("a/slow", 6000, 1)] {
        let (mut rig, device) =
            keeping(BrokerConfig { topic_rules: topic_rules.clone(), ..BrokerConfig::default() });
        rig.publish(device, topic, "reading", Qos::AtMostOnce, 0);
        assert_eq!(rig.broker.messages_in(UP), Ok(1));
        rig.advance_millis(millis);
        rig.kill_and_restart(1);
        assert_eq!(rig.queue(UP).messages, expected, "{topic} after {millis} ms");
    }
}

#[test]
fn qos_0_that_finds_no_room_is_dropped_for_the_bridge_alone_and_counted() {
    let bounded = QueueLimits { messages_max: Some(1), ..QueueLimits::default() };
    for is_disk_full in [false, true] {
        let queue = if is_disk_full { QueueLimits::default() } else { bounded };
        let (mut rig, device) = keeping(BrokerConfig { queue, ..BrokerConfig::default() });
        let display = rig.transient("display");
        rig.subscribe(display, "a/#", Qos::AtMostOnce);
        rig.publish(device, "a/x", "first", Qos::AtMostOnce, 0);
        if is_disk_full {
            rig.broker.store_event(StoreEvent::Capacity(Capacity::Full), rig.now());
        }
        let message = rig.message("a/x", "second", Qos::AtMostOnce, false);
        let command = ClientCommand::Publish(PublishRequest { tag: ReplyTag(0), message });
        let handled = rig.broker.handle_or_wait(device, command, true, rig.now());
        assert!(matches!(handled, crate::CommandOutcome::Done), "{handled:?}");
        rig.turn();
        assert_eq!(rig.payloads(display), ["first", "second"]);
        assert_eq!((rig.queue(UP).messages, rig.queue(UP).counters.dropped_new), (1, 1));
    }
}

#[test]
fn in_a_stall_a_relaxed_topic_is_acknowledged_for_its_own_time_beside_kept_qos_0() {
    let rule = TopicRule { filter: "a/meter".into(), durability: Durability::Relaxed(8000), disk_part: 100 };
    let (mut rig, plug) = keeping(BrokerConfig { topic_rules: vec![rule], ..BrokerConfig::default() });
    let meter = rig.transient("meter");
    rig.auto = false;
    for second in 0..12 {
        rig.publish(plug, "a/plug", "reading", Qos::AtMostOnce, 0);
        rig.publish(meter, "a/meter", "reading", Qos::AtLeastOnce, second + 1);
        assert_eq!(rig.heard(meter).len(), usize::from(second <= 8), "after {second} s");
        rig.advance_millis(1000);
    }
    rig.settle_store();
    assert_eq!(rig.heard(meter).len(), 3);
    rig.kill_and_restart(1);
    assert_eq!(rig.queue(UP).messages, 24);
}
