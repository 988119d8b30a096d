//! Client libraries as clients of the gateway alone: they publish, subscribe, and come back after it was
//! killed.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rumqttc::{
    Client as RumqttClient, Connection, Event, MqttOptions, Outgoing, Packet as RumqttPacket, QoS,
};

use crate::harness::{
    Client, Deadline, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port,
    run_program,
};
use crate::interop::device::Device;
use crate::interop::tools::{self, Clients};

/// Ended with the test.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn kill_and_restart(gateway: &mut Gateway) {
    gateway.kill();
    gateway.restart();
}

/// Polls rumqttc until `pick` has accepted `count` of its events. Broken connections are part of the test.
fn collect<T: Debug>(connection: &mut Connection, count: usize, pick: impl Fn(Event) -> Option<T>) -> Vec<T> {
    let deadline = Deadline::after(PATIENCE);
    let mut picked = Vec::new();
    let mut last_error = None;
    while picked.len() < count {
        assert!(!deadline.is_over(), "rumqttc got {picked:?} and not {count}; last error: {last_error:?}");
        match connection.recv_timeout(Duration::from_millis(100)) {
            Ok(Ok(event)) => picked.extend(pick(event)),
            Ok(Err(error)) => {
                last_error = Some(error);
                std::thread::sleep(Duration::from_millis(20));
            }
            Err(_) => {}
        }
    }
    picked
}

fn payloads(connection: &mut Connection, topic: &str, count: usize) -> Vec<String> {
    collect(connection, count, |event| match event {
        Event::Incoming(RumqttPacket::Publish(publish)) if publish.topic == topic => {
            Some(String::from_utf8_lossy(&publish.payload).into_owned())
        }
        _ => None,
    })
}

#[test]
fn rumqttc_publishes_subscribes_and_returns_after_a_kill() {
    let mut gateway = Gateway::start();
    let mut options = MqttOptions::new("rumqttc", "127.0.0.1", gateway.address().port());
    options.set_clean_session(false).set_keep_alive(Duration::from_secs(5));
    let (client, mut connection) = RumqttClient::new(options, 64);
    client.subscribe("rumqttc/own", QoS::ExactlyOnce).unwrap();
    let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
    for (n, qos) in levels.into_iter().enumerate() {
        client.publish("rumqttc/own", qos, false, n.to_string()).unwrap();
    }
    let mut own = payloads(&mut connection, "rumqttc/own", 3);
    own.sort_unstable();
    assert_eq!(own, ["0", "1", "2"]);
    // rumqttc 0.25 disconnects on a PUBREL that is resent after a reconnect (MQTT-4.4.0-1). So its PUBCOMP
    // must be on disk before the kill. The SUBACK of a later subscription says that it is.
    collect(&mut connection, 1, |event| matches!(event, Event::Outgoing(Outgoing::PubComp(_))).then_some(()));
    client.subscribe("rumqttc/other", QoS::ExactlyOnce).unwrap();
    collect(&mut connection, 1, |event| {
        matches!(event, Event::Incoming(RumqttPacket::SubAck(_))).then_some(())
    });
    kill_and_restart(&mut gateway);
    let mut other = Login::fresh(Version::V5, "other").open(gateway.address()).unwrap();
    for n in 0..50 {
        other.publish(&Message::new("rumqttc/other", n.to_string(), 1 + n % 2)).unwrap();
    }
    let expected: Vec<String> = (0..50).map(|n: u32| n.to_string()).collect();
    assert_eq!(payloads(&mut connection, "rumqttc/other", 50), expected, "in order, none lost, none twice");
}

#[test]
fn eclipse_paho_for_c_publishes_and_subscribes() {
    let Some((publisher, subscriber)) = tools::paho_c() else { return };
    let mut gateway = Gateway::start();
    for (level, qos) in [("31", "1"), ("311", "2"), ("5", "2")] {
        let run = |program: &PathBuf, arguments: &[&str]| {
            let port = gateway.address().port().to_string();
            let mut command = Command::new(program);
            command
                .args(["-t", "paho-c/a", "-h", "127.0.0.1", "-p", &port, "-V", level, "-q", qos])
                .args(arguments);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
        };
        let mut listener = Process(run(&subscriber, &["-i", "paho-c-reader", "--no-delimiter"]));
        gateway.await_status("the subscription", |status| (status["subscriptions"] == 1).then_some(()));
        let mut sender = Process(run(&publisher, &["-i", "paho-c-writer", "-m", "hello from C"]));
        assert!(sender.0.wait().unwrap().success(), "paho_c_pub at level {level}");
        let mut output = listener.0.stdout.take().unwrap();
        let mut text = [0; 12];
        std::io::Read::read_exact(&mut output, &mut text).unwrap();
        assert_eq!(&text, b"hello from C", "level {level}");
        drop(listener);
        kill_and_restart(&mut gateway);
    }
}

pub fn source(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/blackbox/interop", name].iter().collect()
}

fn flow(node: &Path, gateway: &Gateway, folder: &Path, level: &str, qos: u8) -> Process {
    let mut command = Command::new(node);
    command.arg(source("node_red.js")).arg(gateway.address().port().to_string()).arg(folder);
    command.args([level, &qos.to_string()]).stdin(Stdio::null()).stdout(Stdio::null());
    Process(tools::spawn_script(&mut command))
}

/// Publishes to the flow's input until its output answers: at first the flow may not be there yet.
fn ask(client: &mut Client, text: &str, qos: u8) {
    let deadline = Deadline::after(PATIENCE.saturating_mul(2));
    let expected = format!("{text} was here");
    while !deadline.is_over() {
        client.publish(&Message::new("node-red/in/a", text, qos)).unwrap();
        let answer = client.message_within(Duration::from_millis(500)).unwrap();
        if answer.is_some_and(|message| message.topic == "node-red/out/a" && message.text() == expected) {
            return;
        }
    }
    panic!("the flow does not answer {text}");
}

#[test]
fn a_node_red_flow_subscribes_publishes_and_reconnects() {
    let Some(node) = tools::node_red() else { return };
    for (level, qos) in [("3", 1), ("4", 1), ("5", 2)] {
        let mut gateway = Gateway::start();
        let folder = tempfile::tempdir().unwrap();
        let _flow = flow(&node, &gateway, folder.path(), level, qos);
        let answers = |gateway: &Gateway, text| {
            let mut client = Login::fresh(Version::V5, "tester").open(gateway.address()).unwrap();
            client.subscribe("node-red/out/#", 2).unwrap();
            ask(&mut client, text, qos);
        };
        answers(&gateway, "at first");
        kill_and_restart(&mut gateway);
        answers(&gateway, "after a kill");
        assert!(gateway.stop().success());
        gateway.restart();
        answers(&gateway, "after a stop");
    }
}

#[test]
fn two_node_red_nodes_with_overlapping_topics_get_each_message() {
    let Some(node) = tools::node_red() else { return };
    let gateway = Gateway::start();
    let folder = tempfile::tempdir().unwrap();
    let _flow = flow(&node, &gateway, folder.path(), "5", 2);
    eventually("both subscriptions", PATIENCE.saturating_mul(2), || {
        let count = gateway.status()["subscriptions"].clone();
        if count == 2 { Ok(()) } else { Err(count.to_string()) }
    });
    let mut client = Login::fresh(Version::V5, "tester").open(gateway.address()).unwrap();
    client.subscribe("node-red/out/#", 1).unwrap();
    for n in 0..12 {
        client.publish(&Message::new("node-red/in/both", n.to_string(), n % 3)).unwrap();
        let mut answers = [(); 2].map(|()| client.message().unwrap().text());
        answers.sort();
        assert_eq!(answers, [n.to_string(), format!("{n} was here")]);
    }
}

#[test]
fn a_burst_of_mqtt_js_beyond_the_receive_maximum_keeps_its_connection() {
    const BURST: u64 = 3000;
    let Some(clients) = Clients::find() else { return };
    let gateway = Gateway::start();
    let reader = Login::persistent(Version::V5, "reader");
    reader.open(gateway.address()).unwrap().subscribe("burst", 1).unwrap();
    let mut device = Device::mqtt_js(&clients, gateway.address(), "burst", 1);
    // Without a connection it would queue the burst, and send it one by one.
    for total in [1, BURST] {
        device.allow(total);
        eventually("acknowledgements", PATIENCE, || {
            if device.acknowledged() == total { Ok(()) } else { Err(format!("{device:?}")) }
        });
    }
    device.finish();
    assert!(!gateway.get("/api/v1/refused").1.contains("burst"), "{}", gateway.log());
    let mut reader = reader.open(gateway.address()).unwrap();
    for n in 0..BURST {
        assert_eq!(reader.message().unwrap().text(), n.to_string());
    }
}

/// The device connects to 127.0.0.1, asks for records of `record_bytes`, and gets a retained message.
fn serves_mbedtls(device: &Path, files: &Path, ca: &str, record_bytes: &str) {
    let url = format!("mqtts://127.0.0.1:{}", free_port());
    let at = |name: &str| files.join(name).display().to_string();
    let cert = at("server.pem");
    let key = at("server.key");
    let config = format!("[[listener]]\nurl = '{url}'\ncert_file = '{cert}'\nkey_file = '{key}'\n");
    let gateway = GatewayOptions::new().config(&config).listen(&url).start();
    let mut home = Login::fresh(Version::V311, "home").open(gateway.address()).unwrap();
    home.publish(&Message::retained("a", [&[b'x'; 10_000][..], b"!"].concat(), 1)).unwrap();
    let port = url.rsplit(':').next().unwrap();
    let done = Command::new(device).args([port, &at(ca), record_bytes]).output().unwrap();
    assert!(done.status.success(), "{record_bytes}: {}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn mbedtls_with_small_records_takes_an_rsa_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let Some(openssl) = tools::openssl() else { return };
    let Some(device) = tools::with_mbedtls(&source("device_mbedtls.c"), folder.path()) else { return };
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=127.0.0.1 -keyout server.key -out server.pem \
                   -addext subjectAltName=DNS:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
    let made = Command::new(openssl).args(request.split(' ')).current_dir(&folder).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    for record_bytes in ["512", "1024"] {
        serves_mbedtls(&device, folder.path(), "server.pem", record_bytes);
    }
}

#[test]
fn mbedtls_connects_by_address_with_the_certificate_of_init() {
    let folder = tempfile::tempdir().unwrap();
    let Some(device) = tools::with_mbedtls(&source("device_mbedtls.c"), folder.path()) else { return };
    let etc = folder.path().join("etc");
    let init = "init -y --name site --listen mqtts://127.0.0.1:8883 --tls-names gateway,127.0.0.1 \
                --devices pump --upstream none --output";
    let words: Vec<&str> = init.split(' ').chain(etc.to_str()).collect();
    let done = run_program(&words, folder.path());
    assert!(done.status.success(), "{}", done.output);
    serves_mbedtls(&device, &etc, "devices-ca.pem", "512");
}
