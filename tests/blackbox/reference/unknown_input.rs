//! Each route of the OpenAPI document that changes something refuses the input that it would not use.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::http_api::{add_devices, add_work, site};
use super::read;
use crate::admin::web_access::{OURS, Site};
use crate::harness::{Gateway, Login, PATIENCE, Version, admin, eventually};

/// A valid request and its body for each changing route, in an order in which each finds what it needs.
const REQUESTS: [(&str, &str); 28] = [
    ("POST /api/v1/open", ""),
    ("POST /api/v1/login", r#"{"user":"ann","password":"ann"}"#),
    ("POST /api/v1/logout", ""),
    ("POST /api/v1/publish", r#"{"topic":"a","text":"x","retain":true}"#),
    ("DELETE /api/v1/retained?topic=sensors/a", ""),
    ("DELETE /api/v1/retained/matching?filter=sensors/%23&after=a", ""),
    ("POST /api/v1/retained/resend?bridge=up", ""),
    ("POST /api/v1/queues/new/import", r#"{"topic":"a","payload":"x","number":1,"payload_bytes":1}"#),
    ("POST /api/v1/queues/orders/move", r#"{"to":"new","seen":9}"#),
    ("POST /api/v1/queues/orders/purge", r#"{"name":"orders","seen":9}"#),
    ("POST /api/v1/links/down/retry", ""),
    ("POST /api/v1/bridges/down/grant?bytes=5MB", ""),
    ("POST /api/v1/clients/pump/disconnect", ""),
    ("PUT /api/v1/users/pump", r#"{"password":"new"}"#),
    ("DELETE /api/v1/users/bob", ""),
    ("DELETE /api/v1/clients/logger?seen=9", ""),
    ("POST /api/v1/reload", ""),
    ("POST /reload", ""),
    (
        "POST /queues/matching/move?queue=old&to=new&filter=$queue/old&where=qos=1&since=1h&until=0s&from=0&end=0&count=1",
        "",
    ),
    (
        "POST /queues/matching/purge?queue=old&filter=$queue/old&where=qos=1&since=1h&until=0s&from=0&end=0&count=1",
        "",
    ),
    ("POST /queues/delete?queue=old", ""),
    ("POST /queues/retry?queue=down", ""),
    ("POST /transactions/commit?xid=one", ""),
    ("POST /transactions/rollback?xid=two", ""),
    ("POST /store/verify", ""),
    ("POST /store/acknowledge", ""),
    ("POST /store/compact", ""),
    ("POST /store/backup?to=FOLDER/backup.db", ""),
];

/// The method and path of each operation in the document that is no `GET`.
fn changing_routes() -> Vec<String> {
    let mut routes = vec![];
    let mut path = "";
    let document = read("docs/reference/openapi.yaml");
    for line in document.lines().filter_map(|line| line.strip_suffix(':')) {
        if line.starts_with("  /") {
            path = line.trim();
        } else if ["    post", "    put", "    patch", "    delete"].contains(&line) {
            routes.push(format!("{} {path}", line.trim().to_uppercase()));
        }
    }
    routes
}

fn is_of_route(request: &str, route: &str) -> bool {
    let request: Vec<&str> = request.split('?').next().unwrap().split('/').collect();
    let route: Vec<&str> = route.split('/').collect();
    request.len() == route.len()
        && route.iter().zip(request).all(|(known, given)| *known == given || *known == "{name}")
}

/// Sends a request on the socket, or a login or logout over TCP, where alone those are served.
fn send(site: &Site, request: &str, body: &str) -> (u16, String) {
    let folder = site.gateway.folder();
    if request.starts_with("POST /api/v1/log") {
        let (code, _, body) = site.ask(request, &[OURS], body);
        return (code, body);
    }
    let folder_in_url = tidegate_model::text::url::encode_segment(folder.to_str().unwrap());
    admin::send(&folder.join("data/admin.sock"), &request.replace("FOLDER", &folder_in_url), body).unwrap()
}

fn document(gateway: &Gateway, path: &str) -> Value {
    serde_json::from_str(&gateway.get(path).1).unwrap()
}

/// What the routes can change. Those that leave no other trace are in the log, with the terminal as their actor.
fn state(gateway: &Gateway) -> Value {
    let queues = document(gateway, "/queues");
    let named: Vec<_> =
        queues["queues"].as_array().unwrap().iter().filter(|it| it["kind"] != "bridge").collect();
    let clients = document(gateway, "/api/v1/clients?link=false&user=pump&sort=name");
    let clients =
        clients["clients"].as_array().unwrap().iter().map(|it| json!([it["client"], it["connected"]]));
    let log = gateway.log();
    json!({
        "queues": named,
        "clients": clients.collect::<Vec<_>>(),
        "documents": (["/transactions", "/store/job", "/api/v1/retained", "/api/v1/users"].map(|path| document(gateway, path))),
        "actions": log.lines().filter(|line| line.contains("the system user") || line.contains("web UI")).collect::<Vec<_>>(),
    })
}

#[test]
#[ignore = "slow"]
fn every_changing_route_refuses_an_unknown_parameter_or_field_and_changes_nothing() {
    let central = Gateway::start();
    let site = site(&central);
    let _pump = add_devices(&site.gateway);
    add_work(&site.gateway);
    site.gateway.await_failed_link("down");

    let operator = site.log_in_with(&json!({ "user": "ann", "password": "ann" }));
    site.gateway.await_line(&["ann has logged in to the web UI"]);
    let before = state(&site.gateway);
    let mut walked = BTreeSet::new();
    for route in changing_routes() {
        let found = REQUESTS.iter().find(|(request, _)| is_of_route(request, &route));
        let (request, body) = *found.unwrap_or_else(|| panic!("add {route} to REQUESTS"));
        walked.insert(request);

        let separator = if request.contains('?') { '&' } else { '?' };
        let mut fields: Value = serde_json::from_str(body).unwrap_or(json!({}));
        fields["spare"] = json!("alarms");
        for (request, body, named) in [
            (&*format!("{request}{separator}spare=alarms"), body, "spare"),
            (request, &*fields.to_string(), "spare"),
            (request, "spare=alarms", ""),
        ] {
            let (code, error) = send(&site, request, body);
            assert!(code == 400 && error.contains(named), "{request} {body}: {code} {error}");
            if request.contains(" /api/v1/") && !request.contains("/open") {
                assert_eq!(site.ask(request, &[&operator, OURS], body).0, 400, "over TCP: {request} {body}");
            }
        }
        assert_eq!(state(&site.gateway), before, "{route}");
    }
    assert_eq!(walked.len(), REQUESTS.len());

    // Nothing but the unknown input was wrong with them.
    for (request, body) in REQUESTS {
        let (code, answer) = send(&site, request, if body.is_empty() { "{}" } else { body });
        assert_eq!(code, 200, "{request}: {answer}");
        eventually("the end of the store's job", PATIENCE, || {
            let job = document(&site.gateway, "/store/job");
            if job["running"] == false { Ok(()) } else { Err(job.to_string()) }
        });
    }
    let after = state(&site.gateway);
    assert!(before.as_object().unwrap().iter().all(|(part, value)| after[part] != *value), "{after}");
}

#[test]
fn a_refusal_says_what_to_write_instead() {
    let gateway = Gateway::start();
    gateway.status();
    for (request, body, remedy) in [
        ("POST /queues/matching/purge?queue=a&topic=t", "", "the parameter filter"),
        ("POST /queues/matching/purge?queue=a&to=b", "", "a query with queue, filter, where"),
        ("POST /queues/matching/purge?queue=a", r#"{"until":"1h"}"#, "send until in the query"),
        ("POST /queues/delete?queue=a&until=30d", "", "POST /queues/matching/purge"),
        ("POST /api/v1/queues/a/purge?where=a", r#"{"name":"a"}"#, "POST /queues/matching/purge"),
        ("POST /api/v1/queues/a/purge?seen=1", r#"{"name":"a"}"#, "send seen as a field"),
        ("PUT /api/v1/users/a", r#"{"pass":"new"}"#, "a JSON object with password"),
        ("POST /reload?config=a", "", "it takes no input"),
    ] {
        let (code, error) = admin::send(&gateway.folder().join("data/admin.sock"), request, body).unwrap();
        assert!(code == 400 && error.contains(remedy), "{request}: {code} {error}");
    }
    assert_eq!(gateway.get("/queues?spare=alarms").0, 200, "a read ignores what it does not know");
}

#[test]
fn the_body_null_is_no_input() {
    let gateway = Gateway::start();
    gateway.status();
    let send = |request, body| admin::send(&gateway.folder().join("data/admin.sock"), request, body).unwrap();

    assert_eq!(send("POST /api/v1/reload", " null\r\n").0, 200);
    assert_eq!(send("POST /api/v1/reload", "null {}").0, 400);
    assert_eq!(send("POST /api/v1/queues/a/purge", "null"), send("POST /api/v1/queues/a/purge", "{}"));
}

#[test]
fn a_password_is_generated_only_if_none_was_sent() {
    let central = Gateway::start();
    let site = site(&central);
    site.gateway.status();
    let set = |body| serde_json::from_str::<Value>(&send(&site, "PUT /api/v1/users/pump", body).1).unwrap();
    let logs_in = |password: &str| {
        let login = Login::fresh(Version::V5, "pump").user("pump", password);
        login.ask(site.gateway.address()).unwrap().connack.reason == 0
    };

    assert_eq!(set(r#"{"password":"new"}"#)["password"], Value::Null);
    assert_eq!(set("password=other")["code"], "unknown_input");
    assert!(logs_in("new"));
    assert!(logs_in(set("")["password"].as_str().unwrap()));
}
