//! Certificates that end soon, as problems.

use tidegate_model::text::span;

use super::{Problem, Severity};

/// What ends within that time is worth a word: enough for whoever has to ask somebody else.
const SOON_MILLIS: u64 = 21 * 86_400_000;
/// And within that time a warning.
const NOW_MILLIS: u64 = 7 * 86_400_000;

/// A certificate that this gateway shows to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateEnd {
    /// Who shows it, such as `the listener mqtts://0.0.0.0:8883`.
    pub owner: String,
    /// Where it stands.
    pub file: String,
    /// When it ends.
    pub ends: u64,
}

/// A problem for each that ends soon or has ended.
pub(crate) fn problems(certificates: &[CertificateEnd], now: u64) -> Vec<Problem> {
    let soon = certificates.iter().filter(|certificate| certificate.ends < now + SOON_MILLIS);
    soon.map(|certificate| problem(certificate, now)).collect()
}

fn problem(certificate: &CertificateEnd, now: u64) -> Problem {
    let CertificateEnd { owner, file, ends } = certificate;
    let text = match ends.checked_sub(now) {
        Some(left) => format!("The certificate of {owner} ends in {}.", span(left / 1000)),
        None => {
            let ago = span((now - ends) / 1000);
            format!("The certificate of {owner} ended {ago} ago. Whoever checks it does not connect.")
        }
    };
    Problem {
        code: "certificate_ends".to_owned(),
        severity: if *ends < now + NOW_MILLIS { Severity::Warn } else { Severity::Info },
        subject: owner.clone(),
        text,
        hint: format!("Put a new one into {file}, then run: tidegate reload"),
        ..Problem::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_problem_three_weeks_before_its_end() {
        const DAY: u64 = 86_400_000;
        let now = 1000 * DAY;
        let at = |ends| CertificateEnd { owner: "the link dc".into(), file: "/c.pem".into(), ends };
        assert!(problems(&[at(now + 21 * DAY)], now).is_empty());
        let said = |ends| {
            let found = problems(&[at(ends)], now).remove(0);
            (found.severity, found.text)
        };
        let expected = "The certificate of the link dc ends in 9 days.";
        assert_eq!(said(now + 9 * DAY), (Severity::Info, expected.to_owned()));
        let (severity, text) = said(now - 3 * DAY);
        assert!(severity == Severity::Warn && text.contains("ended 3 days ago"), "{text}");
    }
}
