//! `tidegate queue` takes each name that a screen prints, and the topic or destination of a named queue.

use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually};

fn publish(gateway: &Gateway, topic: &str, count: usize) {
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    office.publish_all(vec![Message::new(topic, "job", 1); count], 10).unwrap();
}

/// The messages that `queue show` finds under `name`.
fn shown(gateway: &Gateway, name: &str) -> u64 {
    let said = gateway.run(&["queue", "show", name, "--json"]).output;
    let found: serde_json::Value = serde_json::from_str(&said).expect(&said);
    found["queues"][0]["messages"].as_u64().expect(&said)
}

#[test]
fn a_named_queue_is_also_called_by_its_topic_and_its_destination() {
    let gateway = Gateway::start();
    publish(&gateway, "$queue/orders", 3);
    assert_eq!(["orders", "$queue/orders", "/queue/orders"].map(|name| shown(&gateway, name)), [3; 3]);

    assert_eq!(
        gateway.run(&["queue", "move", "/queue/orders", "--to", "$queue/later"]).output,
        "3 messages\nCreated the queue \"later\".\n"
    );
    assert_eq!([shown(&gateway, "orders"), shown(&gateway, "later")], [0, 3]);
}

#[test]
fn a_queue_whose_name_looks_like_a_destination_keeps_it() {
    let gateway = Gateway::start();
    publish(&gateway, "$queue/orders", 3);
    publish(&gateway, "$queue//queue/orders", 2);

    assert_eq!(gateway.run(&["queue", "purge", "/queue/orders", "--yes"]).output, "2 messages\n");
    assert_eq!(shown(&gateway, "orders"), 3);
}

/// The offline client `id` has two alerts in its session, and five jobs in a shared subscription.
fn with_offline_subscriber(id: &str) -> Gateway {
    let gateway = Gateway::start();
    let mut client = Login::persistent(Version::V5, id).open(gateway.address()).unwrap();
    client.subscribe("alerts/#", 1).unwrap();
    client.subscribe("$share/crew/jobs/#", 1).unwrap();
    client.disconnect().unwrap();
    publish(&gateway, "alerts/fire", 2);
    publish(&gateway, "jobs/new", 5);
    gateway
}

fn exported(gateway: &Gateway, name: &str) -> usize {
    let export = gateway.run(&["queue", "export", name]);
    assert!(export.status.success(), "{}", export.output);
    export.output.lines().count()
}

#[track_caller]
fn assert_fails(gateway: &Gateway, words: &[&str], reason: &str) {
    let ended = gateway.run(&[&["queue"], words].concat());
    assert!(ended.status.code() == Some(1) && ended.output.contains(reason), "{words:?}: {}", ended.output);
}

#[test]
fn the_queues_of_subscribers_are_read_by_their_labels() {
    let gateway = with_offline_subscriber("dash");
    for (name, count) in [("dash", 2), ("$client/dash", 2), ("crew/jobs/#", 5), ("$share/crew/jobs/#", 5)] {
        assert_eq!(gateway.run(&["queue", "peek", name]).output.matches("3 bytes  job").count(), count);
        assert_eq!([exported(&gateway, name), shown(&gateway, name) as usize], [count; 2]);
    }
}

#[test]
fn a_purge_by_a_label_only_prints_the_command_with_its_filter() {
    let gateway = with_offline_subscriber("dash");
    for (label, name, count) in [("dash", "$client/dash", 2), ("crew/jobs/#", "$share/crew/jobs/#", 5)] {
        assert_fails(
            &gateway,
            &["purge", label, "--since", "1h"],
            &format!("tidegate queue purge '{name}' --since 1h"),
        );
        let purged = gateway.run(&["queue", "purge", name, "--since", "1h"]);
        assert_eq!((purged.status.code(), purged.output), (Some(0), format!("{count} messages\n")));
    }
}

#[test]
fn a_filtered_purge_of_a_session_lasts_through_a_kill() {
    let mut gateway = with_offline_subscriber("dash");
    publish(&gateway, "alerts/wrong", 1200);
    let purged = gateway.run(&["queue", "purge", "$client/dash", "--where", "topic = 'alerts/wrong'"]);
    assert_eq!(purged.output, "1200 messages\n");

    gateway.kill();
    gateway.restart();
    publish(&gateway, "alerts/new", 1);
    assert_eq!([exported(&gateway, "dash"), exported(&gateway, "crew/jobs/#")], [3, 5]);
}

#[test]
fn a_purge_fails_with_the_number_of_messages_that_were_already_sent() {
    let gateway = with_offline_subscriber("dash");
    let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
    for _ in 0..7 {
        dash.take().unwrap();
    }
    assert_fails(&gateway, &["purge", "$client/dash"], "2 messages remain: what was sent");
    dash.ping().unwrap();
}

#[test]
fn the_queue_of_a_subscriber_is_not_moved_deleted_or_added_to() {
    let gateway = with_offline_subscriber("dash");
    publish(&gateway, "$queue/orders", 1);
    let file = gateway.folder().join("export");
    std::fs::write(&file, gateway.run(&["queue", "export", "dash"]).output).unwrap();

    for (name, end) in [("$client/dash", "session end dash"), ("$share/crew/jobs/#", "its last member")] {
        assert_fails(&gateway, &["move", name, "--to", "orders"], "cannot be moved");
        assert_fails(&gateway, &["move", "orders", "--to", name], "only by subscribing");
        assert_fails(&gateway, &["import", name, file.to_str().unwrap()], "only by subscribing");
        assert_fails(&gateway, &["delete", name], end);
    }
    assert_eq!(["$client/dash", "crew/jobs/#", "orders"].map(|name| exported(&gateway, name)), [2, 5, 1]);
}

#[test]
fn a_client_that_is_called_like_a_queue_is_a_session() {
    let gateway = with_offline_subscriber("$queue/jobs");
    assert_eq!([exported(&gateway, "$queue/jobs"), shown(&gateway, "$queue/jobs") as usize], [2; 2]);
    publish(&gateway, "$queue/jobs", 3);
    assert_eq!(["$queue/jobs", "$client/$queue/jobs"].map(|name| exported(&gateway, name)), [3, 2]);
    assert_eq!(gateway.run(&["queue", "list"]).output.matches("jobs").count(), 1);

    for (after, name, kind) in
        [("offset=1", "jobs", "queue"), ("after=jobs", "$client/$queue/jobs", "client")]
    {
        let (_, body) = gateway.get(&format!("/api/v1/queues?sort=messages&limit=1&{after}"));
        let page: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!([&page["queues"][0]["name"], &page["queues"][0]["kind"]], [name, kind]);
    }
}

#[test]
fn a_client_that_is_called_like_a_queue_has_the_limits_of_a_client() {
    let config = "[[queue_def]]\nname = 'jobs'\nmessages_max = 4\noverflow = 'drop-head'\n\
                  [[queue_rule]]\nclient = '*'\nmessages_max = 2\noverflow = 'drop-head'\n";
    let mut gateway = GatewayOptions::new().config(config).start();
    let mut client = Login::persistent(Version::V5, "$queue/jobs").open(gateway.address()).unwrap();
    client.subscribe("alerts/#", 1).unwrap();
    client.disconnect().unwrap();

    for start in ["first start", "restart"] {
        publish(&gateway, "alerts/fire", 12);
        publish(&gateway, "$queue/jobs", 6);
        eventually(start, PATIENCE, || {
            let queued = ["$client/$queue/jobs", "jobs"].map(|name| shown(&gateway, name));
            (queued == [2, 4]).then_some(()).ok_or(format!("{queued:?}"))
        });

        // The session has dropped most, so the remedy is for its queue.
        eventually("the remedy", PATIENCE, || {
            publish(&gateway, "alerts/fire", 1);
            let (_, overview) = gateway.get("/api/v1/overview");
            overview.contains("messages_max in the [[queue_rule]]").then_some(()).ok_or(overview)
        });
        gateway.stop();
        gateway.restart();
    }
}
