//! Mosquitto as the one that connects: its bridge with default settings, towards a gateway that is killed.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::{Client, Gateway, Login, Message, PATIENCE, Version, eventually, free_port};
use crate::interop::import::Process;
use crate::interop::reader::Reader;
use crate::interop::tools;

/// Messages of each direction between two events; Mosquitto keeps 1000 for a bridge that is offline.
const MESSAGES: u64 = 200;
/// By default a bridge waits for 5 to 30 s before it tries again.
const RESTART: Duration = Duration::from_secs(60);

/// Mosquitto with a bridge.
struct Site {
    _process: Process,
    _folder: TempDir,
    address: SocketAddr,
}

impl Site {
    fn start(mosquitto: &Path, central: SocketAddr) -> Self {
        let folder = tempfile::Builder::new().prefix("tidegate-site-").tempdir().unwrap();
        let port = free_port();
        // Without a listener of its own it would take the port that everybody uses, without a user it could
        // not read its file.
        let root = if rustix::process::geteuid().is_root() { "user root\n" } else { "" };
        let config = format!(
            "listener {port} 127.0.0.1\nallow_anonymous true\n{root}\nconnection site\naddress {central}\ntopic # both 1\n"
        );
        let file = folder.path().join("mosquitto.conf");
        std::fs::write(&file, config).unwrap();
        let process = Process::start_mosquitto(
            Command::new(mosquitto).arg("-c").arg(&file),
            &folder.path().join("log.txt"),
        );
        let address = (std::net::Ipv4Addr::LOCALHOST, port).into();
        Self { _process: process, _folder: folder, address }
    }
}

fn open(address: SocketAddr, name: &str) -> Client {
    let login = Login::fresh(Version::V311, name);
    eventually("a broker", PATIENCE, || login.open(address).map_err(|error| error.to_string()))
}

/// Publishes a stream. Mosquitto sends what is published while its bridge comes back before some of what has
/// waited, so what belongs to one order has a topic of its own.
fn publish(client: &mut Client, topic: &str) {
    client.publish_all((0..MESSAGES).map(|n| Message::new(topic, n.to_string(), 1)), 20).unwrap();
}

/// Waits until Mosquitto's bridge says what `state` is, and returns the topic where it says so.
fn await_state(watcher: &mut Client, state: &str) -> String {
    eventually("the state of the bridge", RESTART, || {
        match watcher.message_within(Duration::from_millis(200)) {
            Ok(Some(message)) if message.text() == state => Ok(message.topic),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Waits until something crosses from the gateway to the site: the bridge subscribes after it has said that
/// it is up.
fn await_way_down(outside: &mut Client, inside: &mut Client) {
    inside.subscribe("ready", 0).unwrap();
    eventually("the bridge's subscription", PATIENCE, || {
        outside.publish(&Message::new("ready", "?", 1)).unwrap();
        let crossed = inside.message_within(Duration::from_millis(100)).unwrap();
        crossed.map(drop).ok_or_else(|| "nothing".to_owned())
    });
    inside.unsubscribe(&["ready"]).unwrap();
}

fn watch_states(gateway: &Gateway) -> Client {
    let mut watcher = open(gateway.address(), "watcher");
    watcher.subscribe("$SYS/broker/connection/+/state", 0).unwrap();
    watcher
}

#[test]
fn mosquitto_with_default_settings_bridges_both_ways_through_a_kill_of_the_gateway() {
    let Some([mosquitto, _]) = tools::mosquitto() else { return };
    let mut gateway = Gateway::start();
    let site = Site::start(&mosquitto, gateway.address());
    let mut watcher = watch_states(&gateway);
    let topic = await_state(&mut watcher, "1");
    assert!(topic.ends_with(".site/state"), "{topic}");

    let up = Reader::start(gateway.address(), "up/#", 1);
    let down = Reader::start(site.address, "down/#", 1);
    let mut inside = open(site.address, "inside");
    let mut outside = open(gateway.address(), "outside");
    await_way_down(&mut outside, &mut inside);
    publish(&mut inside, "up/before");
    publish(&mut outside, "down/before");
    gateway.kill();
    publish(&mut inside, "up/meanwhile");
    gateway.restart();
    let mut outside = open(gateway.address(), "outside");
    publish(&mut outside, "down/meanwhile");
    // Until then the bridge may not be back: the state that the gateway has kept is that before the kill.
    up.await_streams(&[("up/meanwhile", MESSAGES)]);
    publish(&mut inside, "up/after");
    publish(&mut outside, "down/after");
    let phases = |way: &str| ["before", "meanwhile", "after"].map(|phase| format!("{way}/{phase}"));
    let repeated = [(up, "up"), (down, "down")].map(|(reader, way)| {
        let topics = phases(way);
        reader.await_all(&topics.each_ref().map(|topic| (topic.as_str(), MESSAGES)))
    });

    // A live message keeps its RETAIN flag across the bridge, in both directions, and nothing goes in
    // circles.
    for (publisher, other, text) in
        [(&mut inside, gateway.address(), "from inside"), (&mut outside, site.address, "from outside")]
    {
        publisher.publish(&Message::retained("state/door", text, 1)).unwrap();
        eventually("the retained message on the other side", PATIENCE, || {
            let mut late = open(other, "late");
            late.subscribe("state/door", 1).unwrap();
            match late.message_within(Duration::from_millis(100)) {
                Ok(Some(message)) if message.retain && message.text() == text => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    let mut all = open(gateway.address(), "all");
    all.subscribe("circle/#", 1).unwrap();
    inside.publish(&Message::new("circle/a", "once", 1)).unwrap();
    inside.publish(&Message::new("circle/end", "end", 1)).unwrap();
    assert_eq!(all.messages_until("end").unwrap().len(), 1);
    assert!(all.message_within(Duration::from_secs(1)).unwrap().is_none(), "it is quiet");
    eprintln!("{} messages each way, 0 lost, {repeated:?} repetitions", 3 * MESSAGES);
}
