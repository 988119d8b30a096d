//! `why` knows each name of the gateway, and its advice follows what has happened since a rejection.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::overview;
use super::site::Site;
use crate::broker::access::{Place, passwd, reload};
use crate::broker::transports::crowding::connect_from;
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, Will, eventually};

fn said(gateway: &Gateway, arguments: &[&str]) -> String {
    gateway.run(arguments).output.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn why(gateway: &Gateway, name: &str) -> String {
    said(gateway, &["why", name])
}

fn login(client: &str, user: &str) -> Login {
    Login::fresh(Version::V311, client).user(user, user)
}

/// A gateway with these users, and without the rejection of the harness, which asks without a password.
fn with_users(users: &[&str], place: Place) -> Gateway {
    let gateway = place.users_stored_with(&[users, &["harness"]].concat(), &[]).start();
    login("harness-probe", "harness").open(gateway.address()).unwrap().disconnect().unwrap();
    gateway
}

/// Sends a CONNECT from 127.0.0.`host`, and reads the answer.
fn ask_from(host: u8, gateway: &Gateway, login: &Login) -> TcpStream {
    let mut stream = connect_from(host, gateway.address().port());
    stream.write_all(&login.encode()).unwrap();
    stream.read_exact(&mut [0; 4]).unwrap();
    stream
}

fn problems(gateway: &Gateway) -> Vec<(Value, Value)> {
    let all = overview(gateway)["health"]["problems"].as_array().unwrap().clone();
    all.into_iter().map(|problem| (problem["code"].clone(), problem["severity"].clone())).collect()
}

#[test]
fn a_user_is_described_with_its_rejected_client_first() {
    let gateway = with_users(&["pumps"], Place::new());
    let _device = login("esp32", "pumps").open(gateway.address()).unwrap();
    assert!(login("typo", "pumps").user("pumps", "wrong").open(gateway.address()).is_err());

    let said = why(&gateway, "pumps");
    assert!(
        said.starts_with("User pumps has 2 clients: 1 rejected, 1 connected. typo at 127.0.0.1"),
        "{said}"
    );
    assert!(said.contains("esp32 is connected from 127.0.0.1 as user pumps, over MQTT 3.1.1."), "{said}");
}

#[test]
fn only_an_operator_learns_that_an_unused_name_is_a_user() {
    let gateway = with_users(&["spare"], Place::new());
    assert!(why(&gateway, "spare").starts_with("User spare has no recent client."));
    assert!(why(&gateway, "other").starts_with("other is unknown"));

    let seen_from_afar = |name: &str| {
        let body = gateway.get(&format!("/api/v1/clients/{name}?known_users_only=true")).1;
        serde_json::from_str::<Value>(&body).unwrap()["client"].clone()
    };
    assert_eq!(seen_from_afar("spare"), seen_from_afar("other"));
}

#[test]
fn an_address_is_described_with_its_own_clients_only() {
    let gateway = with_users(&["ann"], Place::new());
    let _here = ask_from(3, &gateway, &login("here", "ann"));
    let _beside = ask_from(31, &gateway, &login("beside", "ann"));
    ask_from(3, &gateway, &Login::fresh(Version::V311, ""));

    let said = why(&gateway, "127.0.0.3");
    assert!(said.starts_with("Address 127.0.0.3 has 2 clients: 1 rejected, 1 connected."), "{said}");
    assert!(said.contains("no user name") && said.contains("here is connected"), "{said}");
    assert!(!said.contains("beside"), "{said}");
    assert!(why(&gateway, "127.0.0.4").contains("is unknown"));
}

#[test]
fn a_bridge_is_described_through_an_outage() {
    let mut site = Site::start("out = [{ filter = 'plant/#' }]");
    site.cut().publish("plant/a", 1, 3);
    for name in ["dc", "$bridge/dc"] {
        let said = eventually("the outage", PATIENCE, || {
            let said = why(&site.gateway, name);
            if said.starts_with("Bridge dc has been offline for") { Ok(said) } else { Err(said) }
        });
        for part in ["3 messages are queued", "tidegate bridge test dc", "tidegate queue retry dc"] {
            assert!(said.contains(part), "{part} in {said}");
        }
    }

    site.mend().await_term("/waiting", 0);
    let said = why(&site.gateway, "dc");
    assert!(said.starts_with("Bridge dc has been connected to mqtt://127.0.0.1:"), "{said}");
    assert!(said.contains("No message is queued") && !said.contains("retry"), "{said}");
}

#[test]
fn the_jobs_that_a_worker_holds_are_counted_for_it_and_for_its_queue() {
    let gateway = GatewayOptions::new().config("[[queue_def]]\nname = 'orders'\n").start();
    let mut worker = Login::fresh(Version::V5, "worker").receive_max(2).open(gateway.address()).unwrap();
    worker.subscribe("$queue/orders", 1).unwrap();
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    for _ in 0..5 {
        office.publish(&Message::new("$queue/orders", "job", 1)).unwrap();
    }
    let _held = [worker.take().unwrap(), worker.take().unwrap()];

    assert!(why(&gateway, "worker").contains("It holds 2 messages in flight"));
    for name in ["orders", "$queue/orders", "/queue/orders"] {
        let said = why(&gateway, name);
        assert!(said.starts_with("orders is a named queue: 1 consumer. 5 messages are queued"), "{said}");
        assert!(said.contains("hold 2 of them in flight"), "{said}");
    }
}

#[test]
fn a_shared_subscription_is_counted_under_its_own_name_and_for_its_offline_member() {
    let gateway = Gateway::start();
    let mut worker = Login::persistent(Version::V5, "worker").open(gateway.address()).unwrap();
    worker.subscribe("$share/crew/jobs/#", 1).unwrap();
    worker.disconnect().unwrap();
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    for _ in 0..4 {
        office.publish(&Message::new("jobs/a", "job", 1)).unwrap();
    }

    let said = why(&gateway, "crew/jobs/#");
    assert!(said.contains("is a shared subscription") && said.contains("4 messages are queued"), "{said}");
    assert!(why(&gateway, "worker").contains("4 messages are queued in its shared subscriptions"));
}

#[test]
fn a_change_of_the_password_file_is_no_longer_advised_once_it_is_in_force() {
    for (user, applied) in [("new", "The user has been added"), ("old", "password has been changed")] {
        let gateway = with_users(&["old"], Place::new());
        let attempt = || login("pump", user).user(user, "typed").open(gateway.address());
        assert!(attempt().is_err());
        reload(&gateway);
        assert!(why(&gateway, "pump").contains("tidegate passwd"), "a reload alone changes nothing");

        passwd(gateway.folder(), &["passwords", user], "not what is typed\n");
        reload(&gateway);
        for said in [why(&gateway, "pump"), said(&gateway, &["status"])] {
            assert!(said.contains(applied) && !said.contains("tidegate passwd"), "{said}");
        }
        assert_eq!(problems(&gateway), [(json!("login_refused"), json!("info"))]);

        assert!(attempt().is_err());
        assert!(why(&gateway, "pump").contains("Correct the password"), "the client has failed again");
    }
}

#[test]
fn a_change_of_the_acl_is_no_longer_advised_once_it_allows_the_will() {
    let gateway = with_users(&["pump"], Place::new().rules("allow all a user pump\n"));
    let mortal = Login::fresh(Version::V5, "pump").user("pump", "pump").will(Will::new("gone", "x", 0));
    assert!(mortal.open(gateway.address()).is_err());
    for (topic, is_advised) in [("other", true), ("gone", false)] {
        std::fs::write(gateway.folder().join("acl"), format!("allow all {topic} user pump\n")).unwrap();
        reload(&gateway);
        assert_eq!(why(&gateway, "pump").contains("acl explain"), is_advised, "{topic}");
    }
}

#[test]
fn the_end_of_another_users_session_is_no_longer_advised_once_it_has_ended() {
    let gateway = with_users(&["ann", "bob"], Place::new());
    let pump = |user: &str| Login::persistent(Version::V5, "pump").user(user, user).open(gateway.address());
    pump("ann").unwrap().disconnect().unwrap();
    assert!(pump("bob").is_err());
    assert!(why(&gateway, "pump").contains("tidegate session end"));

    eventually("the end of the session", PATIENCE, || {
        let done = gateway.run(&["session", "end", "pump"]);
        done.status.success().then_some(()).ok_or(done.output)
    });
    let said = why(&gateway, "pump");
    assert!(said.contains("session has ended since") && !said.contains("tidegate session end"), "{said}");
}

#[test]
fn room_is_advised_only_to_the_client_that_still_lacks_it() {
    let config = "[limits]\nretained_messages_max = 1\n\
                  [[queue_def]]\nname = 'jobs'\nmessages_max = 1\noverflow = 'reject'\n";
    let gateway = GatewayOptions::new().config(config).start();
    let [mut office, mut lamp] =
        ["office", "lamp"].map(|id| Login::fresh(Version::V5, id).open(gateway.address()).unwrap());
    let mut send_job = || office.publish(&Message::new("$queue/jobs", "x", 1)).unwrap() < 0x80;
    let mut retain = |topic, payload| lamp.publish(&Message::retained(topic, payload, 1)).unwrap() < 0x80;
    let advised = || {
        [
            why(&gateway, "office").contains("raise messages_max"),
            why(&gateway, "lamp").contains("delete unused"),
        ]
    };
    assert_eq!([send_job(), send_job()], [true, false]);
    assert_eq!([retain("old", "x"), retain("new", "x")], [true, false]);
    assert_eq!(advised(), [true, true]);

    assert!(gateway.run(&["queue", "purge", "jobs", "--yes"]).status.success());
    assert_eq!(advised(), [false, true]);
    assert!(retain("old", ""));
    assert_eq!(advised(), [false, false]);
    assert!(why(&gateway, "lamp").contains("There is room again"));

    assert_eq!([send_job(), send_job()], [true, false]);
    assert_eq!(advised(), [true, false]);
}

#[test]
fn the_login_of_a_neighbour_does_not_resolve_a_client_without_a_name() {
    let gateway = with_users(&["dashboard"], Place::new());
    let anonymous = Login::fresh(Version::V311, "");
    ask_from(7, &gateway, &anonymous);
    let _neighbour = ask_from(7, &gateway, &login("dashboard", "dashboard"));

    let said = why(&gateway, "127.0.0.7");
    assert!(!said.contains("Resolved") && said.contains("Enter a user name"), "{said}");
    assert!(said.contains("It may be another one"), "{said}");
    assert_eq!(problems(&gateway), [(json!("login_refused"), json!("info"))]);

    ask_from(7, &gateway, &anonymous);
    assert!(!why(&gateway, "127.0.0.7").contains("It may be another one"));
    assert_eq!(problems(&gateway), [(json!("login_refused"), json!("warn"))]);
}

#[test]
fn only_a_client_that_keeps_trying_makes_the_headline() {
    let gateway = with_users(&[], Place::new());
    let is_headline = |client: &str| {
        assert!(login(client, client).open(gateway.address()).is_err());
        overview(&gateway)["health"]["headline"] == "1 client cannot connect"
    };
    assert_eq!(["typo", "pump", "pump", "pump"].map(is_headline), [false, false, false, true]);
}

#[test]
fn a_restart_that_a_reload_has_asked_for_is_a_notice_until_it_happens() {
    let mut gateway = GatewayOptions::new().config("# nothing yet\n").start();
    let file = gateway.folder().join("tidegate.toml");
    let changed = "[limits]\nreceive_max = 7\n";
    for (config, is_due) in [(changed, true), ("# as before\n", false), (changed, true)] {
        std::fs::write(&file, config).unwrap();
        gateway.run(&["reload"]);
        let status = gateway.run(&["status"]);
        assert_eq!(status.output.contains("restart"), is_due, "{}", status.output);
        assert!(status.status.success() && overview(&gateway)["health"]["state"] == "ready");
    }
    assert_eq!(problems(&gateway), [(json!("restart_needed"), json!("info"))]);

    assert!(gateway.stop().success());
    gateway.use_config(changed);
    gateway.restart();
    assert_eq!(problems(&gateway), []);
}
