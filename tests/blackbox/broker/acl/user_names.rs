//! A user name that the gateway does not know may be a token: only operators see it.

use std::process::Command;

use super::*;

const TOKEN: &str = "q7Rw2Zt9Kd4Vx1Hs";

/// All that a viewer and the support bundle learn about clients.
fn shown_to_others(site: &Site) -> String {
    let bob = session(site, "bob");
    let mut shown = site.gateway.log();
    for path in [
        "/health",
        "/metrics",
        "/status",
        "/api/v1/overview",
        "/api/v1/refused",
        "/api/v1/clients?recent=true",
        "/api/v1/clients/meter",
    ] {
        let (code, _, body) = site.ask(&format!("GET {path}"), &[&bob], "");
        assert_eq!(code, 200, "{path}: {body}");
        shown += &body;
    }
    let bundle = site.gateway.folder().join("bundle.tar.gz");
    let done = site.gateway.run(&["support", &bundle.display().to_string()]);
    assert!(done.status.success(), "{}", done.output);
    let files = Command::new("tar").arg("-xzOf").arg(&bundle).output().unwrap().stdout;
    let files = String::from_utf8_lossy(&files);
    assert!(files.contains("meter"), "{files}");
    shown + &files
}

fn assert_only_operators_see_the_token(site: &Site) {
    let shown = shown_to_others(site);
    assert!(!shown.contains(TOKEN), "{shown}");
    let ann = session(site, "ann");
    assert!(site.ask("GET /api/v1/refused", &[&ann], "").2.contains(TOKEN));
    assert!(site.gateway.run(&["why", "meter"]).output.contains(TOKEN));
}

#[test]
fn the_unknown_user_name_of_a_rejected_login_is_shown_only_to_operators() {
    let site = site("");
    assert!(Login::fresh(Version::V311, "meter").user(TOKEN, "").open(site.gateway.address()).is_err());
    let swapped = json!({ "user": TOKEN, "password": "ann" }).to_string();
    assert_eq!(site.ask("POST /api/v1/login", &[OURS], &swapped).0, 401);
    assert_only_operators_see_the_token(&site);
}

#[test]
fn a_trusted_user_name_that_no_file_has_is_shown_only_to_operators() {
    let port = free_port();
    let url = format!("mqtt://127.0.0.1:{port}");
    let listener = format!("[[listener]]\nurl = '{url}'\nallow_anonymous = true\ntrust_user_names = true\n");
    let (options, folder) = place().config(&listener).options();
    let site = Site::start_in(options.listen(&url), folder, None);
    let mut meter =
        Login::fresh(Version::V5, "meter").user(TOKEN, "").open(([127, 0, 0, 1], port).into()).unwrap();
    assert_eq!(meter.publish(&Message::new("denied", "x", 1)).unwrap(), 0x87);
    assert_only_operators_see_the_token(&site);
    let search = format!("GET /api/v1/clients?find={}", &TOKEN[..4]);
    assert!(!site.ask(&search, &[&session(&site, "bob")], "").2.contains("meter"));
}
