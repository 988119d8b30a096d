//! Which large messages test for a subscriber while the link hides its filters.

use tidegate_model::api::ConnectAck;

use super::*;
use crate::requests::SessionPresence;

/// A link with `topic # both` that has found its session lost. Each message of its backlog has a topic, the
/// size of its payload, and the seconds until it expires.
fn hiding(messages: &[(&str, usize, Option<u64>)], age_secs_max: Option<u32>) -> Link {
    let mut config =
        LinkConfig { subscriber_wait_millis: 600_000, inbound: vec![Rule::default()], ..config(1, false) };
    config.out.push(Rule { filter: "$online/#".into(), ..Rule::default() });
    let mut link = Link::new(config, 3);
    link.handle_attached();
    let saved_subscribers = ["subscribed 0".into()].into();
    let connected = Box::new(ConnectAck { saved_subscribers, age_secs_max, ..ConnectAck::default() });
    link.handle_event(Priority::Normal, ClientEvent::Connected(connected), at(0)).unwrap();

    let published = at(0).wall;
    for ((topic, bytes, expiry_secs), n) in messages.iter().zip(1..) {
        let expires = expiry_secs.map(|secs| published.plus_secs(secs));
        let retain = topic.starts_with("$online/");
        let head = MessageHead { published, expires, retain, ..MessageHead::default() };
        let delivery = delivery(n, Message::new(topic, &vec![0; *bytes], head));
        link.handle_event(Priority::Normal, ClientEvent::Deliver(delivery), at(0)).unwrap();
    }

    let terms =
        UpstreamCapabilities { session_presence: SessionPresence::New, ..UpstreamCapabilities::default() };
    bring_up_with(&mut link, terms, 0);
    assert!(link.is_hiding_filters());
    link
}

/// The topics that are probes in the round at this second, if none has a subscriber.
fn round(link: &mut Link, secs: u64) -> Vec<String> {
    link.handle_timeout(at(secs * SECOND));
    let mut topics = exchange(link, UpstreamOutcome::Unrouted, secs * SECOND);
    topics.sort_unstable();
    topics
}

#[test]
fn large_messages_probe_in_each_round_only_if_one_is_short_lived() {
    for (expiry_secs, age_secs_max, probes) in [
        (Some(30), None, &["a", "b"][..]),
        (Some(590), None, &["a", "b"]),
        (None, Some(45), &["a", "b"]),
        (Some(620), Some(620), &[]),
        (None, None, &[]),
    ] {
        // The message that expires is not the oldest of its topic.
        let mut link =
            hiding(&[("a", 2_000, None), ("b", 2_500, None), ("a", 2_000, expiry_secs)], age_secs_max);
        for secs in [0, 5, 10] {
            assert_eq!(round(&mut link, secs), probes, "{expiry_secs:?}, {age_secs_max:?}, {secs} s");
        }
    }
}

#[test]
fn a_short_lived_picture_lets_only_the_smallest_messages_probe_and_follows_them() {
    for bytes in [20, 2_000] {
        let mut link = hiding(&[("picture", 50_000, Some(30)), ("report", bytes, None)], None);
        assert_eq!([round(&mut link, 0), round(&mut link, 5)], [["report"]; 2]);
        assert_eq!(exchange(&mut link, UpstreamOutcome::Acknowledged, 10 * SECOND), ["report", "picture"]);
    }
}

#[test]
fn a_short_lived_small_message_lets_no_large_one_probe() {
    let mut link = hiding(&[("report", 1_500, None), ("heartbeat", 900, Some(30))], None);
    assert_eq!(round(&mut link, 0), ["heartbeat"]);
}

#[test]
fn a_short_lived_alarm_probes_at_once_at_any_size() {
    let mut link = hiding(&[("unread", 20, None)], None);
    assert_eq!(round(&mut link, 0), ["unread"]);

    let head = MessageHead { expires: Some(at(30 * SECOND).wall), ..MessageHead::default() };
    let alarm = delivery(1, Message::new("alarm", &vec![0; 50_000], head));
    link.handle_event(Priority::High, ClientEvent::Deliver(alarm), at(SECOND)).unwrap();
    assert_eq!(round(&mut link, 1), ["alarm"]);
}

#[test]
fn a_presence_state_neither_ends_the_wait_nor_waits() {
    for outcome in [UpstreamOutcome::Acknowledged, UpstreamOutcome::Unrouted] {
        let mut link = hiding(&[("$online/pump", 20, None)], None);
        assert_eq!(exchange(&mut link, outcome, 0), ["$online/pump"]);
        assert!(link.is_hiding_filters());
        assert_eq!(round(&mut link, 5), [""; 0]);
    }
}
