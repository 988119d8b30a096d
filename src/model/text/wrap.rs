//! Line wrapping for terminals. Widths are terminal columns.
//!
//! A command behind a colon, or on an indented line of its own, can be pasted: it stays on one line, or else
//! continues with a backslash. So can `key = value`, which stays on one line.

use super::shell;
use super::table::width;

/// The width of a standard terminal.
pub const COLUMNS: usize = 80;
/// The widest label, with the spaces after it, below which a line continues.
const LABEL_COLUMNS_MAX: usize = 16;

/// The shell's line continuation, for a command that is wrapped.
const CONTINUED: &str = " \\";

/// What becomes of a word that is wider than a line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongWords {
    Keep,
    Split,
}

/// Paragraphs of at most [`COLUMNS`], indented by `indent` spaces. A longer word stays whole, for `grep`.
pub fn wrapped(text: &str, indent: usize) -> String {
    let indent = " ".repeat(indent);
    text.split('\n')
        .map(|line| fill(&format!("{indent}{line}"), &indent, COLUMNS, LongWords::Keep, false))
        .collect()
}

/// `text` with no line wider than `columns`. A line continues below its indent, or behind a label such as
/// `store     `.
pub fn fitted(text: &str, columns: usize) -> String {
    let mut out = String::new();
    let mut continues_command = false;
    for line in text.lines() {
        if width(line) <= columns {
            out.extend([line, "\n"]);
        } else {
            out += &fill(line, &" ".repeat(continuation(line)), columns, LongWords::Split, continues_command);
        }
        continues_command = line.ends_with(CONTINUED);
    }
    out
}

/// One line as lines of at most `columns`. All but the first begin with `prefix`.
pub fn hanging(line: &str, prefix: &str, columns: usize) -> String {
    if width(line) <= columns {
        format!("{line}\n")
    } else {
        fill(line, prefix, columns, LongWords::Split, false)
    }
}

/// The column at which the wrapped rest of `line` continues: after its label, or else a little beyond its
/// indent.
fn continuation(line: &str) -> usize {
    let start_of = |rest: &str| width(&line[..line.len() - rest.trim_start_matches(' ').len()]);
    let behind_label = line.trim_start_matches(' ').split_once("  ").map(|(_, rest)| start_of(rest));
    let indented = start_of(line).min(LABEL_COLUMNS_MAX) + 2;
    behind_label.filter(|column| *column <= LABEL_COLUMNS_MAX).unwrap_or(indented)
}

/// With `continues_command`, the line begins within a command of the line above.
fn fill(line: &str, prefix: &str, columns: usize, long_words: LongWords, continues_command: bool) -> String {
    let words = shell::words(line);
    let commands = shell::commands(&words, continues_command);
    let mut lines = Lines { out: String::new(), column: 0, gap: 0, prefix, columns };
    let mut setting_end = 0;
    for (at, word) in words.iter().enumerate() {
        if at < setting_end {
            continue;
        }
        if at > 0 {
            lines.gap += 1;
        }
        let is_split =
            |behind: usize| long_words == LongWords::Split && width(prefix) + width(word) + behind > columns;
        let Some(command) = commands.iter().find(|command| command.contains(&at)) else {
            if let Some(setting) = setting_at(&words, at, columns.saturating_sub(width(prefix))) {
                setting_end = at + setting.len();
                let setting = setting.join(" ");
                lines.make_room(width(&setting), "");
                lines.push(&setting);
                continue;
            }
            let is_split = is_split(0);
            for piece in word.split_inclusive(|_: char| is_split) {
                lines.make_room(width(piece), "");
                lines.push(piece);
            }
            continue;
        };
        let behind = if at + 1 < command.end { CONTINUED.len() } else { 0 };
        if at == command.start {
            lines.make_room(width(&words[command.clone()].join(" ")), "");
        } else {
            lines.make_room(width(word) + behind, CONTINUED);
        }
        if is_split(behind) {
            lines.push_long_argument(word);
        } else {
            lines.push(word);
        }
    }
    lines.out + "\n"
}

/// The words of the `key = value` that begins at word `at`, if it is to stay on one line. One that is wider
/// than `room` does so only if it is a list that ends the text: that is for pasting, and a terminal wraps it
/// without a line end.
fn setting_at<'a>(words: &'a [&'a str], at: usize, room: usize) -> Option<&'a [&'a str]> {
    let [key, "=", value @ ..] = &words[at..] else { return None };
    let is_list = value.first()?.starts_with("[\"");
    let mut marks = 0;
    let last = value.iter().position(|word| {
        marks += shell::quotation_marks(word);
        marks.is_multiple_of(2) && (!is_list || word.trim_end_matches(shell::CLAUSE_ENDS).ends_with(']'))
    })?;
    let setting = &words[at..=at + 2 + last];
    let is_for_pasting = is_list && last + 1 == value.len();
    (!key.is_empty() && (is_for_pasting || width(&setting.join(" ")) <= room)).then_some(setting)
}

/// Lines that are being filled.
struct Lines<'a> {
    out: String,
    /// The width of the last line so far.
    column: usize,
    /// The spaces before the next word, which a line end replaces.
    gap: usize,
    prefix: &'a str,
    columns: usize,
}

impl Lines<'_> {
    /// Ends the line with `ending`, unless it has `needed` columns left.
    fn make_room(&mut self, needed: usize, ending: &str) {
        if self.column > 0 && self.column + self.gap + needed > self.columns {
            self.out.extend([ending, "\n", self.prefix]);
            self.column = width(self.prefix);
            self.gap = 0;
        }
    }

    fn push(&mut self, text: &str) {
        self.out.extend(std::iter::repeat_n(" ", self.gap).chain([text]));
        self.column += self.gap + width(text);
        self.gap = 0;
    }

    /// Spreads a word of a command over lines that a shell joins again: they have no indent, and their
    /// backslashes stand outside quotes.
    fn push_long_argument(&mut self, word: &str) {
        let mut is_quoted = false;
        let mut rest = word;
        while let Some(first) = rest.chars().next() {
            let is_escape = !is_quoted && rest.starts_with(r"\'");
            let (piece, behind) = rest.split_at(if is_escape { 2 } else { first.len_utf8() });
            if self.column + self.gap + width(piece) + CONTINUED.len() > self.columns {
                let quote = if is_quoted { "'" } else { "" };
                self.out.extend([quote, "\\\n", quote]);
                self.column = quote.len();
            }
            self.push(piece);
            is_quoted ^= piece == "'";
            rest = behind;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_is_aligned_behind_its_label_can_be_pasted() {
        let text = fitted("  Try now:    tidegate queue retry datacenter --data-dir /srv/data", 50);
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(lines, ["Try now:", "tidegate queue retry datacenter \\", "--data-dir /srv/data"]);
    }

    #[test]
    fn a_paragraph_is_indented_and_its_long_words_stay_whole() {
        let long = "x".repeat(100);
        let text = wrapped(&format!("{} {long} end", "word ".repeat(30).trim()), 4);
        let fits = |line: &str| line.len() <= COLUMNS || line.trim() == long;
        assert!(text.lines().all(|line| line.starts_with("    ") && fits(line)), "{text}");
        assert_eq!(text.split_whitespace().count(), 32);
    }

    #[test]
    fn a_line_continues_behind_its_label_or_below_its_indent() {
        assert_eq!(fitted("store   one two three\nshort\n", 16), "store   one two\n        three\nshort\n");
        assert_eq!(fitted("  one two three four", 16), "  one two three\n    four\n");
    }

    #[test]
    fn a_command_stays_on_one_line_or_continues_as_in_a_shell() {
        let text = "To end it: tidegate session end pump-3. Or wait for it.";
        assert_eq!(hanging(text, "", 32), "To end it:\ntidegate session end pump-3. Or\nwait for it.\n");
        assert_eq!(
            hanging(text, " ", 22),
            "To end it:\n tidegate session \\\n end pump-3. Or wait\n for it.\n"
        );
        assert_eq!(hanging("Run: tidegate why 'a b'", "", 21), "Run:\ntidegate why 'a b'\n");
        assert_eq!(hanging("Run: tidegate why 'a b c'", "", 18), "Run:\ntidegate why \\\n'a b c'\n");
        assert_eq!(
            hanging("Run: chgrp users /etc/passwords", "", 18),
            "Run:\nchgrp users \\\n/etc/passwords\n"
        );
        for columns in 14..60 {
            let lines = hanging(text, "  ", columns);
            assert!(lines.lines().all(|line| width(line) <= columns), "{lines}");
            assert!(lines.replace("\\\n  ", "").contains("tidegate session end pump-3"), "{lines}");
        }
    }

    #[test]
    fn a_fitted_text_loses_no_character_and_has_no_wide_line() {
        let text = format!("topic {} {} end", "a/b".repeat(60), "温度".repeat(50));
        let visible = |text: &str| text.split_whitespace().collect::<String>();
        for columns in 20..100 {
            let lines = fitted(&text, columns);
            assert!(lines.lines().all(|line| width(line) <= columns), "{lines}");
            assert_eq!(visible(&lines), visible(&text));
        }
    }

    #[test]
    fn a_key_stays_on_one_line_with_its_value() {
        let list = r#"exclude = ["hall 1/a\"] b", "hall 2/temperature"]"#;
        let text = format!("Either set name = \"a b\" there, or add this and reload: {list}");
        for columns in 16..100 {
            let lines = fitted(&hanging(&text, "  ", columns), columns);
            assert!(lines.contains("name = \"a b\"") && lines.contains(list), "{lines}");
        }
    }
}
