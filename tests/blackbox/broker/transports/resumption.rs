//! Devices that resume their TLS sessions.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};
use tidegate_files::certificates::{ca_roots, crypto_provider};
use x509_parser::time::ASN1Time;

use super::{VALID_UNTIL, World};
use crate::harness::{DAY_SECS, GatewayOptions, PATIENCE};

/// Logs in with MQTT 3.1.1. Returns whether the TLS session was resumed.
fn log_in(port: u16, config: &Arc<ClientConfig>) -> io::Result<bool> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let connection = ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(connection, socket);
    stream.write_all(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0")?;
    let mut connack = [0; 4];
    stream.read_exact(&mut connack)?;
    assert_eq!(connack, [0x20, 2, 0, 0]);
    Ok(stream.conn.handshake_kind() == Some(HandshakeKind::Resumed))
}

#[test]
fn a_session_is_resumed_only_until_its_client_certificate_expires() {
    let mut world = World::with(GatewayOptions::new().standby());
    world.gateway.kill();
    world.gateway.start_with_date(0);
    let year = ASN1Time::now().to_datetime().year();
    for version in [&TLS12, &TLS13] {
        let [short, long] = [2, 20].map(|years| {
            let own = world.ca.sign_for_years("pump", 2020..year + years, world.folder());
            let identity = Arc::clone(&world.ca.client(Some(&own)).client_auth_cert_resolver);
            let roots = ca_roots("ca_file", &world.folder().join("ca.pem")).unwrap();
            let builder = ClientConfig::builder_with_provider(crypto_provider());
            let builder = builder.with_protocol_versions(&[version]).unwrap();
            Arc::new(builder.with_root_certificates(roots).with_client_cert_resolver(identity))
        });
        let both = || [&short, &long].map(|device| log_in(world.mutual, device).ok());
        assert_eq!(both(), [Some(false); 2], "{version:?}");
        assert_eq!(both(), [Some(true); 2], "{version:?}");
        world.gateway.shift_date(3 * 365 * DAY_SECS);
        assert_eq!(both(), [None, Some(true)], "{version:?}");
        world.gateway.shift_date(0);
        log_in(world.mutual, &short).unwrap();
    }
}

#[test]
fn a_session_is_not_resumed_once_its_client_certificate_is_revoked() {
    let world = World::new();
    let own = world.ca.sign("pump", world.folder());
    let devices = [&TLS12, &TLS13].map(|version| world.ca.client_of(&[version], Some(&own)));
    let both = || devices.each_ref().map(|device| log_in(world.mutual, device).ok());
    assert_eq!([both(), both()], [[Some(false); 2], [Some(true); 2]]);

    world.ca.revoke(&[own.0.as_path()], VALID_UNTIL, &world.folder().join("clients.crl"));
    assert!(world.gateway.run(&["reload"]).status.success());
    assert_eq!(both(), [None; 2]);
}

#[test]
fn as_many_sleeping_devices_resume_their_sessions_as_connections_max_allows() {
    const DEVICES: usize = 300;
    let world = World::with(GatewayOptions::new().set(&format!("limits.connections_max={DEVICES}")));
    let own = world.ca.sign("pump", world.folder());
    for (port, version, own) in [(world.mqtts, &TLS13, None), (world.mutual, &TLS12, Some(&own))] {
        let devices: Vec<_> = (0..DEVICES).map(|_| world.ca.client_of(&[version], own)).collect();
        let wake_all = || devices.iter().filter(|device| log_in(port, device).unwrap()).count();
        assert_eq!([wake_all(), wake_all(), wake_all()], [0, DEVICES, DEVICES], "{version:?}");
    }
}
