//! Mosquitto and the program on the same `mosquitto.conf`, with right and wrong certificates.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::thread;

use rustls::{ServerConfig, ServerConnection};

use super::cases::{Case, case};
use super::*;
use crate::harness::{eventually, free_port, program};
use crate::interop::import::Process;
use crate::interop::tools;

/// The most listeners or bridges that a gateway takes, with room for a plain listener.
const AT_ONCE: usize = 15;

fn start(broker: &Path, files: &Files, lines: &str) -> Process {
    let port = free_port();
    let config = files.path("mosquitto.conf");
    let text = format!("user root\npersistence_location data/\nlistener {port} 127.0.0.1\n{lines}");
    fs::write(&config, text).unwrap();
    Process::start(Command::new(broker).args(["-c", &config]), files.path("log").as_ref())
}

fn log(files: &Files) -> String {
    fs::read_to_string(files.path("log")).unwrap()
}

fn assert_devices(broker: &Path, cases: &[Case]) {
    for (case, enters) in cases.iter().zip(admissions(broker, cases)) {
        assert_eq!(enters, [case.rejection.is_none(); 2], "{broker:?}: {}", case.label);
    }
}

/// Whether the device of each case gets in, with each version of TLS.
fn admissions(broker: &Path, cases: &[Case]) -> Vec<[bool; 2]> {
    let mut admissions = Vec::new();
    for cases in cases.chunks(AT_ONCE) {
        let files = Files::new();
        let ports: Vec<_> = cases.iter().map(|_| free_port()).collect();
        let [certificate, key] = ["server.crt", "server.key"].map(|name| files.path(name));
        let mut lines = String::new();
        for (case, port) in cases.iter().zip(&ports) {
            let ca = files.write(&format!("{port}.crt"), "CERTIFICATE", &case.trusted);
            lines += &format!(
                "listener {port} 127.0.0.1\ncertfile {certificate}\nkeyfile {key}\ncafile {ca}\n\
                 require_certificate true\nuse_identity_as_username true\n"
            );
            if !case.crls.is_empty() {
                lines +=
                    &format!("crlfile {}\n", files.write(&format!("{port}.crl"), "X509 CRL", &case.crls));
            }
        }
        let _broker = start(broker, &files, &lines);
        for (case, port) in cases.iter().zip(ports) {
            eventually("a listener", PATIENCE, || {
                TcpStream::connect(("127.0.0.1", port)).map_err(|_| log(&files))
            });
            let devices = VERSIONS.map(|version| files.device(case.own.identity(&case.chain), version));
            admissions.push(devices.map(|device| log_in(port, &device).is_some()));
        }
        assert!(!log(&files).contains("rejects all clients"), "{}", log(&files));
    }
    admissions
}

fn assert_servers(broker: &Path, cases: &[Case]) {
    let pairs: Vec<_> = cases.iter().flat_map(|case| VERSIONS.map(|version| (case, version))).collect();
    for pairs in pairs.chunks(AT_ONCE) {
        let files = &Files::new();
        // Mosquitto's bridge tries only the first address of a name. In a container, that is ::1.
        let sockets: Vec<_> = pairs.iter().map(|_| TcpListener::bind("localhost:0").unwrap()).collect();
        let mut lines = String::new();
        for ((case, _), socket) in pairs.iter().zip(&sockets) {
            let port = socket.local_addr().unwrap().port();
            let ca = files.write(&format!("{port}.crt"), "CERTIFICATE", &case.trusted);
            lines += &format!(
                "connection b{port}\naddress localhost:{port}\nbridge_cafile {ca}\nnotifications false\n\
                 topic t{port} out 1\n"
            );
        }
        let _broker = start(broker, files, &lines);
        thread::scope(|scope| {
            for (&(case, version), socket) in pairs.iter().zip(&sockets) {
                scope.spawn(move || {
                    let is_trusted = gets_connect(socket, case, version, files);
                    assert_eq!(
                        is_trusted,
                        case.rejection.is_none(),
                        "{broker:?}, {version:?}: {}",
                        case.label
                    );
                });
            }
        });
    }
}

/// Whether the first bridge that connects sends its CONNECT to a server with the certificate of `case`.
fn gets_connect(socket: &TcpListener, case: &Case, version: TlsVersion, files: &Files) -> bool {
    let builder = ServerConfig::builder_with_provider(crypto_provider());
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
    let config = builder.with_cert_resolver(case.own.identity(&case.chain));
    socket.set_nonblocking(true).unwrap();
    let (stream, _) = eventually("a bridge", PATIENCE, || socket.accept().map_err(|_| log(files)));
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut stream = StreamOwned::new(ServerConnection::new(config.into()).unwrap(), stream);
    let mut first = [0];
    stream.read_exact(&mut first).is_ok() && first == [0x10]
}

fn compare(assert: fn(&Path, &[Case]), cases: &[Case]) {
    let Some([mosquitto, _]) = tools::mosquitto() else { return };
    assert(&mosquitto, cases);
    assert(&program(), cases);
}

#[test]
#[ignore = "slow"]
fn a_listener_admits_the_same_devices_as_mosquitto() {
    compare(assert_devices, &[cases::of_both(), cases::of_devices()].concat());
}

#[test]
fn a_listed_device_signs_for_nobody_else() {
    assert_devices(&program(), &cases::of_listed_devices());
}

#[test]
#[ignore = "peer version"]
fn a_listed_device_signs_for_nobody_else_in_the_installed_mosquitto() {
    let Some([mosquitto, _]) = tools::mosquitto() else { return };
    assert_devices(&mosquitto, &cases::of_listed_devices());
}

#[test]
fn a_listener_admits_a_self_signed_device_that_is_listed_and_valid() {
    assert_devices(&program(), &cases::of_self_signed_devices());
}

#[test]
#[ignore = "peer version"]
fn the_installed_mosquitto_admits_the_same_self_signed_devices() {
    /// Mosquitto rejects these with OpenSSL 3.5.9, as tidegate does, and admits them with 3.5.10.
    const BY_VERSION: [&str; 3] =
        ["revoked by itself", "without a CRL of its own", "version 1, an outdated CRL"];
    let Some([mosquitto, _]) = tools::mosquitto() else { return };
    let (by_version, agreed): (Vec<_>, Vec<_>) =
        cases::of_self_signed_devices().into_iter().partition(|case| BY_VERSION.contains(&case.label));
    assert_devices(&mosquitto, &agreed);

    let found = admissions(&mosquitto, &by_version);
    let [older, newer] = [false, true].map(|enters| [[enters; 2]; BY_VERSION.len()]);
    assert!(found == older || found == newer, "{BY_VERSION:?}: {found:?}");
}

#[test]
#[ignore = "peer version"]
fn mosquitto_rejects_the_devices_of_just_those_entries_that_check_warns_of() {
    let Some([mosquitto, _]) = tools::mosquitto() else { return };
    assert_devices(&mosquitto, &cases::of_signers());
}

#[test]
fn an_entry_without_a_root_for_clients_signs_no_login() {
    assert_devices(&program(), &cases::of_outsiders());
}

#[test]
#[ignore = "peer version"]
fn an_entry_without_a_root_for_clients_signs_no_login_in_the_installed_mosquitto() {
    let Some([mosquitto, _]) = tools::mosquitto() else { return };
    // Once OpenSSL has found a CA in the file, it looks for the rest of the chain only there.
    let mut cases = cases::of_outsiders();
    cases.retain(|case| case.label != "an entry completes the chain");
    assert_devices(&mosquitto, &cases);
}

#[test]
#[ignore = "slow"]
fn a_bridge_trusts_the_same_servers_as_mosquitto() {
    compare(assert_servers, &[cases::of_both(), cases::of_servers()].concat());
}

#[test]
fn bundles_intermediates_and_doubtful_forms_stay_rejected() {
    assert_devices(&program(), &cases::stricter());
    assert_servers(&program(), &cases::stricter());
}

#[test]
fn a_pin_holds_by_both_versions_of_tls_and_through_a_renewal_with_the_old_key() {
    let old = request("localhost").by(&request("unknown CA").self_signed());
    let modern = request("central").with(pki::NO_CA).with(LOCALHOST);
    let cases = [
        case("version 1", &old, &[&old]),
        Case { rejection: Some("BadSignature"), ..case("a wrong key", &old.with_wrong_key(), &[&old]) },
        case("renewed", &modern.numbered(&[2]).self_signed(), &[&modern.self_signed()]),
    ];
    assert_servers(&program(), &cases);
}
