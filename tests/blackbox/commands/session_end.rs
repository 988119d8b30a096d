//! `tidegate session end` counts every message that ends with the session, and deletes none unasked.

use serde_json::Value;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};
use crate::stomp::client::Stomp;

fn leave_session(gateway: &Gateway, id: &str, filters: &[&str]) {
    let mut client = Login::persistent(Version::V5, id).open(gateway.address()).unwrap();
    for filter in filters {
        client.subscribe(filter, 1).unwrap();
    }
    client.disconnect().unwrap();
}

fn publish(gateway: &Gateway, topic: &str, count: usize) {
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    office.publish_all(vec![Message::new(topic, "job", 1); count], 10).unwrap();
}

fn queued(gateway: &Gateway) -> Value {
    gateway.status()["queues_total"]["messages"].clone()
}

/// Expects a refusal that names `count`, and then the deletion of just as many messages.
fn assert_ends_with(gateway: &Gateway, id: &str, count: u64) {
    let before = queued(gateway).as_u64().unwrap();
    let asked = gateway.run(&["session", "end", id]);
    assert!(!asked.status.success(), "{}", asked.output);
    assert!(asked.output.contains(&format!(" {count} messages are queued")), "{}", asked.output);
    assert_eq!(queued(gateway), before);

    let ended = gateway.run(&["session", "end", id, "--yes"]).output;
    assert_eq!(ended, format!("Deleted the session and {count} messages.\n"));
    let is_gone = |status: &Value| (status["queues_total"]["messages"] == before - count).then_some(());
    gateway.await_status("the end of the messages", is_gone);
}

#[test]
fn a_shared_backlog_counts_only_for_its_last_member() {
    let gateway = Gateway::start();
    leave_session(&gateway, "first", &["$share/crew/jobs/#"]);
    leave_session(&gateway, "last", &["$share/crew/jobs/#", "notes"]);
    publish(&gateway, "jobs/new", 11);
    publish(&gateway, "notes", 2);

    assert_eq!(gateway.run(&["session", "end", "first"]).output, "Deleted the session and 0 messages.\n");
    assert_ends_with(&gateway, "last", 13);
}

#[test]
fn messages_that_are_kept_in_memory_count() {
    let rule = "[[topic_rule]]\nfilter = 'live/#'\ndurability = 'memory'\n";
    let gateway = GatewayOptions::new().config(rule).start();
    leave_session(&gateway, "panel", &["live/#"]);
    leave_session(&gateway, "other", &["live/#"]);
    publish(&gateway, "live/level", 4);

    assert_ends_with(&gateway, "panel", 4);
}

#[test]
fn a_named_queue_counts_only_if_it_is_deleted_with_its_last_consumer() {
    let gateway = Gateway::start();
    let mut creator = Stomp::open(gateway.stomp_address());
    creator.subscribe_to("s", "/queue/replies", "auto-delete:true\n");
    leave_session(&gateway, "worker", &["$queue/replies", "$queue/orders"]);
    creator.disconnect();
    publish(&gateway, "$queue/replies", 3);
    publish(&gateway, "$queue/orders", 5);

    assert_ends_with(&gateway, "worker", 3);
}

#[test]
fn the_route_refuses_a_caller_who_has_not_seen_the_shared_backlog() {
    let gateway = Gateway::start();
    leave_session(&gateway, "worker", &["$share/crew/jobs/#"]);
    publish(&gateway, "jobs/new", 6);
    let socket = gateway.folder().join("data/admin.sock");
    let delete =
        |seen| tidegate_admin::client::delete(&socket, &format!("/api/v1/clients/worker?seen={seen}"));

    assert!(delete(0).unwrap_err().sentence().starts_with("6 messages"));
    assert_eq!(queued(&gateway), 6);
    assert!(delete(6).unwrap().contains("\"ended\":6"));
}
