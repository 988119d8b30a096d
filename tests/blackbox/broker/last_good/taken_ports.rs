//! Another program holds the port of a listener.

use std::net::{SocketAddr, TcpListener, TcpStream};

use crate::harness::{Gateway, GatewayOptions, Login, PATIENCE, Version, eventually, free_port};

/// A gateway that has a copy, and the addresses of two further listeners: one without a handshake, and one with.
fn start() -> (Gateway, [SocketAddr; 2]) {
    let [plain, websocket] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
    let options = GatewayOptions::new().config("# the defaults\n").expect_error("cannot listen on");
    let gateway = options.listen(&format!("mqtt://{plain}")).listen(&format!("ws://{websocket}")).start();
    gateway.status();
    (gateway, [plain, websocket])
}

/// Whether `/health` is degraded because of each address.
fn degrading_ports(gateway: &Gateway, addresses: [SocketAddr; 2]) -> [bool; 2] {
    let (_, health) = gateway.get("/health");
    addresses.map(|address| health.contains("degraded") && health.contains(&address.to_string()))
}

#[test]
fn a_taken_port_stops_only_its_listener_until_it_is_free() {
    let (mut gateway, addresses) = start();
    gateway.kill();
    let [plain, websocket] = addresses.map(|address| TcpListener::bind(address).unwrap());
    gateway.restart();
    gateway.assert_serves();
    let status = gateway.run(&["status"]).output;
    assert!(status.contains(&format!("\nThe listener mqtt://{} is closed", addresses[0])), "{status}");
    assert_eq!(degrading_ports(&gateway, addresses), [true, true]);

    drop(plain);
    eventually("the first listener", PATIENCE, || {
        Login::fresh(Version::V5, "pump").open(addresses[0]).map_err(|error| error.to_string())
    });
    assert_eq!(degrading_ports(&gateway, addresses), [false, true]);

    drop(websocket);
    eventually("the second listener", PATIENCE, || {
        let (_, health) = gateway.get("/health");
        if health.contains("listener_unbound") { Err(health) } else { Ok(()) }
    });
    TcpStream::connect(addresses[1]).unwrap();
}

#[test]
fn a_taken_port_fails_one_start_after_a_clean_stop() {
    let (mut gateway, addresses) = start();
    assert!(gateway.stop().success());
    let _other_program = TcpListener::bind(addresses[0]).unwrap();

    gateway.spawn();
    assert_eq!(gateway.await_stop().code(), Some(1));
    gateway.restart();
    gateway.assert_serves();
}

#[test]
fn a_taken_port_fails_each_start_without_a_copy() {
    let (mut gateway, addresses) = start();
    gateway.kill();
    let _other_program = TcpListener::bind(addresses[0]).unwrap();
    std::fs::remove_file(gateway.folder().join(super::COPY)).unwrap();

    for _ in 0..2 {
        gateway.spawn();
        assert_eq!(gateway.await_stop().code(), Some(1));
    }
}

#[test]
fn a_start_fails_if_no_listener_gets_its_port() {
    let (mut gateway, [plain, websocket]) = start();
    let addresses = [gateway.address(), gateway.stomp_address(), plain, websocket];
    gateway.kill();
    let other_broker = addresses.map(|address| TcpListener::bind(address).unwrap());
    for _ in 0..2 {
        gateway.spawn();
        assert_eq!(gateway.await_stop().code(), Some(1));
    }

    drop(other_broker);
    gateway.restart();
    gateway.assert_serves();
}

#[test]
fn with_an_in_rule_only_the_first_port_for_mqtt_must_be_bound() {
    let (mut gateway, [second, _]) = start();
    let bridge = format!("name = 'up'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'", free_port());
    gateway.use_config(&format!("[[bridge]]\n{bridge}\nin = [{{ filter = 'commands/#' }}]"));
    gateway.kill();
    let other_broker = TcpListener::bind(gateway.address()).unwrap();
    for _ in 0..2 {
        gateway.spawn();
        assert_eq!(gateway.await_stop().code(), Some(1));
    }

    drop(other_broker);
    let _other_program = TcpListener::bind(second).unwrap();
    gateway.restart();
    gateway.assert_serves();
}
