//! `tidegate passwd` with generated passwords, and on the files of a site that has come from Mosquitto.

use super::*;
use crate::broker::access::Place;
use crate::harness::{Login, Version, program};

#[test]
fn only_mosquittos_own_file_keeps_its_hash() {
    let Some(machine) = Machine::new() else { return };
    let old = format!("old:$7$101${}${}==\n", "A".repeat(16), "A".repeat(86));
    let new_line = |content: &str, flags: &str| {
        machine.write(ROOT, "home/users", content);
        machine.run(
            ROOT,
            &format!("echo secret | tidegate passwd {flags} users new >/dev/null && grep ^new: users"),
            0,
        )
    };
    assert!(new_line(&old, "").contains("new:$7$20000$"));
    assert!(new_line("", "").contains("$argon2id$"));
    assert!(new_line(&old, "--no-scram").contains("$argon2id$"));
    machine.write(ROOT, "home/tidegate.toml", "");
    assert!(new_line(&old, "").contains("$argon2id$"));
}

#[test]
fn a_file_that_is_a_mount_point_gains_and_loses_users() {
    let Some(machine) = Machine::new() else { return };
    let script = "touch outside inside && mount --bind outside inside && echo a | tidegate passwd inside ann && \
                  echo b | tidegate passwd inside bob && tidegate passwd --delete inside ann";
    machine.run(ROOT, script, 0);
    let content = std::fs::read_to_string(machine.path("home/outside")).unwrap();
    assert!(content.starts_with("ann:!\nbob:$") && content.lines().count() == 2, "{content}");
}

#[test]
fn a_generated_password_keeps_the_kind_of_hash_of_a_scram_user_and_of_mosquittos_file() {
    let Some(machine) = Machine::new() else { return };
    machine.write(ROOT, "home/old", &format!("old:$7$101${}${}==\n", "A".repeat(16), "A".repeat(86)));
    machine.run(ROOT, "echo typed | tidegate passwd --scram new ann", 0);
    for (file, user, hash) in
        [("old", "ann", "$7$101$"), ("new", "ann", "$scram-sha-256$"), ("new", "bob", "$argon2id$v=19$m=8,")]
    {
        let lines = machine.run(ROOT, &format!("tidegate passwd --generate {file} {user} && cat {file}"), 0);
        assert!(lines.contains(&format!("{user}:{hash}")), "{lines}");
    }
}

#[test]
fn a_script_gets_each_generated_password_alone_and_only_the_latest_one_logs_in() {
    let (options, folder) = Place::new().users_stored_with(&["ann"], &[]).options();
    let generate = |user: &str| {
        let mut passwd = std::process::Command::new(program());
        let done =
            passwd.current_dir(&folder).args(["passwd", "--generate", "passwords", user]).output().unwrap();
        assert!(done.status.success(), "{}", said(&done));
        String::from_utf8(done.stdout).unwrap().strip_suffix('\n').unwrap().to_owned()
    };
    let [replaced, pump, fan] = ["pump", "pump", "fan"].map(generate);

    let gateway = options.start_in(folder);
    for (user, password, gets_in) in [
        ("pump", &*pump, true),
        ("fan", &fan, true),
        ("ann", "ann", true),
        ("pump", &replaced, false),
        ("ann", &pump, false),
        ("nobody", &pump, false),
    ] {
        let login = Login::fresh(Version::V5, user).user(user, password);
        assert_eq!(login.ask(gateway.address()).unwrap().connack.reason == 0, gets_in, "{user}: {password}");
    }
}
