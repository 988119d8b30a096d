//! Devices with certificates of version 1 at a running gateway.

use rustls::HandshakeKind::{Full, Resumed};

use super::pki::{CA, PRESENT, STRING_TYPES};
use super::*;
use crate::harness::{Far, Login, Message, Tunnel, Version, free_port};

/// Writes the CA's files, and returns the keys of a listener that accepts version 1 from it.
fn trust(files: &Files, ca: &Issued, crl: &[u8]) -> String {
    files.write_pair("ca", ca);
    let crl = files.write("ca.crl", "X509 CRL", &[crl]);
    format!("{}legacy_certificates = true\nclient_crl_file = '{crl}'", files.client_keys())
}

#[test]
fn the_common_name_is_the_user_also_over_websocket_and_in_a_resumed_session() {
    let files = Files::new();
    let ca = request("CA").with(CA).self_signed();
    let keys = trust(&files, &ca, &ca.crl(PRESENT, &[]));
    let [tls, wss] = [free_port(), free_port()];
    fs::write(files.path("acl"), "allow all own/%u\n").unwrap();
    let options = files.gateway(&[(mqtts(tls), &keys), (format!("wss://127.0.0.1:{wss}"), &keys)]);
    let _gateway = options.set(&format!("access.acl_file={}", files.path("acl"))).start();
    for version in VERSIONS {
        let device = |name| files.device(request(name).by(&ca).identity(&[]), version);
        let pump = Tunnel::to(Far::Tls(tls, device("pump")));
        let valve = Tunnel::to(Far::Wss(wss, device("valve"), 4096));
        for (tunnel, allowed) in [(&pump, [true, false]), (&valve, [false, true])].repeat(2) {
            let mut client = Login::fresh(Version::V5, "c").open(tunnel.address()).unwrap();
            let codes =
                ["own/pump", "own/valve"].map(|it| client.publish(&Message::new(it, "1", 1)).unwrap());
            assert_eq!(codes.map(|code| code < 0x80), allowed, "{version:?}");
            client.disconnect().unwrap();
        }
    }
}

#[test]
fn a_listed_device_gets_its_user_name_in_each_string_type() {
    let files = Files::new();
    let pumps = STRING_TYPES.map(|it| request("pümp").with(CA).written_as(it).self_signed());
    files.write("ca.crt", "CERTIFICATE", &pumps.each_ref().map(|pump| &pump.der));
    fs::write(files.path("acl"), "allow all own/%u\n").unwrap();
    let port = free_port();
    let options = files.gateway(&[(mqtts(port), &files.client_keys())]);
    let _gateway = options.set(&format!("access.acl_file={}", files.path("acl"))).start();
    for pump in pumps {
        let tunnel = Tunnel::to(Far::Tls(port, files.device(pump.identity(&[]), &TLS13)));
        let mut client = Login::fresh(Version::V5, "c").open(tunnel.address()).unwrap();
        let codes = ["own/pümp", "own/valve"].map(|it| client.publish(&Message::new(it, "1", 1)).unwrap());
        assert_eq!(codes.map(|code| code < 0x80), [true, false]);
        client.disconnect().unwrap();
    }
}

#[test]
fn a_reload_revokes_one_device_despite_its_session() {
    let files = Files::new();
    let ca = request("CA").with(CA).self_signed();
    let port = free_port();
    let gateway = files.gateway(&[(mqtts(port), &trust(&files, &ca, &ca.crl(PRESENT, &[])))]).start();
    let lost = request("lost").numbered(&[2]).by(&ca);
    let kept = request("kept").numbered(&[3]).by(&ca);
    let devices = VERSIONS.map(|version| [&lost, &kept].map(|it| files.device(it.identity(&[]), version)));
    let all = || devices.each_ref().map(|pair| pair.each_ref().map(|device| log_in(port, device)));
    assert_eq!(all(), [[Some(Full); 2]; 2]);
    assert_eq!(all(), [[Some(Resumed); 2]; 2]);
    files.write("ca.crl", "X509 CRL", &[ca.crl(PRESENT, &[&lost])]);
    assert!(gateway.run(&["reload"]).status.success());
    assert_eq!(all(), [[None, Some(Full)]; 2]);
    gateway.await_line(&["its certificate was revoked"]);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_session_ends_with_the_certificate_the_crl_or_the_root_and_the_log_says_which() {
    const YEAR_SECS: i64 = 366 * crate::harness::DAY_SECS;
    let year = u16::try_from(x509_parser::time::ASN1Time::now().to_datetime().year()).unwrap();
    let files = Files::new();
    let ca = request("CA").with(CA).during(year..year + 6).self_signed();
    let port = free_port();
    let keys = trust(&files, &ca, &ca.crl(year..year + 4, &[]));
    let mut gateway = files.gateway(&[(mqtts(port), &keys)]).standby().prepare();
    gateway.start_with_date(0);
    let modern = request("valve").with(pki::NO_CA).by(&ca);
    for (lifetime, years_later, of_modern, said) in [
        (2, 2, Some(Resumed), "its certificate has expired"),
        (9, 4, Some(Resumed), "the CRL of its CA is outdated"),
        (9, 6, None, "its root CA has expired"),
    ] {
        let old = request("pump").during(year..year + lifetime).by(&ca);
        for version in VERSIONS {
            let devices = [&old, &modern].map(|it| files.device(it.identity(&[]), version));
            let both = || devices.each_ref().map(|device| log_in(port, device));
            gateway.shift_date(0);
            assert_eq!([both(), both()], [[Some(Full); 2], [Some(Resumed); 2]]);
            gateway.shift_date(years_later * YEAR_SECS);
            assert_eq!(both(), [None, of_modern], "{said}");
        }
        gateway.await_line(&[said]);
    }
    let device = files.device(request("pump").during(year..year + 2).by(&ca).identity(&[]), &TLS13);
    gateway.shift_date(-20 * YEAR_SECS);
    assert_eq!(log_in(port, &device), None);
    gateway.await_line(&["its certificate is not valid yet", "check the clock"]);
    gateway.shift_date(0);
    assert_eq!(log_in(port, &device), Some(Full));
}
