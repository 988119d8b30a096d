//! `tidegate cert`, and the routine jobs of the manual, on the files that `init` writes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use x509_parser::extensions::GeneralName;

use super::{files, init, said};
use crate::harness::{
    Ca, Gateway, GatewayOptions, PATIENCE, eventually, free_port, manual_block, moved, program, run_program,
};
use crate::interop::import::HASH;
use crate::interop::tools;

pub(super) fn initialized() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--yes", "--name", "a", "--tls-names", "gw,192.0.2.7", "--devices", "pump-1"];
    let done = init(folder.path(), &flags, "");
    assert!(done.status.success(), "{}", said(&done));
    folder
}

/// `tidegate cert` with `folder` as the CA's folder and the working directory.
pub(super) fn cert(folder: &Path, arguments: &str) -> (bool, String) {
    let mut command = Command::new(program());
    command.arg("cert").args(arguments.split(' ')).args(["--dir", "."]).current_dir(folder);
    let done = command.output().unwrap();
    (done.status.success(), said(&done))
}

/// The DNS names of the server certificate, which are all that mbedTLS 2 and BearSSL compare.
fn dns_names(folder: &Path) -> Vec<String> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(&fs::read(folder.join("server.pem")).unwrap()).unwrap();
    let certificate = pem.parse_x509().unwrap();
    let names = &certificate.subject_alternative_name().unwrap().unwrap().value.general_names;
    let dns = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    };
    names.iter().filter_map(dns).collect()
}

#[test]
fn the_certificate_of_a_site_that_is_made_on_another_machine_has_the_name_of_that_site() {
    for (flags, has_name) in [
        ("--name station-41 --listen mqtts://0.0.0.0", true),
        ("--name station-41 --tls-names gw", false),
        ("--name north/station-41 --listen mqtts://0.0.0.0", false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let flags: Vec<&str> = flags.split(' ').chain(["--yes"]).collect();
        let done = init(folder.path(), &flags, "");
        assert!(done.status.success(), "{}", said(&done));

        let names = dns_names(folder.path());
        assert_eq!(names.iter().any(|name| name == "station-41"), has_name, "{flags:?}: {names:?}");
        let output = said(&done);
        let (_, printed) = output.split_once("The certificate is valid for").expect(&output);
        let (printed, _) = printed.split_once("--tls-names").expect(&output);
        assert!(names.iter().all(|name| printed.contains(name)), "{names:?}: {output}");
    }
}

/// A gateway on the files in `folder`, with a TLS listener that has these keys; its port.
pub(super) fn serving(folder: TempDir, keys: &str) -> (Gateway, u16) {
    let port = free_port();
    let keys = moved(keys, folder.path());
    let url = format!("mqtts://127.0.0.1:{port}");
    let config = format!(
        "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n[[listener]]\nurl = '{url}'\n{keys}"
    );
    (GatewayOptions::new().config(&config).listen(&url).start_in(folder), port)
}

/// Runs commands of the manual, and serves the certificate whose keys they print.
fn serving_after(folder: TempDir, commands: &str) -> (Gateway, u16) {
    let commands = moved(commands, folder.path()).replace("sudo tidegate", "\"$0\"").replace("sudo ", "");
    let done = Command::new("sh").args(["-ec", &commands]).arg(program()).output().unwrap();
    assert!(done.status.success(), "{}", said(&done));
    serving(folder, &printed_keys(&said(&done)))
}

/// The configuration keys that a command has printed.
fn printed_keys(said: &str) -> String {
    said.lines().filter(|line| line.contains(" = \"")).map(|line| format!("{line}\n")).collect()
}

/// A TLS handshake that verifies the gateway.
pub(super) fn handshake(folder: &Path, port: u16, flags: &str) -> Result<(), String> {
    let mut command = Command::new("openssl");
    command.args([
        "s_client",
        "-verify_return_error",
        "-x509_strict",
        "-connect",
        &format!("127.0.0.1:{port}"),
    ]);
    let done = command.args(flags.split(' ')).current_dir(folder).stdin(Stdio::null()).output().unwrap();
    if done.status.success() { Ok(()) } else { Err(said(&done)) }
}

pub(super) const SERVER_KEYS: &str =
    "cert_file = '/etc/tidegate/server.pem'\nkey_file = '/etc/tidegate/server.key'\n";

#[test]
fn addresses_are_dns_names_too_and_earlier_names_stay_unless_they_are_dropped() {
    let folder = initialized();
    let folder = folder.path();
    assert_eq!(dns_names(folder), ["gw", "localhost", "192.0.2.7", "127.0.0.1"]);
    assert!(cert(folder, "server 192.0.2.8,gw").0);
    assert_eq!(dns_names(folder), ["gw", "localhost", "192.0.2.8", "192.0.2.7", "127.0.0.1"]);
    assert!(cert(folder, "server --only 2001:db8::1").0);
    assert_eq!(dns_names(folder), ["localhost", "2001:db8::1", "127.0.0.1"]);
}

#[test]
fn a_new_address_takes_one_command_that_changes_one_file() {
    let Some(_) = tools::openssl() else { return };
    let (gateway, port) = serving(initialized(), SERVER_KEYS);
    let folder = gateway.folder();
    let others = ["devices-ca.pem", "devices-ca.key", "server.key", "passwords", "acl", "tidegate.toml"];
    let read = || others.map(|name| fs::read(folder.join(name)).unwrap());
    let connect =
        |address: &str| handshake(folder, port, &format!("-CAfile devices-ca.pem -verify_ip {address}"));
    let before = read();
    assert!(connect("192.0.2.8").unwrap_err().contains("IP address mismatch"));
    let data = folder.join("data").display().to_string();
    let done = run_program(&["cert", "server", "192.0.2.8", "--data-dir", &data], folder);
    assert!(done.status.success(), "{}", done.output);
    eventually("the new certificate", PATIENCE, || connect("192.0.2.8"));
    connect("192.0.2.7").unwrap();
    assert!(before == read());
}

#[test]
fn a_device_logs_in_with_its_certificate_and_the_printed_keys_lock_no_other_out() {
    let Some([_, publisher]) = tools::mosquitto() else { return };
    let folder = initialized();
    fs::write(folder.path().join("passwords"), format!("pump-1:{HASH}\n")).unwrap();
    let (is_done, told) = cert(folder.path(), "device pump-9");
    assert!(is_done, "{told}");
    assert_eq!(fs::metadata(folder.path().join("pump-9.key")).unwrap().permissions().mode() & 0o777, 0o600);
    let (gateway, port) = serving(folder, &format!("{SERVER_KEYS}{}", printed_keys(&told)));
    let publish_as = |login: &str, topic: &str| {
        let line =
            format!("-V 5 -h 127.0.0.1 -p {port} --cafile devices-ca.pem {login} -q 1 -m x -t {topic}");
        let done =
            Command::new(&publisher).args(line.split(' ')).current_dir(gateway.folder()).output().unwrap();
        done.status.success()
    };
    assert!(publish_as("-u pump-1 -P secret", "pump-1/level"));
    assert!(!publish_as("-u pump-9", "pump-9/level"), "a name alone is no login");
    let publish = |owner: &str, topic| publish_as(&format!("--cert {owner}.pem --key {owner}.key"), topic);
    assert!(publish("pump-9", "pump-9/level"));
    publish("pump-9", "pump-1/valve");
    gateway.await_line(&["may not publish to pump-1/valve"]);
    assert!(!gateway.log().contains("/level"), "each may publish to its own topic: {}", gateway.log());
    assert!(!publish("server", "gw/level"), "the gateway's certificate is no login");
}

#[test]
fn the_manuals_commands_serve_firmware_that_knows_only_rsa() {
    let Some(_) = tools::openssl() else { return };
    let folder = initialized();
    let (gateway, port) = serving_after(folder, &manual_block("docs/listeners.md", "RSA"));
    let only_rsa =
        "-tls1_2 -sigalgs RSA+SHA256 -cipher ECDHE-RSA-AES128-GCM-SHA256 -CAfile rsa/devices-ca.pem";
    handshake(gateway.folder(), port, only_rsa).unwrap();
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(&fs::read(gateway.folder().join("rsa/server.pem")).unwrap())
            .unwrap();
    assert_eq!(
        pem.parse_x509().unwrap().signature_algorithm.algorithm.to_id_string(),
        "1.2.840.113549.1.1.11"
    );
}

#[test]
fn keys_on_p_384_stay_and_the_manuals_second_ca_serves_a_device_with_only_p_256() {
    let Some(_) = tools::openssl() else { return };
    let folder = initialized();
    let mut old_keys = Vec::new();
    for stem in ["devices-ca", "server"] {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap().serialize_pem();
        let file = folder.path().join(format!("{stem}.key"));
        fs::remove_file(file.with_extension("pem")).unwrap();
        fs::write(&file, &key).unwrap();
        old_keys.push((file, key));
    }
    for job in ["server --new-ca", "server 192.0.2.8", "device pump-9"] {
        let (is_done, told) = cert(folder.path(), job);
        assert!(is_done, "{told}");
    }
    let (gateway, port) = serving_after(folder, &manual_block("CHANGELOG.md", "--new-ca"));
    let only_p_256 = "-tls1_2 -curves P-256 -sigalgs ECDSA+SHA256 -CAfile p256/devices-ca.pem";
    handshake(gateway.folder(), port, only_p_256).unwrap();
    for (file, key) in old_keys {
        assert_eq!(fs::read_to_string(file).unwrap(), key);
    }
}

#[test]
fn a_mistake_changes_no_file() {
    type Change = fn(&Path);
    let nothing: Change = |_| {};
    let cases: [(Change, &str, &str); 9] = [
        (nothing, "server gw:8883", "is no host name and no IP address"),
        (nothing, "server --new-ca", "has a CA already"),
        (nothing, "device ../pump", "without /"),
        (nothing, "device server", "server.pem is there already"),
        (|at| fs::remove_file(at.join("devices-ca.pem")).unwrap(), "device a", "has no devices-ca.pem"),
        (|at| fs::remove_file(at.join("devices-ca.key")).unwrap(), "server", "devices-ca.key: "),
        (|at| fs::write(at.join("server.key"), "x").unwrap(), "server", "expected an ECDSA or RSA key"),
        (|at| drop(Ca::new("other").sign("server", at)), "server", "is from another CA"),
        (
            |at| Ca::new("other").write(&at.join("devices-ca.pem")),
            "server",
            "not a CA that tidegate has made",
        ),
    ];
    for (change, arguments, part) in cases {
        let folder = initialized();
        let folder = folder.path();
        change(folder);
        let read = || Vec::from_iter(files(folder).iter().map(|name| fs::read(folder.join(name)).unwrap()));
        let before = read();
        let (is_done, told) = cert(folder, arguments);
        assert!(!is_done && told.contains(part) && before == read(), "{arguments}: {told}");
    }
}
