//! The advice for common problems, pasted as it is printed, on each kind of configuration.

use tidegate_model::text::shell::quoted;
use tidegate_model::text::wrap::{fitted, hanging, wrapped};

use super::*;
use crate::harness::{Login, Message, Version, pages};

/// A name that needs quotes, and is wider than a terminal.
const AWKWARD: &str = "the \"site's\" files. Run: tidegate why, $(false) and then a long way further down";
/// A client ID and a topic that look like parts of a command.
const CLIENT: &str = "--help";
const TOPIC: &str = "tele/it's && tidegate reload; $(false).";

/// A gateway with the files `passwords` and `acl` beside its configuration.
struct Site {
    machine: Machine,
    /// The folder of these files.
    folder: String,
    /// Who starts the gateway, and how.
    start: (u32, String),
    asker: u32,
    /// The flags that the asker types.
    flags: String,
    /// An ACL that allows every topic.
    open_acl: &'static str,
}

impl Site {
    /// What a command prints in a pipe, and on a terminal.
    fn ask(&self, command: &str, code: i32) -> [String; 2] {
        let line = format!("tidegate {command} {}", self.flags);
        let on_terminal =
            format!("script -qec {} /dev/null", quoted(&format!("stty cols 80 rows 50; {line}")));
        [line, on_terminal].map(|line| self.machine.run(self.asker, &line, code))
    }

    /// Pastes an advised command in another folder.
    fn paste(&self, told: &str, start: &str, code: i32) -> String {
        self.machine.run(self.asker, &format!("cd /; echo secret | {}", marked(told, start)), code)
    }

    fn start(&self) -> Running {
        self.machine.start(self.start.0, &self.start.1)
    }

    /// Follows the advice for an unknown user, a denied topic and a disabled web UI, which `file` enables.
    fn follow_advice(&self, file: &str) {
        let Self { machine, folder, asker, .. } = self;
        let passwords = machine.path(folder).join("passwords");
        machine.run(
            *asker,
            &format!("echo other | tidegate passwd {} fan", quoted(passwords.to_str().unwrap())),
            0,
        );
        let gateway = self.start();
        let login = Login::fresh(Version::V5, CLIENT).user("--delete", "secret");
        assert!(login.open(machine.address).is_err());
        for told in self.ask("why", 0) {
            self.paste(&told, "tidegate passwd", 0);
        }

        let publish = || login.open(machine.address).unwrap().publish(&Message::new(TOPIC, "1", 1)).unwrap();
        assert_eq!(publish(), 0x87);
        for told in ["why", "status", "status --all"].iter().flat_map(|command| self.ask(command, 0)) {
            let answer = self.paste(&told, "tidegate acl explain", 1);
            assert!(answer.contains("denied: ") && answer.contains(TOPIC), "{told}\n{answer}");
        }
        let [json, _] = self.ask("why --json", 0);
        assert!(json.contains("acl explain") && !json.contains("--config"), "{json}");
        let [_, summary] = self.ask("status", 0);
        self.paste(&summary, "tidegate status --all", 0);
        machine.write(*asker, &format!("{folder}/acl"), self.open_acl);
        let [told, _] = self.ask("why", 0);
        let remedy = &told[told.find("To allow it").unwrap()..];
        // Without flags, the command is a part of its sentence.
        self.paste(&remedy.replace("reload. ", "reload\n"), "tidegate reload", 0);
        assert!(publish() < 0x80);

        let [told, _] = self.ask("open", 1);
        assert!(told.contains(file), "{told}");
        let lines = told[told.find("[admin]").unwrap()..].replace("9883", &free_port().to_string());
        let file = format!("{folder}/{file}");
        machine.write(*asker, &file, &(fs::read_to_string(machine.path(&file)).unwrap_or_default() + &lines));
        drop(gateway);
        let _gateway = self.start();
        assert!(self.ask("open", 0)[0].contains("/#key="));
    }
}

fn toml(machine: &Machine) -> String {
    let access = "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n";
    format!("[[listener]]\nurl = 'mqtt://{}'\n{access}", machine.address)
}

#[test]
fn advice_works_on_an_installed_gateway() {
    let Some(machine) = Machine::new() else { return };
    machine.write(ROOT, INSTALLED, &toml(&machine));
    machine.write(ROOT, "etc/tidegate/acl", "allow all plant/#\n");
    let start = (SERVICE, SERVICE_START.to_owned());
    let folder = "etc/tidegate".to_owned();
    Site { machine, folder, start, asker: ROOT, flags: String::new(), open_acl: "allow all \"#\"\n" }
        .follow_advice("tidegate.toml");
}

#[test]
fn advice_works_on_a_file_in_a_home_folder() {
    let Some(machine) = Machine::new() else { return };
    let folder = "home/the \"site's\" files".to_owned();
    machine.write(
        OPERATOR,
        &format!("{folder}/gateway.toml"),
        &(toml(&machine) + "[store]\ndata_dir = 'data'\n"),
    );
    machine.write(OPERATOR, &format!("{folder}/acl"), "allow all plant/#\n");
    let flags = "--config the*/gateway.toml".to_owned();
    let start = (OPERATOR, format!("tidegate run {flags}"));
    Site { machine, folder, start, asker: OPERATOR, flags, open_acl: "allow all \"#\"\n" }
        .follow_advice("gateway.toml");
}

#[test]
#[ignore = "slow"]
fn advice_works_on_a_mosquitto_conf() {
    let Some(machine) = Machine::new() else { return };
    let folder = "home/broker".to_owned();
    let path = machine.path(&folder).display().to_string();
    let port = machine.address.port();
    let config = format!(
        "listener {port} 127.0.0.1\npassword_file {path}/passwords\nacl_file {path}/acl\n\
         persistence_location {path}/\n"
    );
    machine.write(OPERATOR, "home/broker/mosquitto.conf", &config);
    machine.write(OPERATOR, "home/broker/acl", "pattern readwrite plant/#\n");
    let flags = "-c broker/mosquitto.conf".to_owned();
    let start = (OPERATOR, format!("tidegate {flags}"));
    let site = Site { machine, folder, start, asker: OPERATOR, flags, open_acl: "pattern readwrite #\n" };
    site.follow_advice("conf.d/admin.toml");

    let gateway = site.start();
    let anonymous = Login::fresh(Version::V5, "plug");
    assert!(anonymous.open(site.machine.address).is_err());
    for told in ["why", "status"].iter().flat_map(|command| site.ask(command, 0)) {
        assert_eq!(told.matches(&format!("{path}/conf.d/*.toml")).count(), 1, "{told}");
        assert!(told.contains("troubleshooting.md") && !told.contains("allow_anonymous"), "{told}");
    }
    site.machine.write(OPERATOR, "home/broker/mosquitto.conf", &(config + &mosquittos_opening_line()));
    drop(gateway);
    let _gateway = site.start();
    anonymous.open(site.machine.address).unwrap();
}

/// The line with which the manual admits devices without a login to a `mosquitto.conf`.
fn mosquittos_opening_line() -> String {
    let page = pages().into_iter().find(|page| page.name == "docs/troubleshooting.md").unwrap();
    format!("{}\n", page.quoted().find(|part| part.starts_with("allow_anonymous ")).unwrap())
}

#[test]
fn the_manuals_line_opens_a_listener_of_a_toml_file() {
    let Some(machine) = Machine::new() else { return };
    let listener = crate::harness::manual_block("docs/access.md", "allow_anonymous_remote");
    let listener = listener.replace("0.0.0.0:1883", &machine.address.to_string()) + "\n";
    machine.write(ROOT, INSTALLED, &(listener + "[access]\npassword_file = 'passwords'\n"));
    machine.run(ROOT, "echo secret | tidegate passwd /etc/tidegate/passwords fan", 0);
    let _gateway = machine.start(SERVICE, SERVICE_START);
    Login::fresh(Version::V5, "plug").open(machine.address).unwrap();
}

#[test]
fn a_shell_reads_a_wrapped_command_as_it_was_however_long_its_words() {
    let long = "a/b".repeat(40);
    let command = format!("tidegate {} {long} {}", quoted(AWKWARD), quoted(TOPIC));
    let sentence = format!("Run: {command}");
    for columns in 80..130 {
        let own_line = fitted(&format!("  {command}"), columns);
        for lines in [hanging(&sentence, "  ", columns), fitted(&wrapped(&sentence, 2), columns), own_line] {
            assert!(lines.lines().all(|line| line.len() <= columns), "{lines}");
            let script = format!("tidegate() {{ printf '%s\\n' \"$@\"; }}\n{}", marked(&lines, "tidegate"));
            let read = said(&Command::new("sh").args(["-c", &script]).output().unwrap());
            assert_eq!(read, format!("{AWKWARD}\n{long}\n{TOPIC}\n"), "{lines}");
        }
    }
}
