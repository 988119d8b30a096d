//! A counter that nothing shows hides a fault. Each field of the structs that count must be read where the
//! status is made.

use super::code::tokens;
use super::tree::{File, repository};
use super::{caught, finding, hold};

/// The structs that count, each with the names under which it is read.
const COUNTERS: [(&str, &str, &[&str]); 3] = [
    ("src/broker/core/observe/stats.rs", "BrokerStats", &["stats"]),
    ("src/net/traffic.rs", "Traffic", &["seen"]),
    ("src/model/status/queue_figures.rs", "QueueCounters", &["counters"]),
];
/// This one is shown as a whole, by serialising it.
const SERIALISED: (&str, &str) = ("src/model/status/link.rs", "LinkCounters");
/// Where answers for operators are made.
const SHOWING: [&str; 5] = [
    "src/broker/entry/operate/status.rs",
    "src/model/status/queue_figures.rs",
    "src/admin/report/overview/queues.rs",
    "src/driver/requests/status",
    "src/driver/requests/queues",
];

/// The lines of a struct's body.
fn body<'a>(file: &'a File, name: &str) -> Vec<(usize, &'a str)> {
    let head = format!("pub struct {name} {{");
    let lines = file.lines().skip_while(|(_, line)| *line != head).skip(1);
    lines.take_while(|(_, line)| *line != "}").collect()
}

/// Some file that makes a status has `receiver.field` or `receiver().field`.
fn is_shown(receivers: &[&str], field: &str) -> bool {
    let mut showing =
        repository().iter().filter(|file| SHOWING.iter().any(|start| file.path.starts_with(start)));
    showing.any(|file| {
        let tokens = tokens(&file.text);
        let names: Vec<&str> =
            tokens.iter().map(|token| token.text).filter(|text| !["(", ")"].contains(text)).collect();
        names.windows(3).any(|three| receivers.contains(&three[0]) && three[1..] == [".", field])
    })
}

fn each_counter_is_shown(file: &File) -> Vec<String> {
    let counters = COUNTERS.iter().find(|(path, ..)| *path == file.path);
    let Some(name) =
        counters.map(|(_, name, _)| *name).or((file.path == SERIALISED.0).then_some(SERIALISED.1))
    else {
        return vec![];
    };
    let lines = body(file, name);
    if lines.is_empty() {
        return vec![finding(file, 1, &format!("{name} is not here any more: correct this rule"))];
    }
    let is_hidden = |line: &str| match counters {
        Some((.., receivers)) => {
            let field = line.trim().strip_prefix("pub ").and_then(|rest| rest.split_once(':'));
            field.is_some_and(|(field, _)| !is_shown(receivers, field))
        }
        None => line.contains("serde(skip"),
    };
    let hidden = lines.into_iter().filter(|(_, line)| is_hidden(line));
    hidden
        .map(|(at, _)| {
            finding(file, at, "nothing shows this counter: add it to src/driver/requests/status/events.rs")
        })
        .collect()
}

#[test]
fn no_counter_is_hidden() {
    let paths = COUNTERS.iter().map(|(path, ..)| *path).chain([SERIALISED.0]);
    for path in paths {
        assert!(repository().iter().any(|file| file.path == path), "{path}");
    }
    hold(each_counter_is_shown);
}

#[test]
fn a_hidden_counter_is_caught() {
    let stats = "pub struct Stats {\n    pub wills: u64,\n    pub nobody_reads: u64,\n}\n";
    caught(each_counter_is_shown, 1, "src/broker/core/observe/stats.rs", stats);
    let link = "pub struct LinkCounters {\n    pub sent: u64,\n    #[serde(skip)]\n    pub lost: u64,\n}\n";
    caught(each_counter_is_shown, 1, "src/model/status/link.rs", link);
    caught(each_counter_is_shown, 1, "src/net/traffic.rs", "pub struct Renamed {\n}\n");
}
