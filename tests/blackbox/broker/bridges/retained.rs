//! Retained values that the gateway sends again: after a restore, and on a command.

use super::*;

fn succeeds(gateway: &Gateway, arguments: &[&str]) -> String {
    let ended = gateway.run(arguments);
    assert!(ended.status.success(), "{arguments:?}: {}", ended.output);
    ended.output
}

#[test]
fn a_restore_and_the_command_bring_the_gateways_values_to_the_central_broker() {
    let upstream = GatewayOptions::new().config("[store]\n").start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    let mut await_value = |value: &str| while central.message().unwrap().text() != value {};
    let mut gateway = GatewayOptions::new().config(&link(upstream.address(), &["plant/#"])).start();
    let backup = gateway.folder().join("backup.db").display().to_string();
    let mut set = |gateway: &Gateway, value: &str| {
        succeeds(gateway, &["publish", "--retain", "plant/mode", value]);
        await_value(value);
        gateway.await_status("an empty queue", |status| (waiting(status) == 0).then_some(()));
    };
    set(&gateway, "day");
    assert!(gateway.stop().success());
    succeeds(&gateway, &["store", "backup", &backup]);
    gateway.restart();
    set(&gateway, "night");
    assert!(gateway.stop().success());
    succeeds(&gateway, &["store", "restore", &backup]);
    gateway.restart();
    await_value("day");
    gateway.await_status("an empty queue", |status| (waiting(status) == 0).then_some(()));

    succeeds(&upstream, &["retained", "delete", "plant/mode"]);
    await_value("");
    let refused = gateway.run(&["retained", "resend", "other"]);
    assert!(
        !refused.status.success() && refused.output.contains("no bridge \"other\""),
        "{}",
        refused.output
    );
    assert!(succeeds(&gateway, &["retained", "resend"]).contains("The bridge central resends"));
    await_value("day");
    assert!(succeeds(&upstream, &["retained", "list", "plant/#"]).contains("day"));

    succeeds(&upstream, &["publish", "--retain", "plant/stray", "unknown"]);
    succeeds(&gateway, &["publish", "--retain", "plant/stray", ""]);
    await_value("");
    assert!(!succeeds(&upstream, &["retained", "list", "plant/#"]).contains("stray"));
}
