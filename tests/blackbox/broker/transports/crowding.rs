//! A slow device has time to log in, and silent connections keep nobody out meanwhile.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use socket2::{Domain, Socket, Type};

use super::World;
use super::websocket::{ASKS, MQTT, head};
use crate::harness::{Far, Gateway, GatewayOptions, Login, PATIENCE, Tunnel, Version, free_port};

/// Connects from the address 127.0.0.`host`, and sends nothing.
pub fn connect_from(host: u8, port: u16) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], port)).into()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.into()
}

#[track_caller]
fn log_in(stream: &mut TcpStream, client: &str) {
    stream.write_all(&Login::fresh(Version::V311, client).encode()).unwrap();
    let mut connack = [0; 4];
    stream.read_exact(&mut connack).unwrap();
    assert_eq!(connack, [0x20, 2, 0, 0], "{client}");
}

fn with_listener(url: &str, lines: &str, setting: &str) -> Gateway {
    let config = format!("[[listener]]\nurl = \"{url}\"\n{lines}\n");
    GatewayOptions::new().listen(url).set(setting).config(&config).start()
}

#[test]
fn at_each_limit_a_silent_connection_gives_way_and_neither_a_client_nor_a_slow_modem_does() {
    for (lines, setting, key) in [
        ("", "limits.connections_max=6", "limits.connections_max"),
        ("connections_max = 6", "limits.connections_max=100", "the listener's connections_max"),
        ("", "limits.connections_per_address_max=5", "limits.connections_per_address_max"),
    ] {
        let port = free_port();
        let gateway = with_listener(&format!("mqtt://127.0.0.1:{port}"), lines, setting);
        gateway.await_status("no connection", |status| (status["traffic"]["connections"] == 0).then_some(()));
        let mut modem = connect_from(2, port);
        let mut client = connect_from(3, port);
        log_in(&mut client, "client");
        let mut silent: Vec<_> = (0..30).map(|_| connect_from(3, port)).collect();
        log_in(&mut connect_from(3, port), "newcomer");
        log_in(&mut modem, "modem");
        assert_eq!(silent[0].read(&mut [0]).unwrap(), 0, "the oldest silent connection is closed");
        client.write_all(&[0xc0, 0]).unwrap();
        client.read_exact(&mut [0; 2]).unwrap();
        let why = gateway.run(&["why"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(why.contains("127.0.0.3") && why.contains(key), "{why}");
    }
}

#[test]
fn silence_before_or_after_a_handshake_does_not_fill_a_listener() {
    let port = free_port();
    let url = format!("ws://127.0.0.1:{port}");
    let _gateway = with_listener(&url, "connections_max = 2", "limits.handshakes_max=100");
    let mut silent: Vec<_> = (0..10).map(|_| connect_from(2, port)).collect();
    for stream in &mut silent[..5] {
        write!(stream, "{ASKS}{MQTT}").unwrap();
        head(stream);
    }
    let tunnel = Tunnel::to(Far::Ws(port, usize::MAX));
    Login::fresh(Version::V5, "page").open(tunnel.address()).unwrap().ping().unwrap();
}

#[test]
fn stalled_handshakes_of_one_address_do_not_displace_the_slow_handshake_of_another() {
    let world = World::with(GatewayOptions::new().set("limits.handshakes_max=5"));
    let mut modem = connect_from(2, world.ws);
    let _stalled: Vec<_> = (0..30).map(|_| connect_from(3, world.ws)).collect();
    world.await_refused("handshake_displaced", 26);
    write!(modem, "{ASKS}{MQTT}").unwrap();
    assert!(head(&mut modem).starts_with("HTTP/1.1 101 "));
}

#[test]
#[ignore = "slow"]
fn slow_handshakes_that_begin_together_all_finish_beside_silent_connections() {
    let world = World::with(GatewayOptions::new());
    let mut devices = Vec::new();
    for _ in 0..1000 {
        let mut device = connect_from(2, world.ws);
        write!(device, "{ASKS}").unwrap();
        devices.push(device);
    }
    let _silent: Vec<_> = (3..103).map(|host| connect_from(host, world.ws)).collect();
    world.await_refused("handshake_displaced", 76);
    for device in &mut devices {
        write!(device, "{MQTT}").unwrap();
        assert!(head(device).starts_with("HTTP/1.1 101 "));
    }
}

#[test]
fn why_names_the_key_when_a_login_comes_too_late() {
    let gateway = Gateway::with(&["limits.login_timeout=300ms"]);
    assert_eq!(connect_from(2, gateway.address().port()).read(&mut [0]).unwrap(), 0);
    let why = gateway.run(&["why"]).output;
    assert!(why.contains("limits.login_timeout"), "{why}");
}

#[test]
fn at_each_limit_a_connection_that_has_lost_its_session_gives_way() {
    for (lines, setting) in [
        ("", "limits.connections_max=6"),
        ("connections_max = 6", "limits.connections_max=100"),
        ("", "limits.connections_per_address_max=6"),
    ] {
        let port = free_port();
        let gateway = with_listener(&format!("mqtt://127.0.0.1:{port}"), lines, setting);
        gateway.await_status("no connection", |status| (status["traffic"]["connections"] == 0).then_some(()));
        let mut modem = connect_from(2, port);
        // The earlier connections stay open and silent, as after a restart of the access point.
        let mut streams = Vec::new();
        for device in (0..4).cycle().take(20) {
            streams.push(connect_from(2, port));
            log_in(streams.last_mut().unwrap(), &format!("device-{device}"));
        }

        log_in(&mut modem, "modem");
        for latest in &mut streams[16..] {
            latest.write_all(&[0xc0, 0]).unwrap();
            latest.read_exact(&mut [0; 2]).unwrap();
        }
    }
}
