//! On a small board, the machine decides the default limits, and `docs/limits.md` has them.

use std::path::{Path, PathBuf};

use tidegate_model::BrokerConfig;
use tidegate_settings::{Environment, FlagOverrides, Listener, LoadedConfig, load};

use super::{changed_bridges, completed, configurations};
use crate::commands::init::{init, said};
use crate::harness::{moved, pages};

const MIB: u64 = 1 << 20;
/// What Raspberry Pis with 256 MB, 512 MB and 1 GB have for programs.
const BOARDS_MIB: [u64; 3] = [240, 416, 906];
const TLS: &str = "[[listener]]\nurl = 'mqtts://127.0.0.1'\ncert_file = 'a'\nkey_file = 'a'\n";
/// The limits that a TLS or WebSocket listener may lower.
const OF_CONNECTIONS: [&str; 3] = ["connections_max", "handshakes_max", "session_state_max"];

/// The limits whose defaults follow the machine, by their keys.
fn scalable(limits: &BrokerConfig) -> [(&'static str, u64); 9] {
    [
        ("connections_max", limits.connections_max.into()),
        ("handshakes_max", limits.handshakes_max.into()),
        ("session_state_max", limits.session_state_bytes_max),
        ("sessions_max", limits.sessions_max.into()),
        ("subscriptions_memory_max", limits.subscriptions_bytes_max),
        ("retained_memory_max", limits.retained_bytes_max),
        ("queue_memory_max", limits.queue_memory_bytes_max),
        ("outboxes_max", limits.outboxes_bytes_max),
        ("read_buffers_max", limits.read_buffers_bytes_max),
    ]
}

fn load_on(mib: u64, file: Option<&Path>) -> LoadedConfig {
    let host_name = Some("site-7".to_owned());
    let machine_id = Some("0123456789abcdef0123456789abcdef".to_owned());
    let board =
        Environment { memory_bytes: Some(mib * MIB), host_name, machine_id, ..Environment::default() };
    load(file, &board, &FlagOverrides::default()).unwrap_or_else(|error| panic!("on {mib} MiB: {error}"))
}

/// On each board, `file` fits its budget, and has no unset limit below that of an empty file. If it sets none, it
/// gets no warning about the sum.
fn assert_keeps_the_defaults(file: &Path) {
    let text = std::fs::read_to_string(file).unwrap();
    for mib in BOARDS_MIB {
        let empty = scalable(&load_on(mib, None).settings.limits);
        let loaded = load_on(mib, Some(file));
        let is_set = |key: &str| loaded.is_set(&format!("limits.{key}"));
        assert_eq!(loaded.over_budget, None, "on {mib} MiB:\n{text}");

        let has_handshakes = loaded.settings.listeners.iter().any(Listener::needs_handshake);
        for ((key, value), (_, default)) in scalable(&loaded.settings.limits).into_iter().zip(empty) {
            let follows_connections = key == "session_state_max" && is_set("connections_max");
            let may_be_lower = follows_connections || (has_handshakes && OF_CONNECTIONS.contains(&key));
            assert!(
                is_set(key) || may_be_lower || value >= default,
                "{key} is {value} on {mib} MiB:\n{text}"
            );
        }

        let warning = loaded.warnings.iter().find(|warning| warning.starts_with("the limits allow"));
        assert!(warning.is_none() || text.contains("[limits]"), "{warning:?}:\n{text}");
    }
}

/// The configurations in `folder` and below. A file in `conf.d` is loaded with its main file.
fn main_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("conf.d") {
            files.extend(main_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "toml") {
            files.push(path);
        }
    }
    files
}

#[test]
fn no_example_lowers_a_default_of_a_small_board() {
    let files = main_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("config"));
    assert!(files.len() >= 10, "{files:?}");
    for file in files {
        assert_keeps_the_defaults(&file);
    }
}

#[test]
fn no_recipe_lowers_a_default_of_a_small_board() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("manual.toml");
    let mut seen = 0;
    for page in pages() {
        let changed = changed_bridges(&page);
        for text in configurations(&page).into_iter().chain(changed.iter().map(String::as_str)) {
            std::fs::write(&file, moved(&completed(text), folder.path())).unwrap();
            assert_keeps_the_defaults(&file);
            seen += 1;
        }
    }
    assert!(seen >= 40, "only {seen} configurations found: the pages are read in a wrong way");
}

#[test]
fn no_generated_configuration_lowers_a_default_of_a_small_board() {
    let site = ["--yes", "--no-test", "--name", "site-7", "--upstream", "mqtt://127.0.0.1:2"];
    let tls = ["--listen", "mqtts://127.0.0.1:8883", "--tls-names", "localhost"];
    for flags in [&[][..], &tls, &["--metered"], &["--budget", "50"], &["--unpacker"]] {
        let folder = tempfile::tempdir().unwrap();
        let done = init(folder.path(), &[&site, flags].concat(), "");
        assert!(done.status.success(), "{}", said(&done));
        assert_keeps_the_defaults(&folder.path().join("tidegate.toml"));
    }
}

#[test]
fn the_table_of_the_manual_has_the_defaults_of_each_board() {
    let page = pages().into_iter().find(|page| page.name == "docs/limits.md").unwrap();
    let lines = page.text.lines().skip_while(|line| !line.starts_with("| memory |"));
    let rows: Vec<Vec<&str>> = lines
        .take_while(|line| line.starts_with('|'))
        .map(|line| line.trim_matches('|').split('|').map(str::trim).collect())
        .collect();
    assert_eq!(rows.len(), 2 + 11, "{rows:?}");
    let folder = tempfile::tempdir().unwrap();
    let with_tls = folder.path().join("tls.toml");
    std::fs::write(&with_tls, TLS).unwrap();

    for (column, board) in rows[0].iter().enumerate().skip(1) {
        let mib = board.split(' ').next().unwrap().replace(',', "").parse().unwrap();
        let plain = scalable(&load_on(mib, None).settings.limits);
        let tls = scalable(&load_on(mib, Some(&with_tls)).settings.limits);
        for row in &rows[2..] {
            let limits = if row[0].ends_with("with TLS") { tls } else { plain };
            let (_, value) =
                limits.into_iter().find(|(key, _)| row[0].contains(&format!("`{key}`"))).unwrap();
            let cell = row[column].replace(',', "");
            let (number, unit) = cell.strip_suffix(" MiB").map_or((&*cell, 1), |number| (number, MIB));
            assert_eq!(number.parse::<u64>().unwrap() * unit, value, "{} on {board}", row[0]);
        }
    }
}
