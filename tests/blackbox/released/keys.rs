//! Keys of the configuration, as `tidegate check` writes them out.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use toml_edit::{DocumentMut, Item, Value};

use crate::harness::{Ca, program};

/// A value for each key that a configuration may have.
const EVERY_KEY: &str = include_str!("../../released/every-key.toml");

/// The defaults of these are halved where memory is short.
const FOLLOWS_MEMORY: [&str; 8] = [
    "limits.connections_max",
    "limits.sessions_max",
    "limits.session_state_max",
    "limits.subscriptions_memory_max",
    "limits.retained_memory_max",
    "limits.queue_memory_max",
    "limits.outboxes_max",
    "limits.read_buffers_max",
];

/// The lines `default` (what holds without a configuration) and `key` (what may be set).
pub fn all(folder: &Path) -> Vec<String> {
    let plain = checked(&[], folder);
    let mut lines: Vec<String> = flat(&plain).into_iter().filter_map(default).collect();
    let full = checked_every_key(folder);
    lines.extend(flat(&full).into_iter().map(|(key, value)| format!("key {key} {}", value.type_name())));
    // The last link of the file has only what every link needs.
    let link = full["bridge"].as_array_of_tables().and_then(|links| links.iter().last()).unwrap();
    let given = [
        "name",
        "url",
        "urls",
        "virtual_host",
        "client_id",
        "gateway_id",
        "username",
        "password",
        "password_command",
        "time_property",
        "id_property",
        "time_field",
    ];
    let rest = link
        .iter()
        .filter(|(key, _)| !given.contains(key))
        .filter_map(|(key, item)| Some((key, item.as_value()?)));
    lines.extend(rest.map(|(key, value)| format!("default bridge.{key} = {}", value.to_string().trim())));
    lines
}

fn default((key, value): (String, Value)) -> Option<String> {
    let is_machines = key.starts_with("listener") || key == "store.data_dir" || key == "admin.socket";
    let value =
        if FOLLOWS_MEMORY.contains(&key.as_str()) { "by memory".to_owned() } else { value.to_string() };
    (!is_machines).then(|| format!("default {key} = {}", value.trim()))
}

/// What `check` writes to its standard output, which is a configuration itself.
fn checked(arguments: &[&str], folder: &Path) -> DocumentMut {
    let done = Command::new(program())
        .arg("check")
        .arg("--data-dir")
        .arg(folder.join("data"))
        .args(arguments)
        .output();
    let done = done.unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let text = String::from_utf8(done.stdout).unwrap();
    text.parse().unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn checked_every_key(folder: &Path) -> DocumentMut {
    let ca = Ca::new("authority");
    ca.write(&folder.join("ca.pem"));
    let (certificate, _) = ca.sign("gateway", folder);
    ca.revoke(&[&certificate], 2099, &folder.join("list.crl"));
    for (file, text) in [("acl", ""), ("passwords", ""), ("secret", "a secret of more than thirty-two bytes")]
    {
        std::fs::write(folder.join(file), text).unwrap();
        std::fs::set_permissions(folder.join(file), Permissions::from_mode(0o600)).unwrap();
    }
    let config = folder.join("every-key.toml");
    std::fs::write(&config, EVERY_KEY.replace("{folder}", &folder.display().to_string())).unwrap();
    checked(&["--config", &config.display().to_string()], folder)
}

/// Each key with its sections before it, and its value; one key of a list stands for all of its entries.
fn flat(document: &DocumentMut) -> Vec<(String, Value)> {
    let mut found = vec![];
    gather("", document.as_item(), &mut found);
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found.dedup_by(|a, b| a.0 == b.0);
    found
}

fn gather(at: &str, item: &Item, found: &mut Vec<(String, Value)>) {
    let below = |key: &str| if at.is_empty() { key.to_owned() } else { format!("{at}.{key}") };
    match item {
        Item::Table(table) => {
            for (key, item) in table {
                gather(&below(key), item, found);
            }
        }
        Item::ArrayOfTables(list) => {
            for (key, item) in list.iter().flat_map(|table| table.iter()) {
                gather(&below(key), item, found);
            }
        }
        Item::Value(value) => found.push((at.to_owned(), value.clone())),
        Item::None => {}
    }
}
