//! TLS of upstream connections: rustls with ring. Files are read anew for each connection, so that they can
//! be renewed while the bridge runs.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use tidegate_files::certificates::{CertificateError, authorities, certificates, identity};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::socket::Wire;
use super::verifier::verifier;
use crate::config::TlsConfig;

/// No TLS session was opened.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    File(#[from] CertificateError),
    #[error("the system has no certificates of authorities to trust: set `ca_file`")]
    NoSystemRoots,
    #[error("`{0}` is no server name for TLS")]
    InvalidServerName(String),
    #[error("TLS: {0}")]
    Config(#[from] rustls::Error),
    #[error("TLS: {0}")]
    Verifier(#[from] rustls::client::VerifierBuilderError),
    #[error("TLS handshake with {name} failed: {error}{}", remedy(.error))]
    Handshake { name: String, error: std::io::Error },
    #[error("{0} does not introduce itself as NATS servers do: check `url`")]
    NotNats(String),
}

/// Opens a TLS session with `host` on `stream`.
///
/// # Errors
/// A file cannot be used, or the handshake fails.
pub async fn handshake(
    stream: Box<dyn Wire>,
    host: &str,
    tls: Option<&TlsConfig>,
) -> Result<TlsStream<Box<dyn Wire>>, TlsError> {
    let name = tls.and_then(|t| t.server_name.as_deref()).unwrap_or(host).to_owned();
    let server = ServerName::try_from(name.clone()).map_err(|_| TlsError::InvalidServerName(name.clone()))?;
    let connector = TlsConnector::from(Arc::new(client_config(tls)?));
    connector.connect(server, stream).await.map_err(|error| TlsError::Handshake { name, error })
}

fn client_config(tls: Option<&TlsConfig>) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = match tls.and_then(|t| t.ca_file.as_deref()) {
        None => builder.with_root_certificates(system_roots()?),
        Some(file) => {
            let verifier = verifier(authorities("ca_file", file)?, certificates("ca_file", file)?)?;
            builder.dangerous().with_custom_certificate_verifier(verifier)
        }
    };
    let mut config = match tls.and_then(|t| t.cert_file.as_deref().zip(t.key_file.as_deref())) {
        None => builder.with_no_client_auth(),
        Some((cert_file, key_file)) => {
            let pair = SingleCertAndKey::from(identity(cert_file, key_file)?);
            builder.with_client_cert_resolver(Arc::new(pair))
        }
    };
    config.alpn_protocols = tls.and_then(|t| t.alpn.clone()).map(String::into_bytes).into_iter().collect();
    Ok(config)
}

fn system_roots() -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() {
        return Err(TlsError::NoSystemRoots);
    }
    Ok(store)
}

/// What to do about a server certificate that no authority can make good.
const PIN_IT: &str = ": the upstream's certificate is of an old form (X.509 version 1, a common name without subjectAltName, or an \
                        authority's own). Make a better one there, or trust this very one: put it into `ca_file`, with openssl s_client \
                        -connect HOST:PORT </dev/null | openssl x509 >> CAFILE";

/// The remedy for a failed handshake, to be appended to its error.
fn remedy(error: &std::io::Error) -> &'static str {
    use rustls::{AlertDescription, CertificateError, Error};
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match tls {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            ": the upstream's certificate is signed by none of the trusted authorities; check `ca_file`"
        }
        // It presents no name that counts.
        Some(Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }))
            if presented.is_empty() =>
        {
            PIN_IT
        }
        Some(Error::InvalidCertificate(CertificateError::Other(what)))
            if ["UnsupportedCertVersion", "CaUsedAsEndEntity"]
                .iter()
                .any(|known| format!("{what:?} {what}").contains(known)) =>
        {
            PIN_IT
        }
        Some(Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => ": the upstream's certificate is for another name; check `url` and `server_name`",
        Some(Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        )) => ": the upstream's certificate is not valid now; check the clocks of both sides",
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            ": the upstream does not speak the protocol that `alpn` names on this port"
        }
        Some(Error::InvalidMessage(_)) => ": the upstream does not speak TLS on this port; check `url`",
        Some(Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA
            | AlertDescription::HandshakeFailure,
        )) => ": the upstream does not accept our certificate; check `cert_file` and `key_file`",
        _ => "",
    }
}
