//! TLS files that cannot be loaded, mostly after a renewal.

use std::sync::Arc;

use tidegate_model::status::Status;
use tidegate_model::text::name;
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::signing::in_one_line;

use super::Diagnosis;
use super::HeadlineRank::{DevicesLost, FailsLater};
use crate::report::overview::OverviewFacts;
use crate::report::overview::Severity::Warn;

/// A certificate, key, CA or CRL file that cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusableCertificate {
    /// Who needs the file.
    pub owner: CertificateOwner,
    /// The file's path, or those of a certificate and a key that do not fit together.
    pub files: Arc<str>,
    /// The file and what is wrong with it, as the log has it. It may end with a command.
    pub error: Arc<str>,
}

/// Who needs a TLS file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateOwner {
    /// A listener, or the web UI.
    Listener {
        /// The listener's URL.
        url: String,
        /// Whether it still has the certificate that it loaded earlier.
        is_serving: bool,
    },
    /// The link with this name.
    Link(String),
}

/// The unusable files, except those that an outage already names as its cause.
pub(super) fn find<'a>(
    status: &'a Status,
    facts: &'a OverviewFacts,
) -> impl Iterator<Item = &'a UnusableCertificate> {
    facts.unusable_certificates.iter().filter(|unusable| !unusable.is_cause_of_outage(status))
}

impl UnusableCertificate {
    fn is_cause_of_outage(&self, status: &Status) -> bool {
        let CertificateOwner::Link(own) = &self.owner else { return false };
        let offline = status.links.iter().find(|link| link.name == *own && link.connected_since.is_none());
        offline.and_then(|link| link.last_error.as_ref()).is_some_and(|error| error.contains(&*self.error))
    }

    pub(super) fn describe(&self) -> Diagnosis {
        let (kind, subject, rank, effect) = match &self.owner {
            CertificateOwner::Listener { url, is_serving: false } => {
                ("listener", url, DevicesLost, "so it rejects all clients")
            }
            CertificateOwner::Listener { url, is_serving: true } => {
                ("listener", url, FailsLater, "so no client can connect to it after the next restart")
            }
            CertificateOwner::Link(link) => ("bridge", link, FailsLater, "so its next connection will fail"),
        };
        let headline = format!("The {kind} {} has unusable TLS files", name(subject));
        let logged = in_one_line(&self.error);
        Diagnosis::new("certificate_unusable", Warn, rank, headline)
            .cause(format!("It cannot load {}, {effect}.", self.files))
            .remedy(Remedy::from_prose(&format!("Correct this, which needs no reload: {logged}")))
            .subject(subject)
    }
}
