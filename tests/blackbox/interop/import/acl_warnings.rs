//! `check` has nothing to say about the lines of an ACL that the import has just written.

use std::fs;

use super::RULES;
use crate::harness::{folder_on_disk, free_port, run_program};

const ACLS: [&str; 8] = [
    RULES,
    include_str!("../upstream/peers/mosquitto.rules"),
    include_str!("../../../../src/cli/import/tests/samples/acl"),
    "topic read public/#\npattern read end/#\nuser ann\ntopic readwrite home/#\ntopic deny home/safe\n",
    "user ann\ntopic readwrite #\ntopic deny $SYS/#\n",
    "user ann\ntopic deny #\nuser bob\ntopic write pumps/#\n",
    "user ann\ntopic write pumps/#\ntopic deny valves/#\n",
    "user admin\ntopic readwrite #\npattern deny secret/#\n",
];

/// What `check` says about the import of `acl`. With `has_open_listener`, a second listener has no ACL.
fn checked_import(acl: &str, has_open_listener: bool) -> String {
    let folder = folder_on_disk();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let listener = || format!("listener {} 127.0.0.1\nallow_anonymous true\n", free_port());
    let mut conf =
        format!("per_listener_settings {has_open_listener}\n{}acl_file {}\n", listener(), path("rules"));
    if has_open_listener {
        conf += &listener();
    }
    fs::write(path("rules"), acl).unwrap();
    fs::write(path("mosquitto.conf"), conf).unwrap();

    let run = |words: &[&str]| {
        let done = run_program(words, folder.path());
        assert!(done.status.success(), "{}", done.output);
        done.output
    };
    run(&["import-mosquitto", &path("mosquitto.conf"), "--output", &path("new")]);
    assert!(fs::read_to_string(path("new/acl")).unwrap().contains("allow subscribe"));
    run(&["check", "--config", &path("new/tidegate.toml"), "--data-dir", &path("data")])
}

#[test]
fn the_import_of_a_sound_acl_gets_no_warning_about_its_lines() {
    for acl in ACLS {
        for has_open_listener in [false, true] {
            let said = checked_import(acl, has_open_listener);
            assert!(!said.contains("/acl:"), "{acl}\n{said}");
        }
    }
}
