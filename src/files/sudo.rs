//! Words commands for the person who has started this process: one who needed `sudo` for that needs it for an
//! advised command too.

use std::sync::OnceLock;

use crate::container::is_in_container;

/// Unset in a gateway, which does not know who reads its advice.
static HAS_USED_SUDO: OnceLock<bool> = OnceLock::new();

/// Lets commands begin with `sudo` if that has started this process. To be called at the start.
pub fn follow_environment() {
    HAS_USED_SUDO.get_or_init(|| std::env::var_os("SUDO_USER").is_some_and(|user| !user.is_empty()));
}

/// What stands before a command that needs root: `sudo` and a space, or nothing.
pub fn prefix() -> &'static str {
    if HAS_USED_SUDO.get() == Some(&true) { "sudo " } else { "" }
}

/// The request to run `commands` as root, each only if the one before it has succeeded.
pub(crate) fn run_as_root(commands: &[String]) -> String {
    let sudo = prefix();
    let request = if sudo.is_empty() { "run as root" } else { "run" };
    let commands: Vec<String> = commands.iter().map(|command| format!("{sudo}{command}")).collect();
    let place =
        if is_in_container() { "on the container's host, with the path that it has there, " } else { "" };
    format!("{place}{request}: {}", commands.join(" && "))
}
