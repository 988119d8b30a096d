//! Whom the operator has not admitted stays out, and `check` and `why` name the reason.

use std::fs;

use serde_json::json;

use crate::admin::web_access::{OURS, Site};
use crate::broker::access::{NOT_AUTHORIZED, Place, SECRET, reload, token};
use crate::harness::{Gateway, Login, Message, Version, free_port, pages, run_program};

const CONSENT: &str = "allow_anonymous_remote = 'yes, anyone who reaches this address may connect'\n";
const TOKENS: &str = "[jwt]\nalgorithm = 'HS256'\nkey_file = 'secret'\nacl_claim = 'acl'\n";

fn login(user: &str) -> Login {
    Login::fresh(Version::V5, user).user(user, user)
}

fn gets_in(gateway: &Gateway, login: &Login) -> bool {
    login.ask(gateway.address()).unwrap().connack.reason == 0
}

/// The exit code and the output of `check`.
fn check(place: Place) -> (Option<i32>, String) {
    let (_, folder) = place.write_config().options();
    let [config, data] = ["tidegate.toml", "data"].map(|name| folder.path().join(name).display().to_string());
    let done = run_program(&["check", "--config", &config, "--data-dir", &data], folder.path());
    (done.status.code(), done.output)
}

#[test]
fn a_viewer_is_no_client_until_the_line_that_why_gives_names_it() {
    const LINE: &str = "allow read # user bob";
    let place = Place::new().users_stored_with(&["ann", "bob"], &[]).rules("allow all # user *\n");
    let gateway = place.config("[admin]\noperators = ['ann']\nviewers = ['ann', 'bob']\n").start();
    assert_eq!(["ann", "bob"].map(|user| gets_in(&gateway, &login(user))), [true, false]);
    assert!(gateway.run(&["check"]).output.contains("viewers without MQTT and STOMP: bob\n"));
    let why = gateway.run(&["why", "bob"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(why.contains("only a viewer") && why.contains(LINE), "{why}");

    let acl = gateway.folder().join("acl");
    fs::write(&acl, LINE).unwrap();
    reload(&gateway);
    let mut bob = login("bob").open(gateway.address()).unwrap();

    fs::write(&acl, format!("{LINE}\nallow all # user *\n")).unwrap();
    reload(&gateway);
    assert_eq!(bob.publish(&Message::new("valve/set", "open", 1)).unwrap(), NOT_AUTHORIZED);

    fs::write(&acl, "deny read doors/# user bob\nallow all # user *\n").unwrap();
    reload(&gateway);
    assert_eq!(bob.closed_because().unwrap(), Some(NOT_AUTHORIZED));
}

#[test]
fn without_an_acl_file_a_token_needs_its_claim() {
    let gateway = Place::new().file("secret", SECRET).config(TOKENS).start();
    let with = |claims| Login::fresh(Version::V5, "meter").user("meter", token("meter", 600, claims));
    assert!(gets_in(&gateway, &with(r#","acl":{"pub":["meter/#"]}"#)));
    assert!(!gets_in(&gateway, &with(r#","ACL":{"pub":["meter/#"]}"#)));
    gateway.await_line(&["meter", "lacks the claim"]);
}

#[test]
fn a_default_without_an_acl_is_refused_unless_it_denies_what_tokens_do_not_allow() {
    let listener = format!("[[listener]]\nurl = 'mqtt://127.0.0.1:{}'\n", free_port());
    for (default, more, code) in [
        ("deny", listener.clone(), 2),
        ("deny", format!("{TOKENS}{listener}"), 0),
        ("allow", format!("{TOKENS}{listener}"), 2),
        ("deny", format!("{TOKENS}{listener}allow_anonymous = true\n"), 2),
    ] {
        let place = Place::new().file("secret", SECRET).config(&format!("default = '{default}'\n{more}"));
        let (found, said) = check(place);
        assert_eq!((found, said.contains(": access.default: ")), (Some(code), code != 0), "{more}: {said}");
    }
}

#[test]
fn allow_anonymous_false_beats_the_consent() {
    let url = format!("mqtt://127.0.0.1:{}", free_port());
    let place = Place::new().users_stored_with(&["ann"], &[]);
    let (options, folder) = place.config(&format!("[[listener]]\nurl = '{url}'\n{CONSENT}")).options();
    let gateway = options.listen(&url).start_in(folder);
    let address = url.trim_start_matches("mqtt://").parse().unwrap();
    let stranger = Login::fresh(Version::V5, "stranger");
    let mut before = stranger.open(address).unwrap();

    let closing = format!("[[listener]]\nurl = '{url}'\nallow_anonymous = false\n");
    fs::create_dir(gateway.folder().join("conf.d")).unwrap();
    fs::write(gateway.folder().join("conf.d/close.toml"), closing).unwrap();
    assert!(gateway.run(&["reload"]).status.success());
    assert_eq!(before.closed_because().unwrap(), Some(NOT_AUTHORIZED));
    assert_eq!(stranger.ask(address).unwrap().connack.reason, NOT_AUTHORIZED);
    login("ann").open(address).unwrap();
}

#[test]
fn a_deny_for_all_topics_takes_a_queue_from_a_connected_worker() {
    let gateway = Place::new().users_stored_with(&["ann", "eve"], &[]).rules("allow everything\n").start();
    let [mut ann, mut eve] = ["ann", "eve"].map(|user| login(user).open(gateway.address()).unwrap());
    eve.subscribe("$queue/jobs", 1).unwrap();

    fs::write(gateway.folder().join("acl"), "deny all # user eve\nallow everything\n").unwrap();
    reload(&gateway);
    assert!(gateway.run(&["check"]).output.contains("closes named queues too: "));
    let job = Message::new("$queue/jobs", "job", 1);
    assert_eq!(eve.publish(&job).unwrap(), NOT_AUTHORIZED);
    assert!(ann.publish(&job).unwrap() < 0x80);
    ann.subscribe("$queue/jobs", 1).unwrap();
    assert_eq!(ann.message().unwrap().topic, "$queue/jobs");
}

#[test]
fn a_damaged_password_file_of_the_web_ui_brings_no_deleted_user_back() {
    let place =
        Place::new().users_stored_with(&["ann", "pump"], &[]).config("[admin]\noperators = ['ann']\n");
    let (options, folder) = place.options();
    let mut site = Site::start_in(options.expect_error("reload_failed"), folder, None);
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    assert_eq!(site.ask("DELETE /api/v1/users/pump", &[&ann, OURS], "").0, 200);

    let file = site.gateway.folder().join("data/passwords");
    let whole = fs::read_to_string(&file).unwrap();
    let damaged = [
        String::new(),
        "\0".repeat(whole.len()),
        whole.replace("\npump:!", "\0\0\0"),
        whole.replace(":!", ""),
    ];
    for text in &damaged {
        fs::write(&file, text).unwrap();
        assert_eq!(site.gateway.run(&["reload"]).status.code(), Some(2), "{text:?}");
        assert!(!gets_in(&site.gateway, &login("pump")));
    }

    for text in &damaged {
        site.gateway.kill();
        fs::write(&file, text).unwrap();
        site.gateway.restart();
        assert_eq!(["ann", "pump"].map(|user| gets_in(&site.gateway, &login(user))), [true, false]);
    }

    site.gateway.stop();
    fs::remove_file(site.gateway.folder().join("data/last-good")).unwrap();
    for text in &damaged {
        fs::write(&file, text).unwrap();
        let refused = site.gateway.second_process();
        assert!(refused.status.code() == Some(2) && refused.output.contains("Restore"), "{}", refused.output);
    }
}

#[test]
fn each_acl_of_the_manual_loads() {
    let is_rule = |line: &&str| ["allow ", "deny ", "group "].iter().any(|word| line.starts_with(word));
    let mut seen = 0;
    for page in pages() {
        for block in page.blocks().filter(|block| block.language == "text") {
            let rules: Vec<_> = block.text.lines().filter(is_rule).collect();
            if rules.is_empty() {
                continue;
            }
            seen += 1;

            let mut place = Place::new().users_stored_with(&["ann", "bob"], &[]).rules(&rules.join("\n"));
            for name in ["local", "open"] {
                let url = format!("mqtt://127.0.0.1:{}", free_port());
                place = place.config(&format!("[[listener]]\nurl = '{url}'\nname = '{name}'\n{CONSENT}"));
            }
            let (code, said) = check(place);
            assert_eq!(code, Some(0), "{}: {rules:?}: {said}", page.name);
        }
    }
    assert!(seen >= 2, "only {seen} ACLs found: the pages are read in a wrong way");
}
