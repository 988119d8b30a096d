//! This command line at a running gateway of the previous release, as between an upgrade and the restart.
//!
//! `TIDEGATE_OTHER_BIN` is the older program.

use crate::commands::terminal::Desk;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, needs, program_word, shell_word};

/// The queue `readings` holds 20 messages of `sensors/meter`, and 5 of `sensors/debug`.
fn older_gateway() -> Option<Gateway> {
    let config = "[[queue_def]]\nname = 'readings'\nbind = ['sensors/#']\n";
    let gateway = GatewayOptions::new().program(Some(needs::previous_release()?)).config(config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(vec![Message::new("sensors/meter", "x", 1); 20], 20).unwrap();
    device.publish_all(vec![Message::new("sensors/debug", "x", 1); 5], 5).unwrap();
    gateway.status();
    Some(gateway)
}

fn queued(gateway: &Gateway) -> [usize; 2] {
    let lines = gateway.run(&["queue", "export", "readings"]).output;
    ["sensors/meter", "sensors/debug"].map(|topic| lines.matches(topic).count())
}

#[test]
fn an_older_gateway_never_ignores_a_filter() {
    let Some(gateway) = older_gateway() else { return };
    let knows_filters = gateway.get("/queues/matching/count?queue=readings").0 == 200;

    for command in [&["peek"][..], &["export"], &["move", "--to", "aside"], &["purge"]] {
        let done = gateway.run(&[&["queue"], command, &["readings", "--filter", "sensors/debug"]].concat());
        assert_eq!(done.status.success(), knows_filters, "{}", done.output);
        assert_eq!(done.output.contains("is older than this command"), !knows_filters, "{}", done.output);
        assert!(!done.output.contains("sensors/meter"), "{}", done.output);
    }
    assert_eq!(queued(&gateway), [20, if knows_filters { 0 } else { 5 }]);
}

#[test]
fn a_purge_asks_at_an_older_gateway_too() {
    let Some(()) = needs::terminal() else { return };
    let Some(gateway) = older_gateway() else { return };
    let selector = "topic = 'sensors/debug'";
    let peek = gateway.run(&["queue", "peek", "readings", "--where", selector, "--count", "1"]).output;
    assert!(peek.starts_with("5 messages wait\n"), "{peek}");

    let data = shell_word(&gateway.folder().join("data"));
    let purge = format!("{} queue purge readings --where \"{selector}\" --data-dir {data}", program_word());
    let mut desk = Desk::run(&purge);
    desk.shows(&["25 messages", "[y/N]"]);
    desk.press("y\n");
    desk.shows(&["Deleted 5 messages."]);
    assert_eq!(queued(&gateway), [20, 0]);
}
