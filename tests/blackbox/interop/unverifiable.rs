//! Certificates of a central Mosquitto that OpenSSL accepts and rustls does not.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use tempfile::TempDir;

use crate::commands::init::said;
use crate::harness::{PATIENCE, eventually, free_port, program, run_program};
use crate::interop::import::Process;
use crate::interop::tools;

const ALT_NAME: &str = "-addext subjectAltName=DNS:localhost";

/// A central broker, and the configuration of a gateway that has its CA.
struct Site {
    _central: Process,
    folder: TempDir,
    port: u16,
}

impl Site {
    /// `flags` are those of the `openssl req` that makes the central broker's certificate.
    fn new(ca_curve: &str, own_curve: &str, flags: &str) -> Option<Self> {
        tools::openssl()?;
        let [mosquitto, _] = tools::mosquitto()?;
        let folder = tempfile::tempdir().unwrap();
        let port = free_port();
        let make = "openssl req -x509 -nodes -days 90 -newkey ec -pkeyopt ec_paramgen_curve";
        shell(&folder, &format!("{make}:{ca_curve} -subj /CN=CA -keyout ca.key -out ca.pem"));
        let signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -keyout s.key -out s.pem";
        shell(&folder, &format!("{make}:{own_curve} -subj /CN=localhost {signed} {flags}"));
        let central = format!(
            "user root\nlistener {port} 127.0.0.1\nallow_anonymous true\ncertfile s.pem\nkeyfile s.key\n"
        );
        let gateway = format!(
            "listener {} 127.0.0.1\npersistence_location data\n\
             connection dc\naddress localhost:{port}\nbridge_cafile ca.pem\ntopic # out 1\n",
            free_port()
        );
        fs::write(folder.path().join("central.conf"), central).unwrap();
        fs::write(folder.path().join("mosquitto.conf"), gateway).unwrap();
        let mut command = Command::new(mosquitto);
        command.args(["-c", "central.conf"]).current_dir(&folder);
        let _central = Process::start_mosquitto(&mut command, &folder.path().join("central.log"));
        eventually("Mosquitto", PATIENCE, || {
            TcpStream::connect(("127.0.0.1", port)).map_err(|it| it.to_string())
        });
        Some(Self { _central, folder, port })
    }

    fn config(&self) -> String {
        self.folder.path().join("mosquitto.conf").display().to_string()
    }

    /// What the command prints, in one line.
    fn ask(&self, command: &[&str]) -> String {
        let done = run_program(&[command, &["-c", &self.config()]].concat(), self.folder.path());
        done.output.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn assert_status_and_test_name(&self, cause: &str) {
        let log = self.folder.path().join("gateway.log");
        let _gateway = Process::start(Command::new(program()).args(["-c", &self.config()]), &log);
        let status = eventually(cause, PATIENCE, || {
            let told = self.ask(&["status"]);
            if told.contains(cause) { Ok(told) } else { Err(told) }
        });
        for told in [status, self.ask(&["bridge", "test"])] {
            assert!(
                told.contains(cause)
                    && !told.contains("algorithm_id")
                    && !told.contains("DnsName")
                    && !told.contains("Get the CA"),
                "{told}"
            );
        }
    }

    fn pin_as_advised(&self) {
        let told = self.ask(&["bridge", "test"]);
        let command = &told[told.find("openssl s_client").unwrap()..told.find("CAFILE").unwrap()];
        shell(&self.folder, &(command.replace("HOST:PORT", &format!("127.0.0.1:{}", self.port)) + "ca.pem"));
        let told = self.ask(&["bridge", "test"]);
        assert!(told.contains("the test passed"), "{told}");
    }
}

fn shell(folder: &TempDir, line: &str) {
    let done = Command::new("sh").args(["-c", line]).current_dir(folder).output().unwrap();
    assert!(done.status.success(), "{line}\n{}", said(&done));
}

#[test]
fn a_ca_with_p521_is_named_until_the_certificate_is_pinned() {
    let Some(site) = Site::new("P-521", "P-256", ALT_NAME) else { return };
    assert!(site.ask(&["check"]).contains("P-521"));
    site.assert_status_and_test_name("a P-521 key");
    site.pin_as_advised();
    assert!(!site.ask(&["check"]).contains("P-521"));
}

#[test]
fn ecdsa_with_sha512_is_named() {
    let Some(site) = Site::new("P-384", "P-256", &format!("{ALT_NAME} -sha512")) else { return };
    assert!(!site.ask(&["check"]).contains("P-521"));
    site.assert_status_and_test_name("ECDSA with SHA-512");
    site.pin_as_advised();
}

#[test]
fn a_central_brokers_own_p521_key_is_named_as_a_possible_cause() {
    let Some(site) = Site::new("P-256", "P-521", ALT_NAME) else { return };
    site.assert_status_and_test_name("P-521");
}

#[test]
fn a_certificate_with_only_a_common_name_passes_and_below_a_limited_root_gets_the_advice_to_pin_it() {
    let Some(site) = Site::new("P-256", "P-256", "") else { return };
    assert!(site.ask(&["bridge", "test"]).contains("the test passed"));
    let limit = "-addext extendedKeyUsage=serverAuth";
    shell(&site.folder, &format!("openssl req -x509 -days 90 -subj /CN=CA -key ca.key {limit} -out ca.pem"));
    site.assert_status_and_test_name("limited to certain names or purposes");
    site.pin_as_advised();
}

#[test]
fn the_error_for_another_name_lists_the_names_of_the_certificate() {
    let Some(site) = Site::new("P-256", "P-256", "-addext subjectAltName=IP:192.0.2.7,DNS:central") else {
        return;
    };
    site.assert_status_and_test_name("is valid only for IP:192.0.2.7, DNS:central");
}
