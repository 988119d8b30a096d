//! The program says which one it is.

use crate::harness::{Gateway, run_program};

#[test]
fn the_version_flag_the_status_and_the_log_name_the_same_version_and_commit() {
    let gateway = Gateway::start();
    let status = gateway.status();
    assert_eq!(status["version"], env!("CARGO_PKG_VERSION"));
    let commit = status["commit"].as_str();
    // A program that is given to the tests may be of another commit.
    if std::env::var_os("TIDEGATE_BIN").is_none() {
        assert_eq!(commit, option_env!("BUILT_FROM_COMMIT"));
        gateway.await_line(&[": ready"]);
        assert_eq!(gateway.log().contains("not optimised"), option_env!("BUILT_UNOPTIMISED").is_some());
    }
    let mut name = format!("tidegate {}", env!("CARGO_PKG_VERSION"));
    if let Some(commit) = commit {
        name += &format!(" ({commit})");
        gateway.await_line(&["starting", commit]);
    }
    assert_eq!(run_program(&["--version"], gateway.folder()).output.trim(), name);
    let shown = gateway.run(&["status", "--all"]).output;
    assert!(shown.contains(&name), "{shown}");
}
