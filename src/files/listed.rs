//! Verifies a peer's certificate that the CA file itself lists, byte for byte.
//!
//! Such a certificate needs no chain, so its version and its marks do not count. A bridge takes any such
//! certificate, which is then *pinned*. A listener takes only a self-signed one, since the CA of any other
//! may have revoked it.

use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, OtherError};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use crate::chain::is_issuer;
use crate::legacy::{IssuerCrls, RSA_BITS_MIN, check_validity, has_short_key, may_be_self_signed, parse};
use crate::names::common_names;

/// An entry of a CA file that a peer has presented as its own certificate.
#[derive(Clone, Copy, Debug)]
pub struct ListedCertificate<'a>(&'a CertificateDer<'a>);

/// The rejection of a listed certificate whose key signs no handshake that ring verifies.
#[derive(Debug, thiserror::Error)]
#[error("has an RSA key of fewer than {RSA_BITS_MIN} bits: make a longer key, and a certificate for it")]
pub(crate) struct ShortRsaKey;

impl<'a> ListedCertificate<'a> {
    /// The one among the `entries` of a CA file that is `der`.
    pub fn find(entries: &'a [CertificateDer<'a>], der: &[u8]) -> Option<Self> {
        entries.iter().find(|entry| entry.as_ref() == der).map(Self)
    }

    /// The verdict of a bridge that expects the server `name`.
    ///
    /// # Errors
    /// If the certificate is not valid at `now`, or is for another name.
    pub fn verify_server(self, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
        let certificate = parse(self.0)?;
        check_validity(&certificate, now)?;
        check_name(&certificate, name)
    }

    /// The verdict of a listener with these `crls`. `None`: the certificate is not self-signed.
    pub(crate) fn verify_client(
        self,
        crls: &[CertificateRevocationListDer<'static>],
        now: UnixTime,
    ) -> Option<Result<(), Error>> {
        let certificate = parse(self.0).ok().filter(|it| is_issuer(it, it))?;
        // Reject a short RSA key first, and by name: ring cannot verify the certificate's self-signature either.
        if has_short_key(&certificate) {
            return Some(Err(CertificateError::Other(OtherError(Arc::new(ShortRsaKey))).into()));
        }
        may_be_self_signed(&certificate).then(|| check_device(&certificate, crls, now))
    }
}

/// Checks the name of a pinned certificate. Without alternative names, each common name counts.
pub(crate) fn check_name(certificate: &X509Certificate<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    if let Ok(Some(_)) = certificate.subject_alternative_name() {
        let der = CertificateDer::from(certificate.as_raw());
        return verify_server_name(&ParsedCertificate::try_from(&der)?, name);
    }
    let is_named = common_names(certificate).flatten().any(|it| it.eq_ignore_ascii_case(&name.to_str()));
    if is_named { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
}

/// The checks that every client's certificate gets, as in OpenSSL. A self-signed one is its own CA, so only
/// its own CRL covers it.
fn check_device(
    certificate: &X509Certificate<'_>,
    crls: &[CertificateRevocationListDer<'static>],
    now: UnixTime,
) -> Result<(), Error> {
    check_validity(certificate, now)?;

    let purposes = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if purposes.is_some_and(|purposes| !purposes.value.client_auth) {
        return Err(CertificateError::InvalidPurpose.into());
    }

    if crls.is_empty() {
        return Ok(());
    }
    let own = IssuerCrls::issued_by(certificate, crls);
    own.check_unlisted(certificate)?;
    if certificate.version() == X509Version::V3 { own.check_complete() } else { own.check_current(now) }
}
