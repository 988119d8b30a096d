//! `why`, the list of devices and the headline follow a device through its life.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::overview;
use crate::broker::access::{Place, passwd, reload};
use crate::broker::transports::crowding::connect_from;
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, Will, eventually, program};

fn get(gateway: &Gateway, path: &str) -> Value {
    serde_json::from_str(&gateway.get(&format!("/api/v1/{path}")).1).unwrap()
}

fn why(gateway: &Gateway, name: &str) -> String {
    gateway.run(&["why", name]).output.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Waits until the last connection of `client` has ended for this reason.
fn await_end(gateway: &Gateway, client: &str, reason: &str) {
    eventually(reason, PATIENCE, || {
        let last = &get(gateway, &format!("clients/{client}"))["client"]["connections"][0];
        (last["reason"] == reason).then_some(()).ok_or(last.to_string())
    });
}

fn login(client: &str, user: &str) -> Login {
    Login::fresh(Version::V311, client).user(user, user)
}

#[test]
fn an_accepted_login_ends_a_rejection_though_the_device_disconnects_again() {
    let gateway = Place::new().users_stored_with(&["pump-1"], &[]).start();
    // The harness has asked without a password whether the gateway is ready.
    login("harness-probe", "pump-1").open(gateway.address()).unwrap().disconnect().unwrap();
    for _ in 0..3 {
        assert!(login("pump-3", "pump-3").open(gateway.address()).is_err());
    }
    assert_eq!(overview(&gateway)["health"]["headline"], "1 client cannot connect");
    let status = gateway.run(&["status"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["there is no user of the name", "tidegate passwd"] {
        assert_eq!(status.matches(part).count(), 1, "{part} in {status}");
    }

    passwd(gateway.folder(), &["passwords", "pump-3"], "pump-3\n");
    reload(&gateway);
    login("pump-3", "pump-3").open(gateway.address()).unwrap().disconnect().unwrap();
    await_end(&gateway, "pump-3", "disconnect");
    let health = &overview(&gateway)["health"];
    assert_eq!((&health["state"], &health["problems"]), (&json!("ready"), &json!([])));
    let said = why(&gateway, "pump-3");
    let totals = ["", "&find=pump-3"]
        .map(|find| get(&gateway, &format!("clients?recent=true{find}"))["total"].clone());
    assert_eq!(totals, [0, 1], "one short visit is listed only in a search");
    assert!(said.contains("Resolved: it logged in") && !said.contains("tidegate passwd"), "{said}");
}

#[test]
fn a_denied_publish_ends_with_the_reload_that_allows_it() {
    let gateway = Place::new().users_stored_with(&["pump"], &[]).rules("allow all a user pump\n").start();
    let mut pump = login("pump", "pump").open(gateway.address()).unwrap();
    pump.publish(&Message::new("c", "x", 0)).unwrap();
    pump.ping().unwrap();
    for (topic, is_denied) in [("b", true), ("c", false)] {
        std::fs::write(gateway.folder().join("acl"), format!("allow all {topic} user pump\n")).unwrap();
        reload(&gateway);
        let problems = overview(&gateway)["health"]["problems"].to_string();
        assert_eq!(problems.contains("not_allowed"), is_denied, "{problems}");
    }
    assert!(why(&gateway, "pump").contains("Resolved: the ACL was changed"));
}

#[test]
fn why_finds_a_device_by_its_user_and_still_knows_it_after_a_loss_of_power() {
    let place = Place::new().users_stored_with(&["pump-1"], &[]);
    let gateway = place.rules("allow all pump-1/# user pump-1\n").start();
    let device = login("DVES_3A7F10", "pump-1").open(gateway.address()).unwrap();
    let said = why(&gateway, "pump-1");
    assert!(said.contains("DVES_3A7F10 is connected from 127.0.0.1 as user pump-1"), "{said}");

    drop(device);
    await_end(&gateway, "DVES_3A7F10", "connection_lost");
    for name in ["pump-1", "DVES_3A7F10"] {
        let said = why(&gateway, name);
        for part in ["DVES_3A7F10 has been offline", "127.0.0.1 as user pump-1", "its power", "pump-1/#"] {
            assert!(said.contains(part) && !said.contains("everything is denied"), "{part} in {said}");
        }
    }
    assert_eq!(get(&gateway, "clients")["total"], 0, "it has no session");
    let listed = &get(&gateway, "clients?recent=true&user=pump-1&find=127.0.0")["clients"][0];
    assert_eq!((&listed["client"], &listed["session_ended"]), (&json!("DVES_3A7F10"), &json!(true)));

    let _second = login("DVES_0B11C2", "pump-1").open(gateway.address()).unwrap();
    let said = why(&gateway, "pump-1");
    for part in
        ["has 2 clients: 1 connected, 1 offline", "DVES_0B11C2 is connected", "3A7F10 has been offline"]
    {
        assert!(said.contains(part), "{part} in {said}");
    }
}

#[test]
fn each_end_of_a_connection_is_recorded_with_its_reason() {
    let gateway = Place::new().users_stored_with(&["ann", "panel"], &[]).start();
    let open = |login: Login| login.user("ann", "ann").open(gateway.address()).unwrap();
    let pump = || Login::fresh(Version::V5, "pump");
    let _old = open(pump());
    let mut new = open(pump());
    assert!(gateway.run(&["session", "disconnect", "pump"]).status.success());
    new.closed().unwrap();
    let mut broken = open(pump());
    broken.raw(&[0, 0]).unwrap();
    broken.closed().unwrap();
    open(pump().keep_alive(1)).closed().unwrap();
    let _last = open(pump());
    let found = get(&gateway, "clients/pump");
    let reasons: Value =
        found["client"]["connections"].as_array().unwrap().iter().map(|one| one["reason"].clone()).collect();
    assert_eq!(reasons, json!([null, "keep_alive", "protocol", "operator", "taken_over"]));

    for (last, reason) in [("DISCONNECT\n\n\0", "disconnect"), ("", "connection_lost")] {
        let mut stomp = TcpStream::connect(gateway.stomp_address()).unwrap();
        stomp.set_read_timeout(Some(PATIENCE)).unwrap();
        stomp.write_all(b"CONNECT\naccept-version:1.2\nhost:x\nlogin:panel\npasscode:panel\n\n\0").unwrap();
        stomp.read_exact(&mut [0; 9]).unwrap();
        stomp.write_all(last.as_bytes()).unwrap();
        stomp.shutdown(std::net::Shutdown::Write).unwrap();
        // Its client ID is assigned, so only its user finds it.
        eventually(reason, PATIENCE, || {
            let latest = &get(&gateway, "clients/panel")["client"]["user_clients"][0];
            (latest["disconnect_reason"] == reason).then_some(()).ok_or(latest.to_string())
        });
    }
}

#[test]
#[ignore = "slow"]
fn devices_that_vanish_together_make_the_headline_until_they_are_back() {
    let gateway = Gateway::start();
    let open = |n: u8| {
        let mut meter = connect_from(10 + n, gateway.address().port());
        meter.write_all(&Login::fresh(Version::V311, &format!("meter-{n}")).encode()).unwrap();
        meter.read_exact(&mut [0; 4]).unwrap();
        meter
    };
    drop((0..6).map(open).collect::<Vec<_>>());
    // They have ten seconds to reconnect.
    eventually("the headline", PATIENCE + Duration::from_secs(10), || {
        std::thread::sleep(Duration::from_millis(250));
        let headline = overview(&gateway)["health"]["headline"].to_string();
        headline.contains("6 clients went offline together").then_some(()).ok_or(headline)
    });
    let _back: Vec<_> = (0..6).map(open).collect();
    assert_eq!(overview(&gateway)["health"]["problems"], json!([]));
}

#[test]
fn watch_shows_only_the_client_or_the_user_that_it_is_given() {
    let gateway = Place::new().users_stored_with(&["ann", "bob"], &[]).start();
    let mut devices =
        [("lamp", "bob"), ("pump", "ann")].map(|(id, user)| login(id, user).open(gateway.address()).unwrap());
    for name in ["pump", "ann"] {
        let mut command = Command::new(program());
        command.args(["watch", "--client", name, "--data-dir"]).arg(gateway.store_file().parent().unwrap());
        let mut watch = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut began = String::new();
        let mut first = String::new();
        BufReader::new(watch.stderr.as_mut().unwrap()).read_line(&mut began).unwrap();
        for device in &mut devices {
            device.publish(&Message::new("hall/state", "on", 1)).unwrap();
        }
        // One that shows nothing ends by itself after ten minutes.
        BufReader::new(watch.stdout.as_mut().unwrap()).read_line(&mut first).unwrap();
        watch.kill().unwrap();
        watch.wait().unwrap();
        assert!(began.contains(name) && first.contains("  pump  hall/state"), "{began}{first}");
    }
}

#[test]
fn a_denied_subscription_ends_with_the_reload_that_allows_it() {
    let gateway = Place::new().users_stored_with(&["panel"], &[]).rules("allow all a user panel\n").start();
    let mut panel = login("panel", "panel").open(gateway.address()).unwrap();
    let _denied = panel.subscribe("c/#", 1);
    for (rule, is_denied) in [("write c/#", true), ("read c/#", false)] {
        std::fs::write(gateway.folder().join("acl"), format!("allow {rule} user panel\n")).unwrap();
        reload(&gateway);
        let problems = overview(&gateway)["health"]["problems"].to_string();
        assert_eq!(problems.contains("not_allowed"), is_denied, "{problems}");
    }
    assert!(why(&gateway, "panel").contains("Resolved: the ACL was changed"));
}

#[test]
fn the_log_names_a_device_that_came_and_was_lost_and_a_flood_of_them_is_bounded() {
    let gateway = Gateway::start();
    let visit = |client: &str| drop(Login::fresh(Version::V311, client).open(gateway.address()).unwrap());
    for _ in 0..20 {
        visit("tank");
        await_end(&gateway, "tank", "connection_lost");
    }
    gateway.await_line(&["tank at 127.0.0.1", "has connected"]);
    gateway.await_line(&["tank at 127.0.0.1", "lost without a DISCONNECT"]);
    assert_eq!(gateway.log().matches("client tank").count(), 2);
    for n in 0..500 {
        visit(&format!("script-{n}"));
    }
    await_end(&gateway, "script-499", "connection_lost");
    assert!(gateway.log().matches("client script-").count() < 200);
}

#[test]
fn lists_of_clients_show_the_user() {
    let gateway = Place::new().users_stored_with(&["boiler"], &[]).start();
    let _device = login("DVES_3A7F10", "boiler").open(gateway.address()).unwrap();
    for command in [["session", "list"], ["top", "--once"]] {
        let list = gateway.run(&command).output;
        assert!(
            list.lines().any(|line| line.starts_with("DVES_3A7F10") && line.contains("boiler")),
            "{list}"
        );
    }
}

#[test]
fn why_shows_a_malformed_topic_escaped() {
    let gateway = Gateway::start();
    let packets: [(Version, &[u8], &str); 6] = [
        (Version::V311, b"\x30\x07\0\x05hall\xb0", r#""hall\xb0""#),
        (Version::V311, b"\x30\x07\0\x05hall\0", r#""hall\0""#),
        (Version::V5, b"\x30\x08\0\x05a/+\x1b\n\0", r#""a/+\u{1b}\n""#),
        (Version::V311, b"\x82\x0d\0\x01\0\x01a\0\0\x04#/ab\0", r##""#/ab""##),
        (Version::V5, b"\x82\x0e\0\x01\0\0\x01a\0\0\x04a+/b\0", r#""a+/b""#),
        (Version::V311, b"\xa2\x06\0\x01\0\x02a\xff", r#""a\xff""#),
    ];
    for (n, (version, packet, shown)) in packets.into_iter().enumerate() {
        let client = format!("device-{n}");
        let mut device = Login::fresh(version, &client).open(gateway.address()).unwrap();
        device.raw(packet).unwrap();
        eventually("the topic", PATIENCE, || {
            let said = why(&gateway, &client);
            said.contains(shown).then_some(()).ok_or(said)
        });
    }
    let with_will = Login::fresh(Version::V5, "mortal").will(Will::new("gone/#", "x", 0));
    let _rejected = with_will.open(gateway.address());
    let said = gateway.run(&["why"]).output;
    assert!(said.contains("\"gone/#\""), "{said}");
}

#[test]
fn the_remedy_for_a_full_queue_names_the_section_that_limits_it() {
    let config = "[[queue_rule]]\nclient = \"panel-*\"\nmessages_max = 1\noverflow = \"drop-tail\"\n";
    let gateway = GatewayOptions::new().config(config).start();
    let mut panel = Login::persistent(Version::V5, "panel-1").open(gateway.address()).unwrap();
    panel.subscribe("a", 1).unwrap();
    panel.disconnect().unwrap();
    let mut meter = Login::fresh(Version::V5, "meter").open(gateway.address()).unwrap();
    let remedy = eventually("the problem", PATIENCE, || {
        meter.publish(&Message::new("a", "x", 1)).unwrap();
        let problems = overview(&gateway)["health"]["problems"].clone();
        let dropping = problems.as_array().unwrap().iter().find(|problem| problem["code"] == "dropping");
        dropping.map(|problem| problem["hint"].as_str().unwrap().to_owned()).ok_or(problems.to_string())
    });
    assert!(remedy.contains("messages_max in the [[queue_rule]] with client = \"panel-*\""), "{remedy}");
}
