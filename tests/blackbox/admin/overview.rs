//! What operators read first: whether the data is safe, what needs attention, and conditions for scripts.

mod central;
mod details;
mod early_warnings;
mod habits;
mod headline;
mod history;
mod ledger;
mod log;
mod site;
mod why;
mod without_room;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};

/// A gateway that knows that its central broker is not there.
fn cut_off(folder: TempDir) -> Gateway {
    let config = format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://127.0.0.1:{}\"\nclient_id = \"gateway\"\n[[bridge.out]]\nfilter = \"plant/#\"\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&config).set("store.disk_reserve=1MiB").start_in(folder);
    gateway.await_failed_link("central");
    gateway
}

fn overview(gateway: &Gateway) -> Value {
    let (code, body) = gateway.get("/api/v1/overview");
    assert_eq!(code, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn an_outage_is_one_sentence_for_people_and_a_condition_for_scripts() {
    let gateway = cut_off(tempfile::tempdir().unwrap());
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for number in 0..5 {
        device.publish(&Message::new("plant/1", number.to_string(), 1)).unwrap();
    }
    let found = overview(&gateway);
    let text = found["health"]["text"].as_str().unwrap();
    assert!(
        found["health"]["headline"].as_str().unwrap().starts_with("Bridge central has been offline for "),
        "{found}"
    );
    let place = if tidegate_store::volatile(gateway.folder()).is_some() { "in RAM" } else { "on disk" };
    assert!(
        text.contains(&format!("5 messages wait {place}")) && !text.contains("Since the start"),
        "{text}"
    );
    assert_eq!((&found["flow"]["waiting"], &found["flow"]["devices"]), (&5.into(), &1.into()));
    let problem = &found["health"]["problems"][0];
    assert_eq!((&problem["code"], &problem["subject"]), (&"link_away".into(), &"central".into()));

    let shown = gateway.run(&["status"]).output;
    let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["5 queued", "Connection refused", "Check that the central broker is running"] {
        assert_eq!(words.matches(part).count(), 1, "{part} in\n{shown}");
    }
    let (_, health) = gateway.get("/health");
    assert!(health.contains("degraded") && health.contains("Bridge central has been offline"), "{health}");

    let alert = gateway.run(&["status", "--alert", "offline=1h", "--alert", "waiting=5"]);
    assert_eq!(
        (alert.status.code(), alert.output.as_str()),
        (Some(2), "gateway: 5 messages are queued for bridges\n")
    );
    let silent = gateway.run(&["status", "--alert", "offline=1h", "--alert", "waiting=6"]);
    assert_eq!((silent.status.code(), silent.output.lines().count()), (Some(0), 1), "{}", silent.output);
    let wrong = gateway.run(&["status", "--alert", "offline=15"]).output;
    assert!(wrong.contains("15 needs a unit"), "{wrong}");
}

#[test]
fn messages_in_a_tmpfs_wait_in_ram_which_is_no_problem() {
    let gateway = cut_off(tempfile::tempdir_in("/dev/shm").unwrap());
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/1", "21.5", 1)).unwrap();
    let health = &overview(&gateway)["health"];
    assert!(health["text"].as_str().unwrap().contains("1 message waits in RAM"), "{health}");
    assert_eq!(health["problems"].as_array().unwrap().len(), 1, "only the outage: {health}");
}

#[test]
fn named_queues_keep_their_age_and_their_messages_across_a_restart() {
    let names: Vec<_> = (0..20).map(|number| format!("$queue/jobs-{number}")).collect();
    let mut gateway = Gateway::start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for job in ["first", "second"] {
        device.publish_all(names.iter().map(|name| Message::new(name, job, 1)), 20).unwrap();
    }
    let least_age = |status: &Value| {
        let queues = status["queues"].as_array().unwrap().iter().filter(|queue| queue["messages"] == 2);
        let ages: Vec<_> = queues.filter_map(|queue| queue["oldest_age_ms"].as_u64()).collect();
        assert_eq!(ages.len(), names.len(), "each queue has an age at all times");
        ages.into_iter().min().unwrap()
    };
    gateway.await_status("the jobs to age", |status| (least_age(status) >= 1000).then_some(()));
    gateway.kill();
    gateway.restart();
    let is_older_than_process =
        |status: &Value| least_age(status) >= status["uptime_ms"].as_u64().unwrap() + 900;
    gateway.await_status("the real ages", |status| is_older_than_process(status).then_some(()));

    let mut worker = Login::fresh(Version::V5, "worker").open(gateway.address()).unwrap();
    worker.subscribe(&names[0], 1).unwrap();
    for job in ["first", "second"] {
        assert_eq!(worker.message().unwrap().payload, job.as_bytes());
    }
}

#[test]
fn a_queue_that_a_move_has_emptied_has_no_age_and_its_next_message_has_its_own() {
    let gateway = Gateway::start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let job = Message::new("$queue/orders", "job", 1);
    device.publish_all(vec![job.clone(); 100], 20).unwrap();
    let age = |status: &Value, name: &str| {
        status["queues"].as_array()?.iter().find(|queue| queue["name"] == name)?["oldest_age_ms"].as_u64()
    };
    gateway.await_status("the jobs to age", |status| age(status, "$queue/orders").filter(|age| *age >= 1000));
    let moved = gateway.run(&["queue", "move", "orders", "--to", "aside"]);
    assert!(moved.status.success(), "{}", moved.output);
    let after_move =
        gateway.await_status("the move", |status| age(status, "$queue/aside").map(|_| status.clone()));
    assert_eq!(age(&after_move, "$queue/orders"), None);

    device.publish(&job).unwrap();
    let ages = |status: &Value| age(status, "$queue/orders").zip(age(status, "$queue/aside"));
    let (new, old) = gateway.await_status("the age of the new job", ages);
    assert!(new + 900 <= old, "the new job has waited {new} ms, and the moved ones {old} ms");
}
