//! The details of devices, queues and bridges in the HTTP API.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::site::Site;
use crate::harness::{
    Ca, Far, Gateway, GatewayOptions, Login, Message, PATIENCE, Tunnel, Version, Will, eventually, free_port,
};

fn get(gateway: &Gateway, path: &str) -> Value {
    let (code, body) = gateway.get(&format!("/api/v1/{path}"));
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// The values of some fields, as an array.
fn fields(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| object[name].clone()).collect()
}

/// The values of one field in a list, as an array.
fn column(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().map(|entry| entry[name].clone()).collect()
}

#[test]
fn a_device_shows_its_connection_its_will_and_the_qos_that_it_sends() {
    let folder = tempfile::tempdir().unwrap();
    let port = free_port();
    let ca = Ca::new("CA");
    let (cert, key) = ca.sign("server", folder.path());
    let url = format!("mqtts://127.0.0.1:{port}");
    let config = format!("[[listener]]\nurl = '{url}'\ncert_file = {cert:?}\nkey_file = {key:?}\n");
    let gateway = GatewayOptions::new().config(&config).listen(&url).start_in(folder);
    let tunnel = Tunnel::to(Far::Tls(port, ca.client(None)));
    let before = get(&gateway, "clients")["now"].as_u64().unwrap();
    let will = Will::new("pump/state", "secret", 1).with_delay(30);
    let mut pump =
        Login::fresh(Version::V5, "pump").keep_alive(45).will(will).open(tunnel.address()).unwrap();
    pump.send(&Message::new("pump/level", "1", 0)).unwrap();
    pump.publish(&Message::new("pump/alarm", "1", 1)).unwrap();
    let _meter = Login::fresh(Version::V311, "meter").keep_alive(0).open(gateway.address()).unwrap();
    let mut stomp = TcpStream::connect(gateway.stomp_address()).unwrap();
    stomp.set_read_timeout(Some(PATIENCE)).unwrap();
    stomp.write_all(b"CONNECT\naccept-version:1.1\nhost:x\nheart-beat:90000,0\n\n\0").unwrap();
    stomp.read_exact(&mut [0; 9]).unwrap();

    let shown = ["protocol", "protocol_version", "tls", "keep_alive_ms", "publish_qos"];
    let found = get(&gateway, "clients/pump");
    let details = &found["client"];
    let client = &found["client"]["client"];
    assert_eq!(fields(client, &shown), json!(["MQTT", "5.0", true, 45_000, [0, 1]]));
    assert_eq!(client["listener"], url);
    assert!((before..=found["now"].as_u64().unwrap()).contains(&client["connected_since"].as_u64().unwrap()));
    let will = json!({ "topic": "pump/state", "qos": 1, "retain": false, "delay_s": 30, "bytes": 6 });
    assert_eq!(details["will"], will);
    assert_eq!(fields(&details["topics"][0], &["topic", "qos"]), json!(["pump/alarm", 1]));
    let meter = &get(&gateway, "clients/meter")["client"]["client"];
    assert_eq!(fields(meter, &shown), json!(["MQTT", "3.1.1", false, 0, []]));
    let all = get(&gateway, "clients");
    let stomp = all["clients"].as_array().unwrap().iter().find(|client| client["protocol"] == "STOMP");
    assert_eq!(fields(stomp.unwrap(), &shown), json!(["STOMP", "1.1", false, 90_000, []]));
}

#[test]
fn lists_of_devices_and_queues_are_filtered_sorted_paged_and_counted() {
    let gateway = Gateway::start();
    for name in ["a", "b", "c"] {
        let mut device = Login::persistent(Version::V311, name).open(gateway.address()).unwrap();
        device.subscribe(name, 1).unwrap();
        device.disconnect().unwrap();
    }
    gateway.await_status("three offline sessions", |status| {
        (status["sessions"]["disconnected"] == 3).then_some(())
    });
    let mut sender = Login::fresh(Version::V311, "sender").open(gateway.address()).unwrap();
    for (topic, payload) in [("c", "x".repeat(500)), ("b", String::new()), ("b", String::new())] {
        sender.publish(&Message::new(topic, payload, 1)).unwrap();
    }
    for (query, names, total) in [
        ("sort=name&offset=1&limit=2", json!(["b", "c"]), 4),
        ("sort=name&reverse=true&after=c", json!(["b", "a"]), 4),
        ("sort=messages&connected=false", json!(["b", "c", "a"]), 3),
        ("qos=1", json!(["sender"]), 1),
        ("qos=0", json!([]), 0),
        ("user=nobody", json!([]), 0),
        ("connected=true&link=false&limit=0", json!([]), 1),
    ] {
        let found = get(&gateway, &format!("clients?{query}"));
        assert_eq!((column(&found["clients"], "client"), &found["total"]), (names, &json!(total)), "{query}");
    }
    for (query, names, total, empty) in [
        ("empty=false", json!(["$client/c", "$client/b"]), 2, 2),
        ("empty=false&sort=messages&limit=1", json!(["$client/b"]), 2, 2),
        ("sort=name&reverse=true&offset=3", json!(["$client/a"]), 4, 2),
        ("find=END", json!(["$client/sender"]), 1, 1),
    ] {
        let found = get(&gateway, &format!("queues?{query}"));
        assert_eq!(column(&found["queues"], "name"), names, "{query}");
        assert_eq!(fields(&found, &["total", "empty"]), json!([total, empty]), "{query}");
    }
}

#[test]
fn a_bridge_shows_the_rules_in_force_its_outages_and_its_dead_letters_by_topic() {
    let mut site = Site::start("[[bridge.out]]\nfilter = 'plant/#'\nremote_prefix = 'site/'");
    let bridge = |site: &Site| get(&site.gateway, "bridges/dc")["bridge"].take();
    let rule = ["direction", "local", "remote", "qos"];
    assert_eq!(fields(&bridge(&site)["rules"][0], &rule), json!(["out", "plant/#", "site/plant/#", 1]));
    assert_eq!(bridge(&site)["links"][0]["outages"], json!([]));
    site.cut();
    let outage = |site: &Site| bridge(site)["links"][0]["outages"][0].take();
    eventually("the outage", PATIENCE, || {
        (outage(&site)["ongoing"] == true).then_some(()).ok_or(String::new())
    });
    site.mend();
    assert!(outage(&site)["ongoing"] == false && outage(&site)["error"].is_string(), "{}", outage(&site));
    assert_eq!(bridge(&site)["links"][0]["outages_total"], 1);

    site.publish("plant/1/forbidden", 1, 1).publish("plant/2/forbidden", 1, 3).publish("plant/3", 1, 1);
    site.await_term("/dead_letters", 4);
    let found = get(&site.gateway, "queues/dead-letters/groups");
    assert_eq!(fields(&found, &["counted", "complete"]), json!([4, true]));
    let group = fields(&found["groups"][0], &["topic", "reason", "origin", "messages"]);
    assert_eq!(group, json!(["plant/2/forbidden", "poison", "$bridge/dc", 3]));
    let page = |from: &Value| {
        let selector = "topic%20LIKE%20'plant/2/%25'";
        get(&site.gateway, &format!("queues/dead-letters/messages?limit=2&where={selector}&from={from}"))
    };
    let first = page(&json!(0));
    assert_eq!(column(&first["messages"], "topic"), json!(["plant/2/forbidden", "plant/2/forbidden"]));
    let second = page(&first["next"]);
    assert_eq!((second["messages"].as_array().unwrap().len(), &second["next"]), (1, &Value::Null));

    site.reload("[[bridge.in]]\nfilter = 'set/#'\nlocal_prefix = 'dc/'");
    let rules = bridge(&site)["rules"].take();
    assert_eq!((fields(&rules[0], &rule), &rules[1]), (json!(["in", "dc/set/#", "set/#", 1]), &Value::Null));
    assert_eq!(site.gateway.get("/api/v1/bridges/other").0, 404);
}

#[test]
fn a_bridge_shows_the_dates_of_its_certificates_and_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let ca = Ca::new("Plant CA");
    ca.write(&folder.path().join("ca.pem"));
    ca.sign_for_years("gateway", 2020..2100, folder.path());
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtts://127.0.0.1:{}'\nclient_id = 'gateway'\nusername = 'site'\n\
         password = 'swordfish'\nca_file = 'ca.pem'\ncert_file = 'gateway.pem'\nkey_file = 'gateway.key'\n\
         [[bridge.out]]\nfilter = 'plant/#'\n",
        free_port()
    );
    let found = get(&GatewayOptions::new().config(&config).start_in(folder), "bridges/dc");
    let certificates = &found["bridge"]["links"][0]["certificates"];
    let own = json!(["cert_file", "CN=gateway", 1_577_836_800_000_u64, 4_102_444_800_000_u64]);
    assert_eq!(fields(&certificates[0], &["key", "subject", "from", "until"]), own);
    assert_eq!(fields(&certificates[1], &["key", "subject"]), json!(["ca_file", "CN=Plant CA"]));
    assert!(!found.to_string().contains("swordfish"), "{found}");
}
