//! Several central brokers for one bridge.

use tidegate_bridge::config::standbys::StandbyKind;
use tidegate_bridge::targets::sharding::shares;
use tidegate_model::bridge::placement::KeyLevels;

use crate::effective_toml;
use crate::tests::Case;

const BRIDGE: &str = "[[bridge]]\nname = 'dc'\nclient_id = 'gw'\n";
const TWO: &str = "[[bridge.upstream]]\nname = 'a'\nurl = 'mqtt://127.0.0.1:2'\n[[bridge.upstream]]\nname = 'b'\n\
                   url = 'mqtt://127.0.0.1:3'\nweight = 3\n";
const OUT: &str = "[[bridge.out]]\nfilter = '#'\n";

#[test]
fn each_central_broker_gets_a_link_with_its_part_of_the_bounds() {
    let text = format!(
        "{BRIDGE}inbound_window = 9\nrate_max = 50\nstate_topic = 'up'\n{TWO}{OUT}key = [2, 4]\nmasters = 2"
    );
    let case = Case::new(&text);
    let links = case.settings().bridges;
    let names: Vec<_> = links.iter().map(|link| (&*link.name, &*link.client_id, link.bridge())).collect();
    assert_eq!(names, [("dc/a", "gw-a", "dc"), ("dc/b", "gw-b", "dc")]);
    assert_eq!((links[1].inbound_window, links[1].rate_max), (4, Some(25)));
    assert_eq!(links[1].own_state_topic.as_deref(), Some("up/b"));
    assert_eq!((links[1].upstream.as_ref().unwrap().weight, links[0].gateway_id.as_str()), (3, "gw"));
    assert_eq!((&links[0].out[0].key, links[0].out[0].masters), (&KeyLevels::These(vec![2, 4]), 2));
    // Each stands in for the other.
    let ports = |at: usize| links[at].addresses.iter().map(|address| address.port).collect::<Vec<_>>();
    assert_eq!((ports(0), ports(1), links[0].standbys), (vec![2, 3], vec![3, 2], StandbyKind::OtherShards));
    // What is shown can be read again.
    let shown = effective_toml(&case.load().unwrap()).unwrap();
    assert_eq!(Case::new(&shown).settings().bridges, links, "{shown}");
}

#[test]
fn a_list_of_central_brokers_that_cannot_work_is_refused_at_its_line() {
    let broker = |name: &str, rest: &str| format!("[[bridge.upstream]]\nname = '{name}'\n{rest}\n");
    for (text, start) in [
        (format!("{BRIDGE}url = 'mqtt://h'\n{TWO}{OUT}"), "t.toml:5: bridge[0].upstream: set `url` or"),
        (
            format!("{BRIDGE}{}{OUT}", broker("", "url = 'mqtt://h'")),
            "t.toml:5: bridge[0].upstream[0].name: is missing",
        ),
        (
            format!("{BRIDGE}{}{OUT}", broker("a/b", "url = 'mqtt://h'")),
            "t.toml:5: bridge[0].upstream[0].name: `a/b` must be 1 to 64",
        ),
        (format!("{BRIDGE}{}{OUT}", broker("a", "")), "t.toml:4: bridge[0].upstream[0].url: is missing"),
        (
            format!("{BRIDGE}{}{OUT}", broker("a", "url = 'mqtt://h'\nweight = 101")),
            "t.toml:7: bridge[0].upstream[0].weight: expected 0 to 100, found 101",
        ),
        (
            format!("{BRIDGE}{}{OUT}", broker("a", "url = 'mqtt://h'\nweight = 0")),
            "t.toml:4: bridge[0].upstream: every central broker has the weight 0",
        ),
        (
            format!("{BRIDGE}{TWO}{}{OUT}", broker("a", "url = 'mqtt://h'")),
            "t.toml:12: bridge[0].upstream[2].name: another central broker is named \"a\"",
        ),
        (
            format!("{BRIDGE}{TWO}{}{OUT}", broker("c", "url = 'mqtt://127.0.0.1:3'")),
            "t.toml:13: bridge[0].upstream[2].url: mqtt://127.0.0.1:3 is central broker \"b\" already",
        ),
        (
            format!("{BRIDGE}mark_path = false\n{TWO}{OUT}[[bridge.in]]\nfilter = 'cmd/#'"),
            "t.toml:4: bridge[0].mark_path: `out` and `in` rules overlap",
        ),
        (
            format!("{BRIDGE}{}{OUT}", TWO.replace(":3'", ":1883'")),
            "t.toml:9: bridge[0].upstream[1].url: mqtt://127.0.0.1:1883 is a listener of this broker itself",
        ),
        (format!("{BRIDGE}{TWO}{OUT}key = 0"), "t.toml:13: bridge[0].out[0].key: expected 1 to 16, found 0"),
        (format!("{BRIDGE}{TWO}{OUT}masters = 17"), "t.toml:13: bridge[0].out[0].masters: expected 1 to 16"),
        (
            format!("{BRIDGE}url = 'mqtt://h'\n{OUT}masters = 2"),
            "t.toml:7: bridge[0].out[0].masters: chooses among several central brokers",
        ),
        (
            format!("{BRIDGE}url = 'mqtt://h'\n{OUT}{BRIDGE}{TWO}{OUT}"),
            "t.toml:8: bridge[1].name: another bridge is named \"dc\"",
        ),
    ] {
        let said = Case::new(&text).complaint();
        assert!(said.starts_with(start), "{text}\n{said}");
    }
}

#[test]
fn central_brokers_behind_one_web_server_are_told_apart_by_their_paths() {
    let broker =
        |name: &str, path: &str| format!("[[bridge.upstream]]\nname = '{name}'\nurl = 'wss://h/{path}'\n");
    let case = |path: &str| Case::new(&format!("{BRIDGE}{}{}{OUT}", broker("a", "one"), broker("b", path)));
    let links = case("two").settings().bridges;
    let urls = [links[0].url(0), links[0].url(1)].map(Option::unwrap);
    assert_eq!(urls, ["wss://h:443/one", "wss://h:443/two"]);
    assert_eq!(shares(&links)[0].1[0].backups, ["b"]);
    let said = case("one").complaint();
    assert!(said.contains("wss://h:443/one is central broker \"a\" already"), "{said}");
}

#[test]
fn what_is_probably_not_meant_is_warned_of() {
    let rules = "[[bridge.out]]\nfilter = 'sensors/#'\nremote_prefix = 'sites/17/'\nkey = 2\n[[bridge.out]]\nfilter = 'spBv1.0/#'\nkeep_qos0 = true\n\
                 [[bridge.in]]\nfilter = 'sites/17/#'";
    let warnings = Case::new(&format!("{BRIDGE}{TWO}{rules}")).load().unwrap().warnings;
    let parts =
        ["set key = [2, 4]", "rules overlap", "everything of sites/17/sensors/# goes to one central broker"];
    assert_eq!(warnings.len(), parts.len(), "{warnings:?}");
    for (warning, part) in warnings.iter().zip(parts) {
        assert!(warning.starts_with("bridge \"dc\": ") && warning.contains(part), "{warning}");
    }
    assert_eq!(Case::new(&format!("{BRIDGE}{TWO}{OUT}")).load().unwrap().warnings, [""; 0]);
}

#[test]
fn rules_that_drop_or_reorder_sparkplug_messages_are_warned_of() {
    const ONE: &str = "url = 'mqtt://h'\n";
    const LIVE: &str = "url = 'mqtt://h'\nlive_first = true\n";
    let kept =
        |filter: &str, more: &str| format!("[[bridge.out]]\nfilter = '{filter}'\nkeep_qos0 = true\n{more}\n");
    let plain = |filter: &str| format!("[[bridge.out]]\nfilter = '{filter}'\n");
    let all = "spBv1.0/#";
    for (brokers, rules, expected) in [
        (ONE, kept(all, ""), None),
        (ONE, plain("#"), None),
        (ONE, plain("spBv1.0/STATE/#") + &plain("spBv1.0/+/NCMD/#"), None),
        (ONE, plain(all), Some("set keep_qos0 = true in the rule for spBv1.0/#")),
        (ONE, plain("#") + "local_prefix = 'a/spBv1.0/'", Some("in the rule for a/spBv1.0/#")),
        (ONE, plain("#") + &kept(all, ""), Some("in the rule for #")),
        (ONE, kept(all, "priority = 'high'") + &plain("#"), None),
        (ONE, kept("spBv1.0/+/NDEATH/#", "priority = 'high'") + &kept("#", ""), Some("priorities")),
        (LIVE, kept(all, ""), Some("live_first reorders")),
        (LIVE, kept(all, "priority = 'high'"), None),
        (TWO, kept(all, "key = [2, 4]"), None),
        (TWO, kept(all, "remote_prefix = 'site/'\nkey = [2, 4]"), Some("set key = [3, 5]")),
    ] {
        let mut warnings = Case::new(&format!("{BRIDGE}{brokers}{rules}")).warnings();
        // A covered rule has its own warning, whatever its topics are.
        warnings.retain(|warning| !warning.contains("the earlier rule"));
        let is_right = warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part));
        assert!(is_right && warnings.len() == expected.iter().len(), "{rules}: {warnings:?}");
    }
}

#[test]
fn a_rule_that_omits_keep_qos0_takes_it_from_the_next_rule_that_covers_it() {
    for (above, expected) in [
        ("{ filter = '+/alarms/#', priority = 'high' }", &[true][..]),
        ("{ filter = 'b', local_prefix = 'a/' }, { filter = 'a/#', time_property = 't' }", &[true, true]),
        ("{ filter = 'a/b' }, { filter = 'a/#', keep_qos0 = false }", &[false, false]),
        ("{ filter = 'a/#', keep_qos0 = false }, { filter = 'a/b' }", &[false, true]),
        ("{ filter = 'a/b' }, { filter = 'a/#', qos = 0 }", &[false, false]),
        ("{ filter = '$SYS/#' }", &[false]),
        ("{ filter = 'jobs', local_prefix = '$queue/' }", &[false]),
    ] {
        let rules = format!("url = 'mqtt://h'\nout = [{above}, {{ filter = '#', keep_qos0 = true }}]");
        let settings = Case::new(&format!("{BRIDGE}{rules}")).settings();
        let keeps: Vec<bool> = settings.bridges[0].out.iter().map(|rule| rule.keep_qos0).collect();
        assert_eq!(&keeps[..expected.len()], expected, "{above}");
    }
}

#[test]
fn keep_qos0_is_refused_beside_qos_0() {
    let rule = "url = 'mqtt://h'\n[[bridge.out]]\nfilter = '#'\nqos = 0\nkeep_qos0 = true";
    let said = Case::new(&format!("{BRIDGE}{rule}")).complaint();
    assert!(said.contains("out[0].keep_qos0") && said.contains("Set `qos = 1`"), "{said}");
}
