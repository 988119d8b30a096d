//! Topics with rules of their own: when publishers are told, and when their messages are written.

mod neighbours;

use tidegate_model::api::*;
use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::storage::{Batch, CommitReceipt, Op};
use tidegate_model::{AckHold, BrokerConfig, Durability, Overflow, Qos, QueueLimits, StoreEvent, TopicRule};

use super::hold::{PUBLISHER, World};
use super::{Rig, payload};
use crate::Effect;

/// Milliseconds of the rules for `relaxed/#` and `group/#`.
const WITHIN: u16 = 1000;

pub(super) fn limits() -> BrokerConfig {
    let rule =
        |filter: &str, durability| TopicRule { filter: filter.into(), durability, disk_part: WHOLE_DISK };
    let topic_rules = vec![
        TopicRule { disk_part: 70, ..rule("bulk/#", Durability::Sync) },
        rule("group/#", Durability::Group(WITHIN)),
        rule("memory/#", Durability::Memory(WITHIN)),
        rule("relaxed/#", Durability::Relaxed(WITHIN)),
        rule("sync/#", Durability::Sync),
    ];
    BrokerConfig { topic_rules, hold: AckHold::OFF, ..BrokerConfig::default() }
}

impl World {
    fn say(&mut self, topic: &str, tag: u16) {
        self.publish_to(topic, Qos::AtLeastOnce, tag);
    }

    fn is_durable(&mut self, batch: &Batch) {
        let receipt = StoreEvent::Committed(CommitReceipt::through_batch(batch.id));
        self.broker.store_event(receipt, self.now);
        self.broker.take_effects(&mut self.effects);
    }
}

#[test]
fn a_relaxed_message_is_acknowledged_at_once_and_written_within_its_time() {
    let mut world = World::with(limits(), 1);
    world.say("relaxed/a", 1);
    assert!(world.round().is_none());
    assert_eq!(world.published(), [1]);
    world.wait(500);
    world.say("relaxed/a", 2);
    assert!(world.round().is_none());
    assert_eq!(world.published(), [2]);
    let deadline = world.broker.next_deadline().unwrap();
    assert_eq!(deadline, world.now.mono.plus_millis(250), "a quarter is left for the disk");
    world.wait(250);
    let batch = world.round().unwrap();
    assert!(batch.urgent && batch.ops.len() == 2);
}

#[test]
fn what_consumers_settle_within_the_time_is_never_written() {
    let mut world = World::with(limits(), 1);
    let before = world.batches;
    for (tag, topic) in (1..=3000).zip(["relaxed/a", "group/a"].into_iter().cycle()) {
        world.say(topic, tag);
        world.commit();
        let delivery = world.deliveries(ConnId(2))[0];
        world.settle(ConnId(2), delivery);
        world.commit();
        assert_eq!(world.published(), [tag]);
        world.wait(100);
    }
    assert_eq!(world.batches, before);
    assert!(world.broker.next_deadline().is_none());
}

#[test]
fn nobody_is_acknowledged_early_while_an_older_message_should_be_durable_and_is_not() {
    let mut world = World::with(limits(), 1);
    world.say("relaxed/a", 1);
    world.wait(750);
    let first = world.round().unwrap();
    world.wait(249);
    world.say("relaxed/a", 2);
    assert!(world.round().is_none());
    assert_eq!(world.published(), [1, 2]);
    // The card stalls.
    world.wait(2);
    world.say("relaxed/a", 3);
    let second = world.round().unwrap();
    assert!(second.urgent && world.published().is_empty());
    world.say("relaxed/a", 4);
    let third = world.round().unwrap();
    world.is_durable(&first);
    assert_eq!(world.published(), [3, 4], "what is left was accepted just now");
    world.wait(2000);
    world.say("relaxed/a", 5);
    let fourth = world.round().unwrap();
    assert!(world.published().is_empty());
    world.is_durable(&second);
    assert!(world.published().is_empty());
    world.is_durable(&third);
    assert_eq!(world.published(), [5]);
    world.is_durable(&fourth);
    world.say("relaxed/a", 6);
    assert!(world.round().is_none());
    assert_eq!(world.published(), [6]);
}

#[test]
fn a_synchronous_message_takes_everything_before_it_along_and_acknowledgements_keep_their_order() {
    let mut world = World::with(limits(), 1);
    for (tag, topic) in [(1, "relaxed/a"), (2, "sync/a"), (3, "relaxed/a"), (4, "other")] {
        world.say(topic, tag);
    }
    let batch = world.round().unwrap();
    assert!(batch.urgent && batch.ops.len() == 4);
    assert_eq!(world.published(), [1]);
    world.is_durable(&batch);
    assert_eq!(world.published(), [2, 3, 4]);
}

#[test]
fn a_group_waits_for_the_disk_and_no_longer_than_its_time() {
    let mut world = World::with(BrokerConfig { hold: AckHold::Millis(5000), ..limits() }, 1);
    world.say("other", 1);
    world.say("group/a", 2);
    assert!(world.round().is_none());
    world.wait(u64::from(WITHIN));
    let batch = world.round().unwrap();
    assert!(batch.urgent && world.published().is_empty());
    world.is_durable(&batch);
    assert_eq!(world.published(), [1, 2]);
    world.say("sync/a", 3);
    assert!(world.round().is_some_and(|batch| batch.urgent), "its rule wins over durability.hold");
}

#[test]
fn an_exactly_once_handshake_on_a_relaxed_topic_waits_for_nothing() {
    let mut world = World::with(limits(), 1);
    world.command(PUBLISHER, ClientCommand::Lost);
    let durable = ConnId(9);
    world.connect(durable, SessionExpiry::Never);
    world.effects.clear();
    let heard = |world: &mut World| -> Vec<bool> {
        let mut found = vec![];
        world.effects.retain(|effect| match effect {
            Effect::Client(ConnId(9), ClientEvent::Published { .. }) => {
                found.push(false);
                false
            }
            Effect::Client(ConnId(9), ClientEvent::Released { known: true, .. }) => {
                found.push(true);
                false
            }
            _ => true,
        });
        found
    };
    let publish = |world: &mut World| {
        let head = tidegate_model::MessageHead { qos: Qos::ExactlyOnce, ..Default::default() };
        let message = tidegate_model::Message::new("relaxed/a", b"1", head);
        world.command(durable, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
    };
    publish(&mut world);
    publish(&mut world);
    assert!(world.round().is_none());
    assert_eq!(heard(&mut world), [false, false]);
    world.command(durable, ClientCommand::Release { tag: ReplyTag(1) });
    assert!(world.round().is_none());
    assert_eq!(heard(&mut world), [true]);
    world.wait(750);
    let batch = world.round().unwrap();
    let messages = batch.ops.iter().filter(|op| matches!(op, Op::Enqueue { .. })).count();
    assert_eq!((messages, batch.ops.len()), (1, 1), "the identifier was never written");
    // Once it is written, its end must be durable before it may be used again.
    publish(&mut world);
    world.wait(750);
    assert_eq!(world.round().unwrap().ops.len(), 2);
    heard(&mut world);
    world.command(durable, ClientCommand::Release { tag: ReplyTag(1) });
    let batch = world.round().unwrap();
    assert!(batch.urgent && heard(&mut world).is_empty());
    world.is_durable(&batch);
    assert_eq!(heard(&mut world), [true]);
}

#[test]
fn the_retained_values_of_a_relaxed_topic_are_written_once_in_its_time() {
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
        let mut world = World::with(limits(), 1);
        // The settlement of a stored message must not end the wait either.
        world.say("sync/a", 1);
        world.commit();
        for payload in [b"1", b"2", b"3"] {
            let head = tidegate_model::MessageHead { qos, retain: true, ..Default::default() };
            let message = tidegate_model::Message::new("relaxed/a", payload, head);
            world.command(PUBLISHER, ClientCommand::Publish(PublishRequest { tag: ReplyTag(2), message }));
            assert!(world.round().is_none());
            for delivery in world.deliveries(ConnId(2)) {
                world.settle(ConnId(2), delivery);
            }
            assert!(world.round().is_none());
            world.wait(250);
        }

        let batch = world.round().unwrap();
        let [Op::Settle { .. }, Op::Put { value, .. }] = &batch.ops[..] else { panic!("{:?}", batch.ops) };
        let stored = tidegate_model::Message::decode(&value.to_vec().into()).unwrap();
        assert_eq!(stored.payload(), b"3");
        assert!(batch.urgent, "store.linger does not add to the time");
    }
}

#[test]
fn a_retained_message_without_subscribers_does_not_wait_for_an_earlier_one_with_a_longer_within() {
    let mut limits = limits();
    let durability = Durability::Relaxed(10 * WITHIN);
    limits.topic_rules.push(TopicRule { filter: "slow/#".into(), durability, disk_part: WHOLE_DISK });

    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
        let mut world = World::with(limits.clone(), 0);
        for topic in ["slow/a", "relaxed/a"] {
            let head = tidegate_model::MessageHead { qos, retain: true, ..Default::default() };
            let message = tidegate_model::Message::new(topic, b"1", head);
            world.command(PUBLISHER, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
            assert!(world.round().is_none());
        }

        world.wait(750);
        let batch = world.round().expect("the shorter time counts");
        assert!(matches!(batch.ops[..], [Op::Put { .. }, Op::Put { .. }]), "{:?}", batch.ops);
    }
}

#[test]
fn the_settlement_of_a_relaxed_message_waits_for_the_next_commit_or_the_rules_time() {
    let mut world = World::with(limits(), 1);
    let settle_after_commit = |world: &mut World, topic| {
        world.say(topic, 1);
        world.wait(750);
        world.commit();
        let delivery = world.deliveries(ConnId(2))[0];
        world.settle(ConnId(2), delivery);
    };
    settle_after_commit(&mut world, "relaxed/a");
    world.wait(749);
    assert!(world.round().is_none());
    world.wait(1);
    assert!(matches!(world.round().unwrap().ops[..], [Op::Settle { .. }]));

    settle_after_commit(&mut world, "sync/a");
    assert!(world.round().is_some(), "other topics follow store.linger");
}

#[test]
fn at_the_end_everything_that_was_acknowledged_early_is_written() {
    let mut world = World::with(limits(), 1);
    world.say("relaxed/a", 1);
    assert!(world.round().is_none());
    world.broker.shutdown(world.now);
    assert!(world.round().is_some_and(|batch| batch.ops.iter().any(|op| matches!(op, Op::Enqueue { .. }))));
}

#[test]
fn messages_in_memory_are_never_written_through_seventy_two_hours_and_the_oldest_go_first() {
    let limits = BrokerConfig { queue_memory_bytes_max: 256 << 10, ..limits() };
    let most = limits.queue_memory_bytes_max;
    let mut world = World::with(limits, 1);
    world.command(ConnId(2), ClientCommand::Lost);
    world.commit();
    let before = world.batches;
    let every_secs = 5;
    let sent = 72 * 3600 / 5;
    for n in 0..sent {
        let tag = (n % 60_000) as u16 + 1;
        world.say("memory/a", tag);
        world.commit();
        assert_eq!(world.published(), [tag]);
        world.wait(every_secs * 1000);
    }
    world.broker.check();
    let stats = *world.broker.stats();
    let gauges = world.broker.gauges();
    assert_eq!(world.batches, before, "nothing was written");
    assert!(gauges.queue_memory as u64 <= most && gauges.queued > 100, "{gauges:?}");
    assert_eq!(stats.dropped_oldest + gauges.queued, sent);
    // The client comes back and gets what is left, from the newest back without a hole.
    world.connect(ConnId(2), SessionExpiry::Never);
    let mut got = vec![];
    loop {
        let deliveries: Vec<_> = world.effects.extract_if(.., is_delivery).collect();
        if deliveries.is_empty() {
            break;
        }
        for effect in deliveries {
            let Effect::Client(conn, ClientEvent::Deliver(delivery)) = effect else { unreachable!() };
            got.push(u16::from_le_bytes(delivery.message.payload().try_into().unwrap()));
            world.settle(conn, delivery.id.unwrap());
        }
        world.round();
    }
    assert_eq!(got.len() as u64, gauges.queued);
    assert!(got.is_sorted_by(|a, b| b - a == 1) && u64::from(*got.last().unwrap()) == sent);
    world.broker.check();
}

fn is_delivery(effect: &mut Effect) -> bool {
    matches!(effect, Effect::Client(_, ClientEvent::Deliver(_)))
}

#[test]
fn what_a_client_has_in_memory_comes_again_after_its_connection_and_ends_with_its_session() {
    let mut world = World::with(limits(), 1);
    world.publish_to("memory/a", Qos::ExactlyOnce, 1);
    world.say("memory/a", 2);
    world.commit();
    assert_eq!(world.deliveries(ConnId(2)).len(), 2);
    world.command(ConnId(2), ClientCommand::Lost);
    world.commit();
    world.broker.check();
    world.connect(ConnId(2), SessionExpiry::Never);
    let is_again = |effect: &Effect| matches!(effect, Effect::Client(_, ClientEvent::Deliver(delivery)) if delivery.duplicate && delivery.qos == Qos::AtLeastOnce);
    assert_eq!(world.effects.iter().filter(|effect| is_again(effect)).count(), 2);
    assert!(world.broker.queues().any(|queue| queue.name == "$memory/client-2" && queue.id.is_none()));
    world.command(ConnId(2), ClientCommand::Lost);
    assert!(world.broker.delete_session("client-2", world.now));
    assert!(world.broker.queues().all(|queue| !queue.name.starts_with("$memory/")));
    world.broker.check();
}

#[test]
fn a_named_queue_stores_messages_that_others_have_in_memory() {
    let rules = vec![TopicRule {
        filter: "$queue/images".into(),
        durability: Durability::Memory(WITHIN),
        disk_part: WHOLE_DISK,
    }];
    let mut stored = World::with(BrokerConfig { topic_rules: rules, ..BrokerConfig::default() }, 0);
    stored.say("$queue/images", 1);
    assert!(stored.round().is_none());
    assert_eq!(stored.published(), [1]);
    stored.wait(750);
    assert!(stored.round().unwrap().ops.iter().any(|op| matches!(op, Op::Enqueue { .. })));
    stored.broker.check();
}

#[test]
fn telemetry_finds_the_disk_full_before_alarms_do() {
    for (overflow, outcome) in [
        (Overflow::Reject, PublishOutcome::QuotaExceeded),
        (Overflow::DropTail, PublishOutcome::Accepted),
        (Overflow::DropHead, PublishOutcome::Accepted),
    ] {
        let queue = QueueLimits { overflow, ..QueueLimits::default() };
        let mut world = World::with(BrokerConfig { queue, ..limits() }, 1);
        world.command(ConnId(2), ClientCommand::Lost);
        // No page is ever read here, so the oldest message is still to be dropped.
        let owed = u64::from(overflow == Overflow::DropHead);
        let queued = |world: &World| world.broker.gauges().queued;
        let outcomes = |world: &mut World| -> Vec<PublishOutcome> {
            let heard = |effect: &Effect| match effect {
                Effect::Client(PUBLISHER, ClientEvent::Published { outcome, .. }) => Some(*outcome),
                _ => None,
            };
            std::mem::take(&mut world.effects).iter().filter_map(heard).collect()
        };
        world.broker.store_event(StoreEvent::Room(None, Some(super::room(69))), world.now);
        world.say("bulk/a", 1);
        world.commit();
        assert_eq!((outcomes(&mut world), queued(&world)), (vec![PublishOutcome::Accepted], 1));
        world.broker.store_event(StoreEvent::Room(None, Some(super::room(70))), world.now);
        world.say("bulk/a", 2);
        world.commit();
        assert_eq!((outcomes(&mut world), queued(&world)), (vec![outcome], 1 + owed), "{overflow:?}");
        for tag in 0..100 {
            world.say("alarm", 10 + tag);
        }
        world.commit();
        assert_eq!((outcomes(&mut world), queued(&world)), (vec![PublishOutcome::Accepted; 100], 101 + owed));
        world.broker.store_event(StoreEvent::Room(None, Some(super::room(60))), world.now);
        world.say("bulk/a", 3);
        world.commit();
        assert_eq!((outcomes(&mut world), queued(&world)), (vec![PublishOutcome::Accepted], 102 + owed));
    }
}

#[test]
fn a_retained_value_in_memory_is_gone_after_a_restart_and_one_that_was_stored_before_after_the_next() {
    let mut rig = Rig::new();
    let device = rig.transient("device");
    rig.retain(device, "memory/a", "stored", Qos::AtLeastOnce);
    rig.limits = limits();
    for expected in [1, 0] {
        rig.kill_and_restart(1);
        assert_eq!(rig.broker.gauges().retained, expected);
    }
    let device = rig.transient("device");
    rig.retain(device, "memory/a", "in memory", Qos::AtLeastOnce);
    assert_eq!(rig.broker.gauges().retained, 1);
    rig.kill_and_restart(1);
    assert_eq!(rig.broker.gauges().retained, 0);
}

/// So many messages of this client wait in memory and in the store.
fn waiting(rig: &Rig, client: &str) -> (u64, u64) {
    let of =
        |name: String| rig.broker.queues().find(|queue| queue.name == name).map_or(0, |queue| queue.messages);
    (of(format!("$memory/{client}")), of(client.to_owned()))
}

#[test]
fn retained_values_in_memory_are_never_written_and_come_before_newer_ones() {
    let mut rig = Rig::with(limits());
    let device = rig.transient("device");
    for n in 0..300 {
        rig.retain(device, &format!("memory/{n:03}"), "old", Qos::AtLeastOnce);
    }
    let screen = rig.connect_with("screen", |request| request.receive_max = 1);
    rig.heard(screen);
    rig.subscribe(screen, "other", Qos::AtLeastOnce);
    for tag in 1..=2 {
        rig.publish(device, "other", "first", Qos::AtLeastOnce, tag);
    }
    let stored = rig.store.applied.queues.values().map(|queue| queue.tail).max();
    rig.subscribe(screen, "memory/#", Qos::ExactlyOnce);
    rig.publish(device, "memory/000", "new", Qos::AtLeastOnce, 3);
    rig.run_timers();
    let mut got = vec![];
    loop {
        let deliveries = rig.deliveries(screen);
        let Some(delivery) = deliveries.first() else { break };
        got.push((delivery.message.topic().to_owned(), payload(delivery)));
        rig.ack(screen, delivery.id.unwrap());
    }
    assert_eq!(got.len(), 2 + 300 + 1);
    let first: Vec<_> =
        got.iter().filter(|(topic, _)| topic == "memory/000").map(|(_, text)| &**text).collect();
    assert_eq!(first, ["old", "new"]);
    let now = rig.store.applied.queues.values().map(|queue| queue.tail).max();
    assert_eq!(now, stored, "no retained value went through the store");
}

#[test]
fn what_was_stored_before_a_rule_became_memory_comes_first() {
    let mut rig = Rig::new();
    let away = |rig: &mut Rig| {
        let (client, _) = rig.durable("client");
        rig.subscribe(client, "#", Qos::AtLeastOnce);
        rig.lose(client);
    };
    away(&mut rig);
    let publish = |rig: &mut Rig, numbers: std::ops::Range<u16>| {
        let device = rig.transient("device");
        for n in numbers {
            rig.publish(device, "memory/a", &n.to_string(), Qos::AtLeastOnce, n + 1);
        }
    };
    publish(&mut rig, 0..300);
    rig.limits = limits();
    // The second start finds the same rules, and still older messages.
    for start in 1..=2 {
        rig.kill_and_restart(1);
        publish(&mut rig, 300..310);
        assert_eq!(waiting(&rig, "client"), (10, 300), "start {start}");
    }
    let (client, _) = rig.durable("client");
    let expected: Vec<String> = (0..310).map(|n| n.to_string()).collect();
    assert_eq!(rig.drain(client), expected);
    rig.lose(client);
    // From then on both take turns.
    rig.kill_and_restart(1);
    let device = rig.transient("device");
    rig.publish(device, "sync/a", "stored", Qos::AtLeastOnce, 1);
    rig.kill_and_restart(1);
    let device = rig.transient("device");
    rig.publish(device, "memory/a", "in memory", Qos::AtLeastOnce, 1);
    let client = rig.connect_with("client", |request| request.receive_max = 1);
    let first = rig.payloads(client);
    assert_eq!(first, ["in memory"], "nothing older can be of its topic");
}

#[test]
fn telemetry_takes_the_place_of_telemetry_and_never_of_alarms() {
    let queue = QueueLimits { overflow: Overflow::DropHead, ..QueueLimits::default() };
    let mut rig = Rig::with(BrokerConfig { queue, ..limits() });
    let (client, _) = rig.durable("client");
    rig.subscribe(client, "#", Qos::AtLeastOnce);
    rig.lose(client);
    let device = rig.transient("device");
    let publish = |rig: &mut Rig, topic: &str, numbers: std::ops::Range<u16>| {
        for n in numbers {
            rig.publish(device, topic, &format!("{topic} {n:04}"), Qos::AtLeastOnce, n + 1);
        }
    };
    publish(&mut rig, "alarm", 0..50);
    publish(&mut rig, "bulk/a", 0..10);
    publish(&mut rig, "alarm", 50..100);
    rig.fill_disk(70);
    publish(&mut rig, "bulk/a", 10..1000);
    publish(&mut rig, "alarm", 100..110);
    publish(&mut rig, "bulk/a", 1000..1500);
    let (client, _) = rig.durable("client");
    let got = rig.drain(client);
    let of = |topic: &str| got.iter().filter(|text| text.starts_with(topic)).cloned().collect::<Vec<_>>();
    assert_eq!(of("alarm"), (0..110).map(|n| format!("alarm {n:04}")).collect::<Vec<_>>());
    let telemetry = of("bulk/a");
    assert!(telemetry.len() == 10 && telemetry.is_sorted(), "{telemetry:?}");
    assert!(*telemetry[0] == *"bulk/a 1490", "{telemetry:?}");
}

#[test]
fn what_can_be_read_from_the_disk_again_makes_room_before_anything_in_memory_is_dropped() {
    let mut rig = Rig::with(BrokerConfig { queue_memory_bytes_max: 64 << 10, ..limits() });
    let (client, _) = rig.durable("client");
    rig.subscribe(client, "memory/#", Qos::AtLeastOnce);
    rig.lose(client);
    let device = rig.transient("device");
    let text = |n: u16| format!("{n:02}{}", "x".repeat(1500));
    for n in 0..8 {
        rig.publish(device, "memory/a", &text(n), Qos::AtLeastOnce, n + 1);
    }
    let (slow, _) = rig.durable("slow");
    rig.subscribe(slow, "readings", Qos::AtLeastOnce);
    rig.broker.set_congested(slow, true, rig.now());
    for n in 1..=1000 {
        rig.publish(device, "readings", "21.5", Qos::AtLeastOnce, n);
    }
    assert!(rig.broker.gauges().queue_memory > 62 << 10, "{:?}", rig.broker.gauges());
    for n in 8..10 {
        rig.publish(device, "memory/a", &text(n), Qos::AtLeastOnce, n + 1);
    }
    let (client, _) = rig.durable("client");
    assert_eq!(rig.drain(client), (0..10).map(text).collect::<Vec<_>>());
}

#[test]
fn a_device_whose_telemetry_is_dropped_goes_on_and_its_last_value_is_kept() {
    let queue = QueueLimits { overflow: Overflow::DropTail, ..QueueLimits::default() };
    let mut rig = Rig::with(BrokerConfig { queue, ..limits() });
    let (client, _) = rig.durable("client");
    rig.subscribe(client, "bulk/#", Qos::AtLeastOnce);
    rig.lose(client);
    let device = rig.transient("device");
    rig.fill_disk(70);
    for value in ["21", "22"] {
        rig.retain(device, "bulk/a", value, Qos::AtLeastOnce);
        let heard = rig.heard(device);
        let outcome = PublishOutcome::Accepted;
        assert!(
            matches!(heard[..], [ClientEvent::Published { outcome: o, .. }] if o == outcome),
            "{heard:?}"
        );
    }
    assert_eq!(waiting(&rig, "client"), (0, 0));
    rig.kill_and_restart(1);
    let screen = rig.transient("screen");
    rig.subscribe(screen, "bulk/#", Qos::AtLeastOnce);
    rig.run_timers();
    assert_eq!(rig.payloads(screen), ["22"]);
}

#[test]
fn only_the_wait_for_a_receipt_counts_as_a_hang_and_neither_a_hold_nor_a_suspend() {
    let mut world = World::with(limits(), 1);
    let checks_until_news = |world: &mut World| (0..100).position(|_| world.broker.check_hang().is_some());
    world.say("relaxed/a", 1);
    assert!(world.round().is_none());
    assert_eq!(checks_until_news(&mut world), None);
    world.say("sync/a", 2);
    let batch = world.round().unwrap();
    assert_eq!(world.broker.check_hang(), None);
    world.wait(3_600_000);
    assert_eq!(checks_until_news(&mut world), Some(29));
    assert!(world.broker.disk_hangs_for().is_some());
    world.is_durable(&batch);
    assert_eq!(checks_until_news(&mut world), Some(0));
    assert_eq!(world.broker.disk_hangs_for(), None);
}
