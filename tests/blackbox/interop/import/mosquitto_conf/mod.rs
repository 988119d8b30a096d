//! A gateway that runs from a mosquitto.conf follows each of its lines, or warns of it.

mod bridges;
mod disk;
mod exclude;
mod expiry;
mod lines;
mod remedies;
mod strict;
mod user;

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::{
    Client, Login, PATIENCE, Stopped, Version, eventually, free_port, program, run_program,
};
use crate::interop::import::Process;

/// The lines of a listener for anybody, and of a store in the site's folder.
const OPEN: &str = "listener {port} 127.0.0.1\nallow_anonymous true\npersistence_location {dir}\n";

/// A folder with a mosquitto.conf, which every user can read.
struct Site {
    folder: TempDir,
    address: SocketAddr,
}

impl Site {
    fn new(config: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
        let site = Self { folder, address: ([127, 0, 0, 1], free_port()).into() };
        site.configure(config);
        site
    }

    /// `{dir}` stands for the folder, and `{port}` for the port of `address`.
    fn configure(&self, config: &str) {
        let config = config.replace("{dir}", &self.folder.path().display().to_string());
        self.write("mosquitto.conf", &config.replace("{port}", &self.address.port().to_string()));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn await_text(&self, name: &str, part: &str) {
        eventually(part, PATIENCE, || {
            let text = self.read(name);
            if text.contains(part) { Ok(()) } else { Err(text) }
        });
    }

    /// Adds the arguments of `run` to a command that ends with the program, and starts it.
    fn spawn(&self, mut command: Command) -> Process {
        command.arg("run").arg("--config").arg(self.path("mosquitto.conf"));
        Process::start(&mut command, &self.path("stderr"))
    }

    fn run_with(&self, command: Command) -> Process {
        let process = self.spawn(command);
        self.await_text("stderr", ": ready");
        process
    }

    fn run(&self) -> Process {
        self.run_with(Command::new(program()))
    }

    fn command(&self, name: &str) -> Stopped {
        let config = self.path("mosquitto.conf").display().to_string();
        run_program(&[name, "--config", &config], self.folder.path())
    }

    fn client(&self, name: &str) -> Client {
        Login::fresh(Version::V5, name).open(self.address).unwrap()
    }
}
