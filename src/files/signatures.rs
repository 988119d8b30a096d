//! Names the signatures that OpenSSL verifies and ring does not. rustls reports them as lists of bytes.

use rustls::CertificateError::{
    self, UnsupportedSignatureAlgorithmContext, UnsupportedSignatureAlgorithmForPublicKeyContext,
};
use rustls::RootCertStore;
use rustls::pki_types::{TrustAnchor, alg_id};

/// The tag and the length with which a short DER sequence begins.
const DER_HEADER_BYTES: usize = 2;

/// What is wrong with a chain whose signature cannot be verified, to follow "the certificate". `None` for any
/// other error.
pub fn unsupported(error: &CertificateError) -> Option<&'static str> {
    match error {
        UnsupportedSignatureAlgorithmForPublicKeyContext { public_key_algorithm_id: key, .. } => {
            Some(if key == alg_id::ECDSA_P521.as_ref() {
                "is signed with a P-521 key, which cannot be verified here"
            } else {
                "is signed with a kind of key that cannot be verified here"
            })
        }
        UnsupportedSignatureAlgorithmContext { signature_algorithm_id: algorithm, .. } => {
            Some(if algorithm == alg_id::ECDSA_SHA512.as_ref() {
                "is signed by ECDSA with SHA-512, which like P-521 cannot be verified here"
            } else {
                "is signed by an algorithm that cannot be verified here, such as one with SHA-1"
            })
        }
        _ => None,
    }
}

/// A warning if no certificate can be verified with these CAs. A bundle may well have some such CAs.
pub fn ca_warning(cas: &RootCertStore) -> Option<&'static str> {
    cas.roots.iter().all(has_p521_key).then_some(
        "each of its CAs has a P-521 key, whose signatures cannot be verified here; use a CA with RSA, \
         P-256, P-384 or Ed25519",
    )
}

fn has_p521_key(ca: &TrustAnchor<'_>) -> bool {
    // Skip the DER header, to get the algorithm identifier with which a trust anchor's key begins.
    let algorithm = ca.subject_public_key_info.get(DER_HEADER_BYTES..).unwrap_or_default();
    algorithm.starts_with(alg_id::ECDSA_P521.as_ref())
}
