//! The manual: each configuration in it is a good one, and each command line can be typed.

mod boards;
mod clouds;
mod next_recipe;
mod space;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use clap::error::ErrorKind;

use crate::harness::{Ca, Page, moved, pages, program, words, written};

/// The command lines of this program in a text, without `sudo`.
fn own_commands(lines: impl Iterator<Item = String>) -> Vec<Vec<String>> {
    let mut found = vec![];
    for line in lines {
        let words = words(&line);
        let start = usize::from(words.first().is_some_and(|word| word == "sudo"));
        if words.get(start).is_some_and(|word| word == "tidegate") {
            // What the shell does with the answer is not the program's.
            let command = words[start..].iter().take_while(|word| !matches!(&***word, ">" | "|" | "&&"));
            found.push(command.cloned().collect());
        }
    }
    found
}

/// Why the command line cannot be typed.
fn fault(command: &[String], is_whole: bool) -> Option<String> {
    let error = tidegate_cli::command().try_get_matches_from(command).err()?;
    let is_part = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    (is_whole || !is_part).then(|| error.to_string())
}

#[test]
fn every_command_in_the_manual_can_be_typed() {
    let mut seen = 0;
    for page in pages() {
        let whole = page.blocks().filter(|block| block.language == "sh").flat_map(|block| block.text.lines());
        let whole = own_commands(whole.map(str::to_owned));
        let prose = own_commands(page.quoted().map(str::to_owned));
        seen += whole.len() + prose.len();
        for (command, is_whole) in whole.iter().map(|it| (it, true)).chain(prose.iter().map(|it| (it, false)))
        {
            let fault = fault(command, is_whole);
            assert!(fault.is_none(), "{}: {}\n{}", page.name, command.join(" "), fault.unwrap());
        }
    }
    assert!(seen > 30, "only {seen} commands found: the pages are read in a wrong way");
    let unknown = ["tidegate", "queue", "list", "--unheard-of"].map(str::to_owned);
    assert!(fault(&unknown, false).is_some());
}

/// Each configuration of a page: its blocks, and the files that its commands write.
fn configurations(page: &Page) -> Vec<&str> {
    let tables = page.blocks().filter(|block| block.language == "toml").map(|block| block.text);
    let files = page.blocks().filter(|block| block.language == "sh").flat_map(|block| written(block.text));
    tables.chain(files).collect()
}

/// The part of a bridge that each diff of a page shows, after the change.
fn changed_bridges(page: &Page) -> Vec<String> {
    let applied = |diff: &str| {
        let kept = diff.lines().filter_map(|line| line.strip_prefix([' ', '+']));
        kept.collect::<Vec<_>>().join("\n")
    };
    let diffs = page.blocks().filter(|block| block.language == "diff").map(|block| block.text);
    diffs.filter(|diff| diff.starts_with(" [[bridge]]")).map(applied).collect()
}

/// A block that shows a part of a bridge alone gets what every bridge needs, and a listener alone its logins.
fn completed(text: &str) -> String {
    const NEEDED: [(&str, &str); 4] = [
        ("name", "\"datacenter\""),
        ("url", "\"mqtts://broker.example.com\""),
        ("client_id", "\"site-7\""),
        ("out", "[{ filter = \"sensors/#\" }]"),
    ];
    if text.starts_with("# in the out rule\n") {
        return completed(&format!("[[bridge.out]]\nfilter = \"#\"\n{text}"));
    }
    if text.starts_with("[[listener]]") && !text.contains("\n[") {
        return format!("{text}\n[access]\npassword_file = \"/etc/tidegate/passwords\"");
    }
    let needs_bridge = text.contains("[[bridge.") || text.contains("[fleet]");
    let keys = match text.strip_prefix("[[bridge]]\n") {
        Some(keys) => keys,
        None if needs_bridge && !text.contains("[[bridge]]") => text,
        None => return text.to_owned(),
    };
    let has = |key: &str| {
        let table = format!("[[bridge.{key}]]");
        let mut own_keys = keys.lines().take_while(|line| !line.starts_with('['));
        own_keys.any(|line| line.starts_with(key)) || keys.contains(&table)
    };
    let is_there = |key: &str| has(key) || (key == "url" && has("upstream"));
    let missing = NEEDED.iter().filter(|(key, _)| !is_there(key));
    let missing: String = missing.map(|(key, value)| format!("{key} = {value}\n")).collect();
    format!("[[bridge]]\n{missing}{keys}")
}

/// Makes the files that a configuration names.
fn lay_files(text: &str, folder: &Path) {
    for name in text.split("/etc/tidegate/").skip(1).filter_map(|rest| rest.split('"').next()) {
        let file = folder.join(name);
        if !file.exists() {
            std::fs::write(&file, "").unwrap();
            std::fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
        }
    }
}

#[test]
fn every_configuration_in_the_manual_is_a_good_one() {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let folder = folder.path();
    let ca = Ca::new("authority");
    for name in ["ca.pem", "devices-ca.pem", "datacenter-ca.pem"] {
        ca.write(&folder.join(name));
    }
    ca.sign("server", folder);
    ca.sign("gateway", folder);
    ca.sign("letsencrypt", folder);
    let mut seen = 0;
    for page in pages() {
        let changed = changed_bridges(&page);
        for text in configurations(&page).into_iter().chain(changed.iter().map(String::as_str)) {
            seen += 1;
            let text = completed(text);
            lay_files(&text, folder);
            let file = folder.join("manual.toml");
            std::fs::write(&file, moved(&text, folder)).unwrap();
            let check = Command::new(program())
                .args(["check", "--config"])
                .arg(&file)
                .arg("--data-dir")
                .arg(folder.join("data"))
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&check.stderr);
            assert!(check.status.success(), "{}:\n{text}\n{said}", page.name);
        }
    }
    assert!(seen >= 8, "only {seen} configurations found: the pages are read in a wrong way");
}

#[test]
fn the_program_advises_the_lines_that_the_manual_gives_a_central_mosquitto() {
    let lines = crate::harness::central_mosquitto_lines();
    assert_eq!(lines.lines().collect::<Vec<_>>(), tidegate_bridge::advice::MOSQUITTO_LINES);
}
