//! `--config` and `--set` often only find a gateway. They never lead a command to another one in silence.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use serde_json::Value;

use super::{put_jobs, queued};
use crate::commands::init::said;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, program};

/// A gateway on `tidegate.toml` with three jobs. Beside it is `trial.toml`. Neither file names a data folder.
fn real(options: GatewayOptions) -> Gateway {
    let gateway = options.start();
    fs::write(gateway.folder().join("trial.toml"), "[log]\n").unwrap();
    put_jobs(&gateway, 3);
    gateway.status();
    gateway
}

fn with_file() -> GatewayOptions {
    GatewayOptions::new().config("[log]\n")
}

/// Runs `line` in the gateway's folder, with its data folder as the default place, and expects the exit `code`.
#[track_caller]
fn run(gateway: &Gateway, line: &str, code: i32) -> String {
    let mut command = Command::new(program());
    command.args(line.split(' ')).current_dir(gateway.folder());
    let done = command.env("STATE_DIRECTORY", gateway.folder().join("data")).output().unwrap();
    assert_eq!(done.status.code(), Some(code), "{line}: {}", said(&done));
    said(&done)
}

/// The number of messages in the store that `store verify` has checked with these `flags`.
#[track_caller]
fn verified(gateway: &Gateway, flags: &str) -> Value {
    let answer = run(gateway, &format!("store verify {flags}"), 0);
    let json = &answer[answer.find('{').unwrap()..=answer.rfind('}').unwrap()];
    serde_json::from_str::<Value>(json).unwrap()["messages"].clone()
}

#[test]
fn the_file_of_another_gateway_deletes_nothing_in_the_default_place() {
    let gateway = real(with_file());
    for command in [
        "queue purge jobs",
        "queue move jobs --to other",
        "queue delete jobs",
        "session end dash --yes",
        "retained delete # --yes",
        "txn commit x",
        "txn rollback x",
        "store forget card",
        "store restore backup.db",
    ] {
        let told = run(&gateway, &format!("{command} --config trial.toml"), 2);
        assert!(told.contains("tidegate.toml") && told.contains("Add --data-dir"), "{command}: {told}");
    }
    assert_eq!(queued(&gateway), 3);
}

#[test]
fn a_purge_goes_on_wherever_its_gateway_is_not_in_doubt() {
    let gateway = real(with_file());
    let folder = gateway.folder();
    symlink("tidegate.toml", folder.join("link.toml")).unwrap();
    fs::write(folder.join("folder.toml"), "store.data_dir = 'data'\n").unwrap();
    fs::write(folder.join("socket.toml"), "admin.socket = 'data/admin.sock'\n").unwrap();

    for flags in
        ["link.toml", "data/../tidegate.toml", "folder.toml", "socket.toml", "trial.toml --data-dir data"]
    {
        assert_eq!(run(&gateway, &format!("queue purge jobs -c {flags}"), 0).trim(), "3 messages", "{flags}");
        put_jobs(&gateway, 3);
    }
}

#[test]
fn a_purge_goes_on_at_a_gateway_that_names_no_file() {
    let gateway = real(GatewayOptions::new());
    assert_eq!(run(&gateway, "queue purge jobs -c trial.toml", 0).trim(), "3 messages");
}

#[test]
fn a_command_that_reads_says_that_the_gateway_runs_on_another_file() {
    let gateway = real(with_file());
    let told = run(&gateway, "queue peek jobs -c trial.toml", 0);
    assert!(told.contains("3 messages wait") && told.contains("warning: --config"), "{told}");
}

#[test]
fn the_advice_for_the_file_of_another_gateway_works_as_printed() {
    let bridge =
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:1'\nclient_id = 's'\nout = [{ filter = 'a' }]\n";
    let gateway = real(GatewayOptions::new().config(bridge));
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::new("a", "1", 1)).unwrap();
    fs::write(gateway.folder().join("tidegate.toml"), "[log]\n").unwrap();

    let told = run(&gateway, "reload -c trial.toml", 0);
    let deletion = told.lines().find_map(|line| line.trim().strip_prefix("tidegate queue delete")).unwrap();
    run(&gateway, &format!("queue delete{}", deletion.replace('\'', "")), 0);
    assert_eq!(queued(&gateway), 3);
}

#[test]
fn a_reload_names_the_file_that_was_read() {
    let gateway = real(with_file());
    let read = format!("\nconfiguration: {}\n", gateway.folder().join("tidegate.toml").display());
    for (line, warns) in
        [("reload", false), ("reload -c tidegate.toml", false), ("reload -c trial.toml", true)]
    {
        let told = run(&gateway, line, 0);
        assert!(told.contains(&read), "{line}: {told}");
        assert_eq!(told.contains("and does not read"), warns, "{line}: {told}");
    }
}

#[test]
fn a_reload_refuses_a_setting_that_would_not_reach_the_gateway() {
    let gateway = real(with_file().set("limits.receive_max=7"));
    fs::write(gateway.folder().join("tidegate.toml"), "log.level = 'debug'\n").unwrap();
    let bridge =
        "--set bridge.b.url=mqtt://127.0.0.1:1 --set bridge.b.client_id=b --set bridge.b.out[0].filter=a";

    for flags in [
        "--set log.level=warn",
        "--set limits.receive_max=8",
        "--set store.data_dir=elsewhere --data-dir data",
        "--listen mqtt://127.0.0.1:1",
        bridge,
    ] {
        let told = run(&gateway, &format!("reload {flags}"), 2);
        assert!(told.contains("would have no effect"), "{flags}: {told}");
    }
    assert!(!gateway.log().contains("requested a reload"));
}

#[test]
fn a_reload_takes_a_setting_that_finds_the_gateway_or_repeats_its_own() {
    let gateway = real(with_file().set("limits.receive_max=7"));
    let listener = format!("--listen mqtt://{}", gateway.address());
    for flags in [
        "--set limits.receive_max=7",
        "--set store.data_dir=data",
        "--set admin.socket=data/admin.sock",
        &listener,
    ] {
        assert!(run(&gateway, &format!("reload {flags}"), 0).contains("reloaded: "), "{flags}");
    }
}

#[test]
fn a_stopped_store_refuses_only_the_settings_that_it_does_not_depend_on() {
    let mut gateway = real(with_file());
    gateway.stop();

    assert!(run(&gateway, "store compact --set log.level=warn", 2).contains("--set log.level would"));
    run(&gateway, "store backup a.db --set store.disk_max=64MiB --set store.file=tidegate.db", 0);
}

#[test]
fn the_flags_of_a_gateway_only_warn_at_a_backup_or_restore_of_its_stopped_store() {
    let mut gateway = real(with_file().set("limits.receive_max=7"));
    let flags = format!("--set limits.receive_max=7 --listen mqtt://{}", gateway.address());
    assert!(!run(&gateway, &format!("store backup running.db {flags}"), 0).contains("is ignored"));
    gateway.stop();

    for command in ["store backup stopped.db", "store restore running.db"] {
        let other = format!("{command} {flags} --data-dir data --set store.data_dir=other");
        assert!(run(&gateway, &other, 2).contains("another store"));

        let told = run(&gateway, &format!("{command} {flags} --data-dir data --set store.data_dir=data"), 0);
        assert!(told.contains("warning: --listen is ignored"), "{told}");
    }
    assert_eq!(verified(&gateway, "--data-dir data"), 3);
}

#[test]
fn verify_checks_the_named_store_beside_a_running_gateway() {
    let gateway = real(with_file());
    run(&gateway, "store backup backup.db", 0);
    run(&gateway, "store restore backup.db --data-dir copy", 0);
    fs::copy(gateway.folder().join("copy/tidegate.db"), gateway.folder().join("data/copy.db")).unwrap();
    put_jobs(&gateway, 2);
    // A check counts only what a checkpoint has moved, and a backup makes one.
    run(&gateway, "store backup later.db", 0);

    for (flags, messages) in [
        ("--set store.file=copy.db", 3),
        ("--set admin.socket=data/admin.sock --data-dir copy", 3),
        ("--set store.file=tidegate.db", 5),
        ("--set admin.socket=data/admin.sock --data-dir data", 5),
        ("--set admin.socket=data/admin.sock", 5),
    ] {
        assert_eq!(verified(&gateway, flags), messages, "{flags}");
    }
    run(&gateway, "store verify --set store.file=missing.db", 1);
}

#[test]
fn no_gateway_works_on_the_store_of_a_second_one() {
    let gateway = real(with_file());
    let second = Gateway::start();
    let flags = format!("--set admin.socket=data/admin.sock --data-dir {}/data", second.folder().display());

    assert!(run(&gateway, &format!("store verify {flags}"), 1).contains("cannot be opened"));
    assert!(run(&gateway, &format!("store backup a.db {flags}"), 1).contains("another store"));
    assert!(!gateway.folder().join("a.db").exists());
}
