//! Expired messages of queues without a consumer.

use super::*;
use crate::state::queue::expiry::PASS_MILLIS_MIN;

const PASS_SECS: u64 = PASS_MILLIS_MIN / 1000;

/// Publishes `count` messages at once; `life` in seconds.
fn publish_many(rig: &mut Rig, publisher: ConnId, count: u64, life: Option<u64>) {
    let now = rig.now();
    for n in 0..count {
        let head = MessageHead {
            qos: Qos::AtLeastOnce,
            published: now.wall,
            expires: life.map(|seconds| now.wall.plus_secs(seconds)),
            ..MessageHead::default()
        };
        let message = Message::new("t", format!("{n} of {life:?}").as_bytes(), head);
        let request = PublishRequest { tag: ReplyTag(1), message };
        rig.broker.handle(publisher, ClientCommand::Publish(request), now);
    }
    rig.turn();
}

/// A durable session "a" that is offline, and a publisher.
fn absent() -> (Rig, ConnId) {
    absent_with_limit(None)
}

fn absent_with_limit(messages_max: Option<u64>) -> (Rig, ConnId) {
    let queue = tidegate_model::QueueLimits { messages_max, ..Default::default() };
    let mut rig = Rig::with(BrokerConfig { queue, ..BrokerConfig::default() });
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "t", Qos::AtLeastOnce);
    rig.lose(conn);
    let publisher = rig.transient("p");
    (rig, publisher)
}

#[test]
fn a_pass_settles_the_expired_messages_of_an_absent_consumer_and_reads_hardly_more() {
    let (mut rig, publisher) = absent();
    publish_many(&mut rig, publisher, 30_000, Some(2 * PASS_SECS));
    publish_many(&mut rig, publisher, 1000, Some(100 * PASS_SECS));
    rig.advance_secs(2 * PASS_SECS - 1);
    assert_eq!((rig.queue("a").messages, rig.read), (31_000, 0));
    rig.advance_secs(1);
    assert_eq!((rig.queue("a").messages, rig.broker.stats().dropped_expired), (1000, 30_000));
    assert!(rig.read <= 30_300, "{} messages read", rig.read);
    assert_eq!(rig.queue("a").in_memory_bytes, 0);
    let read = rig.read;
    rig.advance_secs(97 * PASS_SECS);
    assert_eq!(rig.read, read, "nothing is read before the next one expires");
    rig.advance_secs(PASS_SECS);
    assert_eq!(rig.queue("a").messages, 0);
    assert_eq!(rig.broker.next_deadline(), None);
}

#[test]
fn a_delivery_that_was_in_flight_is_not_repeated_after_its_expiry() {
    let (mut rig, publisher) = absent();
    let conn = rig.connect_with("a", |request| request.receive_max = 2);
    publish_many(&mut rig, publisher, 300, Some(5));
    assert_eq!(rig.payloads(conn).len(), 2);
    rig.lose(conn);
    publish_many(&mut rig, publisher, 3, None);
    rig.advance_secs(PASS_SECS);
    assert_eq!((rig.queue("a").messages, rig.queue("a").counters.expired), (5, 298));
    let conn = rig.connect_with("a", |request| request.receive_max = 2);
    assert_eq!(rig.drain(conn), ["0 of None", "1 of None", "2 of None"]);
    assert_eq!((rig.queue("a").messages, rig.queue("a").counters.expired), (0, 300));
}

#[test]
fn a_qos_2_handshake_that_has_begun_is_completed_after_the_expiry() {
    let mut rig = Rig::new();
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "t", Qos::ExactlyOnce);
    let published = rig.now().wall;
    let expires = Some(published.plus_secs(5));
    let head = MessageHead { qos: Qos::ExactlyOnce, published, expires, ..MessageHead::default() };
    let publisher = rig.transient("p");
    let request = PublishRequest { tag: ReplyTag(1), message: Message::new("t", b"once", head) };
    rig.send(publisher, ClientCommand::Publish(request));
    assert_eq!(rig.payloads(conn), ["once"]);

    rig.lose(conn);
    rig.advance_secs(2 * PASS_SECS);
    let (conn, _) = rig.durable("a");
    assert_eq!(rig.payloads(conn), ["once"]);
}

#[test]
fn a_message_that_never_expires_holds_up_those_behind_it_and_is_not_read_again_and_again() {
    let (mut rig, publisher) = absent();
    publish_many(&mut rig, publisher, 1, None);
    publish_many(&mut rig, publisher, 1000, Some(5));
    rig.advance_secs(5);
    rig.advance_secs(100 * PASS_SECS);
    assert_eq!((rig.queue("a").messages, rig.broker.stats().loads), (1001, 1));
    let (conn, _) = rig.durable("a");
    assert_eq!(rig.drain(conn), ["0 of None"]);
}

#[test]
fn a_consumer_that_comes_back_during_a_pass_gets_what_is_still_good_in_order() {
    let (mut rig, publisher) = absent();
    publish_many(&mut rig, publisher, 600, Some(5));
    publish_many(&mut rig, publisher, 400, None);
    rig.auto = false;
    rig.advance_secs(PASS_SECS);
    assert!(rig.serve_page());
    rig.turn();
    let (conn, _) = rig.durable("a");
    rig.auto = true;
    rig.turn();
    let expected: Vec<_> = (0..400).map(|n| format!("{n} of None")).collect();
    assert_eq!(rig.drain(conn), expected);
    assert_eq!((rig.queue("a").messages, rig.queue("a").counters.expired), (0, 600));
}

#[test]
fn each_command_of_a_sleeping_device_leaves_its_queue_when_it_expires() {
    let (mut rig, publisher) = absent();
    for life in [None, Some(60), Some(5), None] {
        publish_many(&mut rig, publisher, 1, life);
    }
    let mut queued_after = |secs| {
        rig.advance_secs(secs);
        rig.queue("a").messages
    };
    assert_eq!([4, 1, 54, 1].map(&mut queued_after), [4, 3, 3, 2]);
    assert_eq!((rig.queue("a").in_memory_bytes, rig.broker.next_deadline()), (0, None));

    publish_many(&mut rig, publisher, 1, Some(5));
    rig.kill_and_restart(100);
    rig.advance_secs(1);
    assert_eq!(rig.queue("a").messages, 2);
    let (conn, _) = rig.durable("a");
    assert_eq!(rig.drain(conn), ["0 of None", "0 of None"]);
}

#[test]
fn a_stream_of_short_lived_messages_gets_only_a_few_prompt_passes() {
    let (mut rig, publisher) = absent();
    for _ in 0..PASS_SECS {
        publish_many(&mut rig, publisher, 1, Some(2));
        rig.advance_secs(3);
    }
    let reads = rig.broker.stats().loads;
    assert!((8..=16).contains(&reads), "{reads} reads in half an hour");
}

#[test]
fn a_pass_follows_a_restart() {
    let (mut rig, publisher) = absent();
    publish_many(&mut rig, publisher, 500, Some(5));
    rig.kill_and_restart(100);
    assert_eq!(rig.queue("a").messages, 500);
    rig.advance_secs(PASS_SECS);
    assert_eq!((rig.queue("a").messages, rig.broker.next_deadline()), (0, None));
}

#[test]
fn the_queue_of_a_shared_subscription_without_connected_members_gets_a_pass_too() {
    let mut rig = Rig::new();
    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "$share/g/t", Qos::AtLeastOnce);
    rig.lose(conn);
    let publisher = rig.transient("p");
    publish_many(&mut rig, publisher, 500, Some(5));
    publish_many(&mut rig, publisher, 1, None);
    rig.advance_secs(PASS_SECS);
    assert_eq!((rig.queue("$share/g/t").messages, rig.broker.stats().dropped_expired), (1, 500));
}

#[test]
fn a_queue_that_goes_takes_its_plan_along() {
    let (mut rig, publisher) = absent();
    publish_many(&mut rig, publisher, 5, Some(5));
    assert!(rig.broker.next_deadline().is_some());
    assert!(rig.broker.delete_session("a", rig.now()));
    rig.turn();
    assert_eq!(rig.broker.next_deadline(), None);
}

#[test]
fn from_half_of_its_limit_a_queue_loses_its_expired_messages_within_seconds() {
    let (mut rig, publisher) = absent_with_limit(Some(10));
    // Use up the prompt passes, which a small queue has anyway.
    for _ in 0..8 {
        publish_many(&mut rig, publisher, 1, Some(1));
        rig.advance_secs(1);
    }
    publish_many(&mut rig, publisher, 4, Some(2));
    rig.advance_secs(5);
    assert_eq!(rig.queue("a").messages, 4);
    publish_many(&mut rig, publisher, 1, None);
    rig.advance_secs(2);
    assert_eq!(rig.queue("a").messages, 1);
    let expired = tidegate_model::status::UndeliveredCause::Expired;
    assert_eq!(rig.broker.observer().undelivered().count(expired), 8 + 4);
}

#[test]
fn a_front_that_does_not_expire_is_read_once_and_the_next_front_is_looked_at_again() {
    let (mut rig, publisher) = absent_with_limit(Some(10));
    publish_many(&mut rig, publisher, 2, None);
    for _ in 0..20 {
        publish_many(&mut rig, publisher, 1, Some(100));
        rig.advance_secs(2);
    }
    assert_eq!(rig.broker.stats().loads, 1);
    let conn = rig.connect_with("a", |request| {
        request.clean_start = false;
        request.expiry = SessionExpiry::Never;
        request.receive_max = 1;
    });
    let first = rig.deliveries(conn)[0].id.unwrap();
    rig.ack(conn, first);
    rig.lose(conn);
    rig.advance_secs(200);
    assert_eq!(rig.queue("a").messages, 1, "only the one that was in flight stays");
}

#[test]
fn a_peek_shows_no_expired_message_of_a_long_queue() {
    let (mut rig, publisher) = absent();
    publish_many(&mut rig, publisher, 1, None);
    publish_many(&mut rig, publisher, 500, Some(3600));
    publish_many(&mut rig, publisher, 1, Some(7200));
    assert_eq!(rig.peek("$client/a").len(), 502);
    rig.advance_secs(3600);
    assert_eq!(rig.peek("$client/a"), ["0 of None", "0 of Some(7200)"]);
}
