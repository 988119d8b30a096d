//! Each whole bridge that the manual prints takes a further rule with `%g`, and keeps its one prefix.

use tidegate_bridge::config::LinkConfig;
use tidegate_settings::{Environment, FlagOverrides, load};

use super::configurations;
use crate::harness::{Page, moved, pages};

const BRIDGE: &str = "[[bridge]]\n";
const HOME_ASSISTANT: &str = include_str!("../../../../config/home-assistant/DOCS.md");
/// A rule as the recipes write it.
const ALARMS: &str = "[[bridge.out]]\nfilter = \"+/alarms/#\"\nremote_prefix = \"%g/\"\npriority = \"high\"";
/// The examples that no page repeats.
const EXAMPLES: [&str; 6] = [
    include_str!("../../../../config/examples/gateway.toml"),
    include_str!("../../../../config/examples/small.toml"),
    include_str!("../../../../config/examples/packs/gateway.toml"),
    include_str!("../../../../config/examples/packs/beside.toml"),
    include_str!("../../../../config/examples/packs/central.toml"),
    include_str!("../../../../config/examples/packs/spare.toml"),
];

#[test]
fn each_printed_bridge_takes_a_further_rule_and_keeps_one_prefix() {
    let bridges = whole_bridges();
    assert!(bridges.len() >= 20, "only {} bridges found: the pages are read in a wrong way", bridges.len());
    for bridge in bridges {
        assert!(bridge.contains("\ngateway_id = "), "{bridge}");
        assert!(!bridge.contains("= [{"), "write its rules as tables:\n{bridge}");
        let (keys, rules) = bridge.split_at(bridge.find("[[bridge.").unwrap());
        let grown = link_of(&format!("{keys}{}\n{rules}", alarms_for(&bridge)));
        let alarms = &grown.out[0];
        assert_eq!(alarms.filter, "+/alarms/#");
        for rule in grown.out.iter().chain(&grown.inbound) {
            assert_eq!(rule.remote_prefix, alarms.remote_prefix, "{bridge}");
            assert_eq!(rule.remote_topic, alarms.remote_topic, "{bridge}");
        }
    }
}

fn whole_bridges() -> Vec<String> {
    let mut pages = pages();
    pages.push(Page { name: "DOCS.md".to_owned(), text: HOME_ASSISTANT.to_owned() });
    let files = pages.iter().flat_map(configurations).chain(EXAMPLES);
    let bridges = files.flat_map(|file| file.split(BRIDGE).skip(1));
    bridges.filter(|keys| keys.contains("client_id = ")).map(|keys| format!("{BRIDGE}{keys}")).collect()
}

/// The rule as it is for an MQTT bridge with a prefix. Any other gives it the line of its own rules, as
/// "Add a recipe" says.
fn alarms_for(bridge: &str) -> String {
    let own = bridge.lines().find(|line| line.starts_with("remote_")).unwrap_or_default();
    if bridge.contains("\"mqtt") && own.starts_with("remote_prefix") && !bridge.contains("last_value_only") {
        return ALARMS.to_owned();
    }
    ALARMS.replace("remote_prefix = \"%g/\"", own)
}

/// Loads the bridge on a machine whose name is not the site's.
fn link_of(bridge: &str) -> LinkConfig {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tidegate.toml");
    std::fs::write(&file, moved(bridge, folder.path())).unwrap();
    let machine = Environment { host_name: Some("some-host".to_owned()), ..Environment::default() };
    let flags = FlagOverrides { data_dir: Some(folder.path().join("data")), ..FlagOverrides::default() };
    let mut loaded = load(Some(&file), &machine, &flags).unwrap_or_else(|error| panic!("{error}\n{bridge}"));
    loaded.settings.bridges.remove(0)
}
