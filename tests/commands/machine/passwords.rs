//! `tidegate passwd` on the files of a site that has come from Mosquitto.

use super::*;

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
