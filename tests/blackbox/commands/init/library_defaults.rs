//! What devices see of our libraries' defaults. An update that changes one can lock devices out, so it has
//! to fail here first.

use std::fs;

use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::oid_registry::Oid;

use super::certificates::{SERVER_KEYS, cert, handshake, initialized, serving};
use crate::broker::access::Place;
use crate::interop::tools;

fn name(oid: &Oid<'_>) -> String {
    oid2sn(oid, oid_registry()).unwrap().to_owned()
}

#[test]
fn new_certificates_have_p_256_keys_and_the_extensions_that_small_and_strict_clients_take() {
    const OF_CA: &str = "keyUsage! subjectKeyIdentifier basicConstraints!";
    const OF_LEAF: &str = "authorityKeyIdentifier subjectAltName keyUsage! extendedKeyUsage subjectKeyIdentifier basicConstraints!";
    let of_cert = tempfile::tempdir().unwrap();
    assert!(cert(of_cert.path(), "server --new-ca").0);
    for folder in [initialized(), of_cert] {
        assert!(cert(folder.path(), "device pump").0);
        let read = |file: String| fs::read(folder.path().join(file)).unwrap();
        for (stem, expected) in [("devices-ca", OF_CA), ("server", OF_LEAF), ("pump", OF_LEAF)] {
            assert!(read(format!("{stem}.key")).starts_with(b"-----BEGIN PRIVATE KEY-----\n"));
            let (_, pem) = x509_parser::pem::parse_x509_pem(&read(format!("{stem}.pem"))).unwrap();
            let certificate = pem.parse_x509().unwrap();
            let key = certificate.public_key();
            assert_eq!(name(&key.algorithm.parameters.as_ref().unwrap().as_oid().unwrap()), "prime256v1");
            assert_eq!(key.subject_public_key.data.len(), 65, "an uncompressed point");
            assert_eq!(name(&certificate.signature_algorithm.algorithm), "ecdsa-with-SHA256");
            assert!(certificate.raw_serial().len() <= 20 && certificate.raw_serial()[0] < 0x80);
            assert_eq!(certificate.subject().iter().count(), 1, "only a common name");
            assert_eq!(certificate.validity().not_before.timestamp(), 0);
            let extensions = certificate.extensions().iter();
            let extensions = extensions.map(|one| name(&one.oid) + if one.critical { "!" } else { "" });
            assert_eq!(extensions.collect::<Vec<_>>().join(" "), expected, "{stem}; ! marks critical ones");
        }
    }
}

#[test]
fn listeners_and_bridges_have_exactly_these_versions_suites_curves_and_signatures() {
    let provider = tidegate_files::certificates::crypto_provider();
    let versions: Vec<_> = rustls::DEFAULT_VERSIONS.iter().map(|one| one.version).collect();
    assert_eq!(format!("{versions:?}"), "[TLSv1_3, TLSv1_2]");
    assert_eq!(
        format!("{:?}", provider.cipher_suites),
        "[TLS13_AES_256_GCM_SHA384, TLS13_AES_128_GCM_SHA256, TLS13_CHACHA20_POLY1305_SHA256, \
         TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, \
         TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, \
         TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256]"
    );
    assert_eq!(format!("{:?}", provider.kx_groups), "[secp384r1, X25519, secp256r1]");
    assert_eq!(
        format!("{:?}", provider.signature_verification_algorithms.supported_schemes()),
        "[ECDSA_NISTP384_SHA384, ECDSA_NISTP256_SHA256, ED25519, RSA_PSS_SHA512, RSA_PSS_SHA384, \
         RSA_PSS_SHA256, RSA_PKCS1_SHA512, RSA_PKCS1_SHA384, RSA_PKCS1_SHA256]"
    );
}

#[test]
fn a_device_connects_with_any_one_suite_or_curve() {
    let Some(_) = tools::openssl() else { return };
    let (gateway, port) = serving(initialized(), SERVER_KEYS);
    for offer in [
        "-tls1_2 -curves P-256 -cipher ECDHE-ECDSA-AES128-GCM-SHA256",
        "-tls1_2 -curves P-256 -cipher ECDHE-ECDSA-AES256-GCM-SHA384",
        "-tls1_2 -curves P-256 -cipher ECDHE-ECDSA-CHACHA20-POLY1305",
        "-tls1_3 -curves P-256 -ciphersuites TLS_AES_128_GCM_SHA256",
        "-tls1_3 -curves P-384 -ciphersuites TLS_AES_256_GCM_SHA384",
        "-tls1_3 -curves X25519 -ciphersuites TLS_CHACHA20_POLY1305_SHA256",
    ] {
        let flags = format!("{offer} -sigalgs ECDSA+SHA256 -CAfile devices-ca.pem");
        assert_eq!(handshake(gateway.folder(), port, &flags), Ok(()), "{offer}");
    }
}

#[test]
fn new_password_hashes_keep_their_parameters_and_lengths() {
    for (flags, head, lengths) in [
        (&[][..], "ann:$argon2id$v=19$m=7168,t=5,p=1$", &[22, 43][..]),
        (&["--scram"], "ann:$scram-sha-256$i=10000$", &[24, 44, 44]),
    ] {
        let gateway = Place::new().users_stored_with(&["ann"], flags).start();
        let file = fs::read_to_string(gateway.folder().join("passwords")).unwrap();
        let fields = file.lines().find_map(|line| line.strip_prefix(head)).expect(&file);
        assert_eq!(fields.split('$').map(str::len).collect::<Vec<_>>(), lengths);
    }
}
