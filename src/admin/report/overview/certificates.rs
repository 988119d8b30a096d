//! Problems for certificates that expire soon.

use tidegate_files::validity::{Urgency, Validity};
use tidegate_model::text::span;

use super::{Problem, Severity};

/// A certificate that this gateway shows to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateEnd {
    /// Who shows it, such as `the listener mqtts://0.0.0.0:8883`.
    pub owner: String,
    /// Its file.
    pub file: String,
    /// Its validity period.
    pub validity: Validity,
}

/// A problem for each certificate that expires soon or has expired.
pub(crate) fn problems(certificates: &[CertificateEnd], now: u64) -> Vec<Problem> {
    certificates.iter().filter_map(|certificate| of_certificate(certificate, now)).collect()
}

fn of_certificate(CertificateEnd { owner, file, validity }: &CertificateEnd, now: u64) -> Option<Problem> {
    Some(Problem {
        code: "certificate_ends".to_owned(),
        subject: owner.clone(),
        hint: format!("Put a new one into {file}. New connections use it without a reload."),
        ..expiring(&format!("The certificate of {owner}"), *validity, now)?
    })
}

/// Severity and text; `None` while the expiry is far.
fn expiring(what: &str, validity: Validity, now: u64) -> Option<Problem> {
    let severity = match validity.urgency(now)? {
        Urgency::Notice => Severity::Info,
        Urgency::Warning => Severity::Warn,
    };
    let time = span(validity.until.abs_diff(now) / 1000);
    let text = match validity.until >= now {
        true => format!("{what} ends in {time}."),
        false => format!("{what} ended {time} ago. Whoever checks it does not connect."),
    };
    Some(Problem { severity, text, ..Problem::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;
    const NOW: u64 = 1000 * DAY;

    fn of_link(from: u64, until: u64) -> Vec<Problem> {
        let validity = Validity { from, until };
        problems(&[CertificateEnd { owner: "the link dc".into(), file: "/c.pem".into(), validity }], NOW)
    }

    #[test]
    fn a_certificate_is_a_problem_three_weeks_before_its_end() {
        assert!(of_link(0, NOW + 21 * DAY).is_empty());
        let said = |until| {
            let found = of_link(0, until).remove(0);
            (found.severity, found.text)
        };
        let expected = "The certificate of the link dc ends in 9 days.";
        assert_eq!(said(NOW + 9 * DAY), (Severity::Info, expected.to_owned()));
        let (severity, text) = said(NOW - 3 * DAY);
        assert!(severity == Severity::Warn && text.contains("ended 3 days ago"), "{text}");
    }

    #[test]
    fn a_certificate_for_six_days_is_no_problem_while_it_is_renewed_on_time() {
        assert!(of_link(NOW - 4 * DAY, NOW + 2 * DAY).is_empty());
        assert_eq!(of_link(NOW - 6 * DAY, NOW + DAY / 4)[0].severity, Severity::Warn);
    }
}
