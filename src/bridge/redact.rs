//! Takes the bridge's credentials and payloads out of what a peer says. A central broker or a proxy may quote
//! the login or the message that it rejects, and its words reach the log, the status, dead letters and the
//! fleet's reports.

use std::collections::BTreeSet;

use crate::config::LinkConfig;
use crate::requests::{Credentials, UpstreamOutcome};

/// The text that replaces a secret.
pub(crate) const HIDDEN: &str = "***";
/// The shortest secret that is hidden. A shorter one would occur in any text.
const SECRET_BYTES_MIN: usize = 4;
/// A quotation may be cut off. From this length on, the beginning of a secret is hidden too.
const PREFIX_BYTES_MIN: usize = 8;
/// The shortest run of letters and digits that counts as random, and not as a name that a person chose.
const RANDOM_BYTES_MIN: usize = 16;
/// The most bytes of a payload that are compared. A peer's text is cut off sooner.
const PAYLOAD_BYTES_MAX: usize = 1 << 10;
/// The longest character in UTF-8.
const CHAR_BYTES_MAX: usize = 4;

/// The user name, if it is a token, as with ThingsBoard: the bridge has no other credential, or the name is
/// random and not part of the client ID. Services that take a token there ignore the password.
pub(crate) fn token_username(config: &LinkConfig, has_password: bool) -> Option<&str> {
    let name = config.username.as_deref().filter(|name| !name.is_empty())?;
    let has_certificate = config.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some());
    let is_random = |word: &str| {
        word.len() >= RANDOM_BYTES_MIN
            && word.contains(|c: char| c.is_ascii_digit())
            && !config.client_id.contains(word)
    };
    let has_random_word = name.split(|c: char| !c.is_ascii_alphanumeric()).any(is_random);
    let is_only_credential = !has_password && !has_certificate;
    let looks_like_token = has_random_word && !config.generates_passwords();
    (is_only_credential || looks_like_token).then_some(name)
}

/// Texts that must not be shown.
#[derive(Clone, Default)]
pub(crate) struct Redactor(Vec<String>);

impl std::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl Redactor {
    pub(crate) fn new(secrets: &[&str]) -> Self {
        let forms = |secret: &&str| [(*secret).to_owned(), with_single_spaces(secret.chars()).collect()];
        Self(secrets.iter().flat_map(forms).filter(|secret| secret.len() >= SECRET_BYTES_MIN).collect())
    }

    pub(crate) fn of_login(config: &LinkConfig, login: &Credentials) -> Self {
        Self::new(&[&login.password, token_username(config, !login.password.is_empty()).unwrap_or_default()])
    }

    /// Hides what `text` quotes of the payloads. A window has thousands of them, and local clients wait
    /// meanwhile, so none is copied, and each is read only as far as `text` has it.
    pub(crate) fn of_payloads<'a>(payloads: impl Iterator<Item = &'a [u8]>, text: &str) -> Self {
        let mut quotations = BTreeSet::new();
        for payload in payloads {
            let start = &payload[..payload.len().min(PAYLOAD_BYTES_MAX)];
            quotations.extend(longest_quotation(lossy_chars(start), text));
            quotations.extend(longest_quotation(with_single_spaces(lossy_chars(start)), text));
        }
        Self(quotations.into_iter().map(str::to_owned).collect())
    }

    pub(crate) fn text(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let hidden = self.0.iter().filter_map(|secret| quoted_bytes(secret, rest)).max();
            match hidden {
                Some(_) => out.push_str(HIDDEN),
                None => out.push(first),
            }
            rest = &rest[hidden.unwrap_or(first.len_utf8())..];
        }
        out
    }

    #[inline]
    pub(crate) fn outcome(&self, outcome: &mut UpstreamOutcome) {
        if let UpstreamOutcome::FilterRejected { why, .. }
        | UpstreamOutcome::Rejected { why, .. }
        | UpstreamOutcome::Unfit { why, .. }
        | UpstreamOutcome::Over { why, .. }
        | UpstreamOutcome::WarningEnded(why)
        | UpstreamOutcome::Warning(why) = outcome
        {
            *why = self.text(why);
        }
    }
}

/// The characters of [`String::from_utf8_lossy`], decoded one at a time.
fn lossy_chars(mut bytes: &[u8]) -> impl Iterator<Item = char> {
    std::iter::from_fn(move || {
        if let Some((first, rest)) = bytes.split_first()
            && first.is_ascii()
        {
            bytes = rest;
            return Some(char::from(*first));
        }

        let chunk = bytes[..bytes.len().min(CHAR_BYTES_MAX)].utf8_chunks().next()?;
        let valid = chunk.valid().chars().next();
        bytes = &bytes[valid.map_or(chunk.invalid().len(), char::len_utf8)..];
        Some(valid.unwrap_or(char::REPLACEMENT_CHARACTER))
    })
}

/// The words of `chars` with one space between them. Texts of peers may have lost their line breaks and repeated
/// spaces.
fn with_single_spaces(chars: impl Iterator<Item = char>) -> impl Iterator<Item = char> {
    let is_blank = |c: &char| c.is_control() || c.is_whitespace();
    let mut chars = chars.skip_while(is_blank).peekable();
    std::iter::from_fn(move || {
        let next = chars.next()?;
        if !is_blank(&next) {
            return Some(next);
        }
        while chars.next_if(is_blank).is_some() {}
        chars.peek().map(|_| ' ')
    })
}

/// The longest beginning of `secret` that occurs in `text`, if it is long enough to be hidden.
fn longest_quotation(secret: impl Iterator<Item = char>, text: &str) -> Option<&str> {
    // `start..end` is the first place in `text` that matches the characters of the secret read so far.
    let mut start = 0;
    let mut end = 0;
    for next in secret {
        if !text[end..].starts_with(next) {
            let quoted = &text[start..end];
            let is_after_quoted = |at: &usize| text[..*at].ends_with(quoted);
            let mut places = text[end..].match_indices(next).map(|(offset, _)| end + offset);
            let Some(at) = places.find(is_after_quoted) else {
                return (quoted.len() >= PREFIX_BYTES_MIN).then_some(quoted);
            };
            start = at - quoted.len();
            end = at;
        }
        end += next.len_utf8();
    }
    (end - start >= SECRET_BYTES_MIN).then(|| &text[start..end])
}

/// How many bytes at the start of `text` quote the secret.
fn quoted_bytes(secret: &str, text: &str) -> Option<usize> {
    let common =
        secret.chars().zip(text.chars()).take_while(|(a, b)| a == b).map(|(c, _)| c.len_utf8()).sum();
    (common >= secret.len().min(PREFIX_BYTES_MIN)).then_some(common)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_user_name_is_a_token_if_it_is_the_only_credential_or_random() {
        for (name, has_password, is_token) in [
            ("gateway-17", false, true),
            ("gateway-17", true, false),
            ("A1_TEST_k3PzQ8w0LmN5xYb7", true, true),
            ("site-00a1b2c3d4e5f6a7", true, false),
        ] {
            let username = Some(name.to_owned());
            let client_id = "00a1b2c3d4e5f6a7".to_owned();
            let config = LinkConfig { username, client_id, ..LinkConfig::default() };
            assert_eq!(token_username(&config, has_password).is_some(), is_token, "{name}");
        }
    }

    #[test]
    fn a_secret_is_hidden_whole_cut_off_and_with_other_spaces() {
        let redactor = Redactor::new(&["sésame  open wide", "abc", ""]);
        assert_eq!(redactor.text("'sésame  open wide', sésame open wide!"), "'***', ***!");
        assert_eq!(redactor.text("abc: sésame op…"), "abc: ***…");
        assert_eq!(redactor.text("sés"), "sés");
    }

    #[test]
    fn of_a_wide_window_only_what_the_text_quotes_is_kept() {
        let payloads: Vec<String> = (0..16_384).map(|n| format!("{{\"level\":\n  {n:05}}}")).collect();
        let of_window = |text| Redactor::of_payloads(payloads.iter().map(String::as_bytes), text);
        assert!(of_window("the broker shuts down").0.is_empty());

        let text = "no JSON: {\"level\": 00815}";
        let redactor = of_window(text);
        assert_eq!(redactor.text(text), "no JSON: ***");
        assert!(redactor.0.len() < 10, "{:?}", redactor.0);
    }

    proptest! {
        #![proptest_config(tidegate_model::testing::proptest_config())]

        #[test]
        fn payloads_are_hidden_as_if_each_were_compared_whole(
            payloads in prop::collection::vec(prop::collection::vec(prop::sample::select(&b"aab \n\xc3\xa9\xf0\x9f"[..]), 0..20), 1..4),
            quotations in prop::collection::vec((0..4_usize, 0..20_usize, any::<bool>()), 0..5),
        ) {
            let whole: Vec<_> = payloads.iter().map(|payload| String::from_utf8_lossy(payload)).collect();
            let quote = |(number, length, is_one_line): &(usize, usize, bool)| {
                let start: String = whole[number % whole.len()].chars().take(*length).collect();
                if *is_one_line { start.split_whitespace().collect::<Vec<_>>().join(" ") } else { start }
            };
            let text: String = quotations.iter().map(quote).collect();

            let expected = Redactor::new(&whole.iter().map(|payload| &**payload).collect::<Vec<_>>());
            let redactor = Redactor::of_payloads(payloads.iter().map(Vec::as_slice), &text);
            prop_assert_eq!(redactor.text(&text), expected.text(&text));
        }
    }
}
