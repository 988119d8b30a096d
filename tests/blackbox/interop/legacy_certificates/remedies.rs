//! What a rejection advises works as it is printed.

use std::process::Command;

use tidegate_files::certificates::identity;

use super::pki::{CA, NO_CA};
use super::warnings::{bridge, listener};
use super::*;
use crate::commands::init::said;
use crate::harness::{Gateway, free_port, manual_block, run_program};
use crate::interop::tools;

const SET_THE_KEY: &str = "legacy_certificates = true";

impl Files {
    fn shell(&self, line: &str) {
        let done = Command::new("sh").args(["-c", line]).current_dir(&self.0).output().unwrap();
        assert!(done.status.success(), "{line}\n{}", said(&done));
    }

    /// Runs the command in `advice`, and replaces `NAME.crt` with the result.
    fn follow(&self, advice: &str, name: &str) {
        self.shell(&format!("openssl req -new -key {name}.key -subj /CN={name} -out CSRFILE"));
        let command = &advice[advice.find("echo ").unwrap()..advice.rfind("NEWFILE").unwrap()];
        self.shell(&format!("{}NEWFILE", command.replace("HOST", "localhost")));
        self.rename("NEWFILE", &format!("{name}.crt"));
    }

    fn pump_enters(&self, port: u16) -> bool {
        let pair = identity(self.path("pump.crt").as_ref(), self.path("pump.key").as_ref()).unwrap();
        log_in(port, &self.device(Arc::new(pair.into()), &TLS13)).is_some()
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn reload(gateway: &Gateway) {
    let done = gateway.run(&["reload"]);
    assert!(done.status.success(), "{}", done.output);
}

#[test]
fn a_device_gets_in_by_the_key_where_that_is_advised_and_always_by_signing_again() {
    let Some(_) = tools::openssl() else { return };
    let root = request("root").with(CA).self_signed();
    let intermediate = request("intermediate").with(CA).by(&root);
    for (ca, key_helps) in [(root, true), (intermediate, false)] {
        let files = Files::new();
        files.write_pair("ca", &ca);
        files.write_pair("pump", &request("pump").by(&ca));
        let [strict, lenient] = [free_port(), free_port()];
        let keys = files.client_keys();
        let gateway = files
            .gateway(&[(mqtts(strict), &keys), (mqtts(lenient), &format!("{keys}{SET_THE_KEY}"))])
            .start();
        assert!(!files.pump_enters(strict));
        let advice = gateway.await_line(&["is rejected", "X.509 version 1"]);
        assert_eq!(advice.contains(SET_THE_KEY), key_helps, "{advice}");
        assert_eq!(files.pump_enters(lenient), key_helps);
        files.follow(&advice, "pump");
        assert!(files.pump_enters(strict));
    }
}

#[test]
fn a_ca_that_is_marked_ca_false_is_counted_and_can_be_issued_again_without_a_change_to_its_devices() {
    let Some(_) = tools::openssl() else { return };
    let files = Files::new();
    let ca = request("CA").with(NO_CA).self_signed();
    files.write_pair("ca", &ca);
    files.write_pair("pump", &request("pump").with(NO_CA).by(&ca));
    let port = free_port();
    let gateway = files.gateway(&[(mqtts(port), &files.client_keys())]).start();
    let check = || one_line(&gateway.run(&["check"]).output);
    assert!(check().contains("1 certificate is marked CA:false"), "{}", check());
    assert!(!files.pump_enters(port));
    gateway.await_line(&["is rejected", "with its key and subject"]);
    files.follow(&gateway.run(&["why"]).output, "ca");
    reload(&gateway);
    assert!(files.pump_enters(port));
    assert!(!check().contains("CA:false"), "{}", check());
}

#[test]
fn a_bridge_connects_by_the_key_or_by_signing_again_and_the_systems_cas_allow_only_the_second() {
    let Some(_) = tools::openssl() else { return };
    let files = Files::new();
    let ca = request("CA").with(CA).self_signed();
    files.write_pair("ca", &ca);
    files.write_pair("server", &request("localhost").by(&ca));
    let port = free_port();
    let central = files.gateway(&[(mqtts(port), "")]).start();
    let bridge_of = |id: &str| {
        format!(
            "[[bridge]]\nname = 'dc'\nurl = 'mqtts://localhost:{port}'\nclient_id = '{id}'\n\
             backoff_min = '100ms'\nbackoff_max = '1s'\nout = [{{ filter = 'a/#' }}]\n"
        )
    };
    let await_up = |site: &Gateway| {
        site.await_status("a connected bridge", |it| (it["links"][0]["state"] == "up").then_some(()))
    };
    let public = GatewayOptions::new().config(&bridge_of("public"));
    let public = public.variable("SSL_CERT_FILE", &files.path("ca.crt")).start();
    assert!(!public.await_line(&["X.509 version 1", "tidegate bridge test"]).contains(SET_THE_KEY));

    let strict = format!("{}ca_file = '{}'\n", bridge_of("private"), files.path("ca.crt"));
    let private = GatewayOptions::new().config(&strict).start();
    private.await_line(&["X.509 version 1", SET_THE_KEY]);
    let advice = private.run(&["bridge", "test"]).output;
    assert!(one_line(&advice).contains(SET_THE_KEY), "{advice}");
    fs::write(private.folder().join("tidegate.toml"), strict + SET_THE_KEY).unwrap();
    let test = private.run(&["bridge", "test"]);
    assert!(test.status.success(), "{}", test.output);
    reload(&private);
    await_up(&private);

    files.follow(&advice, "server");
    reload(&central);
    await_up(&public);
}

/// The line of `advice` that signs a certificate again.
fn signing_command(advice: &str) -> Option<&str> {
    advice.lines().map(str::trim).find(|line| line.contains("openssl x509 -req"))
}

#[test]
fn check_prints_the_recipe_of_the_manual_on_a_line_of_its_own() {
    let files = Files::new();
    files.write_pair("server", &request("localhost").by(&request("CA").with(CA).self_signed()));
    let recipe = one_line(&manual_block("docs/legacy-certificates.md", "-extfile"));
    assert_eq!(signing_command(&files.check(&listener(""))), Some(&*recipe));

    let for_clients = recipe.replace("subjectAltName=DNS:HOST", "basicConstraints=CA:FALSE");
    let said = files.check(&bridge("cert_file = 'server.crt'\nkey_file = 'server.key'"));
    assert_eq!(signing_command(&said), Some(&*for_clients));
}

#[test]
fn the_command_of_check_keeps_the_subject_and_never_touches_the_certificate_in_use() {
    let Some(_) = tools::openssl() else { return };
    let files = Files::new();
    let ca = request("CA").with(CA).self_signed();
    let site = request("Works/site-7").by(&ca);
    files.write_pair("ca", &ca);
    files.write_pair("site", &site);
    files.shell("openssl x509 -x509toreq -in site.crt -signkey site.key -out CSRFILE && cp site.crt before");
    let config = bridge("cert_file = 'site.crt'\nkey_file = 'site.key'");
    let said = files.check(&config);
    let command = signing_command(&said).unwrap();

    files.shell(&format!("mv ca.key elsewhere && ! ({command}) && cmp site.crt before"));
    files.shell(&format!("mv elsewhere ca.key && {command} && cmp site.crt before"));

    let subject = "openssl x509 -noout -subject -in";
    files.shell(&format!("test \"$({subject} NEWFILE)\" = \"$({subject} site.crt)\""));
    files.rename("NEWFILE", "site.crt");
    assert!(!files.check(&config).contains("version 1"));
}

#[test]
fn nobody_is_advised_to_sign_a_ca_again() {
    let files = Files::new();
    for ca in [request("CA"), request("CA").with(CA)] {
        files.write_pair("server", &ca.self_signed());
        let said =
            files.check(&(listener("client_ca_file = 'server.crt'") + &bridge("ca_file = 'server.crt'")));
        assert!(said.contains("a CA's own") && !said.contains("openssl"), "{said}");
    }
}

#[test]
fn an_import_does_not_warn_of_the_version_of_a_ca() {
    let files = Files::new();
    files.write_pair("ca", &request("CA").self_signed());
    let lines = "listener 8883 127.0.0.1\ncafile ca.crt\ncertfile server.crt\nkeyfile server.key\n\
                 require_certificate true\nuse_identity_as_username true\n\
                 connection dc\naddress localhost:8884\ntopic a out 1\nbridge_cafile ca.crt\n";
    fs::write(files.path("mosquitto.conf"), lines).unwrap();
    let import = || {
        one_line(&run_program(&["import-mosquitto", &files.path("mosquitto.conf")], files.0.path()).output)
    };
    assert!(import().contains("client_ca_file") && !import().contains("version 1"), "{}", import());

    files.write_pair("server", &request("localhost").self_signed());
    assert!(import().contains("version 1"), "{}", import());
}

#[test]
fn the_rsa_certificates_of_mosquittos_manual_work_at_both_ends_with_the_key() {
    let Some(_) = tools::openssl() else { return };
    let files = Files::new();
    let new = "openssl req -nodes -newkey rsa:2048";
    files.shell(&format!("{new} -x509 -days 90 -subj /CN=CA -keyout ca.key -out ca.crt"));
    let sign = "openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -days 90";
    files.shell(&format!("{new} -subj /CN=localhost -keyout server.key | {sign} -out server.crt"));
    let port = free_port();
    let _central = files.gateway(&[(mqtts(port), &(files.client_keys() + SET_THE_KEY))]).start();
    let site = format!(
        "persistence_location data\nconnection dc\naddress localhost:{port}\ntopic # out 1\n\
         bridge_cafile ca.crt\nbridge_certfile server.crt\nbridge_keyfile server.key\n"
    );
    fs::write(files.path("mosquitto.conf"), site).unwrap();
    let test = run_program(&["bridge", "test", "-c", &files.path("mosquitto.conf")], files.0.path());
    assert!(test.status.success(), "{}", test.output);
}
