//! `on_denial`, with a central Mosquitto whose ACL is wrong for a while.
//!
//! `TIDEGATE_DENIAL_MESSAGES` is the backlog, and `TIDEGATE_DENIAL_SECONDS` the time for which all is denied.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use super::Upstream;
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, Witness,
    central_mosquitto_lines, eventually, run_program,
};
use crate::interop::tools::Tools;

const MESSAGES_DEFAULT: usize = 3_000;
const SECONDS_DEFAULT: usize = 6;
/// Twice the longest pause between two tries, which is the default of `backoff_max`.
const RETRY_PATIENCE: Duration = Duration::from_secs(120);
const RETRY: &str = "on_denial = 'retry'";

fn parameter(name: &str) -> Option<usize> {
    std::env::var(format!("TIDEGATE_DENIAL_{name}")).ok().map(|text| text.parse().expect("a number"))
}

/// A Mosquitto that always allows commands and fleet reports, behind a proxy that counts the site's bytes.
struct Central {
    mosquitto: Upstream,
    acl: TempDir,
    uplink: Proxy,
    bytes: Arc<AtomicUsize>,
}

impl Central {
    /// At first its ACL allows the site only the topic `unused`.
    fn start(tools: &Tools) -> Self {
        let acl = tempfile::tempdir().unwrap();
        write_acl(&acl, "unused");
        let lines = format!("{}\nacl_file {}/acl\n", central_mosquitto_lines(), acl.path().display());
        let mosquitto = Upstream::with(tools, &lines);

        let bytes = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&bytes);
        let witness = move || -> Witness {
            let counter = Arc::clone(&counter);
            Box::new(move |passed| {
                counter.fetch_add(passed.len(), Ordering::Relaxed);
            })
        };
        let uplink = Proxy::watched(mosquitto.address(), move || [witness(), witness()]).unwrap();
        Self { mosquitto, acl, uplink, bytes }
    }

    fn allow(&self, filter: &str) {
        write_acl(&self.acl, filter);
        kill_process(Pid::from_child(self.mosquitto.child.as_ref().unwrap()), Signal::HUP).unwrap();
    }

    fn consumer(&self) -> Client {
        let login = Login::persistent(Version::V5, "database").keep_alive(0);
        let mut consumer = login.open(self.mosquitto.address()).unwrap();
        consumer.subscribe("site/#", 1).unwrap();
        consumer
    }

    fn site_config(&self, keys: &str) -> String {
        format!(
            "[fleet]\nbridge = 'dc'\n[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\n{keys}\n\
             in = [{{ filter = 'commands/#' }}]\n\
             out = [{{ filter = 'alarms/#', remote_prefix = 'site/', priority = 'high' }},\n\
             {{ filter = 'meter/#', remote_prefix = 'site/' }}]\n",
            self.uplink.address()
        )
    }

    fn site(&self, keys: &str) -> Gateway {
        let gateway = GatewayOptions::new().config(&self.site_config(keys)).start();
        gateway.await_status("its bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
        gateway
    }

    fn await_fleet(&self, is_expected: impl Fn(&str) -> bool) {
        let url = format!("mqtt://{}", self.mosquitto.address());
        eventually("the fleet report", PATIENCE, || {
            let table = run_program(&["fleet", "--url", &url], self.acl.path()).output.replace('\n', " ");
            is_expected(&table).then_some(()).ok_or(table)
        });
    }
}

fn write_acl(folder: &TempDir, filter: &str) {
    let rules =
        format!("topic read #\ntopic write commands/#\ntopic write tidegate/#\ntopic write site/{filter}\n");
    std::fs::write(folder.path().join("acl"), rules).unwrap();
}

fn device(gateway: &Gateway) -> Client {
    Login::fresh(Version::V5, "meter").keep_alive(0).open(gateway.address()).unwrap()
}

/// Publishes readings of 100 bytes, by turns on so many topics.
fn publish(gateway: &Gateway, count: usize, topics: usize) {
    let reading = |number| Message::new(&format!("meter/{}", number % topics), format!("{number:100}"), 1);
    device(gateway).publish_all((0..count).map(reading), 100).unwrap();
}

/// Waits for the problem about rejections to have this headline, and returns it.
fn await_rejections(gateway: &Gateway, headline: &str) -> (String, String) {
    eventually(headline, PATIENCE, || {
        let overview: Value = serde_json::from_str(&gateway.get("/api/v1/overview").1).unwrap();
        let health = &overview["health"];
        let problem = health["problems"].as_array().unwrap().iter().find(|one| one["code"] == "link_refused");
        match problem {
            Some(problem) if health["headline"] == headline => {
                Ok((problem["text"].as_str().unwrap().into(), problem["hint"].as_str().unwrap().into()))
            }
            _ => Err(health.to_string()),
        }
    })
}

fn await_ledger(gateway: &Gateway, term: &str, count: usize) -> Value {
    gateway.await_status(term, |status| {
        let ledger = &status["bridges"][0]["ledger"];
        (ledger[term] == count).then(|| ledger.clone())
    })
}

/// Sends a command each second for `time`. Returns the longest delay of one.
fn send_commands(central: &Central, gateway: &Gateway, time: Duration) -> Duration {
    let mut office =
        Login::fresh(Version::V5, "office").keep_alive(0).open(central.mosquitto.address()).unwrap();
    let mut valve = Login::fresh(Version::V5, "valve").keep_alive(0).open(gateway.address()).unwrap();
    valve.subscribe("commands/#", 1).unwrap();

    let began = Instant::now();
    let mut longest = Duration::ZERO;
    while began.elapsed() < time {
        let sent_at = Instant::now();
        let command = format!("{sent_at:?}");
        office.publish(&Message::new("commands/valve", command.clone(), 1)).unwrap();
        valve.messages_until(&command).unwrap();
        longest = longest.max(sent_at.elapsed());
        std::thread::sleep(Duration::from_secs(1));
    }
    longest
}

#[test]
#[ignore = "slow"]
fn a_backlog_outlasts_a_total_denial_and_a_kill_and_arrives_once_the_acl_is_corrected() {
    let Some(tools) = Tools::find() else { return };
    let messages = parameter("MESSAGES").unwrap_or(MESSAGES_DEFAULT);
    let half = Duration::from_secs(parameter("SECONDS").unwrap_or(SECONDS_DEFAULT) as u64) / 2;
    let central = Central::start(&tools);
    let mut consumer = central.consumer();
    let mut gateway = central.site(RETRY);

    publish(&gateway, messages, 10);
    let delay_before = send_commands(&central, &gateway, half);
    gateway.kill();
    gateway.restart();
    let delay_after = send_commands(&central, &gateway, half);
    await_rejections(&gateway, "dc denies messages");
    await_ledger(&gateway, "waiting", messages);

    let bytes = central.bytes.load(Ordering::Relaxed);
    let corrected_at = Instant::now();
    central.allow("#");
    let first = consumer.message_within(RETRY_PATIENCE).unwrap().expect("a reading arrives");
    let first_after = corrected_at.elapsed();
    let mut arrived = BTreeSet::from([first.payload]);
    while arrived.len() < messages {
        let next = consumer.message_within(RETRY_PATIENCE).unwrap();
        arrived
            .insert(next.unwrap_or_else(|| panic!("{} of {messages} have arrived", arrived.len())).payload);
    }
    let last_after = corrected_at.elapsed();

    assert_eq!(await_ledger(&gateway, "waiting", 0)["dead_letters"], 0);
    println!(
        "{messages} readings, denied for {:?}: the first arrives after {first_after:.1?}, the last after \
         {last_after:.1?}; {bytes} MQTT bytes in both directions during the denial, commands and reports \
         included; the slowest command took {:.1?}",
        2 * half,
        delay_before.max(delay_after)
    );
}

#[test]
#[ignore = "slow"]
fn high_priority_passes_the_backlog_of_three_forbidden_topics() {
    let Some(tools) = Tools::find() else { return };
    let central = Central::start(&tools);
    central.allow("alarms/#");
    let mut consumer = central.consumer();
    let gateway = central.site(RETRY);
    publish(&gateway, 3_000, 3);

    for seconds_before in [0, 8] {
        std::thread::sleep(Duration::from_secs(seconds_before));
        let sent_at = Instant::now();
        let alarm = seconds_before.to_string();
        device(&gateway).publish(&Message::new("alarms/flood", alarm.clone(), 1)).unwrap();
        assert_eq!(consumer.message().unwrap().text(), alarm);
        println!("an alarm behind 3,000 forbidden messages arrives after {:.1?}", sent_at.elapsed());
    }
}

#[test]
fn queue_retry_keeps_the_connection_of_a_denied_bridge_as_its_help_says() {
    let Some(tools) = Tools::find() else { return };
    let central = Central::start(&tools);
    let mut consumer = central.consumer();
    let gateway = central.site(&format!("{RETRY}\nbackoff_max = '1s'"));
    publish(&gateway, 1, 1);
    await_rejections(&gateway, "dc denies messages");

    assert!(gateway.run(&["queue", "retry", "dc"]).status.success());
    central.allow("#");
    consumer.message().unwrap();
    assert_eq!(gateway.status()["links"][0]["counters"]["connects"], 1);

    let help = run_program(&["queue", "retry", "--help"], gateway.folder()).output;
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("reconnects only a bridge that is offline"), "{help}");
}

#[test]
fn dead_letters_name_the_key_and_after_a_reload_a_denial_is_reported_as_one_that_keeps_messages_queued() {
    let Some(tools) = Tools::find() else { return };
    let central = Central::start(&tools);
    let mut consumer = central.consumer();
    let gateway = central.site("backoff_max = '1s'");
    publish(&gateway, 2, 1);
    await_ledger(&gateway, "dead_letters", 2);
    let (_, remedy) = await_rejections(&gateway, "dc rejects messages");
    assert!(remedy.contains("on_denial = \"retry\""), "{remedy}");

    let file = gateway.folder().join("tidegate.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, config.replace("backoff_max", &format!("{RETRY}\nbackoff_max"))).unwrap();
    assert!(gateway.run(&["reload"]).status.success());
    publish(&gateway, 1, 1);
    let (text, remedy) = await_rejections(&gateway, "dc denies messages");
    assert!(text.contains("stay queued") && text.contains("meter/0"), "{text}");
    assert!(remedy.starts_with("Correct the ACL") && !remedy.contains("quota"), "{remedy}");
    gateway.await_line(&["denies messages", "stay queued", "ACL", "meter/0"]);
    central.await_fleet(|table| table.contains("denies messages of 1 gateway") && table.contains("meter/0"));

    central.allow("#");
    assert_eq!(consumer.message().unwrap().topic, "site/meter/0");
    assert_eq!(await_ledger(&gateway, "waiting", 0)["dead_letters"], 2);
    assert!(!gateway.run(&["status"]).output.contains("denies"));
    central.await_fleet(|table| table.contains("healthy") && !table.contains("denies"));
}
