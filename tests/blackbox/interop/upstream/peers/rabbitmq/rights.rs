//! The manual's recipe for RabbitMQ: two sites and an application, with only the rights that it prints.

use serde_json::{Value, json};

use super::RABBITMQ;
use crate::harness::{manual_block, words};
use crate::interop::upstream::peers::Peer;
use crate::interop::upstream::two_sites::{RECIPES, TwoSites, for_both_sites, mqtt_bridge};

/// What the recipe's commands create, as a file of definitions: each `rabbitmqctl` would take seconds.
fn definitions() -> Value {
    let sites = for_both_sites(&manual_block(RECIPES, "add_user site-7"));
    let commands = sites + &manual_block(RECIPES, "add_user backend");
    let mut users = Vec::new();
    let mut rights = Vec::new();
    let mut topic_rights = Vec::new();
    for line in commands.lines() {
        let words = words(line.strip_prefix("sudo rabbitmqctl ").unwrap());
        match (&*words[0], &words[1..]) {
            ("add_user", [name, password]) => {
                users.push(json!({ "name": name, "password": password, "tags": "" }))
            }
            ("set_permissions", [user, configure, write, read]) => rights.push(json!({
                "user": user, "vhost": "/", "configure": configure, "write": write, "read": read,
            })),
            ("set_topic_permissions", [user, exchange, write, read]) => topic_rights.push(json!({
                "user": user, "vhost": "/", "exchange": exchange, "write": write, "read": read,
            })),
            _ => panic!("unknown command: {line}"),
        }
    }
    let vhosts = json!([{ "name": "/" }]);
    json!({ "vhosts": vhosts, "users": users, "permissions": rights, "topic_permissions": topic_rights })
}

#[test]
fn the_rights_of_the_manual_carry_readings_and_commands_and_keep_two_sites_apart() {
    let definitions = definitions().to_string();
    let Some(central) = Peer::of_recipe(&RABBITMQ, &[("definitions.json", &definitions)]) else { return };
    let mut sites = TwoSites::start(central.address(), &mqtt_bridge(central.address()));
    sites.assert_apart();
    sites.assert_sessions_apart();
}
