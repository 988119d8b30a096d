//! The changes that `passwd` makes to a file.

use tidegate_access::password::HashMemory;

use super::*;

fn set(lines: &mut Lines, text: &str, hash_options: HashOptions) -> ChangeCounts {
    lines.set_all(&batch(text.as_bytes(), false).unwrap().logins, hash_options).unwrap()
}

fn scram() -> HashOptions {
    HashOptions::Always(HashKind::Scram(NonZeroU32::new(scram::ITERATIONS_MIN).unwrap()))
}

fn users(lines: &Lines) -> Users {
    Users::parse(&lines.lines.join("\n")).unwrap()
}

impl Lines {
    fn scram(&self, user: &str) -> Option<NonZeroU32> {
        Some(users(self).find(user)?.scram()?.iterations())
    }
}

#[test]
fn a_file_stays_mosquittos_although_its_only_user_is_locked_out() {
    let line = |password: &str| {
        format!("ann:{}", NewPassword::typed(password.into()).mosquitto_hash(&Default::default()))
    };
    let folder = tempfile::tempdir().unwrap();
    let lines = Lines { lines: vec![line("one"), line("two")], found: None };
    assert!(is_file_of_mosquitto(&folder.path().join("passwords"), &lines));
}

fn is_password(users: &Users, user: &str, password: &str) -> bool {
    users.find(user).unwrap().verify(password.as_bytes(), &mut HashMemory::default())
}

#[test]
fn a_file_is_made_changed_and_keeps_its_other_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("passwords");
    let mut lines = Lines::read(&path).unwrap();
    assert_eq!(
        set(&mut lines, "ann:one", HashOptions::AsBefore),
        ChangeCounts { set: 1, ..ChangeCounts::default() }
    );
    lines.lines.insert(0, "# people".into());
    lines.write(&path).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    let mut lines = Lines::read(&path).unwrap();
    assert_eq!(set(&mut lines, "ann:two\nbob:three\n\ncarl:a:b\n", HashOptions::AsBefore).set, 3);
    lines.write(&path).unwrap();
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.starts_with("# people\nann:$argon2id$"), "{text}");
    let users = Users::parse(&text).unwrap();
    for (user, password) in [("ann", "two"), ("bob", "three"), ("carl", "a:b")] {
        assert!(is_password(&users, user, password), "{user}");
    }
    let mut lines = Lines::read(&path).unwrap();
    assert!(lines.remove("bob") && !lines.remove("bob"));
    lines.write(&path).unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing else is left");
}

#[test]
fn lines_for_scram_take_the_place_of_others_and_the_file_gets_one_secret() {
    let mut lines = Lines { lines: Vec::new(), found: None };
    for _ in 0..2 {
        let tally = set(&mut lines, "ann:one\nbob:two\n", scram());
        assert_eq!(tally, ChangeCounts { set: 2, ..ChangeCounts::default() }, "it was asked for");
    }
    set(&mut lines, "carl:three", HashOptions::AsBefore);
    assert_eq!(lines.lines.len(), 4);
    assert_eq!((lines.scram("carl"), lines.scram("dora")), (None, None));
    let users = users(&lines);
    assert_eq!(users.len(), 3);
    assert!(users.decoy_secret().is_some() && users.verifier("bob").is_some());
    assert!(is_password(&users, "ann", "one"));
}

#[test]
fn a_new_password_leaves_scram_with_who_had_it_until_it_is_taken_away() {
    let mut lines = Lines { lines: Vec::new(), found: None };
    let many = NonZeroU32::new(scram::ITERATIONS_MIN + 7).unwrap();
    set(&mut lines, "ann:one", HashOptions::Always(HashKind::Scram(many)));
    set(&mut lines, "bob:two", scram());
    let tally = set(&mut lines, "ann:new\ncarl:three", HashOptions::AsBefore);
    assert_eq!(tally, ChangeCounts { set: 2, kept_scram: 1, lost_scram: 0 });
    assert_eq!(tally.scram_suffix(false), "; SCRAM works as before for 1 of them");
    assert_eq!((lines.scram("ann"), lines.scram("carl")), (Some(many), None));
    assert!(is_password(&users(&lines), "ann", "new") && !is_password(&users(&lines), "ann", "one"));
    let tally = set(&mut lines, "ann:last\ncarl:four", HashOptions::Always(HashKind::Argon2));
    assert_eq!(tally, ChangeCounts { set: 2, kept_scram: 0, lost_scram: 1 });
    assert_eq!(tally.scram_suffix(true), "; SCRAM no longer works, --scram brings it back");
    assert!(lines.scram("ann").is_none() && lines.scram("bob").is_some());
}

#[test]
fn whoever_could_read_the_file_still_can_and_only_its_owner_can_write_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("passwords");
    fs::write(&path, "").unwrap();
    for (before, after) in [(0o666, 0o644), (0o600, 0o600), (0o640, 0o640), (0o400, 0o600)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(before)).unwrap();
        Lines::read(&path).unwrap().write(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, after, "{before:o}");
    }
}

#[test]
fn what_is_no_password_file_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config.toml");
    fs::write(&path, "[limits]\n").unwrap();
    let error = Lines::read(&path).err().unwrap().to_string();
    assert!(error.contains("config.toml:1: expected USER:HASH"), "{error}");
}
