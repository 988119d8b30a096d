//! Listeners: TLS, and what goes with what.

use super::Case;
use crate::{CertificateUser, ClientCertificate, Transport};

const FILES: &str = "cert_file = 's.pem'\nkey_file = '/etc/s.key'\n";

fn tls(more: &str) -> String {
    format!("[[listener]]\nurl = 'mqtts://127.0.0.1'\n{FILES}{more}")
}

#[test]
fn a_tls_listener_has_its_files_beside_the_configuration() {
    let case = Case::new(&tls(""));
    let settings = case.settings();
    let listener = &settings.listeners[0];
    let tls = listener.tls.as_ref().unwrap();
    assert_eq!((listener.transport, listener.addr().unwrap().port()), (Transport::Tls, 8883));
    assert!(tls.cert_file.is_absolute() && tls.cert_file.ends_with("s.pem"), "{tls:?}");
    assert_eq!(tls.key_file.to_str(), Some("/etc/s.key"));
    assert_eq!((tls.client_certificate, tls.user), (ClientCertificate::None, None));
}

#[test]
fn a_websocket_gets_trailing_line_feeds_only_if_the_file_says_so() {
    for (scheme, default) in [("stomp", None), ("ws", Some(false))] {
        let trailing_lf = |line: &str| {
            let text = format!("[[listener]]\nurl = '{scheme}://127.0.0.1:8000'\n{line}");
            Case::new(&text).settings().listeners[0].trailing_lf
        };
        let found = ["", "trailing_lf = true", "trailing_lf = false"].map(trailing_lf);
        assert_eq!(found, [default, Some(true), Some(false)], "{scheme}");
    }
}

#[test]
fn a_client_ca_makes_client_certificates_required_unless_the_file_says_otherwise() {
    let of = |more: &str| Case::new(&tls(more)).settings().listeners[0].tls.clone().unwrap();
    let strict = of("client_ca_file = 'c.pem'\nuser_from_cert = 'san'");
    assert_eq!(strict.client_certificate, ClientCertificate::Required);
    assert_eq!(strict.user, Some(CertificateUser::AlternativeName));
    let lenient = of("client_ca_file = 'c.pem'\nclient_cert = 'optional'");
    assert_eq!(lenient.client_certificate, ClientCertificate::Optional);
}

#[test]
fn a_client_certificate_that_is_required_opens_an_address_to_the_network() {
    let remote = |more: &str| tls(more).replace("127.0.0.1", "0.0.0.0");
    assert_eq!(Case::new(&remote("client_ca_file = 'c.pem'")).settings().listeners.len(), 1);
    let optional = complaint(&remote("client_ca_file = 'c.pem'\nclient_cert = 'optional'"));
    assert!(optional.contains("can be reached from other machines"), "{optional}");
}

#[test]
fn a_unix_socket_has_the_permissions_that_are_written() {
    let mode = |more: &str| {
        let text = format!("[[listener]]\nurl = 'mqtt+unix:///run/a'\n{more}");
        Case::new(&text).settings().listeners[0].mode
    };
    assert_eq!((mode(""), mode("mode = '0660'"), mode("mode = \"600\"")), (None, Some(0o660), Some(0o600)));
}

#[test]
fn listeners_of_one_port_share_the_addresses_of_the_machine_or_are_refused() {
    let two = |first: &str, second: &str| {
        let anyone = format!("allow_anonymous_remote = '{}'\n", crate::resolve::ANYONE_MAY_CONNECT);
        format!(
            "[[listener]]\nurl = 'mqtt://{first}'\n{anyone}[[listener]]\nurl = 'stomp://{second}'\n{anyone}"
        )
    };
    for (first, second, only) in [
        ("0.0.0.0:1883", "[::]:1883", [false, true]),
        ("[::]:1883", "0.0.0.0:1883", [true, false]),
        ("[::]:1883", "0.0.0.0:1884", [false, false]),
        ("127.0.0.1:1883", "[::1]:1883", [false, false]),
        ("0.0.0.0:1883", "[::1]:1883", [false, false]),
        ("127.0.0.1:0", "0.0.0.0:0", [false, false]),
    ] {
        let listeners = Case::new(&two(first, second)).settings().listeners;
        assert_eq!([listeners[0].ipv6_only, listeners[1].ipv6_only], only, "{first} {second}");
    }
    for (first, second) in [
        ("0.0.0.0:1883", "127.0.0.1:1883"),
        ("192.0.2.1:1883", "0.0.0.0:1883"),
        ("[::]:1883", "localhost:1883"),
        ("[::1]:1883", "[::]:1883"),
    ] {
        let found = complaint(&two(first, second));
        assert!(found.starts_with("t.toml:5: listener[1].url: the listener mqtt://"), "{found}");
        assert!(found.contains("choose another port"), "{found}");
    }
}

#[test]
fn keys_that_do_not_go_together_are_refused_at_their_lines() {
    let plain = |more: &str| format!("[[listener]]\nurl = 'mqtt://127.0.0.1'\n{more}");
    let unix = |more: &str| plain(more).replace("mqtt://127.0.0.1", "mqtt+unix:///a");
    for (text, said) in [
        (
            plain("cert_file = 'a'"),
            "t.toml:3: listener[0].cert_file: is for TLS, and mqtt:// is not encrypted",
        ),
        (plain("user_from_cert = 'cn'"), "t.toml:3: listener[0].user_from_cert: is for TLS"),
        (plain("user_from_cert = 'name'"), "t.toml:3: listener[0].user_from_cert: "),
        (plain("trailing_lf = true"), "t.toml:3: listener[0].trailing_lf: is for STOMP"),
        (plain("mode = '0660'"), "t.toml:3: listener[0].mode: is for Unix sockets"),
        (unix("mode = '66'"), "t.toml:3: listener[0].mode: expected permissions in octal digits"),
        (unix("mode = '0680'"), "t.toml:3: listener[0].mode: expected permissions in octal digits"),
        (unix("mode = '1777'"), "t.toml:3: listener[0].mode: expected permissions in octal digits"),
        (
            unix("mode = '0060'"),
            "t.toml:3: listener[0].mode: \"0060\" denies access to the broker's own user",
        ),
        (unix("mode = 0660"), "t.toml:3:"),
        (plain("connections_max = 0"), "t.toml:3: listener[0].connections_max: expected 1 to 1000000"),
        (tls("client_cert = 'required'"), "t.toml:5: listener[0].client_cert: needs `client_ca_file`"),
        (tls("client_crl_file = 'r'"), "t.toml:5: listener[0].client_crl_file: needs client certificates"),
        (tls("legacy_certificates = true"), "t.toml:5: listener[0].legacy_certificates: needs client"),
        (plain("legacy_certificates = true"), "t.toml:3: listener[0].legacy_certificates: is for TLS"),
        (plain("client_crl_file = 'r'"), "t.toml:3: listener[0].client_crl_file: is for TLS"),
        (tls("user_from_cert = 'cn'"), "t.toml:5: listener[0].user_from_cert: needs client certificates"),
        (
            tls("client_cert = 'none'\nclient_ca_file = 'c.pem'"),
            "t.toml:6: listener[0].client_ca_file: has no effect",
        ),
        (
            "[[listener]]\nurl = 'wss://127.0.0.1'".to_owned(),
            "t.toml:1: listener[0].cert_file: is missing: a TLS listener needs",
        ),
        (
            "[[listener]]\nurl = 'mqtt+unix:///a'\n[[listener]]\nurl = 'mqtt+unix:///a'".to_owned(),
            "t.toml:4: listener[1].url: another listener has the address /a already",
        ),
    ] {
        let found = complaint(&text);
        assert!(found.starts_with(said), "{found}");
    }
}

fn complaint(text: &str) -> String {
    Case::new(text).complaint()
}

#[test]
fn an_acl_without_rules_gets_a_warning_if_a_listener_admits_clients_without_a_token() {
    const TOKENS: &str =
        "[jwt]\nacl_claim = 'acl'\nalgorithm = 'HS256'\nkey_file = 'key'\n[access]\nacl_file = 'acl'\n";
    for (keys, count) in [
        ("", 0),
        ("client_ca_file = 'ca.pem'", 0),
        ("allow_anonymous = true", 1),
        ("client_ca_file = 'ca.pem'\nuser_from_cert = 'cn'", 1),
    ] {
        let case = Case::new(&format!("{TOKENS}[[listener]]\nurl = 'mqtt://127.0.0.1'\n{}", tls(keys)));
        let case = case.file("key", "a secret of thirty-two bytes, or more").file("acl", "# only tokens");
        let settings = case.settings();

        let warnings = settings.access.empty_files(&settings.read_access().unwrap());
        assert_eq!(warnings.len(), count, "{keys}: {warnings:?}");
        assert!(warnings.iter().all(|warning| warning.contains("only a token with its own ACL")));
    }
}

#[test]
fn a_restriction_that_could_have_no_effect_or_admit_nobody_is_refused() {
    for (url, line, why) in [
        ("mqtt://127.0.0.1", "tls_version_min = '1.3'", "is for TLS"),
        ("mqtts://127.0.0.1", "tls_version_min = '1.1'", "expected \"1.2\" or \"1.3\""),
        ("mqtt://127.0.0.1", "mqtt_versions = []", "one or more of 3"),
        ("mqtt://127.0.0.1", "mqtt_versions = [4, 6]", "one or more of 3"),
        ("stomp://127.0.0.1", "require_client_id = true", "is for MQTT"),
        ("mqtt://127.0.0.1", "user_as_client_id = true", "rejects all clients"),
        ("mqtt://[::1]", "dual_stack = true", "is for the address [::]"),
    ] {
        let said = Case::new(&format!("[[listener]]\nurl = '{url}'\n{line}\n")).complaint();
        assert!(said.contains(why), "{line}: {said}");
    }
}
