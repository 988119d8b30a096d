//! Addresses, and what a configuration shows of itself.

use crate::config::address::Address;
use crate::config::{LinkConfig, Secret};

#[test]
fn addresses_are_read_with_default_ports_and_ipv6_brackets() {
    let address = |host: &str, port, tls| Address { host: host.into(), port, tls };
    assert_eq!(Address::parse("mqtt://cloud.example"), Ok(address("cloud.example", 1883, false)));
    assert_eq!(Address::parse("mqtts://cloud.example/"), Ok(address("cloud.example", 8883, true)));
    assert_eq!(Address::parse("mqtts://[fd00::1]:9"), Ok(address("fd00::1", 9, true)));
    assert_eq!(Address::parse("mqtt://[::1]"), Ok(address("::1", 1883, false)));
    assert_eq!(address("::1", 5, false).to_string(), "mqtt://[::1]:5");
}

#[test]
fn a_configuration_in_a_log_does_not_show_the_password() {
    let config = LinkConfig { password: Some(Secret("hunter2".into())), ..LinkConfig::default() };
    assert!(!format!("{config:?}").contains("hunter2"));
}

#[test]
fn addresses_that_are_none_are_refused_with_the_reason() {
    for bad in [
        "cloud:1883",
        "http://x",
        "mqtt://",
        "mqtt://a:0",
        "mqtt://a:x",
        "mqtt://u@h",
        "mqtt://::1",
        "mqtt://a/b",
    ] {
        assert!(Address::parse(bad).is_err_and(|text| text.to_string().contains(bad)), "{bad}");
    }
}
