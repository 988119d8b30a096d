//! Sanitizes text from peers for messages: bounded, and safe for terminals, logs and shells.

use std::fmt::Write;

/// The text with at most `bytes_max` bytes. A control character becomes a question mark. A direction mark, a
/// line separator or an invisible character is written out, as in `\u{202e}`.
pub fn plain(text: &str, bytes_max: usize) -> Box<str> {
    let mut out = String::with_capacity(text.len().min(bytes_max));
    // The length to truncate to if the text is too long: the last one that leaves room for the ellipsis.
    let mut cut = 0;
    for c in text.chars() {
        match c {
            _ if c.is_control() => out.push('?'),
            _ if is_unprintable(c) => out.extend(c.escape_unicode()),
            _ => out.push(c),
        }
        if out.len() > bytes_max {
            out.truncate(cut);
            out.push('…');
            break;
        }
        if out.len() + '…'.len_utf8() <= bytes_max {
            cut = out.len();
        }
    }
    out.into()
}

/// As [`plain`], for a topic whose exact bytes matter. Control characters and bytes that are not UTF-8 are
/// written out, as in `\n` and `\xff`.
pub fn escaped(bytes: &[u8], bytes_max: usize) -> Box<str> {
    let mut out = String::new();
    // Escape only the start of the input: escaping never shortens it, so the rest is cut off anyway.
    let shown = &bytes[..bytes.len().min(bytes_max + size_of::<char>())];
    for chunk in shown.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() {
                out.extend(c.escape_debug());
            } else {
                out.push(c);
            }
        }
        let _ = write!(out, "{}", chunk.invalid().escape_ascii());
    }
    plain(&out, bytes_max)
}

/// Whether the character is invisible, ends a line, controls a terminal or turns the direction of writing.
pub fn is_unprintable(c: char) -> bool {
    let unseen = ['\u{ad}', '\u{61c}', '\u{180e}', '\u{feff}'].contains(&c);
    let ranges = ['\u{200b}'..='\u{200f}', '\u{2028}'..='\u{202e}', '\u{2060}'..='\u{206f}'];
    c.is_control() || unseen || ranges.iter().any(|range| range.contains(&c))
}

/// A name within a sentence: in quotation marks if it could be taken for a part of the sentence.
pub(super) fn name(text: &str, out: &mut String) {
    let is_word = |c: char| c.is_alphanumeric() || "._-:/$@+#%=…".contains(c);
    if !text.is_empty() && text.chars().all(is_word) {
        out.push_str(text);
    } else {
        let _ = write!(out, "\"{}\"", text.replace('"', "'"));
    }
}

/// A name as one shell word. `unknown` replaces a name that is empty, truncated or sanitized, or
/// that could be taken for the start or the end of a command within a text.
pub fn word(text: &str, unknown: &str) -> String {
    if text.is_empty() || text.contains(['…', '?']) || ["\\u{", ": ", ". "].iter().any(|it| text.contains(it))
    {
        unknown.to_owned()
    } else {
        crate::text::shell::quoted(text)
    }
}

/// A number with thousands separators.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_bounded_and_hold_nothing_that_cannot_be_seen() {
        assert_eq!(&*plain("pump-3", 64), "pump-3");
        assert_eq!(&*plain("a\u{1b}[31m\nb\u{202e}c\u{200b}", 64), r"a?[31m?b\u{202e}c\u{200b}");
        assert_eq!(&*plain("abc\u{2028}", 10), "abc…");
        assert_eq!(&*plain("ääää", 8), "ääää");
        assert_eq!(&*plain("äääää", 8), "ää…");
        assert_eq!(plain(&"x".repeat(9000), 64).len(), 64);
    }

    #[test]
    fn a_name_in_a_command_stays_one_word() {
        let of = |text| word(text, "USER");
        assert_eq!(of("ann"), "ann");
        assert_eq!(of("a; rm -r /"), "'a; rm -r /'");
        assert_eq!(of("it's"), r"'it'\''s'");
        assert_eq!(of("--delete"), "'--delete'");
        assert_eq!(of("cut…"), "USER");
        assert_eq!(of(""), "USER");
    }

    #[test]
    fn numbers_get_thousands_separators() {
        assert_eq!([0, 999, 1000, 1_500_040].map(grouped), ["0", "999", "1,000", "1,500,040"]);
    }
}
