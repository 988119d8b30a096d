//! The keys for time and ID, on a bridge and on its rules.

use super::Case;
use crate::effective_toml;

const BRIDGE: &str = "[[bridge]]\nname = 'up'\nurl = 'mqtt://127.0.0.1:2'\nclient_id = 'gw'\n";

/// The three names of each `out` rule, with `-` for none.
fn names(case: &Case) -> Vec<String> {
    let rules = case.settings().bridges.remove(0).out;
    let all = rules.into_iter().map(|rule| rule.stamps);
    all.map(|it| {
        [it.time_property, it.id_property, it.time_field].map(|name| name.unwrap_or("-".into())).join(" ")
    })
    .collect()
}

#[test]
fn a_key_of_the_bridge_holds_for_each_rule_without_its_own() {
    let case = Case::new(&format!(
        "{BRIDGE}time_property = 'time'\nid_property = 'id'\ntime_field = 'ts'\n\
         out = [{{ filter = 'a' }}, {{ filter = 'b', id_property = 'own' }},
                {{ filter = 'relayed/#', time_property = '', id_property = '', time_field = '' }}]"
    ));
    let expected = ["time id ts", "time own ts", "- - -"];
    assert_eq!(names(&case), expected);
    assert_eq!(names(&Case::new(&effective_toml(&case.load().unwrap()).unwrap())), expected);
}

#[test]
fn a_file_in_conf_d_adds_the_keys_to_the_rules_of_the_main_file() {
    let case = Case::new(&format!("{BRIDGE}time_field = 'ts'\nout = [{{ filter = '#' }}]"))
        .file("conf.d/record.toml", "[[bridge]]\nname = 'up'\nid_property = 'id'\ntime_field = ''");
    assert_eq!(names(&case), ["- id -"]);
}

#[test]
fn a_name_that_cannot_work_is_refused_where_it_is_written() {
    for (keys, place) in [
        ("id_property = 'id'\nout = [{ filter = 'a' }]", "t.toml:6"),
        ("id_property = 'id'\nout = [{ filter = 'a', id_property = 'own' }]", "t.toml:7"),
    ] {
        let error = Case::new(&format!("{BRIDGE}protocol = 4\n{keys}")).complaint();
        assert!(error.contains(place) && error.contains("protocol = 5"), "{keys}: {error}");
    }
}

#[test]
fn a_key_that_no_rule_inherits_gets_a_warning() {
    for (rules, is_ineffective) in [
        ("in = [{ filter = 'a' }]", true),
        ("out = [{ filter = 'a', time_field = '' }]", true),
        ("out = [{ filter = 'a', time_field = '' }, { filter = 'b' }]", false),
    ] {
        let warnings = Case::new(&format!("{BRIDGE}time_field = 'ts'\n{rules}")).load().unwrap().warnings;
        let is_it = |warning: &String| warning.contains("t.toml:5") && warning.contains("has no effect");
        assert_eq!(warnings.iter().any(is_it), is_ineffective, "{rules}: {warnings:?}");
    }
}
