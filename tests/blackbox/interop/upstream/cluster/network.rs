//! Three machines on a private network, made of Linux namespaces. So the nodes have the manual's ports, and
//! one can lose its peers while clients still reach it. Nothing leads out of that network.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;

use crate::harness::needs;

pub const NODES: usize = 3;
pub const NAMES: [&str; NODES] = ["node1", "node2", "node3"];
pub const HOSTS: [&str; NODES] = ["10.77.0.11", "10.77.0.12", "10.77.0.13"];
/// The address of the gateways and of all other clients.
const CLIENTS: &str = "10.77.0.1";
const UNSHARE: [&str; 5] = ["--net", "--uts", "--pid", "--fork", "--mount-proc"];

pub fn address(node: usize, port: u16) -> SocketAddr {
    SocketAddr::new(HOSTS[node].parse().unwrap(), port)
}

/// The nodes but this one, beginning with the next.
pub fn others(node: usize) -> [usize; 2] {
    [(node + 1) % NODES, (node + 2) % NODES]
}

/// The error says what is missing for [`within`].
pub fn is_possible() -> Result<(), String> {
    needs::program("ip")?;
    needs::program("nsenter")?;
    let links = ["sh", "-ec", "ip link add switch type bridge; ip link add type veth"];
    match Command::new("unshare").args(UNSHARE).args(links).output() {
        Ok(output) if output.status.success() => Ok(()),
        _ => Err("a cluster needs root, for its network namespaces".into()),
    }
}

/// Runs `test` on a thread in a new network, which the threads and processes that it starts inherit.
/// It must not call `free_port`, whose reservations would not be seen from outside.
pub fn within<T: Send>(test: impl FnOnce([Machine; NODES]) -> T + Send) -> T {
    let inside = || {
        let clients = Machine::new("clients");
        clients.run(&format!("ip link add switch up type bridge; ip address add {CLIENTS}/24 dev switch"));
        let network = File::open(format!("/proc/{}/ns/net", clients.init.id())).unwrap();
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        test(std::array::from_fn(Machine::of_node))
    };
    let result = std::thread::scope(|scope| scope.spawn(inside).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A host name, network interfaces, processes and a home folder.
pub struct Machine {
    /// Ends when its input is closed, even if the test is killed. Linux then ends the machine's processes.
    init: Child,
    home: TempDir,
}

impl Machine {
    fn new(name: &str) -> Self {
        let home = tempfile::Builder::new().prefix("tidegate-node-").tempdir().unwrap();
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for (host, name) in HOSTS.iter().zip(NAMES) {
            hosts += &format!("{host} {name} {name}.example.com\n");
        }
        std::fs::write(home.path().join("hosts"), hosts).unwrap();
        let boot = format!("hostname {name}; mount --bind hosts /etc/hosts; ip link set lo up; echo up; cat");
        let mut command = Command::new("unshare");
        command.args(UNSHARE).args(["sh", "-ec", &boot]).current_dir(&home);
        let mut init = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(init.stdout.as_mut().unwrap()).lines().next();
        assert!(said.is_some(), "{name} does not boot");
        Self { init, home }
    }

    fn of_node(node: usize) -> Self {
        let name = NAMES[node];
        let machine = Self::new(name);
        let cable =
            format!("link add {name} up master switch type veth peer name eth0 netns {}", machine.init.id());
        output_of(Command::new("ip").args(cable.split(' ')));
        machine.run(&format!("ip address add {}/24 dev eth0; ip link set eth0 up", HOSTS[node]));
        machine
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.home().join(name), format!("{text}\n")).unwrap();
    }

    /// A shell on this machine, in its home folder.
    pub fn shell(&self, script: &str) -> Command {
        let init = self.init.id();
        let mut command = Command::new("nsenter");
        command.args(["--net", "--uts", "--mount", "--wd"]).arg(format!("--target={init}"));
        command.arg(format!("--pid=/proc/{init}/ns/pid_for_children"));
        // In a session of its own, as a service is. Linux shares the processor among sessions, and in a busy
        // one Erlang needs minutes to start.
        command.args(["setsid", "sh", "-ec", script]).env("HOME", self.home()).stdin(Stdio::null());
        command
    }

    pub fn run(&self, script: &str) {
        output_of(&mut self.shell(script));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // This closes its input first.
        drop(self.init.wait());
    }
}

/// Runs a command that must succeed.
pub fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
