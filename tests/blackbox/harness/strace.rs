//! strace on a running gateway: counts its system calls, or slows its disk.

use std::fs::{File, read_to_string};
use std::process::{Child, Command};

use tempfile::TempDir;

use super::{Gateway, PATIENCE, eventually, needs};

/// Traces all threads until it is dropped.
pub struct Strace {
    child: Child,
    folder: TempDir,
}

impl Strace {
    /// `None`: the test is skipped. Most systems let only root attach to a process.
    pub fn attach(gateway: &Gateway, options: &[&str]) -> Option<Self> {
        let program = needs::peer(|| needs::program("strace"))?;
        needs::root()?;

        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let mut command = Command::new(program);
        command.args(["-f", "-p", &gateway.pid().as_raw_nonzero().to_string()]).args(options);
        command.arg("-o").arg(folder.path().join("calls")).stderr(File::create(&log).unwrap());
        let strace = Self { child: command.spawn().unwrap(), folder };

        eventually("strace attaches", PATIENCE, || {
            let said = read_to_string(&log).unwrap();
            if said.contains(" attached") { Ok(()) } else { Err(said) }
        });
        Some(strace)
    }

    /// How often the gateway has made the system call `name` so far.
    pub fn count(&self, name: &str) -> usize {
        read_to_string(self.folder.path().join("calls")).unwrap().matches(&format!(" {name}(")).count()
    }
}

impl Drop for Strace {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
