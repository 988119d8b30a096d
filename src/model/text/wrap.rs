//! Line wrapping for terminals. Widths are terminal columns.
//!
//! A command behind a colon can be pasted: it stays on one line, or else continues with a backslash.

use super::table::width;

/// The width of a standard terminal.
pub const COLUMNS: usize = 80;
/// The widest label, with the spaces after it, below which a line continues.
const LABEL_COLUMNS_MAX: usize = 16;

/// The programs with which the commands in our advice begin.
const PROGRAMS: [&str; 6] = ["tidegate", "sudo", "chgrp", "chmod", "chown", "setfacl"];
/// The shell's line continuation, for a command that is wrapped.
const CONTINUED: &str = " \\";

/// What becomes of a word that is wider than a line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongWords {
    Keep,
    Split,
}

/// A paragraph of at most [`COLUMNS`], indented by `indent` spaces. A longer word stays whole, for `grep`.
pub fn wrapped(text: &str, indent: usize) -> String {
    let indent = " ".repeat(indent);
    fill(&format!("{indent}{text}"), &indent, COLUMNS, LongWords::Keep)
}

/// `text` with no line wider than `columns`. A line continues below its indent, or behind a label such as
/// `store     `.
pub fn fitted(text: &str, columns: usize) -> String {
    text.lines().map(|line| hanging(line, &" ".repeat(continuation(line)), columns)).collect()
}

/// One line as lines of at most `columns`. All but the first begin with `prefix`.
pub fn hanging(line: &str, prefix: &str, columns: usize) -> String {
    if width(line) <= columns { format!("{line}\n") } else { fill(line, prefix, columns, LongWords::Split) }
}

/// The column at which the wrapped rest of `line` continues: after its label, or else a little beyond its
/// indent.
fn continuation(line: &str) -> usize {
    let start_of = |rest: &str| width(&line[..line.len() - rest.trim_start_matches(' ').len()]);
    let behind_label = line.trim_start_matches(' ').split_once("  ").map(|(_, rest)| start_of(rest));
    let indented = start_of(line).min(LABEL_COLUMNS_MAX) + 2;
    behind_label.filter(|column| *column <= LABEL_COLUMNS_MAX).unwrap_or(indented)
}

fn fill(line: &str, prefix: &str, columns: usize, long_words: LongWords) -> String {
    let words = words_of(line);
    let mut out = String::new();
    let mut column = 0;
    let mut gap = 0;
    let mut command_end = 0;
    for (at, word) in words.iter().enumerate() {
        if at > 0 {
            gap += 1;
        }
        let is_in_command = at < command_end;
        // Columns that this word needs behind it.
        let mut behind = 0;
        if !is_in_command && let Some(command) = command_at(&words, at) {
            command_end = at + command.len();
            behind = command[1..].iter().map(|word| 1 + width(word)).sum();
        } else if at + 1 < command_end {
            behind = CONTINUED.len();
        }
        let is_split = long_words == LongWords::Split && width(prefix) + width(word) > columns;
        for piece in word.split_inclusive(|_: char| is_split) {
            if column > 0 && column + gap + width(piece) + behind > columns {
                out.extend([if is_in_command && gap > 0 { CONTINUED } else { "" }, "\n", prefix]);
                column = width(prefix);
                gap = 0;
            }
            out.extend(std::iter::repeat_n(" ", gap).chain([piece]));
            column = column + gap + width(piece);
            gap = 0;
        }
    }
    out + "\n"
}

/// The parts between spaces. What is quoted for a shell is one part: a line end would change it.
fn words_of(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        let closing = rest.strip_prefix('\'').and_then(|inside| inside.find("' ").or(inside.rfind('\'')));
        let quoted = closing.map_or(0, |at| at + 1);
        let end = rest[quoted..].find(' ').map_or(rest.len(), |at| quoted + at);
        words.push(&rest[..end]);
        let Some(next) = rest.get(end + 1..) else { return words };
        rest = next;
    }
}

/// The words of the shell command that begins at word `at`, if one does. A command follows a colon outside
/// quotation marks, and ends with its clause.
fn command_at<'a>(words: &'a [&'a str], at: usize) -> Option<&'a [&'a str]> {
    let (before, rest) = words.split_at(at);
    let is_command = PROGRAMS.contains(&rest[0])
        && before.last()?.ends_with(':')
        && before.concat().matches('"').count().is_multiple_of(2);
    is_command.then(|| rest.split_inclusive(|word| word.ends_with(['.', ',', ';'])).next())?
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
