//! Nothing is done without a right to it, and what peers say is not trusted.

mod table;
mod user_names;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use serde_json::json;

use crate::admin::web_access::{OURS, Site};
use crate::broker::access::{Place, reload};
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, free_port};

/// Ann is an operator and bob a viewer. Ann may publish below `plant/` and to the queue `open`.
fn place() -> Place {
    let place = Place::new().users_stored_with(&["ann", "bob"], &[]).failures_per_minute(3);
    let place = place.rules("allow all plant/#\nallow all $queue/open\n");
    place.config("[admin]\noperators = ['ann']\nviewers = ['bob']\n")
}

fn site(more: &str) -> Site {
    let (options, folder) = place().config(more).options();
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
        Login::fresh(Version::V5, "edge").user("ann", "ann").open(site.gateway.address()).unwrap();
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
fn no_out_rule_carries_a_devices_message_to_the_topics_of_the_fleet() {
    const RELAY: &str = "filter = '#'\n[[bridge.out]]\nfilter = 'tidegate/#'";
    // The rules, what a device forges, and what arrives behind that: here and at the central broker.
    for (rules, forged, [here, there]) in [
        ("filter = '#'", "tidegate/gw/health", ["tidegate/gw/level"; 2]),
        ("filter = '#'", "tidegate/other/ask", ["pump/level"; 2]),
        ("filter = '#'\nlocal_prefix = 'up/'", "up/tidegate/answers/1", ["up/level", "level"]),
        (
            "filter = '#'\nremote_prefix = 'tidegate/gw/'",
            "online",
            ["pump/health", "tidegate/gw/pump/health"],
        ),
        (RELAY, "tidegate/gw/online", ["tidegate/other/health"; 2]),
    ] {
        let central = Gateway::start();
        let mut consumer = Login::fresh(Version::V5, "consumer").open(central.address()).unwrap();
        consumer.subscribe("#", 1).unwrap();
        let bridge =
            format!("[[bridge]]\nname = 'up'\nurl = 'mqtt://{}'\nclient_id = 'gw'\n", central.address());
        let config = format!("[fleet]\nbridge = 'up'\n{bridge}[[bridge.out]]\n{rules}\n");
        let gateway = GatewayOptions::new().config(&config).start();

        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.publish(&Message::retained(forged, "forged", 1)).unwrap();
        device.publish(&Message::new(here, "reading", 1)).unwrap();
        loop {
            let message = consumer.message().unwrap();
            assert_ne!(&message.payload[..], b"forged", "{rules}");
            if message.topic == there {
                break;
            }
        }
        assert!(!gateway.run(&["check"]).output.contains("the fleet's topics"), "{rules}");
    }
}

#[test]
fn check_warns_of_a_way_to_the_topics_of_the_fleet_that_no_exclusion_can_close() {
    const TEMPLATE: &str = "filter = 'plant/#'\nremote_topic = 'tidegate/%t/health'";
    for (rules, acl, warns) in [
        (TEMPLATE, None, true),
        (TEMPLATE, Some("allow all hall/#"), false),
        ("filter = 'tidegate/other/#'\n[[bridge.out]]\nfilter = '#'", None, true),
    ] {
        let place = acl.into_iter().fold(Place::new(), Place::rules);
        let gateway = place.config("[fleet]\nbridge = 'up'\n").config(&bridge(rules)).start();
        let said = gateway.run(&["check"]).output;
        assert_eq!(said.contains("the fleet's topics"), warns, "{rules}: {said}");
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

#[test]
fn a_proxy_that_quotes_its_password_gets_it_neither_into_the_log_nor_into_the_status() {
    const PASSWORD: &str = "sesame-0815";
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let config = format!(
        "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'gw'\nproxy = 'http://{}'\n\
         proxy_username = 'gw'\nproxy_password = '{PASSWORD}'\nbackoff_min = '1m'\nbackoff_max = '1m'\n\
         [[bridge.out]]\nfilter = '#'\n",
        free_port(),
        proxy.local_addr().unwrap()
    );
    let gateway = GatewayOptions::new().config(&config).expect_error("is no good").start();
    let (mut link, _) = proxy.accept().unwrap();
    link.set_read_timeout(Some(PATIENCE)).unwrap();
    assert!(link.read(&mut [0; 1024]).unwrap() > 0);
    write!(link, "HTTP/1.1 407 {PASSWORD} is no good\r\n\r\n").unwrap();
    gateway.await_line(&["*** is no good"]);
    gateway.await_status("the refusal", |status| status.to_string().contains("*** is no good").then_some(()));
    assert!(!gateway.log().contains(PASSWORD) && !gateway.status().to_string().contains(PASSWORD));
}

#[test]
fn commands_write_out_direction_marks_and_line_separators_in_names() {
    const NAME: &str = "a\u{202e}b\u{2028}c";
    let gateway = GatewayOptions::new().config("[limits]\n").start();
    let mut client = Login::persistent(Version::V5, NAME).open(gateway.address()).unwrap();
    client.subscribe(&format!("other/{NAME}"), 1).unwrap();
    client.publish(&Message::retained(NAME, "x", 1)).unwrap();
    client.publish(&Message::new(&format!("$queue/{NAME}"), "x", 1)).unwrap();
    let commands: [&[&str]; 6] = [
        &["session", "list"],
        &["retained", "list"],
        &["queue", "list"],
        &["queue", "show", NAME],
        &["why", NAME],
        &["status"],
    ];
    let is_wrong =
        |said: &String| said.contains(['\u{202e}', '\u{2028}']) || !said.contains(r"a\u{202e}b\u{2028}c");
    let wrong: Vec<String> =
        commands.map(|command| gateway.run(command).output).into_iter().filter(is_wrong).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_stated_memory_counts_the_acl_and_follows_a_reload() {
    let gateway = Place::new().rules("allow all #\n").start();
    let stated = || gateway.status()["memory"]["worst_case_bytes"].as_u64().unwrap();
    let before = stated();
    let rules: String = (0..10_000).map(|n| format!("allow all line/{n}/#\n")).collect();
    std::fs::write(gateway.folder().join("acl"), rules).unwrap();
    reload(&gateway);
    assert!(stated() > before + (2 << 20));
    assert!(gateway.run(&["check"]).output.contains("ACL and password files"));
}
