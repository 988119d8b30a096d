//! Messages that exceed the `bytes_max` of a queue by themselves.

use tidegate_model::limits::{DEAD_LETTERS, QueueRule};
use tidegate_model::{Overflow, QueueDef, QueueLimits};

use super::*;

const BYTES_MAX: usize = 10_000;

fn limit(overflow: Overflow) -> QueueLimits {
    QueueLimits { bytes_max: Some(BYTES_MAX as u64), overflow, ..QueueLimits::default() }
}

/// Only the queues of clients whose names begin with "small" have the limit.
fn small_queues(overflow: Overflow) -> BrokerConfig {
    let rule = QueueRule { client_pattern: "small*".into(), limits: limit(overflow) };
    BrokerConfig { queue_rules: vec![rule], ..BrokerConfig::default() }
}

/// As `max_queued_bytes` sets it.
fn mosquitto_conf() -> BrokerConfig {
    BrokerConfig {
        queue: limit(Overflow::DropTail),
        has_mosquitto_byte_limit: true,
        ..BrokerConfig::default()
    }
}

fn file() -> String {
    "x".repeat(5 * BYTES_MAX)
}

fn subscriber(rig: &mut Rig, client: &str) -> ConnId {
    let (conn, _) = rig.durable(client);
    rig.subscribe(conn, "t", Qos::AtLeastOnce);
    conn
}

fn publish(rig: &mut Rig, conn: ConnId, payload: &str) -> PublishOutcome {
    rig.heard(conn);
    rig.publish(conn, "t", payload, Qos::AtLeastOnce, 1);
    match rig.heard(conn)[..] {
        [ClientEvent::Published { outcome, .. }] => outcome,
        ref other => panic!("{other:?}"),
    }
}

fn bridge(rig: &mut Rig) -> ConnId {
    rig.connect_with("$bridge/dc", |request| request.kind = SessionKind::Bridge)
}

#[test]
fn only_the_small_queues_miss_a_message_of_a_bridge() {
    for overflow in [Overflow::Reject, Overflow::Block] {
        let mut rig = Rig::with(small_queues(overflow));
        let [online, offline, logger] =
            ["small-1", "small-2", "logger"].map(|name| subscriber(&mut rig, name));
        rig.lose(offline);
        let bridge = bridge(&mut rig);

        assert_eq!(publish(&mut rig, bridge, &file()), PublishOutcome::Accepted);
        assert_eq!(publish(&mut rig, bridge, "open"), PublishOutcome::Accepted);

        let (offline, _) = rig.durable("small-2");
        assert_eq!([online, offline].map(|conn| rig.drain(conn)), [["open"], ["open"]]);
        assert_eq!(rig.drain(logger), [file(), "open".to_owned()]);
        assert_eq!(rig.broker.stats().dropped_new, 2);
    }
}

#[test]
fn a_message_of_a_bridge_does_not_empty_a_queue_with_drop_head() {
    let mut rig = Rig::with(small_queues(Overflow::DropHead));
    let [online, offline] = ["small-1", "small-2"].map(|name| subscriber(&mut rig, name));
    rig.lose(offline);
    let bridge = bridge(&mut rig);

    publish(&mut rig, bridge, "open");
    assert_eq!(rig.drain(online), ["open"]);
    publish(&mut rig, bridge, &file());
    assert_eq!(rig.drain(online), [file()]);

    let (offline, _) = rig.durable("small-2");
    assert_eq!(rig.drain(offline), ["open"]);
    assert!(rig.queue("small-2").counters.last_oversize_bytes.is_some());
}

#[test]
fn a_dead_letter_does_not_empty_a_dead_letter_queue_with_drop_head() {
    let def =
        QueueDef { name: DEAD_LETTERS.into(), limits: limit(Overflow::DropHead), ..QueueDef::default() };
    let mut rig = queues::rig_with(vec![def]);
    let worker = rig.worker("w");
    rig.put(worker, &["small", &file()]);
    for job in rig.deliveries(worker) {
        rig.reject(worker, job.id.unwrap(), false);
    }

    let dead = rig.queue(&format!("$queue/{DEAD_LETTERS}"));
    assert_eq!((dead.messages, dead.counters.dropped_new, dead.counters.dropped_oldest), (1, 1, 0));
    assert_eq!(rig.queue(queues::QUEUE).messages, 0);
}

#[test]
fn a_bridge_still_holds_a_message_for_a_queue_that_is_merely_full() {
    let mut rig = Rig::with(small_queues(Overflow::Reject));
    subscriber(&mut rig, "small");
    let bridge = bridge(&mut rig);
    let part = "x".repeat(BYTES_MAX * 2 / 3);

    assert_eq!(publish(&mut rig, bridge, &part), PublishOutcome::Accepted);
    assert_eq!(publish(&mut rig, bridge, &part), PublishOutcome::QuotaExceeded);
    assert_eq!(rig.broker.stats().dropped_new, 0);
}

#[test]
fn a_local_publisher_is_rejected() {
    let mut rig = Rig::with(small_queues(Overflow::Reject));
    let [_, logger] = ["small", "logger"].map(|name| subscriber(&mut rig, name));
    let publisher = rig.transient("p");

    assert_eq!(publish(&mut rig, publisher, &file()), PublishOutcome::QuotaExceeded);
    assert!(rig.drain(logger).is_empty());
}

#[test]
fn a_queue_knows_whether_its_last_drop_was_too_large_or_found_it_full() {
    let mut rig = Rig::with(small_queues(Overflow::DropTail));
    subscriber(&mut rig, "small");
    let publisher = rig.transient("p");

    publish(&mut rig, publisher, &file());
    assert!(rig.queue("small").counters.last_oversize_bytes > Some(5 * BYTES_MAX as u32));
    for _ in 0..2 {
        publish(&mut rig, publisher, &"x".repeat(BYTES_MAX * 2 / 3));
    }
    assert_eq!(rig.queue("small").counters.last_oversize_bytes, None);
}

#[test]
fn max_queued_bytes_drops_nothing_for_a_subscriber_that_keeps_up() {
    let mut rig = Rig::with(mosquitto_conf());
    let publisher = rig.transient("camera");
    rig.retain(publisher, "t", &file(), Qos::AtLeastOnce);
    let recorder = subscriber(&mut rig, "recorder");
    rig.run_timers();

    publish(&mut rig, publisher, &file());
    publish(&mut rig, publisher, "reading");
    assert_eq!(rig.drain(recorder), [file(), file(), "reading".to_owned()]);
}

#[test]
fn max_queued_bytes_still_bounds_offline_and_stalled_subscribers() {
    let mut rig = Rig::with(mosquitto_conf());
    let [_, offline] = ["stalled", "offline"].map(|name| subscriber(&mut rig, name));
    rig.lose(offline);
    let publisher = rig.transient("camera");
    for _ in 0..100 {
        publish(&mut rig, publisher, &file());
    }

    let in_flight_bytes = rig.limits.inflight_bytes_max.max(rig.limits.packet_bytes_max);
    assert_eq!(rig.queue("offline").messages, 1, "Mosquitto queues the message that crosses the limit");
    let payloads_before_last = (rig.queue("stalled").messages - 1) * file().len() as u64;
    assert!(payloads_before_last < BYTES_MAX as u64 + u64::from(in_flight_bytes));
}

/// How many of 3,000 messages with `payload` an offline client's queue keeps on a mosquitto.conf.
fn kept_offline(bytes_max: u64, queued_messages_max: Option<u64>, payload: &str) -> u64 {
    let mut limits = BrokerConfig { mosquitto_queued_messages_max: queued_messages_max, ..mosquitto_conf() };
    limits.queue.bytes_max = Some(bytes_max);
    let mut rig = Rig::with(limits);
    let topic = "t".repeat(200);
    let (recorder, _) = rig.durable("recorder");
    rig.subscribe(recorder, &topic, Qos::AtLeastOnce);
    rig.lose(recorder);

    let sensor = rig.transient("sensor");
    for _ in 0..3000 {
        rig.publish(sensor, &topic, payload, Qos::AtLeastOnce, 1);
        rig.heard(sensor);
    }
    rig.queue("recorder").messages
}

#[test]
fn max_queued_bytes_keeps_as_many_short_readings_as_mosquitto() {
    assert!((1000..1500).contains(&kept_offline(10_000, Some(1000), "21.50")));
    assert!(kept_offline(10_000, None, "21.50") >= 2000);
}

#[test]
fn max_queued_bytes_keeps_the_message_that_crosses_the_limit() {
    assert_eq!(kept_offline(10_000, Some(1000), &"x".repeat(3000)), 4);
}

#[test]
fn a_limit_that_is_not_mosquittos_counts_messages_in_flight() {
    let beside_mosquitto_conf =
        BrokerConfig { has_mosquitto_byte_limit: true, ..small_queues(Overflow::DropTail) };
    for limits in
        [beside_mosquitto_conf, BrokerConfig { has_mosquitto_byte_limit: false, ..mosquitto_conf() }]
    {
        let mut rig = Rig::with(limits);
        let recorder = subscriber(&mut rig, "small");
        let publisher = rig.transient("camera");

        publish(&mut rig, publisher, &file());
        assert!(rig.drain(recorder).is_empty());
    }
}
