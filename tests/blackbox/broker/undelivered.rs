//! Acknowledged messages that end in local queues are counted and told, and harmless ends are not.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version};
use crate::stomp::client::Stomp;

fn connect(gateway: &Gateway, id: &str) -> Client {
    Login::persistent(Version::V5, id).open(gateway.address()).unwrap()
}

fn publish(gateway: &Gateway, message: &Message, count: usize) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for _ in 0..count {
        device.publish(message).unwrap();
    }
}

/// Leaves an offline session with three messages for each filter.
fn leave_backlog(gateway: &Gateway, filters: &[&str]) {
    let mut client = connect(gateway, "reader");
    for filter in filters {
        client.subscribe(filter, 1).unwrap();
    }
    client.disconnect().unwrap();
    publish(gateway, &Message::new("t", "x".repeat(200), 1), 3);
}

fn undelivered(gateway: &Gateway) -> Value {
    let mut counts = gateway.status()["traffic"]["undelivered"].as_object().unwrap().clone();
    counts.retain(|_, count| *count != 0);
    counts.into()
}

#[test]
fn a_clean_start_is_told_with_the_backlog_that_it_ends_and_leaves_the_gateway_ready() {
    let gateway = Gateway::start();
    leave_backlog(&gateway, &["t", "$share/g/t"]);
    let _anew = Login::fresh(Version::V5, "reader").open(gateway.address()).unwrap();
    assert_eq!(undelivered(&gateway), json!({ "session_ended": 6 }));
    gateway.await_line(&["6 messages discarded when their session"]);
    assert!(
        gateway.get("/metrics").1.contains("tidegate_undelivered_messages_total{cause=\"session_ended\"} 6")
    );
    let overview: Value = serde_json::from_str(&gateway.get("/api/v1/overview").1).unwrap();
    assert_eq!([&overview["flow"]["undelivered"], &overview["flow"]["dropped"]], [6, 0]);
    assert_eq!(overview["health"]["state"], "ready");
    assert!(overview["health"]["text"].as_str().unwrap().contains("6 discarded"), "{overview}");
}

#[test]
fn what_an_operator_deletes_is_not_undelivered() {
    let gateway = Gateway::start();
    leave_backlog(&gateway, &["t", "$share/g/t"]);
    assert!(gateway.run(&["session", "end", "reader", "--yes"]).status.success());
    assert_eq!(undelivered(&gateway), json!({}));
}

#[test]
fn the_last_unsubscribe_counts_what_waits_in_a_shared_subscription() {
    let gateway = Gateway::start();
    leave_backlog(&gateway, &["$share/g/t"]);
    let mut client = Login::persistent(Version::V5, "reader").receive_max(1).open(gateway.address()).unwrap();
    client.take().unwrap();
    client.unsubscribe(&["$share/g/t"]).unwrap();
    assert_eq!(undelivered(&gateway), json!({ "session_ended": 2 }));
}

#[test]
fn what_is_in_flight_when_a_shared_subscription_ends_counts_once_its_worker_leaves() {
    let gateway = Gateway::start();
    leave_backlog(&gateway, &["$share/g/t"]);
    let mut client = connect(&gateway, "reader");
    client.message().unwrap();
    client.take().unwrap();
    client.take().unwrap();
    client.unsubscribe(&["$share/g/t"]).unwrap();
    assert_eq!(undelivered(&gateway), json!({}));
    client.disconnect().unwrap();
    let _again = connect(&gateway, "reader");
    assert_eq!(undelivered(&gateway), json!({ "session_ended": 2 }));
}

#[test]
fn what_exceeds_a_subscribers_packet_size_counts_as_rejected() {
    let gateway = Gateway::start();
    leave_backlog(&gateway, &["t"]);
    let _small = Login::persistent(Version::V5, "reader").packet_max(100).open(gateway.address()).unwrap();
    gateway.await_status("the count", |status| {
        (status["traffic"]["undelivered"]["rejected"] == 3).then_some(())
    });
}

#[test]
fn a_job_of_qos_2_outlives_a_worker_whose_session_ends_with_its_connection() {
    let gateway = Gateway::start();
    publish(&gateway, &Message::new("$queue/jobs", "job", 2), 1);
    connect(&gateway, "resumed").disconnect().unwrap();
    let workers = [
        (Login::fresh(Version::V311, "clean"), 1),
        (Login::persistent(Version::V5, "resumed").expiry(0), 1),
        (Login::persistent(Version::V5, "persistent"), 2),
    ];
    for (login, qos) in workers {
        let mut worker = login.open(gateway.address()).unwrap();
        worker.subscribe("$queue/jobs", 2).unwrap();
        assert_eq!(worker.take().unwrap().qos, qos);
        worker.disconnect().unwrap();
    }
    assert_eq!(undelivered(&gateway), json!({}));
}

#[test]
fn dead_letters_that_a_worker_makes_are_logged_and_are_no_loss() {
    let mut gateway = Gateway::start();
    let mut worker = Stomp::open(gateway.stomp_address());
    publish(&gateway, &Message::new("$queue/jobs", "job", 1), 3);
    worker.subscribe("1", "jobs", "client-individual");
    let jobs = worker.messages(3);

    worker.answer("NACK", &jobs[0], "requeue:false\n");
    gateway.await_line(&["1 message failed at", "dead letters", "$queue/jobs"]);
    for job in &jobs[1..] {
        worker.answer("NACK", job, "requeue:false\n");
    }
    assert_eq!(undelivered(&gateway), json!({}));
    gateway.stop();
    gateway.await_line(&["2 messages failed at"]);
}

#[test]
fn a_small_queue_that_drops_is_named_beside_many_larger_ones() {
    let config = "[[queue_def]]\nname = 'small'\nmessages_max = 1\noverflow = 'drop-head'\n";
    let gateway = GatewayOptions::new().config(config).start();
    for number in 0..9 {
        publish(&gateway, &Message::new(&format!("$queue/large-{number}"), "x".repeat(200), 1), 2);
    }
    publish(&gateway, &Message::new("$queue/small", "x", 1), 3);
    let overview = gateway.get("/api/v1/overview").1;
    assert!(overview.contains("The queue small is full and drops messages"), "{overview}");
}

#[test]
#[ignore = "slow"]
fn only_the_subscriber_that_has_stopped_acknowledging_is_named_after_a_minute() {
    let gateway = Gateway::start();
    let [mut stuck, mut slow, _worker] =
        [("stuck", "t"), ("slow", "t"), ("worker", "$queue/jobs")].map(|(id, filter)| {
            let mut client =
                Login::fresh(Version::V5, id).keep_alive(0).receive_max(1).open(gateway.address()).unwrap();
            client.subscribe(filter, 1).unwrap();
            client
        });
    publish(&gateway, &Message::new("t", "reading", 1), 200);
    publish(&gateway, &Message::new("$queue/jobs", "long", 1), 2);

    let warnings = || {
        gateway.log().lines().filter(|line| line.contains("PUBACK")).map(str::to_owned).collect::<Vec<_>>()
    };
    for _ in 0..150 {
        if !warnings().is_empty() {
            break;
        }
        slow.message().unwrap();
        std::thread::sleep(Duration::from_secs(1));
    }
    assert!(matches!(&warnings()[..], [line] if line.contains("stuck")), "{}", gateway.log());
    for _ in 0..200 {
        stuck.message().unwrap();
    }
}
