//! Every option that mosquitto.conf(5) has in "Configuring Bridges", of all versions up to 2.1, with a value
//! that needs something done.

use super::{imported, said};
use crate::import::LineOutcome::{self, Carried, Differs, Dropped, Lost, Same};

/// Option, value, and what becomes of it.
const OPTIONS: [(&str, &str, LineOutcome); 49] = [
    ("address", "up.example.com:1884", Carried),
    ("addresses", "up.example.com:1884", Carried),
    ("bridge_alpn", "x-amzn-mqtt-ca", Carried),
    ("bridge_attempt_unsubscribe", "true", Differs),
    ("bridge_bind_address", "192.0.2.7", Carried),
    ("bridge_cafile", "/ca.pem", Carried),
    ("bridge_capath", "/certs", Lost),
    ("bridge_certfile", "/c.pem\nbridge_keyfile /c.key", Carried),
    ("bridge_ciphers", "DEFAULT", Differs),
    ("bridge_ciphers_tls1.3", "TLS_AES_128_GCM_SHA256", Differs),
    ("bridge_identity", "gw\nbridge_psk 1234", Dropped),
    ("bridge_insecure", "true", Dropped),
    ("bridge_keyfile", "/c.key\nbridge_certfile /c.pem", Carried),
    ("bridge_max_packet_size", "65536", Carried),
    ("bridge_max_topic_alias", "5", Same),
    ("bridge_outgoing_retain", "false", Carried),
    ("bridge_protocol_version", "mqttv50", Carried),
    ("bridge_psk", "1234\nbridge_identity gw", Dropped),
    ("bridge_receive_maximum", "30", Carried),
    ("bridge_reload_type", "immediate", Same),
    ("bridge_require_ocsp", "true", Lost),
    ("bridge_session_expiry_interval", "60\nbridge_protocol_version mqttv50", Carried),
    ("bridge_tcp_keepalive", "60 10 3", Differs),
    ("bridge_tcp_user_timeout", "30000", Differs),
    ("bridge_tls_use_os_certs", "true", Carried),
    ("bridge_tls_version", "tlsv1.2", Same),
    ("cleansession", "true", Differs),
    ("clientid", "gw", Carried),
    ("connection", "second", Differs),
    ("idle_timeout", "60", Same),
    ("keepalive_interval", "30", Carried),
    ("local_cleansession", "true", Differs),
    ("local_clientid", "local", Same),
    ("local_password", "secret", Same),
    ("local_username", "bridge", Same),
    ("notification_topic", "gateway/state", Carried),
    ("notifications", "true", Carried),
    ("notifications_local_only", "true", Carried),
    ("password", "secret\nusername gw", Carried),
    ("remote_clientid", "gw", Carried),
    ("remote_password", "secret\nremote_username gw", Carried),
    ("remote_username", "gw", Carried),
    ("restart_timeout", "5 60", Carried),
    ("round_robin", "false\naddress up.example.com other.example.com", Same),
    ("start_type", "lazy", Dropped),
    ("threshold", "10", Same),
    ("topic", "cmd/# in 1", Carried),
    ("try_private", "true", Same),
    ("username", "gw", Carried),
];

/// What the manual says is left out.
fn left_out_in_the_manual() -> Vec<&'static str> {
    let manual = include_str!("../../../../docs/reference/mosquitto-options.md");
    let (_, list) =
        manual.split_once("## Options of bridges that are left out").expect("the manual has the list");
    let rows =
        list.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let names = rows.filter_map(|row| row.split('|').nth(1));
    // A name may have the value behind it that is left out.
    let options = names.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    options.filter_map(|option| option.split(' ').next()).collect()
}

#[test]
fn each_option_of_a_bridge_is_carried_over_or_named_with_its_remedy_and_in_the_manual() {
    let mut left_out = Vec::new();
    let mut wrong = Vec::new();
    for (option, value, expected) in OPTIONS {
        let base = match option {
            "address" | "addresses" | "round_robin" => "connection up\ntopic # out 1\n",
            "connection" => "connection up\naddress up.example.com\ntopic # out 1\n",
            "bridge_alpn" => {
                "connection up\naddress up.example.com\nbridge_tls_use_os_certs true\ntopic # out 1\n"
            }
            _ => "connection up\naddress up.example.com\ntopic a/# out 1\n",
        };
        let more = if option == "connection" { "\naddress other.example.com\ntopic # out 1" } else { "" };
        let (import, _) = imported(&format!("{base}{option} {value}{more}\n"));
        let (outcome, text) = said(&import, option);
        if outcome != expected {
            wrong.push(format!("{option}: {outcome:?}, not {expected:?}: {text}"));
        }
        if outcome >= Dropped {
            assert!(text.len() > 20, "{option} is left out without a remedy: {text}");
            left_out.push(option);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let mut manual = left_out_in_the_manual();
    manual.sort_unstable();
    assert_eq!(manual, left_out, "the manual names what is left out");
}

#[test]
fn only_the_switch_for_tls_is_a_lost_protection_if_it_is_invalid() {
    for (option, value, outcome, has_tls) in [
        ("bridge_tls_use_os_certs", "True", Lost, true),
        ("bridge_tls_use_os_certs", "", Lost, true),
        ("bridge_tls_use_os_certs", "false", Same, false),
        ("bridge_insecure", "False", Dropped, false),
    ] {
        let (import, loaded) =
            imported(&format!("connection up\naddress up.example.com\ntopic # out 1\n{option} {value}\n"));
        assert_eq!(said(&import, option).0, outcome, "{option} {value}");
        assert_eq!(loaded.settings.bridges[0].addresses[0].tls, has_tls, "{option} {value}");
    }
}
