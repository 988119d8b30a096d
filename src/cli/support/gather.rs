//! Collects the parts of the bundle from the gateway and the machine. A part that cannot be read holds the
//! error instead.

use std::path::Path;
use std::process::{Command, Stdio};

use tidegate_admin::client;
use tidegate_admin::request::clients::KNOWN_USERS_ONLY;
use tidegate_admin::routes::log::LogResponse;

use crate::SettingsArgs;
use crate::remote::log::written;

/// The name of the bundle's file with the service's journal.
pub(crate) const JOURNAL: &str = "journal.txt";
/// The number of lines that are requested from the service's journal.
const LOG_LINES: &str = "2000";

/// A file of the bundle.
#[derive(Clone, Debug)]
pub struct BundleFile {
    pub name: &'static str,
    /// A description for the user who reviews the bundle.
    pub description: &'static str,
    pub text: String,
}

pub fn all(settings: &SettingsArgs) -> Vec<BundleFile> {
    let socket = settings.load().map(|loaded| loaded.settings.admin.socket);
    let socket = socket.or_else(|error| settings.socket_despite_mistakes().ok_or_else(|| error.to_string()));
    let get = |path: &str| match &socket {
        Ok(socket) => client::get(socket, path).unwrap_or_else(|error| error.to_string()),
        Err(error) => error.clone(),
    };
    let part = |name, description, text| BundleFile { name, description, text };
    vec![
        part("overview.json", "health and problems", get("/api/v1/overview")),
        part("status.json", "all status figures", get("/status")),
        part("refused.json", "rejected clients", get(&format!("/api/v1/refused?{KNOWN_USERS_ONLY}"))),
        part("store.json", "store counters", get("/store/stats")),
        part("log.txt", "recent log lines", log(&get("/api/v1/log"))),
        part("check.txt", "the configuration and its check", check(settings)),
        part(
            JOURNAL,
            "the service's journal",
            run("journalctl", &["-u", "tidegate", "-n", LOG_LINES, "--no-pager"]),
        ),
        part("kernel.txt", "kernel messages", run("journalctl", &["-k", "-n", "300", "--no-pager"])),
        part("machine.txt", "system, disks and memory", machine()),
    ]
}

/// Formats the log. A response that is not a log is kept as it is.
fn log(response: &str) -> String {
    match serde_json::from_str::<LogResponse>(response) {
        Ok(found) => found.lines.iter().map(|line| written(line) + "\n").collect(),
        Err(_) => response.to_owned(),
    }
}

/// The configuration with every default written out, and this program's own verdict on it in comments.
pub fn check(settings: &SettingsArgs) -> String {
    let Ok(program) = std::env::current_exe() else {
        return "# the path of this program is unknown\n".to_owned();
    };
    let mut command = Command::new(program);
    command.arg("check").args(settings.arguments());
    match command.stdin(Stdio::null()).output() {
        Ok(output) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            let errors: String = errors.lines().map(|line| format!("# {line}\n")).collect();
            String::from_utf8_lossy(&output.stdout).into_owned() + &errors
        }
        Err(error) => format!("# this program cannot be run: {error}\n"),
    }
}

fn run(program: &str, arguments: &[&str]) -> String {
    output_of(Command::new(program).args(arguments))
}

/// Standard output and standard error of a command.
fn output_of(command: &mut Command) -> String {
    match command.stdin(Stdio::null()).output() {
        Ok(output) => {
            [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat()
        }
        Err(error) => format!("{}: {error}\n", command.get_program().display()),
    }
}

fn machine() -> String {
    let file = |path: &str| {
        let text = std::fs::read_to_string(Path::new(path)).unwrap_or_else(|error| format!("{error}\n"));
        format!("== {path}\n{text}\n")
    };
    let files = [
        "/etc/os-release",
        "/proc/version",
        "/proc/uptime",
        "/proc/loadavg",
        "/proc/meminfo",
        "/proc/mounts",
    ];
    let version = format!("tidegate {}\n\n", crate::VERSION);
    let disks = format!("== df\n{}\n", run("df", &["-h"]));
    version + &files.map(file).concat() + &disks
}
