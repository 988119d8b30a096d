//! People who log in with a password: users, rules, the log and a device, as an operator sees them.

use serde_json::json;
use tidegate_access::password::{SALT_BYTES, Stored};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::show;
use crate::page::states::HOSTILE;

/// A gateway with users, each of whom has its name as its password, and its page's port.
fn gateway() -> (Gateway, u16) {
    let folder = tempfile::tempdir().unwrap();
    let users = ["ann", "pump-3", "zigbee2mqtt", HOSTILE];
    let line = |user: &&str| format!("{user}:{}\n", Stored::create(user.as_bytes(), &[7; SALT_BYTES]));
    std::fs::write(folder.path().join("passwords"), users.iter().map(line).collect::<String>()).unwrap();
    let rules = "group devices pump-3 zigbee2mqtt\nallow write plant/# group devices\nallow all # user ann\n";
    std::fs::write(folder.path().join("acl"), rules).unwrap();
    let port = free_port();
    let config = "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n[admin]\noperators = ['ann']\nname = 'Pier 7 pumping station'\n";
    let options = GatewayOptions::new().config(config).set(&format!("admin.http=127.0.0.1:{port}"));
    (options.start_in(folder), port)
}

/// Types into the fields of a form and sends it, as a keyboard does.
fn submit(browser: &mut Browser, form: &str, fields: &[(&str, &str)]) {
    for (name, value) in fields {
        browser.value(&format!("{form}.elements[{}].value = {}", json!(name), json!(value)));
    }
    browser.value(&format!("{form}.requestSubmit()"));
}

#[test]
fn an_operator_logs_in_and_gives_a_device_a_new_password() {
    let Some(program) = chromium() else { return };
    let (gateway, port) = gateway();
    let device = |user: &str, password: &str| Login::fresh(Version::V5, user).user(user, password);
    let mut pump = device("pump-3", "pump-3").open(gateway.address()).unwrap();
    pump.publish(&Message::new("plant/pump/3", "42", 1)).unwrap();
    assert!(device("zigbee2mqtt", "old").ask(gateway.address()).unwrap().connack.reason != 0);

    let mut browser = Browser::start(program);
    browser.look(390, 844, "light");
    browser.open(&format!("http://127.0.0.1:{port}/#access"));
    browser.until("document.querySelector('input[name=password]') !== null");
    show(&mut browser, "sign-in");
    submit(&mut browser, "document.forms[0]", &[("user", "ann"), ("password", "wrong")]);
    browser.until(
        "document.querySelector('.lost:not([hidden])')?.innerText === 'Unknown user or wrong password'",
    );
    assert_eq!(browser.value("document.forms[0].elements.user.value"), "ann", "what was typed stays");
    submit(&mut browser, "document.forms[0]", &[("user", "ann"), ("password", "ann")]);
    browser.until("document.querySelector('.users li') !== null");
    assert!(browser.value("document.body.innerText").to_string().contains(HOSTILE));
    submit(
        &mut browser,
        "document.querySelector('.ask form')",
        &[("user", "pump-3"), ("topic", "plant/pump/3")],
    );
    browser.until("document.querySelectorAll('.ask li .pill').length === 2");
    assert_eq!(browser.value("document.querySelector('.ask li .pill').innerText"), "may");
    show(&mut browser, "access");

    submit(&mut browser, "document.querySelector('.add form')", &[("name", "zigbee2mqtt")]);
    browser.until("document.querySelector('.told code') !== null");
    let made = browser.value("document.querySelector('.told code').innerText");
    show(&mut browser, "password");
    device("zigbee2mqtt", made.as_str().unwrap()).open(gateway.address()).unwrap();

    browser.value("location.hash = '#log'");
    let told = "ann has set the password of the user zigbee2mqtt";
    browser.until(&format!(
        "[...document.querySelectorAll('.log li div')].some((one) => one.innerText.includes({}))",
        json!(told)
    ));
    show(&mut browser, "log");

    browser.value("location.hash = '#device/pump-3'");
    browser.until("document.querySelector('h1')?.innerText === 'pump-3'");
    show(&mut browser, "device");
    browser.value(
        "[...document.querySelectorAll('button')].find((one) => one.innerText === 'Disconnect').click()",
    );
    pump.closed().unwrap();
    assert_eq!(browser.value("document.images.length"), 0, "a name became markup");
    let others: Vec<&String> =
        browser.complaints.iter().filter(|text| !text.contains("status of 401")).collect();
    assert!(others.is_empty(), "{others:?}");
}
