//! The HTTP API against its OpenAPI document. This file sets up a gateway with something to show on every
//! route; `http_api.py` calls the routes and validates the responses.

use std::process::Command;

use super::path;
use crate::admin::web_access::Site;
use crate::broker::access::Place;
use crate::harness::{Client, Gateway, Login, Message, Version, Will, free_port};
use crate::stomp::client::Stomp;

/// Ann is an operator and bob a viewer. The bridge `up` is connected, and `down` is offline.
pub(super) fn site(central: &Gateway) -> Site {
    let bridge = |name: &str, port: u16| {
        let rules = "out = [{ filter = 'sensors/#' }]\nin = [{ filter = 'commands/#' }]";
        format!(
            "[[bridge]]\nname = '{name}'\nurl = 'mqtt://127.0.0.1:{port}'\nclient_id = '{name}'\n{rules}\n"
        )
    };
    let config = bridge("up", central.address().port())
        + &bridge("down", free_port()).replacen("url", "budget = { bytes = '1GB' }\nurl", 1);
    let (options, folder) = Place::new()
        .users_stored_with(&["ann", "bob", "pump"], &[])
        .rules("allow all #\nallow all $queue/#\n")
        .config(&format!("[admin]\noperators = ['ann']\nviewers = ['bob']\n{config}"))
        .options();
    Site::start_in(options, folder, None)
}

/// An offline session, a rejected login, messages of every kind, and a device that stays connected.
pub(super) fn add_devices(gateway: &Gateway) -> Client {
    let login = |id: &str| Login::persistent(Version::V5, id).user("pump", "pump");
    let mut logger = login("logger").open(gateway.address()).unwrap();
    logger.subscribe("sensors/#", 1).unwrap();
    logger.disconnect().unwrap();
    assert_ne!(login("boiler").user("pump", "wrong").ask(gateway.address()).unwrap().connack.reason, 0);
    let mut pump = login("pump").will(Will::new("state/pump", "0", 1)).open(gateway.address()).unwrap();
    pump.subscribe("commands/#", 1).unwrap();
    pump.publish(&Message::retained("sensors/a", "21.5", 1)).unwrap();
    pump.publish(&Message::retained("sensors/b", [0xff], 1)).unwrap();
    pump
}

/// Named queues with messages, a dead letter, and two prepared transactions.
pub(super) fn add_work(gateway: &Gateway) {
    let login = "CONNECT\naccept-version:1.2\nhost:x\nlogin:ann\npasscode:ann\n\n\0";
    let mut client = Stomp::with(gateway.stomp_address(), login);
    for queue in &["orders", "orders", "old", "bad"] {
        client.put(queue, "x");
    }
    for xid in ["one", "two"] {
        client.send(format!("BEGIN\ntransaction:t\nxid:{xid}\n\n\0"));
        client.send("SEND\ndestination:/queue/orders\ntransaction:t\n\nx\0");
        client.send("COMMIT\ntransaction:t\nphase:prepare\nreceipt:r\n\n\0");
        client.receipt("r");
    }
    client.subscribe("s", "bad", "client-individual");
    let message = client.message();
    client.send(format!("NACK\nid:{}\nrequeue:false\nreceipt:n\n\n\0", message.header("ack")));
    client.receipt("n");
}

#[test]
fn every_route_is_in_the_openapi_document_and_its_responses_fit() {
    let Some(python) = crate::interop::tools::openapi_python() else { return };
    let central = Gateway::start();
    let site = site(&central);
    let _pump = add_devices(&site.gateway);
    add_work(&site.gateway);
    site.gateway.await_failed_link("down");
    let mut script = Command::new(python);
    script.arg("-B").arg(path("tests/blackbox/reference/http_api.py"));
    let done = script.arg(site.port.to_string()).arg(site.gateway.folder()).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&[done.stdout, done.stderr].concat()));
}
