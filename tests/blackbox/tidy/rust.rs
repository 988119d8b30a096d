//! Rules for Rust sources.

use crate::tidy::code::{Token, paths, tokens};
use crate::tidy::tree::File;
use crate::tidy::{caught, finding, hold};

/// Crates and folders that are sans-IO: no clock, no socket, no file, no thread. Of `protocols/` the sources
/// alone.
const PURE: [&str; 7] =
    ["protocols/", "src/access/", "src/bridge/", "src/broker/", "src/cli/import/", "src/model/", "src/net/"];
/// What does IO in them.
const IO: [&str; 4] =
    ["src/bridge/io/", "src/bridge/status.rs", "src/bridge/tests/client/", "src/cli/import/command.rs"];

/// What pure files do not name: paths, or a single name anywhere.
const IMPURE: [&[&str]; 6] =
    [&["std", "fs"], &["std", "net"], &["std", "thread"], &["tokio"], &["Instant"], &["SystemTime"]];

/// Below them, what is only a value.
const VALUES: [&[&str]; 5] = [
    &["std", "net", "IpAddr"],
    &["std", "net", "Ipv4Addr"],
    &["std", "net", "Ipv6Addr"],
    &["std", "net", "SocketAddr"],
    &["std", "thread", "panicking"],
];

/// The files that may name `BatchId`. Whoever else has to know when something is durable asks the journal.
const BATCH_OWNERS: [&str; 4] =
    ["src/broker/state/journal/", "src/model/storage/", "src/store/", "src/net/hub/tests"];

/// Where the hub tells the protocols apart.
const PEER: &str = "src/net/hub/peer.rs";

/// Lines of one source file.
const FILE_LINES_MAX: usize = 600;

fn pure_files_touch_nothing_outside(file: &File) -> Vec<String> {
    let is_in = |folders: &[&str]| folders.iter().any(|start| file.path.starts_with(start));
    let pure = is_in(&PURE) && !is_in(&IO);
    let source = file.is("rs") && (file.path.starts_with("src/") || file.path.contains("/src/"));
    if !pure || !source {
        return vec![];
    }
    let tokens = tokens(&file.text);
    let broken = |path: &[&str]| {
        IMPURE.iter().find(|impure| match impure {
            [name] => path.last() == Some(name),
            _ => path == **impure,
        })
    };
    let all = paths(&tokens);
    // Of what the line names below the forbidden path, all are values.
    let is_harmless = |line: usize, what: &[&str]| {
        let mut below = all.iter().filter(|(at, path)| *at == line && path.len() > what.len());
        let mut below = below.by_ref().filter(|(_, path)| path.starts_with(what)).peekable();
        below.peek().is_some() && below.all(|(_, path)| VALUES.contains(&&path[..]))
    };
    let found = all.iter().filter_map(|(line, path)| Some((*line, *broken(path)?)));
    found
        .filter(|(line, what)| !is_harmless(*line, what))
        .map(|(line, what)| finding(file, line, &format!("a pure file names `{}`", what.join("::"))))
        .collect()
}

fn batch_numbers_stay_in_journal_and_store(file: &File) -> Vec<String> {
    let is_owner = BATCH_OWNERS.iter().any(|owner| file.path.starts_with(owner));
    if !file.is("rs") || !file.path.starts_with("src/") || is_owner {
        return vec![];
    }
    let found = tokens(&file.text).into_iter().filter(|token| token.text == "BatchId");
    found
        .map(|token| finding(file, token.line, "`BatchId`: keep a `CommitPoint` and ask the journal"))
        .collect()
}

fn the_hub_tells_protocols_apart_in_one_file(file: &File) -> Vec<String> {
    let is_test = file.path.contains("test");
    if !file.is("rs") || !file.path.starts_with("src/net/hub/") || file.path == PEER || is_test {
        return vec![];
    }
    // A variant, or all of them.
    let is_kind = |name: &str| name == "*" || name.starts_with(char::is_uppercase);
    let names_kind = |path: &[&str]| matches!(path, [.., "Peer", kind] if is_kind(kind));
    let found = paths(&tokens(&file.text)).into_iter().filter(|(_, path)| names_kind(path));
    let text = |path: &[&str]| format!("`{}`: ask a method of {PEER}", path.join("::"));
    found.map(|(line, path)| finding(file, line, &text(&path))).collect()
}

fn files_are_short(file: &File) -> Vec<String> {
    let lines = file.text.lines().count();
    if !file.is("rs") || lines <= FILE_LINES_MAX {
        return vec![];
    }
    vec![finding(
        file,
        FILE_LINES_MAX,
        &format!("{lines} lines, {FILE_LINES_MAX} are the most: find the seam"),
    )]
}

fn failures_of_random_tests_are_kept_in_one_folder(file: &File) -> Vec<String> {
    if !file.is("rs") || !file.path.starts_with("src/") {
        return vec![];
    }
    let tokens = tokens(&file.text);
    let is_bare = |from: &[Token]| {
        let opens =
            from.len() > 3 && from.iter().zip(["proptest", "!", "{"]).all(|(token, text)| token.text == text);
        opens && !from.iter().take_while(|token| token.text != "]").any(|token| token.text == "testing")
    };
    let bare = (0..tokens.len()).filter(|at| is_bare(&tokens[*at..]));
    bare.map(|at| finding(file, tokens[at].line, "`proptest!` without `testing::proptest_config`")).collect()
}

#[test]
#[ignore = "slow"]
fn pure_files_name_no_clock_socket_file_or_thread() {
    hold(pure_files_touch_nothing_outside);
    let rule = pure_files_touch_nothing_outside;
    caught(rule, 1, "src/broker/state/router/mod.rs", "use std::{collections::HashMap, fs};");
    caught(rule, 1, "src/model/topic.rs", "fn f() { std::thread::sleep(d) }");
    caught(rule, 1, "src/broker/mod.rs", "use std::net::TcpStream;");
    caught(rule, 1, "src/broker/mod.rs", "use std::net::{SocketAddr, TcpStream};");
    caught(rule, 0, "src/broker/mod.rs", "use std::net::SocketAddr;");
    caught(rule, 2, "src/bridge/link_window.rs", "use std::time::Instant;\nlet t = Instant::now();");
    caught(rule, 1, "src/model/storage/mod.rs", "at: std::time::SystemTime,");
    caught(rule, 1, "protocols/mqtt/src/codec/read.rs", "use tokio::io;");
    caught(rule, 1, "src/model/time/mod.rs", "use ::tokio::time;");
    caught(rule, 0, "src/store/ring.rs", "use std::fs::File;");
    caught(rule, 0, "protocols/mqtt/tests/vectors.rs", "use std::fs;");
    caught(rule, 0, "src/model/topic.rs", "// std::fs and Instant\nuse std::fmt; let s = \"tokio\";");
}

#[test]
#[ignore = "slow"]
fn only_the_journal_and_the_store_know_the_number_of_a_batch() {
    let rule = batch_numbers_stay_in_journal_and_store;
    hold(rule);
    caught(rule, 1, "src/broker/state/queue/mod.rs", "use tidegate_model::storage::{BatchId, Seq};");
    caught(rule, 0, "src/broker/state/journal/mod.rs", "use tidegate_model::storage::BatchId;");
}

#[test]
fn the_hub_asks_its_peers_and_does_not_tell_protocols_apart() {
    hold(the_hub_tells_protocols_apart_in_one_file);
    let rule = the_hub_tells_protocols_apart_in_one_file;
    caught(rule, 1, "src/net/hub/turn.rs", "if matches!(slot.peer, Peer::Stomp(_)) {}");
    caught(rule, 2, "src/net/hub/mod.rs", "use super::peer::Peer::{Mqtt, Stomp};");
    caught(rule, 1, "src/net/hub/mod.rs", "use super::peer::Peer::*;");
    caught(rule, 0, "src/net/hub/mod.rs", "use super::peer::Peer; let peer = Peer::new(protocol);");
    caught(rule, 0, "src/net/hub/peer.rs", "Peer::Stomp(_) => true,");
    caught(rule, 0, "src/net/hub/tests/reading.rs", "Peer::Stomp(_) => true,");
}

#[test]
fn no_source_file_is_longer_than_600_lines() {
    hold(files_are_short);
    caught(files_are_short, 1, "src/lib.rs", &"\n".repeat(FILE_LINES_MAX + 1));
    caught(files_are_short, 0, "src/lib.rs", &"\n".repeat(FILE_LINES_MAX));
    caught(files_are_short, 0, "tests/data.csv", &"\n".repeat(FILE_LINES_MAX + 1));
}

#[test]
#[ignore = "slow"]
fn what_made_a_random_test_fail_is_kept_where_the_tests_are() {
    hold(failures_of_random_tests_are_kept_in_one_folder);
    let rule = failures_of_random_tests_are_kept_in_one_folder;
    caught(rule, 1, "src/a.rs", "proptest! {\n#[test]\nfn f(n in 0..9) {}\n}");
    caught(rule, 1, "src/a.rs", "proptest::proptest! {\n#![proptest_config(ProptestConfig::default())]\n}");
    caught(
        rule,
        0,
        "src/a.rs",
        "proptest! {\n#![proptest_config(tidegate_model::testing::proptest_config())]\n}",
    );
    caught(rule, 0, "protocols/mqtt/src/a.rs", "proptest! {\n#[test]\nfn f(n in 0..9) {}\n}");
}
