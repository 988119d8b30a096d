use std::fs;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::*;

/// Made as the manual of Mosquitto says, with OpenSSL 3.0: it has no extensions, so it is of version 1.
const OLD: &str = include_str!("old.pem");
const OLD_KEY: &str = include_str!("old.key");

struct Files(tempfile::TempDir);

impl Files {
    fn new(certificate: &[u8], key: &[u8]) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        fs::write(files.path("s.pem"), certificate).unwrap();
        fs::write(files.path("s.key"), key).unwrap();
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn load(&self) -> Result<CertifiedKey, CertificateError> {
        identity(&self.path("s.pem"), &self.path("s.key"))
    }

    fn complaint(&self) -> String {
        self.load().unwrap_err().to_string()
    }
}

fn pair(change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = date_time_ymd(2120, 1, 1);
    change(&mut params);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[test]
fn a_certificate_of_version_1_is_used_with_a_warning() {
    Files::new(OLD.as_bytes(), OLD_KEY.as_bytes()).load().unwrap();
    let doubts = pem_warnings(OLD, Some(TlsSide::Server));
    assert!(doubts[0].contains("X.509 version 1"), "{doubts:?}");
    let (other, _) = pair(|_| {});
    assert!(Files::new(other.as_bytes(), OLD_KEY.as_bytes()).complaint().contains("another certificate"));
}

#[test]
fn names_and_dates_are_checked() {
    let doubts =
        |change: fn(&mut CertificateParams)| pem_warnings(&pair(change).0, Some(TlsSide::Server)).join(" ");
    assert_eq!(doubts(|_| {}), "");
    assert!(doubts(|params| params.subject_alt_names.clear()).contains("common name only"));
    assert!(doubts(|params| params.not_after = date_time_ymd(2020, 1, 1)).contains("has expired"));
    assert!(doubts(|params| params.not_before = date_time_ymd(2110, 1, 1)).contains("clock"));
}

#[test]
fn files_are_read_as_people_save_them() {
    let (certificate, key) = pair(|_| {});
    let wide = |text: &str| -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let indented = |text: &str| text.replace('\n', "\r\n   ").into_bytes();
    let commented = |text: &str| [b"# f\xfcr alle\n", text.as_bytes()].concat();
    for change in [wide, indented, commented] {
        Files::new(&change(&certificate), &change(&key)).load().unwrap();
    }
}

#[test]
fn what_is_no_certificate_and_no_key_is_named() {
    let (certificate, key) = pair(|_| {});
    let said = |certificate: &str, key: &str| Files::new(certificate.as_bytes(), key.as_bytes()).complaint();
    assert!(said("", &key).contains("s.pem: is empty"));
    assert!(said(&key, &key).contains("contains no certificate in PEM form, but a private key"));
    assert!(
        said(&certificate, &certificate).contains("contains no private key in PEM form, but a certificate")
    );
    let locked = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    assert!(said(&certificate, &locked).contains("passphrase"));
    let binary = Files::new(b"\x30\x82\x01\x02", key.as_bytes()).complaint();
    assert!(binary.contains("openssl x509 -inform der"), "{binary}");
    let unmarked: Vec<u8> = key.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(Files::new(certificate.as_bytes(), &unmarked).complaint().contains("UTF-16 without"));
    let short = [&[0x30, 0x77][..], &[1; 0x77]].concat();
    assert!(Files::new(certificate.as_bytes(), &short).complaint().contains("openssl pkey"));
    let (other, _) = pair(|_| {});
    let chain = format!("{other}{certificate}");
    assert!(said(&chain, &key).contains("put that one first"));
}

#[test]
fn a_file_of_cas_gets_no_warning_about_its_version() {
    assert_eq!(pem_warnings(OLD, None), [""; 0]);
}

#[test]
fn a_certificate_that_is_lost_when_files_are_joined_is_counted() {
    let (one, key) = pair(|_| {});
    let (two, _) = pair(|_| {});
    let wide: Vec<u8> = two.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for joined in [
        format!("{}{two}", one.trim_end()).into_bytes(),
        format!("{one}\u{feff}{two}").into_bytes(),
        format!("{one}{}", two.replace("CERTIFICATE", "TRUSTED CERTIFICATE")).into_bytes(),
        format!("{one}{}", two.replace("-----", "\u{2014}\u{2013}")).into_bytes(),
        [one.as_bytes(), &wide].concat(),
    ] {
        let files = Files::new(&joined, key.as_bytes());
        assert_eq!(files.load().unwrap().cert.len(), 1);
        let warning = unread_certificates(&files.path("s.pem")).unwrap();
        assert!(warning.contains("2 BEGIN CERTIFICATE marks, but only 1"), "{warning}");
    }
}

#[test]
fn a_key_or_a_request_among_certificates_is_not_counted() {
    let (one, key) = pair(|_| {});
    let request = one.replace("CERTIFICATE", "CERTIFICATE REQUEST");
    let files = Files::new(format!("\u{feff}{one}{key}{request}{one}").as_bytes(), b"");
    assert_eq!(unread_certificates(&files.path("s.pem")), None);
}

#[test]
fn a_damaged_certificate_is_named_in_words() {
    let (_, key) = pair(|_| {});
    let files = Files::new(b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", key.as_bytes());
    let as_ca = ca_roots("ca_file", &files.path("s.pem")).unwrap_err().to_string();
    for complaint in [files.complaint(), as_ca] {
        assert!(complaint.ends_with(DAMAGED), "{complaint}");
    }
}
