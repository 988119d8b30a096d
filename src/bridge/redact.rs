//! Takes the bridge's credentials and payloads out of what a peer says. A central broker or a proxy may quote
//! the login or the message that it refuses, and its words reach the log, the status, dead letters and the
//! fleet's reports.

use crate::config::LinkConfig;
use crate::orders::{Credentials, Outcome};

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
        // Texts of peers may have lost their line breaks and repeated spaces.
        let forms = |secret: &&str| {
            let words =
                secret.split(|c: char| c.is_control() || c.is_whitespace()).filter(|word| !word.is_empty());
            [(*secret).to_owned(), words.collect::<Vec<_>>().join(" ")]
        };
        Self(secrets.iter().flat_map(forms).filter(|secret| secret.len() >= SECRET_BYTES_MIN).collect())
    }

    pub(crate) fn of_login(config: &LinkConfig, login: &Credentials) -> Self {
        Self::new(&[&login.password, token_username(config, !login.password.is_empty()).unwrap_or_default()])
    }

    pub(crate) fn of_payloads<'a>(payloads: impl Iterator<Item = &'a [u8]>) -> Self {
        let start =
            |payload: &'a [u8]| String::from_utf8_lossy(&payload[..payload.len().min(PAYLOAD_BYTES_MAX)]);
        Self(payloads.flat_map(|payload| Self::new(&[&start(payload)]).0).collect())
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
    pub(crate) fn outcome(&self, outcome: &mut Outcome) {
        if let Outcome::FilterRefused { why, .. }
        | Outcome::Refused { why, .. }
        | Outcome::Unfit { why, .. }
        | Outcome::Over { why, .. }
        | Outcome::RemarkEnded(why)
        | Outcome::Remark(why) = outcome
        {
            *why = self.text(why);
        }
    }
}

/// How many bytes at the start of `text` quote the secret.
fn quoted_bytes(secret: &str, text: &str) -> Option<usize> {
    let common =
        secret.chars().zip(text.chars()).take_while(|(a, b)| a == b).map(|(c, _)| c.len_utf8()).sum();
    (common >= secret.len().min(PREFIX_BYTES_MIN)).then_some(common)
}

#[cfg(test)]
mod tests {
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
}
