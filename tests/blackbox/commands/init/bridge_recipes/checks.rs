//! What must hold after each recipe: the site works as before, and the recipe's rules have their effect.

use std::time::Duration;

use serde_json::Value;
use toml_edit::{DocumentMut, Table};

use super::OWN_TOPICS;
use super::recipe::{self, Recipe};
use super::site::{NAME, Site, Uplink};
use crate::harness::{Client, Message, PATIENCE, SHORT, eventually};

const READING: &str = "pump-1/level";
const COMMAND: &str = "pump-1/commands/valve";
const NOT_AUTHORIZED: u8 = 0x87;
/// The payload that shows whether the bridge has subscribed, and the time until it is sent again.
const PROBE: &str = "probe";
const PROBE_PAUSE: Duration = Duration::from_millis(100);

pub fn paste_during_an_outage(recipe: &Recipe, uplink: Uplink) {
    // The Wi-Fi of this site is its loopback interface.
    let recipe = &Recipe { block: recipe.block.replace("\"wlan0\"", "\"lo\""), ..recipe.clone() };
    let mut site = Site::start(&recipe.block, uplink);
    let commands = recipe::for_commands();
    if recipe.block != commands.block {
        site.follow(&commands);
    }
    let mut consumer = Consumer::subscribe(&site);
    site.await_status("a connection", |status| links(status).all(is_up));
    for broker in &site.brokers {
        broker.cable.cut();
    }
    site.await_status("the outage", |status| !links(status).any(is_up));
    send_readings(&site, "before");

    site.follow(recipe);
    send_readings(&site, "after");
    let mut out_rules = rules(recipe, "out");
    out_rules.extend(inheriting_rule(recipe));
    for rule in &out_rules {
        queue_for_rule(&site, rule);
    }
    for broker in &site.brokers {
        broker.cable.mend();
    }
    site.run("queue retry datacenter");
    consumer.await_readings("before");
    consumer.await_readings("after");
    for rule in &out_rules {
        check_out_rule(&mut consumer, rule);
    }
    send_readings(&site, "online");
    consumer.await_readings("online");

    check_commands(&site, &mut consumer);
    for rule in rules(recipe, "in") {
        // The unpacker's user may write every topic.
        await_route_down(&site, "unpacker", "program", &topic_of(&rule));
    }
    assert!(!site.log().contains("ERROR "));
}

/// The tutorial's `reader`, at each central broker.
struct Consumer {
    clients: Vec<Client>,
    arrived: Vec<Message>,
}

impl Consumer {
    fn subscribe(site: &Site) -> Self {
        let mut clients: Vec<Client> = site.brokers.iter().map(|broker| broker.client("reader")).collect();
        for client in &mut clients {
            client.subscribe("#", 1).unwrap();
        }
        Self { clients, arrived: Vec::new() }
    }

    fn await_readings(&mut self, label: &str) {
        for qos in 0..=2 {
            self.await_message(&at_central(READING), &format!("{label}, QoS {qos}"));
        }
    }

    fn await_message(&mut self, topic: &str, start: &str) -> Message {
        eventually(&format!("{start} on {topic}"), PATIENCE, || {
            for client in &mut self.clients {
                self.arrived.extend(client.message_within(SHORT).unwrap());
            }
            let is_it = |it: &&Message| it.topic == topic && it.payload.starts_with(start.as_bytes());
            let topics = || format!("{:?}", Vec::from_iter(self.arrived.iter().map(|it| &it.topic)));
            self.arrived.iter().find(is_it).cloned().ok_or_else(topics)
        })
    }
}

fn links(status: &Value) -> impl Iterator<Item = &Value> {
    status["links"].as_array().unwrap().iter()
}

fn is_up(link: &Value) -> bool {
    link["state"] == "up"
}

fn send_readings(site: &Site, label: &str) {
    let mut pump = site.client("pump-1");
    for qos in 0..=2 {
        assert_eq!(pump.publish(&Message::new(READING, format!("{label}, QoS {qos}"), qos)).unwrap(), 0);
    }
}

/// A message of QoS 0 waits out the outage, in the queue of the rule's priority.
fn queue_for_rule(site: &Site, rule: &Table) {
    let topic = format!("{}{}", text(rule, "local_prefix").unwrap_or_default(), topic_of(rule));
    let mut program = site.client("program");
    program.publish(&Message::new(&topic, r#"{"t":1}"#, 0)).unwrap();
    program.ping().unwrap();
    let Some(priority) = text(rule, "priority") else { return };
    let queue = format!("$bridge/datacenter:{priority}");
    site.await_status(&format!("a message in {queue}"), |status| {
        status["queues"].as_array().unwrap().iter().any(|it| it["name"] == *queue && it["messages"] == 1)
    });
}

/// That message arrives, with all that the rule adds.
fn check_out_rule(consumer: &mut Consumer, rule: &Table) {
    let mut topic = topic_of(rule);
    if let Some(template) = text(rule, "remote_topic") {
        topic = template.replace("%g", NAME).replace("%t", &topic.replace('/', "%2F"));
    }
    let arrived = consumer.await_message(&at_central(&topic), r#"{"t":1"#);
    for name in ["time_property", "id_property"].into_iter().filter_map(|key| text(rule, key)) {
        assert!(arrived.user.iter().any(|(key, _)| key == name), "no {name} in {arrived:?}");
    }
    if let Some(field) = text(rule, "time_field") {
        assert!(arrived.text().contains(&format!("\"{field}\":")), "{arrived:?}");
    }
}

/// A command comes down, a local one does not come back, and another device cannot send one.
fn check_commands(site: &Site, consumer: &mut Consumer) {
    let mut pump = await_route_down(site, "sender", "pump-1", COMMAND);
    let forged = site.client("pump-2").publish(&Message::new(COMMAND, "forged", 1)).unwrap();
    assert_eq!(forged, NOT_AUTHORIZED, "pump-2 can command pump-1");
    site.client("program").publish(&Message::new(COMMAND, "open", 1)).unwrap();
    consumer.await_message(&at_central(COMMAND), "open");
    site.brokers[0].client("sender").publish(&Message::new(&at_central(COMMAND), "close", 1)).unwrap();
    let earlier = pump.messages_until("close").unwrap();
    let commands: Vec<_> = earlier.iter().map(Message::text).filter(|text| *text != PROBE).collect();
    assert_eq!(commands, ["open"]);
}

/// Returns a local subscriber of `topic`, once a message from the central broker has reached it.
fn await_route_down(site: &Site, sender: &str, receiver: &str, topic: &str) -> Client {
    let mut sender = site.brokers[0].client(sender);
    let mut receiver = site.client(receiver);
    receiver.subscribe(topic, 1).unwrap();
    eventually(&format!("a command on {topic}"), PATIENCE, || {
        sender.publish(&Message::new(&at_central(topic), PROBE, 1)).unwrap();
        receiver.message_within(PROBE_PAUSE).unwrap().ok_or_else(String::new)
    });
    receiver
}

fn rules(recipe: &Recipe, direction: &str) -> Vec<Table> {
    let document: DocumentMut = recipe.block.parse().unwrap();
    let bridge = document.get("bridge").map(|bridges| bridges.get(0).unwrap_or(bridges));
    let Some(rules) = bridge.and_then(|bridge| bridge.get(direction)) else { return Vec::new() };
    rules.clone().into_array_of_tables().unwrap().into_iter().collect()
}

/// If the recipe gives the bridge a time or an ID: the rule of `init` with those keys, narrowed to some topics.
fn inheriting_rule(recipe: &Recipe) -> Option<Table> {
    let document: DocumentMut = recipe.block.parse().unwrap();
    let bridge = document.get("bridge")?.get(0)?;
    let mut rule = Table::new();
    for key in ["time_property", "id_property", "time_field"] {
        rule.extend(bridge.get(key).map(|name| (key, name.clone())));
    }
    if rule.is_empty() {
        return None;
    }
    rule.insert("filter", toml_edit::value("sensors/#"));
    Some(rule)
}

fn text<'a>(rule: &'a Table, key: &str) -> Option<&'a str> {
    rule.get(key)?.as_str()
}

/// A topic that the rule's filter matches. Each wildcard begins with the site's name, as Sparkplug's group.
fn topic_of(rule: &Table) -> String {
    text(rule, "filter").unwrap().replace('+', NAME).replace('#', &format!("{NAME}/a/b"))
}

fn at_central(topic: &str) -> String {
    let is_own = OWN_TOPICS.iter().any(|(start, _)| topic.starts_with(start));
    if is_own { topic.to_owned() } else { format!("{NAME}/{topic}") }
}
