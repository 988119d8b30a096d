//! `mqtt.copy_per_subscription_id`.

use crate::harness::{Client, Filter, Gateway, Login, Message, Packet, SHORT, Version};

/// Its subscriptions have the identifiers 1, 2, ...
fn subscriber(gateway: &Gateway, login: &Login, filters: &[Filter<'_>]) -> Client {
    let mut client = login.open(gateway.address()).unwrap();
    for (id, filter) in (1..).zip(filters) {
        client.subscribe_all(Some(id), std::slice::from_ref(filter)).unwrap();
    }
    client
}

fn publisher(gateway: &Gateway) -> Client {
    Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap()
}

#[test]
fn each_identifier_gets_a_copy_on_the_terms_of_its_subscription() {
    let gateway = Gateway::start();
    let filters = [Filter::new("a/b", 2), Filter::new("a/#", 0).retain_as_published(), Filter::new("+/b", 2)];
    let mut client = subscriber(&gateway, &Login::persistent(Version::V5, "flows"), &filters);
    client.subscribe_all(Some(4), &[Filter::new("#", 1), Filter::new("a/+", 0)]).unwrap();
    let mut publisher = publisher(&gateway);
    for (qos, expected) in [(0, [0, 0, 0, 0]), (1, [1, 0, 1, 1]), (2, [1, 0, 2, 1])] {
        publisher.publish(&Message::retained("a/b", "x", qos)).unwrap();
        let copies = [(); 4].map(|()| client.message().unwrap());
        let mut copies = copies.map(|copy| (copy.subscription_ids, copy.qos, copy.retain));
        copies.sort();
        let expected: Vec<_> = (1..).zip(expected).map(|(id, qos)| (vec![id], qos, id == 2)).collect();
        assert_eq!(copies[..], expected, "QoS {qos}");
    }
    assert!(client.message_within(SHORT).unwrap().is_none());
}

#[test]
fn a_backlog_is_stored_once_and_its_copies_keep_their_order_and_the_receive_maximum() {
    for (window, qos_of_first) in [(1, 0), (2, 1), (5, 1)] {
        let mut gateway = Gateway::start();
        let login = Login::persistent(Version::V5, "flows").receive_max(window);
        subscriber(&gateway, &login, &[Filter::new("a/b", 1), Filter::new("a/#", 1)]).disconnect().unwrap();
        publisher(&gateway).publish_all((0..20).map(|n| Message::new("a/b", n.to_string(), 1)), 20).unwrap();
        assert_eq!(gateway.status()["queues_total"]["messages"], 20);
        gateway.kill();
        gateway.restart();

        // The first copy alone is acknowledged: that settles nothing.
        let mut client = login.open(gateway.address()).unwrap();
        client.message().unwrap();
        let mut in_flight = 0;
        while let Some(Packet::Publish(copy)) = client.poll(SHORT).unwrap() {
            in_flight += u16::from(copy.qos);
        }
        assert!((1..=window).contains(&in_flight), "{in_flight} of {window}");

        let mut client = login.open(gateway.address()).unwrap();
        for n in 0..20 {
            for (id, qos) in [(1, qos_of_first), (2, 1)] {
                let copy = client.message().unwrap();
                assert_eq!((copy.text(), copy.qos, copy.subscription_ids), (n.to_string(), qos, vec![id]));
            }
        }
        gateway
            .await_status("empty queues", |status| (status["queues_total"]["messages"] == 0).then_some(()));
    }
}

#[test]
fn the_sixteenth_copy_carries_all_further_identifiers() {
    let gateway = Gateway::start();
    let filter = |bits: u32| {
        (0..5).map(|at| if bits >> at & 1 == 0 { "a" } else { "+" }).collect::<Vec<_>>().join("/")
    };
    let texts: Vec<String> = (0..18).map(filter).collect();
    let filters: Vec<_> = texts.iter().map(|text| Filter::new(text, 1)).collect();
    let mut client = subscriber(&gateway, &Login::fresh(Version::V5, "flows"), &filters);
    publisher(&gateway).publish(&Message::new("a/a/a/a/a", "x", 1)).unwrap();
    for id in 1..16 {
        assert_eq!(client.message().unwrap().subscription_ids, [id]);
    }
    assert_eq!(client.message().unwrap().subscription_ids, [16, 17, 18]);
}
