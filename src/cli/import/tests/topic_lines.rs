//! `topic` lines without a QoS.

use tidegate_model::{Overflow, Qos};

use super::*;

fn settings_of(general: &str, topics: &str) -> tidegate_settings::Settings {
    imported(&format!("{general}\nconnection up\naddress a.example\n{topics}\n")).1.settings
}

#[test]
fn a_line_without_a_qos_sends_with_qos_1_and_receives_with_qos_0() {
    for (line, out) in [
        ("topic a both", Qos::AtLeastOnce),
        ("topic a both \"\" \"\"", Qos::AtLeastOnce),
        ("topic a both 0", Qos::AtMostOnce),
    ] {
        let link = &settings_of("", line).bridges[0];
        assert_eq!((link.out[0].qos, link.out[0].keep_qos0), (out, false), "{line}");
        assert_eq!(link.inbound[0].qos, Qos::AtMostOnce, "{line}");
    }
}

#[test]
fn only_a_bridge_for_which_mosquitto_queues_nothing_drops_on_a_full_disk() {
    for (general, topics, expected) in [
        ("", "topic a out", Overflow::DropTail),
        ("", "topic a out\ntopic b out 0\ntopic c in 1", Overflow::DropTail),
        ("max_queued_messages 100", "topic a out", Overflow::DropTail),
        ("upgrade_outgoing_qos true", "topic a out", Overflow::DropTail),
        ("", "topic a out\ntopic b out 1", Overflow::Reject),
        ("", "topic # out\ntopic b out 1", Overflow::Reject),
        ("queue_qos0_messages true", "topic a out", Overflow::Reject),
    ] {
        let limits = settings_of(general, topics).limits.limits_of("$bridge/up").limits;
        assert_eq!(limits.overflow, expected, "{general}: {topics}");
    }
}

#[test]
fn upgrade_outgoing_qos_keeps_qos_0_only_for_the_topics_of_lines_with_qos_1() {
    let settings = settings_of("upgrade_outgoing_qos true", "topic # out\ntopic alarms/# out 1");
    let keeps = |topic| {
        let mut rules = settings.bridges[0].out.iter();
        rules.find(|rule| tidegate_model::topic::matches(&rule.filter, topic)).unwrap().keep_qos0
    };
    assert_eq!(["power", "alarms/fire"].map(keeps), [false, true]);
}

#[test]
fn a_limit_on_queues_beside_a_line_without_a_qos_causes_no_warning() {
    let first = "max_queued_messages 100\nconnection up\naddress a.example\ntopic a out\n";
    for second in ["", "connection other\naddress b.example\ntopic b in\n"] {
        let warnings = imported(&format!("{first}{second}")).1.warnings.concat();
        assert!(!warnings.contains("overflow"), "{warnings}");
    }
}
