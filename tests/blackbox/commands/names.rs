//! The names of devices in what commands print: their order, and their escapes in JSON.

use serde_json::Value;

use crate::harness::{Gateway, Login, Message, Version};

const SORTED: [&str; 6] = ["pump-01", "pump-1", "pump-2", "pump-10", "pump-10a", "pump-100"];

fn add_session(gateway: &Gateway, name: &str) {
    let mut device = Login::persistent(Version::V5, name).open(gateway.address()).unwrap();
    device.subscribe("commands", 1).unwrap();
    device.disconnect().unwrap();
}

#[test]
fn devices_sort_by_their_numbers_and_pages_miss_none() {
    let gateway = Gateway::start();
    for name in SORTED.iter().rev() {
        add_session(&gateway, name);
    }
    for command in [&["session", "list"][..], &["top", "--once"], &["clients"]] {
        let output = gateway.run(command).output;
        let names: Vec<&str> =
            output.split([' ', '\n', '/']).filter(|word| word.starts_with("pump-")).collect();
        assert_eq!(names, SORTED, "{output}");
    }
    for (sort, reverse) in [("name", false), ("name", true), ("waiting", false)] {
        let mut names = Vec::new();
        let mut after = String::new();
        for _ in 0..=SORTED.len() {
            let (_, body) =
                gateway.get(&format!("/api/v1/clients?sort={sort}&reverse={reverse}&limit=1{after}"));
            let page: Value = serde_json::from_str(&body).unwrap();
            names.push(page["clients"][0]["client"].clone());
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        if reverse {
            names.reverse();
        }
        assert_eq!(names, SORTED, "{sort}");
    }
}

#[test]
fn json_has_escapes_for_c1_and_bidirectional_controls() {
    let name = "pump\u{9b}\u{202e}\u{2066}";
    let gateway = Gateway::start();
    add_session(&gateway, name);
    let mut device = Login::fresh(Version::V5, "fan").open(gateway.address()).unwrap();
    device.publish(&Message::retained("commands", name, 1)).unwrap();
    for command in [
        &["status", "--json"][..],
        &["status", "--overview"],
        &["session", "list", "--json"],
        &["clients", "--json"],
        &["why", name, "--json"],
    ] {
        let output = gateway.run(command).output;
        assert!(!output.contains(['\u{9b}', '\u{202e}', '\u{2066}']), "{command:?}: {output}");
        let parsed: Value = serde_json::from_str(&output).unwrap();
        assert!(parsed.to_string().contains(name), "{command:?}: {output}");
    }
}
