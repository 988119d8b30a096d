//! A link's task may run on the thread of the local clients, so it has no file or process of its own.

use crate::tidy::code::{paths, tokens};
use crate::tidy::tree::File;
use crate::tidy::{caught, finding, hold};

const FOLDER: &str = "src/bridge/io/";

/// The modules in [`FOLDER`] that may block, or serve only those. All others count as the task's, and so does a new one.
const BLOCKING: [&str; 16] = [
    "candidates",
    "command",
    "connect",
    "credential_watch",
    "credentials",
    "diagnose",
    "dial",
    "error",
    "expiring_files",
    "nats_tls",
    "health_check",
    "route",
    "tls",
    "tunnel",
    "username",
    "verifier",
];
/// The module that starts their work on the background thread. It may name them, and has no file either.
const BACKGROUND: &str = "background";

/// Ways to files, processes and threads.
const OUTSIDE: [&[&str]; 7] = [
    &["std", "fs"],
    &["std", "path"],
    &["std", "process"],
    &["std", "thread"],
    &["tokio", "fs"],
    &["tokio", "process"],
    &["rustix", "fs"],
];
/// Names that block wherever they come from.
const BLOCKING_NAMES: [&str; 11] = [
    "ToSocketAddrs",
    "to_socket_addrs",
    "lookup_host",
    "rustls_native_certs",
    "block_on",
    "detect",
    "exists",
    "is_file",
    "metadata",
    "secret_username",
    "shown_username",
];
/// What the task may take from `tidegate_files`: the date, and a plain value.
const OF_FILES: [&str; 2] = ["system_clock", "validity"];
/// What the task's modules may take from the blocking ones: the lookup as a value, and texts for errors.
const OF_BLOCKING: [&str; 4] = ["Lookup", "system_lookup", "describe_late", "is_rejection"];

fn the_task_of_a_link_does_not_block(file: &File) -> Vec<String> {
    let module = file.path.strip_prefix(FOLDER).and_then(|rest| rest.split(['/', '.']).next());
    let Some(module) = module.filter(|module| !BLOCKING.contains(module)) else { return vec![] };
    let product = file.text.split("\n#[cfg(test)]").next().unwrap_or_default();

    let may_block = |path: &[&str]| match path {
        [.., name] if BLOCKING_NAMES.contains(name) => module != "sock_diag",
        ["tidegate_files", part] => !OF_FILES.contains(part),
        [other, item] | ["super" | "crate", .., other, item] if BLOCKING.contains(other) => {
            module != BACKGROUND && !OF_BLOCKING.contains(item)
        }
        _ => OUTSIDE.contains(&path),
    };
    let found = paths(&tokens(product)).into_iter().filter(|(_, path)| may_block(path));
    let text =
        |path: &[&str]| format!("`{}` may block the local clients: ask `BackgroundJobs`", path.join("::"));
    found.map(|(line, path)| finding(file, line, &text(&path))).collect()
}

#[test]
fn the_task_of_a_link_names_no_file_process_or_lookup() {
    let rule = the_task_of_a_link_does_not_block;
    hold(rule);
    caught(rule, 1, "src/bridge/io/task.rs", "let text = std::fs::read(path);");
    caught(rule, 1, "src/bridge/io/task.rs", "if config.ca_file.exists() {}");
    caught(rule, 1, "src/bridge/io/new.rs", "use tokio::{process::Command, time};");
    caught(rule, 1, "src/bridge/io/logins.rs", "use super::credentials::fetch;");
    caught(rule, 1, "src/bridge/io/meter/mod.rs", "use tidegate_files::certificates::validity;");
    caught(rule, 1, "src/bridge/io/background.rs", "use super::credentials::fetch;\nuse std::fs;");
    caught(rule, 0, "src/bridge/io/credentials.rs", "use std::fs;");
}
