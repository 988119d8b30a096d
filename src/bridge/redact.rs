//! Takes the bridge's own password out of what a peer says. A central broker or a proxy may quote the login
//! that it refuses, and its words reach the log, the status, dead letters and the fleet's reports.

use crate::orders::Outcome;

/// Stands in for a secret.
const HIDDEN: &str = "***";
/// A shorter secret occurs in any text.
const SECRET_BYTES_MIN: usize = 4;
/// A quotation may be cut off. From this length on, the beginning of a secret is hidden too.
const PREFIX_BYTES_MIN: usize = 8;

/// The secrets of one login.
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
        let forms =
            |secret: &&str| [(*secret).to_owned(), secret.split_whitespace().collect::<Vec<_>>().join(" ")];
        Self(secrets.iter().flat_map(forms).filter(|secret| secret.len() >= SECRET_BYTES_MIN).collect())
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
