//! `exclude` in the file of `init`, with a central Mosquitto.

use std::collections::BTreeSet;

use super::Upstream;
use super::printed_lines::{GATEWAY, printed_lines, start};
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version};
use crate::interop::tools::Tools;

fn edit_and_reload(gateway: &Gateway, old: &str, new: &str) {
    let file = gateway.folder().join("tidegate.toml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
    let reloaded = gateway.run(&["reload"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
}

/// Reads until all `expected` have come, each as `topic payload`. Those in `earlier` may come again.
fn assert_arrive(consumer: &mut Client, earlier: &mut BTreeSet<String>, expected: &[&str]) {
    while !expected.iter().all(|line| earlier.contains(*line)) {
        let message = consumer.message().unwrap();
        let line = format!("{} {}", message.topic.strip_prefix("site/").unwrap(), message.text());
        assert!(expected.contains(&line.as_str()) || earlier.contains(&line), "{line}");
        earlier.insert(line);
    }
}

fn exclude_in_an_outage_and_include_again(gateway: &Gateway, mosquitto: &mut Upstream) {
    let login = Login::persistent(Version::V5, "database").keep_alive(0);
    login.open(mosquitto.address()).unwrap().subscribe("site/meter/#", 1).unwrap();
    mosquitto.stop();
    let mut device =
        Login::fresh(Version::V5, "meter").user("meter", "secret").open(gateway.address()).unwrap();
    let mut publish = |message: Message| device.publish(&message).unwrap();
    publish(Message::new("meter/debug/log", "before", 1));
    publish(Message::retained("meter/debug/changed", "old", 1));
    publish(Message::retained("meter/debug/deleted", "old", 1));

    edit_and_reload(gateway, "\n#exclude", "\nexclude");
    assert_eq!(publish(Message::new("meter/debug/log", "excluded", 1)), 0x10);
    publish(Message::new("meter/debug/log", "excluded", 0));
    publish(Message::retained("meter/debug/changed", "new", 1));
    publish(Message::retained("meter/debug/deleted", "", 1));
    publish(Message::retained("meter/state", "on", 1));
    mosquitto.restart();
    let consumer = &mut login.open(mosquitto.address()).unwrap();
    let earlier = &mut BTreeSet::new();
    let backlog =
        ["meter/debug/log before", "meter/debug/changed old", "meter/debug/deleted old", "meter/state on"];
    assert_arrive(consumer, earlier, &backlog);

    // A resend of all values passes the excluded ones before it reaches this one.
    let ledger = || gateway.status()["bridges"][0]["ledger"].take();
    let await_drained = || gateway.await_status("no backlog", |_| (ledger()["waiting"] == 0).then_some(()));
    await_drained();
    let resent = ledger()["retained_resent"].take();
    assert!(gateway.run(&["retained", "resend"]).status.success());
    gateway.await_status("the resend", |_| (ledger()["retained_resent"] != resent).then_some(()));
    publish(Message::new("meter/level", "7", 1));
    assert_arrive(consumer, earlier, &["meter/level 7"]);

    edit_and_reload(gateway, "\nexclude", "\n#exclude");
    publish(Message::new("meter/debug/log", "after", 1));
    assert_arrive(
        consumer,
        earlier,
        &["meter/debug/log after", "meter/debug/changed new", "meter/debug/deleted "],
    );
    await_drained();
    let ledger = ledger();
    let term = |name: &str| ledger[name].as_u64().unwrap();
    assert_eq!(term("matched"), 6, "{ledger}");
    assert_eq!(term("acknowledged") + term("waiting"), 6 + term("retained_resent"), "{ledger}");
}

#[test]
fn what_waits_still_leaves_and_retained_values_follow_when_the_filter_is_taken_out() {
    let Some(tools) = Tools::find() else { return };
    let mut mosquitto = Upstream::with(&tools, &printed_lines(GATEWAY));
    let gateway = start(GATEWAY, &mosquitto, GatewayOptions::new());
    exclude_in_an_outage_and_include_again(&gateway, &mut mosquitto);
}

#[test]
fn a_metered_site_leaves_the_same_out_of_its_packs() {
    let Some(tools) = Tools::find() else { return };
    let mut mosquitto = Upstream::with(&tools, &printed_lines("--unpacker"));
    let unpacker = start("--unpacker", &mosquitto, GatewayOptions::new());
    unpacker.await_status("its bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    let options = GatewayOptions::new().set("bridge[0].pack.within=200ms");
    let gateway = start(&format!("{GATEWAY} --metered"), &mosquitto, options);
    exclude_in_an_outage_and_include_again(&gateway, &mut mosquitto);
}
