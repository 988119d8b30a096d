//! `tidegate write-manual FOLDER`: manual pages and shell completions, for `cross/package`.
//!
//! The shipped program writes them, so that a package needs no second build for the host. The command is not
//! declared to clap, which keeps it out of the help and the completions.

use std::path::{Path, PathBuf};

use clap_complete::generate_to;
use clap_complete::shells::{Bash, Fish, Zsh};

/// The output folder, if this process was started as `tidegate write-manual FOLDER`.
pub fn requested() -> Option<PathBuf> {
    let [_, command, folder] = Vec::from_iter(std::env::args_os()).try_into().ok()?;
    (command == "write-manual").then(|| folder.into())
}

/// Writes `man/` and `completions/` below `folder`.
pub fn write(folder: &Path) -> std::io::Result<()> {
    let man = folder.join("man");
    let completions = folder.join("completions");
    crate::setup::service::create_folders(&man)?;
    crate::setup::service::create_folders(&completions)?;
    clap_mangen::generate_to(crate::command(), man)?;
    generate_to(Bash, &mut crate::command(), "tidegate", &completions)?;
    generate_to(Zsh, &mut crate::command(), "tidegate", &completions)?;
    generate_to(Fish, &mut crate::command(), "tidegate", &completions).map(drop)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_file_that_the_package_installs_is_written() {
        let folder = tempfile::tempdir().unwrap();
        super::write(folder.path()).unwrap();
        let pages = ["man/tidegate.1", "man/tidegate-queue-peek.1"];
        let completions = ["completions/tidegate.bash", "completions/_tidegate", "completions/tidegate.fish"];
        for file in pages.into_iter().chain(completions) {
            let text = std::fs::read_to_string(folder.path().join(file)).unwrap();
            assert!(text.contains("queue") && !text.contains("write-manual"), "{file}");
        }
    }
}
