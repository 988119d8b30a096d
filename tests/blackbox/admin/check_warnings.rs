//! What `tidegate check` says of a gateway that starts, and fails later.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::harness::{free_port, needs, program, run_program};

/// The output of a successful check of the file `config` in `folder`.
fn check(folder: &Path, config: &str) -> String {
    let [config, data] = [config, "data"].map(|name| folder.join(name).display().to_string());
    let done = run_program(&["check", "--config", &config, "--data-dir", &data], folder);
    assert!(done.status.success(), "{}", done.output);
    done.output
}

#[test]
fn white_space_behind_a_secret_is_a_warning_where_it_becomes_part_of_it() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    let folder = tempfile::tempdir().unwrap();
    let config = "[jwt]\nalgorithm = 'HS256'\nkey_file = 'token'\n\
                  [[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = 'mqtt://127.0.0.1:1'\nusername = 'site'\n\
                  password_file = 'login'\nout = [{ filter = 'a' }]\n";
    fs::write(folder.path().join("tidegate.toml"), config).unwrap();
    for (end, expected) in [
        ("", &[][..]),
        ("\n", &[]),
        ("\r\n", &[]),
        (" \n", &["login: ends with a blank", "token: ends with a blank"]),
        ("\t", &["login: ends with a blank", "token: ends with a blank"]),
        ("\r\n\r\n", &["token: ends with an empty line"]),
        ("\n \n", &["login: ends with an empty line", "token: ends with an empty line"]),
    ] {
        for file in ["token", "login"] {
            fs::write(folder.path().join(file), format!("{SECRET}{end}")).unwrap();
        }
        let said = check(folder.path(), "tidegate.toml");
        assert_eq!(said.matches(": ends with").count(), expected.len(), "{end:?}: {said}");
        assert!(expected.iter().all(|warning| said.contains(warning)), "{end:?}: {said}");
        assert!(!said.contains(SECRET));
    }
}

#[test]
fn a_file_that_only_root_can_read_is_a_warning_for_the_reload_of_a_mosquitto_conf() {
    let Some(()) = needs::root() else { return };
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().display();
    let set_mode =
        |name: &str, mode| fs::set_permissions(folder.path().join(name), Permissions::from_mode(mode));
    let conf = format!(
        "user nobody\nlistener {} 127.0.0.1\nallow_anonymous true\nacl_file {root}/acl\ninclude_dir {root}/conf.d\n",
        free_port()
    );
    let files = [
        ("mosquitto.conf", conf.as_str()),
        ("acl", "topic readwrite #\n"),
        ("conf.d/more.conf", "# nothing\n"),
        ("conf.d/keys.toml", "# nothing\n"),
    ];
    fs::create_dir(folder.path().join("conf.d")).unwrap();
    for name in ["", "conf.d"] {
        set_mode(name, 0o755).unwrap();
    }
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
        set_mode(name, 0o644).unwrap();
    }
    assert!(!check(folder.path(), "mosquitto.conf").contains("a reload"));
    for (name, _) in files {
        set_mode(name, 0o600).unwrap();
        let said = check(folder.path(), "mosquitto.conf");
        let (_, warning) = said.split_once("a reload").unwrap_or_else(|| panic!("{name}: {said}"));
        assert!(warning.contains(&format!("{root}/{name}")) && warning.contains("run as root"), "{warning}");
        set_mode(name, 0o644).unwrap();
    }
}

#[test]
fn a_small_container_is_a_warning_and_changes_no_default() {
    let Some(()) = needs::root_with_mounts() else { return };
    let folder = tempfile::tempdir().unwrap();
    let mut configurations = Vec::new();
    for (file, limit, is_small) in [
        ("memory.max", "max", false),
        ("memory.max", "4294967296", false),
        ("memory.max", "33554432", true),
        ("memory/memory.limit_in_bytes", "9223372036854771712", false),
        ("memory/memory.limit_in_bytes", "33554432", true),
    ] {
        let script = format!(
            "mount -t tmpfs none /sys/fs/cgroup; mkdir /sys/fs/cgroup/memory; echo {limit} >/sys/fs/cgroup/{file}\n\
             exec \"$0\" check --data-dir \"$1\""
        );
        let mut command = Command::new("unshare");
        let done = command
            .args(["--mount", "sh", "-ec", &script])
            .arg(program())
            .arg(folder.path())
            .output()
            .unwrap();
        let warnings = String::from_utf8(done.stderr).unwrap();
        assert!(done.status.success(), "{warnings}");
        assert_eq!(warnings.contains("container's memory limit"), is_small, "{file} {limit}: {warnings}");
        let shown = String::from_utf8(done.stdout).unwrap();
        configurations.push(shown.lines().filter(|line| !line.starts_with('#')).collect::<String>());
    }
    configurations.dedup();
    assert_eq!(configurations.len(), 1);
}
