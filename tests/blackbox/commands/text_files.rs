//! Commands read a file from Windows like the clean one, or name its encoding.

use std::fs;

use crate::harness::{Gateway, run_program};

fn with_mark(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn in_utf16(text: &str) -> Vec<u8> {
    with_mark(text).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn an_import_skips_the_mark_of_utf8_and_names_utf16() {
    let gateway = Gateway::start();
    let file = gateway.folder().join("export.jsonl");
    let lines = "{\"topic\":\"a\",\"payload\":\"ä\"}\n".repeat(2);
    let import = || gateway.run(&["queue", "import", "jobs", file.to_str().unwrap()]);

    fs::write(&file, in_utf16(&lines)).unwrap();
    let refused = import();
    assert!(!refused.status.success() && refused.output.contains("line 1: it is in UTF-16"), "{refused:?}");

    fs::write(&file, with_mark(&lines)).unwrap();
    assert!(import().status.success());
    assert_eq!(gateway.run(&["queue", "export", "jobs"]).output.matches("\"payload\":\"ä\"").count(), 2);
}

#[test]
fn cert_signs_with_a_key_from_windows() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let cert = |words: &[&str]| run_program(&[&["cert"], words, &["--dir", place]].concat(), folder.path());
    let made = cert(&["server", "--new-ca", "localhost"]);
    assert!(made.status.success(), "{made:?}");
    let key_file = folder.path().join("devices-ca.key");
    let key = fs::read_to_string(&key_file).unwrap();

    for (device, saved) in [("pump-1", with_mark(&key).into_bytes()), ("pump-2", in_utf16(&key))] {
        fs::write(&key_file, saved).unwrap();
        let signed = cert(&["device", device, "--output", place]);
        assert!(signed.status.success(), "{signed:?}");
    }
}

#[test]
fn an_acl_whose_lines_end_with_cr_alone_does_not_read_as_empty() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    fs::write(folder.path().join("acl"), "# site\rdeny all secret/#\rallow all #\r").unwrap();
    let check = ["check", "--data-dir", place, "--set", &format!("access.acl_file={place}/acl")];
    let done = run_program(&check, folder.path());
    assert!(done.status.code() == Some(2) && done.output.contains("(CR) alone"), "{done:?}");
}

#[test]
fn check_names_a_password_file_that_its_bridge_cannot_decode() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let config = format!("{place}/tidegate.toml");
    let bridge = "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:1'\nclient_id = 'g'\nusername = 'ann'\n\
                  password_file = 'central'\nout = [{ filter = 'a/#' }]\n";
    fs::write(&config, bridge).unwrap();
    let marked = in_utf16("quince-17\n");

    for (saved, code) in [(&marked[..], 0), (&marked[2..], 2)] {
        fs::write(folder.path().join("central"), saved).unwrap();
        let done = run_program(&["check", "--config", &config, "--data-dir", place], folder.path());
        assert_eq!(done.status.code(), Some(code), "{done:?}");
        assert_eq!(done.output.contains("UTF-16 without a byte-order mark"), code == 2, "{done:?}");
    }
}
