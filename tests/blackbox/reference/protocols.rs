//! What is supported of MQTT and STOMP: each claim of `protocols.txt` names a test that exists, and the
//! limits are those that a real gateway announces.

use super::{hold, read, table};
use crate::harness::{Gateway, Login, Version};

const SOURCE: &str = "tests/blackbox/reference/protocols.txt";

/// The features of a protocol.
fn features(protocol: &str) -> String {
    let text = read(SOURCE);
    let row = |line: &str| {
        let cells: Vec<&str> = line.split(" | ").collect();
        let [feature, support, evidence] = cells[..] else { panic!("{SOURCE}: not three cells: {line}") };
        let (file, test) = evidence.split_once("::").unwrap_or_else(|| panic!("{SOURCE}: no test: {line}"));
        let exists = read(&format!("tests/blackbox/{file}.rs")).contains(&format!("fn {test}"));
        assert!(exists, "{SOURCE}: there is no test {evidence}");
        [feature.to_owned(), support.to_owned()]
    };
    let lines = text.lines().skip_while(|line| *line != format!("[{protocol}]")).skip(1);
    table(["feature", "support"], lines.take_while(|line| !line.is_empty()).map(row))
}

/// The limits in the CONNACK of a gateway without a configuration.
fn announced() -> String {
    let gateway = Gateway::start();
    let connack = Login::fresh(Version::V5, "reference").open(gateway.address()).unwrap().connack.clone();
    let limits = [
        ("Receive Maximum", connack.receive_max.map(u32::from), "receive_max"),
        ("Maximum Packet Size", connack.packet_max, "packet_max"),
        ("Topic Alias Maximum", connack.aliases.map(u32::from), "topic_aliases_max"),
        ("Server Keep Alive", connack.keep_alive.map(u32::from), "keep_alive_max"),
        ("Session Expiry Interval", connack.expiry, "session_expiry_max"),
    ];
    let rows = limits.map(|(property, value, key)| {
        let value = value.map_or_else(|| "not sent".to_owned(), |value| value.to_string());
        [property.to_owned(), value, format!("[`limits.{key}`](keys-limits.md#limits.{key})")]
    });
    table(["CONNACK property", "default", "key"], rows)
}

fn statements(version: &str) -> usize {
    let text = read(&format!("tests/statements/mqtt-{version}.txt"));
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count()
}

#[test]
fn every_supported_feature_names_its_test() {
    let text = format!(
        "# Protocol support\n\n\
         ## MQTT\n\n\
         MQTT 3.1, 3.1.1 and 5.0 on each MQTT [listener](../listeners.md). [Conformance](../../tests/statements/README.md) lists the\n\
         {} normative statements of 3.1.1 and the {} of 5.0, each with its tests or the reason why it has none.\n\n{}\n{}\n\
         ## STOMP\n\n\
         STOMP 1.0, 1.1 and 1.2. [STOMP](../stomp.md) explains destinations and headers.\n\n{}",
        statements("3.1.1"),
        statements("5.0"),
        features("MQTT"),
        announced(),
        features("STOMP"),
    );
    hold("protocols.md", SOURCE, &text);
}
