//! A local listener admits anonymous clients only from this machine, unless it has the consent.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::CONSENT;
use super::websocket::{ASKS, MQTT, frame, head};
use crate::broker::access::Place;
use crate::harness::{Far, Gateway, Login, PATIENCE, Tunnel, Version, free_port};

/// A gateway with the user `ann`, and a local listener with these `keys`.
fn start(scheme: &str, keys: &str) -> (Gateway, u16) {
    let port = free_port();
    let url = format!("{scheme}://127.0.0.1:{port}");
    let place = Place::new().users_stored_with(&["ann"], &[]);
    let (options, folder) = place.config(&format!("[[listener]]\nurl = '{url}'\n{keys}")).options();
    (options.listen(&url).start_in(folder), port)
}

fn logins() -> [Login; 2] {
    [Login::fresh(Version::V311, "nobody"), Login::fresh(Version::V311, "ann").user("ann", "ann")]
}

fn gets_in_by_websocket(port: u16, header: &str, login: &Login) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "{ASKS}{header}\r\n{MQTT}").unwrap();
    head(&mut stream);
    stream.write_all(&frame(0x82, &login.encode())).unwrap();
    let mut framed_connack = [0; 6];
    stream.read_exact(&mut framed_connack).unwrap();
    framed_connack[5] == 0
}

#[test]
fn a_foreign_page_or_a_forwarded_request_needs_a_login_or_the_consent() {
    for (keys, has_consent) in [("allow_anonymous = true\n", false), (CONSENT, true)] {
        let (gateway, port) = start("ws", keys);
        for (header, is_local) in [
            ("Origin: http://localhost:1880", true),
            ("Origin: http://homeassistant.local:8123", true),
            ("Origin: https://news.example.com", false),
            ("Origin: null", false),
            ("X-Forwarded-For: 192.0.2.7", false),
        ] {
            let found = logins().map(|login| gets_in_by_websocket(port, header, &login));
            assert_eq!(found, [is_local || has_consent, true], "{header}, {keys}");
        }
        let why = gateway.run(&["why", "nobody"]).output;
        assert_eq!(why.contains("allow_anonymous_remote"), !has_consent, "{why}");
    }
}

#[test]
fn a_remote_proxy_address_needs_a_login() {
    let (gateway, port) = start("mqtt", "proxy_protocol = true\nallow_anonymous = true\n");
    for (address, is_local) in [("127.0.0.7", true), ("192.0.2.7", false)] {
        let header = format!("PROXY TCP4 {address} 127.0.0.1 4242 1883\r\n");
        let tunnel = Tunnel::to(Far::Tcp(port, header.into_bytes()));
        assert_eq!(logins().map(|login| login.open(tunnel.address()).is_ok()), [is_local, true], "{address}");
    }
    let named = format!("anonymous only from this machine: mqtt://127.0.0.1:{port}");
    assert!(gateway.run(&["check"]).output.contains(&named));
}
