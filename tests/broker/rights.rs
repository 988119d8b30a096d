//! Nothing is done without a right to it, and what peers say is not trusted.

mod table;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use serde_json::json;

use super::access::Place;
use super::page::{OURS, Site};
use crate::harness::{GatewayOptions, Login, Message, PATIENCE, Version, free_port};

/// Ann is an operator and bob a viewer. Both may publish below `plant/` and to the queue `open`.
fn site(more: &str) -> Site {
    let place = Place::new().users_stored_with(&["ann", "bob"], &[]).failures_per_minute(3);
    let place = place.rules("allow all plant/#\nallow all $queue/open\n");
    let (options, folder) =
        place.config("[admin]\noperators = ['ann']\nviewers = ['bob']\n").config(more).options();
    Site::start_in(options, folder, None)
}

fn session(site: &Site, user: &str) -> String {
    site.log_in_with(&json!({ "user": user, "password": user }))
}

/// A bridge to a port on which nobody listens.
fn bridge(rule: &str) -> String {
    format!(
        "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'gw'\n[[bridge.out]]\n{rule}\n",
        free_port()
    )
}

#[test]
fn an_operator_deletes_the_state_of_a_client_and_not_that_of_a_bridge() {
    let site = site(&bridge("filter = 'plant/#'"));
    let mut client =
        Login::fresh(Version::V5, "edge").user("bob", "bob").open(site.gateway.address()).unwrap();
    assert!(client.publish(&Message::retained("$SYS/broker/connection/edge/state", "1", 1)).unwrap() < 0x80);
    let ann = session(&site, "ann");
    let delete = |name: &str| {
        let request = format!("DELETE /api/v1/retained?topic=$SYS/broker/connection/{name}/state");
        site.ask(&request, &[&ann, OURS], "").0
    };
    assert_eq!([delete("edge"), delete("edge")], [200, 404]);
    let empty = json!({ "topic": "$SYS/broker/connection/up/state", "text": "", "retain": true });
    assert_eq!(site.ask("POST /api/v1/publish", &[&ann, OURS], &empty.to_string()).0, 403);
}

#[test]
fn an_import_needs_the_right_to_wherever_its_messages_can_go() {
    let site = site(&bridge("filter = '#'"));
    let ann = session(&site, "ann");
    for (queue, topic, origin, code) in [
        ("open", "any", None, 200),
        ("closed", "plant/a", None, 403),
        ("open", "any", Some("closed"), 403),
        ("$bridge%2Fup", "plant/a", None, 200),
        ("$bridge%2Fup", "other", None, 403),
        ("up", "other", None, 403),
    ] {
        let properties = Vec::from_iter(origin.map(|origin| ["dead-letter-origin", origin]));
        let line = json!({ "topic": topic, "payload": "x", "properties": properties }).to_string();
        let (got, _, body) = site.ask(&format!("POST /api/v1/queues/{queue}/import"), &[&ann, OURS], &line);
        assert_eq!(got, code, "{queue} {topic} {origin:?}: {body}");
    }
}

#[test]
fn check_warns_when_devices_could_write_the_topics_of_the_fleet() {
    for (rule, acl, warning) in [
        ("filter = '#'", None, Some("deny write tidegate/#")),
        ("filter = '#'\nlocal_prefix = 'up/'", Some("allow write up/%c/#"), Some("deny write up/tidegate/#")),
        ("filter = '#'", Some("deny write tidegate/#\nallow all #"), None),
        ("filter = '#'", Some("allow all plant/#"), None),
        ("filter = '#'\nremote_prefix = 'site/'", None, None),
    ] {
        let place = acl.into_iter().fold(Place::new(), Place::rules);
        let gateway = place.config("[fleet]\nbridge = 'up'\nremote = 'see'\n").config(&bridge(rule)).start();
        let said = gateway.run(&["check"]).output;
        assert_eq!(said.contains("the fleet's topics"), warning.is_some(), "{rule}: {said}");
        assert!(said.contains(warning.unwrap_or("# OK")), "{rule}: {said}");
    }
}

#[test]
fn the_right_password_does_not_open_the_web_ui_during_the_lockout() {
    let site = site("");
    let login = |password: &str| {
        site.ask("POST /api/v1/login", &[OURS], &json!({ "user": "ann", "password": password }).to_string()).0
    };
    assert_eq!(["ann", "1", "2", "3", "4", "ann"].map(login), [200, 401, 401, 401, 429, 429]);
}

#[test]
fn silent_connections_and_the_logins_and_streams_of_a_viewer_keep_no_operator_out() {
    let site = site("");
    let ann = session(&site, "ann");
    let bob = (0..40).map(|_| session(&site, "bob")).collect::<Vec<_>>().pop().unwrap();
    let streams: Vec<_> = (0..8).filter_map(|_| table::stream(&site, "/api/v1/live", &bob)).collect();
    assert_eq!(streams.len(), 6);
    assert!(table::stream(&site, "/api/v1/live", &ann).is_some());
    // Each would hold its place for 30 s, so a request would wait for a minute and a half.
    let _silent: Vec<_> =
        (0..100).map(|_| TcpStream::connect((Ipv4Addr::LOCALHOST, site.port)).unwrap()).collect();
    assert_eq!(site.ask("GET /health", &[], "").0, 200);
    assert_eq!(site.ask("GET /api/v1/users", &[&ann], "").0, 200);
}

#[test]
fn a_central_broker_that_quotes_the_password_gets_it_neither_into_the_log_nor_into_the_status() {
    const PASSWORD: &str = "sesame-4711";
    let central = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let config = format!(
        "[[bridge]]\nname = 'up'\nurl = 'mqtt://{}'\nclient_id = 'gw'\nusername = 'gw'\npassword = '{PASSWORD}'\n\
         backoff_min = '1m'\nbackoff_max = '1m'\n[[bridge.out]]\nfilter = '#'\n",
        central.local_addr().unwrap()
    );
    let gateway = GatewayOptions::new().config(&config).expect_error("is no good").start();
    let (mut link, _) = central.accept().unwrap();
    link.set_read_timeout(Some(PATIENCE)).unwrap();
    assert!(link.read(&mut [0; 1024]).unwrap() > 0);
    let said = format!("{PASSWORD} is no good\nforged\u{202e}");
    let length = u8::try_from(said.len()).unwrap();
    // CONNACK: bad user name or password, with a reason string.
    link.write_all(&[&[0x20, length + 6, 0, 0x86, length + 3, 0x1f, 0, length], said.as_bytes()].concat())
        .unwrap();
    assert!(gateway.await_line(&["*** is no good"]).contains("forged"));
    gateway.await_status("the refusal", |status| status.to_string().contains("*** is no good").then_some(()));
    for text in [gateway.log(), gateway.run(&["status"]).output] {
        assert!(
            !text.contains(PASSWORD) && !text.contains("\nforged") && !text.contains('\u{202e}'),
            "{text}"
        );
    }
    assert!(!gateway.status().to_string().contains(PASSWORD));
}
