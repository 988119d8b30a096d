//! Problems that are reported while everything still works.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::overview;
use crate::harness::{
    Ca, Disk, Far, Gateway, GatewayOptions, Login, Message, PATIENCE, Tunnel, Version, eventually, free_port,
};

/// The overview's `health`, once it has exactly the problems with these codes.
pub(super) fn await_problems(gateway: &Gateway, codes: &[&str]) -> Value {
    eventually(&format!("the problems {codes:?}"), PATIENCE, || {
        let health = overview(gateway)["health"].take();
        let found: Vec<_> =
            health["problems"].as_array().unwrap().iter().map(|one| one["code"].clone()).collect();
        if found == codes { Ok(health) } else { Err(health.to_string()) }
    })
}

/// A gateway with a TLS listener whose files are `server.pem` and `server.key` in `folder`.
fn with_tls(port: u16, folder: &Path) -> GatewayOptions {
    let url = format!("mqtts://127.0.0.1:{port}");
    let stem = folder.join("server").display().to_string();
    let config = format!("[[listener]]\nurl = '{url}'\ncert_file = '{stem}.pem'\nkey_file = '{stem}.key'\n");
    GatewayOptions::new().config(&config).listen(&url)
}

#[test]
#[ignore = "slow"]
fn a_disk_that_another_program_has_filled_is_a_warning_and_an_alert_until_it_has_room() {
    let Some(disk) = Disk::mount(256) else { return };
    let gateway = GatewayOptions::new().start_in(disk.folder());
    let alert = || gateway.run(&["status", "--alert", "full=1h"]).status.code();
    await_problems(&gateway, &[]);
    assert_eq!(alert(), Some(0));

    disk.fill();
    let health = await_problems(&gateway, &["disk_soon"]);
    assert!(health["headline"].as_str().unwrap().starts_with("The disk has only "), "{health}");
    assert_eq!(alert(), Some(2));
    gateway.await_line(&["WARN", "The disk has only "]);
    let (_, metrics) = gateway.get("/metrics");
    for line in ["\ntidegate_store_full 0", "\ntidegate_ready 1", "\ntidegate_store_room_bytes "] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }

    disk.give_back();
    await_problems(&gateway, &[]);
    assert_eq!(alert(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_bad_renewal_is_named_without_any_connection_and_devices_are_not_blamed_after_a_restart() {
    let files = tempfile::tempdir().unwrap();
    let ca = Ca::new("site");
    let (_, key) = ca.sign("server", files.path());
    let port = free_port();
    let mut gateway = with_tls(port, files.path()).expect_error("rejects all clients").start();
    let tunnel = Tunnel::to(Far::Tls(port, ca.client(None)));
    let connects = || Login::fresh(Version::V5, "pump").open(tunnel.address()).is_ok();
    let names_key = |health: Value| health["text"].as_str().unwrap().contains(key.to_str().unwrap());

    fs::rename(ca.sign("other", files.path()).1, &key).unwrap();
    assert!(names_key(await_problems(&gateway, &["certificate_unusable"])));
    assert!(connects(), "the previous certificate serves");

    gateway.kill();
    gateway.restart();
    assert!(!connects());
    assert!(names_key(await_problems(&gateway, &["certificate_unusable", "tls_failed"])));
    for command in ["status", "why"] {
        let said = gateway.run(&[command]).output;
        assert!(said.contains("TLS files") && !said.contains("cipher"), "{said}");
    }

    ca.sign("server", files.path());
    gateway.await_line(&["its certificates are valid now"]);
    assert!(connects());
    await_problems(&gateway, &[]);
}

#[test]
#[ignore = "slow"]
fn a_connected_bridge_whose_key_is_gone_is_a_problem_until_the_key_is_back() {
    let files = tempfile::tempdir().unwrap();
    let ca = Ca::new("datacenter");
    ca.write(&files.path().join("ca.pem"));
    ca.sign("server", files.path());
    let (_, key) = ca.sign("site", files.path());
    let port = free_port();
    let _central = with_tls(port, files.path()).start();
    let config = format!(
        "[[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = 'mqtts://localhost:{port}'\nout = [{{ filter = 'a' }}]\n\
         ca_file = 'ca.pem'\ncert_file = 'site.pem'\nkey_file = 'site.key'\n"
    );
    let gateway = GatewayOptions::new().config(&config).start_in(files);
    gateway.await_status("the connection", |status| status["links"][0]["connected_since"].as_u64());

    fs::remove_file(&key).unwrap();
    let health = await_problems(&gateway, &["certificate_unusable"]);
    assert!(health["text"].as_str().unwrap().contains("site.key, so its next connection"), "{health}");
    ca.sign("site", gateway.folder());
    await_problems(&gateway, &[]);
}

#[test]
fn a_mosquitto_db_that_comes_too_late_is_a_notice_until_it_is_moved_away() {
    let mut gateway = GatewayOptions::new().config("[store]\nmosquitto_db = 'mosquitto.db'\n").start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("$queue/jobs", "job", 1)).unwrap();
    gateway.stop();
    let file = gateway.folder().join("mosquitto.db");
    fs::write(&file, include_bytes!("../../../data/mosquitto-db.img")).unwrap();
    gateway.restart();

    let health = await_problems(&gateway, &["mosquitto_db_left_out"]);
    assert_eq!(health["state"], "ready");
    assert!(health["problems"][0]["text"].as_str().unwrap().contains(file.to_str().unwrap()), "{health}");
    fs::rename(&file, file.with_extension("old")).unwrap();
    await_problems(&gateway, &[]);
}
