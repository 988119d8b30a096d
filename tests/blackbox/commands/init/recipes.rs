//! The recipes of `docs/devices.md` on the files of the tutorial. A scripted client plays each program.

use std::fs;

use super::{init, said};
use crate::broker::access::reload;
use crate::harness::{Filter, Gateway, GatewayOptions, Login, Message, Page, Version, Will, pages};

/// What a program does at the broker.
struct Recipe {
    heading: &'static str,
    user: &'static str,
    will: String,
    reads: Vec<String>,
    writes: Vec<String>,
}

fn recipe(heading: &'static str, user: &'static str, will: &str, reads: &str, writes: &str) -> Recipe {
    let list = |text: &str| text.split(' ').map(str::to_owned).collect();
    Recipe { heading, user, will: will.to_owned(), reads: list(reads), writes: list(writes) }
}

/// Its topics follow from the console line of the page.
fn tasmota(page: &Page) -> Recipe {
    let line = page.text.lines().find_map(|line| line.strip_prefix("Backlog ")).unwrap();
    let typed = |key: &str| line.split("; ").find_map(|part| part.strip_prefix(key)?.strip_prefix(' '));
    let full = typed("FullTopic").unwrap_or("%prefix%/%topic%/");
    let below = |prefix: &str, topic: &str| full.replace("%prefix%", prefix).replace("%topic%", topic);
    let [tele, stat, cmnd] = ["tele", "stat", "cmnd"].map(|prefix| below(prefix, typed("Topic").unwrap()));
    assert_eq!(typed("MqttUser"), Some("pump"));
    let reads = format!("{cmnd}# {}# cmnd/DVES_0A0B0C_fb/#", below("cmnd", "tasmotas"));
    let writes = format!("{tele}SENSOR {stat}RESULT {cmnd}POWER tasmota/discovery/A4CF120A0B0C/config");
    recipe("Tasmota", "pump", &format!("{tele}LWT"), &reads, &writes)
}

fn recipes(page: &Page) -> [Recipe; 5] {
    [
        recipe(
            "Home Assistant",
            "homeassistant",
            "homeassistant/status",
            "homeassistant/+/+/config tasmota/discovery/# zigbee2mqtt/lamp pump/tele/SENSOR",
            "homeassistant/status zigbee2mqtt/lamp/set pump/cmnd/POWER",
        ),
        recipe(
            "zigbee2mqtt",
            "zigbee2mqtt",
            "zigbee2mqtt/bridge/state",
            "zigbee2mqtt/# homeassistant/status homeassistant/#",
            "zigbee2mqtt/lamp zigbee2mqtt/bridge/devices homeassistant/light/0x01/light/config",
        ),
        recipe(
            "Node-RED",
            "node-red",
            "node-red/status",
            "# +/tele/SENSOR",
            "zigbee2mqtt/lamp/set pump/cmnd/POWER",
        ),
        tasmota(page),
        recipe(
            "Sparkplug",
            "edge-1",
            "spBv1.0/plant/NDEATH/edge-1",
            "spBv1.0/plant/NCMD/edge-1 spBv1.0/plant/DCMD/edge-1/# spBv1.0/STATE/scada",
            "spBv1.0/plant/NBIRTH/edge-1 spBv1.0/plant/DDATA/edge-1/valve",
        ),
    ]
}

/// The topics that the gateway denies to this program.
fn denied(gateway: &Gateway, recipe: &Recipe, password: &str) -> Vec<String> {
    let login = Login::fresh(Version::V5, recipe.user).user(recipe.user, password);
    let mut denied = Vec::new();
    if login.clone().will(Will::new(&recipe.will, "offline", 1)).open(gateway.address()).is_err() {
        denied.push(recipe.will.clone());
    }
    let mut client = login.open(gateway.address()).unwrap();
    for topic in &recipe.writes {
        if client.publish(&Message::new(topic, "1", 1)).unwrap() >= 0x80 {
            denied.push(topic.clone());
        }
    }
    for filter in &recipe.reads {
        if client.subscribe_all(None, &[Filter::new(filter, 0)]).unwrap()[0] >= 0x80 {
            denied.push(filter.clone());
        }
    }
    denied
}

#[test]
fn init_leaves_the_line_feed_after_stomp_frames_to_the_default() {
    for scheme in ["stomp", "stomps", "mqtt", "ws"] {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("{scheme}://127.0.0.1:61613");
        let done = init(folder.path(), &["--yes", "--name", "site-7", "--listen", &url], "");
        assert!(done.status.success(), "{}", said(&done));
        let config = fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
        assert!(config.contains(&url) && !config.contains("trailing_lf"), "{config}");
    }
}

#[test]
fn each_recipe_works_with_its_acl_lines_and_needs_them() {
    let page = pages().into_iter().find(|page| page.name == "docs/devices.md").unwrap();
    let recipes = recipes(&page);
    // The first section is about QoS 0, and the last one about libraries.
    assert_eq!(page.text.matches("\n## ").count(), 2 + recipes.len(), "a recipe has no test");
    let folder = tempfile::tempdir().unwrap();
    let users = recipes.each_ref().map(|recipe| recipe.user).join(",");
    let done =
        init(folder.path(), &["--yes", "--name", "site-7", "--tls-names", "gw", "--devices", &users], "");
    let printed = said(&done);
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    let config = read("tidegate.toml");
    let acl = read("acl");
    let gateway = GatewayOptions::new().config(&config).set("admin.http=off").start_in(folder);
    for recipe in &recipes {
        let start = format!("the password of user {} is ", recipe.user);
        let password = printed.lines().find_map(|line| line.strip_prefix(&start)).unwrap();
        let section = Page { name: page.name.clone(), text: page.section(recipe.heading).to_owned() };
        let lines = section.blocks().find(|block| block.text.contains("allow ")).unwrap().text;
        for (lines, works) in [("", false), (lines, true)] {
            fs::write(gateway.folder().join("acl"), format!("{acl}{lines}\n")).unwrap();
            reload(&gateway);
            let denied = denied(&gateway, recipe, password);
            assert_eq!(denied.is_empty(), works, "{}: {denied:?}", recipe.heading);
        }
        assert!(!gateway.run(&["check"]).output.contains("acl:"), "{}: a warning", recipe.heading);
    }
}
