//! `check` agrees with the start on a kernel that lacks IPv6 or the memory controller.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

use super::init::said;
use crate::harness::{
    GatewayOptions, free_port, needs, program_file, program_word, shell_word, write_script,
};
use crate::interop::import::HASH;

/// The program under test on a kernel without IPv6.
struct WithoutIpv6 {
    folder: TempDir,
}

impl WithoutIpv6 {
    fn new() -> Option<Self> {
        let compiler = needs::peer(|| needs::program("cc"))?;
        let machine = Self { folder: tempfile::tempdir().unwrap() };
        let mock = machine.folder.path().join("no_ipv6");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/blackbox/commands/no_ipv6.c");
        let built = Command::new(compiler).arg(source).arg("-o").arg(&mock).output().unwrap();
        assert!(built.status.success(), "{}", said(&built));

        let script = format!("#!/bin/sh\nexec {} {} \"$@\"\n", shell_word(&mock), program_word());
        write_script(&machine.program(), &script);
        fs::write(machine.folder.path().join("passwords"), format!("ann:{HASH}\n")).unwrap();
        Some(machine)
    }

    fn program(&self) -> PathBuf {
        self.folder.path().join("tidegate")
    }

    /// A listener on every address needs a password file.
    fn setting(&self) -> String {
        format!("access.password_file={}", self.folder.path().join("passwords").display())
    }

    fn run(&self, command: &str, listeners: &[&str]) -> Output {
        let mut program = Command::new(self.program());
        program.args([command, "--set", &self.setting(), "--data-dir"]).arg(self.folder.path().join("data"));
        program.args(listeners.iter().flat_map(|url| ["--listen", url])).output().unwrap()
    }
}

#[test]
fn without_ipv6_check_has_the_warnings_of_the_start() {
    let Some(machine) = WithoutIpv6::new() else { return };
    let port = free_port();
    let every = format!("mqtt://[::]:{port}");
    let one = format!("mqtt://[::1]:{}", free_port());
    let checked = machine.run("check", &[&every, &one]);
    assert!(checked.status.success(), "{}", said(&checked));

    let options = GatewayOptions::new().program(Some(machine.program())).set(&machine.setting());
    let gateway = options.listen(&every).listen(&one).start();

    for (url, warning) in [(&every, "the listener serves only IPv4"), (&one, "this listener is unusable")] {
        gateway.await_line(&[url, warning]);
        assert!(said(&checked).contains(&format!("{url}: this machine has no IPv6: {warning}")));
    }
    TcpStream::connect(("127.0.0.1", port)).unwrap();
}

#[test]
fn without_ipv6_check_finds_that_the_port_of_ipv4_is_in_use() {
    let Some(machine) = WithoutIpv6::new() else { return };
    let other = TcpListener::bind("127.0.0.1:0").unwrap();

    let checked = machine.run("check", &[&format!("mqtt://[::]:{}", other.local_addr().unwrap().port())]);

    assert!(said(&checked).contains("once its ports are free"), "{}", said(&checked));
}

#[test]
fn without_ipv6_check_fails_like_the_start_if_no_listener_is_left() {
    let Some(machine) = WithoutIpv6::new() else { return };
    for command in ["check", "run"] {
        let ended = machine.run(command, &[&format!("mqtt://[::1]:{}", free_port())]);
        assert!(!ended.status.success() && said(&ended).contains("all listeners are for it"), "{ended:?}");
    }
}

#[test]
fn check_applies_the_memory_limit_of_the_unit_only_with_the_memory_controller() {
    let Some(()) = needs::root_with_mounts() else { return };
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("tidegate.toml");
    fs::write(&config, "# defaults\n").unwrap();
    let machine = r#"mount -t tmpfs none /sys/fs/cgroup; echo "$1" >/sys/fs/cgroup/cgroup.controllers
        mount -t tmpfs none /run; mkdir -p /run/systemd/system/tidegate.service.d; cd /run/systemd/system
        touch tidegate.service; printf '[Service]\nUser=root\nMemoryMax=201M\n' >tidegate.service.d/zz.conf
        exec "$0" check --config "$2" --data-dir "$3""#;

    for (controllers, applies) in [("cpuset cpu io memory pids", true), ("cpuset cpu io pids", false)] {
        let mut check = Command::new("unshare");
        check.args(["--mount", "sh", "-ec", machine]).arg(program_file()).arg(controllers);
        let shown = said(&check.arg(&config).arg(folder.path()).output().unwrap());

        assert!(shown.contains("the broker may use"), "{shown}");
        assert_eq!(shown.contains("may use 201 MiB here"), applies, "{shown}");
    }
}
