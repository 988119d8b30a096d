//! `tidegate queue` takes each name that a screen prints, and the topic or destination of a named queue.

use crate::harness::{Gateway, Login, Message, Version};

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
        "3 messages\n"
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

#[test]
fn the_queues_of_subscribers_are_shown_and_a_purge_says_how_they_end() {
    let gateway = Gateway::start();
    let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
    dash.subscribe("alerts", 1).unwrap();
    dash.subscribe("$share/crew/jobs/#", 1).unwrap();
    dash.disconnect().unwrap();
    publish(&gateway, "alerts", 2);
    publish(&gateway, "jobs/new", 5);

    for (name, count, remedy) in [("dash", 2, "session end dash"), ("crew/jobs/#", 5, "its last member")] {
        let purged = gateway.run(&["queue", "purge", name, "--yes"]);
        assert!(!purged.status.success() && purged.output.contains(remedy), "{}", purged.output);
        assert_eq!(shown(&gateway, name), count);
    }
}
