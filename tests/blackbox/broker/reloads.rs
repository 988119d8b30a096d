//! What a reload takes up while clients are served, what it leaves as it is, and what it says about both.

use crate::broker::access::{NOT_AUTHORIZED, Place, passwd, reload};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, program, write_script};

const DEVICES: &str = "allow all %u/# user *\n";

#[test]
fn a_file_that_is_empty_at_the_moment_of_a_reload_cuts_nobody_off() {
    let place = Place::new().users_stored_with(&["ann"], &[]).rules("allow all #\n");
    let (options, folder) = place.options();
    let gateway = options.expect_error("was not reloaded").start_in(folder);
    let mut ann = Login::fresh(Version::V5, "a").user("ann", "ann").open(gateway.address()).unwrap();
    for name in ["passwords", "acl"] {
        let path = gateway.folder().join(name);
        let good = std::fs::read(&path).unwrap();
        std::fs::write(&path, "").unwrap();
        let refused = gateway.run(&["reload"]);
        assert_eq!(refused.status.code(), Some(2), "{}", refused.output);
        assert!(refused.output.contains(&format!("/{name}: is empty: ")), "{}", refused.output);
        assert!(ann.publish(&Message::new("a", "still here", 1)).unwrap() < 0x80);
        std::fs::write(&path, good).unwrap();
    }
    reload(&gateway);
    // Whoever takes the last user out means it.
    passwd(gateway.folder(), &["passwords", "ann", "--delete"], "");
    let done = gateway.run(&["reload"]);
    assert!(done.status.success(), "{}", done.output);
    assert!(done.output.contains("there are no users in it, so nobody can log in"), "{}", done.output);
}

#[test]
fn the_log_of_a_reload_names_its_sender_its_files_and_its_users_but_no_hash() {
    let (options, folder) = Place::new().users_stored_with(&["ann", "bob"], &[]).rules(DEVICES).options();
    let gateway = options.start_in(folder);
    let path = gateway.folder().join("passwords");
    let old = std::fs::read_to_string(&path).unwrap();
    let hash = old.lines().find_map(|line| line.strip_prefix("ann:")).unwrap();
    let guests: String = (10..35).map(|number| format!("guest-{number}:{hash}\n")).collect();
    std::fs::write(&path, format!("bob:{hash}\n{guests}")).unwrap();
    reload(&gateway);

    let line =
        gateway.await_line(&["tidegate::audit: the system user ", ") has reloaded: files changed (1): "]);
    let end = "guest-29 and 5 more; users removed (1): ann; new passwords (1): bob";
    assert!(line.contains("/passwords; users added (25): guest-10, ") && line.ends_with(end), "{line}");
    gateway.signal_reload();
    gateway.await_line(&["tidegate::audit: the signal SIGHUP has reloaded: no changed file was applied"]);
    assert!(!gateway.log().contains(hash));
}

#[test]
fn each_section_that_waits_for_a_start_is_called_by_its_own_name() {
    let gateway = GatewayOptions::new().config("# nothing yet\n").start();
    // Commands can reach it from now on.
    gateway.status();
    for (text, section) in [
        ("[queue]\nmessages_max = 7", "queue"),
        ("[[queue_rule]]\nclient = 'a*'\nmessages_max = 7", "queue_rule"),
        ("[[bridge_queue]]\nage_max = '7d'", "bridge_queue"),
        ("[[queue_def]]\nname = 'jobs'\nbind = ['jobs']", "queue_def"),
        ("[[topic_rule]]\nfilter = 'telemetry/#'\ndurability = 'relaxed'\nwithin = '1s'", "topic_rule"),
        ("[durability]\nhold = '100ms'", "durability"),
        ("[mqtt]\ncopy_per_subscription_id = false", "mqtt"),
        ("[store]\nlinger = '2s'", "store"),
        ("[limits]\nreceive_max = 7", "limits"),
    ] {
        std::fs::write(gateway.folder().join("tidegate.toml"), text).unwrap();
        let done = gateway.run(&["reload"]);
        assert_eq!(done.status.code(), Some(3), "{text}: {}", done.output);
        let said = format!("a restart is needed: {section}\n");
        assert!(done.output.contains(&said), "{text}: {}", done.output);
    }
}

#[test]
fn a_reload_names_only_the_changed_keys_that_need_a_restart() {
    let config = |age: &str, flag: bool| {
        format!(
            "[mqtt]\ncopy_per_subscription_id = {flag}\nreject_control_characters = {flag}\n\
             [[bridge_queue]]\nmessages_max = 7\nage_max = '{age}'"
        )
    };
    let gateway = GatewayOptions::new().config(&config("1d", false)).start();
    gateway.status();
    let reload_with = |text: String| {
        std::fs::write(gateway.folder().join("tidegate.toml"), text).unwrap();
        gateway.run(&["reload"]).output
    };

    let said = reload_with(config("7d", true));
    assert!(
        said.contains("keys that need it: bridge_queue.age_max, mqtt.copy_per_subscription_id\n"),
        "{said}"
    );

    let said = reload_with(config("24h", false));
    assert!(!said.contains("need"), "{said}");
}

#[test]
fn a_deny_that_a_user_gets_past_is_refused_until_it_is_moved() {
    const DENY: &str = "deny everything user bob\n";
    const ERROR: &str = "acl:2: this deny has no effect, because line 1 allows first; move it above line 1";
    let mut gateway = with_devices(&["ann", "bob"]);
    let may_publish =
        |gateway: &Gateway| ["ann", "bob"].map(|it| publishes(gateway, it, &format!("{it}/level")));

    assert!(refusal_of(&gateway, &[DEVICES, DENY]).contains(ERROR));
    assert_eq!(may_publish(&gateway), [true, true]);
    gateway.stop();
    for (refused, code) in [(gateway.run(&["check"]), 2), (gateway.second_process(), 1)] {
        assert!(refused.status.code() == Some(code) && refused.output.contains(ERROR), "{}", refused.output);
    }

    std::fs::write(gateway.folder().join("acl"), [DENY, DEVICES].concat()).unwrap();
    gateway.restart();
    assert_eq!(may_publish(&gateway), [true, false]);
}

#[test]
fn a_late_deny_is_refused_before_its_user_exists() {
    let gateway = with_devices(&["ann"]);
    for deny in ["deny everything user gone\n", "deny write firmware/#\n", "deny subscribe exactly #\n"] {
        let error = refusal_of(&gateway, &[DEVICES, deny]);
        assert!(
            error.contains("acl:2: this deny has no effect") && error.contains("above line 1"),
            "{error}"
        );

        std::fs::write(gateway.folder().join("acl"), [deny, DEVICES].concat()).unwrap();
        reload(&gateway);
    }
}

#[test]
fn a_late_deny_that_is_moved_as_advised_keeps_its_exception() {
    const APPENDED: &str = "allow write +/commands/# user ann\ndeny write +/commands/#\n";
    let gateway = with_devices(&["ann", "pump"]);
    let error = refusal_of(&gateway, &[DEVICES, APPENDED]);
    assert!(error.contains("move it above line 1 together with its exception in line 2"), "{error}");

    std::fs::write(gateway.folder().join("acl"), [APPENDED, DEVICES].concat()).unwrap();
    assert!(!gateway.run(&["reload"]).output.contains("acl:"));
    assert_eq!(["ann", "pump"].map(|user| publishes(&gateway, user, "pump/commands/valve")), [true, false]);
}

#[test]
fn a_late_lockout_is_told_to_move_up_or_to_spare_the_lines_of_its_user() {
    const RIGHT: &str = "allow write +/commands/# user ann\n";
    const DENY: &str = "deny everything user ann\n";
    let gateway = with_devices(&["ann"]);
    let error = refusal_of(&gateway, &[DEVICES, RIGHT, DENY]);
    for part in
        ["acl:3: ", "move it above line 1", "write `deny all # user ann` instead", "line 2 must stay above"]
    {
        assert!(error.contains(part), "{part}: {error}");
    }

    for (lines, may_command) in
        [([DENY, DEVICES, RIGHT], false), ([RIGHT, "deny all # user ann\n", DEVICES], true)]
    {
        std::fs::write(gateway.folder().join("acl"), lines.concat()).unwrap();
        assert!(!gateway.run(&["reload"]).output.contains("this deny"));
        let found = ["pump/commands/valve", "ann/level"].map(|topic| publishes(&gateway, "ann", topic));
        assert_eq!(found, [may_command, false]);
    }
}

/// A gateway with these users, and the ACL that `init` writes.
fn with_devices(users: &[&str]) -> Gateway {
    let (options, folder) = Place::new().users_stored_with(users, &[]).rules(DEVICES).options();
    let gateway = options.expect_error("was not reloaded").start_in(folder);
    gateway.status();
    gateway
}

/// What `reload` says of an ACL with these lines, which it must refuse.
fn refusal_of(gateway: &Gateway, lines: &[&str]) -> String {
    std::fs::write(gateway.folder().join("acl"), lines.concat()).unwrap();
    let refused = gateway.run(&["reload"]);
    assert_eq!(refused.status.code(), Some(2), "{}", refused.output);
    refused.output
}

fn publishes(gateway: &Gateway, user: &str, topic: &str) -> bool {
    let mut client = Login::fresh(Version::V5, user).user(user, user).open(gateway.address()).unwrap();
    client.publish(&Message::new(topic, "7", 1)).unwrap() != NOT_AUTHORIZED
}

#[test]
fn a_flaw_of_the_key_file_is_told_at_the_start_by_check_and_by_reload() {
    const WARNING: &str = "secret: this is a public or private key, but HS256";
    let key = rcgen::KeyPair::generate().unwrap().public_key_pem();
    let place = Place::new().file("secret", &format!("\u{feff}{}", key.replace('\n', "\r\n")));
    let gateway = place.config("[jwt]\nalgorithm = \"HS256\"\nkey_file = \"secret\"\n").start();

    gateway.await_line(&[WARNING]);
    for command in ["check", "reload"] {
        let done = gateway.run(&[command]);
        assert!(done.status.success() && done.output.contains(WARNING), "{}", done.output);
    }
}

#[test]
fn a_limit_that_the_system_has_lowered_is_no_change_of_the_configuration() {
    let folder = tempfile::tempdir().unwrap();
    let few = folder.path().join("with-few-descriptors");
    let script = format!("#!/bin/sh\nulimit -n 300\nexec '{}' \"$@\"\n", program().display());
    write_script(&few, &script);
    let gateway = GatewayOptions::new().config("# nothing yet\n").program(Some(few)).start();
    gateway.await_line(&["limits.connections_max is lowered to "]);
    reload(&gateway);
}

#[test]
fn a_reload_that_applies_no_file_says_that_nothing_has_changed() {
    let (options, folder) = Place::new().users_stored_with(&["ann"], &[]).options();
    let gateway = options.expect_error("was not reloaded").start_in(folder);
    for (name, text) in [("passwords", "no user\n"), ("tidegate.toml", "[limits]\nreceive_max = 0\n")] {
        std::fs::write(gateway.folder().join(name), text).unwrap();
        let refused = gateway.run(&["reload"]);
        assert_eq!(refused.status.code(), Some(2), "{}", refused.output);
        let end = "\nnothing has changed: the previous configuration stays in effect\n";
        assert!(refused.output.ends_with(end), "{}", refused.output);
    }
}

#[test]
fn the_session_of_a_deleted_user_goes_to_its_device_under_another_user() {
    let mut gateway = Place::new().users_stored_with(&["old", "older", "new"], &[]).start();
    let login = |id: &str, user: &str| Login::persistent(Version::V5, id).user(user, user);
    for (id, user) in [("pump", "old"), ("valve", "older")] {
        login(id, user).open(gateway.address()).unwrap().disconnect().unwrap();
        assert!(login(id, "new").clean(true).open(gateway.address()).is_err(), "its user exists");
        passwd(gateway.folder(), &["passwords", "-D", user], "");
    }
    assert!(gateway.run(&["reload"]).status.success());
    assert!(login("pump", "new").open(gateway.address()).unwrap().connack.session_present);
    gateway.kill();
    gateway.restart();
    assert!(!login("valve", "new").clean(true).open(gateway.address()).unwrap().connack.session_present);
}

#[test]
fn a_user_whose_line_is_invalid_keeps_its_session() {
    let (options, folder) = Place::new().users_stored_with(&["old", "new"], &[]).options();
    let mut gateway = options.expect_error("passwords").start_in(folder);
    let login = |user: &str| Login::persistent(Version::V5, "pump").user(user, user);
    login("old").open(gateway.address()).unwrap().disconnect().unwrap();
    let path = gateway.folder().join("passwords");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("old:", "old:damaged")).unwrap();
    gateway.kill();
    // With a copy, the start would not apply this file.
    std::fs::remove_file(gateway.folder().join("data/last-good")).unwrap();
    gateway.restart();
    Login::fresh(Version::V5, "other").user("new", "new").open(gateway.address()).unwrap();
    assert!(login("new").clean(true).open(gateway.address()).is_err());
}
