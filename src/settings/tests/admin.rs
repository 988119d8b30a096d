//! `[admin]`: where the web UI is served, and to whom.

use std::time::Duration;

use tidegate_access::password::{PasswordHash, SALT_BYTES};
use tidegate_access::policy::AccessConfig;

use super::Case;
use crate::last_good::ConfigTexts;

const PLAIN: &str = "plain_remote = 'yes, passwords cross this network in plain text'\n";
const TLS: &str = "[[listener]]\nurl = 'mqtts://127.0.0.1'\ncert_file = 's.pem'\nkey_file = 's.key'\n";

#[test]
fn the_page_shows_its_own_certificate_or_that_of_the_first_listener_with_tls() {
    let of = |text: &str| Case::new(text).settings().admin;
    let admin = of(&format!("admin.http = 'https://0.0.0.0:9883/'\n{TLS}"));
    assert!(admin.tls.as_ref().unwrap().cert_file.ends_with("s.pem"));
    assert_eq!(admin.url().as_deref(), Some("https://0.0.0.0:9883"));
    let own = "[admin]\nhttp = 'https://[::]:1'\ncert_file = 'own.pem'\nkey_file = 'own.key'\n";
    assert!(of(&format!("{own}{TLS}")).tls.unwrap().key_file.ends_with("own.key"));
    assert_eq!(of(&format!("admin.http = '127.0.0.1:1'\n{TLS}")).tls, None);
}

#[test]
fn passwords_cross_a_network_in_plain_text_only_where_that_is_said() {
    let at = |more: &str| Case::new(&format!("[admin]\nhttp = 'http://10.0.0.1:9883'\n{more}"));
    let said = at("").complaint();
    assert!(said.contains("https://10.0.0.1:9883") && said.contains("plain_remote = "), "{said}");
    assert!(at(PLAIN).settings().admin.plain_remote);
    let said = at("plain_remote = 'yes'").complaint();
    assert!(said.starts_with("t.toml:3: admin.plain_remote: expected exactly the words"), "{said}");
}

#[test]
fn what_cannot_work_is_refused_with_its_remedy() {
    for (text, said) in [
        ("http = 'https://0.0.0.0:1'", "t.toml:2: admin.http: https:// needs a certificate"),
        ("http = 'https://0.0.0.0:1'\ncert_file = 'x'", "admin.key_file: is missing"),
        ("http = 'https://0.0.0.0:1'\nkey_file = 'x'", "admin.cert_file: is missing"),
        ("http = 'ftp://127.0.0.1:1'", "t.toml:2: admin.http: expected \"off\" or an address"),
        ("operators = ['ann']", "t.toml:2: admin.operators: needs `access.password_file`"),
        ("names = ['https://a']", "t.toml:2: admin.names: expected names such as"),
        ("silent_after = '1s'", "t.toml:2: admin.silent_after: expected 5m to 6d"),
    ] {
        let found = Case::new(&format!("[admin]\n{text}")).complaint();
        assert!(found.contains(said), "{text}: {found}");
    }
    let said = Case::new("[admin]\nviewers = ['group ']\n[access]\npassword_file = 'p'").complaint();
    assert!(said.contains("admin.viewers: expected the name of a user"), "{said}");
}

#[test]
fn lists_and_spans_can_be_set_by_flags_too() {
    let case = Case::new("access.password_file = 'p'").set("admin.operators=ann,group staff");
    assert_eq!(case.settings().access.roles.operators.len(), 2);
    let silent =
        |after: &str| Case::new("").set(&format!("admin.silent_after={after}")).settings().admin.silent_after;
    assert_eq!((silent("0s"), silent("1h")), (None, Some(Duration::from_secs(3600))));
}

#[test]
fn a_password_file_in_which_nobody_ever_was_is_not_lost_though_the_page_has_users() {
    let case = Case::new("# all in flags");
    let [users, data] = ["users", "data"].map(|name| case.path(name).display().to_string());
    let hash = PasswordHash::create(b"x", &[1; SALT_BYTES]);
    let case = case.set(&format!("access.password_file={users}")).set(&format!("store.data_dir={data}"));
    let case = case.file("users", "\n").file("data/passwords", &format!("ann:{hash}\n"));
    let settings = case.settings();
    let in_force = |access: AccessConfig| ConfigTexts { access: access.texts, ..ConfigTexts::default() };
    let access = settings.read_access().unwrap();
    assert!(access.policy.users.as_ref().is_some_and(|users| users.len() == 1));
    let old = in_force(settings.read_access_after(&in_force(access)).unwrap());
    // Once somebody was in it, an empty one is lost.
    let case = case.file("users", &format!("bob:{hash}\n"));
    let old = in_force(settings.read_access_after(&old).unwrap());
    let _until_the_end = case.file("users", "\n");
    let said = settings.read_access_after(&old).unwrap_err().to_string();
    assert!(said.contains("/users: is empty: "), "{said}");
}
