//! What `check` says of certificate files.

use super::cases::{self, Case};
use super::pki::{CA, NO_CA, PAST, PRESENT};
use super::*;
use crate::harness::{free_port, run_program};

const SIGNS_HERE: &str = "can sign certificates here, and not in Mosquitto";

impl Files {
    /// What `check` prints for this configuration, whose paths are relative to the folder.
    pub(super) fn check(&self, config: &str) -> String {
        fs::write(self.path("checked.toml"), config).unwrap();
        let arguments = ["check", "-c", &self.path("checked.toml"), "--data-dir", &self.path("data")];
        let done = run_program(&arguments, self.0.path());
        assert!(done.status.success(), "{}", done.output);
        done.output
    }

    fn warnings(&self, config: &str) -> String {
        self.check(config).lines().filter(|line| line.starts_with("tidegate: warning")).collect()
    }
}

pub(super) fn listener(keys: &str) -> String {
    let url = mqtts(free_port());
    format!("[[listener]]\nurl = '{url}'\ncert_file = 'server.crt'\nkey_file = 'server.key'\n{keys}\n")
}

pub(super) fn bridge(keys: &str) -> String {
    let url = format!("mqtts://localhost:{}", free_port());
    format!("[[bridge]]\nname = 'dc'\nurl = '{url}'\nclient_id = 'a'\nout = [{{ filter = 'a/#' }}]\n{keys}\n")
}

#[test]
fn check_names_each_entry_that_signs_only_here() {
    let files = Files::new();
    for Case { label, trusted, rejection, .. } in cases::of_signers() {
        files.write("ca.crt", "CERTIFICATE", &trusted);
        let said = files.warnings(&listener("client_ca_file = 'ca.crt'"));
        assert_eq!(said.contains(SIGNS_HERE), rejection.is_some(), "{label}: {said}");
    }
}

#[test]
fn check_names_each_entry_that_signs_no_login() {
    let files = Files::new();
    for Case { label, trusted, .. } in [cases::of_outsiders(), cases::of_expired_cas()].concat() {
        files.write("ca.crt", "CERTIFICATE", &trusted);
        let said = files.warnings(&listener("client_ca_file = 'ca.crt'"));
        assert!(said.contains("signs no login") && !said.contains(SIGNS_HERE), "{label}: {said}");
    }
}

#[test]
fn check_names_a_device_in_a_bridges_file_but_not_what_is_trusted_on_purpose() {
    let files = Files::new();
    let root = request("root").with(CA).self_signed();
    let middle = request("middle").with(CA).by(&root);
    let central = request("central").with(NO_CA).with(LOCALHOST).by(&middle);
    let pump = request("pump").with(NO_CA).by(&root);
    for (entries, is_named) in [
        (&[&root.der, &pump.der][..], true),
        (&[&root.der, &middle.der], false),
        (&[&root.der, &central.der], false),
        (&[&middle.der], false),
        (&[&central.der], false),
    ] {
        files.write("ca.crt", "CERTIFICATE", entries);
        let said = files.warnings(&bridge("ca_file = 'ca.crt'"));
        assert_eq!([SIGNS_HERE, "CN=pump"].map(|it| said.contains(it)), [is_named; 2], "{said}");
    }
}

#[test]
fn check_warns_of_a_ninth_root_only_where_legacy_certificates_are_accepted() {
    let files = Files::new();
    let roots: Vec<_> = (0..9).map(|n| request(&format!("CA {n}")).with(CA).self_signed().der).collect();
    for (count, is_legacy, warnings) in [(8, true, 0), (9, false, 0), (9, true, 2)] {
        files.write("ca.crt", "CERTIFICATE", &roots[..count]);
        let keys = format!("ca_file = 'ca.crt'\nlegacy_certificates = {is_legacy}");
        let said = files.warnings(&(listener(&format!("client_{keys}")) + &bridge(&keys)));
        assert_eq!(said.matches("more than 8 root CAs").count(), warnings, "{said}");
    }
}

#[test]
fn check_warns_of_a_crl_until_a_current_one_replaces_it() {
    let files = Files::new();
    let [ca, other] = ["CA", "other"].map(|name| request(name).with(CA).self_signed());
    files.write("ca.crt", "CERTIFICATE", &[&ca.der, &other.der]);
    for (years, warnings) in [(PAST, 1), (PRESENT, 0)] {
        files.write("ca.crl", "X509 CRL", &[other.crl(PRESENT, &[]), ca.crl(years, &[])]);
        let said = files.warnings(&listener("client_ca_file = 'ca.crt'\nclient_crl_file = 'ca.crl'"));
        assert_eq!(said.matches("the CRL of CN=CA is out of date").count(), warnings, "{said}");
        assert!(!said.contains("CN=other"), "{said}");
    }
}

#[test]
fn check_warns_of_each_file_that_was_joined_without_a_line_end() {
    let files = Files::new();
    let own = fs::read_to_string(files.path("server.crt")).unwrap();
    let config = listener("client_ca_file = 'ca.crt'\nchain_file = 'chain.crt'")
        + &bridge("ca_file = 'ca.crt'\ncert_file = 'server.crt'\nkey_file = 'server.key'");
    for (between, warnings) in [("", 5), ("\n", 0)] {
        for name in ["server.crt", "ca.crt", "chain.crt"] {
            fs::write(files.path(name), [own.trim_end(), &own].join(between)).unwrap();
        }
        let said = files.warnings(&config);
        assert_eq!(said.matches("2 BEGIN CERTIFICATE marks, but only 1").count(), warnings, "{said}");
    }
}

#[test]
fn check_does_not_warn_of_the_files_that_cert_makes() {
    let files = Files(tempfile::tempdir().unwrap());
    let folder = files.path("");
    let server = ["cert", "server", "--new-ca", "localhost"];
    let device = ["cert", "device", "pump", "--output", &folder];
    for command in [&server[..], &device] {
        let done = run_program(&[command, &["--dir", &folder]].concat(), files.0.path());
        assert!(done.status.success(), "{}", done.output);
    }
    let trust = "ca_file = 'devices-ca.pem'\nlegacy_certificates = true";
    let config = listener(&format!("client_{trust}")).replace("server.crt", "server.pem")
        + &bridge(&format!("{trust}\ncert_file = 'pump.pem'\nkey_file = 'pump.key'"));
    let said = files.warnings(&config);
    assert!(!said.contains(".pem"), "{said}");
}
