//! The question of a purge counts what will go, and only that goes.

use super::*;
use crate::harness::{PATIENCE, eventually};

/// Types a purge of `dc`, and waits for a question that counts `count`.
fn ask(gateway: &Gateway, conditions: &[&str], count: &str) -> Desk {
    let desk = type_in(gateway, &[&["purge", "dc"], conditions].concat());
    let question = unwrapped(&desk.shows(&["[y/N]"]));
    let overview: Value = serde_json::from_str(&gateway.get("/api/v1/overview").1).unwrap();
    let name = overview["gateway"]["name"].as_str().unwrap();
    let queue = if overview["bridges"][0].is_null() { "dc" } else { "$bridge/dc" };
    let expected = format!("delete {count} in \"{queue}\" on the gateway \"{name}\"?");
    assert!(question.contains(&expected), "{question}");
    desk
}

#[test]
fn what_arrives_during_the_question_stays_in_every_queue_of_a_bridge() {
    let Some(()) = needs::terminal() else { return };
    for (conditions, count, left) in [
        (&[][..], "4 of 4 messages", "alarms/a sensors/a sensors/fast logs/a logs/fast"),
        (
            &["--filter", "+/a"],
            "2 of 4 messages",
            "alarms/a sensors/b sensors/a sensors/fast sensors/fast logs/a logs/fast",
        ),
    ] {
        let gateway = outage();
        publish_to(&gateway, "alarms/a sensors/a sensors/b sensors/fast");

        let mut desk = ask(&gateway, conditions, count);
        publish_to(&gateway, "alarms/a sensors/a sensors/fast logs/a logs/fast");
        desk.press("y\n");
        desk.shows(&["Deleted"]);
        assert_eq!(topics(&gateway, "dc", &[]), left);
    }
}

#[test]
fn a_message_that_reaches_the_age_during_the_question_stays() {
    let Some(()) = needs::terminal() else { return };
    let gateway = outage();
    let file = gateway.folder().join("old");
    std::fs::write(&file, r#"{"topic":"sensors/old","payload":"x","published":1700000000000}"#).unwrap();
    assert!(gateway.run(&["queue", "import", "dc", file.to_str().unwrap()]).status.success());
    publish_to(&gateway, "sensors/a");

    // On a loaded machine the message may be old enough when it is counted.
    let mut desk = type_in(&gateway, &["purge", "dc", "--until", "2s"]);
    let is_counted = unwrapped(&desk.shows(&["[y/N]"])).contains("delete 2 of 2");
    eventually("the age", PATIENCE, || {
        let body = gateway.get("/queues/matching/search?queue=dc&until=2s").1;
        if body.contains("sensors/a") { Ok(()) } else { Err(body) }
    });
    desk.press("y\n");
    desk.shows(&["Deleted"]);
    assert_eq!(topics(&gateway, "dc", &[]).is_empty(), is_counted);
}

#[test]
fn an_answer_after_a_restart_deletes_nothing() {
    let Some(()) = needs::terminal() else { return };
    let mut gateway = outage();
    publish_to(&gateway, "sensors/a sensors/fast");
    let mut desk = ask(&gateway, &[], "2 of 2 messages");

    gateway.kill();
    gateway.restart();
    gateway.await_failed_link("dc");
    publish_to(&gateway, "sensors/fast");
    desk.press("y\n");
    desk.shows(&["has restarted"]);
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/a sensors/fast");
}

#[test]
fn an_answer_after_a_reload_deletes_nothing() {
    let Some(()) = needs::terminal() else { return };
    let gateway = outage();
    publish_to(&gateway, "sensors/a logs/a");
    let mut desk = ask(&gateway, &[], "2 of 2 messages");

    assert!(gateway.run(&["reload"]).status.success());
    desk.press("y\n");
    desk.shows(&["was reloaded"]);
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/a logs/a");

    let mut desk = ask(&gateway, &[], "2 of 2 messages");
    desk.press("y\n");
    desk.shows(&["Deleted 2 messages."]);
}

#[test]
fn a_purge_without_a_match_does_not_ask() {
    let Some(()) = needs::terminal() else { return };
    let gateway = outage();
    publish_to(&gateway, "sensors/a");

    let desk = type_in(&gateway, &["purge", "dc", "--filter", "logs/#"]);
    assert!(!desk.shows(&["no match among 1 message"]).contains("[y/N]"));
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/a");
}

#[test]
fn a_queue_that_is_created_anew_during_the_question_keeps_its_messages() {
    let Some(()) = needs::terminal() else { return };
    let gateway = Gateway::start();
    publish_to(&gateway, "$queue/dc $queue/dc");
    let mut desk = ask(&gateway, &[], "2 of 2 messages");

    assert!(gateway.run(&["queue", "delete", "dc"]).status.success());
    publish_to(&gateway, "$queue/dc");
    desk.press("y\n");
    desk.shows(&["Deleted 0 messages."]);
    assert_eq!(topics(&gateway, "dc", &[]), "$queue/dc");
}

#[test]
fn a_no_or_an_interrupt_deletes_nothing() {
    let Some(()) = needs::terminal() else { return };
    let gateway = outage();
    publish_to(&gateway, "sensors/a sensors/b");

    for keys in ["n\n", "\x03"] {
        let mut desk = ask(&gateway, &["--filter", "sensors/a"], "1 of 2 messages");
        desk.press(keys);
        desk.shows(&[if keys == "n\n" { "nothing was deleted" } else { "^C" }]);
    }
    assert_eq!(topics(&gateway, "dc", &[]), "sensors/a sensors/b");
}
