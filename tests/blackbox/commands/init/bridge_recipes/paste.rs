//! The edits by which a reader puts a block into the file of `init`. They work on its text.

use super::recipe::{Place, Recipe};

const BRIDGE: &str = "[[bridge]]\n";
const OUT_RULE: &str = "[[bridge.out]]\n";
/// The comment of `init` on its rule for `#`.
const LAST_RULE: &str = "# What is forwarded";

/// The main file afterwards.
pub fn pasted(config: &str, recipe: &Recipe) -> String {
    let block = &recipe.block;
    let config = without_bridge_keys(config, |key| recipe.removed_keys.iter().any(|removed| removed == key));
    match recipe.place {
        Place::End => config + block,
        Place::Bridge => add_to_bridge(&config, block),
        Place::ConfD => config,
        Place::Tables => without_tables(&config, |head| block.contains(head)) + block,
        Place::WholeBridge => replace_bridge(&config, block),
        Place::WholeFile => block.clone(),
    }
}

fn add_to_bridge(config: &str, block: &str) -> String {
    assert!(config.contains(LAST_RULE));
    let block = block.strip_prefix(BRIDGE).unwrap_or(block);
    let (keys, rules) = block.split_at(block.find("[[").unwrap_or(block.len()));
    without_bridge_keys(config, |key| keys.lines().any(|line| key_of(line) == Some(key)))
        .replace(BRIDGE, &format!("{BRIDGE}{keys}"))
        .replace(LAST_RULE, &format!("{rules}\n{LAST_RULE}"))
}

/// The recipe's `out` rule replaces that of `init`, unless the site has several.
fn replace_bridge(config: &str, block: &str) -> String {
    let without_rules = |text| without_tables(text, |head| head == OUT_RULE);
    if config.matches(OUT_RULE).count() > 1 {
        add_to_bridge(config, &without_rules(block))
    } else {
        add_to_bridge(&without_rules(config), block)
    }
}

fn without_bridge_keys(text: &str, is_removed: impl Fn(&str) -> bool) -> String {
    without_lines(text, |head, line| head == BRIDGE && key_of(line).is_some_and(&is_removed))
}

fn without_tables(text: &str, is_removed: impl Fn(&str) -> bool) -> String {
    without_lines(text, |head, _| !head.is_empty() && is_removed(head))
}

/// `is_removed` gets the head of each line's table, and the line.
fn without_lines(text: &str, is_removed: impl Fn(&str, &str) -> bool) -> String {
    let mut head = "";
    let mut kept = String::new();
    for line in text.split_inclusive('\n') {
        if line.starts_with('[') {
            head = line;
        }
        if !is_removed(head, line) {
            kept += line;
        }
    }
    kept
}

pub fn key_of(line: &str) -> Option<&str> {
    Some(line.split_once(" = ")?.0)
}
