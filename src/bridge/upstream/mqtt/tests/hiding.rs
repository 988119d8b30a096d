//! A message that leaves while the bridge's own subscriptions to it are ended.

use super::*;

/// A connected session with the filters `up/#`, `+/a` and `down/0`, and no request pending.
fn subscribed(packet_bytes_max: u32) -> MqttClient {
    let mut config = LinkConfig { packet_bytes_max, ..config(1) };
    let rule = |filter: &str| Rule { filter: filter.into(), retain: false, ..Rule::default() };
    config.inbound.extend(["up/#", "+/a"].map(rule));
    let mut session = MqttClient::new(config);
    subscribe_all(&mut session);
    session
}

fn subscribe_all(session: &mut MqttClient) {
    let mut subscribe = resume(session, 0).1;
    while let Some(body) = subscribe {
        assert!(session.is_subscribing());
        answer(session, &body, &[1]);
        subscribe = written(session).pop().map(|(_, body)| body);
    }
    assert!(!session.is_subscribing());
}

fn reading(topic: &str, bytes: usize) -> OutMessage {
    OutMessage {
        tag: Some(MessageTag(0)),
        stamps: Default::default(),
        duplicate: false,
        retain: false,
        topic: topic.into(),
        message: Message::new(topic, &vec![0; bytes], MessageHead::default()),
        expiry_secs: None,
    }
}

fn sent_probe(session: &mut MqttClient, topic: &str) -> Vec<(u8, Vec<u8>)> {
    let mut out = BytesMut::new();
    session.send_probe(&reading(topic, 1), Mono(0), &mut out).unwrap();
    packets(out)
}

#[test]
fn each_matching_filter_is_ended_before_the_probe_and_renewed_behind_it_without_retained_values() {
    let mut session = subscribed(1_000);
    let [(0xa2, first), (0xa2, second), (0x32, _), (0x82, third), (0x82, fourth)] =
        &sent_probe(&mut session, "up/a")[..]
    else {
        panic!("other packets")
    };
    assert!(first.ends_with(b"up/#") && second.ends_with(b"+/a"));
    assert!(third.ends_with(b"up/#\x2d") && fourth.ends_with(b"+/a\x2d"));
    // The only property is the Subscription Identifier, by which a repeat is recognized.
    assert_eq!([third[3], fourth[3]], [0x0b; 2]);

    assert_eq!(receive(&mut session, &[0xb0, 4, first[0], first[1], 0, 0], 0), []);
    assert_eq!(receive(&mut session, &[0x90, 4, third[0], third[1], 0, 1], 0), []);
    assert_eq!(written(&mut session), []);
}

#[test]
fn a_filter_whose_unsuback_comes_behind_its_suback_is_subscribed_again() {
    // The acks by the places of their requests, and the places of the requests that are sent again.
    for (acks, repeated) in
        [([0, 1, 3, 4], &[][..]), ([0, 3, 1, 4], &[]), ([0, 4, 1, 3], &[4]), ([3, 4, 0, 1], &[3, 4])]
    {
        let mut session = subscribed(1_000);
        // Enough probes for the packet identifiers to wrap around.
        for _ in 0..20 {
            let sent = sent_probe(&mut session, "up/a");
            for (kind, body) in acks.map(|place| &sent[place]) {
                let ack = if *kind == 0xa2 { 0xb0 } else { 0x90 };
                assert_eq!(receive(&mut session, &[ack, 4, body[0], body[1], 0, 0], 0), []);
            }
            let again = written(&mut session);
            assert_eq!(
                again,
                Vec::from_iter(repeated.iter().map(|place: &usize| sent[*place].clone())),
                "{acks:?}"
            );
            for (_, body) in again {
                answer(&mut session, &body, &[1]);
            }
            assert_eq!(written(&mut session), []);
        }
    }
}

#[test]
fn the_requests_around_many_probes_keep_to_their_own_packet_identifiers() {
    let mut session = subscribed(1_000);
    for _ in 0..50 {
        for (_, body) in sent_probe(&mut session, "up/b").iter().filter(|(kind, _)| *kind != 0x32) {
            assert!(u16::from_be_bytes([body[0], body[1]]) >= HIDING_ID_MIN);
        }
    }
}

#[test]
fn a_probe_that_cannot_be_sent_ends_no_subscription() {
    let mut out = BytesMut::from(&b"earlier"[..]);
    assert!(subscribed(1_000).send_probe(&reading("up/b", 2_000), Mono(0), &mut out).is_err());
    assert_eq!(&out[..], b"earlier");
}

#[test]
fn a_filter_that_is_rejected_behind_a_probe_is_reported_and_retried() {
    let mut session = subscribed(1_000);
    let (_, renewal) = sent_probe(&mut session, "up/b").pop().unwrap();
    answer(&mut session, &renewal, &[0x87]);

    let mut outcomes = Vec::new();
    while let Some((_, body)) = written(&mut session).pop() {
        let code = if body.ends_with(b"up/#\x1d") { 0x87 } else { 1 };
        outcomes.extend(receive(&mut session, &[0x90, 4, body[0], body[1], 0, code], 0));
    }
    assert_eq!(rejected_filters(&outcomes), ["up/#"]);
    assert!(session.retry_at().is_some());
}

#[test]
fn only_three_closes_in_a_row_before_the_unsuback_leave_a_connection_without_gaps() {
    let mut session = subscribed(1_000);
    let answers = [false, false, true, false, false, false, false, false];
    let gaps = answers.map(|is_answered| {
        let (kind, body) = sent_probe(&mut session, "up/b").remove(0);
        if is_answered {
            receive(&mut session, &[0xb0, 4, body[0], body[1], 0, 0], 0);
        }
        lose(&mut session);
        subscribe_all(&mut session);
        kind == 0xa2
    });
    assert_eq!(gaps, [true, true, true, true, true, true, false, true]);
}
