//! Long lists, and the details of a device and a bridge.

use serde_json::json;

use crate::harness::{GatewayOptions, Login, Message, Version, Will, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{click, open_with_key, shows};

/// Waits until the first row of the list has this name.
fn starts_with(browser: &mut Browser, name: &str) {
    browser.until(&format!("document.querySelector('.list td a')?.innerText === {}", json!(name)));
}

#[test]
fn lists_page_sort_and_filter_and_lead_to_the_details_of_a_device_and_a_bridge() {
    let Some(program) = chromium() else { return };
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'gateway'\n\
         [[bridge.out]]\nfilter = 'plant/#'\nremote_prefix = 'site/'\n",
        free_port()
    );
    let gateway =
        GatewayOptions::new().config(&config).set(&format!("admin.http=127.0.0.1:{}", free_port())).start();
    for n in 10..70 {
        let login = Login::persistent(Version::V311, &format!("meter-{n}"));
        login.open(gateway.address()).unwrap().disconnect().unwrap();
    }
    let login = Login::fresh(Version::V5, "pump").keep_alive(600).will(Will::new("pump/state", "off", 1));
    let mut pump = login.open(gateway.address()).unwrap();
    pump.publish(&Message::new("plant/pump", "42", 1)).unwrap();
    let mut browser = Browser::start(program);
    browser.look(1180, 844, "light");
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#devices'");
    shows(&mut browser, "1–25 of 61");
    click(&mut browser, "Next");
    starts_with(&mut browser, "meter-35");
    click(&mut browser, "Last");
    shows(&mut browser, "51–61 of 61");
    click(&mut browser, "Client ID");
    starts_with(&mut browser, "pump");
    let select = "document.querySelector('select[name=connected]')";
    browser.value(&format!("{select}.value = 'false'; {select}.dispatchEvent(new Event('input'))"));
    starts_with(&mut browser, "meter-69");

    browser.value("location.hash = '#device/pump'");
    for text in ["MQTT 5.0", "600 s", "pump/state", "Ends with the connection", "Publishes with\nQoS 1"] {
        shows(&mut browser, text);
    }
    browser.value("history.back()");
    starts_with(&mut browser, "meter-69");

    browser.value("location.hash = '#queues'");
    shows(&mut browser, "1 queue with messages");
    click(&mut browser, "Show 61 empty");
    shows(&mut browser, "1–25 of 62");
    starts_with(&mut browser, "dc");

    browser.value("location.hash = '#bridge/dc'");
    for text in ["1 message is queued", "site/plant/#", "ongoing", "Sent per day"] {
        shows(&mut browser, text);
    }
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}
