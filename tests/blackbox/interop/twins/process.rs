//! The gateway of a twin and its unpacker, as processes with their configuration files.

use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use super::site::{Bridge, COMMANDS, Setup, Site};
use super::twin::Program;
use crate::commands::init::{init, said};
use crate::harness::{Board, PATIENCE, eventually, free_port, pages};
use crate::interop::tools::Tools;

pub const USER: &str = "device";
pub const PASSWORD: &str = "secret";

/// Waits of minutes are shortened to seconds. All other keys are as a user has them.
const SHORT_SUBSCRIBER_WAIT: &str = "--set=bridge[0].subscriber_wait=6s";
const BACKOFF: &str = "--set=bridge[0].backoff_max=1s";
const PACK_WAIT: &str = "--set=bridge[0].pack.within=1s";
/// Sites that run side by side cannot share the port of the web UI.
const NO_WEB_UI: &str = "--set=admin.http=off";

/// The manual's advice for large messages.
const PICTURES: &str =
    "[[bridge.out]]\nfilter = \"pictures/#\"\nremote_prefix = \"%g/\"\npriority = \"low\"\n";

/// The `subscriber_wait` of tidegate's bridges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriberWait {
    Default,
    Short,
}

/// The waits of tidegate that a play may shorten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waits {
    pub subscriber: SubscriberWait,
    pub will_grace: Duration,
}

pub struct Process {
    command: Command,
    folder: TempDir,
    child: Child,
}

pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

impl Process {
    /// A gateway on a `mosquitto.conf` whose bridge has these further lines.
    pub fn on_conf(
        tools: &Tools,
        program: Program,
        bridge: &str,
        listener: SocketAddr,
        uplink: SocketAddr,
    ) -> Self {
        Self::in_folder(tools, program, write_mosquitto_conf(bridge, listener, uplink))
    }

    /// A gateway on the `mosquitto.conf` in `folder`.
    pub fn in_folder(tools: &Tools, program: Program, folder: TempDir) -> Self {
        if let Program::Tidegate(waits, board) = program {
            return Self::start(run(folder.path(), "mosquitto.conf", waits, board), folder);
        }
        let mut command = Command::new(&tools.mosquitto);
        command.arg("-c").arg(folder.path().join("mosquitto.conf"));
        Self::start(command, folder)
    }

    /// A tidegate on the file of `init`.
    pub fn from_init(
        site: &Site,
        waits: Waits,
        board: Board,
        listener: SocketAddr,
        uplink: SocketAddr,
    ) -> Self {
        let is_metered = site.setup == Setup::InitMetered;
        let metered = if is_metered { "--metered" } else { "" };
        let folder =
            run_init(&format!("--name site --listen mqtt://{listener} --user {USER} {metered}"), uplink);
        let file = folder.path().join("tidegate.toml");
        let written = fs::read_to_string(&file).unwrap();
        fs::write(file, format!("{written}\n{PICTURES}\n{}\n", recipe_for_commands())).unwrap();
        let mut command = run(folder.path(), "tidegate.toml", waits, board);
        command.args([NO_WEB_UI, BACKOFF]).args(is_metered.then_some(PACK_WAIT));
        Self::start(command, folder)
    }

    pub fn unpacker(waits: Waits, uplink: SocketAddr) -> Self {
        let folder = run_init("--unpacker", uplink);
        let mut command = run(folder.path(), "tidegate.toml", waits, Board::ThisMachine);
        command.args([NO_WEB_UI, BACKOFF]);
        Self::start(command, folder)
    }

    fn start(mut command: Command, folder: TempDir) -> Self {
        fs::create_dir_all(folder.path().join("data")).unwrap();
        let log = OpenOptions::new().create(true).append(true).open(folder.path().join("log.txt")).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command.spawn().unwrap();
        Self { command, folder, child }
    }

    pub fn stop(&mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        let status = eventually("the gateway's end", PATIENCE, || {
            self.child.try_wait().unwrap().ok_or_else(|| "it runs".to_owned())
        });
        // A Mosquitto with a bridge can crash after it has saved its file.
        let is_tidegate = Path::new(self.command.get_program()).file_name() != Some("mosquitto".as_ref());
        assert!(status.success() || !is_tidegate, "the gateway ended with {status}");
    }

    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub fn delete_data(&self) {
        let data = self.folder.path().join("data");
        fs::remove_dir_all(&data).unwrap();
        fs::create_dir(data).unwrap();
    }

    pub fn restart(&mut self) {
        self.child = self.command.spawn().unwrap();
    }

    pub fn reload(&self) {
        let before = self.mentions("reload");
        kill_process(Pid::from_child(&self.child), Signal::HUP).unwrap();
        self.await_mention("reload", before);
    }

    /// How often its log has these words, which are in lower case.
    pub fn mentions(&self, words: &str) -> usize {
        self.log().to_lowercase().matches(words).count()
    }

    pub fn await_mention(&self, words: &str, before: usize) {
        eventually(words, PATIENCE, || (self.mentions(words) > before).then_some(()).ok_or_else(String::new));
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log.txt")).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            eprintln!("--- log of {:?}\n{}", self.command, self.log());
        }
    }
}

fn write_mosquitto_conf(bridge: &str, listener: SocketAddr, uplink: SocketAddr) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let mut lines = Vec::new();
    if geteuid().is_root() {
        lines.push("user root".to_owned());
    }
    lines.push(format!("persistence true\npersistence_location {}/data/", folder.path().display()));
    lines.push(format!("listener {} {}\nallow_anonymous true", listener.port(), listener.ip()));
    lines.push(format!("connection central\naddress {uplink}\nremote_clientid site\nrestart_timeout 1"));
    lines.push(bridge.to_owned());
    fs::write(folder.path().join("mosquitto.conf"), lines.join("\n") + "\n").unwrap();
    folder
}

pub fn bridge_lines(bridge: &Bridge) -> String {
    let mut lines = vec![format!("cleansession {}", bridge.clean_session)];
    lines.extend(bridge.protocol.map(|version| format!("bridge_protocol_version {version}")));
    let prefixes = [bridge.local_prefix, bridge.remote_prefix];
    let [local, remote] = prefixes.map(|prefix| if prefix.is_empty() { "\"\"" } else { prefix });
    for rule in &bridge.rules {
        lines.push(format!("topic {} {} {} {local} {remote}", rule.filter, rule.direction, bridge.qos));
    }
    lines.join("\n")
}

fn run_init(flags: &str, uplink: SocketAddr) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let flags = format!("{flags} --no-test --upstream mqtt://{uplink} --upstream-user none");
    let done = init(folder.path(), &flags.split_whitespace().collect::<Vec<_>>(), &format!("{PASSWORD}\n"));
    assert!(done.status.success(), "{}", said(&done));
    folder
}

fn recipe_for_commands() -> String {
    let pages = pages();
    let mut blocks = pages.iter().flat_map(|page| page.blocks()).map(|block| block.text);
    let recipe = blocks.find(|text| text.starts_with("[[bridge.in]]") && text.contains(COMMANDS));
    recipe.expect("the manual has a recipe for commands").to_owned()
}

fn run(folder: &Path, config: &str, waits: Waits, board: Board) -> Command {
    let mut command = Command::new(board.program());
    command.arg("run").args((waits.subscriber == SubscriberWait::Short).then_some(SHORT_SUBSCRIBER_WAIT));
    command.arg(format!("--set=limits.will_grace={}s", waits.will_grace.as_secs()));
    command.arg("--config").arg(folder.join(config));
    command.arg("--data-dir").arg(folder.join("data"));
    command
}
