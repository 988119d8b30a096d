//! Certificates of X.509 version 1 or with only a common name, and the entries of a CA file.

#[path = "../../../../src/files/legacy/tests/cases.rs"]
mod cases;
mod compared;
mod operation;
#[path = "../../../../src/files/legacy/tests/pki.rs"]
mod pki;
mod rejections;
mod remedies;
mod warnings;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned, SupportedProtocolVersion};
use tempfile::TempDir;
use tidegate_files::certificates::{ca_roots, crypto_provider};

use crate::harness::{GatewayOptions, PATIENCE};
use pki::{Issued, LOCALHOST, request};

type TlsVersion = &'static SupportedProtocolVersion;
static VERSIONS: [TlsVersion; 2] = [&TLS12, &TLS13];

/// A folder of PEM files. `server.crt` and `server.key` are those of the listeners.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        files.write_pair("server", &request("gateway").with(LOCALHOST).self_signed());
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes a PEM file that is whole at every moment, and returns its path.
    fn write(&self, name: &str, kind: &str, items: &[impl AsRef<[u8]>]) -> String {
        let mut text = String::new();
        for item in items {
            let lines: Vec<_> = item.as_ref().chunks(48).map(|line| BASE64.encode(line)).collect();
            text += &format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", lines.join("\n"));
        }
        fs::write(self.path("next"), text).unwrap();
        self.rename("next", name);
        self.path(name)
    }

    fn write_pair(&self, name: &str, issued: &Issued) {
        self.write(&format!("{name}.crt"), "CERTIFICATE", &[&issued.der]);
        self.write(&format!("{name}.key"), "PRIVATE KEY", &[issued.request.key.serialize_der()]);
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// A gateway with TLS listeners, each given by its URL and further keys.
    fn gateway(&self, listeners: &[(String, &str)]) -> GatewayOptions {
        let [certificate, key] = ["server.crt", "server.key"].map(|name| self.path(name));
        let mut options = GatewayOptions::new();
        let mut config = String::new();
        for (url, keys) in listeners {
            config += &format!(
                "[[listener]]\nurl = '{url}'\ncert_file = '{certificate}'\nkey_file = '{key}'\n{keys}\n"
            );
            options = options.listen(url);
        }
        options.config(&config)
    }

    /// The keys of a listener whose users have certificates from `ca.crt`.
    fn client_keys(&self) -> String {
        format!("client_ca_file = '{}'\nuser_from_cert = 'cn'\n", self.path("ca.crt"))
    }

    fn device(&self, identity: Arc<SingleCertAndKey>, version: TlsVersion) -> Arc<ClientConfig> {
        let roots = ca_roots("ca_file", self.path("server.crt").as_ref()).unwrap();
        let builder = ClientConfig::builder_with_provider(crypto_provider());
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        Arc::new(builder.with_root_certificates(roots).with_client_cert_resolver(identity))
    }
}

fn mqtts(port: u16) -> String {
    format!("mqtts://127.0.0.1:{port}")
}

/// Logs in with MQTT 3.1.1. `None`: the handshake has failed.
fn log_in(port: u16, device: &Arc<ClientConfig>) -> Option<HandshakeKind> {
    let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_nodelay(true).unwrap();
    let connection = ClientConnection::new(Arc::clone(device), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(connection, socket);
    stream.write_all(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0").ok()?;
    let mut connack = [0; 4];
    stream.read_exact(&mut connack).ok()?;
    assert_eq!(connack, [0x20, 2, 0, 0]);
    stream.conn.handshake_kind()
}
