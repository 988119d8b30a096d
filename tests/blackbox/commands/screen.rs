//! What the commands show on a real terminal of 80 x 24, and what stays as released in a pipe.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::commands::terminal::Desk;
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, Version, free_port, needs, program_word,
};

const COLUMNS: usize = 80;
/// The prompt takes the 24th line.
const LINES: usize = 23;
const SIZE: &str = "stty cols 80 rows 24";
const LONG: &str = "building-7/floor-3/room-12/cabinet-4/controller-with-a-long-name-0123456789/temperature";
const OFFLINE_DEVICES: usize = 200;

/// A gateway with an online and an offline bridge, dead letters, rejected clients and long names.
struct Site {
    gateway: Gateway,
    central: Gateway,
    pump: Client,
    files: TempDir,
}

impl Site {
    fn start() -> Self {
        let files = tempfile::tempdir().unwrap();
        let denying = |topic: &str| {
            let file = files.path().join(topic);
            fs::write(&file, format!("deny write \"plant/{topic}/#\"\nallow all \"#\"\n")).unwrap();
            format!("[access]\nacl_file = '{}'\n", file.display())
        };
        let central = GatewayOptions::new().config(&denying("secret")).start();
        let bridges = bridge("central", central.address().port())
            + &bridge("a-second-bridge-with-a-long-name", free_port());
        let config = format!("{}[fleet]\nbridge = 'central'\n{bridges}", denying("forbidden"));
        let gateway = GatewayOptions::new().config(&config).start();
        let open = |login: Login| login.open(gateway.address()).unwrap();
        for name in (1..OFFLINE_DEVICES).map(|number| format!("device-{number}")).chain([LONG.to_owned()]) {
            let mut device = open(Login::persistent(Version::V311, &name));
            device.subscribe("commands/#", 1).unwrap();
            device.disconnect().unwrap();
        }
        for number in 0..9 {
            let message = Message::new(&format!("plant/forbidden/{LONG}"), "1", 1);
            assert_eq!(
                open(Login::fresh(Version::V5, &format!("intruder-{number}"))).publish(&message).unwrap(),
                0x87
            );
        }
        let mut pump = open(Login::fresh(Version::V5, "pump-3"));
        for number in 0..4 {
            pump.publish(&Message::retained(&format!("plant/{LONG}/{number}"), "21.5 ".repeat(40), 1))
                .unwrap();
            pump.publish(&Message::new("plant/secret/a", "1", 1)).unwrap();
        }
        gateway.await_status("dead letters, and the error of the offline bridge", |status| {
            let links = status["links"].as_array()?;
            let has_failed =
                links.iter().any(|link| link["connected_since"].is_null() && link["last_error"].is_string());
            (has_failed && links.iter().any(|link| link["parked"] == 4)).then_some(())
        });
        Self { gateway, central, pump, files }
    }

    /// The command line that runs `command` against the gateway.
    fn line(&self, command: &str) -> String {
        let folder = self.gateway.folder().display();
        format!("{command} --config {folder}/tidegate.toml --data-dir {folder}/data")
    }
}

fn bridge(name: &str, port: u16) -> String {
    format!(
        "[[bridge]]\nname = '{name}'\nurl = 'mqtt://127.0.0.1:{port}'\nclient_id = 'gateway'\nprotocol = 5\n\
         out = [{{ filter = 'plant/#' }}]\n"
    )
}

/// The lines that a command leaves on the terminal.
pub fn on_terminal(arguments: &str) -> Vec<String> {
    let line = format!("{SIZE}; {} {arguments}", program_word());
    let mut script = Command::new("script");
    script.args(["-q", "-e", "-c", &line, "/dev/null"]).env("SHELL", "/bin/sh").stdin(Stdio::null());
    lines(&String::from_utf8_lossy(&script.output().unwrap().stdout))
}

/// Without colours.
fn lines(screen: &str) -> Vec<String> {
    let mut parts = screen.split('\u{1b}');
    let first = parts.next().unwrap_or_default().to_owned();
    let text = parts.fold(first, |text, part| text + part.split_once('m').map_or("", |(_, rest)| rest));
    text.lines().map(|line| line.trim_end().to_owned()).collect()
}

/// Asserts the rules for every line, and that `verdict` is still in view at the end.
fn assert_readable(command: &str, lines: &[String], verdict: &str) {
    let all = format!("tidegate {command}\n{}", lines.join("\n"));
    let in_view = lines[lines.len().saturating_sub(LINES)..].join(" ");
    assert!(in_view.contains(verdict), "{verdict:?} is not in view: {all}");
    for line in lines {
        assert!(line.chars().count() <= COLUMNS, "{line:?} is too wide: {all}");
        assert!(!line.trim_start().starts_with('{') && !line.contains("\": "), "{line:?} is JSON: {all}");
        for raw in ["millis", "_ms", " ms ", "(ms)", "Some(", "Err(", " { "] {
            assert!(!line.contains(raw), "{line:?} has {raw:?}: {all}");
        }
        let words: Vec<&str> = line.split(' ').collect();
        for (at, word) in words.iter().enumerate() {
            let is_epoch =
                word.len() >= 10 && word.bytes().all(|byte| byte.is_ascii_digit()) && word.starts_with('1');
            assert!(!is_epoch, "{line:?} has a time as a number: {all}");
            let is_time = word
                .as_bytes()
                .windows(6)
                .any(|part| part[0] == b':' && part[3] == b':' && part[5].is_ascii_digit());
            let is_named = words.get(at + 1) == Some(&"UTC") || line.ends_with(": ready");
            assert!(!is_time || is_named, "{line:?} names no time zone: {all}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_command_fits_80_by_24_with_its_verdict_in_view() {
    let Some(()) = needs::terminal() else { return };
    let mut site = Site::start();
    let backup = format!("store backup {}", site.files.path().join("backup.db").display());
    for (command, verdict) in [
        ("status", "Bridge a-second-bridge-with-a-long-name has been offline for"),
        ("status --all", "Bridge a-second-bridge-with-a-long-name has been offline for"),
        ("top --once", " offline for "),
        ("why", "intruder-8"),
        ("why pump-3", "pump-3 is connected"),
        ("session list", "201 sessions listed, 200 offline."),
        ("clients", "1 of them connected."),
        ("queue list", "dead-letters"),
        ("queue show dead-letters", "4 since the gateway started"),
        ("queue peek dead-letters", "4 messages are queued."),
        ("queue peek a-second-bridge-with-a-long-name", "8 messages are queued."),
        ("queue move dead-letters --to kept", "Moved 4 messages."),
        ("queue purge kept --yes", "Deleted 4 messages."),
        ("queue show nothing", "there is no queue"),
        ("txn list", "No transaction is prepared."),
        ("retained list", "temperature/3"),
        ("store stats", "COUNTER"),
        ("store verify", "OK: the store is consistent."),
        ("store compact", "Compacted the store"),
        (&backup, "Wrote the backup"),
        ("reload", "reloaded"),
        ("log", "configuration reloaded"),
        ("check", "OK: the broker starts"),
        ("open", "The web UI is disabled"),
    ] {
        assert_readable(command, &on_terminal(&site.line(command)), verdict);
    }
    let fleet = format!("fleet --url mqtt://{}", site.central.address());
    assert_readable(&fleet, &on_terminal(&fleet), "healthy");

    let mut watch = Desk::run(&format!("{SIZE}; trap : INT; {} {}", program_word(), site.line("watch")));
    watch.shows(&["watching"]);
    site.pump.publish(&Message::new(LONG, "21.5 ".repeat(40) + "end", 1)).unwrap();
    assert_readable("watch", &lines(&watch.shows(&["end\r\n"])), "end");
    watch.press("\u{3}");
    watch.end();

    for command in [&["store", "verify"][..], &["store", "stats"]] {
        assert!(serde_json::from_str::<Value>(&site.gateway.run(command).output).is_ok(), "JSON in a pipe");
    }
    assert_eq!(on_terminal(&site.line("store verify --json"))[0], "{");
    let listed = site.gateway.run(&["queue", "list"]).output;
    assert!(listed.starts_with("  messages        bytes in flight consumers  name\n"), "{listed}");
}

#[test]
#[ignore = "slow"]
fn status_names_the_longest_of_many_queues_and_counts_the_rest() {
    let Some(()) = needs::terminal() else { return };
    let gateway = GatewayOptions::new().config(&bridge("central", free_port())).start();
    let open =
        |number| Login::fresh(Version::V5, &format!("meter-{number}")).open(gateway.address()).unwrap();
    let mut clients: Vec<Client> = (0..300).map(open).collect();
    for (number, client) in clients.iter_mut().enumerate().take(100) {
        let job = Message::new(&format!("$queue/jobs-{number}"), "1", 1);
        client.publish_all(vec![job; if number == 57 { 9 } else { 1 }], 9).unwrap();
    }
    gateway.await_failed_link("central");

    let lines = on_terminal(&format!("status --data-dir {}/data", gateway.folder().display()));
    assert!(lines.len() <= LINES, "{lines:#?}");
    for part in
        ["300 connected", "jobs-57: 9 queued", "97 queued in 97 more queues", "Check that the central"]
    {
        assert_readable("status", &lines, part);
    }
}

#[test]
fn errors_an_import_and_the_log_of_run_fit_too() {
    let Some(()) = needs::terminal() else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().display();
    let mosquitto =
        "listener 1883 127.0.0.1\nuser mosquitto\nconnection c\naddress 127.0.0.1:1\ntopic # out 0\n";
    fs::write(folder.path().join("mosquitto.conf"), mosquitto).unwrap();
    for (command, verdict) in [
        (format!("status --data-dir {path}/a-folder-without-a-gateway"), "cannot connect to"),
        (format!("run --config {path}/{LONG}.toml"), "tidegate:"),
        ("status --alert soon".to_owned(), "invalid value"),
        (format!("import-mosquitto {path}/mosquitto.conf"), " findings: "),
    ] {
        assert_readable(&command, &on_terminal(&command), verdict);
    }

    fs::write(folder.path().join("t.toml"), bridge("central", free_port())).unwrap();
    let run = format!(
        "run --config {path}/t.toml --data-dir {path}/data --listen mqtt://127.0.0.1:{}",
        free_port()
    );
    let mut desk = Desk::run(&format!("{SIZE}; trap : INT; {} {run}", program_word()));
    let log = desk.shows(&["Z  INFO tidegate::driver::signals: ready\r\n", "WARN", "pause="]);
    desk.press("\u{3}");
    desk.end();
    // The first line holds the settings of the terminal.
    assert_readable("run", &lines(&log)[1..], ": ready");
}

/// The command that begins with `start`, as a person copies it: with the lines that continue it, and up to
/// the end of its clause.
fn copied(lines: &[String], start: &str) -> String {
    let screen = lines.join("\n").replace("\\\n", "");
    let at = screen.find(start).unwrap_or_else(|| panic!("no {start:?} in:\n{screen}"));
    screen[at..].split([';', '\n']).next().unwrap().to_owned()
}

#[test]
fn a_command_that_converts_a_file_works_as_the_terminal_shows_it() {
    let Some(()) = needs::terminal() else { return };
    let Some(_) = needs::peer(|| needs::program("openssl")) else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().display();
    let shell = |line: &str| {
        let done = Command::new("sh").args(["-c", line]).current_dir(&folder).output().unwrap();
        assert!(done.status.success(), "{line}\n{}", String::from_utf8_lossy(&done.stderr));
    };
    shell(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout key -out cert",
    );
    let listener = format!(
        "[[listener]]\nurl = 'mqtts://127.0.0.1:{}'\ncert_file = '{path}/cert'\nkey_file = '{path}/key'\n",
        free_port()
    );
    fs::write(folder.path().join("t.toml"), listener).unwrap();
    let check = || on_terminal(&format!("check --config {path}/t.toml --data-dir {path}/data"));

    for (file, spoil, remedy) in [
        ("cert", "openssl x509 -in cert -outform der", "openssl x509"),
        ("cert", "openssl x509 -in cert -trustout", "openssl x509"),
        ("key", "openssl pkey -in key -outform der", "openssl pkey"),
        ("t.toml", r"cat t.toml; printf '[admin]\nname = \042k\344lte\042\n'", "iconv"),
    ] {
        shell(&format!("({spoil}) >FILE && cp FILE {file}"));
        shell(&copied(&check(), remedy));
        shell(&format!("mv NEWFILE {file}"));
        assert_readable("check", &check(), "OK: the broker starts");
    }
}

#[test]
#[ignore = "slow"]
fn every_help_fits_80_columns_and_the_short_one_24_lines() {
    let Some(()) = needs::terminal() else { return };
    let mut commands = vec![(String::new(), tidegate_cli::command())];
    while let Some((name, command)) = commands.pop() {
        for (flag, lines_max) in [("-h", 24), ("--help", usize::MAX)] {
            let lines = on_terminal(&format!("{name} {flag}"));
            let fits = lines.len() <= lines_max && lines.iter().all(|line| line.chars().count() <= COLUMNS);
            let help = lines.join("\n");
            assert!(fits && help.contains("Usage: "), "tidegate{name} {flag}\n{help}");
        }
        commands.extend(
            command.get_subcommands().map(|below| (format!("{name} {}", below.get_name()), below.clone())),
        );
    }
}
