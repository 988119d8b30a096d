//! Shell commands within sentences: how their words are quoted, and where they begin and end.
//!
//! Names from peers stand in quotation marks in a sentence, and in single quotes in a command. Neither is
//! ever taken for a command.

use std::ops::Range;

/// The marks that end a clause, and with it a command.
pub const CLAUSE_ENDS: [char; 3] = ['.', ',', ';'];

/// `text` as one word of a command.
pub fn quoted(text: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "._-:/@+%=".contains(c);
    // Without quotes these would read as a flag, or as punctuation of the sentence.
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

/// The positions of the commands among [`words`]. A command begins outside quotation marks, at a position for
/// which `begins_at` holds, and ends with its clause.
pub fn commands(words: &[&str], begins_at: impl Fn(usize) -> bool) -> Vec<Range<usize>> {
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
        let commands = commands(&words, |at| words[at] == "ls");
        commands.into_iter().map(|command| words[command].join(" ")).collect()
    }

    #[test]
    fn a_quotation_holds_no_command() {
        assert_eq!(found(r#"Set a = "b\" ls c\\", then ls d. Done"#), ["ls d."]);
        assert_eq!(found(r#"Set a = 'b" ls c' and ls 'd"', or ls e"#), [r#"ls 'd"',"#, "ls e"]);
    }

    proptest::proptest! {
        #![proptest_config(crate::testing::proptest_config())]

        #[test]
        fn a_quoted_name_is_one_word_and_does_not_end_its_command(name in r#"[a '"\\.,;:-]{0,8}"#) {
            let word = quoted(&name);
            let command = format!("ls {word} 'x y'.");
            assert_eq!(words(&command), ["ls", &word, "'x y'."]);
            assert_eq!(found(&format!("Run {command} It's done")), [command]);
        }
    }
}
