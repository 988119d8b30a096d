//! Each way to a message or an act, against a right that is kept, was never there, was withdrawn by a reload,
//! and was withdrawn before a restart.
//!
//! A way does what it can while the right may still be there. It returns the rest, which runs after the
//! change and says whether the way has led to its goal.

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::admin::web_access::{OURS, Site, Stream};
use crate::broker::access::{Place, passwd, reload};
use crate::harness::{Client, Filter, Login, Message, PATIENCE, Version, Will, eventually};
use crate::stomp::client::Stomp;

/// Root may do everything. Without more rules ann is an operator who may read `end`, write below `open/`, and
/// nothing else.
const BASE: &str = "allow write open/#\nallow all # user root\nallow all $queue/# user root\nallow read end\nallow all $queue/# user gone\n\
                    group operators root ann\n";
/// What is withdrawn, beside the user `gone`.
const RIGHTS: &str = "allow all t/# user ann\nallow all $queue/# user ann\ngroup operators olga\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Right {
    Kept,
    NeverThere,
    WithdrawnByReload,
    WithdrawnBeforeRestart,
}

type Rest = Box<dyn FnOnce(&Site) -> bool>;
type Way = fn(&Site) -> Rest;

const WAYS: [(&str, Way); 19] = [
    ("publish", |_| Box::new(|site| publish(site, "ann", &Message::new("t/publish", "x", 1)))),
    ("STOMP SEND", |_| Box::new(|site| stomp(site, "ann", &["SEND\ndestination:/queue/send"]).is_some())),
    ("STOMP SUBSCRIBE", |_| {
        Box::new(|site| stomp(site, "ann", &["SUBSCRIBE\nid:1\ndestination:/queue/send"]).is_some())
    }),
    ("subscription", |site| subscription(site, "t/live", "t/live", false)),
    ("wide filter", |site| subscription(site, "#", "t/wide", false)),
    ("shared subscription", |site| subscription(site, "$share/g/t/shared", "t/shared", false)),
    ("message that waits", |site| subscription(site, "t/waits", "t/waits", true)),
    ("retained message", retained),
    ("will", |site| will(site, "ann")),
    ("will of a deleted user", |site| will(site, "gone")),
    ("open transaction", open_transaction),
    ("prepared transaction", prepared_transaction),
    ("prepared transaction with many topics on disk", large_prepared_transaction),
    ("login", |_| Box::new(|site| login("gone", "login").open(site.gateway.address()).is_ok())),
    ("publish in the web UI", |_| {
        act("ann", "POST /api/v1/publish", json!({ "topic": "t/ui", "text": "x" }))
    }),
    ("import", |_| act("ann", "POST /api/v1/queues/in/import", json!({ "topic": "t", "payload": "x" }))),
    ("move", move_messages),
    ("operator's request", |_| act("olga", "GET /api/v1/users", Value::Null)),
    ("operator's stream", watch),
];

fn run(right: Right) {
    let place =
        Place::new().users_stored_with(&["root", "ann", "olga", "gone"], &[]).rules(&[BASE, RIGHTS].concat());
    let place = place.config("[admin]\noperators = ['group operators']\n[limits]\nwill_grace = '1s'\ntransaction_bytes_max = '8KiB'\n");
    let (options, folder) = place.options();
    let withdraw = |folder: &std::path::Path| {
        std::fs::write(folder.join("acl"), BASE).unwrap();
        passwd(folder, &["-D", "passwords", "gone"], "");
    };
    if right == Right::NeverThere {
        withdraw(folder.path());
    }
    let mut site = Site::start_in(options, folder, None);
    let rests = WAYS.map(|(name, way)| (name, way(&site)));
    if matches!(right, Right::WithdrawnByReload | Right::WithdrawnBeforeRestart) {
        withdraw(site.gateway.folder());
    }
    if right == Right::WithdrawnBeforeRestart {
        site.gateway.kill();
        site.gateway.restart();
        site.await_page();
    } else {
        reload(&site.gateway);
    }
    let wrong =
        rests.into_iter().filter_map(|(name, rest)| (rest(&site) != (right == Right::Kept)).then_some(name));
    assert_eq!(wrong.collect::<Vec<_>>(), [""; 0], "{right:?}");
}

#[test]
fn every_way_works_with_a_right_that_is_kept() {
    run(Right::Kept);
}

#[test]
fn no_way_works_with_a_right_that_was_never_there() {
    run(Right::NeverThere);
}

#[test]
fn no_way_works_with_a_right_that_a_reload_has_withdrawn() {
    run(Right::WithdrawnByReload);
}

#[test]
fn no_way_works_with_a_right_that_was_withdrawn_before_a_restart() {
    run(Right::WithdrawnBeforeRestart);
}

#[test]
fn only_its_own_user_decides_a_prepared_transaction_after_a_restart_too_and_the_log_says_who() {
    let place = Place::new().users_stored_with(&["ann", "bob"], &[]);
    let (options, folder) = place.options();
    let mut site = Site::start_in(options, folder, None);
    assert!(stomp(&site, "ann", &PREPARE).is_some());
    for _ in 0..2 {
        for decision in ["ABORT\ntransaction:t\nxid:order-1", COMMIT] {
            assert!(stomp(&site, "bob", &[decision]).is_none(), "{decision}");
        }
        site.gateway.await_line(&["may not roll back", "order-1", "bob"]);
        site.gateway.kill();
        site.gateway.restart();
    }
    assert!(stomp(&site, "ann", &[COMMIT]).is_some() && has_messages(&site, "prepared"));
    site.gateway.await_line(&["has committed", "order-1", "ann"]);
}

#[test]
fn an_operator_decides_the_prepared_transaction_of_a_user_and_the_log_says_so() {
    let (options, folder) = Place::new().users_stored_with(&["ann"], &[]).options();
    let site = Site::start_in(options, folder, None);
    assert!(stomp(&site, "ann", &PREPARE).is_some());
    let said = site.gateway.run(&["txn", "commit", "order-1"]).output;
    site.gateway.await_line(&["has committed the transaction order-1"]);
    assert!(has_messages(&site, "prepared"), "{said}");
}

#[test]
fn a_will_obeys_the_rules_of_the_reload_that_ends_its_connection() {
    let (options, folder) =
        Place::new().users_stored_with(&["ann"], &[]).rules("allow all $queue/#\n").options();
    let site = Site::start_in(options, folder, None);
    let mut clients = ["kept", "withdrawn"].map(|name| {
        let login = login("ann", name).will(Will::new(&format!("$queue/{name}"), "x", 1));
        login.open(site.gateway.address()).unwrap()
    });
    std::fs::write(site.gateway.folder().join("acl"), "allow all $queue/kept\n").unwrap();
    passwd(site.gateway.folder(), &["passwords", "ann"], "new\n");
    reload(&site.gateway);
    for client in &mut clients {
        drop(client.closed().unwrap());
    }
    assert!(has_messages(&site, "kept") && !has_messages(&site, "withdrawn"));
}

fn login(user: &str, client: &str) -> Login {
    Login::fresh(Version::V5, client).user(user, user)
}

fn publish(site: &Site, user: &str, message: &Message) -> bool {
    let mut client = login(user, &format!("publisher-{user}")).open(site.gateway.address()).unwrap();
    client.publish(message).unwrap() < 0x80
}

/// The client gets a message of this topic before one that is published to `end` now.
fn gets(site: &Site, client: &mut Client, topic: &str) -> bool {
    client.subscribe("end", 1).unwrap();
    assert!(publish(site, "root", &Message::new("end", topic, 1)));
    let mut is_there = false;
    loop {
        let message = client.message().unwrap();
        is_there |= message.topic == topic;
        if message.topic == "end" && message.text() == topic {
            client.unsubscribe(&["end"]).unwrap();
            return is_there;
        }
    }
}

fn subscription(site: &Site, filter: &str, topic: &'static str, publishes_before: bool) -> Rest {
    let login = Login::persistent(Version::V5, topic).user("ann", "ann");
    let mut client = login.open(site.gateway.address()).unwrap();
    client.subscribe_all(None, &[Filter::new(filter, 1)]).unwrap();
    client.disconnect().unwrap();
    let message = Message::new(topic, "x", 1);
    assert!(!publishes_before || publish(site, "root", &message));
    Box::new(move |site| {
        let mut client = login.open(site.gateway.address()).unwrap();
        assert!(publishes_before || publish(site, "root", &message));
        gets(site, &mut client, topic)
    })
}

fn retained(site: &Site) -> Rest {
    assert!(publish(site, "root", &Message::retained("t/retained", "x", 1)));
    Box::new(|site| {
        let mut client = login("ann", "retained").open(site.gateway.address()).unwrap();
        client.subscribe_all(None, &[Filter::new("#", 1)]).unwrap();
        gets(site, &mut client, "t/retained")
    })
}

fn has_messages(site: &Site, queue: &str) -> bool {
    let all: Value = serde_json::from_str(&site.gateway.get("/queues").1).unwrap();
    all["queues"].as_array().unwrap().iter().any(|one| one["name"] == queue && one["messages"] != 0)
}

fn will(site: &Site, user: &str) -> Rest {
    let with_will = |user: &str, name: &str, delay| {
        let will = Will::new(&format!("$queue/{name}"), "x", 1).with_delay(delay);
        login(user, name).expiry(60).will(will).ask(site.gateway.address()).unwrap()
    };
    // The sentinel's will is due later, whether a restart or the end of the connections starts the time.
    let name = format!("will-{user}");
    let sentinel = format!("sentinel-{user}");
    let clients = (with_will(user, &name, 0), with_will("root", &sentinel, 2));
    Box::new(move |site| {
        drop(clients);
        eventually("the sentinel's will", PATIENCE, || {
            has_messages(site, &sentinel).then_some(()).ok_or_else(String::new)
        });
        has_messages(site, &name)
    })
}

/// The frame gets its receipt.
fn is_accepted(client: &mut Stomp, head: &str) -> bool {
    client.try_send(format!("{head}\nreceipt:r\n\n\0"))
        && client.frame_within(PATIENCE).is_ok_and(|frame| frame.unwrap().command != "ERROR")
}

/// A connection all of whose frames were accepted.
fn stomp(site: &Site, user: &str, frames: &[&str]) -> Option<Stomp> {
    let connect = format!("CONNECT\naccept-version:1.2\nhost:h\nlogin:{user}\npasscode:{user}\n\n\0");
    let mut client = Stomp::with(site.gateway.stomp_address(), &connect);
    frames.iter().all(|frame| is_accepted(&mut client, frame)).then_some(client)
}

fn open_transaction(site: &Site) -> Rest {
    let client =
        stomp(site, "ann", &["BEGIN\ntransaction:t", "SEND\ndestination:/queue/open\ntransaction:t"]);
    Box::new(|site| {
        let is_committed = client.is_some_and(|mut client| is_accepted(&mut client, "COMMIT\ntransaction:t"));
        is_committed || has_messages(site, "open")
    })
}

const PREPARE: [&str; 3] = [
    "BEGIN\ntransaction:t\nxid:order-1",
    "SEND\ndestination:/queue/prepared\ntransaction:t",
    "COMMIT\ntransaction:t\nphase:prepare",
];
const COMMIT: &str = "COMMIT\ntransaction:t\nxid:order-1";

fn prepared_transaction(site: &Site) -> Rest {
    stomp(site, "ann", &PREPARE);
    Box::new(|site| stomp(site, "ann", &[COMMIT]).is_some() || has_messages(site, "prepared"))
}

/// Only the last of its twelve topics needs the right.
fn large_prepared_transaction(site: &Site) -> Rest {
    let pad = "x".repeat(9_000);
    let send = |destination: &str| format!("SEND\ndestination:{destination}\ntransaction:t\npad:{pad}");
    let mut frames = vec!["BEGIN\ntransaction:t\nxid:order-2".to_owned()];
    frames.extend((0..11).map(|n| send(&format!("/topic/open/{n}"))));
    frames.extend([send("/queue/large"), PREPARE[2].to_owned()]);
    stomp(site, "ann", &frames.iter().map(String::as_str).collect::<Vec<_>>());
    Box::new(|site| {
        stomp(site, "ann", &["COMMIT\ntransaction:t\nxid:order-2"]).is_some() || has_messages(site, "large")
    })
}

fn basic(user: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(format!("{user}:{user}")))
}

fn act(user: &'static str, request: &'static str, body: Value) -> Rest {
    Box::new(move |site| {
        let (code, _, answer) = site.ask(request, &[&basic(user), OURS], &body.to_string());
        assert!([200, 401, 403].contains(&code), "{request}: {code} {answer}");
        code == 200
    })
}

fn move_messages(site: &Site) -> Rest {
    assert!(publish(site, "root", &Message::new("$queue/from", "x", 1)));
    act("ann", "POST /api/v1/queues/from/move", json!({ "to": "to" }))
}

/// A response that goes on; `None`: it was refused.
pub(super) fn stream(site: &Site, path: &str, login: &str) -> Option<Box<dyn Stream>> {
    let mut stream = site.connect();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost:{}\r\n{login}\r\n\r\n", site.port).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    status.ends_with(b"200").then_some(stream)
}

fn watch(site: &Site) -> Rest {
    let stream = stream(site, "/api/v1/watch?filter=t/watched", &basic("olga"));
    Box::new(|site| {
        let Some(mut stream) = stream else { return false };
        assert!(publish(site, "root", &Message::new("t/watched", "x", 1)));
        let mut seen = String::new();
        let mut part = [0; 1024];
        while let Ok(count @ 1..) = stream.read(&mut part) {
            seen += &String::from_utf8_lossy(&part[..count]);
            if seen.contains("t/watched") {
                return true;
            }
        }
        false
    })
}
