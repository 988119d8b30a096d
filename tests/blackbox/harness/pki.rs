//! A CA of our own, and certificates that it signs, in files.

use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod,
    KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig, ServerConnection, SupportedProtocolVersion};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::{PATIENCE, eventually};

/// A CA.
pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Ca {
    /// A fresh one.
    pub fn new(name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// A CA that this one has signed.
    pub fn intermediate(&self, name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let pem = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes the CA's own certificate.
    pub fn write(&self, file: &Path) {
        std::fs::write(file, &self.pem).expect("the folder can be written");
    }

    /// Writes a certificate for `name` and its key; each file is whole at every moment.
    pub fn sign(&self, name: &str, folder: &Path) -> (PathBuf, PathBuf) {
        self.sign_for_years(name, 2020..4000, folder)
    }

    /// The same, valid from the beginning of the first year to that of the last one.
    pub fn sign_for_years(&self, name: &str, years: Range<i32>, folder: &Path) -> (PathBuf, PathBuf) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let cert_file = folder.join(format!("{name}.pem"));
        let key_file = folder.join(format!("{name}.key"));
        replace(&cert_file, &certificate.pem());
        replace(&key_file, &key.serialize_pem());
        (cert_file, key_file)
    }

    /// Writes a list that says which of its certificates are revoked and holds until the end of the year; the
    /// file is whole at every moment.
    pub fn revoke(&self, cert_files: &[&Path], until: i32, file: &Path) {
        let revoked = |cert_file: &&Path| {
            let certificate = CertificateDer::from_pem_file(cert_file).expect("a certificate");
            let (_, certificate) = X509Certificate::from_der(&certificate).expect("a certificate");
            RevokedCertParams {
                serial_number: SerialNumber::from_slice(certificate.raw_serial()),
                revocation_time: date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(until, 12, 31),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: cert_files.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).and_then(|list| list.pem()).expect("a list");
        replace(file, &list);
    }

    /// A client that trusts this CA alone, and shows a certificate if it is given one.
    pub fn client(&self, own: Option<&(PathBuf, PathBuf)>) -> Arc<ClientConfig> {
        self.client_of(rustls::DEFAULT_VERSIONS, own)
    }

    /// The same, with only these versions of TLS.
    pub fn client_of(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        own: Option<&(PathBuf, PathBuf)>,
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        let own_root = CertificateDer::from_pem_slice(self.pem.as_bytes()).expect("a certificate");
        roots.add(own_root).expect("a certificate");
        let provider = tidegate_files::certificates::crypto_provider();
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .expect("versions")
            .with_root_certificates(roots);
        Arc::new(match own {
            None => builder.with_no_client_auth(),
            Some((cert_file, key_file)) => {
                let chain = CertificateDer::pem_file_iter(cert_file).expect("a file");
                let chain = chain.collect::<Result<Vec<_>, _>>().expect("certificates");
                let key = PrivateKeyDer::from_pem_file(key_file).expect("a key");
                builder.with_client_auth_cert(chain, key).expect("a pair")
            }
        })
    }
}

/// Plays a server with the certificate `own` and only this `version` of TLS. Returns whether the next client of
/// `listener` completes its handshake.
pub fn shakes_hands(
    listener: &TcpListener,
    own: &(PathBuf, PathBuf),
    version: &'static SupportedProtocolVersion,
) -> bool {
    let chain = vec![CertificateDer::from_pem_file(&own.0).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_file(&own.1).expect("a key");
    let config = ServerConfig::builder_with_provider(tidegate_files::certificates::crypto_provider())
        .with_protocol_versions(&[version])
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .expect("a pair");

    listener.set_nonblocking(true).expect("sockets can be made to not block");
    let (mut socket, _) =
        eventually("a TLS client", PATIENCE, || listener.accept().map_err(|error| error.to_string()));
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    ServerConnection::new(Arc::new(config)).expect("a connection").complete_io(&mut socket).is_ok()
}

/// Writes a file that is whole at every moment.
fn replace(file: &Path, text: &str) {
    let fresh = file.with_extension("new");
    std::fs::write(&fresh, text).expect("the folder can be written");
    std::fs::rename(fresh, file).expect("the folder can be written");
}
