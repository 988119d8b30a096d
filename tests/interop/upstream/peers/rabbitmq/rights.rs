//! The manual's recipe for RabbitMQ: a user with only the rights that it prints.

use serde_json::json;

use super::RABBITMQ;
use crate::harness::{GatewayOptions, Login, Message, Version, manual_block, words};
use crate::interop::upstream::peers::{Kind, Peer, operator};

const RECIPES: &str = "docs/central-brokers.md";

/// The arguments of one `rabbitmqctl` command of the recipe.
fn arguments<const N: usize>(command: &str) -> [String; N] {
    let block = manual_block(RECIPES, command);
    let (_, rest) = block.lines().find_map(|line| line.split_once(command)).unwrap();
    words(rest).try_into().unwrap()
}

/// RabbitMQ with the operator and the recipe's user.
fn with_user(user: &str, password: &str) -> &'static Kind {
    let [holder, configure, write, read] = arguments("set_permissions");
    let definitions = json!({
        "vhosts": [{ "name": "/" }],
        "users": [
            { "name": "operator", "password": "secret", "tags": "" },
            { "name": user, "password": password, "tags": "" },
        ],
        "permissions": [
            { "user": "operator", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*" },
            { "user": holder, "vhost": "/", "configure": configure, "write": write, "read": read },
        ],
    });
    let mut files = RABBITMQ.files.to_vec();
    files.retain(|(name, _)| *name != "definitions.json");
    files.push(("definitions.json", definitions.to_string().leak()));
    Box::leak(Box::new(Kind { files: files.leak(), ..RABBITMQ }))
}

#[test]
fn the_rights_of_the_manual_carry_readings_and_commands() {
    let [user, password] = arguments("add_user");
    let Some(central) = Peer::start(with_user(&user, &password)) else { return };
    let mut consumer = operator("consumer").open(central.address()).unwrap();
    consumer.subscribe("site-7/sensors/#", 1).unwrap();

    let bridge = manual_block(RECIPES, "mqtts://")
        .replace("mqtts://broker.example.com", &format!("mqtt://{}", central.address()))
        .replace(
            "password_file = \"/etc/tidegate/datacenter.password\"",
            &format!("password = '{password}'"),
        );
    let commands = manual_block("docs/bridges.md", "filter = \"+/commands/#\"");
    let config = format!("{bridge}\ngateway_id = 'site-7'\n{commands}\n");
    let gateway = GatewayOptions::new().config(&config).start();
    let mut pump = Login::fresh(Version::V311, "pump-1").open(gateway.address()).unwrap();
    pump.subscribe("pump-1/commands/#", 1).unwrap();

    // The bridge subscribes before it forwards, so the reading shows that commands can come.
    pump.publish(&Message::new("sensors/a", "21.5", 1)).unwrap();
    assert_eq!(consumer.message().unwrap().text(), "21.5");
    consumer.publish(&Message::new("site-7/pump-1/commands/valve", "open", 1)).unwrap();
    assert_eq!(pump.message().unwrap().text(), "open");
}
