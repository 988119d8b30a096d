//! The page of a queue, and its buttons that purge it and move dead letters back.

use serde_json::{Value, json};

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{click, go, open_with_key, shows};
use crate::stomp::client::Stomp;
use crate::stomp::delays::{LONG_DELAY, pause_queues};

/// A gateway whose bridge is offline.
fn gateway() -> Gateway {
    gateway_bridged_to(free_port())
}

fn gateway_bridged_to(port: u16) -> Gateway {
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{port}'\nclient_id = 'site'\nout = [{{ filter = 'plant/#' }}]\n"
    );
    GatewayOptions::new().config(&config).set(&format!("admin.http=127.0.0.1:{}", free_port())).start()
}

fn fill(gateway: &Gateway, topic: &str, count: usize) -> Client {
    let mut device = Login::fresh(Version::V5, "").open(gateway.address()).unwrap();
    device.publish_all(vec![Message::new(topic, [b'x'; 1000], 1); count], 50).unwrap();
    device
}

/// Adds dead letters of the bridge: for each topic so many.
fn import_letters(gateway: &Gateway, topics: &[(&str, usize)]) {
    let letters = topics.iter().map(|&(topic, count)| {
        let properties = [["dead-letter-origin", "$bridge/dc"], ["dead-letter-reason", "poison"]];
        let letter = json!({ "topic": topic, "payload": "x".repeat(1000), "properties": properties });
        format!("{letter}\n").repeat(count)
    });
    let file = gateway.folder().join("letters");
    std::fs::write(&file, letters.collect::<String>()).unwrap();
    assert!(gateway.run(&["queue", "import", "dead-letters", file.to_str().unwrap()]).status.success());
}

/// Waits until the queue has `count` messages, and returns its status.
fn await_messages(gateway: &Gateway, name: &str, count: u64) -> Value {
    gateway.await_status(&format!("{count} messages in {name}"), |status| {
        let queue = status["queues"].as_array()?.iter().find(|queue| queue["name"] == name);
        let queue = queue.cloned().unwrap_or_default();
        (queue["messages"].as_u64().unwrap_or(0) == count).then_some(queue)
    })
}

/// Opens the dialog of a purge, and types the queue's name.
fn prepare_purge(browser: &mut Browser, name: &str) {
    browser.value(&format!("location.hash = '#queue/' + encodeURIComponent({})", json!(name)));
    click(browser, "Delete all…");
    shows(browser, "This permanently deletes");
    browser.value("document.getElementById('name').focus()");
    browser.call("Input.insertText", json!({ "text": name }));
}

#[test]
fn one_click_purges_a_backlog_on_disk_although_a_device_publishes() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    fill(&gateway, "$queue/jobs", 10);
    let mut device = fill(&gateway, "plant/level", 3000);
    assert_eq!(await_messages(&gateway, "$bridge/dc", 3000)["spilled"], true);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    prepare_purge(&mut browser, "$bridge/dc");
    let reading = Message::new("plant/level", "21.5", 1);
    device.publish(&reading).unwrap();
    click(&mut browser, "Delete all");
    shows(&mut browser, "Deleted 3,000 messages. 1 message remains: 1 arrived meanwhile.");
    assert_eq!(browser.value("state.error"), "");
    device.publish(&reading).unwrap();
    await_messages(&gateway, "$bridge/dc", 2);
    await_messages(&gateway, "$queue/jobs", 10);
}

#[test]
fn one_click_purges_a_session_behind_the_messages_that_await_a_resend() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    let mut pump = Login::persistent(Version::V5, "pump").open(gateway.address()).unwrap();
    pump.subscribe("plant/valve", 1).unwrap();
    fill(&gateway, "plant/valve", 1);
    pump.take().unwrap();
    pump.disconnect().unwrap();
    fill(&gateway, "plant/valve", 899);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    prepare_purge(&mut browser, "$client/pump");
    shows(&mut browser, "Messages, in queue order");
    click(&mut browser, "Delete all");
    shows(
        &mut browser,
        "Deleted 899 messages. 1 message remains: what was already sent cannot be withdrawn.",
    );
    await_messages(&gateway, "pump", 1);
    await_messages(&gateway, "$bridge/dc", 900);
}

#[test]
fn the_queue_of_a_clean_session_shows_only_its_figures() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    let mut screen = Login::fresh(Version::V5, "screen").open(gateway.address()).unwrap();
    screen.subscribe("plant/level", 1).unwrap();
    fill(&gateway, "plant/level", 2);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#queue/' + encodeURIComponent('$client/screen')");
    shows(&mut browser, "In flight: 2.");
    shows(&mut browser, "The session is not persistent");
}

#[test]
fn one_click_moves_back_dead_letters_that_are_on_disk() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    fill(&gateway, "$queue/jobs", 900);
    let mut worker = Stomp::open(gateway.stomp_address());
    worker.subscribe("1", "jobs", "client-individual");
    for _ in 0..900 {
        let job = worker.message();
        worker.send(format!("NACK\nid:{}\nrequeue:false\n\n\0", job.header("ack")));
    }
    worker.disconnect();
    assert_eq!(await_messages(&gateway, "$queue/dead-letters", 900)["in_memory_bytes"], 0);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#queue/dead-letters'");
    click(&mut browser, "Move all 900 back");
    await_messages(&gateway, "$queue/jobs", 900);
    await_messages(&gateway, "$queue/dead-letters", 0);
    assert_eq!(browser.value("state.error"), "");
}

#[test]
fn one_click_moves_back_dead_letters_from_behind_some_that_cannot_move() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    // No rule of the bridge matches `debug`. Those letters fill several pages before each of the others.
    import_letters(&gateway, &[("debug", 600), ("plant/level", 20)].repeat(2));
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#queue/dead-letters'");
    click(&mut browser, "Move all 1,240 back");
    shows(&mut browser, "1,200 messages remain: no `out` rule of that bridge matches");
    await_messages(&gateway, "$bridge/dc", 40);
    await_messages(&gateway, "$queue/dead-letters", 1200);
}

#[test]
fn one_click_moves_a_dead_letter_once_although_the_central_broker_denies_it_again() {
    let Some(program) = chromium() else { return };
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("acl"), "allow read #\n").unwrap();
    let central = GatewayOptions::new().config("[access]\nacl_file = 'acl'\n").start_in(folder);
    let gateway = gateway_bridged_to(central.address().port());
    gateway.await_status("its bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    // No rule of the bridge matches `debug`.
    import_letters(&gateway, &[("plant/pump", 5), ("debug", 1200)]);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    // The second request waits until the five are dead letters again.
    browser.value(
        "window.steps = 0; window.truly = fetch; window.denied = new Promise((go) => { window.go = go; });
         window.fetch = async (url, options) => {
           if (url.endsWith('/move') && ++steps > 1) await denied;
           return truly(url, options);
         }; location.hash = '#queue/dead-letters'",
    );
    click(&mut browser, "Move all 1,205 back");
    browser.until("steps === 2");
    await_messages(&gateway, "$queue/dead-letters", 1205);
    browser.value("go()");

    shows(&mut browser, "1,205 messages remain: no `out` rule of that bridge matches");
    assert_eq!(gateway.log().matches("has moved").count(), 1, "{}", gateway.log());
}

#[test]
fn a_purge_that_cannot_finish_says_why() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    let mut worker = fill(&gateway, "$queue/jobs", 1);
    worker.subscribe("$queue/jobs", 1).unwrap();
    worker.take().unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    go(&mut browser, "queue/jobs");
    click(&mut browser, "Delete all…");
    shows(&mut browser, "All messages are in flight, and cannot be deleted.");

    // The consumer has left, so a new message is not in flight.
    drop(worker);
    fill(&gateway, "$queue/jobs", 1);
    shows(&mut browser, "Consumers: 0.");

    // Each step takes ten seconds, and only the third deletes a message.
    browser.value(
        "window.steps = 0; performance.now = () => steps * 10_000; window.truly = fetch;
         window.fetch = async (url, options) =>
           options.method ? Response.json({ deleted: +(++steps === 3), left: 7 }) : truly(url, options); 0",
    );
    prepare_purge(&mut browser, "jobs");
    click(&mut browser, "Delete all");
    shows(&mut browser, "Stopped after 30 s without progress, with 7 messages left.");
    assert_eq!(browser.value("steps"), 6);
}

#[test]
fn a_paused_queue_shows_how_many_messages_are_delayed() {
    let Some(program) = chromium() else { return };
    let gateway = GatewayOptions::new()
        .config(LONG_DELAY)
        .set(&format!("admin.http=127.0.0.1:{}", free_port()))
        .start();
    let _worker = pause_queues(&gateway);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    for (name, topic) in [("jobs", "$queue/jobs"), ("$client/dsub/billing", "bills")] {
        browser.value(&format!("location.hash = '#queue/' + encodeURIComponent({})", json!(name)));
        for text in [topic, "Delayed after a failure: 2.", "paused until a delay ends"] {
            shows(&mut browser, text);
        }
    }
}

#[test]
fn the_queued_messages_of_a_client_link_to_its_queue() {
    let Some(program) = chromium() else { return };
    let gateway = gateway();
    let mut pump = Login::persistent(Version::V5, "hall/pump").open(gateway.address()).unwrap();
    pump.subscribe("valve", 1).unwrap();
    pump.disconnect().unwrap();
    fill(&gateway, "valve", 3);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#device/' + encodeURIComponent('hall/pump')");
    shows(&mut browser, "3 messages (");
    browser.value("document.querySelector('dd a[href^=\"#queue/\"]').click()");
    shows(&mut browser, "Messages, in queue order");
}
