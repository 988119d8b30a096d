//! An operator at a machine with its own `/etc`, `/var/lib` and home folder. These tests need root.

mod advice;
mod moved;
mod passwords;
mod starts;
mod stores;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::init::said;
use crate::harness::{PATIENCE, eventually, folder_on_disk, free_port, needs, program_file, write_script};

const ROOT: u32 = 0;
/// The user `tidegate`.
const SERVICE: u32 = 64_001;
/// A user without further rights.
const OPERATOR: u32 = 64_002;
/// What the unit runs.
const SERVICE_START: &str =
    "env STATE_DIRECTORY=/var/lib/tidegate tidegate run -c /etc/tidegate/tidegate.toml";
const INSTALLED: &str = "etc/tidegate/tidegate.toml";
/// Does what `sudo` and `sudo -u USER` do for root.
const SUDO: &str = r#"#!/bin/sh
[ "$1" = -u ] || exec env SUDO_USER=operator "$@"
user=$2; shift 2
exec setpriv --clear-groups --reuid="$user" --regid="$user" "$@"
"#;

struct Machine {
    folder: TempDir,
    /// A free address for a listener.
    address: SocketAddr,
}

/// A gateway, which is killed at the drop.
struct Running(Child);

impl Machine {
    fn new() -> Option<Self> {
        needs::root_with_mounts()?;
        let machine = Self { folder: folder_on_disk(), address: ([127, 0, 0, 1], free_port()).into() };
        machine.write(ROOT, "etc/passwd", &format!("tidegate:x:{SERVICE}:{SERVICE}::/:/bin/false\n"));
        machine.write(ROOT, "etc/group", &format!("tidegate:x:{SERVICE}:\n"));
        machine.write(SERVICE, "lib/tidegate/.keep", "");
        machine.write(OPERATOR, "home/.keep", "");
        // The folder of the build may be closed to other users, so the program is mounted here.
        machine.write(ROOT, "bin/tidegate", "");
        write_script(&machine.path("bin/sudo"), SUDO);
        Some(machine)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file, and gives it and its folder to `owner`.
    fn write(&self, owner: u32, name: &str, text: &str) {
        let file = self.path(name);
        let folder = file.parent().unwrap();
        fs::create_dir_all(folder).unwrap();
        fs::write(&file, text).unwrap();
        for path in [folder, &file] {
            chown(path, Some(owner), Some(owner)).unwrap();
        }
    }

    /// A shell of `user` in the home folder.
    fn shell(&self, user: u32, line: &str) -> Command {
        let enter = r#"mount --bind "$0" bin/tidegate; mount --bind lib /var/lib; mount --bind etc /etc
            cd home; exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", enter]).arg(program_file());
        command.args(["sudo", "-u", &user.to_string(), "sh", "-c", line]);
        command.env_clear().env("HOME", self.path("home")).env("SHELL", "/bin/sh");
        // An emulator finds its libraries by these.
        command.envs(std::env::vars().filter(|(name, _)| name.starts_with("QEMU_")));
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        command
    }

    /// Runs `line`, which must exit with `code`, and returns what it has printed.
    fn run(&self, user: u32, line: &str, code: i32) -> String {
        let done = self.shell(user, line).output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}\n{}", said(&done));
        said(&done).replace("\r\n", "\n")
    }

    /// Starts a gateway, and waits for its admin interface.
    fn start(&self, user: u32, line: &str) -> Running {
        self.start_until(user, line, "the admin interface is up")
    }

    fn start_until(&self, user: u32, line: &str, logged: &str) -> Running {
        let log = tempfile::NamedTempFile::new_in(self.folder.path()).unwrap();
        let log: File = log.persist(self.path("log")).unwrap();
        let running = Running(self.shell(user, &format!("exec {line}")).stderr(log).spawn().unwrap());
        eventually(line, PATIENCE, || if self.log().contains(logged) { Ok(()) } else { Err(self.log()) });
        running
    }

    /// The log of the latest start.
    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _has_ended = self.0.kill();
        let _has_ended = self.0.wait();
    }
}

/// The command in `text` that begins with `start`, up to the end of its last line.
fn marked(text: &str, start: &str) -> String {
    let rest = &text[text.find(start).unwrap_or_else(|| panic!("no {start} in\n{text}"))..];
    let last = rest.lines().position(|line| !line.ends_with('\\')).unwrap();
    rest.lines().take(last + 1).collect::<Vec<_>>().join("\n")
}
