//! Executable files that tests make.
//!
//! Another process writes them. Linux does not run a file that is open for writing, and the child of any other
//! test holds this process's descriptors between its fork and its exec.

use std::path::Path;
use std::process::Command;

/// Writes a script that every user may run.
pub fn write_script(path: &Path, text: &str) {
    let write = ["-c", r#"printf %s "$0" >"$1" && chmod 755 "$1""#, text];
    let status = Command::new("sh").args(write).arg(path).status().unwrap();
    assert!(status.success(), "writing {}", path.display());
}

/// Makes a copy of a program that every user may run.
pub fn copy_program(from: &Path, to: &Path) {
    let status = Command::new("install").args([from, to]).status().unwrap();
    assert!(status.success(), "copying {}", from.display());
}
