//! Records the certificates of a central broker that is not trusted, so that a person can decide.

use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tidegate_files::certificates::crypto_provider;
use tidegate_files::names;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use crate::config::TlsConfig;

/// Bytes that make one line of 64 characters (RFC 7468, section 2).
const PEM_LINE_BYTES: usize = 48;

/// A certificate, for display and for `ca_file`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresentedCertificate {
    /// The subject's name, safe to print to a terminal.
    pub subject: Box<str>,
    /// The issuer's name, safe to print to a terminal.
    pub issuer: Box<str>,
    /// The last day of validity in UTC, as `2031-05-17`.
    pub expires: String,
    /// The SHA-256 fingerprint as `openssl x509 -fingerprint -sha256` prints it.
    pub fingerprint: String,
    /// The whole certificate in PEM form.
    pub pem: String,
    /// Whether this is the central broker's own certificate, so that trusting it pins it.
    pub is_leaf: bool,
}

impl PresentedCertificate {
    /// Reads the DER form. `None`: it is malformed.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let until = parsed.validity().not_after.to_datetime();
        let hash: Vec<String> = digest(&SHA256, der).as_ref().iter().map(|b| format!("{b:02X}")).collect();
        let lines: Vec<String> = der.chunks(PEM_LINE_BYTES).map(|line| BASE64.encode(line)).collect();
        Some(Self {
            subject: names::shown(parsed.subject()),
            issuer: names::shown(parsed.issuer()),
            expires: format!("{}-{:02}-{:02}", until.year(), u8::from(until.month()), until.day()),
            fingerprint: hash.join(":"),
            pem: format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")),
            is_leaf: false,
        })
    }
}

/// A verifier that keeps the chain of one handshake, and rejects every certificate.
#[derive(Debug, Default)]
pub(crate) struct CertificateRecorder(OnceLock<Vec<CertificateDer<'static>>>);

impl CertificateRecorder {
    /// A TLS configuration with this recorder as its verifier, and with the bridge's ALPN protocol.
    pub(crate) fn client_config(self: &Arc<Self>, tls: Option<&TlsConfig>) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::<Self>::clone(self))
            .with_no_client_auth();
        config.alpn_protocols = tls.and_then(|tls| tls.alpn.as_deref()).map(Vec::from).into_iter().collect();
        Ok(config)
    }

    /// The central broker's own certificate.
    pub(crate) fn leaf(&self) -> Option<PresentedCertificate> {
        Some(PresentedCertificate { is_leaf: true, ..PresentedCertificate::parse(self.0.get()?.first()?)? })
    }

    /// The last certificate of the chain: a CA's, if the central broker sends one.
    pub(crate) fn top(&self) -> Option<PresentedCertificate> {
        match &self.0.get()?[..] {
            [_, .., top] => PresentedCertificate::parse(top),
            _ => self.leaf(),
        }
    }
}

impl ServerCertVerifier for CertificateRecorder {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let chain = std::iter::once(end_entity).chain(intermediates);
        self.0.get_or_init(|| chain.map(|der| der.clone().into_owned()).collect());
        Err(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::UnknownIssuer.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
