//! Shell commands within sentences: how their words are quoted, and where they begin and end.
//!
//! Names from peers stand in quotation marks in a sentence, and in single quotes in a command. Neither is
//! ever taken for a command.

use std::ops::Range;

/// The marks that end a clause, and with it a command.
pub const CLAUSE_ENDS: [char; 3] = ['.', ',', ';'];
/// The word behind which a program takes nothing for a flag.
pub const END_OF_FLAGS: &str = "--";
/// The programs with which the commands in our advice begin.
const PROGRAMS: [&str; 11] = [
    "tidegate",
    "sudo",
    "chgrp",
    "chmod",
    "chown",
    "echo",
    "hostnamectl",
    "iconv",
    "openssl",
    "setfacl",
    "ssh",
];

/// `text` as one word of a command.
pub fn quoted(text: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "._-:/@+%=".contains(c);
    // Also quote a word that would read as a flag, or whose end would read as the sentence's punctuation.
    let is_ambiguous = text.is_empty() || text.starts_with('-') || text.ends_with(['.', ':']);
    if text.chars().all(is_safe) && !is_ambiguous {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The parts between spaces. What is [`quoted`] is one part.
pub fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        let quoted = quoted_bytes(rest);
        let end = rest[quoted..].find(' ').map_or(rest.len(), |at| quoted + at);
        words.push(&rest[..end]);
        let Some(next) = rest.get(end + 1..) else { return words };
        rest = next;
    }
}

/// `line` with each of the commands that `&&` joins replaced by what `change` makes of its [`words`].
pub fn map_chain(line: &str, change: impl Fn(&[&str]) -> String) -> String {
    let commands: Vec<String> = words(line).split(|word| *word == "&&").map(change).collect();
    commands.join(" && ")
}

/// The command of these [`words`] with more `flags`. A name that begins with a dash comes behind them and
/// [`END_OF_FLAGS`]: the shell removes its quotes, and a client named `--yes` would then be a flag.
pub fn with_flags(words: &[&str], flags: &[String]) -> String {
    let dashed = words.iter().position(|word| word.starts_with("'-"));
    let (front, names) = words.split_at(dashed.unwrap_or(words.len()));

    let mut out = front.strip_suffix(&[END_OF_FLAGS]).unwrap_or(front).to_vec();
    out.extend(flags.iter().map(String::as_str));
    if !names.is_empty() {
        out.push(END_OF_FLAGS);
        out.extend(names);
    }
    out.join(" ")
}

/// Whether whatever is appended to `line` would be pasted with a command.
pub fn ends_with_command(line: &str) -> bool {
    let words = words(line);
    let last = commands(&words, false).pop();
    last.is_some_and(|last| last.end == words.len()) && !line.ends_with(CLAUSE_ENDS)
}

/// The positions of the commands among the [`words`] of a line of prose. Nothing else searches prose for them.
///
/// A command begins outside quotation marks, and ends with its clause. With `is_continued`, the line begins
/// within a command of the line above.
pub(super) fn commands(words: &[&str], is_continued: bool) -> Vec<Range<usize>> {
    let indent = words.iter().take_while(|word| word.is_empty()).count();
    let begins_at = |at: usize| begins_command(words, at) || (is_continued && at == indent);

    let mut found = Vec::new();
    let mut is_quotation = false;
    let mut at = 0;
    while let Some(word) = words.get(at) {
        if !is_quotation && begins_at(at) {
            let last = words[at..].iter().position(|word| word.ends_with(CLAUSE_ENDS));
            let end = last.map_or(words.len(), |last| at + last + 1);
            found.push(at..end);
            at = end;
            continue;
        }
        if is_quotation || !word.starts_with('\'') {
            is_quotation ^= !quotation_marks(word).is_multiple_of(2);
        }
        at += 1;
    }
    found
}

/// A command is set off by a colon or an indent. Within a sentence only one of two words counts, as in "and run
/// tidegate reload.", since more words may be the rest of that sentence.
fn begins_command(words: &[&str], at: usize) -> bool {
    // Find the previous word, skipping the empty ones that aligning blanks produce.
    let before = || words[..at].iter().rfind(|word| !word.is_empty());
    match words[at..] {
        ["(tidegate", next, ..] => next.ends_with(")."),
        ["tidegate", next, ..] if before() == Some(&"run") => next.ends_with(CLAUSE_ENDS),
        _ => at > 0 && PROGRAMS.contains(&words[at]) && before().is_none_or(|word| word.ends_with(':')),
    }
}

/// The length of the quoted word with which `text` begins; 0 if it begins with none.
fn quoted_bytes(text: &str) -> usize {
    let mut rest = text;
    while let Some((_, behind)) = rest.strip_prefix('\'').and_then(|inside| inside.split_once('\'')) {
        rest = behind.strip_prefix(r"\'").unwrap_or(behind);
    }
    text.len() - rest.len()
}

/// Counts the quotation marks that no backslash escapes.
pub(super) fn quotation_marks(word: &str) -> usize {
    word.replace(r"\\", "").replace("\\\"", "").matches('"').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<String> {
        let words = words(text);
        let commands = commands(&words, false);
        commands.into_iter().map(|command| words[command].join(" ")).collect()
    }

    #[test]
    fn a_quotation_holds_no_command() {
        assert_eq!(found(r#"Set a = "b\": echo c\\", then: echo d. Done"#), ["echo d."]);
        assert_eq!(found(r#"Set a = 'b": echo c' and: echo 'd"', or: echo e"#), [r#"echo 'd"',"#, "echo e"]);
    }

    proptest::proptest! {
        #![proptest_config(crate::testing::proptest_config())]

        #[test]
        fn a_quoted_name_is_one_word_and_does_not_end_its_command(name in r#"[a '"\\.,;:-]{0,8}"#) {
            let word = quoted(&name);
            let command = format!("echo {word} 'x y'.");
            assert_eq!(words(&command), ["echo", &word, "'x y'."]);
            assert_eq!(found(&format!("Run: {command} It's done")), [command]);
        }
    }
}
