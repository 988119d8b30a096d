//! What only the bridge of another gateway is sent, because client libraries fail at it.

use std::io::Read;
use std::net::TcpListener;

use tidegate_mqtt::codec::{DecodeOutcome, decode_next};
use tidegate_mqtt::{DecodeLimits, ReasonCode};

use crate::harness::{Client, Gateway, GatewayOptions, Login, PATIENCE, Version, eventually, free_port};

const PROPERTIES: [&str; 3] = ["tidegate-via", "tidegate-via", "tidegate-unpack"];

fn bridge_to(port: u16) -> String {
    format!(
        "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:{port}'\nclient_id = 'site'\n\
         out = [{{ filter = '#' }}]\n"
    )
}

/// A gateway that has both user properties to tell.
fn unpacker() -> Gateway {
    let config = format!("[[unpack]]\nfilter = '+/pack'\n{}", bridge_to(free_port()));
    GatewayOptions::new().config(&config).start()
}

fn bridge_login() -> Login {
    Login::fresh(Version::V5, "bridge").like_a_bridge()
}

/// A login without properties, and those that differ from a bridge's in one.
fn plain_logins() -> [Login; 5] {
    let login = |id| Login::fresh(Version::V5, id);
    [
        login("bare"),
        login("window").receive_max(20),
        login("size").packet_max(4096),
        login("no-aliases").like_a_bridge().aliases(0),
        login("aliases").like_a_bridge().aliases(10),
    ]
}

fn property_names(client: &Client) -> Vec<&str> {
    client.connack.user.iter().map(|(name, _)| name.as_str()).collect()
}

/// The CONNECT of a real bridge that has these further keys.
fn connect_of_bridge(keys: &str) -> Vec<u8> {
    let central = TcpListener::bind("127.0.0.1:0").unwrap();
    central.set_nonblocking(true).unwrap();
    let config = bridge_to(central.local_addr().unwrap().port()) + keys;
    let _site = GatewayOptions::new().config(&config).start();
    let (mut stream, _) =
        eventually("the bridge", PATIENCE, || central.accept().map_err(|error| error.to_string()));
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut packet = Vec::new();
    while let DecodeOutcome::Incomplete { needed } =
        decode_next(Version::V5, &packet, &DecodeLimits::PROTOCOL).unwrap()
    {
        let start = packet.len();
        packet.resize(needed, 0);
        stream.read_exact(&mut packet[start..]).unwrap();
    }
    packet
}

#[test]
fn only_a_bridge_gets_user_properties_in_connack() {
    let gateway = unpacker();
    for login in plain_logins() {
        assert_eq!(login.open(gateway.address()).unwrap().connack.user, [], "{}", login.id);
    }
    assert_eq!(property_names(&bridge_login().open(gateway.address()).unwrap()), PROPERTIES);
}

#[test]
fn only_a_bridge_gets_disconnect_at_a_stop_or_a_timeout() {
    for (keep_alive, reason) in [(0, ReasonCode::ServerShuttingDown), (1, ReasonCode::KeepAliveTimeout)] {
        let mut gateway = Gateway::start();
        let open = |login: Login| login.keep_alive(keep_alive).open(gateway.address()).unwrap();
        let clients = plain_logins().map(open);
        let mut bridge = open(bridge_login());
        if reason == ReasonCode::ServerShuttingDown {
            assert!(gateway.stop().success());
        }
        for mut client in clients {
            assert_eq!(client.closed().unwrap(), [], "{reason:?}");
        }
        assert_eq!(bridge.closed_because().unwrap(), Some(reason.byte()));
    }
}

/// Released gateways apply the same rule, so the bridge must keep to it.
#[test]
fn the_connect_of_our_bridge_is_recognized() {
    let gateway = unpacker();
    for keys in [
        "",
        "session_expiry = '0s'\nmark_path = false",
        "inbound_window = 65535\nin = [{ filter = 'set/#' }]",
        "pack = { topic = 'site/pack', within = '10s' }",
    ] {
        let mut client = Client::dial(gateway.address(), Version::V5, None).unwrap();
        client.raw(&connect_of_bridge(keys)).unwrap();
        client.await_connack().unwrap();
        assert_eq!(property_names(&client), PROPERTIES, "{keys}");
    }
}
