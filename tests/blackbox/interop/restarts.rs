//! Real clients live through a stop and a start of the gateway, with each version of MQTT that they speak.
//! Unlike a kill, a stop could send them a last packet. Node-RED is in `clients`, and a page in `browser`.

use std::ffi::OsStr;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{Client, Gateway, Login, Message, PATIENCE, Version, eventually};
use crate::interop::clients::{Process, source};
use crate::interop::tools::{self, Clients, Tools};
use crate::interop::upstream::Upstream;

const TOPIC: &str = "door";
/// MQTT 3.1, 3.1.1 and 5.0, as the option `-V` of the command-line clients names them.
const VERSIONS: [&str; 3] = ["31", "311", "5"];
/// The same as protocol levels.
const LEVELS: [&str; 3] = ["3", "4", "5"];
const POLL: Duration = Duration::from_millis(100);

fn open(gateway: &Gateway) -> Client {
    Login::fresh(Version::V5, "tester").open(gateway.address()).unwrap()
}

/// Runs `check` before and after a restart, each time with a new word.
fn around_restart(gateway: &mut Gateway, mut check: impl FnMut(&Gateway, &str)) {
    check(gateway, "first-run");
    assert!(gateway.stop().success());
    gateway.restart();
    check(gateway, "second-run");
}

/// Publishes `word` until it is in what `heard` returns.
fn repeat_until_heard(gateway: &Gateway, word: &str, who: &str, mut heard: impl FnMut() -> String) {
    let mut publisher = open(gateway);
    eventually(&format!("{word} at {who}"), PATIENCE, || {
        publisher.publish(&Message::new(TOPIC, word, 0)).unwrap();
        let text = heard();
        if text.contains(word) { Ok(()) } else { Err(text) }
    });
}

/// Each of the `subscribers` prints what it gets.
fn assert_subscribers_return(gateway: &mut Gateway, subscribers: [Command; 3]) {
    let running = subscribers.map(|mut command| {
        let output = tempfile::NamedTempFile::new().unwrap();
        command.stdin(Stdio::null()).stdout(output.reopen().unwrap());
        (Process(tools::spawn_script(&mut command)), format!("{command:?}"), output)
    });
    around_restart(gateway, |gateway, word| {
        for (_, who, output) in &running {
            repeat_until_heard(gateway, word, who, || std::fs::read_to_string(output).unwrap());
        }
    });
}

/// A command-line client of Mosquitto or Paho, which have the same options.
fn command_line(program: impl AsRef<OsStr>, gateway: &Gateway, version: &str) -> Command {
    let mut command = Command::new(program);
    command.args(["-h", "127.0.0.1", "-p", &gateway.address().port().to_string()]);
    command.args(["-V", version, "-i", version, "-t", TOPIC, "-q", "1"]);
    command
}

fn script(interpreter: impl AsRef<OsStr>, name: &str, gateway: &Gateway, level: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.arg(source(name)).arg(gateway.address().port().to_string()).args([level, TOPIC]);
    command
}

#[test]
fn mosquitto_sub_returns() {
    let Some(program) = tools::mosquitto_sub() else { return };
    let mut gateway = Gateway::start();
    let subscribers = VERSIONS.map(|version| command_line(&program, &gateway, version));
    assert_subscribers_return(&mut gateway, subscribers);
}

/// `paho_c_sub` only reconnects. It does not subscribe again, with Mosquitto either.
#[test]
fn paho_for_c_returns() {
    let Some((_, program)) = tools::paho_c() else { return };
    let mut gateway = Gateway::start();
    let _subscribers =
        VERSIONS.map(|version| Process(command_line(&program, &gateway, version).spawn().unwrap()));
    gateway.await_status("the subscriptions", |status| (status["subscriptions"] == 3).then_some(()));
    assert!(gateway.stop().success());
    gateway.restart();
    gateway.await_status("the logins", |status| (status["sessions"]["connected"] == 3).then_some(()));
}

#[test]
fn paho_for_python_returns() {
    let Some(clients) = Clients::find() else { return };
    let mut gateway = Gateway::start();
    let subscribers = LEVELS.map(|level| script(&clients.python, "subscriber_paho.py", &gateway, level));
    assert_subscribers_return(&mut gateway, subscribers);
}

#[test]
fn mqtt_js_returns() {
    let Some(clients) = Clients::find() else { return };
    let mut gateway = Gateway::start();
    let subscribers = LEVELS.map(|level| script(&clients.node, "subscriber_mqttjs.js", &gateway, level));
    assert_subscribers_return(&mut gateway, subscribers);
}

#[test]
fn mosquitto_pub_that_reads_lines_returns() {
    let Some(tools) = Tools::find() else { return };
    for version in VERSIONS {
        let mut gateway = Gateway::start();
        let mut command = command_line(&tools.mosquitto_pub, &gateway, version);
        let mut publisher = Process(command.arg("-l").stdin(Stdio::piped()).spawn().unwrap());
        around_restart(&mut gateway, |gateway, word| {
            let mut reader = open(gateway);
            reader.subscribe(TOPIC, 1).unwrap();
            writeln!(publisher.0.stdin.as_mut().unwrap(), "{word}").unwrap();
            reader.messages_until(word).expect(version);
        });
    }
}

#[test]
fn the_bridge_of_mosquitto_returns() {
    let Some(tools) = Tools::find() else { return };
    let mut gateway = Gateway::start();
    let sites = ["mqttv31", "mqttv311", "mqttv50"].map(|version| {
        let lines = format!(
            "connection up\naddress {}\nremote_clientid {version}\nbridge_protocol_version {version}\n\
             restart_timeout 1\ntopic {TOPIC} in 1\n",
            gateway.address()
        );
        (version, Upstream::with(&tools, &lines))
    });
    around_restart(&mut gateway, |gateway, word| {
        for (version, site) in &sites {
            let mut reader = Login::fresh(Version::V5, "reader").open(site.address()).unwrap();
            reader.subscribe(TOPIC, 0).unwrap();
            repeat_until_heard(gateway, word, version, || {
                reader.message_within(POLL).unwrap().map(|message| message.text()).unwrap_or_default()
            });
        }
    });
}

#[test]
fn a_sparkplug_node_returns() {
    let Some(clients) = Clients::find().filter(tools::has_sparkplug) else { return };
    let mut gateway = Gateway::start();
    let mut command = Command::new(&clients.python);
    command.arg(source("sparkplug_node.py")).args(["node", &gateway.address().port().to_string(), "0"]);
    let _node = Process(tools::spawn_script(command.stdin(Stdio::piped()).stdout(Stdio::null())));
    around_restart(&mut gateway, |gateway, _| {
        gateway.await_status("its subscription", |status| (status["subscriptions"] != 0).then_some(()));
    });
}

#[test]
fn rumqttc_returns_with_mqtt_311() {
    use rumqttc::{Client, Event, Incoming, MqttOptions, QoS};
    let mut gateway = Gateway::start();
    let options = MqttOptions::new("rumqttc", "127.0.0.1", gateway.address().port());
    let (client, mut connection) = Client::new(options, 8);
    around_restart(&mut gateway, |gateway, word| {
        repeat_until_heard(gateway, word, "rumqttc", || {
            match connection.recv_timeout(POLL) {
                Ok(Ok(Event::Incoming(Incoming::ConnAck(_)))) => {
                    client.subscribe(TOPIC, QoS::AtMostOnce).unwrap()
                }
                Ok(Ok(Event::Incoming(Incoming::Publish(it)))) => {
                    return it.payload.escape_ascii().to_string();
                }
                _ => {}
            }
            String::new()
        });
    });
}

#[test]
fn rumqttc_returns_with_mqtt_5() {
    use rumqttc::v5::mqttbytes::QoS;
    use rumqttc::v5::{Client, Event, Incoming, MqttOptions};
    let mut gateway = Gateway::start();
    let options = MqttOptions::new("rumqttc", "127.0.0.1", gateway.address().port());
    let (client, mut connection) = Client::new(options, 8);
    around_restart(&mut gateway, |gateway, word| {
        repeat_until_heard(gateway, word, "rumqttc", || {
            match connection.recv_timeout(POLL) {
                Ok(Ok(Event::Incoming(Incoming::ConnAck(_)))) => {
                    client.subscribe(TOPIC, QoS::AtMostOnce).unwrap()
                }
                Ok(Ok(Event::Incoming(Incoming::Publish(it)))) => {
                    return it.payload.escape_ascii().to_string();
                }
                _ => {}
            }
            String::new()
        });
    });
}
