//! A command at a gateway of another version works as far as it can, and says that the versions differ.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;

use serde_json::json;
use tempfile::TempDir;

use crate::harness::{Gateway, Stopped, run_program};

const LINE: &str = concat!(
    "The gateway runs 0.0.7, and this command is ",
    env!("CARGO_PKG_VERSION"),
    ". Restart the gateway.\n"
);

/// A data folder with a gateway of version 0.0.7, which has only a status and an overview, both with these `links`.
fn other_gateway(links: serde_json::Value) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(folder.path().join("admin.sock")).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let (code, body) = match head.first().and_then(|line| line.split([' ', '?']).nth(1)) {
                Some("/status") => {
                    (200, json!({ "version": "0.0.7", "store": "in another form", "links": links }))
                }
                Some("/api/v1/overview") => {
                    (200, json!({ "gateway": { "version": "0.0.7" }, "links": links }))
                }
                _ => (404, json!({ "error": "no such route" })),
            };
            let body = body.to_string();
            let _ = write!(stream, "HTTP/1.1 {code} -\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    folder
}

fn ask(folder: &TempDir, command: &str) -> Stopped {
    let words = command.split(' ').chain(["--data-dir", folder.path().to_str().unwrap()]);
    run_program(&words.collect::<Vec<_>>(), folder.path())
}

#[test]
fn status_and_top_work_and_name_both_versions_once() {
    let folder = other_gateway(json!([]));
    for command in
        ["status", "status --json", "status --overview", "status --alert offline=1m", "top --view links"]
    {
        let done = ask(&folder, command);
        assert!(done.status.success() && done.output.matches(LINE).count() == 1, "{command}: {done:?}");
    }
}

#[test]
fn a_request_that_fails_names_both_versions() {
    let folder = other_gateway(json!("in another form"));
    for command in
        ["status", "top", "queue purge jobs", "session list", "retained list", "reload", "store stats"]
    {
        let done = ask(&folder, command);
        assert!(done.status.code() == Some(1) && done.output.ends_with(LINE), "{command}: {done:?}");
    }
}

#[test]
fn a_bridge_test_sees_that_the_bridge_is_connected() {
    let folder = other_gateway(json!([{ "name": "central", "state": "up" }]));
    let bridge = "[[bridge]]\nname = 'central'\nurl = 'mqtt://127.0.0.1:1'\nclient_id = 'g'\nout = [{ filter = 'a/#' }]\n";
    let config = folder.path().join("site.toml");
    std::fs::write(&config, bridge).unwrap();
    let done = ask(&folder, &format!("bridge test --own-client-id --config {}", config.display()));
    assert!(!done.status.success() && done.output.contains("would disconnect bridge central"), "{done:?}");
}

#[test]
fn a_gateway_of_the_same_version_is_not_mentioned() {
    let gateway = Gateway::start();
    for command in [&["status"][..], &["status", "--json"], &["queue", "show", "nobodys"]] {
        let output = gateway.run(command).output;
        assert!(!output.is_empty() && !output.contains("this command is"), "{output}");
    }
}
