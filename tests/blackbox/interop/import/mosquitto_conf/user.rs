//! The `user` line, one store for each file, and the links that root does not follow. These tests need root.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};

use super::*;
use crate::harness::{Message, copy_program, needs, program_file};

/// The user `nobody`, and its group.
const NOBODY: u32 = 65_534;
const DEBIAN: &str =
    "listener {port} 127.0.0.1\nallow_anonymous true\npersistence_location /var/lib/mosquitto/\n";

/// A site with a folder `lib/mosquitto` that belongs to `nobody`; `None`: this is not root.
pub(super) fn site(config: &str) -> Option<Site> {
    needs::root_with_mounts()?;
    let site = Site::new(config);
    fs::create_dir_all(site.path("lib/mosquitto")).unwrap();
    chown(site.path("lib/mosquitto"), Some(NOBODY), Some(NOBODY)).unwrap();
    // The folder of the build may be closed to other users.
    if fs::hard_link(program_file(), site.path("program")).is_err() {
        copy_program(&program_file(), &site.path("program"));
    }
    Some(site)
}

impl Site {
    /// The program as this user, with the site's folder `lib` in place of `/var/lib`.
    fn as_user(&self, user: u32) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", r#"mount --bind "$0" /var/lib && exec "$@""#])
            .arg(self.path("lib"));
        command.args(["setpriv", "--clear-groups", &format!("--reuid={user}"), &format!("--regid={user}")]);
        command.arg(self.path("program")).env_remove("XDG_STATE_HOME").env_remove("STATE_DIRECTORY");
        command.env_remove("SUDO_USER");
        command.env("HOME", if user == 0 { "/var/lib/root" } else { "/var/lib/mosquitto" });
        command
    }

    /// Runs the gateway to store a value.
    fn fill(&self, command: Command) {
        let gateway = self.run_with(command);
        self.client("writer").publish(&Message::retained("state", "kept", 1)).unwrap();
        gateway.stop();
    }

    fn assert_has_value(&self) {
        let mut reader = self.client("reader");
        reader.subscribe("state", 1).unwrap();
        assert_eq!(reader.message().unwrap().text(), "kept");
    }

    fn owner(&self, name: &str) -> u32 {
        self.path(name).metadata().unwrap().uid()
    }
}

fn assert_each_thread_is_nobodys(gateway: &Process) {
    for task in fs::read_dir(format!("/proc/{}/task", gateway.id())).unwrap() {
        // A thread may have ended meanwhile.
        let Ok(status) = fs::read_to_string(task.unwrap().path().join("status")) else { continue };
        let has_ids = |line: &&str| ["Uid:", "Gid:", "Groups:"].iter().any(|name| line.starts_with(name));
        let mut ids = status.lines().filter(has_ids).flat_map(|line| line.split_whitespace().skip(1));
        assert!(ids.all(|id| id == NOBODY.to_string()), "{status}");
    }
}

#[test]
fn root_hands_its_store_to_the_user_of_the_file_and_whoever_starts_next_finds_it() {
    let Some(site) = site(DEBIAN) else { return };
    site.fill(site.as_user(0));
    assert_eq!(site.owner("lib/tidegate/tidegate.db"), 0);
    let refused = site.spawn(site.as_user(NOBODY));
    site.await_text("stderr", "stopped: the folder /var/lib/tidegate cannot be written");
    drop(refused);

    site.configure(&format!("user nobody\n{DEBIAN}"));
    for starter in [0, NOBODY] {
        let gateway = site.run_with(site.as_user(starter));
        assert_each_thread_is_nobodys(&gateway);
        site.assert_has_value();
        gateway.hang_up();
        site.await_text("stderr", "needs_restart=\"\"");
        gateway.stop();
    }
    assert_eq!([site.owner("lib/tidegate"), site.owner("lib/tidegate/tidegate.db")], [NOBODY; 2]);
}

#[test]
fn a_store_that_a_user_has_made_is_found_by_root_also_in_the_users_state_folder() {
    for folder in [None, Some("/var/lib/mosquitto/.local/state/tidegate")] {
        let Some(site) = site(&format!("user nobody\n{DEBIAN}")) else { return };
        let mut first = site.as_user(NOBODY);
        first.envs(folder.map(|folder| ("TIDEGATE__STORE__DATA_DIR", folder)));
        site.fill(first);
        for starter in [0, NOBODY] {
            let gateway = site.run_with(site.as_user(starter));
            site.assert_has_value();
            gateway.stop();
        }
        assert!(!site.path("lib/tidegate").exists());
    }
}

#[test]
fn a_user_that_does_not_exist_keeps_the_gateway_from_starting() {
    let Some(site) = site(&format!("user no-such-user\n{OPEN}")) else { return };
    for command in ["check", "run"] {
        let done = site.command(command);
        assert!(done.status.code() == Some(2) && done.output.contains("no-such-user"), "{}", done.output);
    }
}

#[test]
fn root_changes_no_file_behind_a_link_in_another_users_folder() {
    for user in ["", "user nobody\n"] {
        for (link, target) in [
            ("tidegate", "roots"),
            ("tidegate/tidegate.db", "roots/tidegate.db"),
            ("pid", "roots/tidegate.db"),
            ("log", "roots/tidegate.db"),
        ] {
            let Some(site) = site(&format!(
                "{user}listener {{port}} 127.0.0.1\nallow_anonymous true\npersistence_location lib/mosquitto\n\
                 pid_file lib/mosquitto/pid\nlog_dest file lib/mosquitto/log\n"
            )) else {
                return;
            };
            fs::create_dir(site.path("roots")).unwrap();
            site.write("roots/tidegate.db", "of root");
            let mode = site.path("roots/tidegate.db").metadata().unwrap().mode();
            let link_path = site.path("lib/mosquitto").join(link);
            fs::create_dir_all(link_path.parent().unwrap()).unwrap();
            chown(link_path.parent().unwrap(), Some(NOBODY), None).unwrap();
            symlink(site.path(target), link_path).unwrap();
            match link.starts_with("tidegate") {
                true => assert!(!site.command("run").status.success(), "{user}{link}"),
                false => site.run().stop(),
            }
            assert_eq!([site.owner("roots"), site.owner("roots/tidegate.db")], [0; 2], "{user}{link}");
            assert_eq!(site.read("roots/tidegate.db"), "of root", "{user}{link}");
            assert_eq!(site.path("roots/tidegate.db").metadata().unwrap().mode(), mode, "{user}{link}");
            assert_eq!(fs::read_dir(site.path("roots")).unwrap().count(), 1, "{user}{link}");
        }
    }
}

#[test]
fn root_reads_a_file_behind_another_users_link_only_if_that_user_can() {
    for line in ["acl_file lib/mosquitto/link.conf", "include_dir lib/mosquitto"] {
        for (owner, mode, is_read) in [(0, 0o600, false), (0, 0o644, true), (NOBODY, 0o600, true)] {
            let Some(site) = site(&format!("user nobody\n{OPEN}{line}\n")) else { return };
            // The gateway quotes a line that it does not understand.
            site.write("target", "MARKER of the file\n");
            chown(site.path("target"), Some(owner), None).unwrap();
            fs::set_permissions(site.path("target"), fs::Permissions::from_mode(mode)).unwrap();
            let link = site.path("lib/mosquitto/link.conf");
            symlink(site.path("target"), &link).unwrap();
            lchown(&link, Some(NOBODY), None).unwrap();
            let done = site.command("check");
            assert_eq!(done.output.contains("MARKER"), is_read, "{line}: {}", done.output);
            if !is_read {
                assert!(!done.status.success() && done.output.contains("does not follow"), "{}", done.output);
            }
        }
    }
}

#[test]
fn only_the_stores_own_files_are_handed_over() {
    let Some(site) = site(&format!("user nobody\n{OPEN}")) else { return };
    fs::create_dir(site.path("tidegate")).unwrap();
    site.write("tidegate/notes", "of root");
    site.write("secret", "of root");
    fs::hard_link(site.path("secret"), site.path("tidegate/tidegate.db.old")).unwrap();
    site.run().stop();
    let owners = ["tidegate/tidegate.db", "tidegate/notes", "secret"].map(|name| site.owner(name));
    assert_eq!(owners, [NOBODY, 0, 0]);
}
