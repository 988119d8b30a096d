//! Bridges: derived values, checks, warnings, secrets.

use std::os::unix::fs::PermissionsExt;

use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::pack::PackConfig;
use tidegate_bridge::config::standbys::StandbyKind;
use tidegate_bridge::config::{LinkConfig, MqttVersion, Rule, TlsConfig};
use tidegate_model::Qos;

use super::Case;
use crate::effective_toml;

const BRIDGE: &str = "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = 'gw'\n";
const OUT: &str = "[[bridge.out]]\nfilter = '#'\n";

#[test]
fn a_budget_makes_the_keep_alive_auto_unless_it_is_set_or_the_bridge_speaks_stomp() {
    let budget = "budget = { bytes = '20MB' }\n";
    let stomp = BRIDGE.replace("mqtt:", "stomp:");
    for (text, expected) in [
        (format!("{BRIDGE}keep_alive = 'auto'\n{OUT}"), (true, 1160)),
        (format!("{BRIDGE}{budget}{OUT}"), (true, 1160)),
        (format!("{BRIDGE}{budget}keep_alive = '60s'\n{OUT}"), (false, 60)),
        (format!("{stomp}{budget}{OUT}remote_prefix = '/queue/'"), (false, 60)),
    ] {
        let link = &Case::new(&text).settings().bridges[0];
        assert_eq!((link.is_keep_alive_auto, link.keep_alive_secs), expected, "{text}");
    }
}

#[test]
fn a_backoff_max_that_is_set_holds_after_a_rejection_too() {
    for (key, millis) in [("", 900_000), ("backoff_max = '60s'\n", 60_000)] {
        let link = &Case::new(&format!("{BRIDGE}{key}{OUT}")).settings().bridges[0];
        assert_eq!((link.backoff_max_millis, link.rejected_backoff_millis), (60_000, millis));
    }
}

#[test]
fn a_bridge_is_its_defaults_and_what_is_said() {
    let text = "protocol = 4\nkeep_alive = '10s'\nwindow = 7\nca_file = 'ca.pem'\nack_timeout = '5s'\n[[bridge.out]]\n\
                filter = 'a/#'\nremote_prefix = 'x/'\nqos = 0\n[[bridge.in]]\nfilter = 'c'\nlocal_prefix = 'y/'\nretain = false\non_demand = true";
    let case = Case::new(&(BRIDGE.replace("mqtt:", "mqtts:") + text));
    let expected = LinkConfig {
        name: "up".into(),
        addresses: vec![Address { host: "127.0.0.1".into(), port: 2, tls: true }],
        protocol: MqttVersion::V4,
        client_id: "gw".into(),
        gateway_id: "gw".into(),
        keep_alive_secs: 10,
        window: 7,
        ack_timeout_millis: 5000,
        tls: Some(TlsConfig { ca_file: Some(case.path("ca.pem")), ..TlsConfig::default() }),
        out: vec![Rule {
            filter: "a/#".into(),
            remote_prefix: "x/".into(),
            qos: Qos::AtMostOnce,
            ..Rule::default()
        }],
        inbound: vec![Rule {
            filter: "c".into(),
            local_prefix: "y/".into(),
            retain: false,
            on_demand: true,
            ..Rule::default()
        }],
        ..LinkConfig::default()
    };
    assert_eq!(case.settings().bridges, [expected]);
}

#[test]
fn each_gateway_has_its_own_order_of_the_nodes_of_a_cluster() {
    let nodes = |gateway: &str, spread: bool| {
        let text = format!(
            "[[bridge]]\nname = 'up'\nurls = ['mqtt://a', 'mqtt://b', 'wss://c/x']\nclient_id = '{gateway}'\nspread = {spread}\n{OUT}"
        );
        let link = Case::new(&text).settings().bridges.remove(0);
        let url = |at: usize| link.url(at).unwrap();
        assert_eq!(link.standbys, if spread { StandbyKind::Cluster } else { StandbyKind::Unknown });
        [url(0), url(1), url(2)]
    };
    let listed = ["mqtt://a:1883", "mqtt://b:1883", "wss://c:443/x"];
    assert_eq!(nodes("gw", false), listed);
    let mut homes = std::collections::BTreeMap::<String, u32>::new();
    for gateway in 0..300 {
        let order = nodes(&format!("gateway-{gateway}"), true);
        assert!(listed.iter().all(|url| order.iter().any(|other| other == url)));
        *homes.entry(order[0].clone()).or_default() += 1;
    }
    assert!(homes.len() == 3 && homes.values().all(|count| (70..130).contains(count)), "{homes:?}");
}

#[test]
fn an_address_that_is_there_twice_counts_once_and_is_warned_of_at_its_line() {
    let urls = "urls = ['mqtt://a', 'mqtt://b', 'mqtt://A:1883', 'mqtt://a']\n";
    let plain = format!("[[bridge]]\nname = 'up'\nclient_id = 'gw'\n{urls}{OUT}");
    let list =
        format!("[[bridge]]\nname = 'up'\nclient_id = 'gw'\n[[bridge.upstream]]\nname = 'x'\n{urls}{OUT}");
    for (text, place) in
        [(plain, "t.toml:4: bridge[0].urls: "), (list, "t.toml:6: bridge[0].upstream[0].urls: ")]
    {
        let loaded = Case::new(&text).load().unwrap();
        let link = &loaded.settings.bridges[0];
        let urls: Vec<String> = (0..4).filter_map(|at| link.url(at)).collect();
        assert_eq!(urls, ["mqtt://a:1883", "mqtt://b:1883"]);
        let [warning] = &loaded.warnings[..] else { panic!("{:?}", loaded.warnings) };
        assert!(warning.contains(&format!("{place}mqtt://A:1883 is listed twice")), "{warning}");
    }
}

#[test]
fn all_bridges_of_a_gateway_mark_the_path_with_one_name() {
    let second = BRIDGE.replace("up", "b").replace("gw", "other") + OUT;
    let names = |text: &str| {
        let bridges = Case::new(text).settings().bridges;
        bridges.into_iter().map(|link| link.gateway_id).collect::<Vec<_>>()
    };
    assert_eq!(names(&format!("{BRIDGE}{OUT}{second}")), ["gw", "gw"]);
    assert_eq!(
        names(&format!(
            "{BRIDGE}{OUT}{}",
            second.replace("[[bridge.out]]", "gateway_id='g'\n[[bridge.out]]")
        )),
        ["g", "g"]
    );
}

#[test]
fn a_bridge_that_cannot_work_is_refused_at_its_line() {
    for (text, start) in [
        (BRIDGE.into(), "t.toml:1: bridge[0]: no rules"),
        (
            format!("{}{OUT}", BRIDGE.replace("name = 'up'", "")),
            "t.toml:1: bridge[0].name: is missing; give it a short name",
        ),
        (
            format!("{}{OUT}", BRIDGE.replace("client_id = 'gw'", "")),
            "t.toml:1: bridge[0].client_id: is missing",
        ),
        (format!("{}{OUT}", BRIDGE.replace("'up'", "'a b'")), "t.toml:2: bridge[0].name: `a b` must be"),
        (format!("{}{OUT}", BRIDGE.replace("url", "urls")), "t.toml:3: bridge[0].urls: invalid type: string"),
        (format!("{}{OUT}", BRIDGE.replace("mqtt:", "http:")), "t.toml:3: bridge[0].url: "),
        (
            format!("{BRIDGE}urls = ['mqtt://h']\n{OUT}"),
            "t.toml:5: bridge[0].urls: set `url` or `urls`, not both",
        ),
        (format!("{BRIDGE}protocol = 3\n{OUT}"), "t.toml:5: bridge[0].protocol: expected 5"),
        (
            format!("{BRIDGE}keep_alive = '0s'\n{OUT}"),
            "t.toml:5: bridge[0].keep_alive: expected 1s to 65535s, found 0ms",
        ),
        (
            format!("{BRIDGE}backoff_min = '2m'\n{OUT}"),
            "t.toml:1: bridge[0].backoff_max: must not be below backoff_min",
        ),
        (
            format!("{BRIDGE}state_topic = 'site/#'\n{OUT}"),
            "t.toml:5: bridge[0].state_topic: \"site/#\" cannot be a topic",
        ),
        (
            format!("{BRIDGE}state_topic = '$SYS/x'\n{OUT}"),
            "t.toml:5: bridge[0].state_topic: \"$SYS/x\" is reserved",
        ),
        (format!("{BRIDGE}[[bridge.out]]\n"), "t.toml:5: bridge[0].out[0].filter: is missing"),
        (
            format!("{BRIDGE}[[bridge.out]]\nfilter = ''\nlocal_prefix = 'a'"),
            "t.toml:6: bridge[0].out[0].filter: is missing",
        ),
        (
            format!("{BRIDGE}{OUT}remote_prefix = 'a/'\nremote_topic = 'b'"),
            "t.toml:8: bridge[0].out[0].remote_topic: is the whole topic at the central broker",
        ),
        (
            format!("{BRIDGE}{OUT}remote_topic = 'a/#'"),
            "t.toml:7: bridge[0].out[0].remote_topic: `a/#` is not a topic",
        ),
        (
            format!("{BRIDGE}{OUT}remote_topic = 'a/%x'"),
            "t.toml:7: bridge[0].out[0].remote_topic: %x is not a placeholder",
        ),
        (
            format!("{BRIDGE}protocol = 4\n{OUT}topic_property = 'topic'"),
            "t.toml:8: bridge[0].out[0].topic_property: MQTT 3.1.1 has no user properties",
        ),
        (format!("{BRIDGE}{OUT}qos = 3"), "t.toml:7: bridge[0].out[0].qos: expected 0 to 2, found 3"),
        (format!("{BRIDGE}{OUT}local_prefix = '+/'"), "t.toml:5: bridge[0].out[0]: local_prefix"),
        (
            format!("{BRIDGE}{OUT}[[bridge.in]]\nfilter = 'a'\n[[bridge.in]]\nfilter = '$SYS/#'"),
            "t.toml:9: bridge[0].in[1]: `$SYS/#` would write below $SYS: set another local_prefix",
        ),
        (
            format!("{BRIDGE}[[bridge.in]]\nfilter = 'jobs'\nlocal_prefix = '$queue/'\non_demand = true"),
            "t.toml:8: bridge[0].in[0].on_demand: a queue needs its messages even without a consumer",
        ),
        (
            format!("{BRIDGE}{}", OUT.repeat(257)),
            "t.toml:1: bridge[0]: bridge.out: 257 rules, at most 256 are allowed",
        ),
        (
            format!("{BRIDGE}ca_file = 'ca.pem'\n{OUT}"),
            "t.toml:1: bridge[0]: ca_file, cert_file, key_file, tls_version_min: no address uses TLS: write mqtts:// in `url`",
        ),
        (
            format!("{BRIDGE}protocol = 4\npassword = 'x'\n{OUT}"),
            "t.toml:6: bridge[0].password: MQTT 3.1.1 has no password without a user name: set `username`",
        ),
        (format!("{BRIDGE}{OUT}{BRIDGE}{OUT}"), "t.toml:8: bridge[1].name: another bridge is named \"up\""),
        (
            format!("{BRIDGE}{OUT}{}{OUT}", BRIDGE.replace("up", "b")),
            "t.toml:10: bridge[1].client_id: bridge \"up\" uses the same",
        ),
        (
            format!("{}{OUT}", BRIDGE.replace(":2'", ":1883'")),
            "t.toml:3: bridge[0].url: mqtt://127.0.0.1:1883 is a listener of this broker itself",
        ),
    ] {
        let said = Case::new(&text).complaint();
        assert!(said.starts_with(start), "{text}\n{said}");
    }
}

#[test]
fn a_password_that_every_user_can_read_is_warned_about_and_never_shown() {
    let case = Case::new(&format!("{BRIDGE}username = 'u'\npassword = 'hunter2'\n{OUT}"));
    let mode =
        |mode| std::fs::set_permissions(case.path("t.toml"), std::fs::Permissions::from_mode(mode)).unwrap();
    mode(0o644);
    let loaded = case.load().unwrap();
    let warnings = loaded.exposed_files(true);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("t.toml:6: the password of bridge \"up\""), "{warnings:?}");
    assert!(!loaded.exposed_files(false)[0].contains("chmod"));
    let shown = effective_toml(&loaded).unwrap();
    assert!(shown.contains("password = \"***\"") && !shown.contains("hunter2"), "{shown}");
    mode(0o640);
    assert_eq!(loaded.exposed_files(true), [""; 0]);
}

#[test]
fn files_that_are_not_there_and_passwords_in_the_clear_are_warned_about() {
    let text = format!("{BRIDGE}username = 'u'\npassword_file = 'pw'\n{OUT}")
        .replace("127.0.0.1", "broker.example.com");
    let warnings = Case::new(&text).load().unwrap().warnings;
    assert!(warnings[0].contains("pw cannot be found"), "{warnings:?}");
    assert!(warnings[1].contains("unencrypted"), "{warnings:?}");
}

#[test]
fn an_empty_filter_between_two_prefixes_is_one_topic() {
    let text = format!("{BRIDGE}[[bridge.out]]\nfilter = ''\nlocal_prefix = 'a'\nremote_prefix = 'b'");
    let rule = Case::new(&text).settings().bridges[0].out[0].clone();
    assert_eq!((&*rule.filter, &*rule.local_prefix, &*rule.remote_prefix), ("", "a", "b"));
}

#[test]
fn signatures_in_addresses_are_hidden_like_passwords() {
    let text = BRIDGE.replace("mqtt://127.0.0.1:2", "wss://center/mqtt?sig=hunter2");
    let shown = effective_toml(&Case::new(&(text + OUT)).load().unwrap()).unwrap();
    assert!(shown.contains("\"wss://center/mqtt?***\"") && !shown.contains("hunter2"), "{shown}");
}

fn packing(url: &str, keys: &str) -> String {
    format!(
        "[[bridge]]\nname = 'up'\nurl = '{url}'\nclient_id = 'gw'\n{keys}\n[[bridge.out]]\nfilter = '#'\nremote_prefix = 'sites/17/'\n"
    )
}

#[test]
fn a_pack_has_its_defaults_placeholders_and_flags_and_is_printed_as_it_loads() {
    let case = Case::new(&packing("mqtt://h", "gateway_id = '17'\npack = { topic = 'sites/%g/pack' }"));
    let expected =
        PackConfig { topic: "sites/17/pack".into(), within_millis: 0, bytes_max: 32 << 10, receipts: true };
    assert_eq!(case.settings().bridges[0].pack.as_ref(), Some(&expected));
    let loaded = case.set("bridge.up.pack.within=10s").set("bridge[0].pack.bytes_max=5000").load().unwrap();
    let expected = PackConfig { within_millis: 10_000, bytes_max: 5_000, ..expected };
    assert_eq!(loaded.settings.bridges[0].pack, Some(expected));
    assert_eq!(Case::new(&effective_toml(&loaded).unwrap()).settings(), loaded.settings);
    assert!(!loaded.warnings.concat().contains("packed"));
}

#[test]
fn an_overlap_with_mqtt_311_is_warned_of_unless_it_only_brings_packs() {
    let warnings = |before: &str, protocol: u8| {
        let text =
            format!("{before}{BRIDGE}protocol = {protocol}\n{OUT}[[bridge.in]]\nfilter = 'sites/+/pack'");
        Case::new(&text).load().unwrap().warnings.concat()
    };
    assert!(warnings("", 4).contains("local subscribers get them twice"));
    assert!(!warnings("", 5).contains("twice"));
    assert!(!warnings("[[unpack]]\nfilter = 'sites/+/pack'\n", 4).contains("twice"));
}

#[test]
fn a_pack_that_cannot_work_is_refused_at_its_key() {
    for (url, keys, told) in [
        ("mqtt://h", "pack = { within = '1s' }", "pack.topic: is missing"),
        ("mqtt://h", "pack = { topic = 'pack' }", "pack.topic: `pack` has no parent"),
        ("mqtt://h", "pack = { topic = '/pack' }", "pack.topic: `/pack` has no parent"),
        ("mqtt://h", "pack = { topic = '$aws/pack' }", "begins with $"),
        ("mqtt://h", "pack = { topic = 'a/+/pack' }", "pack.topic: must be a topic"),
        ("mqtt://h", "pack = { topic = 'a/pack', within = '2h' }", "pack.within"),
        ("mqtt://h", "pack = { topic = 'a/pack', bytes_max = '1MiB' }", "pack.bytes_max"),
        ("mqtt://h", "pack = { topic = 'a/pack', withn = '1s' }", "within"),
        ("mqtt://h", "pack = true", "[bridge.pack]"),
        ("nats://h", "pack = { topic = 'a/pack' }", "only MQTT bridges"),
    ] {
        let complaint = Case::new(&packing(url, keys)).complaint();
        assert!(complaint.contains(told), "{keys}: {complaint}");
    }
}

#[test]
fn a_budget_is_read_as_carriers_count_and_is_printed_as_it_loads() {
    for (written, bytes) in
        [("20MB", 20_000_000), ("1.5 GB", 1_500_000_000), ("500kb", 500_000), ("1MiB", 1 << 20)]
    {
        let loaded =
            Case::new(&packing("mqtt://h", &format!("budget = {{ bytes = '{written}' }}"))).load().unwrap();
        assert_eq!(loaded.settings.bridges[0].budget.map(|it| (it.bytes, it.renews)), Some((bytes, 1)));
        assert_eq!(Case::new(&effective_toml(&loaded).unwrap()).settings(), loaded.settings);
    }
}

#[test]
fn a_budget_that_cannot_be_meant_is_refused_at_its_key() {
    for (budget, told) in [
        ("{ renews = 3 }", "budget.bytes: is missing"),
        ("{ bytes = 20 }", "such as \"500kB\", \"20MB\""),
        ("{ bytes = '20' }", "such as \"500kB\", \"20MB\""),
        ("{ bytes = '20kB' }", "budget.bytes: expected 100kB to 10TB, found 20kB"),
        ("{ bytes = '20MB', renews = 32 }", "budget.renews: expected 1 to 31, found 32"),
        ("{ bytes = '20MB', renews = 0 }", "budget.renews: expected 1 to 31"),
        ("{ bytes = '20MB', renew = 2 }", "renews"),
        ("'20MB'", "[bridge.budget]"),
        ("{ bytes = '20MB', unmetered = ['eth0', 'a b'] }", "\"a b\" is not a network interface name"),
        ("{ unmetered = ['eth0'] }", "budget.bytes: is missing"),
    ] {
        let complaint = Case::new(&packing("mqtt://h", &format!("budget = {budget}"))).complaint();
        assert!(complaint.contains(told), "{budget}: {complaint}");
    }
}

#[test]
fn a_missing_unmetered_interface_and_a_hold_without_low_priority_get_warnings() {
    let budget = "budget = { bytes = '20MB', unmetered = ['lo', 'missing0'], hold_low = true }";
    let loaded = Case::new(&packing("mqtt://h", budget)).load().unwrap();
    let link = &loaded.settings.bridges[0];
    assert!(link.is_unmetered("lo") && !link.is_unmetered("wwan0") && link.hold_low);
    assert_eq!(Case::new(&effective_toml(&loaded).unwrap()).settings(), loaded.settings);

    let told = |text: &str| loaded.warnings.iter().filter(|warning| warning.contains(text)).count();
    assert_eq!([told("unmetered names"), told("names missing0"), told("hold_low holds no")], [1; 3]);
}

#[test]
fn a_pack_topic_beside_all_rules_gets_a_warning() {
    let loaded = Case::new(&packing("mqtt://h", "pack = { topic = 'site/17/pack' }")).load().unwrap();
    assert!(loaded.warnings.concat().contains("no out rule forwards to a topic below site/17/"));
}

#[test]
fn exclude_takes_placeholders_and_a_bad_filter_is_named_with_its_own_line() {
    let case = |last: &str| Case::new(&format!("{BRIDGE}exclude = [\n  'a/#',\n  {last},\n]\n{OUT}"));
    assert_eq!(case("'%h/+'").machine("pump", "").settings().bridges[0].exclude, ["a/#", "pump/+"]);
    for bad in ["''", "'a/#/b'", "'a+'", "'$share/group/a'"] {
        let said = case(bad).complaint();
        assert!(said.starts_with("t.toml:7: bridge[0].exclude: the filter"), "{said}");
    }
    let said = case("'b'").set("bridge.up.exclude=a+").complaint();
    assert!(said.starts_with("flag "), "{said}");
    let said = case(&["'b'"; 256].join(",")).complaint();
    assert!(said.starts_with("t.toml:5: ") && said.contains("at most 256"), "{said}");
    assert!(case("'b/*'").load().unwrap().warnings.concat().contains("* is not a wildcard"));
}

#[test]
fn legacy_certificates_need_a_ca_file() {
    let said = Case::new(&format!("{BRIDGE}legacy_certificates = true\n{OUT}")).complaint();
    assert!(said.contains("bridge[0].legacy_certificates: never applies to the system's CAs"), "{said}");
}
