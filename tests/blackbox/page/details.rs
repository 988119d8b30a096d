//! Long lists, the details of a device and a bridge, and the commands of remedies.

use std::time::Duration;

use serde_json::json;
use tidegate_admin::Overview;
use tidegate_admin::report::overview::{OverviewFacts, OverviewSampler, SilentDevice};
use tidegate_model::status::Status;

use crate::broker::access::Place;
use crate::harness::{GatewayOptions, Login, Message, PATIENCE, Version, Will, eventually, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{Site, click, open_with_key, show, shows};

/// Waits until the first row of the list has this name.
fn starts_with(browser: &mut Browser, name: &str) {
    browser.until(&format!("document.querySelector('.list td a')?.innerText === {}", json!(name)));
}

#[test]
fn an_unpacker_counts_sites_and_packs() {
    let Some(program) = chromium() else { return };
    let options = GatewayOptions::new().config("unpack = [{ filter = '+/pack' }]");
    let unpacker = options.set(&format!("admin.http=127.0.0.1:{}", free_port())).start();
    let mut reader = Login::fresh(Version::V5, "reader").keep_alive(0).open(unpacker.address()).unwrap();
    reader.subscribe("site/level", 1).unwrap();
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\npack = {{ topic = 'site/pack', receipts = false }}\n\
         out = [{{ filter = '#', remote_prefix = 'site/' }}]\n",
        unpacker.address()
    );
    let site = GatewayOptions::new().config(&config).start();
    let mut pump = Login::fresh(Version::V5, "pump").open(site.address()).unwrap();
    pump.publish(&Message::new("level", "42", 1)).unwrap();
    assert_eq!(reader.message().unwrap().payload, b"42");

    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &unpacker);
    shows(&mut browser, "Unpacking for 1 site");
    browser.until("document.querySelector('.figures dd').innerText === '1 site'");
    show(&mut browser, "unpacker");
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}

#[test]
fn an_overdue_device_that_has_never_connected_is_in_the_overview_the_list_and_its_details() {
    let Some(program) = chromium() else { return };
    let options =
        GatewayOptions::new().config("expect = [{ client = '<b>pump', within = '1s', filter = '%c/level' }]");
    let gateway = options.set(&format!("admin.http=127.0.0.1:{}", free_port())).start();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    shows(&mut browser, "The device <b>pump is overdue");

    for (view, text) in [("#devices", "No client is connected"), ("#device/%3Cb%3Epump", "has not connected")]
    {
        browser.value(&format!("location.hash = '{view}'"));
        shows(&mut browser, text);
        shows(&mut browser, "<b>pump has been overdue for");
        shows(&mut browser, "It must publish on <b>pump/level");
    }
    show(&mut browser, "overdue");
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}

#[test]
fn lists_page_sort_and_filter_and_lead_to_the_details_of_a_device_and_a_bridge() {
    let Some(program) = chromium() else { return };
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'gateway'\n\
         exclude = ['plant/debug/#', 'plant/<i>']\n\
         budget = {{ bytes = '20MB' }}\n[[bridge.out]]\nfilter = 'plant/#'\nremote_prefix = 'site/'\n",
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
    for text in ["This period", "Budget\n20 MB, ", "other programs"] {
        shows(&mut browser, text);
    }
    shows(&mut browser, "Never forwarded (exclude): plant/debug/#, plant/<i>");
    show(&mut browser, "bridge");
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}

#[test]
fn a_device_stays_in_the_list_with_its_history_and_its_messages_can_be_watched() {
    let Some(program) = chromium() else { return };
    let place = Place::new().users_stored_with(&["pump-3"], &[]).rules("allow all plant/# user pump-3\n");
    let (options, folder) = place.options();
    let gateway = options.set(&format!("admin.http=127.0.0.1:{}", free_port())).start_in(folder);
    let login = |id: &str, password: &str| Login::fresh(Version::V311, id).user("pump-3", password);
    let open = |id: &str| login(id, "pump-3").open(gateway.address()).unwrap();
    assert!(login("DVES_3A7F10", "wrong").open(gateway.address()).is_err());
    open("DVES_3A7F10").disconnect().unwrap();
    let _taken_over = open("DVES_3A7F10");
    let mut pump = open("DVES_3A7F10");
    let mut other = open("other");
    let mut browser = Browser::start(program);
    browser.look(1180, 844, "light");
    open_with_key(&mut browser, &gateway);

    browser.value("location.hash = '#device/DVES_3A7F10'");
    shows(&mut browser, "Still connected");
    show(&mut browser, "device-connected");
    browser.value("document.querySelector('.head a.button').click()");
    eventually("a watched message", PATIENCE, || {
        other.publish(&Message::new("plant/other", "1", 1)).unwrap();
        pump.publish(&Message::new("plant/pump/3/level", "21.5", 1)).unwrap();
        (browser.value("live.messages.length > 1") == true).then_some(()).ok_or_else(String::new)
    });
    assert_eq!(browser.value("[...new Set(live.messages.map((one) => one.client))]"), json!(["DVES_3A7F10"]));

    drop(pump);
    browser.value("location.hash = '#devices?connected=false'");
    starts_with(&mut browser, "DVES_3A7F10");
    browser.value("location.hash = '#device/pump-3'");
    shows(&mut browser, "This is a user with 2 clients.");
    browser.value("location.hash = '#device/DVES_3A7F10'");
    for text in ["Check its power and network", "took over its client ID", "Resolved", "plant/#"] {
        shows(&mut browser, text);
    }
    show(&mut browser, "device-history");
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}

#[test]
fn a_click_selects_exactly_a_command_with_its_name_as_text() {
    let Some(program) = chromium() else { return };
    let silent = vec![SilentDevice { client: "<b>it's  \"$x\" (1)".into(), for_s: 7200, every_s: 60 }];
    let disk_hangs_for = Some(Duration::from_secs(30));
    let facts = OverviewFacts {
        silent,
        disk_hangs_for,
        refused_file: Some(Default::default()),
        ..OverviewFacts::default()
    };
    let site = Site::start();
    *site.shown.lock().unwrap() = Overview::new(&Status::default(), &facts, &mut OverviewSampler::default());

    let mut browser = Browser::start(program);
    site.log_in(&mut browser);
    shows(&mut browser, "A restart of tidegate does not help.");
    let copied = browser.value(
        "[...document.querySelectorAll('main code')].map((code) => {
           getSelection().selectAllChildren(code);
           return getSelection().toString();
         })",
    );
    assert_eq!(
        copied,
        json!(["tidegate check", "tidegate reload", r#"tidegate why '<b>it'\''s  "$x" (1)'"#])
    );
}
