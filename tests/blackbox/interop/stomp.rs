//! STOMP client libraries: they produce, consume in order, come back to what they had not acknowledged, roll
//! back and commit.

use std::ffi::OsStr;
use std::process::Command;

use crate::harness::{Gateway, GatewayOptions, free_port};
use crate::interop::tools::{Clients, has_rx_stomp, has_stompjs, has_stompman};

fn run(program: impl AsRef<OsStr>, script: &str, arguments: &[&str]) {
    let gateway = Gateway::start();
    run_at(gateway.stomp_address().port(), program, script, arguments);
}

fn run_at(port: u16, program: impl AsRef<OsStr>, script: &str, arguments: &[&str]) {
    let port = port.to_string();
    let script = format!("{}/tests/blackbox/interop/{script}", env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(program).arg(script).arg(port).args(arguments).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let wrong = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.trim() == "done", "{said}\n{wrong}");
}

#[test]
fn stomp_py_produces_consumes_returns_and_commits_in_each_version() {
    let Some(clients) = Clients::find() else { return };
    for version in ["1.0", "1.1", "1.2"] {
        run(&clients.python, "client_stomp_py.py", &[version]);
    }
}

#[test]
fn stompit_produces_consumes_returns_and_commits() {
    let Some(clients) = Clients::find() else { return };
    run(&clients.node, "client_stompit.js", &[]);
}

#[test]
fn stompjs_which_parses_each_websocket_message_by_itself_gets_a_whole_backlog() {
    let Some(clients) = Clients::find().filter(has_stompjs) else { return };
    let port = free_port();
    let url = format!("ws://127.0.0.1:{port}");
    let _gateway = GatewayOptions::new().listen(&url).start();
    run_at(port, &clients.node, "client_stompjs.js", &[]);
}

#[test]
fn a_request_of_rx_stomp_gets_its_reply() {
    let Some(clients) = Clients::find().filter(has_rx_stomp) else { return };
    let port = free_port();
    let _gateway = GatewayOptions::new().listen(&format!("ws://127.0.0.1:{port}")).start();
    run_at(port, &clients.node, "client_rx_stomp.js", &[]);
}

#[test]
fn a_stompman_worker_that_fails_once_gets_its_message_again() {
    let Some(clients) = Clients::find().filter(has_stompman) else { return };
    run(&clients.python, "client_stompman.py", &[]);
}
