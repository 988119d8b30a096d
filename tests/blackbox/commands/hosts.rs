//! Runs some of these tests again, as on other people's machines; see `harness/host.rs`.

use std::env;
use std::process::Command;

use super::init::said;
use crate::harness::{needs, program_file, write_script};

#[test]
fn tests_pass_with_a_package_a_tmpfs_no_time_server_and_a_blank_in_the_path() {
    const TESTS: [&str; 4] = [
        "check_ends_with_a_verdict",
        "a_queue_rule_that_an_earlier_one_covers_gets_a_warning",
        "messages_in_a_tmpfs_wait_in_ram_which_is_no_problem",
        "check_and_the_help_of_the_setup_commands_fit_80_by_24",
    ];
    let Some(()) = needs::root_with_mounts() else { return };
    let machine = r#"mount -t tmpfs none /run; mkdir -p /run/systemd/timesync "$TMPDIR"
        install -D config/system/tidegate.service /run/systemd/system/tidegate.service
        ln -s "$0" "$TIDEGATE_BIN"; exec "$@""#;
    let mut tests = Command::new("unshare");
    tests.args(["--mount", "sh", "-ec", machine]).arg(program_file());
    tests.arg(env::current_exe().unwrap()).arg("--include-ignored").args(TESTS);
    tests.env("TMPDIR", "/run/user").env("TIDEGATE_BIN", "/run/a b");
    let done = tests.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(said(&done).contains(&format!("ok. {} passed", TESTS.len())), "{}", said(&done));
}

#[test]
fn a_confined_mosquitto_leaves_its_tests_to_the_rest_where_they_fail() {
    let folder = tempfile::tempdir().unwrap();
    let confined = "#!/bin/sh\necho \"Error: Unable to open config file $2.\" >&2; exit 3\n";
    write_script(&folder.path().join("mosquitto"), confined);
    let list = folder.path().join("left-out");
    let mut test = Command::new(env::current_exe().unwrap());
    test.args(["--include-ignored", "messages_reach_mosquitto_over_a_websocket"]);
    test.env("PATH", folder.path()).env("TIDEGATE_NO_SKIP", "1");
    assert!(test.env("TIDEGATE_LEFT_OUT", &list).output().unwrap().status.success());
    assert!(std::fs::read_to_string(list).unwrap().contains("AppArmor"));
    let rest = test.env_remove("TIDEGATE_LEFT_OUT").output().unwrap();
    assert!(!rest.status.success() && said(&rest).contains("AppArmor"), "{}", said(&rest));
}
