//! Each action says what it has done, and why it has left the rest.

use serde_json::json;

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{
    DEFAULTS, click, confirm, go, open_with_key, show, shows, sign_in, submit, text, with_operators,
    with_web_ui,
};
use crate::stomp::client::Stomp;

const RULES: &str =
    "allow everything user pump\nallow write plant/# user olga\nallow write $queue/open user olga\n";

fn publish(device: &mut Client, topic: &str, count: usize) {
    device.publish_all(vec![Message::new(topic, "x", 1); count], 50).unwrap();
}

/// Adds a dead letter for each topic and origin.
fn import_letters(gateway: &Gateway, letters: &[(&str, Option<&str>)]) {
    let line = |(topic, origin): &(&str, Option<&str>)| {
        let properties = Vec::from_iter(origin.map(|origin| ["dead-letter-origin", origin]));
        format!("{}\n", json!({ "topic": topic, "payload": "x", "properties": properties }))
    };
    let file = gateway.folder().join("letters");
    std::fs::write(&file, letters.iter().map(line).collect::<String>()).unwrap();
    assert!(gateway.run(&["queue", "import", "dead-letters", file.to_str().unwrap()]).status.success());
}

#[test]
fn a_session_is_deleted_although_messages_arrive_for_it() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut logger = Login::persistent(Version::V5, "logger").open(gateway.address()).unwrap();
    logger.subscribe("plant/#", 1).unwrap();
    logger.disconnect().unwrap();
    let mut pump = Login::fresh(Version::V5, "pump").keep_alive(0).open(gateway.address()).unwrap();
    publish(&mut pump, "plant/level", 3);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "device/logger");
    click(&mut browser, "Delete session…");
    shows(&mut browser, "This permanently deletes 3 queued messages");
    let question = text(&mut browser);
    publish(&mut pump, "plant/level", 4);
    confirm(&mut browser, "logger", "Delete session");

    shows(&mut browser, "Deleted the session of logger and 7 messages.");
    assert!(question.contains("Messages that arrive for it until you confirm are deleted too."));
    assert_eq!(gateway.status()["sessions"]["disconnected"], 0);
}

#[test]
fn a_purge_counts_the_jobs_that_a_worker_keeps() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    publish(&mut Login::fresh(Version::V5, "office").open(gateway.address()).unwrap(), "$queue/jobs", 60);
    let mut worker = Stomp::open(gateway.stomp_address());
    worker.subscribe_to("jobs", "/queue/jobs", "ack:client\nprefetch-count:10\n");
    worker.messages(10);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "queue/jobs");
    click(&mut browser, "Delete all…");
    shows(&mut browser, "This permanently deletes 50 messages.");
    confirm(&mut browser, "jobs", "Delete all");

    shows(
        &mut browser,
        "Deleted 50 messages. 10 messages remain: 10 in flight until a consumer acknowledges them.",
    );
    show(&mut browser, "purged");
}

#[test]
fn of_the_retained_messages_those_are_deleted_that_the_acl_allows() {
    let Some(program) = chromium() else { return };
    let (gateway, url) = with_operators(RULES, "");
    let mut pump = Login::fresh(Version::V5, "pump").user("pump", "pump").open(gateway.address()).unwrap();
    for (level, count) in [("hall", 210), ("plant", 230), ("yard", 14)] {
        pump.publish_all((0..count).map(|n| Message::retained(&format!("{level}/{n}"), "x", 1)), 50).unwrap();
    }
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#retained?filter=%23"));
    sign_in(&mut browser, "olga");

    click(&mut browser, "Delete all matching…");
    confirm(&mut browser, "#", "Delete 454 retained messages");

    shows(
        &mut browser,
        "Deleted 230 retained messages. 224 remain: the ACL does not let you write their topics.",
    );
    assert_eq!(gateway.run(&["retained", "list"]).output.lines().count(), 224);
    click(&mut browser, "Delete…");
    click(&mut browser, "Delete");
    shows(&mut browser, "The user olga may not publish to hall/");
}

#[test]
fn dead_letters_return_only_to_where_the_operator_may_write() {
    let Some(program) = chromium() else { return };
    let bridge = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\n\
         out = [{{ filter = 'plant/#' }}, {{ filter = 'hall/#' }}]\n",
        free_port()
    );
    let (gateway, url) = with_operators(RULES, &bridge);
    let origins =
        [("plant/a", "jobs"), ("hall/a", "open"), ("plant/b", "$bridge/dc"), ("hall/b", "$bridge/dc")];
    import_letters(&gateway, &origins.map(|(topic, origin)| (topic, Some(origin))));
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#queue/dead-letters"));
    sign_in(&mut browser, "olga");

    click(&mut browser, "Move all 4 back");

    shows(&mut browser, "2 messages remain: this gateway's ACL does not let you write to $queue/jobs");
    shows(&mut browser, "Moved 2 messages back.");
    let left = gateway.run(&["queue", "peek", "dead-letters"]).output;
    assert!(left.contains("plant/a") && left.contains("hall/b"), "{left}");
}

#[test]
fn a_dead_letter_without_an_origin_can_be_moved_to_a_queue() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    import_letters(&gateway, &[("plant/a", None)]);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "queue/dead-letters");
    shows(&mut browser, "Move all to another queue");
    submit(&mut browser, "document.querySelector('.move form')", &[("to", "review")]);
    click(&mut browser, "Create and move");

    shows(&mut browser, "Moved 1 message to the queue review.");
    assert!(gateway.run(&["queue", "peek", "review"]).output.contains("plant/a"));
}

#[test]
fn a_message_that_becomes_a_dead_letter_again_is_counted_once_also_after_a_restart() {
    let Some(program) = chromium() else { return };
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("acl"), "allow read #\n").unwrap();
    let central = GatewayOptions::new().config("[access]\nacl_file = 'acl'\n").start_in(folder);
    let mut gateway = with_web_ui(&format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\nout = [{{ filter = 'plant/#' }}]\n",
        central.address()
    ));
    let await_rejections = |gateway: &Gateway, count: u64| {
        gateway.await_status("dead letters", |status| {
            (status["bridges"][0]["ledger"]["dead_letters"] == count).then_some(())
        });
    };
    publish(&mut Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap(), "plant/level", 5);
    await_rejections(&gateway, 5);
    let mut browser = Browser::start(program);

    // The counters begin anew at the restart.
    for rejections in [10, 5] {
        browser.open("about:blank");
        open_with_key(&mut browser, &gateway);
        go(&mut browser, "queue/dead-letters");
        click(&mut browser, "Move all 5 back");
        await_rejections(&gateway, rejections);
        go(&mut browser, "bridge/dc");
        shows(&mut browser, "Queued\t0\nDead letters\t5");
        shows(&mut browser, "Accepted for forwarding\t5");
        go(&mut browser, "overview");
        shows(&mut browser, " 5 dead-lettered");
        assert!(gateway.run(&["status"]).output.contains(" 5 moved to dead letters"));
        gateway.stop();
        gateway.restart();
    }
}
