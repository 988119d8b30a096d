//! Two gateways on one folder: one serves, the other stands by and takes over when the first one is killed.

use std::fs::{File, read_to_string};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{
    Client, Login, Message, PATIENCE, Random, SHORT, Version, eventually, free_port, program,
};

/// Kills of a run that does not say otherwise.
const TAKEOVERS_DEFAULT: u64 = 3;
/// With more kills than that, each one must be made up for within this time.
const TAKEOVER_MAX: Duration = Duration::from_secs(2);
/// Messages between two kills, at most.
const MESSAGES_MAX: u64 = 200;

/// One of the two.
struct Node {
    log: PathBuf,
    child: Child,
}

impl Node {
    fn start(folder: &Path, more: &[&str]) -> Self {
        let log = folder.join(format!("{}.log", folder.read_dir().unwrap().count()));
        let output = File::create(&log).unwrap();
        let mut command = Command::new(program());
        command.args(["run", "--standby", "--data-dir"]).arg(folder.join("data")).args(more);
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        Self { log, child: command.spawn().unwrap() }
    }

    fn at(folder: &Path, address: SocketAddr) -> Self {
        Self::start(folder, &["--listen", &format!("mqtt://{address}")])
    }

    fn await_log(&self, part: &str) {
        eventually(part, PATIENCE, || {
            let log = read_to_string(&self.log).unwrap();
            if log.contains(part) { Ok(()) } else { Err(log) }
        });
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log\n{}", read_to_string(&self.log).unwrap_or_default());
        }
    }
}

fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

fn publisher(address: SocketAddr) -> Client {
    let login = Login::fresh(Version::V5, "device");
    eventually("a gateway that serves", PATIENCE, || login.open(address).map_err(|error| error.to_string()))
}

#[test]
fn a_gateway_that_stands_by_takes_over_with_everything_that_was_acknowledged() {
    let takeovers =
        std::env::var("TIDEGATE_TAKEOVERS").map_or(TAKEOVERS_DEFAULT, |text| text.parse().unwrap());
    let mut random = Random::for_test("takeovers");
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let mut address = free_address();
    let mut serving = Node::at(folder.path(), address);
    let mut device = publisher(address);
    let reader = Login::persistent(Version::V5, "reader");
    reader.open(address).unwrap().subscribe("plant/#", 1).unwrap();
    let mut next = 0;
    let mut longest = Duration::ZERO;
    for _ in 0..takeovers {
        address = free_address();
        let waiting = Node::at(folder.path(), address);
        waiting.await_log("standing by");
        assert!(TcpStream::connect(address).is_err(), "nobody is served before the store is open");
        for _ in 0..random.below(MESSAGES_MAX) {
            device.publish(&Message::new("plant/a", next.to_string(), 1)).unwrap();
            next += 1;
        }
        // One is in flight, and is sent again.
        let id = device.next_id();
        device.send(&Message { id, ..Message::new("plant/a", next.to_string(), 1) }).unwrap();
        serving.kill();
        let killed = Instant::now();
        device = publisher(address);
        longest = longest.max(killed.elapsed());
        serving = waiting;
    }
    device.publish(&Message::new("plant/a", "end", 1)).unwrap();
    let mut reader = reader.open(address).unwrap();
    assert!(reader.connack.session_present);
    let mut numbers: Vec<u64> =
        reader.messages_until("end").unwrap().iter().map(|message| message.text().parse().unwrap()).collect();
    numbers.dedup();
    assert_eq!(numbers.len() as u64, numbers.last().map_or(0, |last| last + 1), "none is lost");
    assert!(
        numbers.iter().zip(0..).all(|(found, expected)| *found == expected) && numbers.len() as u64 >= next
    );
    assert!(reader.message_within(SHORT).unwrap().is_none());
    eprintln!("{takeovers} takeovers, {next} messages, longest {longest:?}");
    assert!(takeovers <= TAKEOVERS_DEFAULT || longest <= TAKEOVER_MAX, "{longest:?}");
}

#[test]
fn a_gateway_that_stands_by_has_the_same_port_and_what_its_configuration_says_then() {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let config = folder.path().join("tidegate.toml");
    let [first, second] = [free_address(), free_address()];
    let listen_on =
        |address| std::fs::write(&config, format!("[[listener]]\nurl = \"mqtt://{address}\"\n")).unwrap();
    let start = || Node::start(folder.path(), &["--config", &config.display().to_string()]);
    listen_on(first);
    let mut serving = start();
    publisher(first);
    let mut waiting = start();
    waiting.await_log("standing by");
    // What asks a gateway that serves to read its configuration again must not end this one.
    waiting.signal(Signal::HUP);
    serving.kill();
    publisher(first);
    serving = start();
    serving.await_log("standing by");
    listen_on(second);
    waiting.kill();
    publisher(second);

    waiting = start();
    waiting.await_log("standing by");
    waiting.signal(Signal::TERM);
    assert!(waiting.child.wait().unwrap().success());
    publisher(second);
}

#[test]
fn two_gateways_that_begin_together_agree_who_serves() {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let mut nodes = addresses.map(|address| Some(Node::at(folder.path(), address)));
    let is_served = |address: &SocketAddr| Login::fresh(Version::V5, "device").open(*address).is_ok();
    let first = eventually("one that serves", PATIENCE, || {
        addresses.iter().position(is_served).ok_or_else(|| "none".to_owned())
    });
    nodes[1 - first].as_ref().unwrap().await_log("standing by");
    assert!(!is_served(&addresses[1 - first]));
    drop(nodes[first].take());
    publisher(addresses[1 - first]);
}
