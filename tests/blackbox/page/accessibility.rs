//! The page for people who come back to it, who use the keyboard alone, and who need large letters.

use serde_json::json;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{open_with_key, shows};

/// Its name differs from others at its end alone.
const LONG: &str = "window-contact-on-the-left-of-the-cellar-of-the-old-brewery-17";

fn gateway() -> (Gateway, u16) {
    let port = free_port();
    let config = "[[queue_def]]\nname = 'orders'\nbind = ['orders']\n";
    (GatewayOptions::new().config(config).set(&format!("admin.http=127.0.0.1:{port}")).start(), port)
}

fn press(browser: &mut Browser, key: &str, code: u32, text: &str) {
    for kind in ["keyDown", "keyUp"] {
        let key = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
        browser.call("Input.dispatchKeyEvent", key);
    }
}

const SHOWN: &str = "document.getElementById('main').innerText";

#[test]
fn a_new_key_opens_the_page_where_it_is_open_already_and_a_restart_is_told_as_what_it_is() {
    let Some(program) = chromium() else { return };
    let (mut gateway, port) = gateway();
    let mut browser = Browser::start(program);
    browser.look(390, 844, "light");
    browser.open(&format!("http://127.0.0.1:{port}/#devices"));
    browser.until(&format!("{SHOWN}.includes('Sign in with the key')"));
    open_with_key(&mut browser, &gateway);
    browser.value("location.hash = '#devices'");
    browser.until(&format!("{SHOWN}.includes('No client is connected')"));

    gateway.kill();
    browser.until("document.querySelector('.alert') !== null");
    let said = browser.value("[...document.querySelectorAll('.alert')].map((one) => one.innerText).join()");
    assert!(
        said.as_str().is_some_and(|said| said.starts_with("No response from the gateway since ")),
        "{said}"
    );
    gateway.restart();
    browser.until(&format!("{SHOWN}.includes('You were signed out')"));
    assert_eq!(browser.value("document.querySelectorAll('.alert').length"), 0);
    open_with_key(&mut browser, &gateway);
    browser.until("state.login.rights === 'operator' && !state.ended");
}

#[test]
fn after_a_restart_the_log_begins_with_the_first_line_of_the_new_process() {
    let Some(program) = chromium() else { return };
    let (mut gateway, _) = gateway();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    browser.value("location.hash = '#log'");
    browser.until("log.lines.length > 0");
    gateway.kill();
    // As if the first process had said little.
    browser.value("log.next = 1");
    gateway.restart();
    browser.until(&format!("{SHOWN}.includes('You were signed out')"));
    open_with_key(&mut browser, &gateway);
    browser.value("log.lines.seen = true; location.hash = '#log'");
    browser.until("log.lines.seen !== true");
    let numbers = browser.value("log.lines.map((one) => one.number)");
    let numbers: Vec<u64> = numbers.as_array().unwrap().iter().filter_map(|one| one.as_u64()).collect();
    assert!(numbers[0] == 1 && numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
}

/// Keeps the next answer to a question with this text back, until the page calls `release()`.
fn delay_answer(browser: &mut Browser, text: &str) {
    browser.value(&format!(
        "{{ const truly = fetch; window.release = null; window.fetch = (url, options) => {{
             if (!url.includes('{text}')) return truly(url, options);
             window.fetch = truly;
             return truly(url).then((answer) => new Promise((done) => {{ release = () => done(answer); }}));
         }}; window.late = load(); }} 0"
    ));
    browser.until("release !== null");
}

#[test]
fn a_late_answer_doubles_no_line_replaces_no_newer_one_and_signs_nobody_out() {
    let Some(program) = chromium() else { return };
    let (gateway, _) = gateway();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    // From here on only the test asks.
    browser.value("poll().then(() => void Object.defineProperty(document, 'hidden', { value: true }))");

    browser.value("history.replaceState(null, '', '#log')");
    delay_answer(&mut browser, "log?");
    let is_in_order = "log.lines.length > 0 && log.lines.every((one, at) => one.number === at + 1)";
    assert_eq!(
        browser.value(&format!("load().then(release).then(() => late).then(() => {is_in_order})")),
        true
    );

    browser.value("history.replaceState(null, '', '#devices')");
    delay_answer(&mut browser, "clients?");
    let _device = Login::fresh(Version::V5, LONG).open(gateway.address()).unwrap();
    let rows = "document.querySelectorAll('.list tbody tr').length";
    browser.until(&format!("load().then(() => {rows} === 1)"));
    assert_eq!(browser.value(&format!("release(); late.then(() => {rows})")), 1);

    // An answer may come between a change of the address and the event that tells of it.
    let drawn = browser.value(&format!("history.replaceState(null, '', '#queue/orders'); draw(); {SHOWN}"));
    assert_eq!(drawn, "Loading…");

    browser.value("history.replaceState(null, '', '#queues')");
    browser.call("Network.clearBrowserCookies", json!({}));
    delay_answer(&mut browser, "queues?");
    browser.value("state.login.rights = null");
    open_with_key(&mut browser, &gateway);
    assert_eq!(browser.value("release(); late.then(() => state.login.rights)"), "operator");
}

#[test]
fn messages_that_are_refused_again_are_put_back_once() {
    let Some(program) = chromium() else { return };
    let (gateway, _) = gateway();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    // As many come back as are moved.
    let answer = "Response.json({ moved: 500, left: 500 })";
    let fetch = format!("async (url, options) => options.method ? (asked++, {answer}) : truly(url, options)");
    browser.value(&format!("window.asked = 0; window.truly = fetch; window.fetch = {fetch}; 0"));
    browser.value("drain('queues/x/move', {}).then(() => { window.ended = asked; }); 0");
    browser.until("window.ended !== undefined");
    assert_eq!(browser.value("ended"), 2);
}

#[test]
fn the_keyboard_alone_and_large_letters_reach_everything() {
    let Some(program) = chromium() else { return };
    let (gateway, _) = gateway();
    let mut device = Login::fresh(Version::V5, LONG).open(gateway.address()).unwrap();
    device.publish(&Message::new("orders", "order 4711", 1)).unwrap();
    let mut browser = Browser::start(program);
    // What a phone has left when its text is enlarged by a fifth.
    browser.look(320, 640, "light");
    open_with_key(&mut browser, &gateway);
    browser.until("state.login.rights === 'operator' && document.querySelector('nav a') !== null");
    let last = "Math.max(...[...document.querySelectorAll('nav a')].map((one) => one.getBoundingClientRect().right))";
    assert!(browser.value(last).as_f64().is_some_and(|right| right <= 320.0), "a page cannot be reached");

    browser.value("location.hash = '#devices'");
    browser.until("document.getElementById('find-devices') !== null");
    let name = "(({ right, bottom }, cell) => right <= cell.right + 1 && bottom <= cell.bottom + 1)\
                (document.querySelector('td a').getBoundingClientRect(), document.querySelector('td').getBoundingClientRect())";
    assert_eq!(browser.value(name), true, "the end of a name cannot be read");

    // A search is for the gateway, which may know more devices than it lists.
    browser.value("document.getElementById('find-devices').focus()");
    browser.call("Input.insertText", json!({ "text": "brewery" }));
    browser.until(
        "performance.getEntriesByType('resource').some((one) => one.name.includes('clients?find=brewery&'))",
    );
    browser.until("document.querySelector('.list h2').innerText === '1 found'");

    browser.value("location.hash = '#queue/orders'");
    let label = |label: &str| format!("document.activeElement.innerText === '{label}'");
    let button = "[...document.querySelectorAll('button')].find((one) => one.innerText === 'Delete all…')";
    browser.until(&format!("{button} !== undefined"));
    browser.value(&format!("{button}.focus()"));
    press(&mut browser, "Enter", 13, "\r");
    browser.until("document.activeElement.id === 'name'");
    shows(&mut browser, "This permanently deletes 1 message.");
    press(&mut browser, "Tab", 9, "");
    press(&mut browser, "Tab", 9, "");
    assert_eq!(browser.value(&label("Cancel")), true);
    press(&mut browser, "Enter", 13, "\r");
    browser.until(&label("Delete all…"));
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}
