//! Gateways whose files say where their data is: a service, and one on a mosquitto.conf.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

use super::{TYPO, login};
use crate::broker::access::passwd;
use crate::harness::{Message, PATIENCE, eventually, free_port, program};
use crate::interop::import::Process;

struct Machine {
    folder: TempDir,
    address: SocketAddr,
    /// The name of the configuration file.
    file: &'static str,
    /// The variable that makes the folder `state` the default one.
    variable: &'static str,
}

impl Machine {
    fn new(file: &'static str, variable: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for name in ["state", "conf.d"] {
            fs::create_dir(folder.path().join(name)).unwrap();
        }
        passwd(folder.path(), &["passwords", "--batch"], "one:one\ntwo:two\n");
        Self { folder, address: ([127, 0, 0, 1], free_port()).into(), file, variable }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(program());
        command.arg(name).arg("--config").arg(self.path(self.file)).env(self.variable, self.path("state"));
        command
    }

    fn ask(&self, name: &str) -> (Option<i32>, String) {
        let Output { status, stdout, stderr } = self.command(name).output().unwrap();
        (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
    }

    fn start(&self) -> Process {
        let process = Process::start(&mut self.command("run"), &self.path("log"));
        eventually("the start", PATIENCE, || {
            let log = fs::read_to_string(self.path("log")).unwrap();
            if log.contains(": ready") && log.contains("admin interface is up") { Ok(()) } else { Err(log) }
        });
        process
    }

    fn may_publish(&self) -> [bool; 2] {
        ["one", "two"].map(|user| {
            let reading = Message::new(&format!("{user}/level"), "7", 1);
            login(user).open(self.address).is_ok_and(|mut client| client.publish(&reading).unwrap() < 0x80)
        })
    }

    fn toml(&self) -> String {
        format!("access.password_file = 'passwords'\n[[listener]]\nurl = 'mqtt://{}'\n", self.address)
    }
}

#[test]
fn a_service_with_its_store_on_another_disk_starts_and_is_found_although_its_file_is_lost() {
    let machine = Machine::new("tidegate.toml", "STATE_DIRECTORY");
    machine.write("tidegate.toml", &format!("store.data_dir = 'disk'\n{}", machine.toml()));
    drop(machine.start());
    assert!(machine.path("state/last-good").exists() && !machine.path("disk/last-good").exists());

    machine.write("tidegate.toml", "\0\0\0");
    let _gateway = machine.start();
    assert_eq!(machine.may_publish(), [true; 2]);
    assert!(!machine.path("state/tidegate.db").exists());
    let (_, status) = machine.ask("status");
    assert!(status.contains("A file of the configuration is refused"), "{status}");
}

#[test]
fn a_start_finds_the_copy_in_the_data_folder_that_a_file_of_conf_d_names() {
    let machine = Machine::new("tidegate.toml", "XDG_STATE_HOME");
    machine.write("tidegate.toml", &machine.toml());
    machine.write("conf.d/disk.toml", "[store]\ndata_dir = '../disk'\n");
    drop(machine.start());

    machine.write("tidegate.toml", TYPO);
    let _gateway = machine.start();
    assert_eq!(machine.may_publish(), [true; 2]);
}

#[test]
fn a_reload_keeps_listeners_out_of_the_copy_with_which_no_start_would_succeed() {
    let machine = Machine::new("tidegate.toml", "STATE_DIRECTORY");
    machine.write("tidegate.toml", &machine.toml());
    let gateway = machine.start();
    let with_tls =
        machine.toml().replace("mqtt:", "mqtts:") + "cert_file = 'none.pem'\nkey_file = 'none.key'\n";
    machine.write("tidegate.toml", &with_tls);
    let (code, said) = machine.ask("reload");
    assert!(code == Some(2) && said.contains("none.pem"), "{said}");

    drop(gateway);
    let _gateway = machine.start();
    assert_eq!(machine.may_publish(), [true; 2]);
}

#[test]
fn a_new_listener_on_a_taken_port_is_named_by_the_reload_and_stops_no_start() {
    let machine = Machine::new("tidegate.toml", "STATE_DIRECTORY");
    machine.write("tidegate.toml", &machine.toml());
    let gateway = machine.start();
    let [free, taken] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let _other_program = std::net::TcpListener::bind(&taken).unwrap();
    let listeners = format!("[[listener]]\nurl = 'mqtt://{free}'\n[[listener]]\nurl = 'ws://{taken}'\n");
    machine.write("conf.d/new.toml", &listeners);

    let said = machine.ask("reload").1.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(said.matches("another program listens").count(), 1, "{said}");
    assert!(said.contains(&format!("cannot listen on ws://{taken}")), "{said}");

    drop(gateway);
    let _gateway = machine.start();
    assert_eq!(machine.may_publish(), [true; 2]);
}

#[test]
fn a_mosquitto_conf_gets_no_copy_and_its_mistakes_block_no_revocation() {
    let machine = Machine::new("mosquitto.conf", "STATE_DIRECTORY");
    let [passwords, acl] = ["passwords", "acl"].map(|name| machine.path(name).display().to_string());
    let port = machine.address.port();
    let good = format!("user root\nlistener {port} 127.0.0.1\npassword_file {passwords}\nacl_file {acl}\n");
    machine.write("mosquitto.conf", &good);
    machine.write("acl", "pattern write %u/#\n");
    let gateway = machine.start();
    assert!(!machine.path("state/last-good").exists());

    machine.write("mosquitto.conf", &format!("{good}max_conections 5\n"));
    machine.write("acl", "user two\ntopic write two/#\n");
    let (code, said) = machine.ask("reload");
    assert!(code == Some(2) && said.contains("max_conections"), "{said}");
    assert_eq!(machine.may_publish(), [false, true]);

    machine.write("acl", "topic a b\n");
    passwd(machine.folder.path(), &["passwords", "-D", "two"], "");
    assert_eq!(machine.ask("reload").0, Some(2));
    assert_eq!(machine.may_publish(), [false; 2]);

    drop(gateway);
    assert_eq!(machine.ask("run").0, Some(2));
}
