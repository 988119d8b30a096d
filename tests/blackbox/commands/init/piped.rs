//! Passwords on standard input reach those for whom `init --help` says they are.

use std::fs;

use super::{files, init, said};
use crate::harness::{GatewayOptions, Login, Version};

const FLAGS: &str =
    "--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://127.0.0.1:2 --upstream-user gw --no-test";

fn flags(more: &str) -> Vec<&str> {
    FLAGS.split(' ').chain(more.split(' ')).collect()
}

#[test]
fn a_password_that_has_slipped_to_another_question_is_not_printed() {
    for before in ["", "site\n", "site\n\npump\nsecret\n"] {
        let folder = tempfile::tempdir().unwrap();
        let done = init(folder.path(), &["--no-test"], &format!("{before}hunter2%q://x\n"));
        let error = said(&done);
        assert!(!done.status.success() && error.contains("may be a password"), "{error}");
        assert!(!error.contains("hunter2") && !error.contains("%q"), "{error}");
    }
}

#[test]
fn each_device_gets_its_line_and_the_bridge_the_last_one() {
    let folder = tempfile::tempdir().unwrap();
    let done = init(folder.path(), &flags("--devices pump,fan,door"), "first\n\nthird\ncentral\n");
    let printed = said(&done);
    assert!(done.status.success(), "{printed}");
    assert_eq!(fs::read_to_string(folder.path().join("datacenter.password")).unwrap(), "central\n");
    assert_eq!(printed.matches("the password of user").count(), 1, "{printed}");
    let generated =
        printed.lines().find_map(|line| line.strip_prefix("the password of user fan is ")).unwrap();
    let hashes = fs::read_to_string(folder.path().join("passwords")).unwrap();
    let is_cheap = hashes.lines().map(|line| line.contains("$m=8,t=1,"));
    assert!(is_cheap.eq([false, true, false]), "only the generated password has a cheap hash: {hashes}");
    let config = fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    let gateway = GatewayOptions::new().config(&config).set("admin.http=off").start_in(folder);
    for (user, password) in [("pump", "first"), ("fan", generated), ("door", "third")] {
        Login::fresh(Version::V5, user).user(user, password).open(gateway.address()).unwrap();
    }
}

#[test]
fn a_line_too_few_or_too_many_writes_nothing() {
    for (more, lines, error) in [
        ("--devices pump,fan", "central\n", "fan has none"),
        ("--devices pump,fan", "first\nsecond\n", "devices, then bridge"),
        ("--devices pump", "first\nsecond\ncentral\n", "one password for each device"),
        ("--devices pump,fan --yes", "first\nsecond\ncentral\n", "with --yes, give only"),
        ("--user pump --yes", "first\ncentral\n", "with --yes, give only"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let done = init(folder.path(), &flags(more), lines);
        let printed = said(&done).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(!done.status.success() && printed.contains(error), "{more}: {printed}");
        assert_eq!(files(folder.path()), [""; 0], "{more}");
    }
}
