//! What operators do from a terminal: look every second, watch messages pass, act, and read what was done.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::harness::{
    Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, needs, program, program_word,
};

/// The arguments that name this gateway.
fn own(gateway: &Gateway) -> [String; 2] {
    ["--data-dir".to_owned(), gateway.folder().join("data").display().to_string()]
}

/// A program at work, ended with the test.
struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        // It may have ended.
        let _ended = self.0.kill();
        let _ended = self.0.wait();
    }
}

/// A real terminal that runs a command.
pub struct Desk {
    worker: Worker,
    keys: ChildStdin,
    screen: Arc<Mutex<String>>,
}

impl Desk {
    /// The settings of the terminal are printed before and after the command.
    pub fn run(command: &str) -> Self {
        let command = format!("stty -g; {command}; echo; stty -g");
        // Tests that were started in the background ignore SIGINT, and Ctrl-C would do nothing.
        let mut child = Command::new("env")
            .args(["--default-signal=INT", "script", "-q", "-e", "-c", &command, "/dev/null"])
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the test has asked for `needs::terminal`");
        let keys = child.stdin.take().unwrap();
        let mut output = child.stdout.take().unwrap();
        let screen = Arc::new(Mutex::new(String::new()));
        let shown = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut chunk) {
                *shown.lock().unwrap() += &String::from_utf8_lossy(&chunk[..count]);
            }
        });
        Self { worker: Worker(child), keys, screen }
    }

    /// Waits until the terminal has shown all of `parts` since the last call, and returns what it has shown.
    pub fn shows(&self, parts: &[&str]) -> String {
        eventually("the terminal", PATIENCE, || {
            let mut screen = self.screen.lock().unwrap();
            match parts.iter().all(|part| screen.contains(part)) {
                true => Ok(std::mem::take(&mut *screen)),
                false => Err(format!("{parts:?} is not in {screen:?}")),
            }
        })
    }

    pub fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        self.keys.flush().unwrap();
    }

    /// Waits for the end of the command, and gives what was shown since the last look.
    pub fn end(mut self) -> String {
        self.worker.0.wait().unwrap();
        let is_over = || {
            let screen = self.screen.lock().unwrap().clone();
            if settings(&screen).is_empty() { Err(screen) } else { Ok(screen) }
        };
        eventually("the last line", PATIENCE, is_over)
    }
}

/// The last line with the settings of a terminal.
fn settings(screen: &str) -> String {
    let is_it = |line: &&str| line.len() > 40 && line.chars().all(|c| c.is_ascii_hexdigit() || c == ':');
    screen.lines().map(str::trim).rfind(is_it).unwrap_or_default().to_owned()
}

#[test]
fn top_renews_a_terminal_in_place_acts_after_a_yes_and_leaves_it_as_it_was() {
    let Some(()) = needs::terminal() else { return };
    let gateway = GatewayOptions::new().config("# defaults\n").start();
    let mut pump = Login::fresh(Version::V5, "pump-3").open(gateway.address()).unwrap();
    pump.publish(&Message::new("plant/pump", "x", 1)).unwrap();
    let top = format!("{} top {}", program_word(), own(&gateway).join(" "));

    let mut desk = Desk::run(&top);
    let before = eventually("the first line", PATIENCE, || {
        let found = settings(&desk.screen.lock().unwrap());
        if found.is_empty() { Err(found) } else { Ok(found) }
    });
    desk.shows(&["\u{1b}[?1049h", "[1 Clients]", "pump-3", "q quit"]);
    desk.press("\n");
    desk.shows(&["pump-3 is connected from", "Press any key to go back."]);
    desk.press(" d");
    desk.shows(&["Disconnect pump-3? Its session ends, with 0 queued messages. y/n"]);
    desk.press("y");
    desk.shows(&["pump-3 is disconnected."]);
    pump.closed().unwrap();
    desk.press("q");
    let screen = desk.end();
    assert!(screen.contains("\u{1b}[?1049l"), "{screen:?}");
    assert_eq!(settings(&screen), before, "after q");
    let log = gateway.run(&["log"]).output;
    assert!(log.contains("  info   audit    the system user "), "{log}");

    let mut desk = Desk::run(&top);
    desk.shows(&["[1 Clients]"]);
    desk.press("3\u{3}");
    assert_eq!(settings(&desk.end()), before, "after Ctrl-C");
    let desk = Desk::run(&format!("timeout --foreground 1 {top}"));
    assert_eq!(settings(&desk.end()), before, "after SIGTERM");
}

#[test]
fn without_a_terminal_top_prints_one_look_and_ends() {
    let gateway = GatewayOptions::new().config("# defaults\n").start();
    let mut pump = Login::fresh(Version::V311, "pump-3").open(gateway.address()).unwrap();
    pump.subscribe("plant/#", 0).unwrap();
    pump.publish(&Message::new("plant/hall/1/pump", "x", 1)).unwrap();
    let shown = gateway.run(&["top", "--once"]).output;
    let row = shown.lines().find(|line| line.starts_with("pump-3")).unwrap_or_else(|| panic!("{shown}"));
    assert!(row.contains("127.0.0.1") && shown.lines().all(|line| line.chars().count() <= 80), "{shown}");
    assert!(shown.lines().nth(1).is_some_and(|line| line.starts_with("1 client ")), "{shown}");
    let rates = shown.lines().nth(2).unwrap();
    assert!(rates.starts_with("last ") && rates.contains(" in 0/s ") && rates.contains("cpu "), "{shown}");
    for (view, head) in [("queues", "QUEUE"), ("refused", "REJECTED"), ("links", "BRIDGE")] {
        let shown = gateway.run(&["top", "--view", view]).output;
        assert!(shown.lines().any(|line| line.starts_with(head)), "{shown}");
    }
}

#[test]
fn whoever_watches_sees_some_messages_hears_of_the_others_and_no_publisher_waits() {
    let gateway = GatewayOptions::new().config("# defaults\n").start();
    let mut command = Command::new(program());
    command.args(["watch", "--json", "plant/#"]).args(own(&gateway));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let output = child.stdout.take().unwrap();
    let errors = child.stderr.take().unwrap();
    let _worker = Worker(child);
    let mut said = String::new();
    BufReader::new(errors).read_line(&mut said).unwrap();
    assert_eq!(said, "tidegate: watching plant/#\n");

    let mut pump = Login::fresh(Version::V5, "pump-3").open(gateway.address()).unwrap();
    pump.publish(&Message::new("other", "x", 1)).unwrap();
    let all =
        (0..200).map(|number| Message::new("plant/1", format!("{number}\u{9b}{}", "x".repeat(2000)), 1));
    assert_eq!(pump.publish_all(all, 10).unwrap(), 200);
    let mut shown = 0;
    let mut skipped = 0;
    for line in BufReader::new(output).lines() {
        let line = line.unwrap();
        assert!(!line.contains('\u{9b}'), "{line}");
        let message: Value = serde_json::from_str(&line).unwrap();
        match message["skipped"].as_u64() {
            Some(count) => skipped += count,
            None => {
                shown += 1;
                let text = message["text"].as_str().unwrap();
                assert_eq!((&message["client"], text.len()), (&"pump-3".into(), 1024), "{line}");
            }
        }
        if shown + skipped == 200 {
            break;
        }
    }
    assert!(shown >= 20 && skipped > 0, "{shown} shown, {skipped} skipped");
    let wrong = gateway.run(&["watch", "plant/#/pump"]);
    assert!(!wrong.status.success() && wrong.output.contains("wildcard"), "{}", wrong.output);
}

#[test]
fn each_act_of_the_terminal_is_a_line_of_the_log() {
    let gateway = GatewayOptions::new().config("[[queue_def]]\nname = 'jobs'\nbind = ['jobs']\n").start();
    let mut pump = Login::fresh(Version::V5, "pump-3").open(gateway.address()).unwrap();
    for job in 0..3 {
        assert!(pump.publish(&Message::new("jobs", job.to_string(), 1)).unwrap() < 0x80);
    }
    for (command, line) in [
        (&["queue", "purge", "jobs", "--since", "1h"][..], "has deleted 3 messages of $queue/jobs"),
        (&["session", "disconnect", "pump-3"], "has disconnected pump-3"),
        (&["store", "verify"], "has started a store verify"),
        (&["reload"], "has reloaded: no changed file was applied"),
    ] {
        let done = gateway.run(command);
        assert!(done.status.success(), "{command:?}: {}", done.output);
        gateway.await_line(&[" INFO ", "tidegate::audit: the system user ", " (process ", line]);
    }
    let unknown = gateway.run(&["session", "disconnect", "nobody"]);
    assert!(
        unknown.output.contains("nothing was changed: \"nobody\" is not connected"),
        "{}",
        unknown.output
    );
    let log = gateway.run(&["log", "--json"]).output;
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(
        lines.iter().any(|line| line["text"].as_str().unwrap().ends_with(") has disconnected pump-3")),
        "{log}"
    );
    let next = lines.last().unwrap()["number"].as_u64().unwrap();
    let (_, body) = gateway.get(&format!("/api/v1/log?after={next}"));
    assert!(body.contains("\"lines\":[]") && body.contains(&format!("\"next\":{next}")), "{body}");
}
