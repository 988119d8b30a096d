//! Commands that a bridge receives and does not publish.

use super::*;

/// A bridge that forwards `up/#` and receives `down/#`, both below `prefix`.
fn config(central: &Gateway, prefix: &str) -> String {
    let prefix = format!("remote_prefix = '{prefix}'\n");
    format!("{}{prefix}[[bridge.in]]\nfilter = 'down/#'\n{prefix}", link(central.address(), &["up/#"]))
}

fn reload(site: &Gateway, config: &str) {
    std::fs::write(site.folder().join("tidegate.toml"), config).unwrap();
    assert!(site.run(&["reload"]).status.success());
}

/// Returns a central program, and a reading as it has got it. By then the bridge has subscribed.
fn reading(central: &Gateway, site: &Gateway) -> (Client, Message) {
    let mut program = Login::fresh(Version::V5, "flow").open(central.address()).unwrap();
    program.subscribe("#", 1).unwrap();
    site.await_status("the bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    let mut device = Login::fresh(Version::V5, "device").open(site.address()).unwrap();
    device.publish(&Message::new("up/t", "21", 1)).unwrap();
    let reading = program.message().unwrap();
    (program, reading)
}

#[test]
fn a_command_with_a_copied_path_mark_is_logged_once_with_a_remedy_that_check_accepts() {
    for (prefix, may_turn_off) in [("site/", true), ("", false)] {
        let central = Gateway::start();
        let mut site = GatewayOptions::new().config(&config(&central, prefix)).start();
        let (mut program, reading) = reading(&central, &site);
        let command = Message { topic: format!("{prefix}down/valve"), ..reading };
        for _ in 0..2 {
            program.publish(&command).unwrap();
        }
        site.await_status("both drops", |status| {
            (status["links"][0]["counters"]["loops_dropped"] == 2).then_some(())
        });
        let line = site.await_line(&["as the bridge's own", "harmless", "down/valve"]);
        assert_eq!(line.contains("mark_path = false"), may_turn_off, "{line}");
        site.stop();
        assert_eq!(site.log().matches("as the bridge's own").count(), 1);
    }
}

#[test]
fn a_second_bridge_that_makes_the_mark_necessary_changes_the_remedy_without_a_reconnect() {
    let central = Gateway::start();
    let first = config(&central, "site/");
    let site = GatewayOptions::new().config(&first).start();
    let (mut program, reading) = reading(&central, &site);
    let second = format!(
        "[[bridge]]\nname = 'other'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\n[[bridge.in]]\nfilter = 'up/#'\n",
        nowhere()
    );
    reload(&site, &(first + &second));
    program.publish(&Message { topic: "site/down/valve".into(), ..reading }).unwrap();
    assert!(!site.await_line(&["as the bridge's own"]).contains("mark_path"));
    let link = &site.status()["links"][0];
    assert_eq!([&link["acked"], &link["reconnects"]], [1, 0]);
}

#[test]
fn a_command_that_cannot_be_published_stays_counted_through_a_reload_of_its_bridge() {
    let central = Gateway::start();
    let site =
        GatewayOptions::new().config(&config(&central, "site/")).set("limits.topic_levels_max=8").start();
    let (mut program, _) = reading(&central, &site);
    program.publish(&Message::new("site/down/a/b/c/d/e/f/g/h", "open", 1)).unwrap();
    site.await_line(&["1 message from a central broker discarded"]);
    reload(&site, &config(&central, "other/"));
    assert_eq!(site.status()["traffic"]["undelivered"]["incoming"], 1);
}
