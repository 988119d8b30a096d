//! Verifies signatures by the algorithms of rustls, with a key from a certificate that rustls cannot parse.

use std::borrow::Cow;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::{Any, BitString};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::{is_for_version, parse};
use crate::certificates::crypto_provider;

/// As [`crypto::verify_tls12_signature`], for an accepted certificate of any version.
///
/// # Errors
/// If the certificate's key has not signed the handshake.
pub fn verify_tls12_signature(
    message: &[u8],
    der: &CertificateDer<'_>,
    dss: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let verdict = crypto::verify_tls12_signature(message, der, dss, supported);
    if !verdict.as_ref().is_err_and(is_for_version) {
        return verdict;
    }
    let peer = parse(der)?;
    // Try each algorithm of the signature scheme: in TLS 1.2 a scheme does not name the curve.
    let of_scheme = supported.mapping.iter().filter(|(scheme, _)| *scheme == dss.scheme);
    let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
    match algorithms.any(|algorithm| has_signed(&peer, *algorithm, message, dss.signature())) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// As [`crypto::verify_tls13_signature`], for an accepted certificate of any version.
///
/// # Errors
/// If the certificate's key has not signed the handshake.
pub fn verify_tls13_signature(
    message: &[u8],
    der: &CertificateDer<'_>,
    dss: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let verdict = crypto::verify_tls13_signature(message, der, dss, supported);
    if !verdict.as_ref().is_err_and(is_for_version) {
        return verdict;
    }
    let peer = parse(der)?;
    let key = SubjectPublicKeyInfoDer::from(peer.public_key().raw);
    crypto::verify_tls13_signature_with_raw_key(message, &key, dss, supported)
}

/// The three outer parts of a certificate or a CRL (RFC 5280, sections 4.1.1 and 5.1.1).
pub(super) struct SignedDer<'a> {
    /// What was signed, with its tag and length.
    body: &'a [u8],
    algorithm_id: &'a [u8],
    signature: Cow<'a, [u8]>,
}

impl<'a> SignedDer<'a> {
    /// Splits `der`, whose outer encoding rustls has checked.
    pub(super) fn split(der: &'a [u8]) -> Option<Self> {
        let Ok(([], whole)) = Any::from_der(der) else { return None };
        let (rest, _) = Any::from_der(whole.data).ok()?;
        let body = whole.data.strip_suffix(rest)?;
        let (rest, algorithm) = Any::from_der(rest).ok()?;
        let Ok(([], signature)) = BitString::from_der(rest) else { return None };
        Some(Self { body, algorithm_id: algorithm.data, signature: signature.data })
    }

    pub(super) fn has_supported_algorithm(&self) -> bool {
        self.algorithms().next().is_some()
    }

    pub(super) fn is_signed_by(&self, ca: &X509Certificate<'_>) -> bool {
        self.algorithms().any(|algorithm| has_signed(ca, algorithm, self.body, &self.signature))
    }

    fn algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let all = crypto_provider().signature_verification_algorithms.all;
        all.iter().copied().filter(|algorithm| *algorithm.signature_alg_id() == *self.algorithm_id)
    }
}

/// False also if `algorithm` is for another kind of key.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key)
        .and_then(|it| it.verify_signature(algorithm, message, signature))
        .is_ok()
}
