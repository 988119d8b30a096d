//! Takes the bridge's credentials and payloads out of what a peer says. A central broker or a proxy may quote
//! the login or the message that it refuses, and its words reach the log, the status, dead letters and the
//! fleet's reports.

use crate::config::LinkConfig;
use crate::orders::{Credentials, Outcome};

/// Stands in for a secret.
const HIDDEN: &str = "***";
/// A shorter secret occurs in any text.
const SECRET_BYTES_MIN: usize = 4;
/// A quotation may be cut off. From this length on, the beginning of a secret is hidden too.
const PREFIX_BYTES_MIN: usize = 8;
/// No more of a payload is compared. The text of a peer is cut off sooner.
const PAYLOAD_BYTES_MAX: usize = 1 << 10;

/// The user name, if it is the bridge's whole credential, as a ThingsBoard access token is.
pub fn secret_username(config: &LinkConfig) -> Option<&str> {
    let has_other = config.password.as_ref().is_some_and(|password| !password.0.is_empty())
        || config.password_file.is_some()
        || !config.password_command.is_empty()
        || config.azure_key_file.is_some()
        || config.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some());
    config.username.as_deref().filter(|name| !has_other && !name.is_empty())
}

/// The user name as others may see it.
pub fn shown_username(config: &LinkConfig) -> Option<&str> {
    secret_username(config).map(|_| HIDDEN).or(config.username.as_deref())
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
        Self::new(&[&login.password, secret_username(config).unwrap_or_default()])
    }

    pub(crate) fn of_payloads<'a>(payloads: impl Iterator<Item = &'a [u8]>) -> Self {
        let start =
            |payload: &'a [u8]| String::from_utf8_lossy(&payload[..payload.len().min(PAYLOAD_BYTES_MAX)]);
        Self(payloads.flat_map(|payload| Self::new(&[&start(payload)]).0).collect())
    }

    pub(crate) fn text(&self, text: &str) -> String {
        let (mut out, mut rest) = (String::with_capacity(text.len()), text);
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
    fn a_secret_is_hidden_whole_cut_off_and_with_other_spaces() {
        let redactor = Redactor::new(&["sésame  open wide", "abc", ""]);
        assert_eq!(redactor.text("'sésame  open wide', sésame open wide!"), "'***', ***!");
        assert_eq!(redactor.text("abc: sésame op…"), "abc: ***…");
        assert_eq!(redactor.text("sés"), "sés");
    }
}
