//! Mosquitto as the central broker, with persistence. Below it: other central brokers, and Mosquitto as the
//! one that connects.

mod bridges_in;
mod cluster;
mod denials;
mod exclude;
mod failover;
mod ids;
mod keep_qos0;
mod neighbours;
mod packs;
mod peers;
mod printed_lines;
mod proxies;
mod replay;
mod retained;
mod ring;
mod several;
mod subscribers;
mod two_sites;

use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tidegate_mqtt::Version;

use crate::harness::{Login, PATIENCE, central_mosquitto_lines, eventually, free_port};
use crate::interop::tools::Tools;

/// The process and its files.
#[derive(Debug)]
pub struct Upstream {
    tools: Tools,
    folder: TempDir,
    port: u16,
    child: Option<Child>,
}

impl Upstream {
    /// With the lines of the manual.
    pub fn start(tools: &Tools) -> Self {
        Self::with(tools, &central_mosquitto_lines())
    }

    /// With these lines in place of those of the manual. Without any it has its defaults.
    pub fn with(tools: &Tools, settings: &str) -> Self {
        let folder = tempfile::Builder::new().prefix("tidegate-upstream-").tempdir().unwrap();
        let port = free_port();
        let config = format!(
            "listener {port} 127.0.0.1\nallow_anonymous true\npersistence_location {}/\n{settings}{}",
            folder.path().display(),
            // Without this line it drops root's rights and cannot write to the folder.
            if rustix::process::geteuid().is_root() { "user root\n" } else { "" }
        );
        std::fs::write(folder.path().join("mosquitto.conf"), config).unwrap();
        let mut upstream = Self { tools: tools.clone(), folder, port, child: None };
        upstream.restart();
        upstream
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    pub fn restart(&mut self) {
        let log = self.folder.path().join("log.txt");
        let log = OpenOptions::new().create(true).append(true).open(log).unwrap();
        let mut command = Command::new(&self.tools.mosquitto);
        command.arg("-c").arg(self.folder.path().join("mosquitto.conf"));
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
        let probe = Login::fresh(Version::V311, "upstream-probe");
        eventually("the central broker", PATIENCE, || {
            probe
                .open(self.address())
                .map(|client| drop(client.disconnect()))
                .map_err(|error| error.to_string())
        });
    }

    /// SIGKILL: it loses what it has not saved.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("the central broker runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// SIGTERM: it saves what it holds, and loses nothing.
    pub fn stop(&mut self) {
        let mut child = self.child.take().expect("the central broker runs");
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert!(child.wait().unwrap().success());
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            drop(child.kill());
            drop(child.wait());
        }
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.folder.path().join("log.txt")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "--- log of the central broker\n{}",
                lines[lines.len().saturating_sub(30)..].join("\n")
            );
        }
    }
}
