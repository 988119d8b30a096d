//! TLS of upstream connections: rustls with ring. Files are read anew for each connection, so that they can
//! be renewed while the link runs.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use tidegate_files::certificates::{authorities, certificates, identity};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::socket::Wire;
use super::trust::verifier;
use crate::config::TlsConfig;

/// Opens a TLS session with `host` on `stream`.
///
/// # Errors
/// A sentence that says which file or which side is at fault.
pub async fn handshake(
    stream: Box<dyn Wire>,
    host: &str,
    tls: Option<&TlsConfig>,
) -> Result<TlsStream<Box<dyn Wire>>, String> {
    let name = tls.and_then(|t| t.server_name.as_deref()).unwrap_or(host).to_owned();
    let server =
        ServerName::try_from(name.clone()).map_err(|_| format!("`{name}` is no server name for TLS"))?;
    let connector = TlsConnector::from(Arc::new(client_config(tls)?));
    connector.connect(server, stream).await.map_err(|e| explain(&e, &name))
}

fn client_config(tls: Option<&TlsConfig>) -> Result<ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| format!("TLS: {e}"))?;
    let builder = match tls.and_then(|t| t.ca_file.as_deref()) {
        None => builder.with_root_certificates(roots_of_the_system()?),
        Some(file) => {
            let verifier = verifier(
                authorities("ca_file", file).map_err(|error| error.to_string())?,
                certificates("ca_file", file).map_err(|error| error.to_string())?,
            )?;
            builder.dangerous().with_custom_certificate_verifier(verifier)
        }
    };
    let mut config = match tls.and_then(|t| t.cert_file.as_deref().zip(t.key_file.as_deref())) {
        None => builder.with_no_client_auth(),
        Some((cert_file, key_file)) => {
            let pair =
                SingleCertAndKey::from(identity(cert_file, key_file).map_err(|error| error.to_string())?);
            builder.with_client_cert_resolver(Arc::new(pair))
        }
    };
    config.alpn_protocols = tls.and_then(|t| t.alpn.clone()).map(String::into_bytes).into_iter().collect();
    Ok(config)
}

fn roots_of_the_system() -> Result<RootCertStore, String> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() {
        return Err("the system has no certificates of authorities to trust: set `ca_file`".to_owned());
    }
    Ok(store)
}

/// What to do about a server certificate that no authority can make good.
const TRUST_IT: &str = ": the upstream's certificate is of an old form (X.509 version 1, a common name without subjectAltName, or an \
                        authority's own). Make a better one there, or trust this very one: put it into `ca_file`, with openssl s_client \
                        -connect HOST:PORT </dev/null | openssl x509 >> CAFILE";

/// Says in a sentence who is at fault for a handshake that failed.
fn explain(error: &std::io::Error, name: &str) -> String {
    use rustls::{AlertDescription, CertificateError, Error};
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let hint = match tls {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            ": the upstream's certificate is signed by none of the trusted authorities; check `ca_file`"
        }
        // It presents no name that counts.
        Some(Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }))
            if presented.is_empty() =>
        {
            TRUST_IT
        }
        Some(Error::InvalidCertificate(CertificateError::Other(what)))
            if ["UnsupportedCertVersion", "CaUsedAsEndEntity"]
                .iter()
                .any(|known| format!("{what:?} {what}").contains(known)) =>
        {
            TRUST_IT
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
    };
    format!("TLS handshake with {name} failed: {error}{hint}")
}
