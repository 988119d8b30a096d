//! Whom links tell how they and the gateway are.

use std::time::Duration;

use tidegate_bridge::presence::PresenceConfig;

use crate::tests::Case;

const BRIDGE: &str = "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = 'gw'\n";
const OUT: &str = "[[bridge.out]]\nfilter = '#'\n";

#[test]
fn the_link_of_the_fleet_gets_topics_with_the_name_of_the_gateway() {
    let settings = Case::new(&format!("[fleet]\nbridge = 'up'\nevery = '1m'\n{BRIDGE}{OUT}")).settings();
    let presence = PresenceConfig {
        online: "tidegate/gw/online".into(),
        health: Some("tidegate/gw/health".into()),
        every: Duration::from_secs(60),
    };
    assert_eq!(settings.bridges[0].presence, Some(presence));
    assert_eq!(Case::new(&format!("{BRIDGE}{OUT}")).settings().bridges[0].presence, None);
}

#[test]
fn each_of_several_central_brokers_hears_how_the_gateway_is() {
    let one =
        |name: &str, port| format!("[[bridge.upstream]]\nname = '{name}'\nurl = 'mqtt://127.0.0.1:{port}'\n");
    let bridge = BRIDGE.replace("url = 'mqtt://127.0.0.1:2'\n", "");
    let text = format!("[fleet]\nbridge = 'up'\nremote = 'see'\n{bridge}{}{}{OUT}", one("a", 2), one("b", 3));
    let links = Case::new(&text).settings().bridges;
    assert_eq!(links.len(), 2);
    for link in links {
        assert_eq!(link.presence.unwrap().online, "tidegate/gw/online");
        assert_eq!((link.inbound.len(), link.out.len()), (1, 2));
    }
}

#[test]
fn questions_come_down_only_where_they_are_let_in() {
    let rules = |remote: &str| {
        let text = format!("[fleet]\nbridge = 'up'\n{remote}\n{BRIDGE}{OUT}");
        let link = Case::new(&text).settings().bridges.remove(0);
        (link.inbound.iter().map(|rule| rule.remote_prefix.clone()).collect::<Vec<_>>(), link.out.len())
    };
    assert_eq!(rules(""), (vec![], 1));
    assert_eq!(rules("remote = 'see'"), (vec!["tidegate/gw/".to_owned()], 2));
    let error = Case::new(&format!("[fleet]\nremote = 'all'\n{BRIDGE}{OUT}")).load().unwrap_err();
    assert!(error.what.contains("\"see\""), "{}", error.what);
}

#[test]
fn a_link_tells_its_state_where_it_is_asked_to() {
    let told = |at: &str| {
        let text = format!("{BRIDGE}state_topic = 'site/up'\nstate_at = '{at}'\n{OUT}");
        let link = Case::new(&text).settings().bridges.remove(0);
        (link.own_state_topic.is_some(), link.presence.is_some())
    };
    assert_eq!([told("here"), told("upstream"), told("both")], [(true, false), (false, true), (true, true)]);
}

#[test]
fn a_local_state_topic_beyond_the_limits_on_topics_gets_a_warning() {
    for (topic, is_warned) in [("a/b/c", true), ("a/b", false), ("$SYS/broker/connection/x/state", false)] {
        let text = format!("limits.topic_levels_max = 2\n{BRIDGE}state_topic = '{topic}'\n{OUT}");
        let warnings = Case::new(&text).load().unwrap().warnings;
        assert_eq!(warnings.iter().any(|warning| warning.contains("state_topic")), is_warned, "{warnings:?}");
    }
}

#[test]
fn what_cannot_work_is_refused_with_its_remedy() {
    for (text, remedy) in [
        (format!("[fleet]\nbridge = 'other'\n{BRIDGE}{OUT}"), "known: up"),
        (format!("[fleet]\nbridge = 'up'\ntopic = 'a/#'\n{BRIDGE}{OUT}"), "cannot be a topic"),
        (format!("[fleet]\nbridge = 'up'\nevery = '1s'\n{BRIDGE}{OUT}"), "10s"),
        (format!("[fleet]\nbridge = 'up'\n{BRIDGE}gateway_id = 'a/b'\n{OUT}"), "gateway_id without /"),
        (
            format!("[fleet]\nbridge = 'up'\n{BRIDGE}state_topic = 'x'\nstate_at = 'both'\n{OUT}"),
            "only one will",
        ),
        (format!("{BRIDGE}state_at = 'both'\n{OUT}"), "set state_topic too"),
        (format!("{BRIDGE}state_topic = 'x'\nstate_at = 'there'\n{OUT}"), "\"upstream\""),
    ] {
        let error = Case::new(&text).load().unwrap_err();
        assert!(error.what.contains(remedy), "{text}: {}", error.what);
    }
}
