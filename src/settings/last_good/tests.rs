//! Which files apply when some are refused, and what becomes of the copy.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use tidegate_access::password::{PasswordHash, SALT_BYTES};

use super::*;
use crate::{Environment, FlagOverrides, load};

const CONFIG: &str = "[store]\ndata_dir = 'data'\n[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n";
const TYPO: &str = "[limits]\nconections_max = 50\n";
const DEVICES: &str = "allow all %u/# user *\n";
const LATE_DENY: &str = "allow all %u/# user *\ndeny everything user pump\n";

struct Site(tempfile::TempDir);

impl Site {
    /// With the users `ann` and `pump`, and one rule.
    fn new() -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        site.write("t.toml", CONFIG);
        site.write("conf.d/limits.toml", "limits.receive_max = 7");
        site.write("passwords", &users(&["ann", "pump"]));
        site.write("acl", DEVICES);
        fs::create_dir(site.path("data")).unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn load(&self, stand_ins: &ConfigTexts) -> Result<LoadedConfig, SettingsError> {
        let environment = Environment { stand_ins: stand_ins.clone(), ..Environment::default() };
        load(Some(&self.path("t.toml")), &environment, &FlagOverrides::default())
    }

    fn start(&self, copy: Option<&ConfigTexts>) -> Result<AcceptedConfig, SettingsError> {
        let loader = LastGoodLoader { load: &|stand_ins| self.load(stand_ins), check: &|_, _| Ok(()) };
        loader.accept_at_start(self.load(&ConfigTexts::default()), copy)
    }

    fn texts(&self) -> ConfigTexts {
        self.start(None).unwrap().texts
    }
}

fn users(names: &[&str]) -> String {
    static HASH: std::sync::LazyLock<String> =
        std::sync::LazyLock::new(|| PasswordHash::create(b"x", &[1; SALT_BYTES]));
    names.iter().map(|name| format!("{name}:{}\n", *HASH)).collect()
}

/// `limits.receive_max`, the number of users, and the number of rules.
fn figures(accepted: &AcceptedConfig) -> [usize; 3] {
    let access = &accepted.access;
    let receive_max = accepted.loaded.settings.limits.receive_max as usize;
    [receive_max, access.policy.users.as_ref().unwrap().len(), access.rules.rules.as_ref().unwrap().len()]
}

#[test]
fn a_refused_file_stays_as_it_was_and_the_configuration_waits_for_the_others() {
    let cut = users(&["ann"]) + "pump:$argon2id$v=19";
    type Edits<'a> = &'a [(&'a str, &'a str)];
    let cases: [(Edits<'_>, [usize; 3]); 10] = [
        (&[], [9, 1, 2]),
        (&[("t.toml", TYPO)], [7, 1, 2]),
        (&[("t.toml", "\0\0\0")], [7, 1, 2]),
        (&[("conf.d/new.toml", TYPO)], [7, 1, 2]),
        (&[("acl", "alow read #")], [7, 1, 1]),
        (&[("acl", LATE_DENY)], [7, 1, 1]),
        (&[("acl", "\n")], [7, 1, 1]),
        (&[("passwords", "")], [7, 2, 2]),
        (&[("passwords", &cut)], [7, 2, 2]),
        (&[("t.toml", ""), ("passwords", "\0"), ("acl", "\0")], [7, 2, 1]),
    ];
    for (mistakes, expected) in cases {
        let site = Site::new();
        let last_good = site.texts();
        site.write("conf.d/limits.toml", "limits.receive_max = 9");
        site.write("passwords", &users(&["ann"]));
        site.write("acl", &format!("{DEVICES}allow read time/#\n"));
        for (name, text) in mistakes {
            site.write(name, text);
        }

        let accepted = site.start(Some(&last_good)).unwrap();
        assert_eq!(figures(&accepted), expected, "{mistakes:?}");
        assert_eq!(accepted.rejection.is_some(), !mistakes.is_empty(), "{mistakes:?}");
        assert_eq!(figures(&site.start(Some(&accepted.texts)).unwrap()), expected, "again: {mistakes:?}");
    }
}

#[test]
fn an_invalid_line_holds_back_no_removal_and_no_other_file() {
    for (passwords, left) in [
        (users(&["ann"]) + "pump:*", 1),
        (users(&["ann"]) + "bob:$argon2id$v=19\n", 1),
        (users(&["ann"]) + "a stray line\n", 1),
        (users(&["ann", "pump"]) + &users(&["pump"]).replace("$AQEB", "$AgEB"), 1),
        (users(&["ann"]) + &users(&["bob"]).replace("m=7168", "m=65536"), 1),
        ("pump:*\n".to_owned(), 0),
    ] {
        let site = Site::new();
        let last_good = site.texts();
        site.write("conf.d/limits.toml", "limits.receive_max = 9");
        site.write("passwords", &passwords);

        for copy in [Some(&last_good), None] {
            let accepted = site.start(copy).unwrap();
            assert_eq!(figures(&accepted), [9, left, 1], "{passwords}");
            assert_eq!((accepted.invalid_users.len(), &accepted.rejection), (1, &None), "{passwords}");
            assert_eq!(accepted.loaded.settings.read_access().err(), first_lockout(accepted.invalid_users));
        }
    }
}

#[test]
fn without_a_copy_a_damaged_password_file_stops_the_start_only_if_no_user_is_left() {
    let site = Site::new();
    site.write("passwords", &(users(&["ann"]) + "pump:$argon2id$v=19"));
    let first = site.texts();
    assert_eq!(figures(&site.start(Some(&first)).unwrap()), [7, 1, 1]);

    site.write("passwords", "a block of another file\n");
    assert!(site.start(None).is_err());
}

#[test]
fn a_cut_file_of_the_web_ui_forgets_no_deletion() {
    for cut in ["eve", "eve:", "eve:$argon2id$v=19"] {
        let site = Site::new();
        site.write("data/passwords", &(users(&["eve"]) + "pump:!\n"));
        let last_good = site.texts();
        site.write("data/passwords", cut);
        let users = site.start(Some(&last_good)).unwrap().access.policy.users.unwrap();
        assert_eq!(users.names(), ["ann", "eve"], "{cut}");
    }
}

#[test]
fn a_deletion_in_the_web_ui_outlasts_a_password_file_with_an_invalid_line() {
    for cut in ["pu", "pump:", "pump:$argon2id\n"] {
        let site = Site::new();
        site.write("data/passwords", "pump:!\n");
        let mut last_good = site.texts();
        for passwords in [users(&["ann", "pump"]), users(&["ann"]) + cut, users(&["ann", "pump"])] {
            site.write("passwords", &passwords);
            let accepted = site.start(Some(&last_good)).unwrap();
            crate::reconcile_passwords(&site.path("data/passwords"), &accepted.texts.access).unwrap();

            let users = accepted.access.policy.users.unwrap();
            let is_invalid = !accepted.invalid_users.is_empty();
            assert!(users.is_deleted("pump") || (is_invalid && users.lockout("pump").is_some()), "{cut}");
            last_good = accepted.texts;
        }
    }
}

#[test]
fn a_gateway_starts_although_all_of_its_files_are_gone() {
    let site = Site::new();
    let last_good = site.texts();
    fs::remove_dir_all(site.path("")).unwrap();
    assert_eq!(figures(&site.start(Some(&last_good)).unwrap()), [7, 2, 1]);
}

#[test]
fn a_deletion_in_the_web_ui_outlasts_damage_of_either_password_file() {
    for damaged in ["passwords", "data/passwords"] {
        let site = Site::new();
        site.write("data/passwords", &(users(&["eve"]) + "pump:!\n"));
        let last_good = site.texts();
        site.write(damaged, "a block of another file\n");
        let accepted = site.start(Some(&last_good)).unwrap();

        let mut names = accepted.access.policy.users.as_ref().unwrap().names();
        names.sort_unstable();
        assert_eq!(names, ["ann", "eve"], "{damaged}");
    }
}

#[test]
fn a_missing_key_for_tokens_blocks_no_revocation() {
    let site = Site::new();
    site.write("conf.d/jwt.toml", "[jwt]\nalgorithm = 'HS256'\nkey_file = '../key'\n");
    site.write("key", &"0123456789abcdef".repeat(4));
    let in_force = site.texts();
    fs::remove_file(site.path("key")).unwrap();
    site.write("passwords", &users(&["ann"]));

    let accepted = site.start(Some(&in_force)).unwrap();
    assert_eq!((figures(&accepted), accepted.kept), ([7, 1, 1], Some(vec![AccessFile::TokenKey])));
}

#[test]
fn a_change_of_users_applies_no_other_file() {
    let site = Site::new();
    let in_force = site.texts();
    site.write("conf.d/limits.toml", "limits.receive_max = 9");
    site.write("passwords", &users(&["ann"]));
    site.write("acl", "# nobody");

    let loader = LastGoodLoader { load: &|stand_ins| site.load(stand_ins), check: &|_, _| Ok(()) };
    let accepted = loader.accept_users(&in_force).unwrap();
    assert_eq!((figures(&accepted), accepted.rejection), ([7, 1, 1], None));
}

#[test]
fn the_acl_on_disk_stands_in_for_a_missing_copy_only_where_a_gateway_has_run() {
    let site = Site::new();
    site.write("acl", LATE_DENY);
    assert!(site.start(None).unwrap_err().to_string().contains("this deny has no effect"));

    site.write("data/tidegate.db", "");
    let first = site.start(None).unwrap();
    let second = site.start(Some(&first.texts)).unwrap();
    for accepted in [first, second] {
        assert_eq!((figures(&accepted), accepted.rejection.is_some()), ([7, 2, 2], true));
    }

    site.write("acl", "alow read #");
    assert!(site.start(None).is_err());
}

#[test]
fn an_invalid_line_that_a_first_start_has_skipped_blocks_no_later_acl() {
    let site = Site::new();
    site.write("passwords", &(users(&["ann"]) + "bob:plain\n"));
    let first = site.start(None).unwrap();
    assert_eq!((first.invalid_users.len(), &first.rejection), (1, &None));

    site.write("acl", &format!("deny everything user ann\n{DEVICES}"));
    assert_eq!(figures(&site.start(Some(&first.texts)).unwrap()), [7, 1, 2]);
}

#[test]
fn the_copy_is_read_back_whole_and_written_only_if_it_differs() {
    use std::os::unix::fs::MetadataExt;

    let site = Site::new();
    site.write("acl", "# '''\"\"\" \\ \u{7f}\u{1b} ü\r\n\nallow read # user \"a b\"");
    let path = site.path("data/last-good");
    let inode_after =
        |texts: &ConfigTexts| copy::keep(texts, &path).map(|()| path.metadata().unwrap().ino()).unwrap();

    let first = inode_after(&site.texts());
    assert_eq!(copy::read(&path), Some(site.texts()));
    assert_eq!(inode_after(&site.texts()), first);
    site.write("acl", DEVICES);
    assert_ne!(inode_after(&site.texts()), first);
    assert_eq!(fs::read_dir(site.path("data")).unwrap().count(), 1);
}

#[test]
fn a_copy_that_others_can_reach_is_not_trusted() {
    let site = Site::new();
    let path = site.path("data/last-good");
    copy::keep(&site.texts(), &path).unwrap();
    std::os::unix::fs::symlink(&path, site.path("link")).unwrap();
    assert_eq!(copy::read(&site.path("link")), None);

    fs::set_permissions(&path, fs::Permissions::from_mode(0o620)).unwrap();
    assert_eq!(copy::read(&path), None);
}

#[test]
fn a_copy_that_cannot_follow_the_texts_in_force_is_deleted() {
    use std::os::unix::ffi::OsStrExt;

    let site = Site::new();
    let path = site.path("data/last-good");
    let not_in_toml = file_text(Path::new(std::ffi::OsStr::from_bytes(b"/\xff")), "#");
    let unwritable = ConfigTexts { config: vec![not_in_toml], ..site.texts() };
    let of_mosquitto = ConfigTexts { is_mosquitto_conf: true, ..site.texts() };
    for (texts, is_ok) in [(unwritable, false), (of_mosquitto, true), (ConfigTexts::default(), true)] {
        copy::keep(&site.texts(), &path).unwrap();
        assert_eq!((copy::keep(&texts, &path).is_ok(), path.exists()), (is_ok, false));
    }
}
