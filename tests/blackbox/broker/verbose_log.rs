//! What the log shows at the levels `debug` and `trace`, and what it never shows.

use std::io::Write;
use std::net::TcpStream;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, Will, for_all_versions};

const SECRET: &str = "s3cr3t";

fn with_bridge(url: &str, keys: &str) -> GatewayOptions {
    GatewayOptions::new().config(&format!(
        "[[bridge]]\nname = \"dc\"\nurl = \"{url}\"\nclient_id = \"site\"\n\
         username = \"{SECRET}\"\npassword = \"{SECRET}\"\n{keys}"
    ))
}

#[test]
fn each_packet_of_a_client_is_one_line_without_its_secrets() {
    for_all_versions(|version| {
        let gateway = GatewayOptions::new().verbose().start();
        let login = Login::fresh(version, "pump").user(SECRET, SECRET).will(Will::new("last", SECRET, 0));
        let mut pump = login.aliases(4).open(gateway.address()).unwrap();
        pump.subscribe("a/#", 1).unwrap();
        // With MQTT 5.0 the second delivery has only an alias. Its payload is too large to be copied.
        for copies in [1, 2000] {
            pump.publish(&Message::new("a/\" b", SECRET.repeat(copies), 2)).unwrap();
            pump.message().unwrap();
        }
        pump.ping().unwrap();
        pump.unsubscribe(&["a/#"]).unwrap();
        pump.disconnect().unwrap();
        gateway.await_line(&["a connection ends: it disconnected normally", "pump"]);
        let log = gateway.log();
        for (count, parts) in [
            (1, ["received CONNECT", "will_topic=\"last\""]),
            (1, ["sent CONNACK", "Success (0x00)"]),
            (1, ["DEBUG", "a session begins"]),
            (1, ["a subscription begins", "filter=\"a/#\" qos=1"]),
            (1, ["sent SUBACK", "Granted QoS 1"]),
            (2, ["received PUBLISH", r#"topic="a/\" b" qos=2"#]),
            (2, ["sent PUBLISH", r#"topic="a/\" b""#]),
            (2, ["PUBLISH", "payload_bytes=12000"]),
            (2, ["received PUBREL", "id="]),
            (1, ["sent PINGRESP", "bytes=2"]),
            (1, ["DEBUG", "a subscription ends"]),
            (1, ["DEBUG", "a session ends"]),
        ] {
            let of_pump = log.lines().filter(|line| line.contains("\"pump\""));
            let found = of_pump.filter(|line| parts.iter().all(|part| line.contains(part)));
            assert_eq!(found.count(), count, "{parts:?} in {log}");
        }
        assert!(!log.contains(SECRET), "{log}");
    });
}

#[test]
fn what_the_gateway_rejects_is_logged_as_that() {
    let gateway = GatewayOptions::new().verbose().start();
    assert!(Login::fresh(Version::V311, "$bridge/x").open(gateway.address()).is_err());
    gateway.await_line(&["a connection ends: the gateway closed the connection"]);

    let mut browser = TcpStream::connect(gateway.address()).unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    gateway.await_line(&["an HTTP request"]);

    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    for _ in 0..3 {
        pump.send(&Message::new("$SYS/a", "", 0)).unwrap();
    }
    pump.ping().unwrap();
    gateway.await_line(&["sent PINGRESP", "pump"]);
    let log = gateway.log();
    assert_eq!(log.matches("a message is rejected").count(), 3, "{log}");
    assert!(!log.contains("PUBACK"), "{log}");
}

#[test]
fn each_frame_of_a_stomp_client_is_logged_without_its_secrets() {
    let gateway = GatewayOptions::new().verbose().expect_error("sent ERROR").start();
    let mut client = TcpStream::connect(gateway.stomp_address()).unwrap();
    let mut send = |frame: &str| client.write_all(frame.as_bytes()).unwrap();
    send(&format!("CONNECT\naccept-version:1.2\nhost:h\nlogin:{SECRET}\npasscode:{SECRET}\n\n\0"));
    for id in ["one", "two"] {
        send(&format!("SUBSCRIBE\nid:{id}\ndestination:/topic/a\n\n\0"));
    }
    send(&format!("SEND\ndestination:/topic/a\nkey:{SECRET}\n\n{}\0", SECRET.repeat(2000)));
    gateway.await_line(&["received SEND destination=\"/topic/a\" payload_bytes=12000"]);
    for id in ["\"one\"", "\"two\""] {
        gateway.await_line(&["sent MESSAGE", id, "payload_bytes=12000"]);
    }
    send("SEND\n\n\0");
    gateway.await_line(&["sent ERROR", "needs the header destination"]);
    assert!(!gateway.log().contains(SECRET), "{}", gateway.log());
}

#[test]
fn the_packets_and_frames_of_a_bridge_are_logged_without_its_secrets() {
    let central = Gateway::start();
    for (url, sent, answer) in [
        (format!("mqtt://{}", central.address()), "sent PUBLISH", "received PUBACK"),
        (format!("stomp://{}", central.stomp_address()), "sent SEND", "received RECEIPT"),
    ] {
        let rule = "out = [{ filter = \"a\", remote_prefix = \"/queue/\" }]";
        let gateway = with_bridge(&url, rule).verbose().start();
        let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
        pump.publish(&Message::new("a", SECRET, 1)).unwrap();
        gateway.await_line(&[sent, "\"/queue/a\"", "payload_bytes=6", "bridge=\"dc\""]);
        gateway.await_line(&[answer, "bridge=\"dc\""]);
        let log = gateway.log();
        assert!(!log.contains(SECRET) && !log.contains(" link"), "{log}");
    }
}

#[test]
fn a_bridge_says_why_it_holds_messages_back_when_that_changes() {
    for (key, reason) in [("budget.bytes = \"5MB\"", "its data budget"), ("rate_max = 1", "rate_max")] {
        let mut central = Gateway::start();
        let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
        reader.subscribe("a", 0).unwrap();
        let keys = format!("{key}\nkeep_alive = \"30m\"\nout = [{{ filter = \"a\" }}]");
        let gateway =
            with_bridge(&format!("mqtt://{}", central.address()), &keys).set("log.level=debug").start();
        gateway.await_line(&["the bridge is connected"]);
        let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
        for _ in 0..60 {
            pump.publish(&Message::new("a", vec![0; 100_000], 1)).unwrap();
        }
        gateway.await_line(&["DEBUG", "holds messages back", reason]);
        central.kill();
        gateway.await_line(&["holds messages back: it is not connected"]);
        gateway.await_line(&["the bridge is still offline"]);
        assert_eq!(gateway.log().matches("it is not connected").count(), 1);
        assert!(!gateway.log().contains("PUBLISH"));
    }
}

#[test]
fn a_reload_turns_the_packets_of_a_connected_client_on_and_off() {
    let gateway = GatewayOptions::new().config("# defaults").start();
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    for (level, topic) in [("trace", "first"), ("info", "unseen"), ("trace", "last")] {
        std::fs::write(gateway.folder().join("tidegate.toml"), format!("log.level = \"{level}\"")).unwrap();
        assert!(gateway.run(&["reload"]).status.success());
        pump.publish(&Message::new(topic, "", 1)).unwrap();
    }
    for topic in ["first", "last"] {
        gateway.await_line(&["received PUBLISH", topic, "client=\"pump\""]);
    }
    assert!(!gateway.log().contains("unseen"));
}

#[test]
fn below_trace_a_bridge_logs_no_line_for_each_message_and_counts_them_all() {
    const ROUNDS: usize = 100;
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("a", 0).unwrap();
    // Each message fills the window, and each large one becomes a dead letter.
    let keys = "window = 1\npacket_max = \"1KiB\"\nout = [{ filter = \"a\" }]";
    let mut gateway =
        with_bridge(&format!("mqtt://{}", central.address()), keys).set("log.level=debug").start();
    gateway.await_line(&["the bridge is connected"]);
    let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
    let before = gateway.log_bytes();
    for _ in 0..ROUNDS {
        pump.publish(&Message::new("a", vec![0; 2_000], 1)).unwrap();
        pump.publish(&Message::new("a", "small", 1)).unwrap();
        reader.message().unwrap();
    }
    let log = gateway.log_from(before);
    assert!(log.lines().count() < 20 && log.matches("becomes a dead letter").count() == 1, "{log}");
    gateway.stop();
    gateway.await_line(&["becomes a dead letter", &format!("and {} more", ROUNDS - 2)]);
}
