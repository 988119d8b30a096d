//! The protocol alone, with a server whose lines are written by hand.

use bytes::BytesMut;
use tidegate_model::{Message, MessageHead, Mono, Wall};

use super::*;
use crate::config::Rule;
use crate::config::address::Address;
use crate::requests::MessageStamps;
use crate::upstream::ProtocolClient;

const SECOND: u64 = 1_000_000;
const INFO: &str = "INFO {\"server_id\":\"S\",\"client_id\":7,\"max_payload\":300,\"headers\":true}\r\n";

fn config() -> LinkConfig {
    LinkConfig {
        name: "dc".into(),
        client_id: "gateway-17".into(),
        addresses: vec![Address { host: "h".into(), port: 1, tls: false }],
        ack_timeout_millis: 20_000,
        out: vec![Rule { is_dotted: true, ..Rule::default() }],
        ..LinkConfig::default()
    }
}

fn written(session: &mut PublishOnlyClient<NatsDialect>) -> String {
    let mut out = BytesMut::new();
    session.take_output(&mut out);
    String::from_utf8(out.to_vec()).unwrap()
}

fn receive(session: &mut PublishOnlyClient<NatsDialect>, text: &str) -> Vec<UpstreamOutcome> {
    let mut input = BytesMut::from(text.as_bytes());
    std::iter::from_fn(|| session.receive(&mut input, Mono(0))).collect()
}

fn login(username: &str, password: &str) -> Credentials {
    Credentials { username: username.into(), password: password.into() }
}

fn open() -> PublishOnlyClient<NatsDialect> {
    let mut session = session(&config());
    session.open(0, login("gateway", "s\"ecret"), Mono(0)).unwrap();
    assert_eq!(written(&mut session), "", "the server speaks first");
    assert_eq!(receive(&mut session, INFO), []);
    let said = written(&mut session);
    assert!(said.starts_with("CONNECT {") && said.ends_with("}\r\nSUB _INBOX.S.7.* 1\r\nPING\r\n"), "{said}");
    assert!(said.contains("\"no_responders\":true,\"user\":\"gateway\",\"pass\":\"s\\\"ecret\"}"), "{said}");
    let outcomes = receive(&mut session, "PONG\r\n");
    assert!(
        matches!(&outcomes[..], [UpstreamOutcome::LoginAccepted(_), UpstreamOutcome::Ready]),
        "{outcomes:?}"
    );
    session
}

fn message(tag: u64, number: u16, payload: &[u8]) -> UpstreamRequest {
    let head = MessageHead { published: Wall(1_797_844_500_000), ..MessageHead::default() };
    UpstreamRequest::Send(OutMessage {
        tag: Some(MessageTag(tag)),
        stamps: MessageStamps { id: Some(format!("run-{number}")), ..MessageStamps::default() },
        duplicate: false,
        retain: false,
        topic: format!("plant.{tag}"),
        message: Message::new(&format!("plant/{tag}"), payload, head),
        expiry_secs: None,
    })
}

fn send(session: &mut PublishOnlyClient<NatsDialect>, tag: u64) {
    session.send(&message(tag, 1, b""), Mono(0), &mut BytesMut::new()).unwrap();
}

fn answer(tag: u64, text: &str) -> String {
    format!("MSG _INBOX.S.7.{tag} 1 {}\r\n{text}\r\n", text.len())
}

#[test]
fn a_message_carries_its_id_in_the_header_that_streams_read() {
    let mut out = BytesMut::new();
    open().send(&message(3, 41, b"21"), Mono(0), &mut out).unwrap();
    let text = String::from_utf8(out.to_vec()).unwrap();
    assert!(text.starts_with("HPUB plant.3 _INBOX.S.7.3 "), "{text}");
    assert!(text.ends_with("\r\nNats-Msg-Id: run-41\r\ntopic: plant/3\r\n\r\n21\r\n"), "{text}");
}

#[test]
fn the_answer_of_the_stream_decides_what_becomes_of_a_message() {
    let refused = |how| UpstreamOutcome::Rejected { tag: MessageTag(1), how, why: "why not (10054)".into() };
    for (text, expected) in [
        ("{\"stream\":\"S\",\"seq\":1}", Some(UpstreamOutcome::Acknowledged(MessageTag(1)))),
        (
            "{\"stream\":\"S\",\"seq\":1,\"duplicate\":true}",
            Some(UpstreamOutcome::Acknowledged(MessageTag(1))),
        ),
        (
            "{\"error\":{\"code\":400,\"err_code\":10054,\"description\":\"why\\nnot\"}}",
            Some(refused(MessageRejection::Permanent)),
        ),
        (
            "{\"error\":{\"code\":503,\"err_code\":10077,\"description\":\"maximum messages exceeded\"},\"stream\":\"S\"}",
            None,
        ),
        ("{\"error\":{\"code\":400,\"err_code\":10002,\"description\":\"resource limits exceeded\"}}", None),
    ] {
        let mut session = open();
        send(&mut session, 1);
        let found = receive(&mut session, &answer(1, text));
        match expected {
            Some(expected) => assert_eq!(found, [expected]),
            None => {
                assert!(
                    matches!(&found[..], [UpstreamOutcome::Over { cause: DisconnectCause::Unrelated, .. }]),
                    "{found:?}"
                )
            }
        }
    }
}

#[test]
fn a_subject_without_a_stream_makes_the_link_wait_and_say_which() {
    let mut session = open();
    send(&mut session, 1);
    let found = receive(&mut session, "HMSG _INBOX.S.7.1 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n");
    let [UpstreamOutcome::Over { cause: DisconnectCause::Unrelated, why }] = &found[..] else {
        panic!("{found:?}")
    };
    assert!(why.contains("no stream of the central broker captures the subject plant.1"), "{why}");
    assert!(why.contains("or its stream has no leader"), "a cluster answers so in each election: {why}");
}

#[test]
fn while_a_link_waits_for_a_stream_each_connection_costs_one_message_and_the_link_hears_of_the_last_one() {
    let mut session = open();
    for tag in 1..=9 {
        send(&mut session, tag);
    }
    let full = "{\"error\":{\"code\":503,\"err_code\":10077,\"description\":\"full\"}}";
    let first = receive(&mut session, &answer(1, full));
    for answered in [full, full, "{\"stream\":\"S\",\"seq\":1}"] {
        session.open(0, login("", ""), Mono(0)).unwrap();
        assert_eq!(receive(&mut session, &format!("{INFO}PONG\r\n")), []);
        let said = written(&mut session);
        assert_eq!(
            (said.matches("HPUB").count(), said.matches("HPUB plant.1 _INBOX.S.7.1 ").count()),
            (1, 1)
        );
        let found = receive(&mut session, &answer(1, answered));
        match answered == full {
            true => assert_eq!(found, first, "the same words, so that they are logged once"),
            false => assert!(
                matches!(found[..], [UpstreamOutcome::LoginAccepted(_), UpstreamOutcome::Ready]),
                "{found:?}"
            ),
        }
    }
    send(&mut session, 1);
    let known = answer(1, "{\"stream\":\"S\",\"seq\":1,\"duplicate\":true}");
    assert_eq!(receive(&mut session, &known), [UpstreamOutcome::Acknowledged(MessageTag(1))]);
}

#[test]
fn a_standby_that_takes_a_message_does_not_hide_that_no_stream_takes_it_at_primary() {
    let full = "{\"error\":{\"code\":503,\"err_code\":10077,\"description\":\"full\"}}";
    let taken = "{\"stream\":\"S\",\"seq\":1}";
    let mut session = open();
    send(&mut session, 1);
    receive(&mut session, &answer(1, full));
    // Before the bridge stays at a standby, it asks the primary once more.
    for (address, answered) in [(1, taken), (0, full), (1, taken)] {
        session.open(address, login("", ""), Mono(0)).unwrap();
        assert_eq!(receive(&mut session, &format!("{INFO}PONG\r\n")), [], "address {address}");
        let found = receive(&mut session, &answer(1, answered));
        assert_eq!(found.contains(&UpstreamOutcome::Ready), answered == taken, "{found:?}");
    }
}

#[test]
fn a_message_that_waits_for_a_stream_and_is_thrown_away_here_does_not_arrive_later() {
    let mut session = open();
    send(&mut session, 1);
    receive(&mut session, "HMSG _INBOX.S.7.1 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n");
    session.attached();
    session.open(0, login("", ""), Mono(0)).unwrap();
    let found = receive(&mut session, &format!("{INFO}PONG\r\n"));
    assert!(matches!(found[..], [UpstreamOutcome::LoginAccepted(_), UpstreamOutcome::Ready]), "{found:?}");
    assert!(!written(&mut session).contains("HPUB"));
}

#[test]
fn what_others_answer_counts_for_nothing() {
    let mut session = open();
    send(&mut session, 1);
    for text in ["thanks", "{}", "{\"stream\":\"S\"}", "null"] {
        assert_eq!(receive(&mut session, &answer(1, text)), [UpstreamOutcome::Stray], "{text}");
    }
    assert_eq!(receive(&mut session, &answer(2, "{\"stream\":\"S\",\"seq\":1}")), [UpstreamOutcome::Stray]);
    let twice = answer(1, "{\"stream\":\"S\",\"seq\":1}").repeat(2);
    assert_eq!(
        receive(&mut session, &twice),
        [UpstreamOutcome::Acknowledged(MessageTag(1)), UpstreamOutcome::Stray]
    );
}

#[test]
fn a_forbidden_subject_is_the_fault_of_its_message_alone() {
    let mut session = open();
    for tag in 1..=3 {
        send(&mut session, tag);
    }
    let text = "-ERR 'Permissions Violation for Publish to \"plant.2\"'\r\n";
    let [UpstreamOutcome::Rejected { tag: MessageTag(2), how: MessageRejection::Denied, .. }] =
        receive(&mut session, text)[..]
    else {
        panic!("not refused")
    };
    assert!(matches!(receive(&mut session, text)[..], [UpstreamOutcome::Warning(_)]), "a message of QoS 0");
    let ends = |session: &mut PublishOnlyClient<NatsDialect>, text: &str| match &receive(session, text)[..] {
        [UpstreamOutcome::Over { cause, .. }] => *cause,
        other => panic!("{other:?}"),
    };
    assert_eq!(ends(&mut session, "-ERR 'Maximum Payload Violation'\r\n"), DisconnectCause::MessageRejected);
    assert_eq!(ends(&mut open(), "-ERR 'Stale Connection'\r\n"), DisconnectCause::Dismissed);
    assert_eq!(ends(&mut open(), "GET / HTTP/1.1\r\n"), DisconnectCause::ProtocolError);
}

#[test]
fn a_message_that_is_too_large_is_never_sent() {
    let mut session = open();
    let mut out = BytesMut::new();
    let large = session.send(&message(1, 1, &[0; 300]), Mono(0), &mut out).unwrap_err().to_string();
    assert!(large.ends_with("the central broker accepts at most 300") && out.is_empty(), "{large}");
}

#[test]
fn a_subject_that_no_stream_can_take_is_the_fault_of_its_message_alone() {
    let mut session = open();
    let mut out = BytesMut::new();
    // What `remote_topic = "sites.%t"` makes of topics with dots.
    for topic in ["sites.a%2Fb.", "sites..", "sites.a..b"] {
        let UpstreamRequest::Send(message) = message(1, 1, b"") else { panic!("it is sent") };
        let request = UpstreamRequest::Send(OutMessage { topic: topic.into(), ..message });
        let why = session.send(&request, Mono(0), &mut out).unwrap_err().to_string();
        assert!(why.contains(topic) && out.is_empty(), "{why}");
    }
}

#[test]
fn a_login_that_cannot_work_says_what_to_do() {
    let refuse = |info: &str, rest: &str, login: Credentials| {
        let mut session = session(&config());
        session.open(0, login, Mono(0)).unwrap();
        let mut found = receive(&mut session, info);
        found.extend(receive(&mut session, rest));
        let Some(UpstreamOutcome::Over { cause: DisconnectCause::LoginRejected, why }) = found.pop() else {
            panic!("{found:?}")
        };
        why
    };
    let tls = INFO.replace("}", ",\"tls_required\":true}");
    assert!(refuse(&tls, "", login("", "")).contains("nats+tls://"));
    assert!(refuse(&INFO.replace("true", "false"), "", login("", "")).contains("NATS 2.2"));
    assert!(
        refuse(INFO, "-ERR 'Authorization Violation'\r\n", login("a", "b"))
            .contains("Authorization Violation")
    );
    let answers = "-ERR 'Permissions Violation for Subscription to \"_INBOX.S.7.*\"'\r\n";
    assert!(refuse(INFO, answers, login("a", "b")).contains("subscribe to _INBOX.*.*.*,"));
    let mut token = session(&config());
    token.open(0, login("", "t"), Mono(0)).unwrap();
    receive(&mut token, INFO);
    assert!(written(&mut token).contains("\"auth_token\":\"t\"}"));
}

#[test]
fn both_sides_ask_for_signs_of_life() {
    let mut session = open();
    assert_eq!(receive(&mut session, "PING\r\n"), []);
    assert_eq!(written(&mut session), "PONG\r\n");
    assert_eq!(session.next_deadline(), Some(Mono(45 * SECOND)));
    session.handle_timeout(Mono(45 * SECOND));
    assert_eq!(written(&mut session), "PING\r\n");
    assert_eq!(session.next_deadline(), Some(Mono(65 * SECOND)));
    session.handle_timeout(Mono(65 * SECOND));
    assert!(matches!(
        receive(&mut session, "")[..],
        [UpstreamOutcome::Over { cause: DisconnectCause::Silent, .. }]
    ));
}

/// A session whose only message has been unacknowledged for two seconds.
fn after_silence() -> PublishOnlyClient<NatsDialect> {
    let mut session = open();
    send(&mut session, 1);
    session.handle_timeout(Mono(SECOND));
    assert_eq!((written(&mut session), session.next_deadline()), (String::new(), Some(Mono(2 * SECOND))));
    session.handle_timeout(Mono(2 * SECOND));
    let request = written(&mut session);
    assert!(request.starts_with("HPUB $JS.API.STREAM.NAMES _INBOX.S.7.streams "), "{request}");
    assert!(request.ends_with("{\"subject\":\"plant.1\"}\r\n"), "{request}");
    session
}

fn names(total: u64) -> String {
    let text = format!("{{\"total\":{total},\"streams\":null}}");
    format!("MSG _INBOX.S.7.streams 1 {}\r\n{text}\r\n", text.len())
}

#[test]
fn a_subject_with_a_subscriber_and_no_stream_is_named() {
    let found = receive(&mut after_silence(), &names(0));
    let [UpstreamOutcome::Over { cause: DisconnectCause::Unrelated, why }] = &found[..] else {
        panic!("{found:?}")
    };
    assert!(why.contains("no stream of the central broker captures the subject plant.1"), "{why}");
    let forbidden = "-ERR 'Permissions Violation for Publish to \"$JS.API.STREAM.NAMES\"'\r\n";
    let found = receive(&mut after_silence(), forbidden);
    assert!(matches!(&found[..], [UpstreamOutcome::Warning(text)] if text.contains("plant.1")), "{found:?}");
}

#[test]
fn a_slow_stream_or_uplink_is_not_taken_for_a_missing_stream() {
    assert_eq!(receive(&mut after_silence(), &names(1)), []);
    let late = answer(1, "{\"stream\":\"S\",\"seq\":1}") + &names(0);
    assert_eq!(receive(&mut after_silence(), &late), [UpstreamOutcome::Acknowledged(MessageTag(1))]);
}

#[test]
fn a_stream_that_has_stored_messages_out_of_order_is_named() {
    let mut session = open();
    for tag in 1..=3 {
        send(&mut session, tag);
    }
    let stored = |tag, stream, seq| answer(tag, &format!("{{\"stream\":\"{stream}\",\"seq\":{seq}}}"));
    assert_eq!(receive(&mut session, &(stored(1, "A", 9) + &stored(2, "B", 8))).len(), 2, "two streams");
    let found = receive(&mut session, &stored(3, "B", 7));
    assert!(
        matches!(&found[..], [UpstreamOutcome::Acknowledged(_), UpstreamOutcome::Warning(text)] if text.contains("window = 1"))
    );
}

const BLOCKED: &str = r#"{"stream":"S","seq":0,"duplicate": true}"#;
const STORED: &str = r#"{"stream":"S","seq":5}"#;
const FULL: &str = r#"{"error":{"code":503,"err_code":10077,"description":"full"},"stream":"S","seq":0}"#;

fn ids(text: &str) -> Vec<String> {
    text.lines().filter_map(|line| line.strip_prefix("Nats-Msg-Id: ")).map(str::to_owned).collect()
}

/// Sends a message whose own ID is `run-1`, and returns the ID on the wire.
fn sent_id(session: &mut PublishOnlyClient<NatsDialect>, tag: u64) -> String {
    let mut out = BytesMut::new();
    session.send(&message(tag, 1, b""), Mono(0), &mut out).unwrap();
    ids(&String::from_utf8_lossy(&out)).concat()
}

/// Answers that the ID of message 1 is blocked, and returns the one with which it is resent at once.
fn next_id(session: &mut PublishOnlyClient<NatsDialect>) -> String {
    written(session);
    assert_eq!(receive(session, &answer(1, BLOCKED)), []);
    ids(&written(session)).concat()
}

fn reconnect(session: &mut PublishOnlyClient<NatsDialect>) {
    session.open(0, login("", ""), Mono(0)).unwrap();
    assert_eq!(receive(session, &format!("{INFO}PONG\r\n")), []);
}

/// A session that has resent message 1, after its ID was blocked once.
fn after_blocked_id() -> PublishOnlyClient<NatsDialect> {
    let mut session = open();
    send(&mut session, 1);
    let found = receive(&mut session, &answer(1, BLOCKED));
    assert!(
        matches!(
            found[..],
            [UpstreamOutcome::Rejected { tag: MessageTag(1), how: MessageRejection::Unspecified, .. }]
        ),
        "{found:?}"
    );
    assert_eq!(written(&mut session), "", "the link pauses first");
    assert_eq!(sent_id(&mut session, 1), "run-1");
    session
}

#[test]
fn a_message_whose_other_copy_is_being_replicated_is_resent_with_the_same_id() {
    let known = answer(1, r#"{"stream":"S","seq":5,"duplicate":true}"#);
    assert_eq!(receive(&mut after_blocked_id(), &known), [UpstreamOutcome::Acknowledged(MessageTag(1))]);
}

#[test]
fn an_id_that_stays_blocked_is_numbered_until_the_stream_stores_the_message() {
    let mut session = after_blocked_id();
    assert_eq!(next_id(&mut session), "run-1~1");
    assert_eq!(next_id(&mut session), "run-1~2");
    assert_eq!(sent_id(&mut session, 2), "run-1", "other messages keep their ID");
    assert_eq!(receive(&mut session, &answer(1, STORED)), [UpstreamOutcome::Acknowledged(MessageTag(1))]);
}

#[test]
fn the_message_that_tests_a_full_stream_changes_its_id_at_once_and_keeps_the_one_that_was_stored() {
    let mut session = open();
    send(&mut session, 1);
    for id in ["run-1~1", "run-1~2"] {
        let found = receive(&mut session, &answer(1, FULL));
        assert!(
            matches!(found[..], [UpstreamOutcome::Over { cause: DisconnectCause::Unrelated, .. }]),
            "{found:?}"
        );
        reconnect(&mut session);
        assert_eq!(next_id(&mut session), id);
    }
    assert!(receive(&mut session, &answer(1, STORED)).contains(&UpstreamOutcome::Ready));
    assert_eq!(sent_id(&mut session, 1), "run-1~2");
    session.attached();
    assert_eq!(sent_id(&mut session, 1), "run-1", "the tag may now be that of another message");
}

#[test]
fn a_server_that_blocks_every_id_gets_a_bounded_number_on_each_connection() {
    let changes = blocked_ids::CHANGES_PER_CONNECTION_MAX;
    let mut session = after_blocked_id();
    for _ in 0..changes {
        next_id(&mut session);
    }
    let found = receive(&mut session, &answer(1, BLOCKED));
    assert!(
        matches!(found[..], [UpstreamOutcome::Over { cause: DisconnectCause::Unrelated, .. }]),
        "{found:?}"
    );
    reconnect(&mut session);
    assert_eq!(next_id(&mut session), format!("run-1~{}", changes + 1));
    assert!(receive(&mut session, &answer(1, STORED)).contains(&UpstreamOutcome::Ready));
}
