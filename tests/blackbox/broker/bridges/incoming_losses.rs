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
fn a_reading_that_a_program_sends_back_unchanged_is_dropped_and_logged_once() {
    let central = Gateway::start();
    let mut site = GatewayOptions::new().config(&config(&central, "site/")).start();
    let (mut program, reading) = reading(&central, &site);
    let returned = Message { topic: "site/down/up/t".into(), ..reading };
    for _ in 0..2 {
        program.publish(&returned).unwrap();
    }

    site.await_status("both drops", |status| {
        (status["links"][0]["counters"]["loops_dropped"] == 2).then_some(())
    });
    site.await_line(&["as the bridge's own", "harmless", "down/up/t", "gateway_id"]);
    site.stop();
    assert_eq!(site.log().matches("as the bridge's own").count(), 1);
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
