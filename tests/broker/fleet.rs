//! Many gateways with one configuration: the one of `config/examples/fleet`, and an inventory of names.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port, needs, program};

/// What every gateway reads.
const SHARED: &str = include_str!("../../config/examples/fleet/tidegate.toml");
/// A line of mosquitto_passwd: the password is "secret".
const DEVICE: &str = "device:$7$101$AeqTvLxu0XvZ6CYy$nEQoRCXQaWLx+aYouLLoHdxpTWxsgpRG+4syE94y5OYzHee8c4p6ARvWtEqxrFe1rrS9wY2I4Gcw7HewuYmgQQ==\n";
/// Gateways, if `TIDEGATE_FLEET_GATEWAYS` does not say otherwise.
const GATEWAYS_DEFAULT: usize = 3;
/// Messages of each of them.
const MESSAGES: usize = 5;

#[test]
fn the_examples_have_the_configuration_that_init_writes() {
    let host = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    if host.split('.').next() == Some("localhost") {
        return needs::lack("%h needs another host name than localhost");
    }
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    std::fs::write(&password, "secret\n").unwrap();
    let mut init = Command::new(program());
    init.args("init --output shared --yes --no-test --name %h --upstream-user %g".split(' '));
    init.args(["--upstream", "mqtts://broker.example.com"]).current_dir(folder.path());
    let done = init.stdin(std::fs::File::open(password).unwrap()).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    assert_eq!(std::fs::read_to_string(folder.path().join("shared/tidegate.toml")).unwrap(), SHARED);
    let cloud_init = include_str!("../../config/examples/fleet/cloud-init.yaml");
    assert!(cloud_init.replace("\n      ", "\n").contains(SHARED));
}

#[test]
fn gateways_with_one_configuration_forward_under_their_own_names() {
    let count = std::env::var("TIDEGATE_FLEET_GATEWAYS").ok();
    let count =
        count.map_or(GATEWAYS_DEFAULT, |text| text.parse().expect("TIDEGATE_FLEET_GATEWAYS is a number"));
    let inventory: BTreeSet<String> = (1..=count).map(|number| format!("site-{number:02}")).collect();
    let folder = tempfile::tempdir().unwrap();
    let files = [("passwords", DEVICE), ("datacenter.password", "secret\n")];
    let shared = files.iter().fold(SHARED.to_owned(), |text, (name, content)| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        text.replace(&format!("\"{name}\""), &format!("\"{}\"", path.display()))
    });
    let center = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(center.address()).unwrap();
    reader.subscribe("+/pump/#", 1).unwrap();
    let gateways: Vec<Gateway> = inventory.iter().map(|name| start(name, &shared, &center)).collect();
    for gateway in &gateways {
        let mut device =
            Login::fresh(Version::V311, "device").user("device", "secret").open(gateway.address()).unwrap();
        for number in 0..MESSAGES {
            device.publish(&Message::new("pump/level", number.to_string(), 1)).unwrap();
        }
    }
    let mut arrived: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    while arrived.len() < count || arrived.values().any(|numbers| numbers.len() < MESSAGES) {
        let message = reader.message().unwrap();
        let name = message.topic.strip_suffix("/pump/level");
        arrived.entry(name.expect(&message.topic).to_owned()).or_default().insert(message.text());
    }
    let names: Vec<&String> = arrived.keys().collect();
    assert_eq!(names, inventory.iter().collect::<Vec<_>>());
    println!("{count} gateways, {MESSAGES} messages from each: {names:?}");
}

/// A gateway whose own name is the only thing that is not shared; the central broker stands in for the one of
/// the file.
fn start(name: &str, shared: &str, center: &Gateway) -> Gateway {
    GatewayOptions::new()
        .config(shared)
        .variable("TIDEGATE__BRIDGE__DATACENTER__GATEWAY_ID", name)
        .set(&format!("bridge.datacenter.url=mqtt://{}", center.address()))
        .set(&format!("admin.http=127.0.0.1:{}", free_port()))
        .set("bridge.datacenter.backoff_min=50ms")
        .start()
}
