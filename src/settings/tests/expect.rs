//! `[[expect]]`: its mistakes, and the devices that it names.

use std::time::Duration;

use tidegate_model::expected::{DEVICES_MAX, ExpectedDevice, NameKind};

use super::Case;
use crate::effective_toml;

/// Of the password "secret".
const HASH: &str = "$7$101$AeqTvLxu0XvZ6CYy$nEQoRCXQaWLx+aYouLLoHdxpTWxsgpRG+4syE94y5OYzHee8c4p6ARvWtEqxrFe1rrS9wY2I4Gcw7HewuYmgQQ==";

/// The devices and the warnings of these rules, with a password file that has these users.
fn roster(rules: &str, users: &[&str]) -> (Vec<ExpectedDevice>, Vec<String>) {
    let passwords: String = users.iter().map(|user| format!("{user}:{HASH}\n")).collect();
    let case = Case::new(&format!("{rules}\n[access]\npassword_file = 'users'")).file("users", &passwords);
    let settings = case.settings();
    let access = settings.read_access().unwrap();
    (settings.expected_devices(&access), settings.access_warnings(&access))
}

#[test]
fn each_rule_counts_unless_an_earlier_one_has_the_same_name_and_filter() {
    let rules = "expect = [{ user = 'freezer-2', within = '1h', filter = 'freezer-2/temp' },
        { user = 'freezer-*', within = '15m', filter = '%u/temp', state_topic = 'alive/%u' },
        { client = ['pump', 'freezer-1'], within = '1s', state_topic = 'seen/%c' },
        { client = 'pump', within = '2s' }]";
    let (devices, warnings) = roster(rules, &["freezer-1", "freezer-2", "till"]);
    let device =
        |name: &str, kind, seconds, filter: Option<&str>, state_topic: Option<&str>| ExpectedDevice {
            name: name.into(),
            kind,
            within: Duration::from_secs(seconds),
            filter: filter.map(Box::from),
            state_topic: state_topic.map(Box::from),
        };
    let expected = [
        device("freezer-2", NameKind::User, 3600, Some("freezer-2/temp"), None),
        device("freezer-1", NameKind::User, 900, Some("freezer-1/temp"), Some("alive/freezer-1")),
        device("pump", NameKind::Client, 1, None, Some("seen/pump")),
        device("freezer-1", NameKind::Client, 1, None, Some("seen/freezer-1")),
    ];
    assert_eq!(devices, expected);
    assert!(matches!(&warnings[..], [one] if one.contains("\"pump\" has no effect")), "{warnings:?}");

    let loaded = Case::new(rules).load().unwrap();
    assert_eq!(Case::new(&effective_toml(&loaded).unwrap()).settings().expect, loaded.settings.expect);
}

#[test]
fn a_user_without_a_password_is_expected_only_where_it_can_log_in() {
    let rule = "[[expect]]\nuser = ['gone', 'x*']\nwithin = '1m'\n";
    let (devices, warnings) = roster(rule, &["ann"]);
    assert!(devices.is_empty());
    assert_eq!(warnings.iter().filter(|warning| warning.contains("matches nobody")).count(), 2);

    let trusting = "[[listener]]\nurl = 'mqtt://127.0.0.1'\nallow_anonymous = true\ntrust_user_names = true";
    let (devices, _) = roster(&format!("{rule}{trusting}"), &["ann"]);
    assert_eq!(devices.len(), 1);
}

#[test]
fn a_deleted_user_is_not_expected_even_where_users_need_no_password() {
    let text = "expect = [{ user = ['gone', 'g*', 'other'], within = '1m' }]
        listener = [{ url = 'mqtt://127.0.0.1', allow_anonymous = true, trust_user_names = true }]
        access = { password_file = 'users' }";
    let case = Case::new(text).file("users", "gone:!\n");
    let settings = case.settings();
    let devices = settings.expected_devices(&settings.read_access().unwrap());
    assert_eq!(devices.iter().map(|device| &*device.name).collect::<Vec<_>>(), ["other"]);
}

#[test]
fn a_device_gets_no_state_topic_that_is_invalid_or_taken() {
    let rules = "expect = [{ client = ['a/b', 'a+', '$SYS', 'a'], within = '1m', state_topic = '%c/alive' },
        { client = 'b', within = '1m', state_topic = 'a/alive' }]";
    let (devices, warnings) = roster(rules, &["ann"]);
    let topics: Vec<_> = devices.iter().map(|device| device.state_topic.as_deref()).collect();
    assert_eq!(topics, [None, None, None, Some("a/alive"), None]);
    assert_eq!(warnings.iter().filter(|warning| warning.contains("gets no state topic")).count(), 4);
}

#[test]
fn users_beyond_the_bound_cause_a_warning_and_stop_no_start() {
    let users: Vec<String> = (0..=DEVICES_MAX).map(|number| format!("u{number}")).collect();
    let users: Vec<&str> = users.iter().map(String::as_str).collect();
    let (devices, warnings) = roster("[[expect]]\nuser = '*'\nwithin = '1m'", &users);
    assert_eq!(devices.len(), DEVICES_MAX);
    assert!(warnings[0].contains("only the first 10000 are expected"), "{warnings:?}");
}

#[test]
fn the_bound_counts_pairs_of_name_and_filter() {
    let rule = |filter: &str| {
        let names: Vec<String> = (0..DEVICES_MAX / 2).map(|number| format!("c{number}")).collect();
        format!("[[expect]]\nclient = {names:?}\nwithin = '1m'\nfilter = '{filter}'\n")
    };
    let full = ["a", "b", "a"].map(rule).concat();
    assert_eq!(roster(&full, &["ann"]).0.len(), DEVICES_MAX);

    let error = Case::new(&format!("{full}[[expect]]\nclient = 'c0'\nwithin = '1m'")).complaint();
    assert!(error.contains("at most 10000 devices") && error.contains("found 10001"), "{error}");
}

#[test]
fn a_rule_that_cannot_work_is_refused_with_its_place() {
    for (keys, said) in [
        ("within = '1m'", "names no device"),
        ("user = 'a', client = 'b', within = '1m'", "either user or client"),
        ("user = [], within = '1m'", "is empty"),
        ("user = 7, within = '1m'", "a name such as"),
        ("client = 'pump-*', within = '1m'", "takes no pattern"),
        ("user = 'a'", "within = \"15m\""),
        ("user = 'a', within = '0s'", "expected 100ms to"),
        ("user = 'a', within = '1m', filter = 'a/#/b'", "wildcard"),
        ("user = 'a', within = '1m', filter = '$SYS/#'", "is reserved"),
        ("user = 'a', within = '1m', filter = '%c/#'", "knows only %u"),
        ("client = 'a', within = '1m', state_topic = 'alive/%u'", "knows only %c"),
        ("user = 'a', within = '1m', state_topic = 'alive/+'", "wildcard"),
        ("user = 'a', within = '1m', state_topic = ''", "is empty"),
        ("user = 'a', within = '1m', state_topic = '$SYS/%u'", "is reserved"),
        ("user = 'a', within = '1m', state_topic = '$queue/%u'", "is reserved"),
        ("user = 'a*', within = '1m', state_topic = 'alive'", "the same for several devices"),
    ] {
        let error = Case::new(&format!("expect = [{{ {keys} }}]")).complaint();
        assert!(error.contains("t.toml:1") && error.contains(said), "{keys}: {error}");
    }
}
