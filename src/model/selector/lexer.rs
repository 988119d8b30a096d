//! The tokens of a selector.

use super::parser::ParseFault;

/// A token, and where it begins in bytes.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Token {
    pub(super) at: usize,
    pub(super) kind: TokenKind,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenKind {
    Name(Box<str>),
    Text(Box<str>),
    Int(i64),
    Float(f64),
    Keyword(Keyword),
    Sign(Sign),
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keyword {
    And,
    Or,
    Not,
    Between,
    In,
    Like,
    Escape,
    Is,
    Null,
    True,
    False,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Plus,
    Minus,
    Times,
    Over,
    Open,
    Close,
    Comma,
}

const KEYWORDS: [(&str, Keyword); 11] = [
    ("AND", Keyword::And),
    ("OR", Keyword::Or),
    ("NOT", Keyword::Not),
    ("BETWEEN", Keyword::Between),
    ("IN", Keyword::In),
    ("LIKE", Keyword::Like),
    ("ESCAPE", Keyword::Escape),
    ("IS", Keyword::Is),
    ("NULL", Keyword::Null),
    ("TRUE", Keyword::True),
    ("FALSE", Keyword::False),
];

/// Longer operators come before their prefixes.
const SIGNS: [(&str, Sign); 13] = [
    ("<>", Sign::Unequal),
    ("<=", Sign::LessOrEqual),
    (">=", Sign::GreaterOrEqual),
    ("=", Sign::Equal),
    ("<", Sign::Less),
    (">", Sign::Greater),
    ("+", Sign::Plus),
    ("-", Sign::Minus),
    ("*", Sign::Times),
    ("/", Sign::Over),
    ("(", Sign::Open),
    (")", Sign::Close),
    (",", Sign::Comma),
];

/// Splits a selector into tokens.
#[derive(Debug)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// The next token; `End` for ever once nothing is left.
    pub(super) fn next(&mut self) -> Result<Token, ParseFault> {
        let rest = &self.text[self.at..];
        let trimmed = rest.trim_start();
        self.at += rest.len() - trimmed.len();
        let at = self.at;
        let Some(first) = trimmed.chars().next() else { return Ok(Token { at, kind: TokenKind::End }) };
        let kind = match first {
            '\'' => TokenKind::Text(self.quoted('\'', "the string has no closing '")?),
            '"' => {
                let name = self.quoted('"', "the name has no closing \"")?;
                if name.is_empty() {
                    return Err(ParseFault { at, what: "a name is empty" });
                }
                TokenKind::Name(name)
            }
            '0'..='9' => self.number()?,
            '.' if trimmed[1..].starts_with(|c: char| c.is_ascii_digit()) => self.number()?,
            _ if starts_name(first) => self.name(),
            _ => self.sign()?,
        };
        Ok(Token { at, kind })
    }

    /// Consumes the next token if it is the keyword `word`, and returns its byte offset.
    pub(super) fn take_keyword(&mut self, word: Keyword) -> Result<Option<usize>, ParseFault> {
        let before = self.at;
        let token = self.next()?;
        if token.kind == TokenKind::Keyword(word) {
            return Ok(Some(token.at));
        }
        self.at = before;
        Ok(None)
    }

    /// Reads a quoted text, in which a doubled `quote` stands for one. `unended` is the error for a missing
    /// closing quote.
    fn quoted(&mut self, quote: char, unended: &'static str) -> Result<Box<str>, ParseFault> {
        let start = self.at;
        let mut text = String::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let end = rest.find(quote).ok_or(ParseFault { at: start, what: unended })?;
            text.push_str(&rest[..end]);
            self.at += end + 1;
            if !self.text[self.at..].starts_with(quote) {
                return Ok(text.into());
            }
            text.push(quote);
            self.at += 1;
        }
    }

    fn name(&mut self) -> TokenKind {
        let rest = &self.text[self.at..];
        let len = rest.find(|c| !continues_name(c)).unwrap_or(rest.len());
        let name = &rest[..len];
        self.at += len;
        let word = KEYWORDS.iter().find(|(word, _)| word.eq_ignore_ascii_case(name));
        word.map_or_else(|| TokenKind::Name(name.into()), |(_, word)| TokenKind::Keyword(*word))
    }

    fn number(&mut self) -> Result<TokenKind, ParseFault> {
        let rest = &self.text[self.at..];
        let len = number_len(rest);
        let (digits, after) = rest.split_at(len);
        let fault = ParseFault { at: self.at, what: "the number is malformed" };
        if after.starts_with(continues_name) {
            return Err(fault);
        }
        self.at += len;
        // Strip the type suffix `L`, as `F` and `D` are below: all numbers are read as `i64` or `f64`.
        let plain = digits.trim_end_matches(['l', 'L']);
        if let Some(hex) = plain.strip_prefix("0x").or(plain.strip_prefix("0X")) {
            return i64::from_str_radix(hex, 16).map(TokenKind::Int).map_err(|_| fault);
        }
        if let Ok(whole) = plain.parse() {
            return Ok(TokenKind::Int(whole));
        }
        let plain = plain.trim_end_matches(['f', 'F', 'd', 'D']);
        plain.parse().map(TokenKind::Float).map_err(|_| fault)
    }

    fn sign(&mut self) -> Result<TokenKind, ParseFault> {
        let rest = &self.text[self.at..];
        let found = SIGNS.iter().find(|(text, _)| rest.starts_with(text));
        let (text, sign) = found.ok_or(ParseFault { at: self.at, what: "unexpected character" })?;
        self.at += text.len();
        Ok(TokenKind::Sign(*sign))
    }
}

fn starts_name(c: char) -> bool {
    c.is_alphabetic() || matches!(c, '_' | '$')
}

pub(super) fn continues_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '$')
}

/// How long the number at the front of `text` is, its suffix included.
fn number_len(text: &str) -> usize {
    let bytes = text.as_bytes();
    let run = |from: usize, digit: fn(&u8) -> bool| {
        from + bytes[from..].iter().take_while(|byte| digit(byte)).count()
    };
    let mut at = if text.starts_with("0x") || text.starts_with("0X") {
        run(2, u8::is_ascii_hexdigit)
    } else {
        let mut at = run(0, u8::is_ascii_digit);
        if bytes.get(at) == Some(&b'.') {
            at = run(at + 1, u8::is_ascii_digit);
        }
        if matches!(bytes.get(at), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(bytes.get(at + 1), Some(b'+' | b'-')));
            let end = run(at + 1 + sign, u8::is_ascii_digit);
            if end > at + 1 + sign {
                at = end;
            }
        }
        at
    };
    if matches!(bytes.get(at), Some(b'l' | b'L' | b'f' | b'F' | b'd' | b'D')) {
        at += 1;
    }
    at
}
