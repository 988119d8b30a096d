//! A command that changes something uses each flag or refuses it, and one that reads warns of what it ignores.
//!
//! | module | shows |
//! |---|---|
//! | `walk`, `scenes` | that for each flag in clap's tree |
//! | `gateways` | which gateway and store `--config` and `--set` reach |

mod gateways;
mod scenes;
mod walk;

use std::fs;

use crate::commands::init::{init, said};
use crate::harness::{Gateway, run_program};
use crate::stomp::client::Stomp;

fn put_jobs(gateway: &Gateway, count: usize) {
    let mut office = Stomp::open(gateway.stomp_address());
    for _ in 0..count {
        office.put("jobs", "job");
    }
}

fn queued(gateway: &Gateway) -> u64 {
    gateway.status()["queues_total"]["messages"].as_u64().unwrap()
}

#[test]
fn a_purge_with_a_local_topic_deletes_nothing_and_names_the_filter() {
    let gateway = Gateway::start();
    put_jobs(&gateway, 3);

    let refused = gateway.run(&["queue", "purge", "jobs", "--topic", "sensors/debug"]);
    assert!(refused.status.code() == Some(2) && refused.output.contains("use --filter"), "{refused:?}");
    assert_eq!(queued(&gateway), 3);
}

#[test]
fn a_command_that_reads_keeps_its_answer_beside_a_flag_that_it_ignores() {
    let gateway = Gateway::start();
    put_jobs(&gateway, 3);

    for (command, ignored) in [
        ("queue peek jobs", "--topic a"),
        ("queue list --json", "--topic a"),
        ("queue show none", "--topic a"),
        ("txn list", "--topic a"),
        ("store verify", "--set log.level=debug"),
    ] {
        let run = |line: &str| gateway.run(&line.split(' ').collect::<Vec<_>>());
        let plain = run(command);
        let warned = run(&format!("{command} {ignored}"));

        let (warning, answer) = warned.output.split_once('\n').unwrap();
        let flag = ignored.split(' ').next().unwrap();
        assert!(warning.starts_with(&format!("tidegate: warning: {flag} ")), "{command}: {warning}");
        assert_eq!((answer, warned.status), (plain.output.as_str(), plain.status), "{command}");
    }
}

#[test]
fn a_local_socket_does_not_answer_for_a_remote_gateway() {
    let gateway = Gateway::start();
    let socket = gateway.folder().join("data/admin.sock").display().to_string();
    let line = ["status", "--socket", &socket, "--gateway", "mill", "--via", "mqtt://127.0.0.1:1"];

    let refused = run_program(&line, gateway.folder());
    assert!(
        refused.status.code() == Some(2) && refused.output.contains("cannot be used with"),
        "{refused:?}"
    );
}

#[test]
fn init_refuses_each_flag_that_it_would_drop() {
    let sources = tempfile::tempdir().unwrap();
    let conf = |name: &str, text: &str| {
        let file = sources.path().join(name);
        fs::write(&file, format!("listener 1890 127.0.0.1\nallow_anonymous true\n{text}")).unwrap();
        format!("--from-mosquitto {}", file.display())
    };
    let bridged = conf("bridged.conf", "connection up\naddress 127.0.0.1:1\ntopic tele/# out 1\n");
    let alone = conf("alone.conf", "");

    for (others, dropped) in [
        (&*bridged, "--listen mqtt://127.0.0.1:1"),
        (&bridged, "--tls-names a"),
        (&bridged, "--devices a"),
        (&bridged, "--user a"),
        (&bridged, "--name a"),
        (&bridged, "--upstream mqtt://127.0.0.1:2"),
        (&bridged, "--upstream-user a"),
        (&bridged, "--upstream-ca a"),
        (&bridged, "--metered"),
        (&bridged, "--budget 5"),
        (&alone, "--name a"),
        ("--name a", "--upstream-user a"),
        ("--name a --upstream mqtt://127.0.0.1:2 --budget none", "--renews 5"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let line = format!("--yes --no-test {others} {dropped}");
        let done = init(folder.path(), &line.split(' ').collect::<Vec<_>>(), "");

        let flag = dropped.split(' ').next().unwrap();
        assert!(
            !done.status.success() && said(&done).contains(&format!("tidegate: {flag}")),
            "{}",
            said(&done)
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0, "{line}");
    }
}
