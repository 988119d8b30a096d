//! Reads text files: UTF-8, and UTF-16 with its byte-order mark. Lines end with LF or CR LF.
//!
//! No encoding is guessed, and no byte is replaced: anything else is refused with its line and the remedy.
//! Confusable and invisible characters, such as a non-breaking space, are named in error messages.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{DecoderResult, Encoding, UTF_8};

use crate::rights::cannot_read;

/// The largest text file that is read, unless its reader has a bound of its own.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Why a text cannot be read. The message follows the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The system has failed to open or read the file.
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file has more bytes than this bound.
    #[error("is larger than {0} bytes")]
    TooLarge(u64),
    /// The bytes are no text.
    #[error(transparent)]
    NotText(#[from] UnreadableText),
}

impl TextError {
    /// What is wrong with the file at `path`, with the command that opens it to this user if that helps.
    pub fn explain(self, path: &Path) -> UnreadableText {
        match self {
            Self::Io(error) => UnreadableText { line: 0, what: cannot_read(path, &error) },
            Self::TooLarge(_) => UnreadableText { line: 0, what: self.to_string() },
            Self::NotText(fault) => fault,
        }
    }
}

/// What is wrong with a text file, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableText {
    /// The first line that is wrong, from 1; 0: the file as a whole.
    pub line: usize,
    /// What is wrong and what to do. Follows the name of the file.
    pub what: String,
}

impl fmt::Display for UnreadableText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.what),
            line => write!(f, "line {line}: {}", self.what),
        }
    }
}

impl std::error::Error for UnreadableText {}

const REMEDY: &str = "save the file as UTF-8";

/// Reads and [decodes](decode) a file of at most `bytes_max`.
///
/// # Errors
/// See [`TextError`].
pub fn read(path: &Path, bytes_max: u64) -> Result<String, TextError> {
    read_from(File::open(path)?, bytes_max)
}

/// As [`read`], for a file that is open.
///
/// # Errors
/// See [`TextError`].
pub fn read_from(input: impl Read, bytes_max: u64) -> Result<String, TextError> {
    Ok(decode(&bounded(input, bytes_max)?)?)
}

/// The content of a file that may also be binary, such as a key.
///
/// # Errors
/// If the file cannot be read, or is larger than `bytes_max`.
pub fn read_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, TextError> {
    bounded(File::open(path)?, bytes_max)
}

fn bounded(input: impl Read, bytes_max: u64) -> Result<Vec<u8>, TextError> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max { Err(TextError::TooLarge(bytes_max)) } else { Ok(bytes) }
}

/// Decodes the content of a file, without its byte-order mark.
///
/// # Errors
/// If the bytes are invalid, have a NUL, or separate their lines only by CR. The error includes the remedy.
pub fn decode(bytes: &[u8]) -> Result<String, UnreadableText> {
    let mut decoder = UTF_8.new_decoder();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(room.unwrap_or_default());
    let (result, taken) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);

    let whole = |what: &str| Err(UnreadableText { line: 0, what: what.to_owned() });
    let after =
        |before: &str, what: String| Err(UnreadableText { line: before.matches('\n').count() + 1, what });
    if let Some((before, _)) = text.split_once('\0') {
        if bytes.iter().all(|byte| *byte == 0) {
            return whole(
                "contains only NUL bytes: its content was lost, perhaps in a power cut; restore it from a copy",
            );
        }
        let cause = "it is damaged, or in UTF-16 without a byte-order mark, or in UTF-32";
        return after(before, format!("contains a NUL byte, so {cause}; {REMEDY}"));
    }
    match result {
        DecoderResult::InputEmpty => {}
        DecoderResult::Malformed(bad, beyond) if decoder.encoding() == UTF_8 => {
            let byte = bytes[taken.saturating_sub(usize::from(bad + beyond))];
            return after(
                &text,
                format!(
                    "is not UTF-8: byte 0x{byte:02X} comes from an old code page, such as that of Windows; {REMEDY}, \
                 or convert it: iconv -f WINDOWS-1252 -t UTF-8 FILE > NEWFILE"
                ),
            );
        }
        _ => return after(&text, format!("is damaged UTF-16; {REMEDY}")),
    }

    // Reject lines that end in CR alone: they would be one line, which a leading comment hides entirely.
    let inner = text.trim();
    if inner.contains('\r') && !inner.contains('\n') {
        return whole(
            "has a carriage return (CR) alone between its lines; save the file with LF or CR LF, or convert it: \
             tr '\\r' '\\n' < FILE > NEWFILE",
        );
    }
    text.shrink_to_fit();
    Ok(text)
}

/// As [`decode`], for one line of a stream that is split at the byte of LF.
///
/// # Errors
/// Also if the line has the mark of UTF-16, which cannot be split in that way.
pub fn decode_line(bytes: &[u8]) -> Result<String, UnreadableText> {
    if Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8) {
        let what = format!("is in UTF-16; {REMEDY}, or convert it: iconv -f UTF-16 -t UTF-8 FILE > NEWFILE");
        return Err(UnreadableText { line: 0, what });
    }
    decode(bytes)
}

/// The text of `bytes` with a placeholder for each invalid byte. This is only for searching a file whose other
/// parts may be wrong, as for its passwords or its PEM sections.
pub fn searchable(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

/// Characters that look like others, and what to type instead.
const DECEPTIVE: [(char, char, &str, &str); 17] = [
    ('\u{a0}', '\u{a0}', "a non-breaking space", "a plain space"),
    ('\u{ad}', '\u{ad}', "an invisible hyphen", "nothing"),
    ('\u{1680}', '\u{1680}', "an unusual space", "a plain space"),
    ('\u{180e}', '\u{180e}', "an invisible character", "nothing"),
    ('\u{2000}', '\u{200a}', "an unusual space", "a plain space"),
    ('\u{200b}', '\u{200f}', "an invisible character", "nothing"),
    ('\u{2010}', '\u{2015}', "a long or unusual dash", "-"),
    ('\u{2018}', '\u{201b}', "a curly quote", "'"),
    ('\u{201c}', '\u{201f}', "a curly quote", "\""),
    ('\u{2028}', '\u{2029}', "an unusual line ending", "a new line"),
    ('\u{202a}', '\u{202e}', "an invisible character", "nothing"),
    ('\u{202f}', '\u{202f}', "a non-breaking space", "a plain space"),
    ('\u{205f}', '\u{205f}', "an unusual space", "a plain space"),
    ('\u{2060}', '\u{206f}', "an invisible character", "nothing"),
    ('\u{3000}', '\u{3000}', "an unusual space", "a plain space"),
    ('\u{feff}', '\u{feff}', "an invisible character", "nothing"),
    ('\u{ff1d}', '\u{ff1d}', "a wide equals sign", "="),
];

/// Names the first character of a line that looks like another one: what it is, where, and what to type.
pub fn deceptive(line: &str) -> Option<String> {
    let found = |c: char| DECEPTIVE.iter().find(|(first, last, ..)| (*first..=*last).contains(&c));
    let (column, (c, known)) =
        (1..).zip(line.chars()).find_map(|(column, c)| Some((column, (c, found(c)?))))?;
    let (.., name, instead) = known;
    Some(format!("column {column} contains {name} (U+{:04X}): type {instead} in its place", u32::from(c)))
}

/// As [`deceptive`], but only for invisible characters and unusual spaces, which may be a mistake anywhere.
pub fn unseen(line: &str) -> Option<String> {
    let is_unseen = |c: char| {
        !c.is_ascii()
            && (c.is_whitespace()
                || matches!(c, '\u{ad}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'))
    };
    let masked: String = line.chars().map(|c| if is_unseen(c) { c } else { 'x' }).collect();
    deceptive(&masked)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "url = \"ä\"\nb\n";

    fn wide(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn what_the_bytes_say_without_doubt_is_decoded() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            wide(&marked, u16::to_le_bytes),
            wide(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
        }
        for text in ["", "a\r\nb\r\n", "one line\r", "\u{fffd}"] {
            assert_eq!(decode(text.as_bytes()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn what_cannot_be_known_is_refused_with_its_line_and_the_remedy() {
        let said = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        let page = said(b"a\nurl = \"\xe4\"\n");
        assert!(page.starts_with("line 2: is not UTF-8: byte 0xE4") && page.contains("iconv"), "{page}");
        assert!(said(&[0; 40]).contains("only NUL bytes"));
        assert!(said(b"a\nb\0c").starts_with("line 2: contains a NUL byte"));
        assert!(said(&wide("\u{feff}a\0b\0", u16::to_le_bytes)).contains("UTF-32"));
        assert!(said(b"\xff\xfea\0b").contains("damaged UTF-16"));
        assert!(said(b"\xef\xbb\xbf\xef\xbf\xbd\n\n\xc3").starts_with("line 3: is not UTF-8: byte 0xC3"));
        for unmarked in [wide(TEXT, u16::to_le_bytes), wide(TEXT, u16::to_be_bytes)] {
            assert!(said(&unmarked).contains("UTF-16 without a byte-order mark"));
        }
    }

    #[test]
    fn lines_that_only_a_carriage_return_separates_are_refused() {
        for text in ["# rules\rdeny all #\r", "# rules\rdeny all #\r\n"] {
            assert!(decode(text.as_bytes()).unwrap_err().what.contains("(CR) alone"), "{text:?}");
        }
    }

    #[test]
    fn an_input_is_read_up_to_its_bound() {
        assert_eq!(read_from(&b"abc"[..], 3).unwrap(), "abc");
        assert!(matches!(read_from(io::repeat(b'a'), 3), Err(TextError::TooLarge(3))));
    }

    #[test]
    fn characters_that_look_like_others_are_named_with_their_column() {
        assert_eq!(deceptive("url = \"a b\" - 'x' äöü €"), None);
        let said = deceptive("url\u{a0}= 1").unwrap();
        assert_eq!(said, "column 4 contains a non-breaking space (U+00A0): type a plain space in its place");
        assert!(deceptive("url = \u{201c}x\u{201d}").unwrap().contains("column 7 contains a curly quote"));
        assert_eq!(unseen("name = \"it\u{2019}s\""), None);
        assert!(
            unseen("it\u{2019}s\u{200b}").unwrap().starts_with("column 5 contains an invisible character")
        );
    }
}
