//! Filters and fleet reports that the central broker rejects, or at which it closes the connection.

use super::*;

#[test]
fn closes_within_a_second_of_a_rejection_count_against_the_first_rejected_filter_if_they_are_in_a_row() {
    let just_before = SECOND - 1;
    for (closes, left_out) in
        [(&[just_before; 2][..], &["down/1"][..]), (&[SECOND; 20], &[]), (&[0, SECOND, 0], &[])]
    {
        for sends_disconnect in [false, true] {
            let mut session = MqttClient::new(config(3));
            for at in closes {
                let (_, subscribe) = resume(&mut session, 0);
                answer_until_rejection(&mut session, subscribe.unwrap());
                if sends_disconnect {
                    receive(&mut session, &[0xe0, 2, 0x87, 0], *at);
                }
                session.lost("closed".into(), Mono(*at));
            }
            let (outcomes, subscribe) = resume(&mut session, 0);
            assert_eq!(rejected_filters(&outcomes), left_out, "{closes:?}");
            let rejected = answer_until_rejection(&mut session, subscribe.unwrap());
            assert!(has_filter(&rejected, if left_out.is_empty() { "down/1" } else { "down/2" }));
        }
    }
}

/// Grants `down/0` and no other filter. Returns the first SUBSCRIBE that has another.
fn answer_until_rejection(session: &mut MqttClient, subscribe: Vec<u8>) -> Vec<u8> {
    let filters = [("down/0", 1), ("down/1", 0x87), ("down/2", 0x87)].into_iter();
    let codes: Vec<u8> =
        filters.filter(|(name, _)| has_filter(&subscribe, name)).map(|(_, code)| code).collect();
    answer(session, &subscribe, &codes);
    if codes != [1] {
        return subscribe;
    }
    let (_, next) = written(session).pop().unwrap();
    answer_until_rejection(session, next)
}

#[test]
fn only_prompt_closes_are_a_rejection_and_no_closes_stop_the_messages_for_ever() {
    for (what, login, close, was_granted, connections, is_rejected) in [
        ("a forbidden filter", 0, 0, false, 2, true),
        ("the same over a satellite", 2 * SECOND, 5 * SECOND, false, 2, true),
        ("a right that was withdrawn", 0, 0, true, 4, true),
        ("cuts", 0, 2 * SECOND, true, 8, false),
        ("cuts on the first day", 0, 2 * SECOND, false, 8, false),
    ] {
        let mut session = MqttClient::new(config(1));
        if was_granted {
            let (_, subscribe) = resume(&mut session, 0);
            answer(&mut session, &subscribe.unwrap(), &[1]);
        }
        for _ in 0..connections {
            let (outcomes, subscribe) = resume(&mut session, login);
            assert!(subscribe.is_some() && rejected_filters(&outcomes).is_empty(), "{what}");
            session.lost("closed".into(), Mono(close));
        }
        let (outcomes, _) = resume(&mut session, login);
        assert!(outcomes.contains(&UpstreamOutcome::Ready), "{what}");
        assert_eq!(rejected_filters(&outcomes).len(), usize::from(is_rejected), "{what}");

        let hour = HOUR + close;
        assert!(asks_at(&mut session, hour + login), "{what}");
        session.lost("closed".into(), Mono(hour + close));
        resume(&mut session, hour + close);
        assert!(!asks_at(&mut session, hour + close + 119 * SECOND), "{what}: the pause has doubled");
        assert!(asks_at(&mut session, hour + close + 120 * SECOND), "{what}");
    }
}

fn asks_at(session: &mut MqttClient, now: u64) -> bool {
    session.handle_timeout(Mono(now));
    written(session).iter().any(|(kind, _)| *kind == 0x82)
}

#[test]
fn two_prompt_cuts_after_a_restart_do_not_count_against_a_filter_of_the_session() {
    let mut session = MqttClient::new(LinkConfig { saved_filters: vec!["down/0".into()], ..config(1) });
    for _ in 0..3 {
        assert!(resume(&mut session, 0).1.is_some());
        lose(&mut session);
    }
}

/// The body of the SUBSCRIBE that is due at `now`.
fn subscribe_at(session: &mut MqttClient, now: u64) -> Vec<u8> {
    assert_eq!(session.retry_at(), Some(Mono(now)));
    session.heard(Mono(now));
    session.handle_timeout(Mono(now));
    written(session).into_iter().find(|(kind, _)| *kind == 0x82).unwrap().1
}

#[test]
fn a_rejected_or_unanswered_filter_is_asked_for_on_the_same_connection_until_it_is_granted() {
    for is_answered in [true, false] {
        let mut session = MqttClient::new(config(1));
        let mut subscribe = resume(&mut session, 0).1.unwrap();
        let mut now = 0;
        for secs in [10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600] {
            if is_answered {
                receive(&mut session, &[0x90, 4, subscribe[0], subscribe[1], 0, 0x80], now);
            } else {
                now += 5 * SECOND;
                session.heard(Mono(now));
                session.handle_timeout(Mono(now));
            }
            now += secs * SECOND;
            subscribe = subscribe_at(&mut session, now);
        }
        let outcomes = receive(&mut session, &[0x90, 4, subscribe[0], subscribe[1], 0, 1], now);
        assert!(outcomes.contains(&UpstreamOutcome::FilterGranted("down/0".into())));
        assert_eq!(matches!(outcomes.last(), Some(UpstreamOutcome::WarningEnded(_))), !is_answered);
        assert_eq!(session.retry_at(), None);
    }
}

#[test]
fn the_operator_ends_the_pause_of_a_filter_and_a_close_at_that_try_blames_no_message() {
    let mut session = MqttClient::new(config(1));
    while resume(&mut session, 0).1.is_some() {
        lose(&mut session);
    }
    assert_eq!(session.retry_at(), Some(Mono(60 * SECOND)));
    session.end_retry_pauses(Mono(0));
    subscribe_at(&mut session, 0);
    assert_eq!(lose(&mut session), DisconnectCause::OtherLogin);
}

#[test]
fn no_try_risks_a_connection_whose_login_has_expired() {
    let mut lacks_filter = MqttClient::new(config(1));
    while resume(&mut lacks_filter, 0).1.is_some() {
        lose(&mut lacks_filter);
    }
    let mut lacks_version = MqttClient::new(config(0));
    for connack in [&[0x20, 3, 0, 0, 0][..], &[0x20, 2, 0, 1], &[0x20, 2, 1, 0]] {
        open(&mut lacks_version, 0);
        receive(&mut lacks_version, connack, 0);
    }
    let mut has_cheap_try = MqttClient::new(config(1));
    let subscribe = resume(&mut has_cheap_try, 0).1.unwrap();
    answer(&mut has_cheap_try, &subscribe, &[0x80]);
    for (mut session, is_tried) in [(lacks_filter, false), (lacks_version, false), (has_cheap_try, true)] {
        session.set_login_expired(true);
        session.end_retry_pauses(Mono(0));
        assert_eq!(session.retry_at().is_some(), is_tried);
        session.set_login_expired(false);
        assert_eq!(session.retry_at(), Some(Mono(0)));
    }
}

/// A bridge with fleet reports that starts with `history`.
fn reporting(port: u16, history: &[Box<str>]) -> MqttClient {
    let presence = PresenceConfig {
        online: "online".into(),
        health: Some("health".into()),
        ..PresenceConfig::default()
    };
    let mut config = LinkConfig { presence: Some(presence), ..config(0) };
    config.addresses[0].port = port;
    let mut session = MqttClient::new(config);
    session.recall_logins(history);
    session.report("well".into());
    session
}

/// Opens a connection whose online state and health get these reason codes.
fn announce(session: &mut MqttClient, codes: [u8; 2]) {
    open(session, 0);
    receive(session, &[0x20, 3, 0, 0, 0], 0);
    let messages = written(session);
    assert_eq!(messages.len(), codes.len());
    for ((_, body), code) in messages.iter().zip(codes) {
        let id = &body[2 + usize::from(body[1])..];
        receive(session, &[0x40, 3, id[0], id[1], code], 0);
    }
}

#[test]
fn fleet_reports_that_were_never_accepted_are_tried_only_by_a_reconnect_or_the_operator() {
    for codes in [[0x87, 0x87], [0, 0x87], [0x87, 0]] {
        let mut session = reporting(1883, &[]);
        for _ in 0..2 {
            announce(&mut session, codes);
            assert_eq!(session.retry_at(), None, "{codes:?}");
        }
        session.end_retry_pauses(Mono(0));
        assert_eq!(session.retry_at(), Some(Mono(0)));
    }
}

#[test]
fn rejected_fleet_reports_end_a_connection_only_at_the_url_that_has_accepted_them() {
    let mut running = reporting(1883, &[]);
    announce(&mut running, [0, 0]);
    let restarted = reporting(1883, running.login_history());
    let moved = reporting(1884, running.login_history());
    let minute = Some(Mono(60 * SECOND));
    for (mut session, retry_at) in [(running, minute), (restarted, minute), (moved, None)] {
        announce(&mut session, [0x87, 0x87]);
        assert_eq!(session.retry_at(), retry_at);
    }
}

fn has_filter(subscribe: &[u8], filter: &str) -> bool {
    subscribe.windows(filter.len()).any(|part| part == filter.as_bytes())
}

/// RabbitMQ sends a retained message only to a filter without a wildcard.
#[test]
fn a_filter_is_subscribed_although_one_of_higher_qos_covers_it() {
    let rule = |filter: &str, qos| Rule { filter: filter.into(), qos, retain: false, ..Rule::default() };
    let inbound = vec![
        rule("plant/setpoint", tidegate_model::Qos::AtMostOnce),
        rule("plant/#", tidegate_model::Qos::AtLeastOnce),
    ];
    let mut session = MqttClient::new(LinkConfig { inbound, ..config(0) });
    open(&mut session, 0);
    receive(&mut session, &[0x20, 5, 0, 0, 2, 0x29, 0], 0);

    let (_, subscribe) = written(&mut session).remove(0);
    assert!(has_filter(&subscribe, "plant/setpoint") && has_filter(&subscribe, "plant/#"));
}

fn with_covered_filter(protocol: MqttVersion) -> MqttClient {
    let rule = |filter: &str, qos| Rule { filter: filter.into(), qos, retain: false, ..Rule::default() };
    let inbound =
        vec![rule("a/#", tidegate_model::Qos::AtLeastOnce), rule("a/set", tidegate_model::Qos::AtMostOnce)];
    MqttClient::new(LinkConfig { inbound, protocol, ..config(0) })
}

/// Mosquitto sends one copy, at the QoS of either filter, and drops the retained messages beyond its queue.
#[test]
fn with_mqtt_311_a_covered_filter_comes_first_and_has_the_qos_of_the_wider_one() {
    let mut session = with_covered_filter(MqttVersion::V4);
    open(&mut session, 0);
    receive(&mut session, &[0x20, 2, 0, 0], 0);
    assert!(written(&mut session).remove(0).1.ends_with(b"a/set\x01\0\x03a/#\x01"));
}

#[test]
fn a_rejected_filter_is_no_problem_while_a_wider_one_is_granted() {
    for (wider, rejected) in [(1, &[][..]), (0x87, &["a/set", "a/#"])] {
        let mut session = with_covered_filter(MqttVersion::V5);
        open(&mut session, 0);
        receive(&mut session, &[0x20, 5, 0, 0, 2, 0x29, 0], 0);
        let (_, subscribe) = written(&mut session).remove(0);
        let outcomes = receive(&mut session, &[0x90, 5, subscribe[0], subscribe[1], 0, 0x87, wider], 0);
        assert_eq!(rejected_filters(&outcomes), rejected);
    }
}

#[test]
fn a_filter_that_ends_connections_is_no_problem_beside_a_wider_one() {
    let mut session = with_covered_filter(MqttVersion::V5);
    for _ in 0..6 {
        let (outcomes, subscribe) = resume(&mut session, 0);
        assert_eq!(rejected_filters(&outcomes), [""; 0]);
        if !has_filter(&subscribe.unwrap(), "a/set") {
            return;
        }
        session.lost("closed".into(), Mono(0));
    }
    panic!("the filter is never left out");
}

/// VerneMQ rejects all filters of a SUBSCRIBE if one is forbidden.
#[test]
fn a_rejected_filter_is_asked_for_alone() {
    let mut session = MqttClient::new(config(2));
    let (_, both) = resume(&mut session, 0);
    answer(&mut session, &both.unwrap(), &[0x87, 0x87]);

    session.handle_timeout(Mono(HOUR));
    let (_, retry) = written(&mut session).into_iter().find(|(kind, _)| *kind == 0x82).unwrap();
    assert_eq!(["down/0", "down/1"].map(|filter| has_filter(&retry, filter)), [true, false]);
}
