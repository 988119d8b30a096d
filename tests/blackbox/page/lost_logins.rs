//! A login that ends while the web UI is open.

use serde_json::json;

use crate::broker::access::{passwd, reload};
use crate::harness::{Login, Message, PATIENCE, Version, eventually, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{go, shows, sign_in, text, with_operators};

const RULES: &str = "allow everything\n";

#[test]
#[ignore = "slow"]
fn every_view_tells_of_a_restart_and_goes_on_after_the_login() {
    let Some(program) = chromium() else { return };
    let config = format!(
        "[[queue_def]]\nname = 'orders'\n[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\n\
         out = [{{ filter = 'up/#' }}]\n",
        free_port()
    );
    let (mut gateway, url) = with_operators(RULES, &config);
    let pump = Login::persistent(Version::V5, "pump").user("pump", "pump");
    pump.open(gateway.address()).unwrap().publish(&Message::retained("plant/mode", "night", 1)).unwrap();
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#access"));
    sign_in(&mut browser, "ann");

    for (view, content) in [
        ("overview", "Local queues"),
        ("bridge/dc", "Bridge dc"),
        ("devices", "1 client"),
        ("device/pump", "Persistent"),
        ("retained", "night"),
        ("queues", "with messages"),
        ("queue/orders", "The queue is empty"),
        ("log", "ann has logged in"),
        ("access", "Users (3)"),
        ("messages", "No messages yet"),
    ] {
        go(&mut browser, view);
        shows(&mut browser, content);
        gateway.stop();
        gateway.restart();
        shows(&mut browser, "You were signed out: the gateway has restarted.");
        assert!(!text(&mut browser).contains(content), "{view}");
        sign_in(&mut browser, "ann");
        shows(&mut browser, content);
    }

    let mut pump = pump.open(gateway.address()).unwrap();
    eventually("a live message", PATIENCE, || {
        pump.publish(&Message::new("plant/level", "21.5", 1)).unwrap();
        let shown = text(&mut browser);
        if shown.contains("plant/level") { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn a_new_password_is_told_as_the_reason_for_the_end_of_a_login() {
    let Some(program) = chromium() else { return };
    let (gateway, url) = with_operators(RULES, "");
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#messages"));
    sign_in(&mut browser, "ann");
    shows(&mut browser, "No messages yet");

    passwd(gateway.folder(), &["passwords", "--batch"], "ann:another\n");
    reload(&gateway);

    shows(&mut browser, "You were signed out: your user has a new password.");
}

#[test]
fn a_first_request_that_gets_no_response_is_asked_again() {
    let Some(program) = chromium() else { return };
    let (_gateway, url) = with_operators(RULES, "");
    let mut browser = Browser::start(program);
    let source = "const truly = fetch;
        window.fetch = (url, { signal }) => new Promise((_, fail) => {
          window.fetch = truly;
          signal.onabort = fail;
        });";
    browser.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": source }));

    browser.open(&format!("{url}#devices"));
    sign_in(&mut browser, "ann");

    shows(&mut browser, "No client is connected");
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_key_expires_after_ten_minutes_and_a_login_after_twelve_hours() {
    use crate::page::{DEFAULTS, with_web_ui};

    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut browser = Browser::start(program);
    let [early, late] = [(); 2].map(|()| {
        let printed = gateway.run(&["open"]).output;
        printed.lines().map(str::trim).find(|line| line.starts_with("http://")).expect(&printed).to_owned()
    });

    gateway.shift_uptime(8 * 60);
    browser.open(&early);
    browser.until("document.querySelector('nav a') !== null && location.hash === ''");
    go(&mut browser, "log");
    shows(&mut browser, "has logged in");

    gateway.shift_uptime(10 * 60);
    browser.open(&late);
    browser.until("document.querySelector('.alert')?.innerText.includes('key') === true");

    gateway.shift_uptime(12 * 3600);
    go(&mut browser, "queues");
    shows(&mut browser, "There are no queues yet.");
    gateway.shift_uptime(12 * 3600 + 10 * 60);
    shows(&mut browser, "You were signed out: a login lasts for 12 hours.");
}
