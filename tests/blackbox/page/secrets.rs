//! Who gets to see a generated password, what a sign-out leaves behind, and the cookie.

use serde_json::json;

use crate::harness::{Login, Message, Version};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{click, go, shows, sign_in, sign_in_with, submit, text, with_operators};

const RULES: &str = "allow everything\n";

/// Gives a user who exists a generated password, and returns it.
fn generate(browser: &mut Browser, user: &str) -> String {
    browser.until("document.querySelector('.password form') !== null");
    submit(browser, "document.querySelector('.password form')", &[("name", user)]);
    click(browser, "Change password");
    browser.until("document.querySelector('.outcome code') !== null");
    browser.value("document.querySelector('.outcome code').innerText").as_str().unwrap().to_owned()
}

#[test]
fn the_next_operator_in_a_tab_does_not_see_a_generated_password() {
    let Some(program) = chromium() else { return };
    let (_gateway, url) = with_operators(RULES, "");
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#access"));
    sign_in(&mut browser, "ann");
    let password = generate(&mut browser, "pump");

    click(&mut browser, "Sign out");
    shows(&mut browser, "Without a password");
    assert!(!text(&mut browser).contains(&password));
    sign_in(&mut browser, "olga");

    shows(&mut browser, "Signed in as olga");
    assert!(!text(&mut browser).contains(&password));
}

#[test]
fn a_generated_password_is_in_sight_on_a_phone_and_outlasts_a_change_of_the_tab() {
    let Some(program) = chromium() else { return };
    let (_gateway, url) = with_operators(RULES, "");
    let mut browser = Browser::start(program);
    browser.look(390, 400, "light");
    browser.open(&format!("{url}#access"));
    sign_in(&mut browser, "ann");

    let row = "document.querySelector('.users a[href=\"#access/pump\"]')";
    let field = "document.querySelector('.password [name=name]')";
    for _ in 0..2 {
        browser.until(&format!("{row} !== null"));
        browser.value(&format!("{row}.click()"));
        browser.until(&format!("{field}?.value === 'pump'"));
        browser.value("scrollTo(0, 300)");
        generate(&mut browser, "pump");
        browser.until("document.querySelector('.outcome code').getBoundingClientRect().top > 0");
        browser.value(&format!("{field}.value = 'olga'"));
    }

    go(&mut browser, "devices");
    browser.until("document.querySelector('.outcome') === null");
    go(&mut browser, "access");
    shows(&mut browser, "The new password of pump");
}

#[test]
fn operators_see_their_own_generated_password_until_the_next_login() {
    let Some(program) = chromium() else { return };
    let (_gateway, url) = with_operators(RULES, "");
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#access"));
    sign_in(&mut browser, "ann");

    let password = generate(&mut browser, "ann");
    shows(&mut browser, "your user has a new password");
    assert!(text(&mut browser).contains(&password));
    sign_in_with(&mut browser, "ann", &password);

    shows(&mut browser, "Signed in as ann");
    assert!(!text(&mut browser).contains(&password));
}

#[test]
fn a_sign_out_clears_a_tab_that_is_hidden() {
    let Some(program) = chromium() else { return };
    let (gateway, url) = with_operators(RULES, "");
    let mut pump = Login::fresh(Version::V5, "pump").user("pump", "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::retained("door/code", "4711-secret", 1)).unwrap();
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#access"));
    sign_in(&mut browser, "ann");
    browser.call(
        "Runtime.evaluate",
        json!({ "expression": "window.other = open('#retained'); 0", "userGesture": true }),
    );
    let has_payload = "other.document.body.textContent.includes('4711-secret')";
    browser.until(has_payload);
    browser.value("void Object.defineProperty(other.document, 'hidden', { value: true })");
    browser.call("Page.bringToFront", json!({}));

    click(&mut browser, "Sign out");

    browser.until(&format!(
        "!{has_payload} && other.document.body.textContent.includes('You have signed out.')"
    ));
}

#[test]
fn logins_at_two_ports_of_one_host_do_not_end_each_other() {
    let Some(program) = chromium() else { return };
    let sites = [with_operators(RULES, ""), with_operators(RULES, "")];
    let mut browser = Browser::start(program);
    for (_, url) in &sites {
        browser.open(&format!("{url}#devices"));
        sign_in(&mut browser, "ann");
    }

    for (_, url) in &sites {
        browser.open(url);
        go(&mut browser, "access");
        shows(&mut browser, "Signed in as ann");
    }
}
