//! The three nodes of a cluster, and what can happen to each.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use super::await_that;
use super::network::{HOSTS, Machine, NAMES, NODES, others};
use super::traffic::{Arrival, Place};

/// What differs between the brokers.
pub trait Broker: Sync {
    /// Its name and version.
    fn version(&self, machine: &Machine) -> String;
    /// Writes the manual's files for this node.
    fn install(&self, machine: &Machine, node: usize, sites: &[String]);
    /// Runs the server until it ends, with its process ID in the file `pid`.
    fn server(&self, machine: &Machine) -> Command;
    /// Does what the manual asks for after the first start. Fails if the cluster has not formed.
    fn set_up(&self, machines: &[Machine], sites: &[String]) -> Result<(), String>;
    /// The manual's bridges for `site-7`.
    fn bridges(&self) -> String;
    /// A local topic that those forward over MQTT.
    fn mqtt_topic(&self) -> &'static str;
    /// What stands before `commands/` in the local topics that they fetch.
    fn device_prefix(&self) -> &'static str;
    /// Its port for the NATS protocol, if it has one.
    fn nats_port(&self) -> Option<u16> {
        None
    }
    /// A local topic that they forward into a stream, if there is one.
    fn stream_topic(&self) -> Option<&'static str> {
        None
    }
    /// All messages of that stream.
    fn read_stream(&self) -> Vec<Arrival> {
        Vec::new()
    }
    /// The node that leads the stream or queue with the readings.
    fn leader(&self, machine: &Machine) -> usize;
    /// Waits until the replicas are online, as an operator does before stopping the next node.
    fn await_replicas(&self, machine: &Machine);
    /// Leaves no room for readings, or makes room again.
    fn set_full(&self, machine: &Machine, is_full: bool);
}

pub struct Cluster<'a> {
    pub broker: &'a dyn Broker,
    machines: [Machine; NODES],
    servers: [Option<Child>; NODES],
    logs: PathBuf,
}

impl<'a> Cluster<'a> {
    /// Starts a new cluster with users for `sites`. The nodes log into the folder `logs`.
    pub fn new(broker: &'a dyn Broker, machines: [Machine; NODES], sites: &[String], logs: &Path) -> Self {
        let mut cluster = Self { broker, machines, servers: Default::default(), logs: logs.to_owned() };
        for node in 0..NODES {
            broker.install(&cluster.machines[node], node, sites);
            cluster.spawn(node);
        }
        // A NATS node can miss the forming of its cluster, and the manual then asks for a restart.
        let mut suspect = 0;
        await_that("a cluster of all nodes", || {
            let result = broker.set_up(&cluster.machines, sites);
            if result.is_err() {
                cluster.stop(suspect);
                cluster.spawn(suspect);
                suspect = others(suspect)[0];
            }
            result
        });
        for node in 0..NODES {
            await_login(node);
        }
        cluster
    }

    fn spawn(&mut self, node: usize) {
        let log = self.logs.join(format!("{}.log", NAMES[node]));
        let log = OpenOptions::new().create(true).append(true).open(log).unwrap();
        let mut command = self.broker.server(&self.machines[node]);
        self.servers[node] = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    /// Starts these nodes on their data, and waits until they accept logins.
    pub fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.spawn(node);
        }
        for &node in nodes {
            await_login(node);
        }
    }

    pub fn await_replicas(&self) {
        self.broker.await_replicas(&self.machines[0]);
    }

    pub fn stop(&mut self, node: usize) {
        self.end(node, "TERM");
    }

    pub fn kill(&mut self, node: usize) {
        self.end(node, "KILL");
    }

    fn end(&mut self, node: usize, signal: &str) {
        let mut server = self.servers[node].take().expect("the node runs");
        self.machines[node].run(&format!("kill -{signal} $(cat pid)"));
        await_that("the end of a node", || server.try_wait().unwrap().ok_or("it runs"));
    }

    /// The node loses the other two. Clients still reach it.
    pub fn cut_off(&self, node: usize) {
        for other in others(node) {
            self.machines[node].run(&format!("ip route add blackhole {}", HOSTS[other]));
        }
    }

    pub fn rejoin(&self, node: usize) {
        self.machines[node].run("ip route flush type blackhole");
    }

    pub fn set_full(&self, is_full: bool) {
        self.broker.set_full(&self.machines[0], is_full);
    }

    pub fn leader(&self) -> usize {
        self.broker.leader(&self.machines[0])
    }

    pub fn version(&self) -> String {
        self.broker.version(&self.machines[0])
    }
}

fn await_login(node: usize) {
    let name = NAMES[node];
    let client = await_that(&format!("a login at {name}"), || Place::Node(node).visit(name));
    drop(client.disconnect());
}
