//! Mosquitto's bridges and its listeners with certificates, beside what tidegate makes of the same
//! configuration.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tidegate_mqtt::Version;

use crate::harness::{
    Ca, Client, Far, Filter, Login, Message, PATIENCE, SHORT, Tunnel, eventually, free_port, program,
    run_program,
};
use crate::interop::import::{HASH, Process};
use crate::interop::oracle::Oracle;
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

/// Both directions, with every kind of prefix, whole topics, and a topic line without a direction.
const TOPICS: &str = "\
topic up/# out 1 \"\" site/
topic down/# in 1 \"\" site/
topic both/+ both 1 l/ r/
topic \"\" out 1 one/here one/there
topic \"\" in 1 two/here two/there
topic zero/# out 0 deep/local/ deep/remote/
topic plain/+
";
/// What is published on both sides; some of it lies just outside of what is bridged.
const PUBLISHED: [&str; 21] = [
    "up/a",
    "site/up/a",
    "down/a",
    "site/down/a",
    "l/both/a",
    "r/both/a",
    "l/both/a/b",
    "r/both/a/b",
    "one/here",
    "one/there",
    "two/here",
    "two/there",
    "two/there/more",
    "deep/local/zero/x",
    "deep/remote/zero/x",
    "plain/x",
    "plain/x/y",
    "other",
    "up",
    "site/up",
    "both/a",
];

/// A configuration for both brokers.
struct Edge {
    folder: TempDir,
    config: String,
}

impl Edge {
    fn new(config: String) -> Self {
        Self { folder: tempfile::Builder::new().prefix("tidegate-import-").tempdir().unwrap(), config }
    }

    fn file(&self, name: &str) -> std::path::PathBuf {
        self.folder.path().join(name)
    }

    fn mosquitto(&self, tools: &Tools) -> Process {
        // Without this line it drops root's rights and cannot read the folder.
        let root = if rustix::process::geteuid().is_root() { "user root\n" } else { "" };
        std::fs::write(self.file("run.conf"), format!("{root}{}", self.config)).unwrap();
        let mut command = Command::new(&tools.mosquitto);
        Process::start_mosquitto(command.arg("-c").arg(self.file("run.conf")), &self.file("mosquitto.txt"))
    }

    /// With the imported configuration.
    fn tidegate(&self) -> Process {
        std::fs::write(self.file("mosquitto.conf"), &self.config).unwrap();
        let [source, output] = ["mosquitto.conf", "new"].map(|name| self.file(name).display().to_string());
        let import = run_program(&["import-mosquitto", &source, "--output", &output], self.folder.path());
        assert_eq!(import.status.code(), Some(0), "{}", import.output);
        let mut command = Command::new(program());
        command.arg("run").arg("--config").arg(self.file("new/tidegate.toml"));
        command.arg("--data-dir").arg(self.file("data"));
        Process::start(&mut command, &self.file("tidegate.txt"))
    }
}

fn open(address: SocketAddr, name: &str) -> Client {
    let login = Login::fresh(Version::V311, name);
    eventually("the broker", PATIENCE, || login.open(address).map_err(|error| error.to_string()))
}

/// Messages that have come, as topic, text and level, sorted; without what only waited for the bridge.
fn seen(client: &mut Client, last: &str) -> Vec<String> {
    let mut messages = client.messages_until(last).unwrap();
    messages.retain(|message| message.text().contains(" from "));
    let mut all: Vec<_> =
        messages.iter().map(|m| format!("{} {} at level {}", m.topic, m.text(), m.qos)).collect();
    all.sort_unstable();
    all
}

/// Publishes on both sides and says what is seen on both.
fn carried(edge: SocketAddr, central: SocketAddr) -> [Vec<String>; 2] {
    let mut sides = [(edge, "edge"), (central, "central")].map(|(address, name)| {
        let mut watcher = open(address, &format!("watcher-{name}"));
        watcher.subscribe("#", 2).unwrap();
        (open(address, &format!("publisher-{name}")), watcher, name)
    });
    await_bridge(&mut sides);
    for topic in PUBLISHED {
        for (publisher, _, name) in &mut sides {
            for qos in 1..=2 {
                publisher.publish(&Message::new(topic, format!("{topic} from {name}"), qos)).unwrap();
            }
        }
    }
    // Each direction keeps its order, so what follows everything on one side says that the other side has it.
    sides[0].0.publish(&Message::new("up/end", "the edge is done", 1)).unwrap();
    let central = seen(&mut sides[1].1, "the edge is done");
    sides[1].0.publish(&Message::new("site/down/end", "the center is done", 1)).unwrap();
    [seen(&mut sides[0].1, "the center is done"), central]
}

/// Waits until something has crossed in each direction, and forgets it.
fn await_bridge(sides: &mut [(Client, Client, &str); 2]) {
    for (from, to, topic) in [(0, 1, "up/probe"), (1, 0, "site/down/probe")] {
        eventually("the bridge", PATIENCE, || {
            sides[from].0.publish(&Message::new(topic, "probe", 1)).unwrap();
            let arrived = sides[to].1.message_within(Duration::from_millis(300)).unwrap();
            arrived.map(drop).ok_or_else(|| "nothing has arrived".to_owned())
        });
    }
    for (publisher, watcher, name) in sides {
        let mark = format!("mark of {name}");
        publisher.publish(&Message::new("other/mark", &mark, 1)).unwrap();
        watcher.messages_until(&mark).unwrap();
    }
}

#[test]
fn imported_bridges_carry_the_same_messages_both_ways_under_the_same_names() {
    compare_bridges(Oracle::Recorded);
}

#[test]
#[ignore = "peer version"]
fn imported_bridges_carry_what_those_of_the_installed_mosquitto_carry() {
    compare_bridges(Oracle::Installed);
}

fn compare_bridges(oracle: Oracle) {
    let Some(tools) = Tools::find() else { return };
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let run = |imported: bool| {
        let central = Upstream::start(&tools);
        let edge = Edge::new(format!(
            "listener {} 127.0.0.1\nallow_anonymous true\nmax_inflight_messages 100\nmax_queued_messages 5000\n\
             message_size_limit 100000\npersistence false\nconnection link\naddress {}\nnotifications false\n{TOPICS}",
            address.port(),
            central.address(),
        ));
        let process = if imported { edge.tidegate() } else { edge.mosquitto(&tools) };
        let sides = carried(address, central.address());
        process.stop();
        assert!(sides.iter().all(|side| side.len() > 2 * PUBLISHED.len()), "{sides:?}");
        format!("At the edge:\n{}\n\nAt the central broker:\n{}\n", sides[0].join("\n"), sides[1].join("\n"))
    };
    // A line without a QoS forwards with QoS 1, as docs/reference/mosquitto-differences.md says.
    let expected = oracle
        .text("bridges.txt", || run(false))
        .replace("plain/x from edge at level 0", "plain/x from edge at level 1");
    assert_eq!(run(true), expected);
}

/// Whether clients come in, and what their names let them publish, one line for each question.
fn admitted(port: u16, ca: &Ca, folder: &Path) -> Vec<String> {
    let stranger = Ca::new("somebody else");
    let shown = [
        ("ann's certificate", ca.client(Some(&ca.sign("ann", folder)))),
        ("eve's certificate", ca.client(Some(&ca.sign("eve", folder)))),
        ("no certificate", ca.client(None)),
        ("a stranger's certificate", ca.client(Some(&stranger.sign("ann", &folder.join("foreign"))))),
    ];
    let mut said = Vec::new();
    for (name, config) in shown {
        let tunnel = Tunnel::to(Far::Tls(port, config));
        for (who, user) in [("no name", None), ("bob's password", Some("bob"))] {
            let login = Login::fresh(Version::V311, "c");
            let login = user.map_or(login.clone(), |user| login.user(user, "secret"));
            let Ok(mut client) = login.open(tunnel.address()) else {
                said.push(format!("{name} and {who}: refused"));
                continue;
            };
            client.subscribe_all(None, &[Filter::new("ann/#", 1), Filter::new("end", 1)]).unwrap();
            client.publish(&Message::new("ann/x", "x", 1)).unwrap();
            client.publish(&Message::new("end", "end", 1)).unwrap();
            let got = client.messages_until("end").unwrap().len();
            said.push(format!("{name} and {who}: let in, and gets {got} of ann's messages"));
        }
    }
    said
}

#[test]
fn imported_tls_listeners_let_the_same_certificates_in_under_the_same_names() {
    compare_tls_listeners(Oracle::Recorded);
}

#[test]
#[ignore = "peer version"]
fn imported_tls_listeners_admit_whom_the_installed_mosquitto_admits() {
    compare_tls_listeners(Oracle::Installed);
}

fn compare_tls_listeners(oracle: Oracle) {
    let Some(tools) = Tools::find() else { return };
    let files = tempfile::tempdir().unwrap();
    std::fs::create_dir(files.path().join("foreign")).unwrap();
    let ca = Ca::new("tidegate interop authority");
    ca.sign("server", files.path());
    ca.write(&files.path().join("ca.pem"));
    let at = |name: &str| files.path().join(name).display().to_string();
    std::fs::write(at("passwd"), format!("bob:{HASH}\n")).unwrap();
    std::fs::write(at("acl"), "topic readwrite end\npattern readwrite end\npattern readwrite %u/#\n")
        .unwrap();
    for (named, file) in [(true, "tls-identities.txt"), (false, "tls-passwords.txt")] {
        let port = free_port();
        let witness = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let names = if named { "use_identity_as_username true\n" } else { "" };
        let edge = Edge::new(format!(
            "per_listener_settings false\nallow_anonymous true\npassword_file {}\nacl_file {}\n\
             listener {port} 127.0.0.1\ncafile {}\ncertfile {}\nkeyfile {}\nrequire_certificate true\n{names}\
             listener {} 127.0.0.1\n",
            at("passwd"),
            at("acl"),
            at("ca.pem"),
            at("server.pem"),
            at("server.key"),
            witness.port(),
        ));
        let run = |imported: bool| {
            let process = if imported { edge.tidegate() } else { edge.mosquitto(&tools) };
            open(witness, "witness");
            let said = admitted(port, &ca, files.path());
            process.stop();
            said.join("\n") + "\n"
        };
        let expected = oracle.text(file, || run(false));
        assert_eq!(run(true), expected);
        assert!(expected.contains("refused"), "{expected}");
        assert_eq!(expected.contains("gets 1 of ann's messages"), named, "{expected}");
    }
}

#[test]
fn everything_that_mosquitto_tells_about_itself_has_its_topic_here() {
    compare_sys_topics(Oracle::Recorded);
}

#[test]
#[ignore = "peer version"]
fn each_sys_topic_of_the_installed_mosquitto_exists_here() {
    compare_sys_topics(Oracle::Installed);
}

fn compare_sys_topics(oracle: Oracle) {
    let Some(tools) = Tools::find() else { return };
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let edge =
        Edge::new(format!("listener {} 127.0.0.1\nallow_anonymous true\nsys_interval 1\n", address.port()));
    let topics = |imported: bool| {
        let process = if imported { edge.tidegate() } else { edge.mosquitto(&tools) };
        let mut client = open(address, "dashboard");
        client.subscribe("$SYS/#", 0).unwrap();
        let mut topics = std::collections::BTreeSet::new();
        // Some topics come with a change alone: the client's own traffic makes them change.
        eventually("the last topic", PATIENCE, || {
            client.publish(&Message::new("x", "y", 1)).unwrap();
            while let Some(message) = client.message_within(SHORT).unwrap() {
                topics.insert(message.topic);
            }
            let done = ["version", "load/publish/sent/15min", "bytes/sent"]
                .iter()
                .all(|name| topics.contains(&format!("$SYS/broker/{name}")));
            if done { Ok(()) } else { Err(format!("{topics:?}")) }
        });
        process.stop();
        topics
    };
    let theirs =
        oracle.text("sys-topics.txt", || topics(false).into_iter().map(|topic| topic + "\n").collect());
    let ours = topics(true);
    let missing: Vec<_> = theirs.lines().filter(|topic| !ours.contains(*topic)).collect();
    assert!(theirs.lines().count() > 30, "{theirs}");
    assert!(missing.is_empty(), "{missing:?}");
}
