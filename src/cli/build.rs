//! The build script: tells the program from which commit it is built, and whether it is optimised.
//!
//! `BUILT_FROM_COMMIT` is the short hash, with `-modified` if the sources differ from that commit. It is not
//! set without git, or outside a checkout. `BUILD_VERSION` is what `--version` prints. `BUILT_UNOPTIMISED` is
//! set at optimisation level 0.

use std::path::Path;
use std::process::Command;

/// The files and folders that the program is made of.
const SOURCES: [&str; 5] = ["src", "protocols", "config", "Cargo.toml", "Cargo.lock"];
/// The digits of a short hash. Git's own choice depends on the clone, which would change the program's bytes.
const HASH_DIGITS: usize = 8;

fn main() {
    for path in SOURCES {
        rerun_if_changed(path);
    }
    if std::env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-env=BUILT_UNOPTIMISED=1");
    }
    let version = env!("CARGO_PKG_VERSION");
    match commit() {
        Some(commit) => {
            watch_head();
            println!("cargo::rustc-env=BUILT_FROM_COMMIT={commit}");
            println!("cargo::rustc-env=BUILD_VERSION={version} ({commit})");
        }
        None => println!("cargo::rustc-env=BUILD_VERSION={version}"),
    }
}

fn commit() -> Option<String> {
    // Name no commit without our own `.git`: the sources may be unpacked inside another repository.
    if !Path::new(".git").exists() {
        return None;
    }
    let hash = git(&["rev-parse", "HEAD"])?;
    let hash = hash.get(..HASH_DIGITS)?;
    let mut status = vec!["status", "--porcelain", "--untracked-files=no", "--"];
    status.extend(SOURCES);
    let suffix = if git(&status)?.is_empty() { "" } else { "-modified" };
    Some(format!("{hash}{suffix}"))
}

/// Has cargo run this script again after a commit or a checkout.
fn watch_head() {
    let mut names = vec!["HEAD".to_owned(), "logs/HEAD".to_owned()];
    names.extend(git(&["symbolic-ref", "--quiet", "HEAD"]));
    for name in names {
        if let Some(path) = git(&["rev-parse", "--git-path", &name]) {
            rerun_if_changed(&path);
        }
    }
}

fn rerun_if_changed(path: &str) {
    // Watch only paths that exist: cargo treats a missing file as changed at every build.
    if Path::new(path).exists() {
        println!("cargo::rerun-if-changed={path}");
    }
}

/// The output of a git command; `None` if git is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
