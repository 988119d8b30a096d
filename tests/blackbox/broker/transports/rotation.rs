//! Certificates that are replaced while devices come and go.

use std::io;

use super::{VALID_UNTIL, World};
use crate::harness::{Far, GatewayOptions, Login, Message, PATIENCE, Tunnel, Version, eventually};

/// Reconnects of a run that does not say otherwise.
const RECONNECTS_DEFAULT: u32 = 60;

fn reconnects() -> u32 {
    let text = std::env::var("TIDEGATE_TLS_RECONNECTS").ok();
    text.map_or(RECONNECTS_DEFAULT, |text| text.parse().expect("TIDEGATE_TLS_RECONNECTS is a number"))
}

/// One life of a device: it connects, publishes, and is gone once it has its acknowledgement.
fn report(tunnel: &Tunnel, number: u32) -> io::Result<()> {
    let mut device = Login::fresh(Version::V5, "device").open(tunnel.address())?;
    device.publish(&Message::new("reports", number.to_string(), 1)).map(drop)
}

#[test]
fn devices_reconnect_over_tls_while_the_certificate_changes_and_lose_nothing() {
    let world = World::new();
    let gateway = &world.gateway;
    let keeper = Login::persistent(Version::V5, "keeper");
    keeper.open(gateway.address()).unwrap().subscribe("reports", 1).unwrap();
    let tunnel = Tunnel::to(Far::Tls(world.mqtts, world.client()));
    let count = reconnects();
    let mut acknowledged = Vec::new();
    let mut warm = None;
    for number in 0..count {
        if number == count / 4 {
            warm = Some((gateway.rss(), gateway.descriptors()));
        }
        if number == count / 2 {
            world.ca.sign("server", world.folder());
            gateway.signal_reload();
        }
        report(&tunnel, number).unwrap();
        acknowledged.push(number.to_string());
    }
    gateway.await_line(&["certificates reloaded"]);
    let (rss, descriptors) = warm.unwrap();
    let mut reader = keeper.open(gateway.address()).unwrap();
    let mut got = Vec::new();
    while got.len() < acknowledged.len() {
        got.push(String::from_utf8(reader.message().unwrap().payload).unwrap());
    }
    assert_eq!(got, acknowledged);
    eventually("all descriptors are given back", PATIENCE, || {
        let now = gateway.descriptors();
        if now <= descriptors + 2 { Ok(()) } else { Err(format!("{now} after {descriptors}")) }
    });
    let now = gateway.rss();
    eprintln!("{count} reconnects: {} KiB resident after a quarter, {} KiB at the end", rss >> 10, now >> 10);
    assert!(now < rss + (6 << 20), "{} KiB after {} KiB", now >> 10, rss >> 10);
}

#[test]
fn new_connections_get_the_new_certificate_and_old_ones_go_on() {
    let world = World::new();
    let old = Tunnel::to(Far::Tls(world.mqtts, world.client()));
    let mut before = Login::fresh(Version::V5, "before").open(old.address()).unwrap();
    let successor = crate::harness::Ca::new("the next authority");
    successor.sign("server", world.folder());
    world.gateway.signal_reload();
    world.gateway.await_line(&["certificates reloaded"]);
    let new = Tunnel::to(Far::Tls(world.mqtts, successor.client(None)));
    Login::fresh(Version::V5, "after").open(new.address()).unwrap().ping().unwrap();
    assert!(Login::fresh(Version::V5, "late").open(old.address()).is_err(), "signed by nobody it trusts");
    before.ping().unwrap();
}

#[test]
fn a_revoked_certificate_opens_no_connection_any_more_also_when_the_list_is_out_of_date() {
    let world = World::with(GatewayOptions::new().expect_error("the configuration was not reloaded"));
    let list = world.folder().join("clients.crl");
    let own = ["device-7", "device-8"].map(|name| world.ca.sign(name, world.folder()));
    let [good, bad] =
        own.each_ref().map(|own| Tunnel::to(Far::Tls(world.mutual, world.ca.client(Some(own)))));
    let open = |client: &str, tunnel: &Tunnel| Login::fresh(Version::V5, client).open(tunnel.address());
    let mut stolen = open("stolen", &bad).unwrap();
    let mut before = open("before", &good).unwrap();
    let revoked = [own[1].0.as_path()];
    for (turn, until) in [VALID_UNTIL, 2021].into_iter().enumerate() {
        world.ca.revoke(&revoked, until, &list);
        world.gateway.signal_reload();
        eventually("the certificates are read again", PATIENCE, || {
            // Once for each of the three listeners that have some.
            let count = world.gateway.log().matches("certificates reloaded").count();
            if count >= 3 * (turn + 1) { Ok(()) } else { Err(format!("{count} times")) }
        });
        open("good", &good).unwrap().ping().unwrap();
        assert!(open("bad", &bad).is_err(), "it is revoked");
        before.ping().unwrap();
        let told = world.gateway.log().contains("a CRL is out of date");
        assert_eq!(told, until < VALID_UNTIL);
    }
    assert!(stolen.ping().is_err(), "the first list has ended its connection");
    std::fs::write(&list, "no list").unwrap();
    world.gateway.signal_reload();
    world.gateway.await_line(&["clients.crl: contains no CRL in PEM form"]);
    assert!(open("bad", &bad).is_err(), "the old list is in force");
}

#[test]
fn a_bad_new_certificate_keeps_the_old_one_and_the_log_names_the_file() {
    let world = World::with(GatewayOptions::new().expect_error("the configuration was not reloaded"));
    std::fs::write(world.folder().join("server.pem"), "not a certificate").unwrap();
    world.gateway.signal_reload();
    world.gateway.await_line(&["server.pem: contains no certificate"]);
    let tunnel = Tunnel::to(Far::Tls(world.mqtts, world.client()));
    Login::fresh(Version::V5, "a").open(tunnel.address()).unwrap().ping().unwrap();
}

#[test]
fn a_bad_new_certificate_blocks_no_crl_of_its_listener() {
    let world = World::with(GatewayOptions::new().expect_error("the configuration was not reloaded"));
    let own = ["device-7", "device-8"].map(|name| world.ca.sign(name, world.folder()));
    let [good, bad] =
        own.each_ref().map(|own| Tunnel::to(Far::Tls(world.mutual, world.ca.client(Some(own)))));
    let open = |client: &str, tunnel: &Tunnel| Login::fresh(Version::V5, client).open(tunnel.address());
    let mut stolen = open("stolen", &bad).unwrap();

    std::fs::write(world.folder().join("server.pem"), "not a certificate").unwrap();
    world.ca.revoke(&[own[1].0.as_path()], VALID_UNTIL, &world.folder().join("clients.crl"));
    world.gateway.signal_reload();
    world.gateway.await_line(&["was not reloaded", "server.pem"]);

    assert!(open("bad", &bad).is_err() && stolen.ping().is_err());
    open("good", &good).unwrap().ping().unwrap();
}

#[test]
fn a_renewed_certificate_is_taken_up_without_a_reload() {
    let world = World::with(GatewayOptions::new());
    let successor = crate::harness::Ca::new("the next authority");
    successor.sign("server", world.folder());
    let tunnel = Tunnel::to(Far::Tls(world.mqtts, successor.client(None)));
    eventually("a handshake with the new certificate", PATIENCE, || {
        // The files are checked every 5 seconds, and each failed handshake is logged.
        std::thread::sleep(std::time::Duration::from_millis(500));
        Login::fresh(Version::V5, "after").open(tunnel.address()).map(drop).map_err(|error| error.to_string())
    });
}

#[test]
fn an_appended_crl_ends_the_connection_that_it_revokes_without_a_reload() {
    let world = World::new();
    let own = world.ca.sign("device-7", world.folder());
    let tunnel = Tunnel::to(Far::Tls(world.mutual, world.ca.client(Some(&own))));
    let login = Login::fresh(Version::V5, "stolen");
    let mut stolen = login.open(tunnel.address()).unwrap();

    let [file, next] = ["clients.crl", "next.crl"].map(|name| world.folder().join(name));
    world.ca.revoke(&[&own.0], VALID_UNTIL, &next);
    let both = [&file, &next].map(|path| std::fs::read_to_string(path).unwrap()).concat();
    std::fs::write(&next, both).unwrap();
    std::fs::rename(&next, &file).unwrap();

    assert_eq!(stolen.closed_because().unwrap(), Some(0x87));
    assert!(login.open(tunnel.address()).is_err());
    assert!(!world.gateway.run(&["check"]).output.contains("CRLs"));
}

#[test]
fn check_warns_of_the_crls_of_two_cas_only_if_those_have_one_name() {
    let world = World::new();
    let file = world.folder().join("clients.crl");
    let next = world.folder().join("next.crl");
    let first = std::fs::read_to_string(&file).unwrap();
    for (name, warns) in [("tidegate test authority", true), ("another", false)] {
        crate::harness::Ca::new(name).revoke(&[], VALID_UNTIL, &next);
        std::fs::write(&file, first.clone() + &std::fs::read_to_string(&next).unwrap()).unwrap();
        let said = world.gateway.run(&["check"]).output;
        assert_eq!(said.contains("CRLs"), warns, "{said}");
    }
}
