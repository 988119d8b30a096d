//! Looks a legacy or a listed certificate up in the CRLs of its root (RFC 5280, section 6.3).
//!
//! The entries are read by the parser of rustls, which refuses delta CRLs and unknown critical extensions.
//! As there, a CRL may be newer than the clock, which on a gateway is often behind.

use rustls::pki_types::{CertificateRevocationListDer, UnixTime};
use rustls::{CertificateError, Error};
use webpki::{BorrowedCertRevocationList, CertRevocationList};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use super::signature::Signed;
use super::{LegacyRejection, unix};

/// The CRLs that one root has issued.
#[derive(Debug, Default)]
pub(crate) struct Crls {
    lists: Vec<CertificateRevocationListDer<'static>>,
    /// The latest `nextUpdate` of those that cover all its certificates. `None`: none does.
    due: Option<UnixTime>,
}

impl Crls {
    pub(crate) fn of(ca: &X509Certificate<'_>, all: &[CertificateRevocationListDer<'static>]) -> Self {
        let mut crls = Self::default();
        let may_sign = ca.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.crl_sign()));
        for der in all {
            let is_signed = Signed::split(der).is_some_and(|signed| signed.is_by(ca));
            if is_signed
                && let Ok((_, list)) = CertificateRevocationList::from_der(der)
                && list.issuer().as_raw() == ca.subject().as_raw()
            {
                crls.lists.push(der.clone());
                let is_complete = entries(der).is_ok_and(|it| it.issuing_distribution_point().is_none());
                if may_sign && is_complete {
                    crls.due = crls.due.max(list.next_update().map(unix));
                }
            }
        }
        crls
    }

    /// Fails if any list names `leaf`, even an outdated or a partial one.
    pub(crate) fn check_unlisted(&self, leaf: &X509Certificate<'_>) -> Result<(), CertificateError> {
        for der in &self.lists {
            let is_revoked = entries(der).and_then(|it| Ok(it.find_serial(leaf.raw_serial())?.is_some()));
            if is_revoked.map_err(|_| CertificateError::UnknownRevocationStatus)? {
                return Err(CertificateError::Revoked);
            }
        }
        Ok(())
    }

    /// Fails unless there is a complete list.
    pub(crate) fn check_complete(&self) -> Result<(), Error> {
        if self.due.is_some() { Ok(()) } else { Err(CertificateError::UnknownRevocationStatus.into()) }
    }

    /// Fails unless there is a complete list that is not outdated.
    pub(crate) fn check_current(&self, now: UnixTime) -> Result<(), Error> {
        if self.due.is_some_and(|due| due <= now) {
            return Err(LegacyRejection::CrlOutdated.into());
        }
        self.check_complete()
    }
}

fn entries(der: &[u8]) -> Result<CertRevocationList<'_>, webpki::Error> {
    BorrowedCertRevocationList::from_der(der).map(Into::into)
}
