//! Each recipe of the manual that adds bridge rules, pasted into the file of `init`, plain and metered.

use std::fs;

use toml_edit::{DocumentMut, Table};

use super::check_warnings::written;
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually, pages,
};

/// The comment of `init` on its rule for `#`. The manual puts each recipe above it.
const LAST_RULE: &str = "# What is forwarded";

/// A gateway of `init` with its central broker, and with an unpacker if it is metered.
struct Site {
    gateway: Gateway,
    config: String,
    uplink: Proxy,
    central: Gateway,
    _unpacker: Option<Gateway>,
}

impl Site {
    fn start(is_metered: bool) -> Self {
        let central = Gateway::start();
        let uplink = Proxy::to(central.address()).unwrap();
        let start = |config: &str| {
            let options = GatewayOptions::new().config(config).set("admin.http=off");
            options.set("bridge[0].backoff_min=100ms").set("bridge[0].backoff_max=200ms").start()
        };
        let unpacker = is_metered.then(|| {
            start(&written(&format!("--unpacker --name unpacker --upstream mqtt://{}", central.address())))
        });
        if unpacker.is_some() {
            await_subscription(&central, "unpacker", "+/pack");
        }
        let flags = format!("--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://{}", uplink.address());
        let mut config = written(&(flags + if is_metered { " --metered" } else { "" }));
        if let Some((before, rest)) = config.split_once("within = \"") {
            config = format!("{before}within = \"100ms\"{}", rest.split_once('"').unwrap().1);
        }
        Self { gateway: start(&config), config, uplink, central, _unpacker: unpacker }
    }

    /// Pastes the recipe, and returns what `reload` prints.
    fn apply(&self, recipe: &str) -> String {
        assert!(self.config.contains(LAST_RULE));
        let config = self.config.replace(LAST_RULE, &format!("{recipe}\n{LAST_RULE}"));
        fs::write(self.gateway.folder().join("tidegate.toml"), config).unwrap();
        let reloaded = self.gateway.run(&["reload"]);
        assert!(reloaded.status.success(), "{}", reloaded.output);
        reloaded.output.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// A reading with QoS 0 waits out an outage in the queue of the rule's priority, and arrives with all that
    /// the rule adds.
    fn check_out_rule(&self, rule: &Table) {
        let topic = topic_of(rule);
        let remote_topic = match text(rule, "remote_topic") {
            Some(template) => template.replace("%t", &topic.replace('/', "%2F")),
            None => at_central(&topic),
        };
        let mut consumer = subscriber(&self.central, &remote_topic);
        self.uplink.cut();
        publish(&self.gateway, &Message::new(&topic, r#"{"t":1}"#, 0));
        let suffix = text(rule, "priority").map(|priority| format!(":{priority}")).unwrap_or_default();
        let queue = format!("$bridge/datacenter{suffix}");
        self.gateway.await_status(&format!("a message in {queue}"), |status| {
            let mut queues = status["queues"].as_array()?.iter();
            queues.any(|it| it["name"] == *queue && it["messages"] == 1).then_some(())
        });
        self.uplink.mend();
        let arrived = consumer.message().unwrap();
        for name in ["time_property", "id_property"].into_iter().filter_map(|key| text(rule, key)) {
            assert!(arrived.user.iter().any(|(key, _)| key == name), "no {name} in {arrived:?}");
        }
        if let Some(field) = text(rule, "time_field") {
            assert!(arrived.text().contains(&format!("\"{field}\":")), "{arrived:?}");
        }
        self.gateway
            .await_status("no backlog", |status| (status["queues_total"]["messages"] == 0).then_some(()));
    }

    /// A command comes down, and a local one on the same topic does not come back.
    fn check_in_rule(&self, rule: &Table) {
        let topic = topic_of(rule);
        await_subscription(&self.central, "site", &at_central(text(rule, "filter").unwrap()));
        let mut valve = subscriber(&self.gateway, &topic);
        let mut consumer = subscriber(&self.central, &at_central(&topic));
        publish(&self.gateway, &Message::new(&topic, "open", 1));
        assert_eq!(consumer.message().unwrap().text(), "open");
        publish(&self.central, &Message::new(&at_central(&topic), "close", 1));
        assert_eq!(valve.message().unwrap().text(), "open");
        assert_eq!(valve.message().unwrap().text(), "close");
    }
}

fn await_subscription(central: &Gateway, client_id: &str, filter: &str) {
    eventually(&format!("a subscription of {client_id} to {filter}"), PATIENCE, || {
        let (_, client) = central.get(&format!("/api/v1/clients/{client_id}"));
        if client.contains(&format!("\"{filter}\"")) { Ok(()) } else { Err(client) }
    });
}

fn subscriber(broker: &Gateway, filter: &str) -> Client {
    let mut client = Login::fresh(Version::V5, "subscriber").open(broker.address()).unwrap();
    client.subscribe(filter, 1).unwrap();
    client
}

fn publish(broker: &Gateway, message: &Message) {
    let mut client = Login::fresh(Version::V5, "publisher").open(broker.address()).unwrap();
    client.publish(message).unwrap();
    client.ping().unwrap();
}

fn text<'a>(rule: &'a Table, key: &str) -> Option<&'a str> {
    rule.get(key)?.as_str()
}

/// A local topic that the rule matches.
fn topic_of(rule: &Table) -> String {
    text(rule, "filter").unwrap().replace('+', "pump").replace('#', "a")
}

/// Each topic keeps the gateway's name in front, except where Sparkplug prescribes it.
fn at_central(topic: &str) -> String {
    if topic.starts_with("spBv1.0/") { topic.to_owned() } else { format!("site/{topic}") }
}

/// The blocks of the manual that have only rules. Those of the unpacker belong into another file.
fn recipes() -> Vec<String> {
    let mut recipes = Vec::new();
    for page in pages().iter().filter(|page| page.name != "docs/unpacker.md") {
        let is_recipe = |text: &&str| text.starts_with("[[bridge.out]]") || text.starts_with("[[bridge.in]]");
        recipes.extend(page.blocks().map(|block| block.text).filter(is_recipe).map(str::to_owned));
    }
    for part in ["commands", "priority = \"low\"", "time_field", "remote_topic", "spBv1.0"] {
        assert!(recipes.iter().any(|recipe| recipe.contains(part)), "no recipe has {part}");
    }
    recipes
}

fn check_recipes(is_metered: bool) {
    for recipe in recipes() {
        eprintln!("--- {recipe}");
        let site = Site::start(is_metered);
        site.apply(&recipe);
        let document: DocumentMut = recipe.parse().unwrap();
        let rules =
            |direction: &str| document["bridge"].get(direction).and_then(|it| it.as_array_of_tables());
        for rule in rules("out").into_iter().flatten() {
            site.check_out_rule(rule);
        }
        for rule in rules("in").into_iter().flatten() {
            site.check_in_rule(rule);
        }
    }
}

#[test]
fn each_recipe_has_its_effect_in_the_file_of_init() {
    check_recipes(false);
}

#[test]
fn each_recipe_has_its_effect_on_a_metered_site() {
    check_recipes(true);
}

#[test]
fn a_reload_prints_the_warnings_of_check() {
    let site = Site::start(false);
    assert!(!site.apply("").contains("warning"));
    let printed = site.apply("[[bridge.in]]\nfilter = 'commands/#'");
    assert!(printed.contains("remove mark_path = false"), "{printed}");
}
