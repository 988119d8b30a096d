//! Mosquitto. It refuses by a reason code of MQTT 5.0.

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{Kind, Peer, journey};
use crate::harness::{central_mosquitto_lines, manual_block};
use crate::interop::upstream::two_sites::{
    BACKEND, BACKEND_PASSWORD, SITE, SITE_PASSWORD, TwoSites, for_both_sites, mqtt_bridge,
};

static MOSQUITTO: Kind = Kind {
    name: "Mosquitto",
    needs: &["/usr/sbin/mosquitto"],
    files: &[("rules", include_str!("mosquitto.rules")), ("users", "operator:secret\ngateway:secret\n")],
    helper: None,
    command: |place| {
        let passwords = place.file("passwords");
        std::fs::copy(place.file("users"), &passwords).unwrap();
        let hashed = Command::new("mosquitto_passwd").arg("-U").arg(passwords).output().unwrap();
        assert!(hashed.status.success(), "{hashed:?}");
        // Without this line it drops root's rights and cannot write to the folder.
        let user = if rustix::process::geteuid().is_root() { "user root\n" } else { "" };
        let access = place.fill(include_str!("mosquitto.conf"));
        let config = format!("{user}{}{access}", central_mosquitto_lines());
        std::fs::write(place.file("mosquitto.conf"), config).unwrap();
        let mut command = Command::new("/usr/sbin/mosquitto");
        command.arg("-c").arg(place.file("mosquitto.conf"));
        command
    },
    end: Signal::TERM,
    forgets_queues_for: Duration::ZERO,
    forbidden: "plant/secret",
    tells: true,
    says_resumed: true,
};

#[test]
fn nothing_is_lost_on_the_way_to_mosquitto_that_refuses_some_of_it() {
    journey::run(&MOSQUITTO);
}

#[test]
fn the_acl_of_the_tutorial_keeps_two_sites_apart() {
    let commands = manual_block("docs/tutorial.md", "/etc/mosquitto/acl");
    let (_, rest) = commands.split_once("acl <<'EOF'\n").unwrap();
    let (tutorial, _) = rest.split_once("EOF").unwrap();
    let reports = manual_block("docs/fleet.md", "%u/health");
    let rules = format!("{tutorial}{reports}\nuser {BACKEND}\ntopic readwrite #\n");
    let users = for_both_sites(&format!("{BACKEND}:{BACKEND_PASSWORD}\n{SITE}:{SITE_PASSWORD}"));
    let Some(central) = Peer::of_recipe(&MOSQUITTO, &[("rules", &rules), ("users", &users)]) else { return };
    TwoSites::start(central.address(), &mqtt_bridge(central.address())).assert_apart();
}
