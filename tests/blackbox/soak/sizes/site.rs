//! The gateway on one of the manual's configurations, and the central broker of its bridge.

use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::plan::Plan;
use crate::harness::{
    Board, Gateway, Login, PATIENCE, Version, admin, eventually, free_port, manual_block, run_program_on,
};

const SMALL: &str = include_str!("../../../../config/examples/small.toml");
/// Lines of the log that a failure shows.
const LOG_LINES_SHOWN: usize = 15;
/// The metrics that count a lost message which a consumer of these runs was owed.
const LOSSES: [&str; 3] = [
    "tidegate_dropped_messages_total{cause=\"queue_full",
    "tidegate_dropped_messages_total{cause=\"oversized_for_client",
    "tidegate_bridge_dropped_messages_total{bridge=\"datacenter\"",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Configuration {
    /// What `tidegate init` writes.
    Generated,
    /// `config/examples/small.toml`.
    Small,
    MosquittoConf,
    /// The generated configuration with the recipe for larger messages.
    LargerMessages,
}

impl Configuration {
    pub const ALL: [Self; 4] = [Self::Generated, Self::Small, Self::MosquittoConf, Self::LargerMessages];

    pub fn packet_bytes_max(self) -> usize {
        match self {
            Self::Generated => 1 << 20,
            Self::Small => 256 << 10,
            Self::MosquittoConf => 2_000_000,
            Self::LargerMessages => 10 << 20,
        }
    }

    /// On a server.
    pub fn retained_bytes_max(self) -> usize {
        if self == Self::Small { 3 << 20 } else { 64 << 20 }
    }
}

/// How clients reach the gateway.
#[derive(Clone, Debug)]
pub struct Door {
    pub address: SocketAddr,
    /// The password of the user `device`, if the gateway asks for one.
    password: Option<String>,
}

impl Door {
    /// `login` with the credentials that this gateway asks for.
    pub fn admit(&self, login: Login) -> Login {
        match &self.password {
            Some(password) => login.user("device", password),
            None => login,
        }
    }
}

pub struct Site {
    pub door: Door,
    board: Board,
    central: Gateway,
    folder: TempDir,
    config: PathBuf,
    process: Option<Child>,
    added_bridges: usize,
    /// Losses that the ended processes have counted.
    counted_losses: u64,
}

impl Site {
    pub fn start(plan: &Plan) -> Self {
        let central =
            Gateway::with(&["limits.packet_max=11MiB", "limits.store_queue_max=11MiB", "store.ring=44MiB"]);
        let folder = tempfile::tempdir().unwrap();
        let door = Door { address: (Ipv4Addr::LOCALHOST, free_port()).into(), password: None };
        let config = folder.path().join("tidegate.toml");
        let mut site = Self {
            door,
            board: plan.board,
            central,
            folder,
            config,
            process: None,
            added_bridges: 0,
            counted_losses: 0,
        };

        site.write_main_file(plan.configuration);
        if plan.configuration == Configuration::LargerMessages {
            site.add_file("large-messages", &manual_block("docs/limits.md", "packet_max = \"10MiB\""));
        }
        let queue = |number| format!("[[queue_def]]\nname = 'jobs-{number}'\nbind = ['data/#']\n");
        site.add_file("queues", &(0..plan.queues).map(queue).collect::<String>());

        site.restart();
        site
    }

    fn write_main_file(&mut self, configuration: Configuration) {
        let address = self.door.address;
        let central = self.central.address();
        let text = match configuration {
            Configuration::Generated | Configuration::LargerMessages => self.generate(),
            Configuration::Small => {
                SMALL.replace("10.8.0.1:1883", &central.to_string())
                    + &format!("[[listener]]\nurl = 'mqtt://{address}'\n")
            }
            Configuration::MosquittoConf => {
                self.config.set_file_name("mosquitto.conf");
                format!(
                    "listener {} 127.0.0.1\nallow_anonymous true\npersistence true\npersistence_location {}/\n\
                     connection datacenter\naddress {central}\ntopic # out 1 \"\" site/\n",
                    address.port(),
                    self.data_dir().display()
                )
            }
        };
        fs::write(&self.config, text).unwrap();
    }

    /// Runs `tidegate init`, and returns its file with a free port for the web UI.
    fn generate(&mut self) -> String {
        let options = format!(
            "init --name site --listen mqtt://{} --user device --upstream mqtt://{} --upstream-user none --no-test -y \
             --output",
            self.door.address,
            self.central.address()
        );
        let folder = self.folder.path();
        let words: Vec<_> = options.split_whitespace().chain(folder.to_str()).collect();
        let said = run_program_on(self.board, &words, folder).output;
        let (_, rest) = said.split_once("user device is ").unwrap_or_else(|| panic!("no password in {said}"));
        self.door.password = rest.split_whitespace().next().map(str::to_owned);
        fs::read_to_string(&self.config)
            .unwrap()
            .replace("127.0.0.1:9883", &format!("127.0.0.1:{}", free_port()))
    }

    fn add_file(&self, name: &str, text: &str) {
        let folder = self.folder.path().join("conf.d");
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(format!("{name}.toml")), text).unwrap();
    }

    fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub fn central(&self) -> Door {
        Door { address: self.central.address(), password: None }
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the gateway runs").id()
    }

    /// Starts the gateway, and waits until it serves.
    pub fn restart(&mut self) {
        fs::create_dir_all(self.data_dir()).unwrap();
        let log = OpenOptions::new().create(true).append(true).open(self.folder.path().join("log")).unwrap();
        let mut command = Command::new(self.board.program());
        command.arg("run").arg("--config").arg(&self.config).arg("--data-dir").arg(self.data_dir());
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(command.spawn().unwrap());

        let login = self.door.admit(Login::fresh(Version::V311, "first"));
        eventually("the gateway serves", PATIENCE, || {
            self.assert_runs();
            login.open(self.door.address).map(drop).map_err(|error| error.to_string())
        });
    }

    pub fn assert_runs(&mut self) {
        let status = self.process.as_mut().expect("the gateway was started").try_wait().unwrap();
        assert!(status.is_none(), "the gateway has exited: {status:?}");
    }

    pub fn kill(&mut self) {
        self.count_losses();
        let mut process = self.process.take().expect("the gateway runs");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    pub fn stop(&mut self) {
        self.count_losses();
        let process = self.process.as_mut().expect("the gateway runs");
        kill_process(Pid::from_child(process), Signal::TERM).unwrap();
        let status = eventually("the stop", PATIENCE, || process.try_wait().unwrap().ok_or_else(String::new));
        assert!(status.success(), "the gateway has stopped with {status}");
        self.process = None;
    }

    fn count_losses(&mut self) {
        self.assert_runs();
        let (_, metrics) = admin::get(&self.data_dir().join("admin.sock"), "/metrics").unwrap();
        for name in LOSSES {
            let lines: Vec<_> = metrics.lines().filter(|line| line.starts_with(name)).collect();
            assert!(!lines.is_empty(), "the metrics lack {name}");
            for line in lines.iter().filter(|line| !line.contains("qos0")) {
                self.counted_losses += line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
            }
        }
    }

    /// The losses that all ended processes have counted.
    pub fn counted_losses(&self) -> u64 {
        self.counted_losses
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn command(&self, words: &[&str]) -> String {
        let data_dir = self.data_dir();
        let own = ["--config", self.config.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()];
        let ended = run_program_on(self.board, &[words, &own].concat(), self.folder.path());
        assert!(ended.status.success(), "{words:?}: {}", ended.output);
        ended.output
    }

    /// Adds a bridge whose central broker is offline, and reloads.
    pub fn add_bridge(&mut self) {
        // The budget of `small.toml` has no room for a second bridge.
        let text = fs::read_to_string(&self.config).unwrap();
        fs::write(&self.config, text.replace("memory_budget = ", "#memory_budget = ")).unwrap();

        self.added_bridges += 1;
        let name = format!("added-{}", self.added_bridges);
        let bridge = format!(
            "[[bridge]]\nname = '{name}'\nclient_id = '{name}'\nurl = 'mqtt://127.0.0.1:{}'\n\
             out = [{{ filter = '#', remote_topic = 'site/%t' }}]\n",
            free_port()
        );
        self.add_file(&name, &bridge);
        self.command(&["reload"]);
    }

    /// The bytes of memory that `tidegate check` adds up.
    pub fn memory_total(&self) -> u64 {
        self.memory_part("sum")
    }

    /// The `retained_memory_max` that is in effect on this board.
    pub fn retained_bytes_max(&self) -> usize {
        self.memory_part("retained messages") as usize
    }

    /// The bytes in this line of the table of memory that `tidegate check` prints.
    fn memory_part(&self, name: &str) -> u64 {
        let said = self.command(&["check"]);
        let start = format!("#  {name}");
        let size =
            said.lines().find_map(|line| line.strip_prefix(&start)).unwrap_or_else(|| panic!("{said}"));
        let (number, unit) = size.trim().split_once(' ').unwrap();
        let shift = if unit == "GiB" { 30 } else { 20 };
        (number.parse::<f64>().unwrap() * f64::from(1 << shift)) as u64
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            if let Ok(Some(status)) = process.try_wait() {
                eprintln!("--- the gateway has exited with {status}");
            }
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "--- log of the site\n{}",
                lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
            );
        }
    }
}
