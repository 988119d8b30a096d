//! A gateway that has run comes back on its last good files, and a refused file blocks no revocation.

mod own_files;
mod random_passwords;
mod taken_ports;

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use crate::admin::web_access::{OURS, Site};
use crate::broker::access::{NOT_AUTHORIZED, Place, passwd, reload};
use crate::harness::strace::Strace;
use crate::harness::{Ca, Gateway, GatewayOptions, Login, Message, Version, free_port};

const DEVICES: &str = "allow all %u/# user *\n";
const TYPO: &str = "[limits]\nconections_max = 50\n";
const COPY: &str = "data/last-good";

/// The operator `ann`, and devices. Each user has its name as its password.
fn place() -> Place {
    let place = Place::new().users_stored_with(&["ann", "one", "two", "three"], &[]);
    place.rules(DEVICES).config("[admin]\noperators = ['ann']\n")
}

fn with_refusals(options: GatewayOptions) -> GatewayOptions {
    options.expect_error("reload_failed")
}

fn start(place: Place) -> Site {
    let (options, folder) = place.options();
    fs::create_dir(folder.path().join("conf.d")).unwrap();
    let site = Site::start_in(with_refusals(options), folder, None);
    site.gateway.status();
    site
}

fn write(gateway: &Gateway, name: &str, text: &str) {
    fs::write(gateway.folder().join(name), text).unwrap();
}

fn login(user: &str) -> Login {
    Login::fresh(Version::V5, user).user(user, user)
}

/// Whether each device may publish below its name.
fn publishers(gateway: &Gateway) -> [bool; 3] {
    ["one", "two", "three"].map(|user| {
        let reading = Message::new(&format!("{user}/level"), "7", 1);
        login(user).open(gateway.address()).is_ok_and(|mut client| client.publish(&reading).unwrap() < 0x80)
    })
}

fn shows_failure(gateway: &Gateway) -> bool {
    gateway.get("/api/v1/overview").1.contains("reload_failed")
}

fn cut_power(gateway: &mut Gateway) {
    gateway.kill();
    gateway.restart();
}

/// What `reload` says, which must fail.
fn refused_reload(gateway: &Gateway) -> String {
    let refused = gateway.run(&["reload"]);
    assert_eq!(refused.status.code(), Some(2), "{}", refused.output);
    refused.output.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn after_a_power_cut_the_gateway_runs_despite_a_refused_file_of_any_kind_and_tells() {
    let Site { mut gateway, .. } = start(place());
    write(&gateway, "conf.d/new.toml", "# nothing yet\n");
    for (name, wrong) in
        [("conf.d/new.toml", TYPO), ("acl", "alow read #\n"), ("acl", "\0\0"), ("passwords", "")]
    {
        let good = fs::read_to_string(gateway.folder().join(name)).unwrap();
        write(&gateway, name, wrong);
        let logged = gateway.log_bytes();
        cut_power(&mut gateway);

        assert_eq!((publishers(&gateway), shows_failure(&gateway)), ([true; 3], true), "{name}");
        let checked = gateway.run(&["check"]);
        assert!(checked.status.code() == Some(2) && checked.output.contains(name), "{}", checked.output);
        assert!(gateway.log_from(logged).lines().any(|it| it.contains("reload_failed") && it.contains(name)));

        write(&gateway, name, &good);
        reload(&gateway);
        assert!(!shows_failure(&gateway), "{name}");
    }
}

#[test]
fn a_mistake_in_the_configuration_hides_none_in_the_acl() {
    let Site { mut gateway, .. } = start(place());
    write(&gateway, "conf.d/new.toml", TYPO);
    write(&gateway, "acl", "alow read #\n");
    let reloaded = refused_reload(&gateway);
    let logged = gateway.log_bytes();
    cut_power(&mut gateway);

    for said in [reloaded, gateway.log_from(logged), gateway.run(&["status"]).output] {
        assert!(said.contains("new.toml:") && said.contains("acl:1"), "{said}");
    }
}

#[test]
fn after_a_clean_stop_each_new_mistake_fails_one_start() {
    let Site { mut gateway, .. } = start(place());
    for _ in 0..2 {
        assert!(gateway.stop().success());
        for key in ["conections_max", "connections_mx"] {
            write(&gateway, "conf.d/new.toml", &format!("limits.{key} = 50"));
            let failed = gateway.second_process();
            assert!(failed.status.code() == Some(1) && failed.output.contains(key), "{}", failed.output);
        }
        gateway.restart();
        assert_eq!(publishers(&gateway), [true; 3]);
    }
}

#[test]
fn without_a_copy_that_can_be_trusted_a_refused_start_ends_with_code_2() {
    let Site { mut gateway, .. } = start(place());
    gateway.kill();
    write(&gateway, "conf.d/new.toml", TYPO);
    write(&gateway, "other.toml", TYPO);
    let [other, data] = ["other.toml", "data"].map(|name| gateway.folder().join(name).display().to_string());
    let on_other_file =
        crate::harness::run_program(&["run", "-c", &other, "--data-dir", &data], gateway.folder());
    assert_eq!(on_other_file.status.code(), Some(2), "{}", on_other_file.output);
    assert!(on_other_file.output.contains("is ignored"), "{}", on_other_file.output);

    let copy = gateway.folder().join(COPY);
    let assert_refused = |ending: &str| {
        write(&gateway, "second.txt", "");
        let failed = gateway.second_process();
        let said = failed.output.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(failed.status.code() == Some(2) && said.contains("conections_max"), "{said}");
        assert!(said.ends_with(ending) && said.contains("is ignored") == copy.exists(), "{said}");
    };
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o666)).unwrap();
    assert_refused("with mode 600");
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o600)).unwrap();
    write(&gateway, COPY, "[[config");
    assert_refused("it is damaged");
    fs::remove_file(&copy).unwrap();
    assert_refused("");
}

#[test]
fn a_start_on_sound_files_warns_of_a_copy_that_it_could_not_have_used() {
    let Site { mut gateway, .. } = start(place());
    cut_power(&mut gateway);
    assert!(!gateway.log().contains("is ignored"));

    fs::set_permissions(gateway.folder().join(COPY), fs::Permissions::from_mode(0o660)).unwrap();
    cut_power(&mut gateway);
    gateway.await_line(&["WARN", "last-good", "is ignored", "mode 600"]);
}

#[test]
fn revocations_pass_refused_files_and_hold_after_power_cuts() {
    let mut site = start(place());
    write(&site.gateway, "conf.d/new.toml", TYPO);
    write(&site.gateway, "acl", &format!("deny everything user one\n{DEVICES}"));
    let said = refused_reload(&site.gateway);
    assert!(said.contains("conections_max") && said.contains(": the password file, the ACL. "), "{said}");
    assert_eq!(publishers(&site.gateway), [false, true, true]);

    write(&site.gateway, "acl", "alow read #\n");
    passwd(site.gateway.folder(), &["passwords", "-D", "two"], "");
    assert!(refused_reload(&site.gateway).contains("applied all the same: the password file. "));
    assert_eq!(publishers(&site.gateway), [false, false, true]);

    let good = fs::read_to_string(site.gateway.folder().join("passwords")).unwrap();
    write(&site.gateway, "passwords", "a block of another file\n");
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    let (code, _, body) = site.ask("DELETE /api/v1/users/three", &[&ann, OURS], "");
    assert!(code == 200 && body.contains(r#""trouble":null"#), "{body}");
    assert_eq!(publishers(&site.gateway), [false; 3]);

    for passwords in ["", &good] {
        write(&site.gateway, "passwords", passwords);
        cut_power(&mut site.gateway);
        assert_eq!(publishers(&site.gateway), [false; 3]);
        login("ann").open(site.gateway.address()).unwrap();
    }
}

#[test]
fn a_reload_names_an_invalid_line_beside_a_refused_file_and_applies_the_other_lines() {
    let Site { gateway, .. } = start(place());
    let mut stolen = login("one").open(gateway.address()).unwrap();
    passwd(gateway.folder(), &["passwords", "-D", "two"], "");
    let passwords = fs::read_to_string(gateway.folder().join("passwords")).unwrap();
    write(&gateway, "passwords", &format!("one:*\n{passwords}"));
    write(&gateway, "conf.d/new.toml", TYPO);

    let said = refused_reload(&gateway);
    assert!(said.contains("conections_max") && said.contains("passwords:1: user \"one\""), "{said}");
    assert_eq!(stolen.closed_because().unwrap(), Some(NOT_AUTHORIZED));
    assert_eq!(publishers(&gateway), [false, false, true]);
}

#[test]
fn a_bad_certificate_blocks_no_revocation() {
    let url = format!("mqtts://127.0.0.1:{}", free_port());
    let certificates = tempfile::tempdir().unwrap();
    let (cert_file, key_file) = Ca::new("the site").sign("server", certificates.path());
    let listener =
        format!("[[listener]]\nurl = '{url}'\ncert_file = {cert_file:?}\nkey_file = {key_file:?}\n");
    let (options, folder) = place().config(&listener).options();
    let gateway = with_refusals(options).listen(&url).start_in(folder);
    gateway.status();

    fs::write(cert_file, "no certificate").unwrap();
    passwd(gateway.folder(), &["passwords", "-D", "one"], "");
    let said = refused_reload(&gateway);
    assert!(said.contains("server.pem") && said.contains("the configuration, the password file"), "{said}");
    assert_eq!((publishers(&gateway), shows_failure(&gateway)), ([false, true, true], true));
}

#[test]
fn an_acl_that_needs_a_restart_blocks_no_revocation() {
    let Site { gateway, .. } = start(place());
    let listener = format!("[[listener]]\nurl = 'mqtt://{}'\nname = 'hall'\n", gateway.address());
    write(&gateway, "conf.d/new.toml", &listener);
    write(&gateway, "acl", "allow all # listener hall\n");
    passwd(gateway.folder(), &["passwords", "-D", "one"], "");

    assert!(refused_reload(&gateway).contains("restart the gateway"));
    assert_eq!((publishers(&gateway), shows_failure(&gateway)), ([false, true, true], false));
    assert!(gateway.get("/api/v1/overview").1.contains("restart_needed"));
}

#[test]
fn a_listener_does_not_open_before_the_acl_that_is_to_guard_it() {
    let Site { mut gateway, .. } =
        start(Place::new().users_stored_with(&["ann"], &[]).rules("allow all #\n"));
    let listener = format!("[[listener]]\nurl = 'mqtt://{}'\nallow_anonymous = true\n", gateway.address());
    write(&gateway, "conf.d/new.toml", &listener);
    write(&gateway, "acl", "allow all # user *\nalow read public/# anonymous\n");
    let answer = |gateway: &Gateway| {
        Login::fresh(Version::V5, "stranger").ask(gateway.address()).unwrap().connack.reason
    };

    refused_reload(&gateway);
    assert_eq!(answer(&gateway), NOT_AUTHORIZED);
    cut_power(&mut gateway);
    assert_eq!(answer(&gateway), NOT_AUTHORIZED);

    write(&gateway, "acl", "allow all # user *\n");
    reload(&gateway);
    assert_eq!(answer(&gateway), 0);
}

#[test]
fn a_copy_that_cannot_be_written_is_deleted_and_revocations_go_on_without_it() {
    let Site { gateway, .. } = start(place());
    let copy = gateway.folder().join(COPY);
    let Some(full_disk) = Strace::attach(&gateway, &["-e", "inject=/^rename:error=ENOSPC"]) else { return };
    passwd(gateway.folder(), &["passwords", "-D", "one"], "");
    reload(&gateway);
    gateway.await_line(&["last-good", "cannot be written"]);
    assert!(!copy.exists());

    write(&gateway, "conf.d/new.toml", TYPO);
    passwd(gateway.folder(), &["passwords", "-D", "two"], "");
    refused_reload(&gateway);
    assert_eq!(publishers(&gateway), [false, false, true]);

    drop(full_disk);
    refused_reload(&gateway);
    assert!(copy.exists());
}

#[test]
fn the_secrets_of_the_copy_are_in_no_backup_and_no_support_bundle() {
    const SECRET: &str = "a-password-of-the-uplink";
    let bridge = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\nusername = 'site'\n\
         password = '{SECRET}'\nout = [{{ filter = '#' }}]\n",
        free_port()
    );
    let Site { gateway, .. } = start(place().config(&bridge));
    let copy = gateway.folder().join(COPY);
    assert!(fs::read_to_string(&copy).unwrap().contains(SECRET));
    assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let [backup, bundle] = ["backup.db", "bundle.tar.gz"].map(|name| gateway.folder().join(name));
    assert!(gateway.run(&["store", "backup", backup.to_str().unwrap()]).status.success());
    assert!(gateway.run(&["support", bundle.to_str().unwrap()]).status.success());
    let mut handed_on = fs::read(backup).unwrap();
    flate2::read::GzDecoder::new(fs::File::open(bundle).unwrap()).read_to_end(&mut handed_on).unwrap();
    assert!(!String::from_utf8_lossy(&handed_on).contains(SECRET));
}

#[test]
fn the_change_of_a_user_applies_no_acl_that_is_being_edited() {
    let mut site = start(place());
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    let is_acl_changed = |site: &Site| {
        let (_, body) = site.gateway.get("/api/v1/users");
        serde_json::from_str::<Value>(&body).unwrap()["acl_changed"].as_bool().unwrap()
    };
    let mut stolen = login("one").open(site.gateway.address()).unwrap();
    assert!(!is_acl_changed(&site));

    write(&site.gateway, "acl", "allow all %u/# user two\n");
    assert_eq!(site.ask("DELETE /api/v1/users/one", &[&ann, OURS], "").0, 200);
    assert_eq!(stolen.closed_because().unwrap(), Some(NOT_AUTHORIZED));
    assert_eq!((publishers(&site.gateway), is_acl_changed(&site)), ([false, true, true], true));
    assert!(!shows_failure(&site.gateway));

    // The copy has the deletion, and the ACL in force.
    for name in ["acl", "data/passwords"] {
        write(&site.gateway, name, "");
    }
    cut_power(&mut site.gateway);
    assert_eq!(publishers(&site.gateway), [false, true, true]);
}
