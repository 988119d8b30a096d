//! Named queues, by MQTT and by the command line.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use tidegate_mqtt::{PacketType, ReasonCode};

use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, SHORT, Version, eventually, run_program,
};

const QUEUE: &str = "$queue/jobs";

fn client(gateway: &Gateway, id: &str) -> Client {
    Login::fresh(Version::V5, id).open(gateway.address()).unwrap()
}

fn worker(gateway: &Gateway, id: &str) -> Client {
    let mut worker = client(gateway, id);
    worker.subscribe(QUEUE, 1).unwrap();
    worker
}

fn jobs(topic: &str, range: std::ops::Range<u32>) -> impl Iterator<Item = Message> {
    range.map(move |n| Message::new(topic, n.to_string(), 1))
}

/// Runs `tidegate` on the gateway's folder; its answer as JSON.
fn tidegate(gateway: &Gateway, arguments: &[&str]) -> Value {
    let folder = gateway.folder().join("data").to_str().unwrap().to_owned();
    let all: Vec<&str> = arguments.iter().copied().chain(["--json", "--data-dir", &folder]).collect();
    let done = run_program(&all, Path::new(&folder));
    assert!(done.status.success(), "{arguments:?}: {done:?}");
    serde_json::from_str(&done.output).unwrap()
}

#[test]
fn a_message_waits_in_its_queue_for_the_first_worker_across_kill_9() {
    let mut gateway = Gateway::start();
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..50), 50).unwrap();
    gateway.kill();
    gateway.restart();
    let mut worker = worker(&gateway, "worker");
    for n in 0..50 {
        let message = worker.message().unwrap();
        assert_eq!((message.text(), message.topic.as_str()), (n.to_string(), QUEUE));
    }
    assert!(worker.message_within(SHORT).unwrap().is_none());
}

#[test]
fn workers_compete_whether_they_subscribe_plainly_or_as_a_group() {
    let gateway = Gateway::start();
    let mut workers = [worker(&gateway, "a"), client(&gateway, "b")];
    workers[1].subscribe("$share/any/$queue/jobs", 1).unwrap();
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..100), 50).unwrap();
    let mut seen = BTreeSet::new();
    let mut shares = [0, 0];
    eventually("all jobs", PATIENCE, || {
        for (share, worker) in shares.iter_mut().zip(workers.iter_mut()) {
            while let Some(message) = worker.message_within(SHORT).unwrap() {
                *share += 1;
                assert!(seen.insert(message.text()), "{} came twice", message.text());
            }
        }
        if seen.len() == 100 { Ok(()) } else { Err(format!("{} of 100", seen.len())) }
    });
    assert!(shares.iter().all(|share| *share > 0), "{shares:?}");
}

#[test]
fn what_a_worker_took_and_did_not_acknowledge_goes_to_the_next_in_order_and_flagged() {
    let mut gateway = Gateway::start();
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..10), 10).unwrap();
    let mut first = worker(&gateway, "first");
    for _ in 0..4 {
        first.take().unwrap();
    }
    drop(first);
    let mut second = worker(&gateway, "second");
    let taken: Vec<Message> = (0..10).map(|_| second.message().unwrap()).collect();
    let texts: Vec<_> = taken.iter().map(Message::text).collect();
    assert_eq!(texts, (0..10).map(|n| n.to_string()).collect::<Vec<_>>());
    assert!(taken[..4].iter().all(|message| message.dup), "{taken:?}");
    gateway.stop();
}

#[test]
fn devices_fill_a_bound_queue_by_plain_publishing() {
    let config = "[[queue_def]]\nname = 'orders'\nbind = ['factory/+/orders']\n";
    let mut gateway = GatewayOptions::new().config(config).start();
    client(&gateway, "device").publish_all(jobs("factory/7/orders", 0..5), 5).unwrap();
    gateway.kill();
    gateway.restart();
    let mut worker = client(&gateway, "worker");
    worker.subscribe("$queue/orders", 1).unwrap();
    for n in 0..5 {
        let message = worker.message().unwrap();
        assert_eq!((message.text(), message.topic.as_str()), (n.to_string(), "factory/7/orders"));
    }
}

#[test]
fn a_refused_message_is_a_dead_letter_that_an_operator_finds_and_returns() {
    let gateway = Gateway::start();
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..2), 2).unwrap();
    let mut picky = worker(&gateway, "picky");
    for _ in 0..2 {
        let message = picky.take().unwrap();
        picky.ack_with(PacketType::Puback, message.id, ReasonCode::UnspecifiedError).unwrap();
    }
    picky.ping().unwrap();
    drop(picky);
    let shown = tidegate(&gateway, &["queue", "show", "dead-letters"]);
    assert_eq!(shown["queues"][0]["messages"], 2, "{shown}");
    let peeked = tidegate(&gateway, &["queue", "peek", "dead-letters", "--count", "1"]);
    let properties = &peeked["messages"][0][0]["properties"];
    assert_eq!(properties[0], serde_json::json!(["dead-letter-origin", "jobs"]), "{peeked}");
    assert_eq!(properties[1], serde_json::json!(["dead-letter-reason", "rejected"]));
    let moved = tidegate(&gateway, &["queue", "move", "dead-letters"]);
    assert_eq!(moved["progress"], serde_json::json!([2, 0]));
    let mut patient = worker(&gateway, "patient");
    assert_eq!([(); 2].map(|()| patient.message().unwrap().text()), ["0", "1"]);
}

#[test]
fn an_operator_empties_and_ends_a_queue() {
    let gateway = Gateway::start();
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..3000), 500).unwrap();
    assert_eq!(tidegate(&gateway, &["queue", "purge", "jobs"])["progress"], serde_json::json!([3000, 0]));
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..3), 3).unwrap();
    assert_eq!(tidegate(&gateway, &["queue", "delete", "jobs"])["progress"], serde_json::json!([3, 0]));
    assert_eq!(tidegate(&gateway, &["queue", "list"])["queues"], serde_json::json!([]));
    assert_eq!(tidegate(&gateway, &["txn", "list"])["transactions"], serde_json::json!([]));
}

#[test]
fn a_question_writes_nothing_and_an_order_does_not_wait_for_a_store_that_has_time() {
    let gateway = GatewayOptions::new().config("[store]\nlinger = \"60s\"\n").start();
    client(&gateway, "publisher").publish_all(jobs(QUEUE, 0..20), 20).unwrap();
    let mut worker = worker(&gateway, "worker");
    for _ in 0..20 {
        drop(worker.message().unwrap());
    }
    eventually("the acknowledgements are there", PATIENCE, || {
        let lines = tidegate(&gateway, &["queue", "list"]);
        if lines["queues"][0]["messages"] == 0 { Ok(()) } else { Err(lines.to_string()) }
    });
    let commits = || gateway.status()["store"]["commits"].as_u64().unwrap();
    let before = commits();
    for _ in 0..5 {
        tidegate(&gateway, &["queue", "list"]);
        tidegate(&gateway, &["queue", "peek", "jobs"]);
        tidegate(&gateway, &["txn", "list"]);
    }
    assert_eq!(commits(), before, "what the worker took may still wait to be written");
    tidegate(&gateway, &["queue", "purge", "jobs", "--yes"]);
    assert!(commits() > before);
}

/// Runs `tidegate` on the gateway's folder as a person does: whether it succeeded, and what it wrote.
fn typed(gateway: &Gateway, arguments: &[&str]) -> (Option<i32>, String) {
    let folder = gateway.folder().join("data").to_str().unwrap().to_owned();
    let done = run_program(&[arguments, &["--data-dir", &folder]].concat(), Path::new(&folder));
    (done.status.code(), done.output)
}

/// Fills the queue "orders" with numbers, from these machines by turns.
fn orders(machines: &[&str], count: usize) -> Gateway {
    let config = "[[queue_def]]\nname = 'orders'\nbind = ['factory/+']\n[[queue_def]]\nname = 'aside'\n";
    let gateway = GatewayOptions::new().config(config).start();
    let message =
        |n: usize| Message::new(&format!("factory/{}", machines[n % machines.len()]), n.to_string(), 1);
    client(&gateway, "device").publish_all((0..count).map(message), 500).unwrap();
    gateway
}

fn waiting(gateway: &Gateway, queue: &str) -> u64 {
    tidegate(gateway, &["queue", "show", queue])["queues"][0]["messages"].as_u64().unwrap()
}

#[test]
fn an_operator_finds_moves_and_removes_just_the_messages_of_one_machine() {
    let gateway = orders(&["press-1", "press-2", "press-3", "mill-1"], 4000);
    let mill = "topic = 'factory/mill-1'";
    let seen =
        tidegate(&gateway, &["queue", "peek", "orders", "--where", mill, "--count", "600", "--since", "1h"]);
    let texts: Vec<&str> =
        seen["messages"][0].as_array().unwrap().iter().map(|m| m["text"].as_str().unwrap()).collect();
    let expected: Vec<String> = (0..600).map(|n| (4 * n + 3).to_string()).collect();
    assert_eq!(texts, expected);
    let moved = tidegate(&gateway, &["queue", "move", "orders", "--to", "aside", "--where", mill]);
    assert_eq!(moved["progress"], serde_json::json!([1000, 0]));
    assert_eq!((waiting(&gateway, "orders"), waiting(&gateway, "aside")), (3000, 1000));
    let purged =
        tidegate(&gateway, &["queue", "purge", "orders", "--where", "topic LIKE '%-2'", "--until", "0s"]);
    assert_eq!(purged["progress"], serde_json::json!([1000, 0]));
    let none = tidegate(&gateway, &["queue", "purge", "orders", "--until", "1h"]);
    assert_eq!(none["progress"], serde_json::json!([0, 0]));
    let (code, lines) =
        typed(&gateway, &["queue", "export", "orders", "--where", "topic = 'factory/press-3'"]);
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((code, lines.len(), &lines[999]["payload"]), (Some(0), 1000, &Value::from("3998")));
    let mut worker = client(&gateway, "worker");
    worker.subscribe("$queue/orders", 1).unwrap();
    for n in (0..4000).filter(|n| n % 4 == 0 || n % 4 == 2) {
        assert_eq!(worker.message().unwrap().text(), n.to_string(), "the others are there, in order");
    }
}

#[test]
fn what_a_consumer_has_is_not_taken_from_it_by_a_search() {
    let mut gateway = orders(&["a"], 1200);
    let mut worker = client(&gateway, "worker");
    worker.subscribe("$queue/orders", 1).unwrap();
    let taken: Vec<Message> = (0..5).map(|_| worker.take().unwrap()).collect();
    let purged = tidegate(&gateway, &["queue", "purge", "orders", "--where", "topic = 'factory/a'"]);
    let purged = purged["progress"][0].as_u64().unwrap();
    assert_eq!(purged + waiting(&gateway, "orders"), 1200);
    assert!(purged <= 1195, "{purged}");
    for message in &taken {
        worker.ack(PacketType::Puback, message.id).unwrap();
    }
    worker.ping().unwrap();
    drop(worker);
    gateway.kill();
    gateway.restart();
    let (code, found) = typed(&gateway, &["store", "verify"]);
    assert_eq!(code, Some(0), "{found}");
}

#[test]
fn an_order_that_is_refused_says_why_in_a_sentence() {
    let gateway = orders(&["a"], 1);
    for arguments in [
        &["queue", "purge", "nowhere", "--where", "topic = 'factory/a'"][..],
        &["queue", "move", "nowhere", "--to", "orders", "--since", "1h"],
        &["queue", "purge", "nowhere"],
    ] {
        let (code, text) = typed(&gateway, arguments);
        assert_eq!((code, &*text), (Some(1), "tidegate: there is no queue of that name\n"));
    }
}

#[test]
fn a_condition_that_cannot_be_understood_is_shown_with_its_place() {
    let gateway = orders(&["a"], 1);
    let (code, text) = typed(&gateway, &["queue", "purge", "orders", "--where", "size > AND x"]);
    assert_eq!(code, Some(2));
    assert!(text.contains("invalid at character 8") && text.contains("  size > AND x\n         ^"), "{text}");
    let (code, text) = typed(&gateway, &["queue", "peek", "orders", "--since", "yesterday"]);
    assert!(code == Some(2) && text.contains("yesterday") && text.contains("2h"), "{text}");
    let (status, body) = gateway.get("/queues/matching/search?queue=orders&where=size%20%3E");
    let body: Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, &body["character"]), (400, &Value::from(7)), "{body}");
    assert_eq!(waiting(&gateway, "orders"), 1);
}
