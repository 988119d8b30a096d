//! Handshakes in memory with each of the [`cases`], by TLS 1.2 and 1.3.

mod cases;
mod entries;
mod pki;

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
    SupportedProtocolVersion,
};
use tidegate_model::Random;
use tidegate_model::Wall;

use super::*;
use crate::certificates::crypto_provider;
use crate::client_verifier::{ClientTrust, ClientVerifier};
use cases::{Case, case};
use pki::{CA, Extension, FUTURE, LOCALHOST, NO_CA, PAST, PRESENT, STRING_TYPES, request};

/// The ends of [`PAST`], in seconds since the epoch.
const PAST_START: u64 = 978_307_200;
const PAST_END: u64 = 1_262_304_000;

fn at(secs: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(secs))
}

fn listener(case: &Case, accepts_legacy: bool) -> ClientVerifier {
    let Case { trusted, crls, .. } = case;
    ClientVerifier::new(ClientTrust { trusted, crls, is_required: true, accepts_legacy }).unwrap()
}

fn roots(trusted: &[CertificateDer<'static>]) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    Arc::new(roots)
}

/// The verdict of a listener on a whole handshake.
fn as_device(case: &Case, is_enabled: bool, version: &'static SupportedProtocolVersion) -> Result<(), Error> {
    let own = request("gateway").with(LOCALHOST).self_signed();
    let server = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(listener(case, is_enabled)))
        .with_cert_resolver(own.identity(&[]));
    let client = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[version])?
        .with_root_certificates(roots(&[own.der]))
        .with_client_cert_resolver(case.own.identity(&case.chain));
    let mut sender = Connection::from(ClientConnection::new(client.into(), "localhost".try_into().unwrap())?);
    let mut receiver = Connection::from(ServerConnection::new(server.into())?);
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut wire = Vec::new();
        assert_ne!(sender.write_tls(&mut wire).unwrap(), 0, "the handshake stalls");
        let mut rest = &wire[..];
        while !rest.is_empty() {
            receiver.read_tls(&mut rest).unwrap();
            receiver.process_new_packets()?;
        }
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}

/// The verdict of a bridge on the certificate alone.
fn as_server(case: &Case, is_enabled: bool) -> Result<(), Error> {
    let name = "localhost".try_into().unwrap();
    let now = UnixTime::now();
    let strict = WebPkiServerVerifier::builder_with_provider(roots(&case.trusted), crypto_provider());
    let verdict = strict.build().unwrap().verify_server_cert(&case.own.der, &case.chain, &name, &[], now);
    let legacy = LegacyVerifier::new(&case.trusted, &[], is_enabled);
    legacy.review_server(verdict.unwrap_err(), &case.own.der, &name, now)
}

fn assert_verdict(label: &str, verdict: Result<(), Error>, rejection: Option<&str>) {
    let verdict = format!("{verdict:?}");
    assert!(verdict.contains(rejection.unwrap_or("Ok(())")), "{label}: {verdict}, not {rejection:?}");
}

fn devices() -> Vec<Case> {
    [cases::of_both(), cases::stricter(), cases::of_devices()].concat()
}

fn servers() -> Vec<Case> {
    let mut all = [cases::of_both(), cases::stricter(), cases::of_servers()].concat();
    all.retain(|case| !fails_only_in_a_handshake(case));
    all
}

fn fails_only_in_a_handshake(case: &Case) -> bool {
    case.rejection == Some("BadSignature")
}

#[test]
fn a_device_passes_only_if_each_check_holds() {
    for case in devices() {
        for version in [&TLS12, &TLS13] {
            assert_verdict(case.label, as_device(&case, true, version), case.rejection);
        }
    }
}

#[test]
fn a_server_passes_only_if_each_check_holds() {
    for case in servers() {
        assert_verdict(case.label, as_server(&case, true), case.rejection);
    }
}

#[test]
fn without_the_key_none_passes_and_the_key_is_advised_only_where_it_helps() {
    for case in devices().iter().filter(|case| !fails_only_in_a_handshake(case)) {
        assert_verdict(case.label, as_device(case, false, &TLS13), case.rejection.or(Some("Disabled")));
    }
    for case in servers() {
        assert_verdict(case.label, as_server(&case, false), case.rejection.or(Some("Disabled")));
    }
}

#[test]
fn the_key_is_not_advised_for_an_rsa_key_that_no_handshake_accepts() {
    let ca = request("CA").with(CA).self_signed();
    for (bits, rejection) in [(1024, "ShortKey"), (2048, "Disabled")] {
        let own = pki::Request { rsa_bytes: Some(bits / 8), ..request("localhost") }.by(&ca);
        let case = case("RSA", &own, &[&ca]);
        assert_verdict(case.label, as_device(&case, false, &TLS13), Some(rejection));
        assert_verdict(case.label, as_server(&case, false), Some(rejection));
    }
}

#[test]
fn an_entry_that_is_no_ca_vouches_only_for_itself() {
    for case in cases::of_listed_devices() {
        for is_enabled in [false, true] {
            assert_verdict(case.label, as_device(&case, is_enabled, &TLS13), case.rejection);
        }
    }
}

#[test]
fn an_entry_that_only_rustls_can_read_signs_for_nobody() {
    let five_digit_year = 2001..20000;
    let entry = request("pump").with(NO_CA).during(five_digit_year).self_signed();
    assert!(parse(&entry.der).is_err());
    let case = case("malformed", &request("valve").with(NO_CA).by(&entry), &[&entry]);
    assert_verdict(case.label, as_device(&case, false, &TLS13), Some("SignerIsNoCa"));
}

#[test]
fn a_common_name_is_read_in_each_string_type() {
    for string_type in STRING_TYPES {
        let ca = request("Müller CA").with(CA).written_as(string_type).self_signed();
        let server = request("localhost").written_as(string_type).by(&ca);
        assert_verdict("a server", as_server(&case("", &server, &[&ca]), true), None);

        let name = "localhost".try_into().unwrap();
        let pinned =
            crate::listed::ListedCertificate::find(std::slice::from_ref(&server.der), &server.der).unwrap();
        assert_eq!(pinned.verify_server(&name, UnixTime::now()), Ok(()));

        let device = request("pümp").written_as(string_type).by(&ca);
        assert_verdict("a device", as_device(&case("", &device, &[&ca]), true, &TLS13), None);
        assert_eq!(common_names(&parse(&device.der).unwrap()).collect::<Vec<_>>(), [Some("pümp".to_owned())]);
    }
}

#[test]
fn a_handshake_signature_counts_only_under_its_own_scheme() {
    use rcgen::SigningKey;
    use rustls::SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ED25519};
    use rustls::internal::msgs::codec::Codec;

    let own = request("pump").self_signed();
    let signature = own.request.key.sign(b"handshake").unwrap();
    let supported = crypto_provider().signature_verification_algorithms;
    for scheme in [ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ED25519] {
        let head = [scheme.into(), u16::try_from(signature.len()).unwrap()].map(u16::to_be_bytes);
        let dss =
            rustls::DigitallySignedStruct::read_bytes(&[head.as_flattened(), &signature].concat()).unwrap();
        for verify in [verify_tls12_signature, verify_tls13_signature] {
            let is_valid = verify(b"handshake", &own.der, &dss, &supported).is_ok();
            assert_eq!(is_valid, scheme == ECDSA_NISTP256_SHA256, "{scheme:?}");
        }
    }
}

#[test]
fn extensions_that_rustls_rejects_first_would_not_pass_here_either() {
    let no_purpose = Extension(b"\x55\x1d\x25", b"\x30\0");
    let key_id = Extension(b"\x55\x1d\x0e", b"\x04\x01\x07");
    let leaf = request("localhost");
    for leaf in [leaf.with(CA), leaf.with(no_purpose), leaf.with_critical(key_id), leaf.with(LOCALHOST)] {
        assert!(!extensions::suit_server(&parse(&leaf.self_signed().der).unwrap()));
    }
}

#[test]
fn each_date_gives_the_verdict_of_version_3_also_with_a_crl_that_is_newer_than_the_clock() {
    let ca = request("CA").with(CA).self_signed();
    let old = request("pump").during(PAST).by(&ca);
    let modern = old.request.with(NO_CA).by(&ca);
    let listener = listener(&case("", &old, &[&ca]).crl(ca.crl(FUTURE, &[])), true);
    for secs in [0, PAST_START - 1, PAST_START, PAST_END, PAST_END + 1] {
        let [old, modern] =
            [&old, &modern].map(|it| listener.verify_client_cert(&it.der, &[], at(secs)).err());
        assert_eq!(old, modern, "{secs}");
        assert_eq!(old.is_none(), (PAST_START..=PAST_END).contains(&secs), "{secs}");
    }
}

#[test]
fn a_later_or_outdated_crl_revokes_too() {
    let ca = request("CA").with(CA).self_signed();
    let own = request("pump").by(&ca);
    let case = case("two CRLs", &own, &[&ca]).crl(ca.crl(PRESENT, &[])).crl(ca.crl(PAST, &[&own]));
    assert_verdict(case.label, as_device(&case, true, &TLS13), Some("Revoked"));
}

#[test]
fn a_certificate_lapses_with_its_root_and_one_of_version_1_also_with_its_crl() {
    let ca = request("CA").with(CA).self_signed();
    let old = request("pump").by(&ca);
    let modern = old.request.with(NO_CA).by(&ca);
    let by_root = case("root", &old, &[&ca.request.during(PAST).self_signed()]);
    let by_crl = case("CRL", &old, &[&ca]).crl(ca.crl(PAST, &[]));
    for (case, afterwards) in [(by_root, [true, true]), (by_crl, [true, false])] {
        let listener = listener(&case, true);
        for (secs, lapsed) in
            [(0, [false, false]), (PAST_END - 1, [false, false]), (PAST_END + 1, afterwards)]
        {
            let now = Wall(secs * 1000);
            let found = [&old, &modern].map(|it| listener.has_lapsed(&parse(&it.der).unwrap(), now));
            assert_eq!(found, lapsed, "{}", case.label);
        }
    }
}

#[test]
fn no_certificate_passes_with_one_byte_changed() {
    let seed = std::env::var("TIDEGATE_SEED").map_or(UnixTime::now().as_secs(), |it| it.parse().unwrap());
    eprintln!("TIDEGATE_SEED={seed}");
    let mut random = Random(seed);
    // Ed25519 signs without chance, so the seed also repeats the certificates.
    let mut seeded = |subject| {
        let mut pkcs8 = b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20".to_vec();
        pkcs8.extend((0..4).flat_map(|_| random.number().to_le_bytes()));
        let key = Arc::new(rcgen::KeyPair::try_from(pkcs8).unwrap());
        pki::Request { key, algorithms: [rustls::pki_types::alg_id::ED25519; 2], ..request(subject) }
    };
    let ca = seeded("CA").with(CA).self_signed();
    let leaf = seeded("localhost");
    for own in [leaf.by(&ca), leaf.with(NO_CA).by(&ca)] {
        let mut case = case("", &own, &[&ca]);
        let listener = listener(&case, true);
        let mut verdicts = |der: Vec<u8>| {
            case.own.der = der.into();
            let as_device = listener.verify_client_cert(&case.own.der, &[], UnixTime::now());
            [as_device.is_ok(), as_server(&case, true).is_ok()]
        };
        assert_eq!(verdicts(own.der.to_vec()), [true; 2]);
        for index in 0..own.der.len() {
            for mask in [1 << random.below(8), 1 + random.below(255) as u8] {
                let mut der = own.der.to_vec();
                der[index] ^= mask;
                assert_eq!(verdicts(der), [false; 2], "byte {index} ^ {mask:#x}");
            }
        }
    }
}
