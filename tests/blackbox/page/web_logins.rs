//! People who log in with a password: users, rules, the log and a device, as an operator sees them.

use serde_json::json;
use tidegate_access::password::{PasswordHash, SALT_BYTES};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::states::HOSTILE;
use crate::page::{click, go, open_with_key, show, shows, sign_in, submit, text};

/// A gateway with users, each of whom has its name as its password, and its page's port.
fn gateway() -> (Gateway, u16) {
    let folder = tempfile::tempdir().unwrap();
    let users = ["ann", "pump-3", "zigbee2mqtt", HOSTILE];
    let line = |user: &&str| format!("{user}:{}\n", PasswordHash::create(user.as_bytes(), &[7; SALT_BYTES]));
    std::fs::write(folder.path().join("passwords"), users.iter().map(line).collect::<String>()).unwrap();
    let rules = "group devices pump-3 zigbee2mqtt\nallow write plant/# group devices\nallow all # user ann\n";
    std::fs::write(folder.path().join("acl"), rules).unwrap();
    let port = free_port();
    let config = "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n[admin]\noperators = ['ann']\nname = 'Pier 7 pumping station'\n";
    let options = GatewayOptions::new().config(config).set(&format!("admin.http=127.0.0.1:{port}"));
    (options.start_in(folder), port)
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
    browser.until("document.querySelector('.alert')?.innerText === 'Unknown user or wrong password'");
    assert_eq!(browser.value("document.forms[0].elements.user.value"), "ann", "what was typed stays");
    submit(&mut browser, "document.forms[0]", &[("user", "ann"), ("password", "ann")]);
    browser.until("document.querySelector('.users li') !== null");
    assert!(browser.value("document.body.innerText").to_string().contains(HOSTILE));
    submit(
        &mut browser,
        "document.querySelector('.check-acl form')",
        &[("user", "pump-3"), ("topic", "plant/pump/3")],
    );
    browser.until("document.querySelectorAll('.check-acl li .pill').length === 2");
    assert_eq!(browser.value("document.querySelector('.check-acl li .pill').innerText"), "allowed");
    show(&mut browser, "access");

    submit(&mut browser, "document.querySelector('.password form')", &[("name", "zigbee2mqtt")]);
    shows(&mut browser, "No client is connected with this user now.");
    click(&mut browser, "Change password");
    browser.until("document.querySelector('.outcome code') !== null");
    let made = browser.value("document.querySelector('.outcome code').innerText");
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
    browser.until("document.querySelector('h1')?.innerText === 'pump-3 connected'");
    show(&mut browser, "device");
    click(&mut browser, "Disconnect…");
    shows(&mut browser, "This disconnects 1 client.");
    pump.ping().unwrap();
    click(&mut browser, "Disconnect");
    pump.closed().unwrap();
    assert_eq!(browser.value("document.images.length"), 0, "a name became markup");
    let others: Vec<&String> =
        browser.complaints.iter().filter(|text| !text.contains("status of 401")).collect();
    assert!(others.is_empty(), "{others:?}");
}

#[test]
fn a_change_of_a_shared_user_says_how_many_devices_it_locks_out_and_asks_first() {
    let Some(program) = chromium() else { return };
    let (gateway, _) = gateway();
    let login = |n: u32| Login::persistent(Version::V5, &format!("meter-{n}")).user("pump-3", "pump-3");
    let mut meters: Vec<_> = (0..4).map(|n| login(n).open(gateway.address()).unwrap()).collect();
    meters.pop().unwrap().disconnect().unwrap();
    gateway
        .await_status("an offline session", |status| (status["sessions"]["disconnected"] == 1).then_some(()));
    let mut browser = Browser::start(program);
    browser.look(390, 844, "light");
    open_with_key(&mut browser, &gateway);
    let impact = "This disconnects 3 clients now. 1 offline client uses this user too.";

    browser.value("location.hash = '#access?find=pump'");
    click(&mut browser, "Delete…");
    shows(&mut browser, impact);
    click(&mut browser, "Cancel");
    browser.until("document.querySelector('dialog') === null");

    browser.value("location.hash = '#access/pump-3'");
    browser.until("document.querySelector('.password input')?.value === 'pump-3'");
    click(&mut browser, "Set password");
    shows(&mut browser, impact);
    click(&mut browser, "Lock out 4 clients");
    assert_eq!(browser.value("document.querySelector('dialog').open"), true, "the name must be typed");
    for meter in &mut meters {
        meter.ping().unwrap();
    }
    browser.value("document.getElementById('name').focus()");
    browser.call("Input.insertText", json!({ "text": "pump-3" }));
    click(&mut browser, "Lock out 4 clients");
    shows(&mut browser, "The new password of pump-3");
    browser.value("location.hash = '#devices?user=pump-3&connected=true'");
    shows(&mut browser, "No client matches.");
}

#[test]
fn a_new_user_leaves_an_edited_acl_unapplied_and_the_page_says_that_the_file_differs() {
    const DIFFERS: &str = "The ACL file differs from the one in force.";
    let Some(program) = chromium() else { return };
    let (gateway, port) = gateway();
    let mut pump =
        Login::fresh(Version::V5, "pump-3").user("pump-3", "pump-3").open(gateway.address()).unwrap();
    let mut may_publish = || pump.publish(&Message::new("plant/pump/3", "42", 1)).unwrap() < 0x80;
    let mut browser = Browser::start(program);
    browser.open(&format!("http://127.0.0.1:{port}/"));
    sign_in(&mut browser, "ann");
    go(&mut browser, "access");
    shows(&mut browser, "Add a user");
    assert!(!text(&mut browser).contains(DIFFERS));

    std::fs::write(gateway.folder().join("acl"), "allow all # user ann\n").unwrap();
    submit(
        &mut browser,
        "document.querySelector('.password form')",
        &[("name", "valve"), ("password", "valve")],
    );
    shows(&mut browser, "The password of valve is set");
    Login::fresh(Version::V5, "valve").user("valve", "valve").open(gateway.address()).unwrap();
    assert!(may_publish());
    shows(&mut browser, DIFFERS);
    submit(
        &mut browser,
        "document.querySelector('.check-acl form')",
        &[("user", "pump-3"), ("topic", "plant/a")],
    );
    shows(&mut browser, "This holds for the ACL in force.");

    assert!(gateway.run(&["reload"]).status.success());
    browser.until(&format!("!document.body.innerText.includes({})", json!(DIFFERS)));
    assert!(!may_publish());
}
