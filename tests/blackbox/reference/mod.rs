//! The reference in `docs/reference`: each page is generated from the code and compared with its file.
//!
//! `TIDEGATE_WRITE_REFERENCE=1` writes the files instead.

mod alerts;
mod commands;
mod http_api;
mod key_facts;
mod keys;
mod losses;
mod metrics;
mod problem_codes;
mod protocols;
mod sys_topics;
mod unknown_input;

use std::fs;
use std::path::{Path, PathBuf};

const WRITE: &str = "TIDEGATE_WRITE_REFERENCE";

/// A file of the repository.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn is_writing() -> bool {
    std::env::var_os(WRITE).is_some_and(|value| value == "1")
}

/// Fails unless the page `name` of the reference has this text, which was generated from `source`.
fn hold(name: &str, source: &str, text: &str) {
    let file = path("docs/reference").join(name);
    let text =
        format!("<!-- Generated from {source} by tests/blackbox/reference. -->\n{}\n", text.trim_end());
    if is_writing() {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, &text).unwrap();
    }
    let found = fs::read_to_string(&file).unwrap_or_default();
    let first = text.lines().zip(found.lines()).find(|(generated, found)| generated != found);
    assert!(found == text, "docs/reference/{name} is out of date; run this test with {WRITE}=1. {first:#?}");
}

/// Plain text with code in backticks as one line of Markdown. Names of the manual's pages become links, as
/// seen from a page `depth` folders below `docs`.
fn markdown(text: &str, depth: usize) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let prose = |part: &str| {
        let escaped = part.replace('*', "\\*").replace('<', "\\<").replace('$', "\\$");
        escaped.split(' ').map(|word| link(word, depth)).collect::<Vec<_>>().join(" ")
    };
    let parts = line.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at.is_multiple_of(2) { prose(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

fn link(word: &str, depth: usize) -> String {
    match word.strip_prefix("docs/").and_then(|rest| rest.split_once(".md")) {
        Some((page, rest)) => format!("[{page}]({}{page}.md){rest}", "../".repeat(depth)),
        None => word.to_owned(),
    }
}

fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", head.join(" | "), "---|".repeat(N));
    for row in rows {
        text += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    text
}

#[test]
fn text_is_escaped_outside_of_code_and_pages_become_links() {
    let text = markdown("a * <b>\n  `* <b>` See docs/time.md.", 1);
    assert_eq!(text, "a \\* \\<b> `* <b>` See [time](../time.md).");
    assert_eq!(table(["a"], [["x|y".to_owned()]]), "| a |\n|---|\n| x\\|y |\n");
}
