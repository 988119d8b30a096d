//! Odd names, and what stays in place while the user moves through the web UI.

use crate::harness::{Login, Message, Version};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{DEFAULTS, click, confirm, go, open_with_key, shows, text, with_web_ui};

#[test]
fn sessions_with_two_blanks_or_only_dots_in_their_names_can_be_deleted() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    for (name, typed) in [("pump  3", "pump 3"), ("..", ".."), (".", ".")] {
        Login::persistent(Version::V5, name).open(gateway.address()).unwrap().disconnect().unwrap();
        go(&mut browser, &format!("device/{name}"));
        click(&mut browser, "Delete session…");
        confirm(&mut browser, typed, "Delete session");
        shows(&mut browser, &format!("Deleted the session of {typed} and 0 messages."));
    }
}

#[test]
fn an_error_keeps_the_field_of_a_filter_but_not_the_buttons_of_a_deleted_queue() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    office.publish(&Message::new("$queue/jobs", "x", 1)).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "retained?filter=a/%23/b");
    browser.until("document.querySelector('.alert') !== null && document.forms[0]?.filter.value === 'a/#/b'");

    go(&mut browser, "queue/jobs");
    shows(&mut browser, "Delete all…");
    assert!(gateway.run(&["queue", "delete", "jobs"]).status.success());
    shows(&mut browser, "There is no queue");
    assert!(!text(&mut browser).contains("Delete all…"));
}

#[test]
fn the_focus_follows_its_row_and_a_new_page_begins_at_the_top() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let leave =
        |id: &str| Login::persistent(Version::V5, id).open(gateway.address()).unwrap().disconnect().unwrap();
    for number in 10..70 {
        leave(&format!("meter-{number}"));
    }
    let mut browser = Browser::start(program);
    browser.look(390, 500, "light");
    open_with_key(&mut browser, &gateway);
    browser.until("document.querySelector('.plot') !== null");
    browser.value("document.querySelector('.plot').focus(); document.querySelector('.plot').click()");

    go(&mut browser, "devices");
    shows(&mut browser, "meter-10");
    browser.value("document.querySelector('td a').focus()");
    leave("boiler");
    shows(&mut browser, "boiler");
    assert_eq!(browser.value("document.activeElement.innerText"), "meter-10");

    browser.value("scrollTo(0, 10_000)");
    click(&mut browser, "Next");
    shows(&mut browser, "26–50 of 61");
    assert_eq!(browser.value("scrollY"), 0);
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}
