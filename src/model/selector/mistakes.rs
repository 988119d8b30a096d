//! Finds what an operator is likely to write in a selector, and what then selects other messages than meant.
//!
//! Each of these is valid in a selector, and never true, so that its negation selects everything. They are
//! found in the tokens, since the program knows neither quotes nor blanks. Consumers' selectors are not checked.

use std::fmt;

use super::lexer::{Keyword, Lexer, Sign, Token, TokenKind, continues_name};
use crate::bridge::{UNPACK_PROPERTY, VIA_PROPERTY};
use crate::message::dead_letter;
use crate::message::fields::is_date;
use crate::rejections::text::plain;
use crate::text::shell::quoted;
use crate::time::parse_utc;
use crate::topic::has_wildcard;

/// The headers with hyphens that the gateway sets or interprets.
const OWN_HEADERS: [&str; 16] = [
    "content-type",
    "correlation-id",
    "correlation-id-encoding",
    "message-id",
    "payload-format",
    "redelivery-count",
    "reply-to",
    dead_letter::CLIENT,
    dead_letter::COUNT,
    dead_letter::DETAIL,
    dead_letter::ORIGIN,
    dead_letter::REASON,
    dead_letter::TIME,
    dead_letter::UPSTREAM,
    UNPACK_PROPERTY,
    VIA_PROPERTY,
];

/// A part of a selector that does not mean what it seems to. It is displayed with the right form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The number of its first character, counted from 1.
    pub position: usize,
    kind: MistakeKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum MistakeKind {
    /// A topic filter that is compared with `topic`. A level `*` counts as a wildcard too.
    Wildcard(Box<str>),
    /// A date without quotes.
    Date {
        written: Box<str>,
        /// The same date as `--since` takes it.
        iso: String,
        /// The date in milliseconds since 1970, if it is compared with a header that counts those.
        millis: Option<u64>,
    },
    /// A name with hyphens and without quotes.
    Hyphens(Box<str>),
}

/// The mistakes in a selector, from left to right. An invalid selector is read up to its first invalid token.
pub fn mistakes(text: &str) -> Vec<Mistake> {
    let mut lexer = Lexer::new(text);
    let tokens: Vec<Token> =
        std::iter::from_fn(|| lexer.next().ok().filter(|token| token.kind != TokenKind::End)).collect();
    let selector = Tokens { text, tokens: &tokens };

    let mut found = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let kind = match &token.kind {
            TokenKind::Text(value) => selector.wildcard(index, value),
            TokenKind::Int(_) => selector.date(index),
            TokenKind::Name(_) | TokenKind::Keyword(_) => selector.hyphens(index),
            _ => None,
        };
        if let Some(kind) = kind {
            found.push(Mistake { position: text[..token.at].chars().count() + 1, kind });
        }
    }
    found
}

/// A selector and its tokens.
struct Tokens<'a> {
    text: &'a str,
    tokens: &'a [Token],
}

impl Tokens<'_> {
    fn wildcard(&self, index: usize, value: &str) -> Option<MistakeKind> {
        let is_mistake = has_wildcard(&as_filter(value)) && self.compared_with(index) == Some("topic");
        is_mistake.then(|| MistakeKind::Wildcard(value.into()))
    }

    /// `2026-03-01`, or with slashes, or with the year last.
    fn date(&self, index: usize) -> Option<MistakeKind> {
        let rest = self.word_from(index)?;
        let written = rest.split(|c: char| !c.is_ascii_digit() && c != '-' && c != '/').next()?;
        let separator = if written.contains('/') { '/' } else { '-' };
        let orders = match written.split(separator).collect::<Vec<_>>()[..] {
            [year, month, day] if is_year(year) => vec![[year, month, day]],
            [one, other, year] if is_year(year) => vec![[year, other, one], [year, one, other]],
            _ => return None,
        };

        let mut dates = orders.iter().map(|[year, month, day]| format!("{year}-{month:0>2}-{day:0>2}"));
        let (date, iso) = dates.find_map(|iso| Some((parse_utc(&iso)?, iso)))?;
        let counts_millis =
            self.compared_with(index).is_some_and(|name| is_date(name) || name == dead_letter::TIME);
        Some(MistakeKind::Date { written: written.into(), iso, millis: counts_millis.then_some(date.0) })
    }

    /// A keyword can begin such a name too, as in `not-ready`.
    fn hyphens(&self, index: usize) -> Option<MistakeKind> {
        let rest = self.word_from(index)?;
        let name = rest.split(|c| !continues_name(c) && c != '-').next()?.trim_end_matches('-');
        if !name.contains('-') {
            return None;
        }

        let end = self.tokens[index].at + name.len();
        let behind = self.tokens.iter().skip_while(|token| token.at < end).map(|token| &token.kind);
        let before = self.tokens[..index].iter().rev().map(|token| &token.kind);
        if tests_a_text(behind) || tests_a_text(before.take(2).filter(|kind| !is_keyword(kind))) {
            return Some(MistakeKind::Hyphens(name.into()));
        }

        // Find our longest header that begins the name: `redelivery-count-1` subtracts from one of them.
        let begins_name =
            |own: &&str| name.strip_prefix(*own).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        let own = OWN_HEADERS.into_iter().filter(begins_name).max_by_key(|own| own.len())?;
        Some(MistakeKind::Hyphens(own.into()))
    }

    /// The text from a token on, unless that token continues a word with hyphens.
    fn word_from(&self, index: usize) -> Option<&str> {
        let (before, rest) = self.text.split_at(self.tokens[index].at);
        let continues_word = before.strip_suffix('-').is_some_and(|word| word.ends_with(continues_name));
        (!continues_word).then_some(rest)
    }

    /// The header with which the literal at `index` is compared: that on its left, or else on its right.
    fn compared_with(&self, index: usize) -> Option<&str> {
        let mut left = self.tokens[..index].iter().rev().map(|token| &token.kind);
        let mut first = left.clone().find(|kind| !is_within_predicate(kind));
        // Look left past an AND that belongs to a BETWEEN, whose upper bound the literal is then.
        if first == Some(&TokenKind::Keyword(Keyword::And)) {
            left.find(|kind| **kind == TokenKind::Keyword(Keyword::And));
            let mut lower = left.clone().take_while(|kind| is_within_predicate(kind));
            let is_between = lower.any(|kind| *kind == TokenKind::Keyword(Keyword::Between));
            first = if is_between { left.find(|kind| !is_within_predicate(kind)) } else { None };
        }

        let mut right = self.tokens[index..].iter().map(|token| &token.kind);
        let sides = [first, right.find(|kind| !is_within_predicate(kind))];
        sides.into_iter().find_map(|kind| match kind {
            Some(TokenKind::Name(name)) => Some(&**name),
            _ => None,
        })
    }
}

fn is_year(digits: &str) -> bool {
    digits.len() == 4 && (digits.starts_with("19") || digits.starts_with("20"))
}

fn is_keyword(kind: &TokenKind) -> bool {
    matches!(kind, TokenKind::Keyword(_))
}

/// Whether the token can stand between a header and a literal that it is compared with.
fn is_within_predicate(kind: &TokenKind) -> bool {
    match kind {
        TokenKind::Keyword(word) => {
            matches!(word, Keyword::Not | Keyword::Like | Keyword::In | Keyword::Between)
        }
        TokenKind::Name(_) | TokenKind::End => false,
        TokenKind::Text(_) | TokenKind::Int(_) | TokenKind::Float(_) | TokenKind::Sign(_) => true,
    }
}

/// Whether the tokens beside a name make it the subject of IS, LIKE or IN, or compare it with a text.
fn tests_a_text<'a>(beside: impl Iterator<Item = &'a TokenKind>) -> bool {
    let mut beside =
        beside.filter(|kind| !matches!(kind, TokenKind::Keyword(Keyword::Not) | TokenKind::Sign(Sign::Open)));
    match beside.next() {
        Some(TokenKind::Keyword(Keyword::Is | Keyword::Like | Keyword::In)) => true,
        Some(
            TokenKind::Keyword(Keyword::Between)
            | TokenKind::Sign(
                Sign::Equal
                | Sign::Unequal
                | Sign::Less
                | Sign::LessOrEqual
                | Sign::Greater
                | Sign::GreaterOrEqual,
            ),
        ) => matches!(beside.next(), Some(TokenKind::Text(_))),
        _ => false,
    }
}

/// The topic filter that a text means: its level `*` is a `#` at the end, and a `+` elsewhere.
fn as_filter(text: &str) -> String {
    let mut levels: Vec<&str> = text.split('/').collect();
    if let Some(last) = levels.last_mut().filter(|last| **last == "*") {
        *last = "#";
    }
    levels.into_iter().map(|level| if level == "*" { "+" } else { level }).collect::<Vec<_>>().join("/")
}

/// A condition that is false for every topic that `filter` matches. It may be false for others too.
fn sparing(filter: &str) -> String {
    let unlike = |filter: &str| {
        let levels = filter.split('/').map(|level| if has_wildcard(level) { "%" } else { level });
        format!("topic NOT LIKE '{}'", levels.collect::<Vec<_>>().join("/").replace('\'', "''"))
    };
    match filter.strip_suffix("/#") {
        Some(parent) => format!("{} AND {}", unlike(filter), unlike(parent)),
        None => unlike(filter),
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            MistakeKind::Wildcard(text) => {
                let text = plain(text, usize::MAX);
                let filter = as_filter(&text);
                let fault = match has_wildcard(&text) {
                    true => format!("a selector has no MQTT wildcards, so '{text}' matches no topic"),
                    false => {
                        format!("* is no wildcard in a selector, so '{text}' matches only that very text")
                    }
                };
                write!(
                    f,
                    "{fault}. Use --filter {} to select these topics, or write {} to exclude them",
                    quoted(&filter),
                    sparing(&filter)
                )
            }
            MistakeKind::Date { written, iso, millis } => {
                write!(f, "{written} without quotes is arithmetic. ")?;
                match millis {
                    Some(millis) => write!(f, "This header counts milliseconds since 1970: write {millis}")?,
                    None => write!(f, "For a header that holds this text, write '{written}'")?,
                }
                write!(f, ". For the time of publication, use --since {iso} or --until {iso}")
            }
            MistakeKind::Hyphens(name) => {
                write!(f, "{name} without quotes is a subtraction. For the header, write \"{name}\"")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_advice(cases: &[(&str, &str)]) {
        for (selector, advice) in cases {
            let found: Vec<String> = mistakes(selector).iter().map(Mistake::to_string).collect();
            assert!(matches!(&found[..], [one] if one.contains(advice)), "{selector}: {found:?}");
        }
    }

    #[test]
    fn a_wildcard_beside_the_topic_is_a_mistake() {
        assert_advice(&[
            ("topic NOT LIKE 'alarms/#'", "write topic NOT LIKE 'alarms/%' AND topic NOT LIKE 'alarms'"),
            ("topic <> 'alarms/+'", "--filter alarms/+ to"),
            ("NOT (\"topic\" = '#')", "--filter '#'"),
            ("size > 1 AND '+/fire' <> (topic)", "topic NOT LIKE '%/fire'"),
            ("topic NOT IN ('a', 'it''s/+', 'b')", "topic NOT LIKE 'it''s/%'"),
            ("topic NOT BETWEEN 'a' AND 'b/#'", "--filter 'b/#'"),
        ]);
    }

    #[test]
    fn a_star_as_a_level_of_the_topic_is_a_mistake() {
        assert_advice(&[
            ("topic NOT LIKE 'alarms/*'", "write topic NOT LIKE 'alarms/%' AND topic NOT LIKE 'alarms'"),
            ("topic <> '*/fire/*'", "--filter '+/fire/#'"),
            ("topic NOT IN ('a', '*')", "* is no wildcard"),
        ]);
    }

    #[test]
    fn a_date_without_quotes_is_a_mistake() {
        assert_advice(&[
            ("timestamp > 2026-03-01", "write 1772323200000"),
            ("2026-3-1 < \"dead-letter-time\"", "write 1772323200000"),
            ("timestamp BETWEEN 0 AND 2026-03-01", "write 1772323200000"),
            ("day <> 2026-03-01", "write '2026-03-01'"),
            ("timestamp > 2026-03-01T06:30", "--since 2026-03-01 "),
            ("day > 2026/03/01", "--until 2026-03-01"),
            ("day > 12/24/2026", "--until 2026-12-24"),
        ]);
    }

    #[test]
    fn a_name_with_hyphens_is_a_mistake_where_no_number_is_meant() {
        assert_advice(&[
            ("dead-letter-count > 3", "\"dead-letter-count\""),
            ("3 < redelivery-count-1", "\"redelivery-count\""),
            ("content-type LIKE 'text/%'", "\"content-type\""),
            ("order-id IS NULL", "\"order-id\""),
            ("not-ready IS NOT NULL", "\"not-ready\""),
            ("x-in NOT IN (1, 2)", "\"x-in\""),
            ("NOT (line-2 = 'a')", "\"line-2\""),
            ("'a' <> größe-b", "\"größe-b\""),
            ("shift-name BETWEEN 'a' AND 'b'", "\"shift-name\""),
        ]);
    }

    #[test]
    fn arithmetic_and_ordinary_texts_are_no_mistakes() {
        for selector in [
            "high-low > 5",
            "high-low BETWEEN 1 AND 5",
            "high - low IS NULL",
            "a = 'x' AND high-low > 5",
            "size > 2026 - 3 - 1 OR size > 4096-12-1 OR size < 2026-40-1",
            "\"dead-letter-reason\" = 'expired' AND day = '2026-03-01'",
            "topic LIKE 'c#/a+b' AND channel = '#'",
            "topic = 'a' AND '#' = channel",
            "topic BETWEEN 'a' AND 'b' AND channel IN ('+')",
            "topic LIKE 'a#_b' ESCAPE '#'",
            "topic LIKE 'a*_b' ESCAPE '*' OR topic = 'a/b*' OR channel = '*'",
            "",
        ] {
            assert_eq!(mistakes(selector), [], "{selector}");
        }
    }

    #[test]
    fn each_mistake_has_its_position_in_characters() {
        let found = mistakes("größe = 1 OR a-b IS NULL OR topic = '#'");
        assert_eq!(found.iter().map(|mistake| mistake.position).collect::<Vec<_>>(), [14, 37]);
    }
}
