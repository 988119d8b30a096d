//! What a rejection says of a fault of a certificate.

use std::process::Command;

use super::pki::{CA, Extension, NO_CA, PRESENT};
use super::*;
use crate::harness::{Gateway, eventually, free_port};
use crate::interop::tools;

/// Waits until a rejection has these `words`, and asserts that none blames anything else.
fn assert_rejection(gateway: &Gateway, words: &str) {
    let refused = eventually(words, PATIENCE, || {
        let (_, refused) = gateway.get("/api/v1/refused");
        if refused.contains(words) { Ok(refused) } else { Err(refused) }
    });
    assert!(!refused.contains("cipher") && !refused.contains("Error"), "{refused}");
}

#[test]
fn a_fault_of_a_devices_certificate_is_told_in_words_that_blame_no_cipher() {
    let files = Files::new();
    let [ca, forged] = ["CA", "forged"].map(|name| request(name).with(CA).self_signed());
    let twin = request("forged").with(CA).self_signed();
    files.write("ca.crt", "CERTIFICATE", &[&ca.der, &forged.der]);
    let crls = files.write("ca.crl", "X509 CRL", &[ca.crl(PRESENT, &[]), twin.crl(PRESENT, &[])]);
    let port = free_port();
    let keys = format!("{}client_crl_file = '{crls}'", files.client_keys());
    let gateway = files.gateway(&[(mqtts(port), &keys)]).start();

    let pump = request("pump").with(NO_CA);
    let valve = request("valve").with(NO_CA).by(&ca);
    let empty_purposes = Extension(cases::FOR_SERVERS.0, b"\x30\0");
    let enters = |own: &Issued| {
        let identity = own.identity(std::slice::from_ref(&valve.der));
        log_in(port, &files.device(identity, &TLS13)).is_some()
    };
    for (own, words) in [
        (request("pump").with(CA).self_signed(), "is marked as a CA: if it is self-signed, add it"),
        (pump.with(cases::FOR_SERVERS).by(&ca), "need clientAuth for a client"),
        (pump.with_critical(cases::UNKNOWN).by(&ca), "unsupported critical extension"),
        (pump.by(&valve), "signed by a certificate that is not marked as a CA"),
        (pump.with(empty_purposes).by(&ca), "is malformed"),
        (pump.by(&forged), "client_crl_file cannot be used: its signature is wrong"),
        (pump.named("").by(&ca), "no name that can be a user name"),
    ] {
        assert!(!enters(&own), "{words}");
        assert_rejection(&gateway, words);
    }
    assert!(enters(&pump.by(&ca)));
}

#[test]
fn a_client_that_ends_the_handshake_with_an_internal_error_is_not_blamed_on_its_ciphers() {
    /// The fatal alert with which Mosquitto's clients reject a host name.
    const INTERNAL_ERROR: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];
    let files = Files::new();
    let port = free_port();
    let gateway = files.gateway(&[(mqtts(port), "")]).start();
    let device = files.device(request("pump").self_signed().identity(&[]), &TLS13);

    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut client = ClientConnection::new(Arc::clone(&device), "localhost".try_into().unwrap()).unwrap();
    client.write_tls(&mut socket).unwrap();
    client.read_tls(&mut socket).unwrap();
    socket.write_all(&INTERNAL_ERROR).unwrap();

    assert_rejection(&gateway, "rejects the host name");
    assert!(log_in(port, &device).is_some());
}

#[test]
#[ignore = "peer version"]
fn a_client_of_mosquitto_that_rejects_the_host_name_is_not_blamed_on_its_ciphers() {
    let Some([_, mosquitto_pub]) = tools::mosquitto() else { return };
    let files = Files::new();
    let port = free_port();
    let gateway = files.gateway(&[(mqtts(port), "")]).start();
    let publishes = |host: &str| {
        let mut command = Command::new(&mosquitto_pub);
        command.args(["-h", host, "-p", &port.to_string(), "--cafile", &files.path("server.crt")]);
        command.args(["-t", "a", "-m", "1"]).output().unwrap().status.success()
    };
    assert!(!publishes("127.0.0.1"));
    assert_rejection(&gateway, "rejects the host name");
    assert!(publishes("localhost"));
}
