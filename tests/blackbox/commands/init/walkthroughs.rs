//! The walk-throughs of the manual, run as they stand: their commands on a terminal, with the answers that
//! they show. Each line that a page shows below a block of commands must be printed by that block.
//!
//! Each has a network and processes of its own, and the files of two machines. There `broker.example.com` is
//! 127.0.0.1. `walk.sh` runs the steps, and stands in for `sudo`, `apt` and `systemctl`.

mod battery;
mod control_room;
mod how_to;
mod site_changes;

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::commands::terminal::Desk;
use crate::harness::{Page, pages, program};
use crate::interop::tools::{self, Clients};

const TUTORIAL: &str = "docs/tutorial.md";
const METERED_SITE: &str = "docs/metered-site.md";
const WORK_QUEUE: &str = "docs/work-queue.md";
const MOVE: &str = "docs/move-from-mosquitto.md";
const RECORD: &str = "docs/complete-record.md";
const BATTERY: &str = "docs/battery-devices.md";
/// The pages that are run here.
pub const PAGES: [&str; 6] = [TUTORIAL, METERED_SITE, WORK_QUEUE, MOVE, RECORD, BATTERY];

/// The lines of Debian's `mosquitto.conf`.
const MOSQUITTO_CONF: &str = "\
pid_file /run/mosquitto/mosquitto.pid
persistence true
persistence_location /var/lib/mosquitto/
log_dest file /var/log/mosquitto/mosquitto.log
include_dir /etc/mosquitto/conf.d
";

/// What a machine has below `/etc` once the packages are installed. A user namespace has only the ID 0.
const ETC: [(&str, &str); 7] = [
    ("passwd", "root:x:0:0::/:/bin/sh\nmosquitto:x:0:0::/:/bin/false\ntidegate:x:0:0::/:/bin/false\n"),
    ("group", "root:x:0:\nmosquitto:x:0:\ntidegate:x:0:\n"),
    ("nsswitch.conf", "hosts: files\n"),
    ("hosts", "127.0.0.1 localhost broker.example.com\n"),
    ("systemd/system/tidegate.service", include_str!("../../../../config/system/tidegate.service")),
    ("tidegate/tidegate.toml", include_str!("../../../../cross/debian/tidegate.toml")),
    ("mosquitto/mosquitto.conf", MOSQUITTO_CONF),
];

/// What the tutorial says only in its text: the ACL rejects, an added device is admitted, and the
/// fingerprint is the one to compare with.
const AFTER_THE_TUTORIAL: &str = r"
```sh
device='mosquitto_pub -V 5 -h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -m x'
$device -u pump-2 -P PASSWORD -t pump-1/level || true
$device -u pump-3 -P PUMP_SECRET -t pump-3/level -d
```
```text
Not authorized.
received PUBACK (Mid: 1, RC:0)
```
```sh
# In the datacenter
openssl x509 -in ca.crt -noout -fingerprint -sha256
```
";

/// The tutorial's gateway joins a fleet and dies. `ACL_LINES` stands for the lines of `docs/fleet.md`.
const TO_AN_ALERT: &str = r#"
```sh
printf '[fleet]\nbridge = "datacenter"\nevery = "10s"\n' >>/etc/tidegate/tidegate.toml
sudo tidegate reload
sudo tidegate bridge test || echo "exit $?"
```
```text
FAILED fleet tidegate/site-7/online:
exit 1
```
```sh
sudo tidegate status
```
```text
datacenter rejects the fleet reports.
```
```sh
# In the datacenter
echo OPS_SECRET >ops.password
mosquitto_passwd -b /etc/mosquitto/passwords ops OPS_SECRET
sudo systemctl restart mosquitto
echo tidegate fleet --url mqtts://broker.example.com:8884 --ca-file ca.crt \
    --username ops --password-file ops.password --alert offline=1s >check
bash check || echo "exit $?"
echo 'ACL_LINES' >>/etc/mosquitto/acl
kill -HUP "$(cat /run/mosquitto.pid)"
```
```text
No gateway is visible at this broker.
exit 2
```
```sh
# On the gateway
until sudo tidegate bridge test; do sleep 0.1; done
sudo tidegate queue retry datacenter
while sudo tidegate status | grep --quiet 'fleet reports'; do sleep 0.1; done
```
```sh
# In the datacenter
until bash check; do sleep 0.1; done
```
```sh
# On the gateway
sudo systemctl kill --signal=KILL tidegate
```
```sh
# In the datacenter
while bash check; do sleep 0.1; done
```
```text
1 of 1 gateways: site-7 has been offline for
```
"#;

/// A block of commands, and the lines that the page shows for it.
struct Step {
    commands: String,
    shown: String,
}

/// What is typed once the terminal shows a question.
struct Answer<'a> {
    question: &'a str,
    /// The last characters of the prompt. An answer before them would be echoed in the middle of it.
    prompt_end: &'a str,
    typed: &'a str,
}

/// A walk-through that has run to its end.
struct Walked {
    folder: TempDir,
    steps: Vec<Step>,
}

impl Walked {
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    /// The output of the first step that has this command.
    fn printed_by(&self, command: &str) -> String {
        let number = self.steps.iter().position(|step| step.commands.contains(command)).unwrap();
        self.read(&format!("steps/{number:02}.printed"))
    }
}

fn page(name: &str) -> Page {
    pages().into_iter().find(|page| page.name == name).unwrap()
}

/// A block of text before the first command is a diagram, and belongs to no step.
fn steps(text: &str) -> Vec<Step> {
    let page = Page { name: String::new(), text: text.to_owned() };
    let mut steps: Vec<Step> = vec![];
    for block in page.blocks() {
        if block.language == "sh" {
            steps.push(Step { commands: format!("{}\n", block.text), shown: String::new() });
        } else if let Some(step) = steps.last_mut() {
            step.shown.push_str(block.text);
            step.shown.push('\n');
        }
    }
    steps
}

/// The steps of a page that builds on the central broker of the tutorial.
fn with_central_broker(name: &str) -> Vec<Step> {
    let mut all = steps(page(TUTORIAL).section("1. Set up the central broker"));
    all.extend(steps(&page(name).text));
    all
}

/// The questions that the steps show, each with its answer. A page does not show `passwords`.
fn dialogue<'a>(steps: &'a [Step], passwords: &[&'a str]) -> Vec<Answer<'a>> {
    let mut passwords = passwords.iter().copied();
    let mut answers = vec![];
    let mut line_before = "";
    for line in steps.iter().flat_map(|step| step.shown.lines()).map(str::trim) {
        if let Some((prompt, typed)) = line.split_once("]:") {
            let question = prompt.split_once('[').unwrap().0.trim();
            let question = if question.is_empty() { line_before } else { question };
            answers.push(Answer { question, prompt_end: "]: ", typed: typed.trim() });
        } else if line == "Password there:" {
            answers.push(Answer { question: line, prompt_end: "there: ", typed: passwords.next().unwrap() });
        }
        line_before = line;
    }
    answers
}

fn lay(folder: &Path, steps: &[Step]) {
    let write = |name: &str, text: &str| {
        let file = folder.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    };
    write("walk.sh", include_str!("walk.sh"));
    for machine in ["gateway", "datacenter"] {
        for (name, text) in ETC {
            write(&format!("{machine}/etc/{name}"), text);
        }
    }
    for (number, step) in steps.iter().enumerate() {
        write(&format!("steps/{number:02}.sh"), &step.commands);
        write(&format!("steps/{number:02}.shown"), &step.shown);
    }
}

/// Runs the steps, and returns the end of the screen. `None`: a tool is missing.
fn attempt(folder: &Path, steps: &[Step], passwords: &[&str], python: &OsStr) -> Option<String> {
    let apart = tools::apart()?;
    tools::mosquitto()?;
    crate::harness::needs::terminal()?;
    lay(folder, steps);
    let flags: Vec<_> = apart.get_args().map(|flag| flag.to_str().unwrap()).collect();
    // All processes end with the first one.
    let mut desk = Desk::run(&format!(
        "cd '{}'; TIDEGATE='{}' PYTHON='{}' timeout --foreground --signal=KILL 180 \
         unshare {} --pid --fork --kill-child bash walk.sh",
        folder.display(),
        program().display(),
        python.display(),
        flags.join(" ")
    ));
    for answer in dialogue(steps, passwords) {
        desk.shows(&[answer.question, answer.prompt_end]);
        desk.press(&format!("{}\n", answer.typed));
    }
    Some(desk.end())
}

/// Fails unless each step succeeds, and prints what the page shows.
fn walk(steps: Vec<Step>, passwords: &[&str], python: &OsStr) -> Option<Walked> {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let screen = attempt(folder.path(), &steps, passwords, python)?;
    assert!(screen.contains("ENDED with 0"), "{screen}");
    Some(Walked { folder, steps })
}

/// Sets up both machines of the tutorial, and goes on with the steps of `text`.
fn walk_on_the_tutorials_site(text: &str) {
    walk(on_the_tutorials_site(text), &["wrong", "SITE_SECRET"], no_python());
}

fn on_the_tutorials_site(text: &str) -> Vec<Step> {
    let tutorial = page(TUTORIAL);
    let mut all = steps(tutorial.section("1. Set up the central broker"));
    all.extend(steps(tutorial.section("2. Set up the gateway")));
    all.extend(steps(text));
    all
}

/// For the pages that have no Python program.
fn no_python() -> &'static OsStr {
    OsStr::new("false")
}

#[test]
fn the_tutorial_leads_a_reading_to_its_consumer_through_an_outage_and_a_kill() {
    let steps = steps(&(page(TUTORIAL).text + AFTER_THE_TUTORIAL));
    let Some(walked) = walk(steps, &["wrong", "SITE_SECRET"], no_python()) else { return };

    let printed = walked.printed_by("tidegate init");
    let of_init = printed.split("\nOK: ").next().unwrap();
    let is_question = |line: &str| line.contains("]:");
    assert!(of_init.lines().all(|line| is_question(line) || line.chars().count() <= 80), "{of_init}");
    assert!(of_init.split("Written to").nth(1).unwrap().lines().count() < 23, "{of_init}");

    let fingerprint = walked.printed_by("-fingerprint");
    let (first, second) = fingerprint.trim().split_once('=').unwrap().1.split_at(48);
    assert!(printed.contains(first) && printed.contains(second), "{fingerprint}");

    let logins = walked.read("datacenter/var/log/mosquitto.out").matches("as site-7 (").count();
    assert_eq!(logins, 1, "`bridge test` leaves the bridge connected");
}

#[test]
fn the_gateway_of_the_tutorial_raises_a_fleet_alert_while_it_is_unseen_and_when_it_dies() {
    let fleet = page("docs/fleet.md");
    let acl = fleet.blocks().find(|block| block.text.contains("pattern write")).unwrap();
    walk_on_the_tutorials_site(&TO_AN_ALERT.replace("ACL_LINES", acl.text));
}

#[test]
fn a_metered_site_sends_readings_in_packs_to_their_consumer() {
    walk(with_central_broker(METERED_SITE), &["UNPACKER_SECRET", "SITE_SECRET"], no_python());
}

#[test]
fn a_work_queue_keeps_its_jobs_through_a_kill_and_a_crashed_worker() {
    let Some(clients) = Clients::find() else { return };
    walk(steps(&page(WORK_QUEUE).text), &[], &clients.python);
}

#[test]
fn a_move_from_mosquitto_brings_its_backlog_to_the_consumer() {
    walk(with_central_broker(MOVE), &[], no_python());
}

#[test]
fn a_complete_record_has_the_alarm_and_the_reading_with_its_time_and_id() {
    let Some(clients) = Clients::find() else { return };
    let text = page(RECORD).text;
    assert!(text.split_whitespace().count() <= 700);

    // The page only says where the script comes from. Python stands in for `sqlite3`, and the wait lasts as long
    // as this machine needs.
    let copy = format!("cp '{}/config/examples/packs/database.py' .", env!("CARGO_MANIFEST_DIR"));
    let wait = r#"sqlite3() {
    python3 -c 'import sqlite3, sys
for row in sqlite3.connect(sys.argv[3]).execute(sys.argv[4]):
    print(*(it.decode() if isinstance(it, bytes) else it for it in row))' "$@"
}
for payload in 1 21.5; do
    until sqlite3 -separator ' ' messages.db 'SELECT payload FROM messages' 2>&1 | grep -qx $payload; do sleep 0.1; done
done"#;
    let text = text.replace("sudo apt install python3-paho-mqtt sqlite3", &copy).replace("sleep 5", wait);
    let steps = on_the_tutorials_site(&text);
    let Some(walked) = walk(steps, &["wrong", "SITE_SECRET"], &clients.python) else { return };

    let rows = walked.printed_by("messages.db");
    assert!(!rows.contains("None"), "{rows}");
}

#[test]
fn a_page_that_shows_what_is_not_printed_is_noticed() {
    let steps = steps("\n```sh\necho 22 21\n```\n```text\n21\n22\n```\n");
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let Some(screen) = attempt(folder.path(), &steps, &[], no_python()) else { return };
    assert!(screen.contains("NOT PRINTED: 22") && screen.contains("ENDED with 1"), "{screen}");
}
