//! What a test needs beyond Rust and the base system, and what happens without it.
//!
//! A test whose tool is missing says so and returns. With `TIDEGATE_NO_SKIP` set it fails.
//!
//! With `TIDEGATE_LEFT_OUT=FILE`, a test that needs more than Mosquitto returns whatever is installed, and
//! adds its name and the reason to the file. `tests/run` sets that, and `tests/run rest` runs those tests.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit, umask};

const LEFT_OUT: &str = "TIDEGATE_LEFT_OUT";
const CONFINED: &str =
    "Mosquitto may not read a temporary configuration; Ubuntu's AppArmor allows only /etc/mosquitto";
/// Open files of a test that holds thousands of connections. The usual limit is 1,024.
const DESCRIPTORS: u64 = 16_384;

/// What `look` finds, which is more than Mosquitto. Its error says what is missing. `None`: the test returns.
pub fn peer<T>(look: impl FnOnce() -> Result<T, String>) -> Option<T> {
    if env::var_os(LEFT_OUT).is_some() {
        skip("it needs more than Mosquitto");
        return None;
    }
    mosquitto(look)
}

/// As [`peer`], for Mosquitto's broker and clients.
pub fn mosquitto<T>(look: impl FnOnce() -> Result<T, String>) -> Option<T> {
    look().inspect_err(|missing| lack(missing)).ok()
}

/// The program of the previous release, which only a campaign builds. `None`: the test returns.
pub fn previous_release() -> Option<PathBuf> {
    let program = env::var_os("TIDEGATE_OTHER_BIN").map(PathBuf::from);
    if program.is_none() {
        say_skipped("it needs the previous release, and runs in a campaign");
    }
    program
}

/// The value of a variable that only the test's campaign sets. `None`: the test returns.
pub fn campaign(variable: &str) -> Option<String> {
    let value = env::var(variable).ok();
    if value.is_none() {
        say_skipped("it runs only in its campaign");
    }
    value
}

/// The program of that name, or with that absolute path.
pub fn program(name: &str) -> Result<PathBuf, String> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    let mut candidates = folders.map(|folder| folder.join(name));
    let found =
        candidates.find(|candidate| candidate.is_file()).ok_or_else(|| format!("{name} is missing"))?;
    if found.ends_with("mosquitto") && is_confined(&found) {
        return Err(CONFINED.to_owned());
    }
    Ok(found)
}

/// Probes once whether Mosquitto is kept from a temporary configuration. If it reads this one, it names the
/// unknown key and ends.
fn is_confined(mosquitto: &Path) -> bool {
    const KEY: &str = "no_such_key";
    static IS_CONFINED: OnceLock<bool> = OnceLock::new();
    *IS_CONFINED.get_or_init(|| {
        let config = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&config, format!("{KEY} 1\n")).unwrap();
        let done = Command::new(mosquitto).arg("-c").arg(config.path()).output().unwrap();
        !String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).contains(KEY)
    })
}

/// `script`, which gives a command a terminal. Fedora has it in a package of its own.
pub fn terminal() -> Option<()> {
    program("script").inspect_err(|missing| lack(missing)).ok().map(drop)
}

/// For a test that changes to other users, who must be able to read its files. `None`: the test returns.
pub fn root() -> Option<()> {
    if !geteuid().is_root() {
        lack("it needs root");
        return None;
    }
    umask(Mode::WGRP | Mode::WOTH);
    Some(())
}

/// As [`root`], with the right to mount, which the root of a container lacks.
pub fn root_with_mounts() -> Option<()> {
    root()?;
    let tried = Command::new("unshare").args(["--mount", "true"]).output();
    if !tried.is_ok_and(|done| done.status.success()) {
        lack("it needs the right to mount");
        return None;
    }
    Some(())
}

/// The test cannot run, for this reason. That fails it under `TIDEGATE_NO_SKIP`, and skips it elsewhere.
pub fn lack(reason: &str) {
    let may_skip = env::var_os("TIDEGATE_NO_SKIP").is_none();
    // `tests/run` needs no root, and `tests/run rest` tries the test again.
    let is_left_out = env::var_os(LEFT_OUT).is_some();
    assert!(may_skip || is_left_out, "{reason}; see tests/README.md");
    skip(reason);
}

/// Call it on the test's own thread.
fn test_name() -> String {
    std::thread::current().name().expect("a test's own thread has its name").to_owned()
}

fn say_skipped(reason: &str) {
    let line = format!("skipped, nothing was tested: {}: {reason}\n", test_name());
    // `cargo test` hides what `eprintln!` writes in a test that passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}

/// Leaves the test to `tests/run rest`, or else says that it does not run.
fn skip(reason: &str) {
    if let Some(list) = env::var_os(LEFT_OUT) {
        let test = test_name();
        let mut list = OpenOptions::new().create(true).append(true).open(list).expect("the list opens");
        // One write, so that the lines of two tests do not mix.
        list.write_all(format!("{test}\t{reason}\n").as_bytes()).expect("the list is written");
    } else {
        say_skipped(reason);
    }
}

/// Lets this process hold thousands of connections.
pub fn descriptors() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(DESCRIPTORS, |maximum| maximum.min(DESCRIPTORS));
    if current.is_some_and(|current| current < wanted) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
            .expect("within the hard limit");
    }
}
