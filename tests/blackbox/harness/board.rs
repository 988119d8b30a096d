//! Small boards. With up to 1 GiB of memory the program has lower default limits than on a server.
//!
//! On a board the program runs in a mount namespace of its own, with another file over `/proc/meminfo`. It
//! keeps its process identifier, and nothing limits the memory that it really takes.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, OnceLock};

use super::Random;
use super::host::{Launcher, program, program_word, shell_word};

/// Runs the words behind the first, with the file of the first as `/proc/meminfo`.
const MOUNT_AND_RUN: &str = r#"mount --no-mtab --bind "$0" /proc/meminfo; exec "$@""#;

/// The machine that the program under test sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Board {
    ThisMachine,
    /// With so many MiB of memory. It needs [`root_with_mounts`](super::needs::root_with_mounts).
    Mebibytes(u64),
}

impl Board {
    /// What Linux leaves of a Raspberry Pi's 256 MiB, 512 MiB and 1 GiB.
    pub const SMALL: [Self; 3] = [Self::Mebibytes(240), Self::Mebibytes(416), Self::Mebibytes(906)];

    /// One of the small boards or this machine, from a random source of its own, so the seed's other draws stay
    /// as they are. Without the right to mount it is this machine, and a line on standard error says so.
    pub fn draw(seed: u64) -> Self {
        let index = Random(seed ^ (41 << 32)).index(Self::SMALL.len() + 1);
        Self::SMALL.get(index).copied().filter(|_| may_mount()).unwrap_or(Self::ThisMachine)
    }

    /// What starts the program under test here, in place of [`program`].
    pub fn program(self) -> PathBuf {
        static LAUNCHERS: Mutex<BTreeMap<u64, Launcher>> = Mutex::new(BTreeMap::new());
        let Self::Mebibytes(mebibytes) = self else { return program() };
        LAUNCHERS.lock().unwrap().entry(mebibytes).or_insert_with(|| launcher(mebibytes)).script.clone()
    }
}

fn launcher(mebibytes: u64) -> Launcher {
    Launcher::write(|folder| {
        let meminfo = folder.join("meminfo");
        std::fs::write(&meminfo, format!("MemTotal: {} kB\n", mebibytes << 10)).unwrap();
        let file = shell_word(&meminfo);
        format!("exec unshare --mount sh -ec '{MOUNT_AND_RUN}' {file} {} \"$@\"\n", program_word())
    })
}

/// Tries the mount once, and says if it fails.
fn may_mount() -> bool {
    const NOTE: &str =
        "no small boards: without the right to mount, each seed has the memory of this machine\n";
    static MAY_MOUNT: OnceLock<bool> = OnceLock::new();
    *MAY_MOUNT.get_or_init(|| {
        let mut mount = Command::new("unshare");
        mount.args(["--mount", "sh", "-ec", MOUNT_AND_RUN, "/proc/meminfo", "true"]);
        let has_worked = mount.output().is_ok_and(|done| done.status.success());
        if !has_worked {
            // `cargo test` hides what `eprintln!` writes in a test that passes.
            std::io::stderr().write_all(NOTE.as_bytes()).expect("standard error is open");
        }
        has_worked
    })
}
