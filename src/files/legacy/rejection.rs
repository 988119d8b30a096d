//! Why a legacy certificate is rejected, in the words that listeners and bridges share.

use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

use super::{ROOTS_MAX, RSA_BITS_MIN};

/// A rejection that only a legacy certificate can get. Its message follows "the certificate is X.509 version
/// 1, and". Signing the certificate again with extensions ends each; a message names any other step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum LegacyRejection {
    #[error("is otherwise valid: to accept it, set legacy_certificates = true beside the CA file")]
    Disabled,
    #[error("the CA file has more than {ROOTS_MAX} root CAs: keep only your own in it")]
    Bundle,
    #[error("its signature cannot be verified here, as with SHA-1, or ECDSA with SHA-512")]
    Algorithm,
    #[error("no usable root CA in the CA file has signed it directly: if its root is missing there, add it")]
    NoRoot,
    #[error("it has an extension or a field that is not accepted in such a certificate")]
    Content,
    #[error("its RSA key has fewer than {RSA_BITS_MIN} bits: first make a longer key, and a request with it")]
    ShortKey,
    #[error("it has the same subject as its CA")]
    IssuersName,
    #[error("its root CA is limited to certain names or purposes")]
    RootLimited,
    #[error("its root CA has expired: issue that again with its key and subject, and put it in the CA file")]
    RootExpired,
    #[error("its root CA is not valid yet: check the clock of this gateway")]
    RootNotValidYet,
    #[error("the CRL of its CA is outdated: replace it in client_crl_file with a current one")]
    CrlOutdated,
    #[error("its first common name is not exactly the expected name: check url and server_name")]
    OtherName,
}

impl LegacyRejection {
    /// The rejection behind the `error` of a handshake, if it is one of these.
    pub fn of(error: &Error) -> Option<Self> {
        let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return None };
        other.0.downcast_ref().copied()
    }
}

impl From<LegacyRejection> for Error {
    fn from(rejection: LegacyRejection) -> Self {
        CertificateError::Other(OtherError(Arc::new(rejection))).into()
    }
}
