//! The manual at work: every command of it that stays on this machine is run as it stands, page by page.
//!
//! Each page has a network of its own with a loopback device alone, so that ports are those of the manual and
//! nothing leaves the machine. It can write nowhere but in a folder that stands for `/etc` and `/mnt`. A
//! gateway runs there as the package leaves it, with a bridge whose central broker is offline. `desk.sh`
//! stands for the rest of an installed system.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::commands::init::walkthroughs;
use crate::harness::{Page, moved, pages, program, words};
use crate::interop::tools;

/// Commands that are not run here, by their first word, and why.
const ELSEWHERE: [(&str, &str); 21] = [
    ("cross/", "builds or emulates; cross/README.md says how it is tested"),
    ("tests/run", "runs this test"),
    ("cargo", "builds"),
    ("git", "copies the sources from another machine"),
    ("ls", "looks at what a build made"),
    ("apt", "installs packages"),
    ("apt-get", "installs packages"),
    ("dpkg", "unpacks a package that a build made"),
    ("sudoedit", "opens an editor"),
    ("journalctl", "needs systemd"),
    ("dd", "overwrites disks"),
    ("mkfs.ext4", "formats disks"),
    ("mount", "mounts disks"),
    ("umount", "mounts disks"),
    ("docker", "needs Docker; cross/tests/container-test builds and runs the same files"),
    ("ssh", "goes to another machine"),
    ("aws", "goes to a cloud"),
    ("az", "goes to a cloud"),
    ("certbot", "goes to a certificate authority"),
    ("stomp", "needs the gateway of README, which `walkthroughs` runs"),
    ("rabbitmqctl", "needs a central broker; the tests of bridges have one"),
];

/// Where the folder has what the commands name.
const PLACES: [(&str, &str); 5] = [
    ("/etc/mosquitto", "etc"),
    ("/etc/letsencrypt", "etc"),
    ("/etc/fstab", "etc/fstab"),
    ("/var/lib/tidegate", "data"),
    ("/mnt/", "mnt/"),
];

/// The gateway of that package.
const SITE: &str = r#"
[[listener]]
url = "mqtt://localhost:1883"
allow_anonymous = true

[access]
password_file = "/etc/tidegate/passwords"
acl_file = "/etc/tidegate/acl"

[admin]
http = "127.0.0.1:9883"

[[bridge]]
name = "datacenter"
url = "mqtt://127.0.0.1:1"
client_id = "site-7"
budget = { bytes = "20MB" }
out = [{ filter = "sensors/#" }]

[[bridge]]
name = "OTHER"
url = "mqtt://127.0.0.1:1"
client_id = "site-7-other"
out = [{ filter = "sensors/#" }]

# OLD: a bridge that is taken out again.
[[bridge]]
name = "OLD"
url = "mqtt://127.0.0.1:1"
client_id = "site-7-old"
out = [{ filter = "sensors/#" }]
"#;
const RULES: &str = "allow all #\nallow all $queue/#\nallow all $SYS/#\n";
const MOSQUITTO: &str = "listener 1883 127.0.0.1\nallow_anonymous true\nmax_queued_messages 5000\n";

/// The commands of a block: a loop, or a line with those that it goes on in and with what it writes.
fn commands(text: &str) -> Vec<String> {
    let mut commands = vec![];
    let mut open = String::new();
    for line in text.lines() {
        open.push_str(line);
        open.push('\n');
        let is_writing =
            ["END", "EOF"].iter().any(|end| open.contains(&format!("<<'{end}'")) && line != *end);
        let is_looping = open.starts_with("while ") && line != "done";
        if !is_writing && !is_looping && !line.ends_with(['\\', '|', '&']) {
            commands.push(std::mem::take(&mut open));
        }
    }
    commands.retain(|command| !words(command).is_empty());
    commands
}

/// The first word that is a program.
fn first(command: &str) -> String {
    words(command).into_iter().find(|word| word != "sudo").unwrap_or_default()
}

fn stays_here(command: &str) -> bool {
    // These ask questions, ask a central broker, or need a disk that is lost, a listener with mutual TLS or a
    // power cut. All have tests of their own.
    let asks =
        (command.contains("tidegate init") && !command.contains("--output")) || command.contains("then asks");
    let others = [
        "tidegate fleet",
        "tidegate bridge test",
        "tidegate store forget",
        " user-property deadline ",
        " --via ",
        " --cert ",
        "power-cut-test.py",
    ];
    if asks || others.iter().any(|other| command.contains(other)) {
        return false;
    }
    !command.split("&&").any(|part| runs_elsewhere(&first(part)))
}

fn runs_elsewhere(first: &str) -> bool {
    ELSEWHERE.iter().any(|(known, _)| first == *known || (known.ends_with('/') && first.starts_with(known)))
}

/// All commands of a page that stay here: whole ones from its text too.
fn to_run(page: &Page) -> Vec<String> {
    let blocks = page.blocks().filter(|block| block.language == "sh").flat_map(|block| commands(block.text));
    let is_whole = |part: &&str| {
        let words: Vec<String> = words(part).into_iter().filter(|word| word != "sudo").collect();
        let is_own = words.first().is_some_and(|word| word == "tidegate");
        is_own && tidegate_cli::command().try_get_matches_from(&words).is_ok()
    };
    let quoted = page.quoted().filter(is_whole).map(|part| format!("{part}\n"));
    blocks.chain(quoted).filter(|command| stays_here(command)).collect()
}

/// How the shell runs a command: to its end, or, if it has none, until it has begun its work.
fn step(out: &mut String, number: usize, command: &str) {
    let quoted = command.trim_end().replace('\'', "'\\''");
    let begun = match words(command)
        .iter()
        .map(String::as_str)
        .filter(|word| *word != "sudo")
        .collect::<Vec<_>>()[..]
    {
        ["tidegate", "run", ..] => Some("ready$|standing by"),
        ["tidegate", "watch", ..] => Some("watching"),
        ["mosquitto_sub", ..] if !command.contains(" -E") && !command.contains(" -C") => Some("Subscribed"),
        _ => None,
    };
    writeln!(out, "echo '$ {quoted}'").unwrap();
    // Without `--dir`, this command is for a gateway that has no CA yet.
    if command.contains("--new-ca") && !command.contains("--dir") {
        out.push_str("rm \"$ETC\"/{devices-ca,server}.{pem,key}\n");
    }
    match begun {
        Some(sign) => {
            let line = command.split(" #").next().unwrap().trim_end();
            // Says when it has subscribed, and line by line.
            let (by_line, talkative) =
                if line.starts_with("mosquitto_sub") { ("stdbuf -oL ", " -d") } else { ("", "") };
            writeln!(out, "{by_line}{line}{talkative} </dev/null >out.{number} 2>&1 &").unwrap();
            writeln!(out, "STARTED+=($!); until_says '{sign}' out.{number} $!").unwrap();
        }
        None => {
            writeln!(out, "function step {{\n{command}}}\nstep <<<secret || fail '{quoted}'").unwrap();
        }
    }
    if let Some((_, printed)) = command.split_once("# prints: ") {
        writeln!(out, "PROMISED+=('{}' out.{number})", printed.trim_end()).unwrap();
    }
}

/// Lays what the package installs, and what the site has added.
fn lay(folder: &Path) {
    let etc = folder.join("etc");
    for part in ["bin", "work", "data", "mnt/usb", "etc/conf.d"] {
        std::fs::create_dir_all(folder.join(part)).unwrap();
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    std::fs::copy(root.join("config/tidegate.toml"), etc.join("tidegate.toml")).unwrap();
    std::fs::write(etc.join("conf.d/site.toml"), moved(SITE, &etc)).unwrap();
    std::fs::write(etc.join("acl"), RULES).unwrap();
    std::fs::write(etc.join("mosquitto.conf"), MOSQUITTO).unwrap();
    std::os::unix::fs::symlink(program(), folder.join("bin/tidegate")).unwrap();
}

/// Runs a page's commands; what they said, and whether all went well.
fn run(page: &Page, commands: &[String], folder: &Path, mut apart: Command) -> (String, bool) {
    lay(folder);
    let desk = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/blackbox/interop/desk.sh");
    let mut script = format!("DESK='{}'\nsource '{}'\n", folder.display(), desk.display());
    for (number, command) in commands.iter().enumerate() {
        let mut command = moved(command, &folder.join("etc"));
        for (there, here) in PLACES {
            command = command.replace(there, &folder.join(here).display().to_string());
        }
        step(&mut script, number, &command);
    }
    script.push_str("leave\n");
    let file = folder.join("script");
    std::fs::write(&file, script).unwrap();
    apart.args(["timeout", "120", "bash"]).arg(file);
    let output = apart.stdin(Stdio::null()).output().unwrap();
    let said =
        [output.stdout, output.stderr].map(|part| String::from_utf8_lossy(&part).into_owned()).concat();
    eprintln!("== {}\n{said}", page.name);
    let is_done = output.status.success() && said.contains("\nDONE\n");
    (said, is_done)
}

#[test]
fn every_command_of_the_manual_that_stays_on_this_machine_works() {
    let mut seen = 0;
    let mut failed = vec![];
    let try_page = |page: &Page, commands: &[String]| {
        let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
        tools::apart().map(|apart| run(page, commands, folder.path(), apart))
    };
    // The walk-throughs begin with no gateway, and have tests of their own. The other three pages need root,
    // so `move-test`, `fleet-test` and `container-test` in `cross/tests` run their commands.
    let has_own_test = |name: &str| {
        walkthroughs::PAGES.contains(&name)
            || ["docs/mosquitto.md", "docs/fleet.md", "docs/containers.md"].contains(&name)
    };
    for page in pages().into_iter().filter(|page| !has_own_test(&page.name)) {
        let commands = to_run(&page);
        if commands.is_empty() {
            continue;
        }
        seen += commands.len();
        let Some((said, is_done)) = try_page(&page, &commands) else { return };
        if !is_done {
            failed.push(format!("{}:\n{said}", page.name));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(seen >= 40, "only {seen} commands found: the pages are read in a wrong way");
    // A command that does not work is noticed.
    let page = Page { name: "bad.md".into(), text: "\n```sh\ntidegate queue delete nobodys\n```\n".into() };
    assert!(!try_page(&page, &to_run(&page)).unwrap().1);
}
