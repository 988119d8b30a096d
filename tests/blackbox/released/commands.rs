//! Commands, their flags and what they must be given, as the program's own help names them.

use std::path::Path;

use crate::harness::run_program;

/// The lines `command`, `flag` and `needs` of `command` and of all below it.
pub fn of(command: &str, folder: &Path) -> Vec<String> {
    let words: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
    let help = run_program(&words, folder).output;
    let mut lines = vec![format!("command tidegate {command}").trim_end().to_owned()];
    let mut section = "";
    for line in help.lines() {
        if !line.starts_with(' ') && line.ends_with(':') {
            section = line;
        } else if let Some(usage) = line.strip_prefix("Usage: ") {
            // Whatever a command needs beyond this breaks who calls it.
            let needed = usage.split_whitespace().skip(1).filter(|word| word.starts_with('<'));
            let needed: Vec<&str> = needed.filter(|word| *word != "<COMMAND>").collect();
            lines.push(format!("needs {command}: {}", needed.join(" ")));
        } else if lists_commands(section) && is_entry(line) {
            let name = line.split_whitespace().next().unwrap_or_default();
            if name != "help" {
                lines.extend(of(format!("{command} {name}").trim_start(), folder));
            }
        } else if section == "Options:" && line.trim_start().starts_with('-') {
            lines.push(format!("flag {command}: {}", flag(line)));
        }
    }
    lines
}

/// `Commands:`, or the heading of a group, such as `Daily commands:`.
fn lists_commands(heading: &str) -> bool {
    heading == "Commands:" || heading.split_once(' ').is_some_and(|(_, rest)| rest == "commands:")
}

/// Its text stands in the same line or in the next ones, further to the right.
fn is_entry(line: &str) -> bool {
    line.starts_with("  ") && !line.starts_with("   ")
}

/// `-c, --config <FILE>` of a line.
fn flag(line: &str) -> String {
    line.trim_start().split("  ").next().unwrap_or_default().to_owned()
}
