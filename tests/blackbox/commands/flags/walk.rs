//! Walks clap's tree: each flag of a command that changes something has a scene in which it makes a difference,
//! or is refused.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::scenes::{FINDING, SCENES, Sign};
use super::{put_jobs, queued};
use crate::commands::init::said;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, free_port, needs, program};
use crate::stomp::client::Stomp;

/// The commands that change nothing that exists. Any other one counts as changing, and so does a new one.
const READING: &str = "acl explain, bridge test, bridge where, check, clients, demo, fleet, log, open, \
    queue export, queue list, queue peek, queue show, retained list, session list, status, store stats, \
    store verify, support, top, txn list, watch, why";

/// What makes a flag valid for clap, where a value of `a` does not.
const VALID: [(&str, &str); 8] = [
    ("--listen", "--listen mqtt://127.0.0.1:1"),
    ("--gateway", "--gateway a --via mqtt://127.0.0.1:1"),
    ("--via", "--gateway a --via mqtt://127.0.0.1:1"),
    ("--username", "--gateway a --via mqtt://127.0.0.1:1 --username a"),
    ("--password-file", "--gateway a --via mqtt://127.0.0.1:1 --username a --password-file a"),
    ("--ca-file", "--gateway a --via mqtt://127.0.0.1:1 --ca-file a"),
    ("--cert-file", "--cert-file a --key-file a"),
    ("--key-file", "--cert-file a --key-file a"),
];

/// Shell functions for the scenes. `serve` runs a gateway until it is ready or stands by, and prints its log.
const FUNCTIONS: &str = r#"
terminal() { script -qec "$*" /dev/null </dev/null; }
serve() {
    : >log; "$@" >>log 2>&1 & pid=$!
    for _ in $(seq 600); do
        grep -qE ': ready|standing by|stopped|^tidegate: ' log && break
        sleep 0.05
    done
    tidegate reload 2>&1; kill $pid; wait $pid; cat log
}
"#;

/// One flag of one command.
struct Flag {
    command: String,
    name: String,
    takes_value: bool,
}

/// A gateway with something for each command to change.
struct Site {
    gateway: Gateway,
    pump: Option<Client>,
    /// The number of the latest transaction. The gateway remembers the ID of one that has ended.
    xid: u32,
}

impl Site {
    fn start() -> Self {
        let mut gateway = GatewayOptions::new().prepare();
        let folder = gateway.folder().to_owned();
        gateway.use_config(&format!(
            "store.data_dir = 'data'\n[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\n\
             out = [{{ filter = 'up' }}]\n",
            free_port()
        ));
        gateway.restart();
        gateway.status();
        fs::create_dir(folder.join("bin")).unwrap();
        symlink(program(), folder.join("bin/tidegate")).unwrap();
        Self { gateway, pump: None, xid: 0 }
    }

    /// Adds two jobs and a message for the session `dash`. Leaves a retained message, the client `pump`, and a
    /// prepared transaction.
    fn fill(&mut self) {
        let gateway = &self.gateway;
        if !gateway.get("/transactions").1.contains("\"xid\"") {
            self.xid += 1;
            let mut bank = Stomp::open(gateway.stomp_address());
            bank.send(format!("BEGIN\ntransaction:t\nxid:{}\n\n\0", self.xid));
            bank.send("SEND\ndestination:/queue/paid\ntransaction:t\n\na\0");
            bank.send("COMMIT\ntransaction:t\nphase:prepare\nreceipt:r\n\n\0");
            bank.receipt("r");
        }
        put_jobs(gateway, 2);

        let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
        dash.subscribe("level", 1).unwrap();
        dash.disconnect().unwrap();
        let mut pump = Login::fresh(Version::V5, "pump").open(gateway.address()).unwrap();
        pump.publish(&Message::new("level", "1", 1)).unwrap();
        pump.publish(&Message::retained("mode/day", "1", 1)).unwrap();
        self.pump = Some(pump);
    }

    /// The exit code and output of `script`, in an empty folder that is also the default place of a gateway.
    fn shell(&self, script: &str) -> (Option<i32>, String) {
        let scratch = tempfile::tempdir().unwrap();
        let folder = self.gateway.folder();
        let path = format!("{}/bin:{}", folder.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{FUNCTIONS}{script}")).current_dir(&scratch);
        shell
            .env("PATH", path)
            .env("SHELL", "/bin/sh")
            .env("STATE_DIRECTORY", scratch.path().join("default"));
        shell.env("DATA", folder.join("data")).env("CONFIG", folder.join("tidegate.toml"));
        let done = shell.env("XID", self.xid.to_string()).output().unwrap();
        (done.status.code(), said(&done))
    }

    /// Runs `script` without and with `flag` in place of `FLAG`. Returns a complaint unless `sign` tells them apart.
    fn compare(&mut self, script: &str, flag: &str, sign: Sign) -> Option<String> {
        let [without, with] = ["", flag].map(|flag| {
            self.fill();
            self.shell(&script.replace("FLAG", flag)).1
        });
        let differs = match sign {
            Sign::Appears(text) => with.contains(text) && !without.contains(text),
            Sign::Vanishes(text) => without.contains(text) && !with.contains(text),
        };
        // A refusal would be a difference too.
        let is_refused = with.contains("no effect, so") || with.contains("Usage: ");
        (!differs || is_refused)
            .then(|| format!("{script}\n{flag}: {sign:?}\n--- without\n{without}\n--- with\n{with}\n"))
    }
}

/// The flags of all commands that change something, with those that they inherit.
fn changing_flags() -> Vec<Flag> {
    let mut program = tidegate_cli::command();
    program.build();
    let mut flags = Vec::new();
    let mut open = vec![(String::new(), &program)];
    while let Some((name, command)) = open.pop() {
        for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
            open.push((format!("{name} {}", below.get_name()).trim().to_owned(), below));
        }
        if command.has_subcommands() || READING.split(", ").any(|reading| reading == name) {
            continue;
        }
        for arg in command.get_arguments().filter(|arg| !arg.is_positional() && arg.get_id() != "help") {
            let flag = format!("--{}", arg.get_long().unwrap());
            flags.push(Flag {
                command: name.clone(),
                name: flag,
                takes_value: arg.get_action().takes_values(),
            });
        }
    }
    flags
}

/// The scenes that show an effect of `flag`: a script, the flag with its value, and the sign.
fn scenes_of(flag: &Flag) -> Vec<(String, &'static str, Sign)> {
    let is_typed = |typed: &str| typed.split(' ').next() == Some(&flag.name);
    let mut found = Vec::new();
    for (commands, script, flags) in SCENES.iter().chain(&FINDING) {
        for line in commands.iter().filter(|line| is_line_of(line, &flag.command)) {
            let script = script.replace("COMMAND", &format!("tidegate {line}"));
            let own = flags.iter().filter(|(typed, _)| is_typed(typed));
            found.extend(own.map(|(typed, sign)| (script.clone(), *typed, *sign)));
        }
    }
    found
}

fn is_line_of(line: &str, command: &str) -> bool {
    line.strip_prefix(command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

#[test]
fn each_flag_of_a_changing_command_has_a_scene_or_is_refused() {
    let mut site = Site::start();
    site.fill();
    let before = queued(&site.gateway);

    let mut refused = 0;
    for flag in changing_flags().iter().filter(|flag| scenes_of(flag).is_empty()) {
        let lines = SCENES.iter().chain(&FINDING).flat_map(|(commands, ..)| commands.iter());
        let line = lines.copied().find(|line| is_line_of(line, &flag.command)).unwrap_or(&flag.command);
        let typed = match VALID.iter().find(|(name, _)| *name == flag.name) {
            Some((_, typed)) => (*typed).to_owned(),
            None if flag.takes_value => format!("{} a", flag.name),
            None => flag.name.clone(),
        };

        let (code, told) = site.shell(&format!("tidegate {line} {typed} --data-dir \"$DATA\""));
        let is_refused = code == Some(2) && told.contains("would have no effect");
        assert!(is_refused, "{line} {typed} has no scene, and is not refused: {told}");
        refused += 1;
    }
    assert!(refused > 0);
    assert_eq!(queued(&site.gateway), before);
}

#[test]
#[ignore = "slow"]
fn each_scene_shows_the_effect_of_its_flag() {
    let Some(()) = needs::terminal() else { return };
    let mut site = Site::start();
    let scenes: Vec<_> = changing_flags().iter().flat_map(scenes_of).collect();
    assert!(!scenes.is_empty());

    let failed: String =
        scenes.iter().filter_map(|(script, flag, sign)| site.compare(script, flag, *sign)).collect();
    assert!(failed.is_empty(), "{failed}");
}
