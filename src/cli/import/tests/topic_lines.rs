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
fn only_the_topics_for_which_mosquitto_queues_nothing_are_best_effort() {
    for (general, topics, expected) in [
        ("", "topic a out\ntopic b out", [true, true]),
        ("max_queued_messages 100", "topic # out", [true, true]),
        ("upgrade_outgoing_qos true", "topic # out", [true, true]),
        ("", "topic a out\ntopic b out 1", [true, false]),
        ("", "topic # out\ntopic b out 1", [true, false]),
        ("", "topic a out\ntopic # out 1", [false, false]),
        ("queue_qos0_messages true", "topic # out", [false, false]),
    ] {
        let settings = settings_of(general, topics);
        let is_best_effort = |topic| {
            let mut rules = settings.bridges[0].out.iter();
            rules.find(|rule| tidegate_model::topic::matches(&rule.filter, topic)).unwrap().best_effort
        };
        assert_eq!(["a", "b"].map(is_best_effort), expected, "{general}: {topics}");
        assert_eq!(settings.limits.limits_of("$bridge/up").limits.overflow, Overflow::Reject);
    }
}

#[test]
fn the_advice_for_a_both_line_without_a_qos_keeps_its_inbound_direction() {
    let warnings = imported("connection up\naddress a.example\ntopic a both\n").0.report.warnings().concat();
    assert!(warnings.contains("`both 1`") && warnings.contains("`both 0`"), "{warnings}");
    assert!(!warnings.contains("`out "), "{warnings}");
}

#[test]
fn a_line_without_a_qos_is_said_to_queue() {
    for (line, is_warned_of) in [("topic a out", true), ("topic a out 0", false), ("topic a out 1", false)] {
        let import = imported(&format!("connection up\naddress a.example\n{line}\n")).0;
        assert_eq!(
            import.report.warnings().concat().contains("`out 0` for commands"),
            is_warned_of,
            "{line}"
        );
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
