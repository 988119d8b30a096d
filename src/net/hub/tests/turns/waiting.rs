//! Publishers that are not read until there is room, or until a consumer has caught up.

use tidegate_model::{AckHold, Overflow, QueueLimits};

use super::*;

/// Queues take so many messages, and their publishers wait for room.
fn blocking(messages_max: u64) -> QueueLimits {
    QueueLimits { messages_max: Some(messages_max), overflow: Overflow::Block, ..QueueLimits::default() }
}

/// The acknowledgement of a message of QoS 1.
const fn puback(id: u8) -> [u8; 4] {
    [0x40, 2, 0, id]
}

#[test]
fn whoever_finds_room_goes_on_though_a_large_batch_is_held_for_its_consumers() {
    let mut rig = Rig::new(BrokerConfig {
        queue: blocking(1),
        hold: AckHold::Millis(10_000),
        ..BrokerConfig::default()
    });
    let away = rig.open();
    rig.receive(away, &connect("away", false, 0));
    rig.commit();
    rig.receive(away, &subscribe("stored", 1));
    rig.commit();
    rig.hub.lost(away, rig.now());
    rig.hub.closed(away, rig.now());
    let consumer = rig.connect("consumer");
    rig.receive(consumer, &subscribe("t", 1));
    let publisher = rig.connect("publisher");
    let messages = [publish("t", b"first", 1, 1), publish("t", b"second", 1, 2)].concat();
    assert_eq!(rig.receive(publisher, &messages), ReadOutcome::Blocked);
    let other = rig.connect("other");
    rig.receive(other, &publish("stored", &vec![7; 600 << 10], 1, 1));
    assert!(rig.take(other).is_empty(), "the batch is held");
    rig.receive(consumer, &puback(1));
    assert!(rig.take(consumer).ends_with(&publish("t", b"second", 1, 2)));
    assert!(!rig.hub.is_blocked(publisher));
}

#[test]
fn a_store_that_is_behind_holds_up_only_those_who_feed_it() {
    let mut rig = Rig::new(BrokerConfig { hold: AckHold::OFF, ..BrokerConfig::default() });
    let archive = rig.open();
    rig.receive(archive, &connect("archive", false, 0));
    rig.commit();
    rig.receive(archive, &subscribe("stored", 1));
    rig.commit();
    let [camera, display, sensor] = ["camera", "display", "sensor"].map(|name| rig.connect(name));
    rig.receive(display, &subscribe("live", 1));
    rig.take(display);
    rig.hub.set_store_backlog(BrokerConfig::default().store_queue_bytes_max / 2 + 1);
    let images = [publish("stored", b"first", 1, 1), publish("stored", b"second", 1, 2)].concat();
    assert_eq!(rig.receive(camera, &images), ReadOutcome::Blocked);
    assert_eq!(rig.hub.broker().stats().enqueued, 0);
    let unstored = [publish("stored", b"0", 0, 0), publish("live", b"1", 1, 1), vec![0xc0, 0]].concat();
    assert_eq!(rig.receive(sensor, &unstored), ReadOutcome::Continue);
    assert_eq!(rig.take(display), publish("live", b"1", 1, 1));
    assert_eq!(rig.take(sensor).len(), puback(1).len() + 2, "PUBACK and PINGRESP");
    rig.hub.set_store_backlog(0);
    rig.write();
    rig.commit();
    assert_eq!(rig.take(camera), [puback(1), puback(2)].concat());
    assert!(!rig.hub.is_blocked(camera));
}

/// A hub with room for about a hundred answers, and a session that stores the topic `stored`.
fn with_few_answers(hold: AckHold) -> Rig {
    let mut rig = Rig::new(BrokerConfig { store_queue_bytes_max: 64 << 10, hold, ..BrokerConfig::default() });
    let archive = rig.open();
    rig.receive(archive, &connect("archive", false, 0));
    rig.commit();
    rig.receive(archive, &subscribe("stored", 1));
    rig.commit();
    rig
}

/// A message that is stored, and 249 that nobody wants. Their acknowledgements wait behind that of the first.
fn many_answers() -> Vec<u8> {
    (1..=250).flat_map(|id| publish(if id == 1 { "stored" } else { "nobody" }, b"", 1, id)).collect()
}

#[test]
fn answers_that_wait_for_a_stalled_store_pause_only_those_who_add_to_them() {
    // Nobody would submit a held batch.
    for hold in [AckHold::OFF, AckHold::Millis(60_000)] {
        let mut rig = with_few_answers(hold);
        let [display, sensor] = ["display", "sensor"].map(|name| rig.connect(name));
        rig.receive(display, &subscribe("live", 1));
        let flood = rig.open();
        rig.receive(flood, &connect("flood", true, 1));
        for id in [display, flood] {
            rig.take(id);
        }
        assert_eq!(rig.receive(flood, &many_answers()), ReadOutcome::Blocked);
        assert!(rig.hub.broker().has_many_pending_acks() && !rig.hub.pending_acks_are_full());

        let unstored = [publish("live", b"0", 0, 0), publish("live", b"1", 1, 1)].concat();
        assert_eq!(rig.receive(sensor, &unstored), ReadOutcome::Continue);
        assert_eq!((rig.take(display), rig.take(sensor)), (unstored, puback(1).to_vec()));
        assert_eq!(rig.receive(display, &[&puback(1)[..], &PING].concat()), ReadOutcome::Continue);
        assert_eq!(rig.take(display), [0xd0, 0]);

        for _ in 0..10 {
            rig.pass(1_000);
        }
        assert!(rig.hub.is_blocked(flood) && rig.take(flood).is_empty(), "its silence does not count");
        rig.commit();
        assert_eq!(rig.take(flood), (1..=250).flat_map(puback).collect::<Vec<u8>>());
        assert!(rig.hub.take_unblocked().any(|id| id == flood) && !rig.hub.is_blocked(flood));
        assert_eq!(rig.hub.broker().pending_acks_memory(), 0);
    }
}

#[test]
fn answers_of_connections_that_have_ended_count_until_nobody_may_be_read() {
    let mut rig = with_few_answers(AckHold::OFF);
    let visits = (0..1_000).take_while(|_| {
        let id = rig.open();
        rig.receive(id, &connect("visitor", true, 0));
        assert_eq!(rig.receive(id, &many_answers()), ReadOutcome::Blocked);
        rig.hub.closed(id, rig.now());
        !rig.hub.pending_acks_are_full()
    });
    assert!((10..100).contains(&visits.count()));
    assert!(rig.hub.blocked.is_empty() && rig.hub.paused.is_empty());
    rig.commit();
    assert_eq!(rig.hub.broker().pending_acks_memory(), 0);
}

#[test]
fn more_paused_connections_than_one_turn_resumes_all_get_their_answers() {
    let mut rig = with_few_answers(AckHold::OFF);
    let clients: Vec<_> = (0..100).map(|n| rig.connect(&format!("client-{n}"))).collect();
    for &id in &clients {
        assert_eq!(rig.receive(id, &many_answers()), ReadOutcome::Blocked);
    }
    for _ in 0..200 {
        rig.commit();
    }
    let all: Vec<u8> = (1..=250).flat_map(puback).collect();
    assert!(clients.into_iter().all(|id| rig.take(id) == all && !rig.hub.is_blocked(id)));
}

#[test]
fn a_large_message_that_has_waited_for_room_releases_its_reservation() {
    let mut rig = Rig::new(BrokerConfig { queue: blocking(1), ..narrow() });
    let consumer = rig.connect("consumer");
    rig.receive(consumer, &subscribe("t", 1));
    let ([publisher, a, b], large) = read_order(&mut rig);
    rig.receive(publisher, &publish("t", b"first", 1, 7));
    assert_eq!(rig.receive(publisher, &large[..9000]), ReadOutcome::Continue);
    assert_eq!(rig.receive(publisher, &large[9000..]), ReadOutcome::Blocked);
    rig.receive(consumer, &puback(1));
    assert!(!rig.hub.is_blocked(publisher));
    assert_eq!([a, b].map(|id| rig.receive(id, &large[..9000])), [ReadOutcome::Continue; 2]);
}

#[test]
fn a_publisher_that_has_found_room_waits_no_longer_for_a_consumer_that_stands_still() {
    let mut rig = Rig::new(BrokerConfig {
        queue: blocking(3),
        queue_memory_bytes_max: 128 << 10,
        inflight_messages_max: 1,
        ..BrokerConfig::default()
    });
    let [consumer, other, source, publisher] =
        ["consumer", "other", "source", "publisher"].map(|name| rig.connect(name));
    rig.receive(consumer, &subscribe("t", 1));
    rig.receive(other, &subscribe("u", 1));
    for (id, bytes) in [(1, 10), (2, 10), (3, 8 << 10)] {
        rig.receive(source, &publish("t", &vec![7; bytes], 1, id));
    }
    let message = publish("t", &[7; 20 << 10], 1, 1);
    assert_eq!(rig.receive(publisher, &message), ReadOutcome::Blocked);
    // Another queue takes the memory that the message would need.
    for (id, bytes) in [(4, 10), (5, 48 << 10)] {
        rig.receive(source, &publish("u", &vec![7; bytes], 1, id));
    }
    rig.receive(consumer, &puback(1));
    assert!(rig.take(publisher).is_empty(), "there is room in the queue, and none in memory");
    for _ in 0..300 {
        rig.pass(10);
    }
    assert_eq!(rig.take(publisher), puback(1));
}

#[test]
fn a_publisher_that_need_not_wait_for_a_consumer_still_waits_for_room() {
    let mut rig = Rig::new(BrokerConfig {
        queue: blocking(2),
        queue_memory_bytes_max: 64 << 10,
        read_buffers_bytes_max: 64 << 10,
        inflight_messages_max: 1,
        ..BrokerConfig::default()
    });
    let [consumer, source, first, second] =
        ["consumer", "source", "first", "second"].map(|name| rig.connect(name));
    rig.receive(consumer, &subscribe("t", 1));
    for id in [1, 2] {
        rig.receive(source, &publish("t", &[7; 8000], 1, id));
    }
    // The queue is full, and its consumer has to catch up. Of two messages that wait for that, one is as much
    // as there may be.
    let message = publish("t", &[7; 20 << 10], 1, 1);
    assert_eq!([first, second].map(|id| rig.receive(id, &message)), [ReadOutcome::Blocked; 2]);
    assert_eq!((rig.hub.blocked.for_consumers(), rig.hub.waiting_for_room()), (1, 1));
    for id in [1, 2] {
        rig.receive(consumer, &puback(id));
    }
    assert_eq!([first, second].map(|id| rig.take(id)), [puback(1); 2]);
}
