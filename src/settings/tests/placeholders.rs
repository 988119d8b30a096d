//! One configuration for many gateways: names of the machine in identifiers, topics and files.

use std::path::Path;

use super::Case;
use crate::{effective_toml, keys, placeholders};

const MACHINE: &str = "0123456789abcdef0123456789abcdef";
const SHARED: &str = "\
[[listener]]\nurl = 'mqtts://127.0.0.1'\ncert_file = '/c/%h.pem'\nkey_file = '/c/%m.key'\n[store]\ndata_dir = '/data/%h'\n\
[[queue_def]]\nname = 'q'\nbind = ['a/%h', 'b']\n\
[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = 'gw-%g'\nusername = '%h'\nstate_topic = 'up/%g'\n\
password_command = ['true']\n\
[[bridge.out]]\nfilter = '#'\nremote_prefix = 'sites/%g/'\n[[bridge.in]]\nfilter = 'all/%h/#'\n";

#[test]
fn one_configuration_gives_each_gateway_its_own_names() {
    for host in ["pump-1", "pump-2"] {
        let settings = Case::new(SHARED).machine(host, MACHINE).settings();
        let link = &settings.bridges[0];
        assert_eq!(link.client_id, format!("gw-{host}"));
        assert_eq!(link.username.as_deref(), Some(host));
        assert_eq!(link.out[0].remote_prefix, format!("sites/{host}/"));
        assert_eq!(link.inbound[0].filter, format!("all/{host}/#"));
        assert_eq!(link.own_state_topic, Some(format!("up/{host}")));
        assert_eq!(settings.data_dir, Path::new("/data").join(host));
        assert_eq!(*settings.limits.queue_defs[0].bind, [format!("a/{host}").into(), "b".into()]);
        let tls = settings.listeners[0].tls.as_ref().unwrap();
        assert_eq!(tls.key_file, Path::new("/c").join(format!("{MACHINE}.key")));
    }
}

#[test]
fn the_gateway_id_takes_the_place_of_the_host_name_for_all_bridges() {
    let with_id = SHARED.replace("name = 'up'", "name = 'up'\ngateway_id = 'site-%h'");
    let second = "[[bridge]]\nname = 'b'\nurl = 'mqtt://127.0.0.1:3'\nclient_id = '%g'\n[[bridge.out]]\nfilter = '#'\n";
    let bridges = Case::new(&(with_id + second)).machine("localhost.x", MACHINE).complaint();
    assert!(
        bridges.starts_with("t.toml:12: bridge[0].gateway_id: %h: this machine has no name"),
        "{bridges}"
    );
    let with_id = SHARED.replace("%h", "x").replace("name = 'up'", "name = 'up'\ngateway_id = 'site-7'");
    let bridges = Case::new(&(with_id + second)).machine("localhost", MACHINE).settings().bridges;
    let ids: Vec<&str> = bridges.iter().map(|link| &*link.client_id).collect();
    assert_eq!(ids, ["gw-site-7", "site-7"]);
    let empty = Case::new(SHARED).machine("a", MACHINE).variable("TIDEGATE__BRIDGE__UP__GATEWAY_ID", "");
    let said = empty.complaint();
    let place = "%g: gateway_id is empty (environment variable TIDEGATE__BRIDGE__UP__GATEWAY_ID)";
    assert!(said.contains(place), "{said}");
    let itself = SHARED.replace("name = 'up'", "name = 'up'\ngateway_id = '%g'");
    assert!(Case::new(&itself).machine("a", MACHINE).complaint().contains("cannot contain %g"));
}

#[test]
fn a_name_that_many_machines_have_is_refused_or_warned_about() {
    let bridge = |id: &str| {
        format!(
            "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = '{id}'\n[[bridge.out]]\nfilter = '#'\n"
        )
    };
    for (id, host, machine, said) in [
        (
            "%h",
            "localhost",
            MACHINE,
            "t.toml:4: bridge[0].client_id: %h: this machine has no name of its own",
        ),
        ("%g", "", MACHINE, "t.toml:4: bridge[0].client_id: %g: this machine has no name of its own"),
        ("%m", "a", "uninitialized\n", "t.toml:4: bridge[0].client_id: %m: this machine has no id yet"),
        ("gw-%hostname", "a", MACHINE, "t.toml:4: bridge[0].client_id: %hostname is not a placeholder"),
    ] {
        let found = Case::new(&bridge(id)).machine(host, machine).complaint();
        assert!(found.starts_with(said), "{found}");
    }
    assert!(Case::new(&bridge("plain")).machine("localhost", "").load().is_ok(), "nobody asked for a name");
    let warnings = Case::new(&bridge("%h")).machine("raspberrypi", MACHINE).load().unwrap().warnings;
    assert!(
        warnings.iter().any(|warning| warning.contains("like every machine from the same image")),
        "{warnings:?}"
    );
}

#[test]
fn a_percent_sign_that_was_released_as_one_stays_one() {
    let text = "[access]\nresponse_information = 'r/%u/%c'\n[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = '100%'\n\
                username = 'hub/x%2Fy'\npassword = '%h%x'\n[[bridge.out]]\nfilter = 'load/%/#'\n";
    let settings = Case::new(text).settings();
    let link = &settings.bridges[0];
    assert_eq!(settings.access.response_information.as_deref(), Some("r/%u/%c"));
    assert_eq!((&*link.client_id, link.username.as_deref()), ("100%", Some("hub/x%2Fy")));
    assert_eq!((&*link.password.as_ref().unwrap().0, &*link.out[0].filter), ("%h%x", "load/%/#"));
}

#[test]
fn what_check_prints_means_the_same_on_every_machine() {
    let text = SHARED.replace("'gw-%g'", "'%%h %%%%'");
    let loaded = Case::new(&text).machine("pump-1", MACHINE).load().unwrap();
    assert_eq!(loaded.settings.bridges[0].client_id, "%h %%");
    let again = Case::new(&effective_toml(&loaded).unwrap()).machine("other", MACHINE).settings();
    assert_eq!(again, loaded.settings);
}

#[test]
fn one_topic_for_many_holds_names_of_the_machine_and_later_the_topic() {
    let text = SHARED
        .replace("remote_prefix = 'sites/%g/'", "remote_topic = 'site/%g/%t/%%t/%2F'")
        .replace("client_id = 'gw-%g'", "client_id = 'x'\ngateway_id = '50%%'");
    let loaded = Case::new(&text).machine("pump-1", MACHINE).load().unwrap();
    let topic = loaded.settings.bridges[0].out[0].remote_topic.clone().unwrap();
    assert_eq!(topic.fill("a/b"), "site/50%/a%2Fb/%t/%2F");
    let again = Case::new(&effective_toml(&loaded).unwrap()).machine("other", MACHINE).settings();
    assert_eq!(again, loaded.settings);
}

#[test]
fn every_key_that_holds_placeholders_exists_and_every_file_does_hold_them() {
    let sections =
        keys::section("").unwrap().keys().iter().copied().chain(["bridge.out", "bridge.in", "bridge.pack"]);
    let all: Vec<String> = sections
        .flat_map(|section| {
            keys::section(section).unwrap().keys().iter().map(move |key| format!("{section}.{key}"))
        })
        .collect();
    assert_eq!(all.iter().filter(|key| placeholders::are_in(key)).count(), placeholders::KEYS.len());
    let forgotten: Vec<_> = all
        .iter()
        .filter(|key| ["_file", ".file", "_prefix", "_dir"].iter().any(|end| key.ends_with(end)))
        .filter(|key| !placeholders::are_in(key))
        .collect();
    assert!(forgotten.is_empty(), "{forgotten:?}");
}

#[test]
fn a_rule_that_falls_back_to_the_host_name_beside_a_literal_prefix_is_warned_about() {
    let bridge = |name: &str| {
        format!("[[bridge]]\nname = '{name}'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = '{name}'\n")
    };
    let out = |prefix: &str| format!("[[bridge.out]]\nfilter = 'a/#'\nremote_prefix = '{prefix}'\n");
    let warnings = |parts: &[&str]| {
        let mut all =
            Case::new(&(bridge("a") + &parts.concat())).machine("pi-1", MACHINE).load().unwrap().warnings;
        all.retain(|warning| warning.contains("%g is the host name"));
        all
    };
    let recipe = &*out("%g/");
    let literal = &*out("site-7/");
    let [said] = warnings(&[recipe, recipe, literal]).try_into().unwrap();
    assert!(said.contains("t.toml:7: bridge[0].out[0].remote_prefix: "), "{said}");
    assert!(["\"pi-1\"", "\"site-7/\"", "gateway_id"].iter().all(|part| said.contains(part)), "{said}");
    for (parts, count) in [
        (&[literal, &recipe.replace(".out", ".in")][..], 1),
        (&[literal, "[[bridge.out]]\nfilter = 'b'\nremote_topic = '%t/%g'"], 1),
        (&[recipe, &out("pi-17/")], 1),
        (&[recipe, literal, &bridge("b"), literal, recipe], 2),
        (&["gateway_id = 'site-7'\n", recipe, literal], 0),
        (&[recipe, literal, &bridge("b"), "gateway_id = 'site-7'\n", recipe], 0),
        (&[recipe, &bridge("b"), literal], 0),
        (&[&out("%h/"), &out("%%g/"), literal], 0),
        (&[recipe, &out(""), &out("%m/"), &out("sites/pi-1/")], 0),
    ] {
        assert_eq!(warnings(parts).len(), count, "{parts:?}");
    }
}
