//! What the status makes of devices that sleep, or that leave sessions behind.

use std::process::Command;
use std::time::Duration;

use super::early_warnings::await_problems;
use crate::harness::{Gateway, Login, Version, needs};
use crate::stomp::client::Stomp;

#[test]
#[ignore = "slow"]
fn a_sleeper_that_finds_its_old_connection_open_is_no_problem_but_two_programs_with_its_id_are() {
    let gateway = Gateway::start();
    let log_in = || Login::fresh(Version::V311, "pico").open(gateway.address()).unwrap();
    let mut connections = vec![log_in(), log_in()];
    for _ in 0..2 {
        std::thread::sleep(Duration::from_millis(8100));
        connections.push(log_in());
    }
    gateway.await_line(&["pico is used twice"]);
    assert!(gateway.run(&["why", "pico"]).output.contains("pico is used twice"));
    await_problems(&gateway, &[]);
    assert!(!gateway.get("/health").1.contains("degraded"));

    connections.extend((0..8).map(|_| log_in()));
    await_problems(&gateway, &["same_client_id"]);
}

#[test]
fn two_programs_on_one_durable_subscription_are_a_problem_but_one_that_restarts_is_not() {
    let gateway = Gateway::start();
    let start = |name: &str| {
        let mut program = Stomp::open(gateway.stomp_address());
        program.subscribe_to(name, "/topic/alarms", "durable:true\nack:client\n");
        program
    };
    for _ in 0..5 {
        start("archive").disconnect();
    }
    let mut holder = start("billing");
    for _ in 0..5 {
        std::mem::replace(&mut holder, start("billing")).error();
    }
    let cause = "durable subscription dsub/billing is used twice";
    gateway.await_line(&[cause, "its own client-id"]);
    assert!(gateway.run(&["why", "dsub/billing"]).output.contains(cause));
    await_problems(&gateway, &["same_client_id"]);
    assert_eq!(gateway.log().matches("is used twice").count(), 1);
    holder.send("SEND\ndestination:/topic/alarms\n\nfire\0");
    assert_eq!(holder.message().text(), "fire");
}

#[test]
#[ignore = "slow"]
fn subscriptions_are_announced_before_one_is_rejected() {
    let gateway = Gateway::with(&["limits.subscriptions_memory_max=1MiB"]);
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    await_problems(&gateway, &[]);
    let is_announced = (0..1000).any(|number| {
        device.subscribe(&format!("{number}/{}", "x".repeat(900)), 1).unwrap();
        gateway.get("/api/v1/overview").1.contains("many_subscriptions")
    });
    assert!(is_announced);
    device.disconnect().unwrap();
    await_problems(&gateway, &[]);
}

#[test]
fn forgotten_sessions_are_announced_and_the_example_script_ends_only_them() {
    let Some(_) = needs::peer(|| needs::program("curl").and(needs::program("jq"))) else { return };
    let gateway = Gateway::with(&["limits.sessions_max=4000"]);
    let log_in = |id: &str| Login::persistent(Version::V311, id).open(gateway.address()).unwrap();
    let forgotten = (0..2500).map(|number| format!("grafana_{number}"));
    let others = ["grafana_'\" {a,b}[1]/../pump?#", "my-grafana_1", "pump"].map(str::to_owned);
    let ids: Vec<_> = forgotten.chain(others).collect();
    // Side by side, the logins share their commits.
    std::thread::scope(|scope| {
        for part in ids.chunks(100) {
            scope.spawn(move || {
                for id in part {
                    log_in(id).disconnect().unwrap();
                }
            });
        }
    });
    let _connected = log_in("grafana_now");
    await_problems(&gateway, &["many_sessions"]);
    assert!(!gateway.get("/health").1.contains("degraded"));

    let done = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/config/examples/end-sessions.sh"))
        .arg("grafana_")
        .arg(gateway.folder().join("data"))
        .env("no_proxy", "*")
        .output()
        .unwrap();
    assert!(done.status.success() && done.stderr.is_empty(), "{done:?}");
    let left = gateway.run(&["session", "list"]).output;
    let left: Vec<_> = left.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(left, ["grafana_now", "my-grafana_1", "pump"]);
    await_problems(&gateway, &[]);
}
