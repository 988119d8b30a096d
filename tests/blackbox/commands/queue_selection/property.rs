//! The question, `export` and the purge select the same messages as a model, for random conditions.

use tidegate_model::text::instant;

use super::*;
use crate::harness::Random;

const ROUNDS: usize = 10;
/// The backlog at the beginning of each round. It is several times what the queues keep in memory.
const BACKLOG: usize = 3000;
const PAYLOAD_BYTES: usize = 700;

/// Flags, and what they select.
struct Condition {
    flags: [String; 2],
    selects: Box<dyn Fn(&Value) -> bool>,
}

fn condition(flag: &str, value: impl ToString, selects: impl Fn(&Value) -> bool + 'static) -> Condition {
    Condition { flags: [flag.to_owned(), value.to_string()], selects: Box::new(selects) }
}

fn levels(random: &mut Random, wildcards: &[&'static str]) -> Vec<&'static str> {
    let names: [&[&str]; 3] = [&["alarms", "sensors", "logs"], &["a", "b", "fast"], &["a", ""]];
    let depth = random.one_of(&[1, 2, 2, 2, 3]);
    let mut levels = vec![];
    for names in &names[..depth] {
        levels.push(random.one_of(&[*names, wildcards].concat()));
        if levels.last() == Some(&"#") {
            break;
        }
    }
    levels
}

fn matches(filter: &[&str], topic: &[&str]) -> bool {
    match (filter, topic) {
        (["#"], _) | ([], []) => true,
        ([level, filter @ ..], [name, topic @ ..]) => {
            (*level == "+" || level == name) && matches(filter, topic)
        }
        _ => false,
    }
}

fn number_in(line: &Value, name: &str) -> u64 {
    let properties = line["properties"].as_array().unwrap();
    properties.iter().find(|pair| pair[0] == name).unwrap()[1].as_str().unwrap().parse().unwrap()
}

fn conditions(random: &mut Random, backlog: &[Value]) -> Vec<Condition> {
    let mut all = vec![];
    if random.percent(75) {
        let filter = levels(random, &["+", "+", "#"]);
        all.push(condition("--filter", filter.join("/"), move |line| {
            matches(&filter, &line["topic"].as_str().unwrap().split('/').collect::<Vec<_>>())
        }));
    }

    let size = random.below(10);
    match random.below(4) {
        0 => all.push(condition("--where", format!("size = {size}"), move |line| {
            number_in(line, "size") == size
        })),
        1 => all.push(condition("--where", format!("size-1 < {size}"), move |line| {
            number_in(line, "size") <= size
        })),
        _ => {}
    }

    let published = |line: &Value| line["published"].as_u64().unwrap();
    let time = published(&backlog[random.below(backlog.len() as u64) as usize]) / 1000 * 1000;
    match random.below(5) {
        0 => all.push(condition("--since", instant(time), move |line| published(line) >= time)),
        1 => all.push(condition("--until", instant(time), move |line| published(line) < time)),
        2 => all.push(condition("--since", "1d", |_| true)),
        _ => {}
    }
    all
}

/// Publishes messages with the next serial numbers.
fn add(gateway: &Gateway, random: &mut Random, count: usize, serial: &mut u64) {
    let message = |_| {
        *serial += 1;
        let user = vec![("serial".into(), serial.to_string()), ("size".into(), random.below(10).to_string())];
        Message { user, ..Message::new(&levels(random, &[]).join("/"), "x".repeat(PAYLOAD_BYTES), 1) }
    };
    publish(gateway, (0..count).map(message));
}

fn serials<'a>(lines: impl IntoIterator<Item = &'a Value>) -> Vec<u64> {
    lines.into_iter().map(|line| number_in(line, "serial")).collect()
}

#[test]
#[ignore = "slow"]
fn the_question_an_export_and_the_purge_agree_and_the_rest_stays_in_order() {
    let Some(()) = needs::terminal() else { return };
    let mut random = Random::for_test("queue selection");
    let mut serial = 0;
    let mut gateway = outage();
    add(&gateway, &mut random, BACKLOG, &mut serial);
    gateway.stop();
    gateway.restart();
    gateway.await_failed_link("dc");

    let mut left = export(&gateway, "dc", &[]).len();
    for _ in 0..ROUNDS {
        add(&gateway, &mut random, BACKLOG - left, &mut serial);
        let backlog = export(&gateway, "dc", &[]);
        assert_eq!(backlog.len(), BACKLOG);

        let conditions = conditions(&mut random, &backlog);
        let flags: Vec<&str> = conditions.iter().flat_map(|it| &it.flags).map(String::as_str).collect();
        let (selected, rest): (Vec<_>, Vec<_>) =
            backlog.iter().partition(|line| conditions.iter().all(|it| (it.selects)(line)));
        let count = selected.len();
        println!("{flags:?} selects {count}");
        assert_eq!(serials(&export(&gateway, "dc", &flags)), serials(selected));

        let mut desk = type_in(&gateway, &[&["purge", "dc"], &flags[..]].concat());
        if count == 0 {
            desk.shows(&["no match among", "nothing was deleted"]);
        } else {
            let question = unwrapped(&desk.shows(&["[y/N]"])).replace(',', "");
            assert!(question.contains(&format!("delete {count} of {BACKLOG} messages")), "{question}");
            desk.press("y\n");
            let verdict = desk.shows(&["Deleted", ".\r\n"]).replace(',', "");
            assert!(verdict.contains(&format!("Deleted {count} message")), "{verdict}");
        }

        left = rest.len();
        assert_eq!(serials(&export(&gateway, "dc", &[])), serials(rest));
    }
}
