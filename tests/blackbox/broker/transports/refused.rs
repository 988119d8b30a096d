//! What the log says of those who do not get through a handshake.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::World;
use crate::harness::{Ca, Far, GatewayOptions, Login, PATIENCE, Tunnel, Version, eventually, free_port};

fn say(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(bytes).unwrap();
    let mut answer = Vec::new();
    // It is closed, perhaps with a reset.
    let _ = socket.read_to_end(&mut answer);
    answer
}

fn ask_for_websocket(path: &str, more: &str) -> Vec<u8> {
    format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{more}\r\n"
    )
    .into_bytes()
}

#[test]
fn certificates_that_are_not_trusted_are_told_by_their_fault_on_either_side() {
    let world = World::new();
    let stranger = Ca::new("somebody else");
    let foreign = stranger.sign("intruder", world.folder());
    for (config, words) in [
        (world.client(), "sends no certificate"),
        (world.ca.client(Some(&foreign)), "signed by an unknown CA"),
        (stranger.client(None), "does not trust the certificate of this gateway"),
    ] {
        let tunnel = Tunnel::to(Far::Tls(world.mutual, config));
        assert!(Login::fresh(Version::V5, "x").open(tunnel.address()).is_err());
        world.gateway.await_line(&["at 127.0.0.1", words]);
    }
}

#[test]
fn a_change_of_the_ca_file_is_advised_only_until_it_is_made() {
    let world = World::new();
    let stranger = Ca::new("somebody else");
    let foreign = stranger.sign("pump", world.folder());
    let tunnel = Tunnel::to(Far::Tls(world.mutual, world.ca.client(Some(&foreign))));
    let is_advised = || world.gateway.run(&["why", "--json"]).output.contains("add its CA to that file");
    let reject = || {
        assert!(Login::fresh(Version::V5, "pump").open(tunnel.address()).is_err());
        eventually("the advice", PATIENCE, || is_advised().then_some(()).ok_or("none".to_owned()));
    };
    let is_advised_after_reload = || {
        assert!(world.gateway.run(&["reload"]).status.success());
        is_advised()
    };

    reject();
    assert!(is_advised_after_reload(), "the file is the same");

    let [file, added] = ["ca.pem", "added.pem"].map(|name| world.folder().join(name));
    Ca::new("the wrong one").write(&added);
    std::fs::write(&file, [&file, &added].map(|path| std::fs::read(path).unwrap()).concat()).unwrap();
    assert!(!is_advised_after_reload());

    reject();
    assert!(is_advised_after_reload(), "the client has met the changed file");
}

#[test]
fn a_client_without_tls_at_a_port_with_tls_is_told_so() {
    let world = World::new();
    say(world.mqtts, &Login::fresh(Version::V311, "esp32").encode());
    world.gateway.await_line(&["speaks MQTT without TLS", "mqtt://"]);
    say(world.wss, &ask_for_websocket("/mqtt", ""));
    world.gateway.await_line(&["speaks HTTP without TLS"]);
}

#[test]
fn a_websocket_at_the_wrong_path_or_with_the_wrong_protocol_is_told_so() {
    let world = World::new();
    say(world.ws, &ask_for_websocket("/mqtt", "Sec-WebSocket-Protocol: soap\r\n"));
    world.gateway.await_line(&["the WebSocket sub-protocol \"soap\"", "Sec-WebSocket-Protocol"]);
    say(world.ws, b"GET / HTTP/1.1\r\nHost: gateway\r\n\r\n");
    world.gateway.await_line(&["this port is for WebSockets", "an ordinary HTTP request"]);
    say(world.ws, &Login::fresh(Version::V311, "esp32").encode());
    world.gateway.await_line(&["it speaks MQTT without a WebSocket"]);
    say(world.proxied, &Login::fresh(Version::V311, "esp32").encode());
    world.gateway.await_line(&["does not begin with a PROXY protocol header"]);
}

#[test]
fn a_device_that_names_no_websocket_protocol_is_served() {
    let world = World::new();
    let mut socket = TcpStream::connect(("127.0.0.1", world.ws)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(&ask_for_websocket("/mqtt", "")).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    let connect = Login::fresh(Version::V311, "esp32").encode();
    let length = 0x80 | u8::try_from(connect.len()).unwrap();
    socket.write_all(&[&[0x82, length, 0, 0, 0, 0][..], &connect].concat()).unwrap();
    let mut connack = [0; 6];
    socket.read_exact(&mut connack).unwrap();
    assert_eq!(connack, [0x82, 4, 0x20, 2, 0, 0]);
}

#[test]
fn a_failed_handshake_behind_a_proxy_is_logged_with_the_address_of_the_client() {
    let port = free_port();
    let url = format!("ws://127.0.0.1:{port}");
    let config = format!("[[listener]]\nurl = \"{url}\"\nproxy_protocol = true\n");
    let gateway = GatewayOptions::new().listen(&url).config(&config).start();
    say(port, b"PROXY TCP4 127.0.0.7 127.0.0.1 4242 1883\r\nGET / HTTP/1.1\r\nHost: gateway\r\n\r\n");
    gateway.await_line(&["at 127.0.0.7"]);
}
