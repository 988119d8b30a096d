//! A move or a purge reaches the queue that its name means, and is one action with one result.

use serde_json::json;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, admin, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{
    DEFAULTS, click, confirm, go, open_with_key, show, shows, sign_in, submit, text, with_operators,
    with_web_ui,
};

fn fill(gateway: &Gateway, topic: &str, count: usize) {
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    office.publish_all(vec![Message::new(topic, [b'x'; 1000], 1); count], 200).unwrap();
}

/// Opens the page of `queue`, and types the target of a move.
fn move_to(browser: &mut Browser, queue: &str, target: &str) {
    browser.value(&format!("location.hash = '#queue/' + encodeURIComponent({})", json!(queue)));
    browser.until(&format!("document.querySelector('h1')?.firstChild.data === {}", json!(queue)));
    shows(browser, "Move all to another queue");
    submit(browser, "document.querySelector('.move form')", &[("to", target)]);
}

/// The topic and the length of each named queue.
fn named_queues(gateway: &Gateway) -> Vec<(String, u64)> {
    let listed: serde_json::Value =
        serde_json::from_str(&gateway.run(&["queue", "list", "--json"]).output).unwrap();
    let queues = listed["queues"].as_array().unwrap().iter();
    queues
        .map(|queue| (queue["name"].as_str().unwrap().to_owned(), queue["messages"].as_u64().unwrap()))
        .collect()
}

#[test]
fn a_target_is_also_called_by_its_topic_and_its_destination() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut worker = Login::fresh(Version::V5, "worker").keep_alive(0).open(gateway.address()).unwrap();
    worker.subscribe("$queue/w", 1).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    // The last queue is one that earlier releases have made of such a target.
    for (queue, target) in [("dead-letters", "$queue/w"), ("jobs", "/queue/w "), ("$queue/w", "w")] {
        fill(&gateway, &format!("$queue/{queue}"), 2);
        move_to(&mut browser, queue, target);
        shows(&mut browser, "Moved 2 messages to the queue w.");
        for _ in 0..2 {
            assert_eq!(worker.message().unwrap().payload.len(), 1000);
        }
    }
    assert_eq!(named_queues(&gateway).len(), 4);
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}

#[test]
fn the_acl_judges_the_queue_that_a_name_means() {
    let Some(program) = chromium() else { return };
    let rules =
        "allow everything user pump\ndeny write $queue/closed user olga\nallow write $queue/# user olga\n";
    let (gateway, url) = with_operators(rules, "[[queue_def]]\nname = 'closed'\n");
    let mut pump = Login::fresh(Version::V5, "pump").user("pump", "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::new("$queue/jobs", "x", 1)).unwrap();
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#queues"));
    sign_in(&mut browser, "olga");

    move_to(&mut browser, "jobs", "/queue/closed");

    shows(&mut browser, "olga may not publish to $queue/closed,");
    assert_eq!(named_queues(&gateway), [("closed".to_owned(), 0), ("jobs".to_owned(), 1)]);
}

#[test]
fn a_move_creates_a_queue_only_after_a_question() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    fill(&gateway, "$queue/jobs", 2);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    move_to(&mut browser, "jobs", " ");
    assert_eq!(browser.value("document.querySelector('.move form').checkValidity()"), false);
    move_to(&mut browser, "jobs", "reveiw");
    shows(&mut browser, "Create the queue reveiw?");
    click(&mut browser, "Cancel");
    browser.until("document.querySelector('dialog') === null");
    move_to(&mut browser, "jobs", "review");
    click(&mut browser, "Create and move");

    shows(&mut browser, "Moved 2 messages to the queue review.");
    assert_eq!(named_queues(&gateway), [("jobs".to_owned(), 0), ("review".to_owned(), 2)]);
}

#[test]
fn the_routes_of_a_queue_take_its_topic() {
    let gateway = Gateway::start();
    let request =
        |line: &str, body: &str| admin::send(&gateway.folder().join("data/admin.sock"), line, body).unwrap();
    let path = "/api/v1/queues/%24queue%2Fjobs";

    assert_eq!(request(&format!("POST {path}/import"), r#"{"topic":"a","payload":"x"}"#).0, 200);
    assert_eq!(named_queues(&gateway), [("jobs".to_owned(), 1)]);
    for below in ["", "/messages", "/groups", "/export"] {
        assert_eq!(request(&format!("GET {path}{below}"), "").0, 200, "{below}");
    }
    assert_eq!(request(&format!("POST {path}/purge"), r#"{"name":"$queue/jobs"}"#).0, 200);
    assert_eq!(named_queues(&gateway), [("jobs".to_owned(), 0)]);
}

#[test]
fn a_long_move_shows_its_progress_and_has_one_result() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui("[[queue_def]]\nname = 'old'\n");
    fill(&gateway, "$queue/dead-letters", 2000);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    let may_leave = "dispatchEvent(new Event('beforeunload', { cancelable: true }))";

    // The third request waits for the test.
    browser.value(
        "window.steps = 0; window.truly = fetch; window.seen = new Promise((go) => { window.go = go; });
         window.fetch = async (url, options) => {
           if (url.endsWith('/move') && ++steps > 2) await seen;
           return truly(url, options);
         }; 0",
    );
    move_to(&mut browser, "dead-letters", "old");
    browser.until("steps === 3");
    let running = text(&mut browser);
    assert!(running.contains("Moving… ") && running.contains(" of 2,000."), "{running}");
    assert!(!running.contains("Moved "), "{running}");
    assert_eq!(browser.value(may_leave), false);
    show(&mut browser, "moving");
    browser.value("go()");

    shows(&mut browser, "Moved 2,000 messages to the queue old.");
    assert!(!text(&mut browser).contains("Moving… "));
    assert_eq!(browser.value(may_leave), true);
    gateway.await_line(&["has moved 2,000 messages of $queue/dead-letters to $queue/old in all"]);
    assert_eq!(gateway.log().matches("has moved").count(), 2, "{}", gateway.log());
}

#[test]
fn a_backlog_is_purged_in_one_step_and_stays_purged_after_a_kill() {
    let Some(program) = chromium() else { return };
    let mut gateway = with_web_ui(DEFAULTS);
    let mut worker =
        Login::fresh(Version::V5, "worker").keep_alive(0).receive_max(1).open(gateway.address()).unwrap();
    worker.subscribe("$queue/jobs", 1).unwrap();
    fill(&gateway, "$queue/jobs", 3001);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "queue/jobs");
    click(&mut browser, "Delete all…");
    confirm(&mut browser, "jobs", "Delete all");

    shows(&mut browser, "Deleted 3,000 messages. 1 message remains");
    let line = gateway.await_line(&["has deleted"]);
    assert!(line.ends_with("has deleted 3,000 messages of $queue/jobs"), "{line}");
    let figures = |gateway: &Gateway| gateway.status()["queues"][0].clone();
    let before = figures(&gateway);
    gateway.kill();
    gateway.restart();
    let after = figures(&gateway);
    assert_eq!((&after["messages"], &after["bytes"]), (&json!(1), &before["bytes"]));
}

#[test]
fn the_topic_of_a_queue_never_means_the_bridge_of_that_name() {
    let Some(program) = chromium() else { return };
    let bridge = |name: &str| {
        let url = format!("mqtt://127.0.0.1:{}", free_port());
        format!(
            "[[bridge]]\nname = '{name}'\nclient_id = '{name}'\nurl = '{url}'\nout = [{{ filter = 'plant/#' }}]\n"
        )
    };
    let jobs = "[[queue_def]]\nname = 'jobs'\nbind = ['plant/#']\n";
    let gateway = with_web_ui(&[jobs, &bridge("datacenter"), &bridge("cloud")].concat());
    fill(&gateway, "plant/level", 3);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    move_to(&mut browser, "jobs", "$queue/datacenter");
    click(&mut browser, "Create and move");
    shows(&mut browser, "Moved 3 messages to the queue datacenter.");
    go(&mut browser, "queues?find=$queue/data");
    shows(&mut browser, "1 queue with messages");
    shows(&mut browser, "datacenter named queue");

    let purged = gateway.run(&["queue", "purge", "$queue/cloud", "--yes"]);
    assert!(!purged.status.success(), "{}", purged.output);
    let moved = gateway.run(&["queue", "move", "$queue/datacenter", "--to", "/queue/cloud"]);
    assert_eq!(moved.output, "3 messages\nCreated the queue \"cloud\".\n");
    let lengths =
        [("$bridge/cloud", 3), ("$bridge/datacenter", 3), ("cloud", 3), ("datacenter", 0), ("jobs", 0)];
    let mut queues = named_queues(&gateway);
    queues.sort();
    assert_eq!(queues, lengths.map(|(name, length)| (name.to_owned(), length)));
}

#[test]
fn a_target_that_cannot_exist_is_refused_without_a_question() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    fill(&gateway, "$queue/jobs", 2);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    for (target, reason) in [
        ("w/#", "is invalid"),
        ("$bridge/nope", "bridge"),
        ("$queue/", "is invalid"),
        ("$client/x", "subscribing"),
    ] {
        move_to(&mut browser, "jobs", target);
        browser.until(&format!("state.error.includes({})", json!(reason)));
        assert_eq!(browser.value("document.querySelector('dialog')"), json!(null), "{target}");
    }
    assert_eq!(named_queues(&gateway), [("jobs".to_owned(), 2)]);
}

#[test]
fn a_running_move_is_stopped_from_any_tab_and_loses_nothing() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui("[[queue_def]]\nname = 'old'\n");
    fill(&gateway, "$queue/jobs", 2000);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    // The second request waits for the test.
    browser.value(
        "window.steps = 0; window.truly = fetch; window.seen = new Promise((go) => { window.go = go; });
         window.fetch = async (url, options) => {
           if (url.endsWith('/move') && ++steps > 1) await seen;
           return truly(url, options);
         }; 0",
    );
    move_to(&mut browser, "jobs", "old");
    browser.until("steps === 2");
    go(&mut browser, "devices");
    browser.until("document.querySelector('.move') === null");
    click(&mut browser, "Stop");
    browser.value("go()");

    shows(&mut browser, "messages remain: you have stopped it.");
    assert_eq!(browser.value("steps"), 2);
    let [(_, left), (_, moved)] = named_queues(&gateway)[..] else { panic!("two queues") };
    assert!(left > 0 && moved > 0 && left + moved == 2000, "{left} and {moved}");
}

#[test]
fn a_purge_deletes_only_what_its_dialog_has_counted_and_never_a_bridge_of_that_name() {
    let Some(program) = chromium() else { return };
    let bridge = "[[bridge]]\nname = 'dc'\nclient_id = 'site'\nout = [{ filter = 'plant/#' }]";
    let gateway = with_web_ui(&format!("{bridge}\nurl = 'mqtt://127.0.0.1:{}'", free_port()));
    fill(&gateway, "plant/level", 40);
    fill(&gateway, "$queue/dc", 3);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    go(&mut browser, "queue/dc");

    click(&mut browser, "Delete all…");
    shows(&mut browser, "deletes 3 messages");
    fill(&gateway, "$queue/dc", 2);
    confirm(&mut browser, "dc", "Delete all");
    shows(&mut browser, "Deleted 3 messages. 2 messages remain: 2 arrived meanwhile.");

    click(&mut browser, "Delete all…");
    shows(&mut browser, "deletes 2 messages");
    assert!(gateway.run(&["queue", "delete", "dc"]).status.success());
    confirm(&mut browser, "dc", "Delete all");
    shows(&mut browser, "no queue");
    assert_eq!(named_queues(&gateway), [("$bridge/dc".to_owned(), 40)]);

    let request = "POST /api/v1/queues/%24bridge%2Fdc/move";
    let (_, moved) =
        admin::send(&gateway.folder().join("data/admin.sock"), request, r#"{"to": "dc"}"#).unwrap();
    assert!(moved.contains(r#""to_kind":"queue""#), "{moved}");
    move_to(&mut browser, "dc", "$bridge/dc");
    shows(&mut browser, "Moved 40 messages to the bridge dc.");
    gateway.await_line(&["has moved 40 messages of $queue/dc to $bridge/dc"]);
}

#[test]
fn a_bridges_bare_name_as_source_and_target_moves_nothing() {
    let bridge = format!(
        "[[bridge]]\nname = 'dc'\nclient_id = 'g'\nurl = 'mqtt://127.0.0.1:{}'\n[[bridge.out]]\nfilter = 'a'\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&bridge).start();
    fill(&gateway, "a", 3);

    let socket = gateway.folder().join("data/admin.sock");
    let (_, body) = admin::send(&socket, "POST /api/v1/queues/dc/move", r#"{"to":"dc"}"#).unwrap();
    assert!(body.contains("the queue that it is in"), "{body}");
    assert_eq!(named_queues(&gateway), [("$bridge/dc".to_owned(), 3)]);
}
