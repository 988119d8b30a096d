//! Output for people. On a terminal every line fits the width; in a pipe lines stay whole, for `grep`.
//!
//! Text that must be copied unchanged goes through [`say`] instead, and JSON through [`safe_json`] first.

use std::io::{self, BufRead};
use std::os::fd::AsFd;

use tidegate_model::rejections::text::is_unprintable;
use tidegate_model::text::table::width;
use tidegate_model::text::without_errno;
use tidegate_model::text::wrap::{COLUMNS, fitted, hanging};

use crate::say;

/// The height of a standard terminal.
const ROWS: usize = 24;

/// The size of a terminal. A terminal of smaller or unknown size counts as 80 x 24.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TerminalSize {
    pub columns: usize,
    /// Lines that stay in view above the next prompt.
    pub lines: usize,
}

impl TerminalSize {
    /// The size of the terminal on standard output, or `None` for a pipe or file.
    pub(crate) fn stdout() -> Option<Self> {
        Self::of(io::stdout())
    }

    fn of(stream: impl AsFd) -> Option<Self> {
        let size = rustix::termios::tcgetwinsize(stream).ok()?;
        let columns = usize::from(size.ws_col);
        let rows = usize::from(size.ws_row);
        Some(Self { columns: columns.max(COLUMNS), lines: rows.max(ROWS) - 1 })
    }
}

/// The width for a table on standard output.
pub(crate) fn columns() -> usize {
    TerminalSize::stdout().map_or(COLUMNS, |screen| screen.columns)
}

/// A time as a column of a list. In a pipe its zone is the suffix `Z`, since scripts count the columns.
pub(crate) fn time_column(time: String, screen: Option<TerminalSize>) -> String {
    if screen.is_some() { time } else { time.replace(" UTC", "Z") }
}

/// Writes lines to standard output.
pub fn show(text: &str) -> anyhow::Result<()> {
    say(&fit(text, TerminalSize::stdout()))
}

/// As [`show`]. If the text scrolls on a terminal, `verdict` follows as its last line.
pub(crate) fn show_with_verdict(text: &str, verdict: &str) -> anyhow::Result<()> {
    let screen = TerminalSize::stdout();
    let text = fit(text, screen);
    if screen.is_some_and(|screen| text.lines().count() > screen.lines) {
        return say(&format!("{text}\n{}", fit(verdict, screen)));
    }
    say(&text)
}

/// Writes a configuration to standard output. On a terminal its comments are wrapped, and it stays valid.
pub(crate) fn show_toml(text: &str) -> anyhow::Result<()> {
    match TerminalSize::stdout() {
        Some(screen) => say(&text.lines().map(|line| toml_line(line, screen.columns)).collect::<String>()),
        None => say(text),
    }
}

/// Escapes what JSON allows in a string and a terminal would obey: C1 controls, direction marks and line
/// separators. The values stay the same.
pub(crate) fn safe_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        // Escape unprintable characters but not white space, which can only be layout in JSON text.
        if is_unprintable(c) && !c.is_ascii_whitespace() {
            out += &format!("\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

/// Writes JSON and a line end to standard output.
pub(crate) fn show_json(json: &str) -> anyhow::Result<()> {
    say(&(safe_json(json.trim_end()) + "\n"))
}

/// Writes lines to standard error.
pub fn show_notice(text: &str) {
    eprint!("{}", fit(&without_errno(text), TerminalSize::of(io::stderr())));
}

/// Writes an error or a warning to standard error.
pub fn complain(text: &str) {
    show_notice(&format!("tidegate: {text}\n"));
}

/// Asks on standard error, and reads the reply. Anything but yes is no.
pub(crate) fn confirm(question: &str) -> io::Result<bool> {
    eprint!("{} ", fit(&format!("{question} [y/N]"), TerminalSize::of(io::stderr())).trim_end());
    let mut reply = String::new();
    io::stdin().lock().read_line(&mut reply)?;
    Ok(matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

fn fit(text: &str, screen: Option<TerminalSize>) -> String {
    screen.map_or_else(|| text.to_owned(), |screen| fitted(text, screen.columns))
}

/// A comment that does not fit behind its key moves above it. A value is never split.
fn toml_line(line: &str, columns: usize) -> String {
    if width(line) <= columns {
        return format!("{line}\n");
    }
    // Find the `#` that begins the comment: the text before a `#` inside a string does not parse as TOML.
    let is_complete = |at: &usize| line[..*at].parse::<toml_edit::DocumentMut>().is_ok();
    let comment = line.match_indices('#').map(|(at, _)| at).find(is_complete);
    let Some(at) = comment else { return format!("{line}\n") };
    let comment = hanging(&line[at..], "#   ", columns);
    match line[..at].trim_end() {
        "" => comment,
        key => format!("{comment}{key}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_stays_valid_when_its_comments_are_wrapped() {
        assert_eq!(toml_line("a = 1  # short", 20), "a = 1  # short\n");
        assert_eq!(toml_line("filter = \"a/#\"  # from m.conf:3", 20), "# from m.conf:3\nfilter = \"a/#\"\n");
        assert_eq!(toml_line("# one two three four five", 20), "# one two three four\n#   five\n");
        assert_eq!(toml_line("a = \"one # two three four\"", 20), "a = \"one # two three four\"\n");
    }
}
