//! Whoever is rejected, limited or cut off is named in the log, with the cause and what to do about it.

mod forgotten;
mod pack_topics;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::broker::access::Place;
use crate::harness::{Gateway, Login, Message, PATIENCE, Version};

#[test]
#[ignore = "slow"]
fn a_login_that_fails_says_which_of_the_reasons_it_was() {
    let gateway = Place::new().users_stored_with(&["ann"], &[]).start();
    let open = |login: Login| assert!(login.ask(gateway.address()).unwrap().connack.reason > 0);
    open(Login::fresh(Version::V311, "pump-1").user("ann", "wrong"));
    open(Login::fresh(Version::V5, "pump-2").user("bob", "bob"));
    open(Login::fresh(Version::V5, "pump-3"));
    let line = gateway.await_line(&["pump-1 at 127.0.0.1", "wrong password for user ann"]);
    assert!(line.contains(" INFO ") && line.contains("tidegate passwd"), "{line}");
    gateway.await_line(&["pump-2 at 127.0.0.1", "there is no user of the name", "tidegate why"]);
    gateway.await_line(&["pump-3 at 127.0.0.1", "sends no user name", "docs/troubleshooting.md"]);
    for _ in 0..50 {
        open(Login::fresh(Version::V311, "pump-1").user("ann", "wrong"));
    }
    let lines = gateway.log().lines().filter(|line| line.contains("pump-1")).count();
    assert_eq!(lines, 1, "one line an hour");
}

#[test]
fn a_packet_that_is_too_large_is_told_with_client_topic_size_and_key() {
    let gateway = Gateway::start();
    let mut client = Login::fresh(Version::V311, "zigbee2mqtt").open(gateway.address()).unwrap();
    let large = Message::retained("zigbee2mqtt/bridge/devices", vec![b'x'; 1_500_000], 0);
    // The rest of it may find the connection closed.
    let _ = client.send(&large);
    let parts = [
        "zigbee2mqtt at 127.0.0.1",
        "1,500,0",
        "zigbee2mqtt/bridge/devices",
        "limits.packet_max is 1,048,576",
    ];
    gateway.await_line(&parts);
}

#[test]
fn two_devices_with_one_client_identifier_are_told_with_both_addresses() {
    let gateway = Gateway::start();
    let connect = Login::fresh(Version::V311, "DVES_26").encode();
    let device = |from: [u8; 4]| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&std::net::SocketAddr::from((from, 0)).into()).unwrap();
        socket.connect(&gateway.address().into()).unwrap();
        let mut socket = TcpStream::from(socket);
        socket.write_all(&connect).unwrap();
        socket.read_exact(&mut [0; 4]).unwrap();
        socket
    };
    let _kept: Vec<_> = (0..20).flat_map(|_| [device([127, 0, 0, 2]), device([127, 0, 0, 3])]).collect();
    gateway.await_line(&["DVES_26 is used twice", "from 127.0.0.2 and from 127.0.0.3"]);
    assert_eq!(gateway.log().matches("is used twice").count(), 1);
}

#[test]
fn whoever_has_the_wrong_port_is_told_so() {
    let gateway = Gateway::start();
    let say = |address, bytes: &[u8]| {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(bytes).unwrap();
        // It is closed, perhaps with a reset.
        let _ = socket.read_to_end(&mut Vec::new());
    };
    say(gateway.address(), b"\x16\x03\x01\x00\xf4\x01\x00\x00\xf0\x03\x03 the hello of a client");
    gateway.await_line(&["speaks TLS", "does not use TLS"]);
    say(gateway.address(), b"GET / HTTP/1.1\r\nHost: gateway\r\n\r\n");
    gateway.await_line(&["an HTTP request", "this port is for MQTT"]);
    say(gateway.stomp_address(), &Login::fresh(Version::V311, "x").encode());
    gateway.await_line(&["sends MQTT", "this port is for STOMP"]);
    say(gateway.address(), b"CONNECT\naccept-version:1.2\nhost:x\n\n\0");
    gateway.await_line(&["sends STOMP", "this port is for MQTT"]);
}

#[test]
fn wildcards_of_other_brokers_are_explained() {
    let gateway = Gateway::start();
    let mut socket = TcpStream::connect(gateway.stomp_address()).unwrap();
    socket.write_all(b"CONNECT\naccept-version:1.1\nhost:x\n\n\0").unwrap();
    socket.write_all(b"SUBSCRIBE\nid:1\ndestination:/topic/rates.*.zinc\n\n\0").unwrap();
    socket.write_all(b"SUBSCRIBE\nid:2\ndestination:/topic/rates.metal.>\n\n\0").unwrap();
    gateway.await_line(&["/topic/rates.*.zinc", "literal name", "+ for one level"]);
    socket.write_all(b"SUBSCRIBE\nid:3\ndestination:/exchange/amq.direct/a\n\n\0").unwrap();
    gateway.await_line(&["/exchange/amq.direct/a: unknown destination", "/topic/"]);
}

#[test]
fn a_client_that_falls_silent_is_told_with_the_time() {
    let gateway = Gateway::start();
    let mut client = Login::fresh(Version::V311, "sensor-4").keep_alive(1).open(gateway.address()).unwrap();
    client.closed().unwrap();
    gateway.await_line(&["sensor-4 at 127.0.0.1 is disconnected", "it sent nothing for 1.5 s"]);
}

#[test]
fn a_large_message_over_a_slow_link_is_not_cut_off_while_its_bytes_keep_coming() {
    let gateway = Gateway::start();
    let mut client = Login::fresh(Version::V311, "far-away").keep_alive(1).open(gateway.address()).unwrap();
    let message = Message { id: 1, ..Message::new("camera/1", vec![7; 60_000], 1) };
    let bytes = message.encode(Version::V311);
    // Four seconds for one packet, where 1.5 seconds of silence end a connection.
    for part in bytes.chunks(bytes.len().div_ceil(40)) {
        client.raw(part).unwrap();
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(client.finish(1, 1).unwrap(), 0);
    // One that stops in the middle is not waited for.
    client.raw(&bytes[..30_000]).unwrap();
    client.closed().unwrap();
}

#[test]
fn a_refusal_for_a_limit_names_the_key_however_long_the_topic_is() {
    let limits =
        ["topic_max=300B", "topic_levels_max=4", "named_queues_max=1", "transactions_per_client_max=1"];
    let settings = limits.map(|limit| format!("limits.{limit}"));
    let gateway = Gateway::with(&settings.each_ref().map(String::as_str));
    let long = "x".repeat(200);
    for (client, topic, key) in [
        ("long", long.repeat(2), "limits.topic_max"),
        ("deep", format!("{long}/b/c/d/e"), "limits.topic_levels_max"),
    ] {
        let mut device = Login::fresh(Version::V5, client).open(gateway.address()).unwrap();
        assert!(device.publish(&Message::new(&topic, "x", 1)).unwrap() >= 0x80);
        gateway.await_line(&[client, key]);
    }
    let action = "SEND\ndestination:/topic/a\ntransaction:a\n\n\0";
    let too_many_actions = format!("BEGIN\ntransaction:a\n\n\0{}", action.repeat(1025));
    for (frames, key) in [
        (
            "SUBSCRIBE\nid:1\ndestination:/queue/a\n\n\0SUBSCRIBE\nid:2\ndestination:/queue/b\n\n\0",
            "limits.named_queues_max",
        ),
        ("BEGIN\ntransaction:a\n\n\0BEGIN\ntransaction:b\n\n\0", "limits.transactions_per_client_max"),
        (&too_many_actions, "limits.transaction_actions_max"),
    ] {
        let mut socket = TcpStream::connect(gateway.stomp_address()).unwrap();
        write!(socket, "CONNECT\naccept-version:1.2\nhost:x\n\n\0{frames}").unwrap();
        gateway.await_line(&[key]);
    }
}

#[test]
fn a_message_for_one_queue_too_many_gets_the_advice_for_that_limit() {
    let gateway = Gateway::with(&["limits.named_queues_max=1"]);
    let mut server = Login::fresh(Version::V5, "server").open(gateway.address()).unwrap();
    let codes = ["$queue/a", "$queue/b"].map(|topic| server.publish(&Message::new(topic, "x", 1)).unwrap());
    assert_eq!(codes, [0, 0x97]);
    let line = gateway.await_line(&["limits.named_queues_max", "tidegate queue list"]);
    assert!(!line.contains("messages_max"), "{line}");
}

#[test]
fn a_device_that_repeats_an_old_password_does_not_lock_out_its_address() {
    let gateway = Place::new().users_stored_with(&["ann", "bob"], &[]).failures_per_minute(2).start();
    let answer = |user: &str, password: &str| {
        Login::fresh(Version::V5, user).user(user, password).ask(gateway.address()).unwrap().connack.reason
    };
    for _ in 0..30 {
        assert_eq!(answer("ann", "old"), 0x86);
    }
    assert_eq!([answer("bob", "bob"), answer("ann", "ann")], [0, 0]);
    let is_limited = (0..30).any(|guess| answer("ann", &guess.to_string()) == 0x89);
    assert!(is_limited, "new guesses still count");
}

#[test]
fn a_long_client_id_with_a_dollar_sign_is_rejected_for_its_length() {
    let gateway = Gateway::start();
    assert!(Login::fresh(Version::V5, &"$".repeat(2_000)).open(gateway.address()).is_err());
    gateway.await_line(&["has 2000 bytes", "limits.client_id_max"]);
}
