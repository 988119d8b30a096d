//! Keeps the state of this machine out of the tests' results.
//!
//! The program rightly reacts to an installed package, to a clock that may not be set, to `sudo`, and to a
//! store in RAM. A *launcher* is a script that starts it without the first three. A test that minds the last
//! asks for a [`folder_on_disk`].

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::Instant;

use tempfile::TempDir;
use tidegate_files::system_clock::{SystemClock, is_synchronized};
use tidegate_model::text::shell::quoted;
use tidegate_model::time::DOUBT_UPTIME_MILLIS_MAX;

use super::executable::write_script;

/// The folders whose `systemd/system` can have the package's unit.
const UNIT_ROOTS: [&str; 5] = ["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"];

/// The file of the program under test: built with the tests, or named by `TIDEGATE_BIN`. It is for tests that
/// give the program a machine of their own.
pub fn program_file() -> PathBuf {
    env::var_os("TIDEGATE_BIN").map_or_else(|| env!("CARGO_BIN_EXE_tidegate").into(), PathBuf::from)
}

/// What starts the program under test: its file, or a launcher where this machine needs one.
pub fn program() -> PathBuf {
    static LAUNCHER: OnceLock<Option<Launcher>> = OnceLock::new();
    LAUNCHER.get_or_init(Launcher::new).as_ref().map_or_else(program_file, |launcher| launcher.script.clone())
}

/// [`program`] as one word of a shell.
pub fn program_word() -> String {
    shell_word(&program())
}

pub fn shell_word(path: &Path) -> String {
    quoted(&path.display().to_string())
}

/// A temporary folder that is not in RAM. Other tests stay in `TMPDIR`, which spares a Pi's card.
pub fn folder_on_disk() -> TempDir {
    let places = [env::temp_dir(), "/var/tmp".into(), env!("CARGO_TARGET_TMPDIR").into()];
    let mut on_disk = places.iter().filter(|place| tidegate_store::volatile(place).is_none());
    on_disk.find_map(|place| tempfile::tempdir_in(place).ok()).expect("set TMPDIR to a folder on a disk")
}

pub(super) struct Launcher {
    pub(super) script: PathBuf,
    /// Removes the script when its input closes, at the end of this process: a static is never dropped.
    _remover: Child,
}

impl Launcher {
    fn new() -> Option<Self> {
        let mut lines = String::new();
        if has_package() {
            lines += "export TIDEGATE_TEST_NO_PACKAGE=1\n";
        }
        if waits_for_time_server() || has_just_booted() {
            // `check` reads no clock, and would print the key.
            lines += "[ \"$1\" = check ] || export TIDEGATE__CLOCK__TRUSTED=true\n";
        }
        if env::var_os("SUDO_USER").is_some() {
            lines += "unset SUDO_USER\n";
        }
        if lines.is_empty() {
            return None;
        }
        Some(Self::write(|_| format!("{lines}exec {} \"$@\"\n", shell_word(&program_file()))))
    }

    /// A script with these `lines`, which may keep files in the script's folder.
    pub(super) fn write(lines: impl FnOnce(&Path) -> String) -> Self {
        let folder = tempfile::tempdir().unwrap().keep();
        let script = folder.join("tidegate");
        write_script(&script, &format!("#!/bin/sh\n{}", lines(&folder)));
        let mut remover = Command::new("sh");
        remover.args(["-c", r#"read -r _; rm -r "$0""#]).arg(folder).stdin(Stdio::piped());
        Self { script, _remover: remover.spawn().unwrap() }
    }
}

fn has_package() -> bool {
    let has_unit = |root: &&str| Path::new(root).join("systemd/system/tidegate.service").exists();
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let has_user = users.lines().any(|line| line.starts_with("tidegate:"));
    has_user || UNIT_ROOTS.iter().any(has_unit) || Path::new("/etc/tidegate").exists()
}

fn waits_for_time_server() -> bool {
    Path::new("/run/systemd/timesync").exists() && !is_synchronized()
}

/// Whether a gateway on a store of another boot may doubt the date.
fn has_just_booted() -> bool {
    SystemClock::read_start(Instant::now(), false).uptime_millis <= DOUBT_UPTIME_MILLIS_MAX
}
