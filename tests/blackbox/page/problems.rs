//! The headline is the worst thing that is true now, and the explanations agree with the decisions.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{go, open_with_key, shows, text, with_web_ui};

pub(super) fn health(gateway: &Gateway) -> Value {
    serde_json::from_str::<Value>(&gateway.get("/api/v1/overview?history=0").1).unwrap()["health"].take()
}

fn headline_begins(browser: &mut Browser, start: &str) {
    browser.until(&format!("document.querySelector('h1')?.innerText.startsWith({}) === true", json!(start)));
}

/// A gateway whose bridge `dc` has the shards `a` and `b`, and their central brokers.
fn with_shards() -> (Gateway, [Gateway; 2]) {
    let brokers = [Gateway::start(), Gateway::start()];
    let mut config = "[[bridge]]\nname = 'dc'\nclient_id = 'site'\ndown_after = '1s'\nback_after = '1s'\n\
                      backoff_min = '50ms'\nbackoff_max = '200ms'\nout = [{ filter = 'plant/#' }]\n"
        .to_owned();
    for (name, broker) in ["a", "b"].iter().zip(&brokers) {
        config += &format!("[[bridge.upstream]]\nname = '{name}'\nurl = 'mqtt://{}'\n", broker.address());
    }
    let gateway = with_web_ui(&config);
    gateway.await_status("both shards", |status| {
        status["links"].as_array()?.iter().all(|link| link["state"] == "up").then_some(())
    });
    (gateway, brokers)
}

#[test]
fn a_queue_that_has_room_again_is_a_past_loss_below_the_headline() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui("[[queue_rule]]\nclient = '*'\nmessages_max = 3\noverflow = 'drop-tail'\n");
    let mut meter = Login::fresh(Version::V5, "meter").keep_alive(0).open(gateway.address()).unwrap();
    let mut overflow = |name: &str, count| {
        let mut client = Login::persistent(Version::V5, name).open(gateway.address()).unwrap();
        client.subscribe(name, 1).unwrap();
        client.disconnect().unwrap();
        meter.publish_all(vec![Message::new(name, "21.5", 1); count], 1).unwrap();
    };
    overflow("dash", 10);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    headline_begins(&mut browser, "The queue dash is full and drops messages");

    let mut dash = Login::persistent(Version::V5, "dash").keep_alive(0).open(gateway.address()).unwrap();
    for _ in 0..3 {
        dash.message().unwrap();
    }
    headline_begins(&mut browser, "Serving local clients");
    shows(&mut browser, "The queue dash dropped 7 messages");
    for shown in [text(&mut browser), gateway.run(&["status"]).output] {
        assert!(shown.contains("The last one was") && !shown.contains("is full"), "{shown}");
        assert!(!shown.contains("To keep more"), "{shown}");
    }
    let past = health(&gateway);
    assert_eq!([&past["state"], &past["problems"][0]["code"]], ["degraded", "dropping"]);
    assert_eq!(past["problems"][0]["tense"], "past");

    // A queue that is full now comes first, although it has dropped fewer.
    overflow("panel", 4);
    headline_begins(&mut browser, "The queue panel is full and drops messages");
    assert!(gateway.run(&["session", "end", "panel", "--yes"]).status.success());
    shows(&mut browser, "Local queues dropped 8 messages");
    headline_begins(&mut browser, "Serving local clients");
    dash.disconnect().unwrap();
    assert!(gateway.run(&["session", "end", "dash", "--yes"]).status.success());
    shows(&mut browser, "The deleted queues dash and panel dropped 8 messages");

    let intruder = Login::fresh(Version::V5, "$bridge/pump");
    for _ in 0..3 {
        assert!(intruder.ask(gateway.address()).unwrap().connack.reason >= 0x80);
    }
    headline_begins(&mut browser, "1 client cannot connect");
    shows(&mut browser, "dropped 8 messages");
    assert_eq!(browser.value("document.querySelectorAll('.dot.bad').length"), 0);
}

#[test]
fn a_shard_that_is_down_stands_above_a_client_id_that_was_used_twice() {
    let Some(program) = chromium() else { return };
    let (gateway, mut brokers) = with_shards();
    let twin = Login::fresh(Version::V5, "twin");
    let _twins: Vec<_> = (0..8).map(|_| twin.open(gateway.address()).unwrap()).collect();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    shows(&mut browser, "The client ID twin is used twice");

    brokers[1].stop();

    headline_begins(&mut browser, "Forwarding to 1 of 2 central brokers: dc/b uses the standby");
    assert!(gateway.run(&["status"]).output.contains("dc/b uses the standby"));
    shows(&mut browser, "twin");
}

#[test]
fn the_outage_of_a_shard_is_listed_once_and_apart_from_the_wait_for_its_failback() {
    let Some(program) = chromium() else { return };
    let (gateway, mut brokers) = with_shards();
    let shard = || {
        serde_json::from_str::<Value>(&gateway.get("/api/v1/bridges/dc").1).unwrap()["bridge"]["links"][1]
            .take()
    };
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    go(&mut browser, "bridge/dc");

    brokers[1].stop();
    shows(&mut browser, "dc/b on a standby");
    std::thread::sleep(Duration::from_secs(3));
    assert!(text(&mut browser).contains("ongoing"));
    brokers[1].restart();
    let back = eventually("the failback", PATIENCE, || {
        let shard = shard();
        let is_back = shard["state"] == "connected" && shard["primary_failed_since"].is_null();
        if is_back { Ok(shard) } else { Err(shard.to_string()) }
    });

    assert_eq!(back["outages_total"], 1, "{back}");
    assert!(back["outages"][0]["duration_ms"].as_u64() >= Some(4000), "{back}");
    assert!(back["outages"][0]["failback_wait_ms"].as_u64() >= Some(1000), "{back}");
    assert_eq!(back["activity"]["ended_outage_ms"], back["outages"][0]["duration_ms"]);
    shows(&mut browser, "of waiting for the failback");
    browser.until("!document.body.innerText.includes('ongoing')");
    assert_eq!(browser.value("document.querySelectorAll('.outages li').length"), 1);
}

#[test]
fn the_table_of_rules_has_the_priority_that_the_bridge_gives() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(&format!(
        "[[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = 'mqtt://127.0.0.1:{}'\n\
         out = [{{ filter = 'plant/#' }}, {{ filter = '+/alarms/#', priority = 'high' }},\n\
         {{ filter = 'plant/alarms/slow/#', priority = 'low' }}, {{ filter = 'plant/films/#', priority = 'low' }}]\n",
        free_port()
    ));
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    go(&mut browser, "bridge/dc");

    for (levels, priority) in [("plant/alarms/slow", "high"), ("plant/films", "low")] {
        let decided = gateway.run(&["bridge", "where", &format!("{levels}/1")]).output;
        assert!(decided.contains(&format!("priority  {priority}")), "{decided}");
        shows(&mut browser, &format!("{levels}/#\n{priority} priority"));
    }
}

#[test]
fn the_page_has_open_commands_and_their_outcomes_and_says_that_a_count_includes_expired_ones() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui("[[delivery_report]]\nfilter = '+/commands'\ntopic = 'reports'\n");
    let mut valve = Login::persistent(Version::V5, "valve").open(gateway.address()).unwrap();
    valve.subscribe("valve/commands", 1).unwrap();
    let mut sender = Login::fresh(Version::V5, "sender").keep_alive(0).open(gateway.address()).unwrap();
    let command = Message::new("valve/commands", "open", 1);
    sender.publish(&command).unwrap();
    valve.message().unwrap();
    valve.disconnect().unwrap();
    sender.publish(&command).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    browser.until(
        r"/Open\s+1\s+Reported as delivered\s+1/.test(document.querySelector('.commands')?.innerText)",
    );
    sender.publish_all(vec![Message { expiry: Some(1), ..command }; 20], 1).unwrap();
    go(&mut browser, "queue/%24client%2Fvalve");
    shows(&mut browser, "Expired messages are not listed.");
}

#[test]
fn a_held_port_of_the_web_ui_is_a_notice_and_stays_with_its_owner() {
    let port = free_port();
    let holder = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    let gateway = GatewayOptions::new().set(&format!("admin.http=127.0.0.1:{port}")).start();
    let held = health(&gateway);
    assert_eq!([&held["state"], &held["problems"][0]["code"]], ["ready", "web_ui_unbound"]);
    assert!(!gateway.run(&["open"]).output.contains("#key="));

    drop(holder);
    assert_eq!(health(&gateway)["problems"][0]["code"], "web_ui_unbound");
    std::net::TcpListener::bind(("127.0.0.1", port)).expect("the owner can start again");
}
