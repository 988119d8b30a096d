//! A gateway on a mosquitto.conf, on a machine that also has the package's file and unit. `cross/tests/move-test`
//! does the same under systemd.

use super::*;
use crate::harness::{Ca, Login, Message, Version};

const MOSQUITTO: u32 = 64_003;
const START: &str = "tidegate -c /etc/mosquitto.conf";
const CHECK: &str = "tidegate check -c /etc/mosquitto.conf";
const BRIDGE: &str = "connection dc\naddress 127.0.0.1:1\nnotifications false\ntopic # out 1\n";

/// The package is installed, and the mosquitto.conf has a listener and these `lines`.
fn site(lines: &str) -> Option<Machine> {
    let machine = Machine::new()?;
    let users = fs::read_to_string(machine.path("etc/passwd")).unwrap();
    let more = format!("root:x:0:0::/:/bin/sh\nmosquitto:x:{MOSQUITTO}:{MOSQUITTO}::/:/bin/false\n");
    machine.write(ROOT, "etc/passwd", &(users + &more));
    machine.write(ROOT, INSTALLED, include_str!("../../../../cross/debian/tidegate.toml"));
    let unit = include_str!("../../../../config/system/tidegate.service");
    machine.write(ROOT, "etc/systemd/system/tidegate.service", unit);
    let port = machine.address.port();
    machine.write(
        ROOT,
        "etc/mosquitto.conf",
        &format!("listener {port} 127.0.0.1\nallow_anonymous true\n{lines}"),
    );
    Some(machine)
}

/// What the unit runs, but on no fixed port.
fn unit_start(machine: &Machine) -> String {
    format!("{SERVICE_START} --listen mqtt://{} --set admin.http=off", machine.address)
}

fn publish(machine: &Machine, topic: &str) {
    let mut device = Login::fresh(Version::V5, "pump").open(machine.address).unwrap();
    device.publish(&Message::new(topic, "1", 1)).unwrap();
}

/// What root is told, in one line.
fn ask(machine: &Machine, line: &str, code: i32) -> String {
    machine.run(ROOT, line, code).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_packages_file_serves_a_store_with_a_bridge_only_if_it_names_the_folder() {
    let Some(machine) = site(BRIDGE) else { return };
    let is_refused = || {
        let told = ask(&machine, &format!("timeout 20 {}", unit_start(&machine)), 2);
        assert!(told.contains("mosquitto.conf") && told.contains("store.data_dir"), "{told}");
    };
    let gateway = machine.start(ROOT, START);
    publish(&machine, "plant/level");
    is_refused();
    drop(gateway);
    is_refused();
    // The first refusal has left the bridge's subscriptions alone.
    is_refused();

    let _gateway =
        machine.start(ROOT, &format!("{} --set store.data_dir=/var/lib/tidegate", unit_start(&machine)));
    assert!(ask(&machine, "tidegate queue peek '$bridge/dc'", 0).contains("plant/level"));
}

#[test]
fn the_packages_file_starts_once_a_reload_has_removed_its_last_bridge() {
    let Some(machine) = site("") else { return };
    let bridge =
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:1'\nclient_id = 's'\nout = [{ filter = '#' }]\n";
    machine.write(ROOT, "etc/tidegate/conf.d/dc.toml", bridge);
    let gateway = machine.start(SERVICE, &unit_start(&machine));
    publish(&machine, "plant/level");
    let checked = ask(&machine, "rm /etc/tidegate/conf.d/dc.toml; sudo tidegate check", 0);
    assert!(checked.contains("before a restart: sudo tidegate reload"), "{checked}");
    let told = machine.run(ROOT, "sudo tidegate reload", 0);
    assert!(told.contains("sudo tidegate queue delete '$bridge/dc'"), "{told}");
    // Its acknowledgement shows that the removal is durable too.
    Login::persistent(Version::V5, "logger").open(machine.address).unwrap();
    drop(gateway);
    machine.start(SERVICE, &unit_start(&machine));
}

#[test]
fn no_advice_leads_to_the_packages_unit_or_takes_the_store_away() {
    let Some(machine) = site("user mosquitto\n") else { return };
    let _gateway = machine.start(ROOT, START);
    for mode in ["755", "750"] {
        let told = ask(&machine, &format!("chmod {mode} /var/lib/tidegate; tidegate check"), 2);
        assert!(
            told.contains("user mosquitto") && told.contains(" -c ") && !told.contains("chown"),
            "{told}"
        );
    }
    let new_listener = format!("echo listener {} 127.0.0.1 >>/etc/mosquitto.conf", free_port());
    let told = ask(&machine, &format!("{new_listener}; tidegate reload"), 3);
    assert!(told.contains("restart") && !told.contains("systemctl"), "{told}");
}

#[test]
fn root_checks_a_file_without_a_user_line_as_root_unless_the_unit_starts_it() {
    let Some(machine) = site("acl_file /etc/acl\n") else { return };
    machine.run(ROOT, "umask 077; echo 'topic #' >/etc/acl", 0);
    assert!(ask(&machine, CHECK, 0).contains("as user root"));
    let drop_in = format!("[Service]\nExecStart=\nExecStart=/usr/bin/{START}\n");
    machine.write(ROOT, "etc/systemd/system/tidegate.service.d/own.conf", &drop_in);
    assert!(ask(&machine, CHECK, 2).contains("user tidegate may not read it"));
    let told = machine.run(OPERATOR, &format!("timeout 20 {START}"), 2);
    assert!(told.contains(&format!("user {OPERATOR} may not read it")), "{told}");
}

#[test]
fn check_warns_of_a_file_that_the_unit_hides_only_where_it_checks_for_the_unit() {
    let Some(machine) = site(&format!("{BRIDGE}bridge_cafile /home/pi/ca.pem\n")) else { return };
    Ca::new("central").write(&machine.path("etc/ca.pem"));
    let home = "cd /; mount -t tmpfs none /home; install -D -m 644 /etc/ca.pem /home/pi/ca.pem";
    assert!(!ask(&machine, &format!("{home}; {CHECK}"), 0).contains("ProtectHome"));
    let import = "tidegate import-mosquitto /etc/mosquitto.conf --output /etc/tidegate --force";
    let told = ask(&machine, &format!("{home}; {import}; tidegate check"), 0);
    assert!(told.contains("hides /home/pi/ca.pem from the broker (ProtectHome)"), "{told}");
}

#[test]
fn the_sandbox_of_the_unit_applies_to_its_file_and_to_roots_draft_but_not_to_a_users_own_gateway() {
    let Some(machine) = site("") else { return };
    let config = "[store]\ndata_dir = '/home/data'\n[[listener]]\nurl = 'mqtt+unix:///home/mqtt.sock'\n\
                  [[backlog]]\nname = 'card'\nfile = '/home/card.db'\n";
    machine.write(ROOT, "etc/own.toml", config);
    machine.write(ROOT, INSTALLED, config);
    let findings = |user: u32, file: &str, code: i32| {
        let line = format!("cd /; mount -t tmpfs none /home; sudo -u {user} tidegate check -c /{file}");
        ask(&machine, &line, code).matches("(ProtectHome): choose").count()
    };
    assert_eq!(findings(OPERATOR, "etc/own.toml", 0), 0);
    assert_eq!(findings(OPERATOR, INSTALLED, 2), 3);
    assert_eq!(findings(ROOT, "etc/own.toml", 2), 3);

    let store = "mount -t tmpfs none /home; install -D -o tidegate /dev/null /home/data/tidegate.db";
    let told = ask(&machine, &format!("cd /; {store}; chown tidegate /home/data; tidegate check"), 2);
    assert!(told.contains("move the contents of this one"), "{told}");
}

#[test]
fn check_without_sudo_judges_the_store_of_the_service_and_not_one_in_the_users_home() {
    let Some(machine) = site("") else { return };
    machine.run(ROOT, "chmod 750 /var/lib/tidegate", 0);
    for user in [OPERATOR, SERVICE] {
        let check = format!("cd /; HOME=/home/pi sudo -u {user} tidegate check");
        let told = ask(&machine, &check, 0);
        assert!(told.contains("\"/var/lib/tidegate\"") && !told.contains("/home/pi"), "{told}");
        assert_eq!(told.contains("run this with sudo"), user == OPERATOR, "{told}");
    }
}

#[test]
fn the_rule_of_the_fleet_is_no_loss_and_hides_none() {
    for (line, is_lossy) in [("queue_qos0_messages true\n", false), ("", true)] {
        let Some(machine) = site(&format!("{line}{BRIDGE}")) else { return };
        machine.write(ROOT, "etc/conf.d/fleet.toml", "[fleet]\nbridge = 'dc'\nremote = 'see'\n");
        let _gateway = machine.start(ROOT, START);
        assert_eq!(ask(&machine, "tidegate status", 0).contains("drops messages in an outage"), is_lossy);
    }
}

#[test]
fn status_names_only_the_topics_that_a_new_acl_still_denies() {
    let Some(machine) = site("acl_file /etc/acl\n") else { return };
    machine.write(ROOT, "etc/acl", "topic other\n");
    let _gateway = machine.start(ROOT, START);
    let allow =
        |topic: &str| machine.run(ROOT, &format!("echo topic {topic} >>/etc/acl; tidegate reload"), 0);
    let names_only = |topic: &str| {
        eventually(topic, PATIENCE, || {
            let told = ask(&machine, "tidegate status", 0);
            let is_alone = told.contains(topic) && !told.replace(topic, "").contains("plant/");
            if is_alone { Ok(()) } else { Err(told) }
        });
    };
    publish(&machine, "plant/a");
    publish(&machine, "plant/b");
    allow("plant/b");
    names_only("plant/a");
    allow("plant/a");
    publish(&machine, "plant/c");
    names_only("plant/c");
}

#[test]
fn who_asks_with_sudo_gets_commands_with_sudo_but_json_and_the_log_have_none() {
    let Some(machine) = site("user tidegate\npassword_file /etc/passwords\n") else { return };
    machine.run(
        ROOT,
        "echo x | tidegate passwd /etc/passwords fan; chgrp 0 /etc/passwords; chmod 644 /etc/passwords",
        0,
    );
    let _gateway = machine.start(ROOT, &format!("sudo {START}"));
    assert!(Login::fresh(Version::V5, "pump").user("fan", "wrong").open(machine.address).is_err());
    for (line, command) in [
        ("tidegate why", "sudo tidegate passwd /etc/passwords fan && sudo tidegate reload"),
        (CHECK, "sudo chgrp tidegate /etc/passwords && sudo chmod 640 /etc/passwords"),
    ] {
        let told = ask(&machine, &format!("sudo {line}"), 0);
        assert!(told.contains(command), "{told}");
        assert!(!ask(&machine, line, 0).contains("sudo"));
    }
    assert!(!ask(&machine, "sudo tidegate why --json", 0).contains("sudo"));
    let log = machine.log();
    assert!(log.contains("chgrp") && !log.contains("sudo"), "{log}");
}

#[test]
fn acl_explain_gives_no_verdict_to_a_user_who_cannot_read_the_configuration() {
    let Some(machine) = site("") else { return };
    machine.run(ROOT, &format!("chgrp tidegate /{INSTALLED}; chmod 640 /{INSTALLED}"), 0);
    let told = machine.run(OPERATOR, "tidegate acl explain pump pump write a", 2);
    assert!(told.contains("sudo") && !told.contains("allowed"), "{told}");
}

#[test]
fn check_gives_the_chown_for_roots_store_only_once_its_gateway_has_stopped() {
    let Some(machine) = site("") else { return };
    let gateway = machine.start(ROOT, START);
    assert!(!ask(&machine, "tidegate check", 2).contains("chown"));
    drop(gateway);
    // An orderly stop removes the socket.
    assert!(ask(&machine, "rm /var/lib/tidegate/admin.sock; tidegate check", 2).contains("chown"));
}

#[test]
fn advice_for_another_users_own_gateway_has_no_sudo() {
    let Some(machine) = site("password_file /etc/users\n") else { return };
    machine.run(ROOT, "echo secret | tidegate passwd /etc/users pump && chmod 644 /etc/users", 0);
    let _gateway = machine.start(OPERATOR, START);
    Login::fresh(Version::V5, "pump").user("pump", "wrong").ask(machine.address).unwrap();
    let told = machine.run(OPERATOR, "SUDO_USER=pi tidegate why pump", 0);
    assert!(told.contains("tidegate reload") && !told.contains("sudo"), "{told}");
}

#[test]
fn the_health_check_reads_a_file_that_exists_and_otherwise_asks_the_default_socket() {
    let Some(machine) = site("") else { return };
    let _gateway = machine.start(ROOT, START);
    machine.write(ROOT, "etc/elsewhere.toml", "store.data_dir = '/var/lib/elsewhere'\n");
    machine.run(ROOT, "tidegate status --config-if-exists /etc/missing.conf", 0);
    machine.run(ROOT, "tidegate status --config-if-exists /etc/elsewhere.toml", 1);
}

#[test]
fn each_advice_to_queue_qos_0_excepts_bridges_that_carry_commands() {
    let Some(machine) = site(BRIDGE) else { return };
    let _gateway = machine.start(ROOT, START);
    let import = "tidegate init --yes --no-test --from-mosquitto /etc/mosquitto.conf --output imported";
    for line in [CHECK, "tidegate status --all", import] {
        let told = ask(&machine, line, 0);
        assert!(told.contains("carries commands") && told.contains("acknowledge QoS 1"), "{line}: {told}");
    }
}
