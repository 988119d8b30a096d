//! What the commands and the log say about the limits of a bridge's queues is what the gateway does.

use serde_json::Value;

use super::nowhere;
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually};

const PRIORITIES: [&str; 3] = ["high", "normal", "low"];
/// The largest `messages_max` that is drawn.
const DRAWN_MESSAGES_MAX: u64 = 5;
/// So many topics of one priority give each shard more than that.
const TOPICS: usize = 40;

/// An offline bridge that forwards `NAME/PRIORITY/#` with that priority.
fn bridge(name: &str, is_sharded: bool) -> String {
    let url = || format!("url = 'mqtt://{}'", nowhere());
    let brokers = match is_sharded {
        true => format!("upstream = [{{ name = 'a', {} }}, {{ name = 'b', {} }}]", url(), url()),
        false => url(),
    };
    let rules = PRIORITIES.map(|it| format!("{{ filter = '{name}/{it}/#', priority = '{it}' }},\n"));
    format!("[[bridge]]\nname = '{name}'\nclient_id = '{name}'\n{brokers}\nout = [\n{}]\n", rules.concat())
}

/// Each message is larger than 1 KiB. A full queue may reject it.
fn fill(gateway: &Gateway, bridge: &str) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for priority in PRIORITIES {
        for number in 0..TOPICS {
            device
                .publish(&Message::new(&format!("{bridge}/{priority}/{number}"), vec![0; 1100], 1))
                .unwrap();
        }
    }
}

/// Rules and tables with either ages or sizes. With both, expiry would make room while the queues are filled.
fn draw_limits(random: &mut Random, has_ages: bool) -> String {
    let key = |random: &mut Random| {
        let count = format!("messages_max = {}", random.between(1, DRAWN_MESSAGES_MAX));
        let both = format!("{count}\noverflow = 'drop-tail'");
        let sizes =
            [&*count, &*both, "messages_max = 'unlimited'", "bytes_max = '1KiB'", "overflow = 'reject'"];
        let ages = ["age_max = '1s'", "age_max = '1s'", "age_max = '1d'", "age_max = 'never'", ""];
        random.one_of(if has_ages { &ages } else { &sizes }).to_owned()
    };

    let mut text = format!("[queue]\n{}\n", key(random));
    for _ in 0..random.below(4) {
        let bridge = random.one_of(&["*", "*", "dc", "dc/a", "cloud", "cloud/*"]);
        let priority = random.one_of(&["", "", ":high", ":low", ":normal"]);
        text += &format!("[[queue_rule]]\nclient = '$bridge/{bridge}{priority}'\n{}\n", key(random));
    }
    for _ in 0..random.below(4) {
        let bridge = random.one_of(&["", "", "bridge = 'dc'", "bridge = 'cloud'"]);
        let priority = random.one_of(&["", "priority = 'high'", "priority = 'normal'", "priority = 'low'"]);
        text += &format!("[[bridge_queue]]\n{bridge}\n{priority}\n{}\n", key(random));
    }
    text
}

/// The limits that `check` has printed for a queue, under its own name or together with the other shard.
fn printed<'a>(checked: &'a str, queue: &str) -> &'a str {
    let joined = queue.replace("/a", "").replace("/b", "");
    let mut lines = checked.lines().filter_map(|line| line.strip_prefix("# queue ")?.trim().split_once(' '));
    lines.find(|(name, _)| *name == queue || *name == joined).map_or("", |(_, limits)| limits)
}

/// Whether a queue that was [filled](fill) is as these printed limits say.
fn obeys(queue: &Value, limits: &str) -> bool {
    let messages = queue["messages"].as_u64().unwrap();
    if limits.contains("at most 1 second") {
        return messages == 0;
    }
    let count = (1..=DRAWN_MESSAGES_MAX).find(|count| limits.contains(&format!("at most {count} message")));
    let has_dropped = queue["dropped"]["queue_full_newest"].as_u64().is_some_and(|count| count > 0);
    match if limits.contains("at most 1KiB") { Some(0) } else { count } {
        Some(most) => messages == most && has_dropped == limits.contains("drop-tail"),
        None => messages > DRAWN_MESSAGES_MAX && queue["enqueued"] == messages,
    }
}

#[test]
#[ignore = "slow"]
fn the_limits_that_check_prints_are_those_that_the_gateway_applies() {
    let mut random = Random::for_test("limits in effect");
    let mut rounds = 0;
    while rounds < 12 {
        let bridges = [("dc", random.percent(50)), ("cloud", random.percent(50))];
        let mut config = bridges.map(|(name, is_sharded)| bridge(name, is_sharded)).concat();
        config += &draw_limits(&mut random, rounds % 3 == 0);

        let mut gateway = GatewayOptions::new().config(&config).prepare();
        std::fs::write(gateway.folder().join("tidegate.toml"), &config).unwrap();
        let checked = gateway.run(&["check"]).output;
        if checked.contains("would override") || checked.contains("sets another value") {
            continue;
        }
        rounds += 1;

        gateway.restart();
        for (name, _) in bridges {
            fill(&gateway, name);
        }
        let links: usize = bridges.iter().map(|(_, is_sharded)| 1 + usize::from(*is_sharded)).sum();
        eventually("each queue to be as printed", PATIENCE, || {
            let status = gateway.status();
            let mut seen = 0;
            for queue in status["queues"].as_array().unwrap() {
                let Some(name) = queue["name"].as_str().unwrap().strip_prefix("$bridge/") else { continue };
                let limits = printed(&checked, name);
                if !obeys(queue, limits) {
                    return Err(format!("{queue}\nis not \"{limits}\", with\n{config}"));
                }
                seen += 1;
            }
            if seen == links * PRIORITIES.len() { Ok(()) } else { Err(format!("{seen} queues")) }
        });
    }
}

#[test]
fn the_log_and_the_commands_name_the_limit_of_one_priority() {
    let tables = "[[bridge_queue]]\nmessages_max = 500\noverflow = 'drop-tail'\n\
                  [[bridge_queue]]\npriority = 'low'\nmessages_max = 3\n";
    let gateway = GatewayOptions::new().config(&(bridge("dc", false) + tables)).start();
    let said = |words: &[&str]| gateway.run(words).output.split_whitespace().collect::<Vec<_>>().join(" ");
    gateway.await_line(&["queue dc:low: at most 3 messages; drop-tail"]);

    let route = said(&["bridge", "where", "dc/low/1"]);
    for part in ["rule \"dc/low/#\" at ", "tidegate.toml:8 priority low", "queue dc:low at most 3 messages"] {
        assert!(route.contains(part), "{route}");
    }

    fill(&gateway, "dc");
    let remedy = "Raise messages_max in the [[bridge_queue]] with priority = \"low\", or set overflow = \"reject\" in \
                  the [[bridge_queue]] for all bridges";
    eventually("the remedy", PATIENCE, || {
        let why = said(&["why", "dc"]);
        if why.contains(remedy) { Ok(()) } else { Err(why) }
    });
}

#[test]
fn bridge_where_shows_a_named_queue_only_if_it_is_forwarded() {
    let config = "[[bridge]]\nname = 'dc'\nclient_id = 'a'\nurl = 'mqtt://127.0.0.1:1'\nexclude = ['$queue/#']\n\
                  out = [{ filter = '$queue/jobs' }, { filter = '$queue/#' }]\n\
                  [[queue_def]]\nname = 'jobs'\nage_max = '1m'";
    let gateway = GatewayOptions::new().config(config).prepare();
    std::fs::write(gateway.folder().join("tidegate.toml"), config).unwrap();
    let route = |topic| gateway.run(&["bridge", "where", topic]).output;
    assert!(route("$queue/jobs").contains("jobs  at most 1 minute"), "{}", route("$queue/jobs"));
    assert!(route("$queue/other").contains("no `out` rule matches"), "{}", route("$queue/other"));
}

/// The steps of a downgrade. Without the "never", the limit of `[queue]` would delete the alarms.
#[test]
fn tables_that_are_rewritten_as_rules_keep_a_stored_backlog() {
    let base =
        bridge("dc", false) + "[queue]\nage_max = '1s'\n[[backlog]]\nname = 'card'\nfile = 'card.db'\n";
    let tables = "[[bridge_queue]]\nage_max = '7d'\nbacklog = 'card'\n\
                  [[bridge_queue]]\npriority = 'high'\nage_max = 'never'";
    // The low priority is left out, so its expiry shows that enough time has passed.
    let rules = "[[queue_rule]]\nclient = '$bridge/dc:high'\nage_max = 'never'\nbacklog = 'card'\n\
                 [[queue_rule]]\nclient = '$bridge/dc:low'\n\
                 [[queue_rule]]\nclient = '$bridge/dc'\nage_max = '7d'\nbacklog = 'card'";
    let mut gateway = GatewayOptions::new().config(&format!("{base}{tables}")).start();
    fill(&gateway, "dc");

    assert!(gateway.stop().success());
    gateway.use_config(&format!("{base}{rules}"));
    gateway.restart();

    gateway.await_status("the expiry", |status| {
        (status["queues_total"]["messages"] == 2 * TOPICS).then_some(())
    });
    let exported = gateway.run(&["queue", "export", "dc"]).output;
    let kept = PRIORITIES.map(|priority| exported.matches(&format!("\"dc/{priority}/")).count());
    assert_eq!(kept, [TOPICS, TOPICS, 0]);
}
