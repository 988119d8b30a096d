//! People at the web UI: who logs in with a password, what each may do, and users that are changed there.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::admin::web_access::{OURS, Site};
use crate::broker::access::{Place, passwd, reload};
use crate::harness::{Ca, Login, Version};

/// Ann may act, bob may look, and the pump is a device. Each has its name as its password.
fn place() -> Place {
    Place::new().users_stored_with(&["ann", "bob", "pump"], &[]).rules("group staff bob\nallow all #\n").config(
        "[admin]\nname = 'Pier 7'\noperators = ['ann']\nviewers = ['group staff']\nnames = ['pier7.example.com']\n[store]\ndata_dir = 'data'\n",
    )
}

fn site() -> Site {
    let (options, folder) = place().options();
    Site::start_in(options, folder, None)
}

/// Whether a device gets in with this password.
fn gets_in(site: &Site, user: &str, password: &str) -> bool {
    let login = Login::fresh(Version::V5, "device").user(user, password);
    login.ask(site.gateway.address()).unwrap().connack.reason == 0
}

#[test]
fn an_operator_has_the_configuration_read_again() {
    let site = site();
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    let (code, _, report) = site.ask("POST /api/v1/reload", &[&ann, OURS], "");
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!((code, &report["users"], &report["rules"]), (200, &3.into(), &1.into()), "{report}");
    site.gateway.await_line(&[" INFO ", "ann has reloaded"]);
    let (code, _, told) = site.ask("GET /api/v1/reload", &[&ann], "");
    assert!(code == 405 && told.contains("/api/v1/reload does not allow GET"), "{code} {told}");
}

#[test]
fn an_operator_acts_a_viewer_looks_and_a_device_stays_outside() {
    let site = site();
    let login = |user: &str, password: &str| {
        let body = json!({ "user": user, "password": password }).to_string();
        site.ask("POST /api/v1/login", &[OURS], &body).0
    };
    assert_eq!([login("pump", "pump"), login("ann", "bob"), login("eve", "x")], [403, 401, 401]);
    assert_eq!(site.ask("POST /api/v1/login", &[OURS], "{}").0, 400);
    let as_user = |user: &str| site.log_in_with(&json!({ "user": user, "password": user }));
    let ann = as_user("ann");
    let bob = as_user("bob");
    let looks = ["clients", "refused", "queues", "acl/explain?user=pump&topic=a"];
    let acts = [
        "GET /api/v1/users",
        "GET /api/v1/queues/x/messages",
        "PUT /api/v1/users/x",
        "POST /api/v1/queues/x/purge",
        "POST /api/v1/reload",
    ];
    for path in looks {
        let code = |session: &str| site.ask(&format!("GET /api/v1/{path}"), &[session], "").0;
        assert_eq!([code(&ann), code(&bob), code("Cookie: x=y")], [200, 200, 401], "{path}");
    }
    for request in acts {
        let code = |session: &str| site.ask(request, &[session, OURS], "{}").0;
        assert_eq!((code(&bob), code("Cookie: x=y")), (403, 401), "{request}");
        assert!(![401, 403].contains(&code(&ann)), "{request}");
    }
    let host = format!("Host: pier7.example.com:{}", site.port);
    assert_eq!(site.ask("GET /api/v1/clients", &[&ann, &host], "").0, 200);
    let program = |sent: &str| {
        let sent = format!("Authorization: Basic {}", STANDARD.encode(sent));
        site.ask("GET /api/v1/clients", &[&sent], "").0
    };
    assert_eq!(
        [program("bob:bob"), program("bob:ann"), program("pump:pump"), program("bob")],
        [200, 401, 401, 401]
    );
    let (_, _, body) = site.ask("GET /api/v1/overview", &[&bob], "");
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["gateway"]["name"], "Pier 7");
}

#[test]
fn a_password_that_is_set_on_the_page_counts_at_once_and_after_a_restart() {
    let mut site = site();
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    let act = |site: &Site, request: &str, body: Value| -> (u16, Value) {
        let (code, _, body) = site.ask(request, &[&ann, OURS], &body.to_string());
        (code, serde_json::from_str(&body).unwrap())
    };
    let (code, made) = act(&site, "PUT /api/v1/users/valve", json!({}));
    assert_eq!((code, &made["trouble"]), (200, &Value::Null), "{made}");
    let password = made["password"].as_str().unwrap();
    assert_eq!(password.split('-').count(), 4, "{password}");
    assert!(gets_in(&site, "valve", password) && gets_in(&site, "pump", "pump"));
    site.gateway.await_line(&[" INFO ", "ann has set the password of the user valve"]);
    assert_eq!(act(&site, "PUT /api/v1/users/pump", json!({ "password": "new" })).0, 200);
    let hashes = std::fs::read_to_string(site.gateway.folder().join("data/passwords")).unwrap();
    for line in ["valve:$argon2id$v=19$m=8,t=1,", "pump:$argon2id$v=19$m=7168,t=5,"] {
        assert!(hashes.contains(line), "only a generated password has a cheap hash: {hashes}");
    }
    assert_eq!(act(&site, "DELETE /api/v1/users/bob", json!({})).0, 200);
    assert_eq!(act(&site, "DELETE /api/v1/users/bob", json!({})).0, 404, "he is gone");
    for (name, password) in [("a:b", "x"), ("x", ""), ("x", "a\nb")] {
        let request = format!("PUT /api/v1/users/{}", name.replace(':', "%3A"));
        assert_eq!(act(&site, &request, json!({ "password": password })).0, 400, "{name}");
    }
    let check = |site: &Site| {
        assert!(
            gets_in(site, "pump", "new") && !gets_in(site, "pump", "pump") && !gets_in(site, "bob", "bob")
        );
    };
    check(&site);
    let listed = act(&site, "GET /api/v1/users", json!({})).1;
    let names: Vec<&str> =
        listed["users"].as_array().unwrap().iter().map(|user| user["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["ann", "pump", "valve"]);
    site.gateway.stop();
    site.gateway.restart();
    site.await_page();
    check(&site);
}

#[test]
fn a_later_change_with_passwd_wins_over_the_web_ui() {
    let mut site = site();
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    for user in ["pump", "bob", "valve", "fan", "mixer"] {
        assert_eq!(
            site.ask(&format!("PUT /api/v1/users/{user}"), &[&ann, OURS], r#"{"password":"web"}"#).0,
            200
        );
    }
    let folder = site.gateway.folder().to_owned();
    passwd(&folder, &["passwords", "--batch"], "pump:shell\nfan:shell\n");
    passwd(&folder, &["-D", "passwords", "bob"], "");
    passwd(&folder, &["-D", "passwords", "valve"], "");
    reload(&site.gateway);
    // By hand. The password of the web UI must not come back.
    let text = std::fs::read_to_string(folder.join("passwords")).unwrap();
    let rest: Vec<&str> = text.lines().filter(|line| !line.starts_with("fan:")).collect();
    std::fs::write(folder.join("passwords"), rest.join("\n")).unwrap();
    reload(&site.gateway);
    let check = |site: &Site| {
        assert!(gets_in(site, "pump", "shell") && gets_in(site, "mixer", "web"));
        for user in ["pump", "bob", "valve", "fan"] {
            assert!(!gets_in(site, user, "web"), "{user}");
        }
    };
    check(&site);
    site.gateway.stop();
    site.gateway.restart();
    check(&site);
}

#[test]
fn a_line_of_the_web_ui_without_a_fingerprint_counts_until_its_user_changes() {
    let mut site = site();
    site.gateway.stop();
    let folder = site.gateway.folder().to_owned();
    passwd(&folder, &["data/passwords", "--batch"], "pump:web\n");
    site.gateway.restart();
    assert!(gets_in(&site, "pump", "web"));
    passwd(&folder, &["passwords", "pump"], "again\n");
    reload(&site.gateway);
    assert!(gets_in(&site, "pump", "again"));
}

#[test]
fn the_page_works_on_the_password_file_that_a_reload_has_brought() {
    let site = site();
    let folder = site.gateway.folder();
    passwd(folder, &["others", "--batch"], "ann:ann\nvalve:valve\n");
    let config = std::fs::read_to_string(folder.join("tidegate.toml")).unwrap();
    std::fs::write(folder.join("tidegate.toml"), config.replace("\"passwords\"", "\"others\"")).unwrap();
    reload(&site.gateway);
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    let (_, _, listed) = site.ask("GET /api/v1/users", &[&ann], "");
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert!(listed["total"] == 2 && listed["file"].as_str().unwrap().ends_with("/others"), "{listed}");
    assert!(gets_in(&site, "valve", "valve"));
    assert_eq!(site.ask("DELETE /api/v1/users/valve", &[&ann, OURS], "").0, 200);
    assert!(!gets_in(&site, "valve", "valve"));
}

#[test]
fn a_session_ends_with_the_password_that_opened_it() {
    let site = site();
    let ann = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    let bob = site.log_in_with(&json!({ "user": "bob", "password": "bob" }));
    assert_eq!(site.ask("PUT /api/v1/users/bob", &[&ann, OURS], r#"{"password":"other"}"#).0, 200);
    let code = |session: &str| site.ask("GET /api/v1/clients", &[session], "").0;
    assert_eq!((code(&ann), code(&bob)), (200, 401));
}

#[test]
fn wrong_passwords_are_bounded_as_those_of_devices_are() {
    let (options, folder) = place().failures_per_minute(3).options();
    let site = Site::start_in(options, folder, None);
    let login = |password: usize| {
        let body = json!({ "user": "ann", "password": password.to_string() }).to_string();
        site.ask("POST /api/v1/login", &[OURS], &body).0
    };
    let codes: Vec<u16> = (0..4).map(login).collect();
    assert_eq!(codes, [401, 401, 401, 429]);
    assert!(!gets_in(&site, "pump", "wrong"), "the address is the same one");
}

#[test]
fn behind_a_proxy_the_cookie_is_secure_exactly_if_the_browser_uses_tls() {
    let site = site();
    let body = json!({ "user": "ann", "password": "ann" }).to_string();
    for (line, is_secure) in [
        ("Origin: https://pier7.example.com", true),
        ("X-Forwarded-Proto: https", true),
        ("Origin: http://pier7.example.com", false),
    ] {
        let (code, head, _) = site.ask("POST /api/v1/login", &["Host: pier7.example.com", line, OURS], &body);
        assert!(code == 200 && head.contains("set-cookie: tidegate="), "{head}");
        assert_eq!(head.contains("; Secure"), is_secure, "{head}");
    }
}

#[test]
fn with_a_certificate_the_page_speaks_tls_alone_and_its_cookie_never_leaves_it() {
    let ca = Ca::new("site");
    let (options, folder) = place().options();
    let (cert_file, key_file) = ca.sign("gateway", folder.path());
    let files = [("cert_file", cert_file), ("key_file", key_file)];
    let options = files
        .iter()
        .fold(options, |options, (key, file)| options.set(&format!("admin.{key}={}", file.display())));
    let mut site = Site::start_in(options, folder, Some(ca.client(None)));
    let body = json!({ "user": "ann", "password": "ann" }).to_string();
    let (code, head, _) = site.ask("POST /api/v1/login", &[OURS], &body);
    assert!(code == 200 && head.contains("; Secure"), "{head}");
    let shown = site.gateway.run(&["open"]).output;
    assert!(shown.contains(&format!("  https://127.0.0.1:{}/#key=", site.port)), "{shown}");
    site.tls = None;
    let (code, head, _) = site.ask("GET /status?x", &[], "");
    let place = format!("location: https://127.0.0.1:{}/status\r\n", site.port);
    assert!(code == 307 && format!("{head}\r\n").contains(&place), "{head}");
}
