//! A purge or a move takes the messages that its conditions select, and no others.

mod property;
mod question;

use serde_json::{Value, json};
use tidegate_model::text::shell::quoted;

use super::terminal::Desk;
use crate::harness::{
    Gateway, GatewayOptions, Login, Message, Version, admin, free_port, needs, program_word,
};

/// The bridge `dc` is offline. It sends `alarms/#` first and `logs/#` last, and `+/fast` is kept only in memory.
fn outage() -> Gateway {
    let config = format!(
        "[[topic_rule]]\nfilter = '+/fast'\ndurability = 'memory'\n\
         [[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\n\
         out = [{{ filter = 'alarms/#', priority = 'high' }}, {{ filter = 'sensors/#' }}, \
         {{ filter = 'logs/#', priority = 'low' }}]\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    gateway.await_failed_link("dc");
    gateway
}

fn publish(gateway: &Gateway, messages: impl IntoIterator<Item = Message>) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(messages, 200).unwrap();
}

/// Publishes one message to each of the topics, which blanks separate.
fn publish_to(gateway: &Gateway, topics: &str) {
    publish(gateway, topics.split(' ').map(|topic| Message::new(topic, "x", 1)));
}

fn export(gateway: &Gateway, queue: &str, conditions: &[&str]) -> Vec<Value> {
    let done = gateway.run(&[&["queue", "export", queue], conditions].concat());
    assert!(done.status.success(), "{}", done.output);
    done.output.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// The topics of the selected messages, with blanks between them.
fn topics(gateway: &Gateway, queue: &str, conditions: &[&str]) -> String {
    let lines = export(gateway, queue, conditions);
    lines.iter().map(|line| line["topic"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

/// Runs `tidegate queue` on a terminal.
fn type_in(gateway: &Gateway, arguments: &[&str]) -> Desk {
    let data = gateway.folder().join("data").display().to_string();
    let words = arguments.iter().copied().chain(["--data-dir", &data]);
    let words: Vec<String> = words.map(quoted).collect();
    Desk::run(&format!("{} queue {}", program_word(), words.join(" ")))
}

/// The text without the line breaks of a terminal.
fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn post(gateway: &Gateway, path: &str) -> (u16, Value) {
    let socket = gateway.folder().join("data/admin.sock");
    let (code, body) = admin::send(&socket, &format!("POST {path}"), "").unwrap();
    (code, serde_json::from_str(&body).expect(&body))
}

#[test]
fn a_filter_selects_as_a_subscription_does() {
    let gateway = outage();
    publish_to(&gateway, "sensors sensors/a sensors/a/debug sensors/a/b/debug sensors/fast logs/a/debug");

    assert_eq!(topics(&gateway, "dc", &["--filter", "+/+/debug"]), "sensors/a/debug logs/a/debug");
    assert_eq!(gateway.run(&["queue", "purge", "dc", "--filter", "sensors/+"]).output, "2 messages\n");
    gateway.run(&["queue", "move", "dc", "--to", "aside", "--filter", "sensors/#"]);
    assert_eq!(topics(&gateway, "aside", &[]), "sensors sensors/a/debug sensors/a/b/debug");
    assert_eq!(topics(&gateway, "dc", &[]), "logs/a/debug");
}

#[test]
fn a_filter_does_not_take_a_property_for_the_topic() {
    let gateway = outage();
    let disguised = |topic, other: &str| Message {
        user: vec![("topic".into(), other.into())],
        ..Message::new(topic, "x", 1)
    };
    publish(&gateway, [disguised("sensors/meter", "sensors/debug"), disguised("sensors/debug", "other")]);

    gateway.run(&["queue", "purge", "dc", "--filter", "sensors/debug"]);
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/meter");
}

#[test]
fn the_http_api_takes_a_filter() {
    let gateway = outage();
    publish_to(&gateway, "sensors/meter sensors/debug");

    for route in ["messages", "export"] {
        let body = gateway.get(&format!("/api/v1/queues/dc/{route}?filter=%2B/debug")).1;
        assert!(body.contains("sensors/debug") && !body.contains("sensors/meter"), "{body}");
    }
    assert_eq!(post(&gateway, "/queues/matching/purge?queue=dc&filter=%2B/debug").1["found"]["done"], 1);
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/meter");
}

#[test]
fn an_invalid_filter_deletes_nothing() {
    let gateway = outage();
    publish_to(&gateway, "sensors/meter");

    for filter in ["", "sensors/#/a", "sensors+", "$share/g/sensors/#"] {
        let done = gateway.run(&["queue", "purge", "dc", "--filter", filter]);
        assert!(done.status.code() == Some(2) && done.output.contains("filter"), "{}", done.output);
    }
    assert_eq!(post(&gateway, "/queues/matching/purge?queue=dc&filter=").0, 400);
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/meter");
}

#[test]
fn a_mistake_in_a_selector_stops_a_change_but_only_warns_a_reader() {
    let gateway = outage();
    publish_to(&gateway, "alarms/fire sensors/meter");

    for (selector, right) in [
        ("topic NOT LIKE 'alarms/#'", "NOT LIKE 'alarms/%'"),
        ("topic NOT LIKE 'alarms/*'", "NOT LIKE 'alarms/%'"),
        ("timestamp > 2026-03-01", "--since 2026-03-01"),
        ("dead-letter-reason IS NULL", "\"dead-letter-reason\""),
    ] {
        for (command, code) in [("purge", 2), ("move --to aside", 2), ("peek", 0), ("export", 0)] {
            let words: Vec<&str> = command.split(' ').collect();
            let done = gateway.run(&[&["queue"], &words[..], &["dc", "--where", selector]].concat());
            assert!(done.status.code() == Some(code) && done.output.contains(right), "{done:?}");
            assert_eq!(done.output.contains("sensors/meter"), code == 0, "{done:?}");
        }
    }
    let (code, refusal) = post(&gateway, "/queues/matching/purge?queue=dc&where=topic%3C%3E'alarms/%2B'");
    assert_eq!((code, &refusal["character"]), (400, &json!(8)));
    assert_eq!(topics(&gateway, "dc", &[]), "alarms/fire sensors/meter");
}

#[test]
fn the_advised_selector_spares_all_topics_of_the_filter() {
    let gateway = outage();
    publish_to(&gateway, "alarms alarms/hall/fire sensors/meter");

    let refusal = gateway.run(&["queue", "purge", "dc", "--where", "topic NOT LIKE 'alarms/#'"]).output;
    let advised = refusal.split_once("or write ").unwrap().1.split_once(" to exclude").unwrap().0;
    gateway.run(&["queue", "purge", "dc", "--where", advised]);
    assert_eq!(topics(&gateway, "dc", &[]), "alarms alarms/hall/fire");
}

#[test]
fn count_bounds_a_purge_or_a_move() {
    let gateway = outage();
    let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
    dash.subscribe("levels", 1).unwrap();
    dash.disconnect().unwrap();
    for topic in ["$queue/jobs", "levels"] {
        publish(&gateway, vec![Message::new(topic, "x", 1); 20]);
    }

    for request in ["purge?queue=jobs", "move?queue=jobs&to=aside", "purge?queue=$client/dash"] {
        for count in [0, 5] {
            let answer = post(&gateway, &format!("/queues/matching/{request}&count={count}")).1;
            assert_eq!(answer["found"]["done"], count, "{request}");
        }
    }
    assert_eq!(export(&gateway, "jobs", &[]).len(), 10);
}

#[test]
fn a_move_says_when_it_has_created_its_target() {
    let gateway = outage();
    for expected in ["1 messages\nCreated the queue \"aside\".\n", "1 messages\n"] {
        publish_to(&gateway, "sensors/meter");
        assert_eq!(gateway.run(&["queue", "move", "dc", "--to", "aside"]).output, expected);
    }
    assert_eq!(gateway.run(&["queue", "move", "aside", "--to", "dc"]).output, "2 messages\n");
}

#[test]
fn a_filtered_peek_does_not_take_what_it_shows_for_the_total() {
    let Some(()) = needs::terminal() else { return };
    let gateway = outage();
    publish_to(&gateway, "sensors/a sensors/a sensors/a sensors/b sensors/fast");

    let peek = ["peek", "dc", "--filter", "sensors/a", "--count", "2"];
    assert!(gateway.run(&[&["queue"], &peek[..]].concat()).output.starts_with("3 messages wait\n"));
    type_in(&gateway, &peek).shows(&["At least 2 matches among 5 messages."]);
    type_in(&gateway, &peek[..4]).shows(&["\n3 matches among 5 messages."]);
}

#[test]
fn the_time_that_a_peek_prints_selects_its_message() {
    let Some(()) = needs::terminal() else { return };
    let gateway = outage();
    publish_to(&gateway, "sensors/valve");

    let screen = type_in(&gateway, &["peek", "dc"]).shows(&["  sensors/valve"]);
    let time = screen.lines().find_map(|line| line.split_once("  sensors/valve")).unwrap().0;
    assert_eq!(topics(&gateway, "dc", &["--since", time]), "sensors/valve");
    assert_eq!(topics(&gateway, "dc", &["--until", time]), "");
}
