//! Splits password files and ACL files into lines, and lines into words.

use crate::error::LineFault;

/// Longest line in bytes.
pub(crate) const LINE_BYTES_MAX: usize = 16 << 10;

/// The lines of a text that are neither blank nor comments, with their numbers from 1.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (u32, &str)> {
    (1..).zip(text.lines()).filter(|(_, line)| {
        let line = line.trim_start();
        !line.is_empty() && !line.starts_with('#')
    })
}

/// A word of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Word {
    pub(crate) text: String,
    /// Whether the word was in quotes, which makes it a name even if it looks like a keyword.
    pub(crate) quoted: bool,
}

impl Word {
    /// Whether the word is this keyword, without quotes.
    pub(crate) fn is(&self, keyword: &str) -> bool {
        !self.quoted && self.text == keyword
    }
}

/// Splits a line at white space. Within quotes, white space is part of the word, and `\"` and `\\` are
/// escapes for a quote and a backslash.
pub(crate) fn words(line: &str) -> Result<Vec<Word>, LineFault> {
    if line.len() > LINE_BYTES_MAX {
        return Err(LineFault::TooLong);
    }
    let mut found = Vec::new();
    let mut rest = line.trim();
    while !rest.is_empty() {
        let (word, tail) = match rest.strip_prefix('"') {
            Some(inside) => quoted(inside)?,
            None => {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                (Word { text: rest[..end].to_owned(), quoted: false }, &rest[end..])
            }
        };
        if !tail.is_empty() && !tail.starts_with(char::is_whitespace) {
            return Err(LineFault::NoSpaceAfterQuote);
        }
        found.push(word);
        rest = tail.trim_start();
    }
    Ok(found)
}

fn quoted(inside: &str) -> Result<(Word, &str), LineFault> {
    let mut text = String::new();
    let mut chars = inside.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok((Word { text, quoted: true }, &inside[at + 1..])),
            '\\' => match chars.next() {
                Some((_, c @ ('"' | '\\'))) => text.push(c),
                _ => return Err(LineFault::Escape),
            },
            c => text.push(c),
        }
    }
    Err(LineFault::UnclosedQuote)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(line: &str) -> Vec<String> {
        words(line).unwrap().into_iter().map(|word| word.text).collect()
    }

    #[test]
    fn words_are_separated_by_white_space_unless_it_is_quoted() {
        assert_eq!(texts("allow  read\ta/# "), ["allow", "read", "a/#"]);
        assert_eq!(texts(r#"user "two words" "a \"b\" \\" """#), ["user", "two words", r#"a "b" \"#, ""]);
        assert!(words(r#"user "#).unwrap()[0].is("user"));
        assert!(!words(r#""user""#).unwrap()[0].is("user"));
        for bad in [r#""open"#, r#""a"b"#, r#""\n""#] {
            assert!(words(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn comments_and_empty_lines_say_nothing() {
        let found: Vec<_> = lines("a\n\n  # b\n  c\r\n#d\ne # f").collect();
        assert_eq!(found, [(1, "a"), (4, "  c"), (6, "e # f")]);
    }
}
