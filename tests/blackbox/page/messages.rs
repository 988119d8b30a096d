//! Messages on the page: those that pass, one that an operator sends, and those that are retained.

use std::time::Duration;

use crate::harness::{Deadline, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::states::HOSTILE;
use crate::page::{click, open_with_key, show, shows};

#[test]
fn messages_are_seen_as_they_pass_sent_and_deleted_and_nobody_watches_when_the_page_is_left() {
    let Some(program) = chromium() else { return };
    let port = free_port();
    let gateway =
        GatewayOptions::new().config("# defaults\n").set(&format!("admin.http=127.0.0.1:{port}")).start();
    let mut browser = Browser::start(program);
    browser.look(390, 844, "light");
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#messages'");
    shows(&mut browser, "No messages yet");
    browser.until("live.stream !== null");
    show(&mut browser, "messages-empty");
    let mut pump = Login::fresh(Version::V5, HOSTILE).open(gateway.address()).unwrap();
    let passing = [
        Message::new(HOSTILE, HOSTILE, 1),
        Message::new("plant/pump/3", r#"{"level":42.5,"unit":"cm","valve":"open"}"#, 1),
        Message::new("plant/\u{202e}evlav", "open", 1),
        Message::new("plant/camera", [0xff, 0xd8, 0xff, 0xe0], 1),
    ];
    let seen = "document.getElementById('main').innerText.includes('4 B of binary data: ffd8ffe0')";
    // Who has just begun to watch may miss the first ones. What comes too fast is left out, so each round
    // gets half a second.
    let mut next_round = Deadline::after(Duration::ZERO);
    eventually("the messages on the page", PATIENCE, || {
        if next_round.is_over() {
            for message in &passing {
                assert!(pump.publish(message).is_ok());
            }
            next_round = Deadline::after(Duration::from_millis(500));
        }
        if browser.value(seen) == true { Ok(()) } else { Err("the picture is not there".to_owned()) }
    });
    shows(&mut browser, r"plant/\u{202e}evlav");
    click(&mut browser, "Publish…");
    browser.until("document.querySelector('.publish form') !== null");
    browser.value("document.querySelector('.publish form').elements.topic.value = 'plant/mode'");
    browser.value("document.querySelector('.publish form').elements.text.value = 'night'");
    browser.value("document.querySelector('.publish form').elements.retain.checked = true");
    click(&mut browser, "Publish");
    shows(&mut browser, "Published. The topic has no subscribers.");
    shows(&mut browser, "plant/mode");
    assert_eq!(
        browser.value("document.querySelector('.publish form').elements.text.value"),
        "night",
        "it stays"
    );
    gateway.await_line(&[" INFO ", "has published a message of 5 bytes to plant/mode"]);
    show(&mut browser, "messages");
    browser.value("document.querySelector('.publish form').elements.topic.value = '$SYS/mode'");
    click(&mut browser, "Publish");
    shows(&mut browser, "Only the gateway itself publishes to $SYS/mode");
    let typed = "[...document.querySelector('.publish form').elements].map((one) => one.value).join(' ')";
    assert_eq!(browser.value(typed), "$SYS/mode night on ", "what was typed stays below the complaint");

    let turn = |browser: &mut Browser, is_hidden: bool| {
        browser.value(&format!(
            "void Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }})"
        ));
        browser.value("document.dispatchEvent(new Event('visibilitychange'))");
    };
    turn(&mut browser, true);
    browser.until("live.stream === null");
    turn(&mut browser, false);
    browser.until("live.stream !== null");

    browser.value("location.hash = '#retained'");
    browser.until("document.querySelector('.retained li') !== null && live.stream === null");
    show(&mut browser, "retained");
    click(&mut browser, "Delete…");
    shows(&mut browser, "Current subscribers of plant/mode receive an empty message.");
    click(&mut browser, "Delete");
    shows(&mut browser, "No retained message matches.");
    assert_eq!(gateway.run(&["retained", "list"]).output, "");

    let mut old = Login::fresh(Version::V5, "zigbee2mqtt").open(gateway.address()).unwrap();
    old.publish_all((0..300).map(|n| Message::retained(&format!("zigbee2mqtt/{n}"), "{}", 1)), 50).unwrap();
    old.publish(&Message::retained("hall/lamp", "on", 1)).unwrap();
    browser.value("location.hash = '#retained?filter=zigbee2mqtt/%23'");
    click(&mut browser, "Delete all matching…");
    shows(&mut browser, "Delete 300 retained messages?");
    show(&mut browser, "retained-delete");
    browser.value("document.getElementById('name').focus()");
    browser.call("Input.insertText", serde_json::json!({ "text": "zigbee2mqtt/#" }));
    click(&mut browser, "Delete 300 retained messages");
    shows(&mut browser, "No retained message matches.");
    assert_eq!(gateway.run(&["retained", "list"]).output.lines().count(), 1);
    assert_eq!(browser.value("document.images.length"), 0, "a name became markup");
    let others: Vec<&String> =
        browser.complaints.iter().filter(|text| !text.contains("status of 403")).collect();
    assert!(others.is_empty(), "{others:?}");
}
