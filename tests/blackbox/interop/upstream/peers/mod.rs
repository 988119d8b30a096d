//! Other people's brokers as the central one, each in a folder and on ports of its own.
//!
//! All have the same users. `gateway` may publish below `plant/hall/` and read below `cmd/`; what else it
//! asks for is refused in the way of that broker. `operator` may do everything. The password of both is
//! `secret`. A broker with a recipe of the manual has the users of that recipe instead.

mod activemq;
mod journey;
mod mosquitto;
pub(super) mod nats;
pub(super) mod nats_reader;
mod rabbitmq;
mod stomp_and_nats;
mod stomp_reader;

use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::two_sites::backend;
use crate::harness::{Ca, Login, Version, eventually, free_port, needs};

/// How long a broker may take to start. RabbitMQ needs 20 s of processor time for it, and on a busy
/// machine gets a tenth of a core.
const START: Duration = Duration::from_secs(300);

/// What is different about one broker.
pub struct Kind {
    name: &'static str,
    /// Files that must exist.
    needs: &'static [&'static str],
    /// Files for its folder, beside a CA and a certificate for localhost. `{dir}` is the folder,
    /// `{port}` the one for MQTT, `{port2}` another one, `{port3}` the one for STOMP.
    files: &'static [(&'static str, &'static str)],
    /// A program that must run beside it.
    helper: Option<fn(&Place) -> Command>,
    /// Starts it, after the folder was filled.
    command: fn(&Place) -> Command,
    /// How it ends: SIGTERM for one that forgets what it has acknowledged when it is killed.
    end: Signal,
    /// A kill may take a queue that is younger than this, with all messages in it.
    forgets_queues_for: Duration,
    /// A topic below `plant/` that it does not take from the gateway, in its most unpleasant way.
    forbidden: &'static str,
    /// The gateway hears that, and keeps the message as a dead letter. Otherwise it is acknowledged and
    /// dropped.
    tells: bool,
    /// It says that a session is resumed.
    says_resumed: bool,
}

/// Where a broker lives.
pub struct Place {
    folder: TempDir,
    port: u16,
    second_port: u16,
    third_port: u16,
    own_port: u16,
}

impl Place {
    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn fill(&self, template: &str) -> String {
        let folder = self.folder.path().display().to_string();
        let port = self.port.to_string();
        let second = self.second_port.to_string();
        let own = self.own_port.to_string();
        let template = template.replace("{dir}", &folder).replace("{port}", &port);
        template.replace("{port2}", &second).replace("{port3}", &own)
    }
}

/// A broker that runs, or is offline for a while.
pub struct Peer {
    kind: &'static Kind,
    place: Place,
    /// The login that shows that it serves.
    probe: Login,
    child: Option<Child>,
    helper: Option<Child>,
}

impl Peer {
    /// `None`, said loudly, when it is not installed and that is allowed.
    pub fn start(kind: &'static Kind) -> Option<Self> {
        Self::start_with(kind, &[], operator("probe"))
    }

    /// The same with `files` from the manual, in place of its own of those names.
    fn of_recipe(kind: &'static Kind, files: &[(&str, &str)]) -> Option<Self> {
        Self::start_with(kind, files, backend("probe"))
    }

    fn start_with(kind: &'static Kind, files: &[(&str, &str)], probe: Login) -> Option<Self> {
        installed(kind)?;
        let folder = tempfile::Builder::new().prefix("tidegate-peer-").tempdir().unwrap();
        let [port, second_port, third_port, own_port] = std::array::from_fn(|_| free_port());
        let place = Place { folder, port, second_port, third_port, own_port };
        let ca = Ca::new("datacenter");
        ca.write(&place.file("ca.pem"));
        ca.sign("localhost", place.folder.path());
        for (name, template) in kind.files.iter().chain(files) {
            std::fs::write(place.file(name), place.fill(template)).unwrap();
        }
        let helper = kind.helper.map(|command| command(&place).stdin(Stdio::null()).spawn().unwrap());
        let mut peer = Self { kind, place, probe, child: None, helper };
        peer.restart();
        Some(peer)
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.place.port).into()
    }

    /// Where it speaks its own protocol, if that is NATS.
    pub fn second_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.place.second_port).into()
    }

    /// Starts it on what it has, and waits until it serves.
    pub fn restart(&mut self) {
        let log = OpenOptions::new().create(true).append(true).open(self.place.file("log.txt")).unwrap();
        let mut command = (self.kind.command)(&self.place);
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
        eventually(self.kind.name, START, || {
            self.probe
                .open(self.address())
                .map(|client| drop(client.disconnect()))
                .map_err(|error| error.to_string())
        });
    }

    /// Waits until the queues that it has now outlive a kill. No protocol tells when that is.
    pub fn let_queues_age(&self) {
        std::thread::sleep(self.kind.forgets_queues_for);
    }

    /// Ends it in its way, and waits until it is gone.
    pub fn end(&mut self) {
        let mut child = self.child.take().expect("the broker runs");
        kill_process(self.process(&child), self.kind.end).unwrap();
        child.wait().unwrap();
    }

    /// The broker itself, where a script of its own has started it.
    fn process(&self, child: &Child) -> Pid {
        let named = std::fs::read_to_string(self.place.file("pid")).ok();
        let named = named.and_then(|text| Pid::from_raw(text.trim().parse().ok()?));
        named.unwrap_or_else(|| Pid::from_child(child))
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself.
            let _ = kill_process(self.process(&child), Signal::KILL);
            drop(child.wait());
        }
        if let Some(mut helper) = self.helper.take() {
            drop(helper.kill());
            drop(helper.wait());
        }
        if std::thread::panicking() {
            eprintln!("--- log of {}\n{}", self.kind.name, last_lines(&self.place.file("log.txt"), 30));
        }
    }
}

fn installed(kind: &Kind) -> Option<()> {
    let look = || kind.needs.iter().try_for_each(|file| needs::program(file).map(drop));
    if kind.name == "Mosquitto" { needs::mosquitto(look) } else { needs::peer(look) }
}

fn last_lines(file: &Path, count: usize) -> String {
    let log = std::fs::read_to_string(file).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// Somebody at the central broker who may do everything.
fn operator(name: &str) -> Login {
    Login::persistent(Version::V311, name).user("operator", "secret")
}
