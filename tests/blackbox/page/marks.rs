//! What is cut, failed or left out is marked, and nobody is blamed in error.

use crate::harness::{Gateway, GatewayOptions, Login, Message, Random, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{
    DEFAULTS, click, go, open_with_key, show, shows, submit, text, with_operators, with_web_ui,
};

#[test]
fn a_payload_that_is_cut_has_a_mark_and_its_size() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::new("$queue/jobs", "x".repeat(302), 1)).unwrap();
    pump.publish(&Message::new("$queue/jobs", "ж".repeat(200), 1)).unwrap();
    pump.publish(&Message::retained("report", "ж".repeat(550), 1)).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "queue/jobs");
    shows(&mut browser, "x…\n(cut: the first 200 of 302 bytes)");
    assert_eq!(text(&mut browser).matches("(cut").count(), 1, "the second one is whole");
    go(&mut browser, "retained");
    shows(&mut browser, "ж…\n(cut: the first 1,024 of 1,100 bytes)");
}

#[test]
fn the_retained_messages_say_when_their_filter_leaves_out_dollar_topics() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let mut app = Login::fresh(Version::V5, "app").open(gateway.address()).unwrap();
    app.publish(&Message::retained("$app/state", "running", 1)).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "retained");
    shows(&mut browser, "leaves out topics that begin with $");
    go(&mut browser, "retained?filter=$app/%23");
    shows(&mut browser, "running");
    assert!(!text(&mut browser).contains("leaves out"));
}

#[test]
fn a_shard_on_its_standby_is_not_green_until_its_broker_is_back() {
    let Some(program) = chromium() else { return };
    let mut brokers = [Gateway::start(), Gateway::start(), Gateway::start()];
    let mut config = "[[bridge]]\nname = 'dc'\nclient_id = 'site'\ndown_after = '1s'\nback_after = '1s'\n\
                      backoff_min = '50ms'\nbackoff_max = '200ms'\nout = [{ filter = 'plant/#' }]\n"
        .to_owned();
    for (name, broker) in ["a", "b", "c"].iter().zip(&brokers) {
        config += &format!("[[bridge.upstream]]\nname = '{name}'\nurl = 'mqtt://{}'\n", broker.address());
        let mut reader = Login::persistent(Version::V5, "reader").open(broker.address()).unwrap();
        reader.subscribe("plant/#", 1).unwrap();
        reader.disconnect().unwrap();
    }
    let gateway = with_web_ui(&config);
    let mut pump = Login::fresh(Version::V5, "pump").keep_alive(0).open(gateway.address()).unwrap();
    pump.publish(&Message::new("plant/level", "21.5", 1)).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    shows(&mut browser, "Forwarding to 3 central brokers");
    let green = "document.querySelectorAll('.pill.good').length";

    brokers[1].stop();
    shows(&mut browser, "Forwarding to 2 of 3 central brokers");
    shows(&mut browser, "dc/b on a standby\nIts own central broker has been down");
    assert_eq!(browser.value(green), 2);
    assert!(gateway.run(&["status"]).output.contains("dc/b: on a standby for "));
    show(&mut browser, "failed-shard");
    go(&mut browser, "bridge/dc");
    shows(&mut browser, "Bridge dc");
    assert_eq!(browser.value(green), 2);
    show(&mut browser, "failed-shard-bridge");

    brokers[1].restart();
    browser.until(&format!("{green} === 3"));
}

#[test]
fn the_acl_check_uses_the_listener_of_its_client_and_knows_who_is_no_user() {
    let Some(program) = chromium() else { return };
    let listener = "[[listener]]\nname = 'local'\nurl = 'mqtt://127.0.0.1:{port}'\nallow_anonymous = true\n";
    let (gateway, _) = with_operators("allow everything listener local\nallow all plant/#\n", listener);
    let _flows = Login::fresh(Version::V5, "flows").keep_alive(0).open(gateway.address()).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);
    let mut check = |view: &str, fields: &[(&str, &str)]| {
        go(&mut browser, view);
        browser.until(&format!("document.querySelector('.view[id$=\"{view}\"] .check-acl form') !== null"));
        submit(&mut browser, "document.querySelector('.check-acl form')", fields);
        browser.until(&format!("document.querySelector('.check-acl h3')?.innerText === '{}'", fields[0].1));
        browser.value("document.querySelector('.check-acl').innerText").to_string()
    };

    let own = check("device/flows", &[("topic", "office/lamp")]);
    assert!(own.contains("allowed") && !own.contains("denied"), "{own}");
    let other = check("access", &[("topic", "office/door"), ("user", "pump"), ("client", "flows")]);
    assert!(other.contains("denied") && !other.contains("does not exist"), "{other}");
    let deleted = check("access", &[("topic", "plant/level"), ("user", "boiler")]);
    assert!(deleted.contains("This user does not exist"), "{deleted}");
}

#[test]
#[ignore = "slow"]
fn a_full_disk_is_blamed_only_on_the_session_that_fills_it() {
    let Some(program) = chromium() else { return };
    let settings =
        ["store.ring=1MiB", "store.disk_max=24MiB", "limits.packet_max=64KiB", "limits.store_queue_max=1MiB"];
    let options =
        GatewayOptions::new().config(DEFAULTS).set(&format!("admin.http=127.0.0.1:{}", free_port()));
    let gateway = settings.iter().fold(options, |options, setting| options.set(setting)).start();
    for name in ["old-logger", "sleeper"] {
        Login::persistent(Version::V5, name).open(gateway.address()).unwrap().subscribe(name, 1).unwrap();
    }
    let mut plc = Login::fresh(Version::V5, "plc").open(gateway.address()).unwrap();
    let mut is_accepted =
        |topic: &str, seed| plc.publish(&Message::new(topic, Random(seed).bytes(8000), 1)).unwrap() < 0x80;
    assert!((1..65).all(|seed| is_accepted("sleeper", seed)));
    assert!((65..10_000).any(|seed| !is_accepted("old-logger", seed)));
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    shows(&mut browser, "tidegate session end old-logger");
    for shown in [text(&mut browser), gateway.run(&["status", "--all"]).output, gateway.log()] {
        assert!(shown.contains("old-logger is offline and fills the disk"), "{shown}");
        assert!(!shown.contains("sleeper is offline") && !shown.contains("session end sleeper"), "{shown}");
    }
}

#[test]
fn the_chart_of_30_days_keeps_an_outage_just_before_a_clean_stop() {
    let Some(program) = chromium() else { return };
    let bridge = "[[bridge]]\nname = 'dc'\nclient_id = 'site'\nout = [{ filter = 'plant/#' }]";
    let mut gateway = with_web_ui(&format!("{bridge}\nurl = 'mqtt://127.0.0.1:{}'\n", free_port()));
    gateway.await_failed_link("dc");
    gateway.stop();
    gateway.use_config(DEFAULTS);
    gateway.restart();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    click(&mut browser, "30 days");

    shows(&mut browser, "1\u{a0}h peak");
    shows(&mut browser, "Bridge offline 1\u{a0}min total");
}
