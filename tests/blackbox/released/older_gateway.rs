//! This command line at a running gateway of the previous release, as between an upgrade and the restart.
//!
//! `TIDEGATE_OTHER_BIN` is the older program.

use crate::harness::{GatewayOptions, needs};

#[test]
fn alerts_reloads_and_backups_go_on_until_the_restart() {
    let Some(program) = needs::previous_release() else { return };
    let config =
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:1'\nclient_id = 'g'\nout = [{ filter = 'a/#' }]\n";
    let gateway = GatewayOptions::new().program(Some(program)).config(config).start();
    gateway.await_failed_link("dc");
    let backup = gateway.folder().join("backup.db");

    for (command, code) in [
        (&["status", "--alert", "waiting=100"][..], 0),
        (&["status", "--alert", "offline=0s"], 2),
        (&["reload"], 0),
        (&["store", "backup", backup.to_str().unwrap()], 0),
    ] {
        let done = gateway.run(command);
        assert_eq!(done.status.code(), Some(code), "{command:?}: {done:?}");
    }
    assert!(backup.exists());
}
