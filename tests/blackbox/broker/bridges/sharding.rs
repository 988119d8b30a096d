//! Several central brokers whose list changes while the gateway runs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use super::reload::reload;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Proxy, Version};

const TOPICS: u32 = 12;

/// Name, way and weight of each central broker.
fn ring(brokers: &[(&str, &Proxy, u8)]) -> String {
    let one = |(name, way, weight): &(&str, &Proxy, u8)| {
        let address = way.address();
        format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{address}\"\nweight = {weight}\n")
    };
    format!(
        "[[bridge]]\nname = \"dc\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n{}\
         [[bridge.out]]\nfilter = \"plant/#\"\n",
        brokers.iter().map(one).collect::<String>()
    )
}

fn await_up(gateway: &Gateway, count: usize) {
    gateway.await_status("all links", |status| {
        let links = status["links"].as_array()?;
        (links.len() == count && links.iter().all(|link| link["state"] == "up")).then_some(())
    });
}

/// Publishes numbers until it is over, over all topics in turn; how many.
fn publish(gateway: &Gateway, is_over: &AtomicBool) -> u32 {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let mut next = 0;
    while !is_over.load(Ordering::SeqCst) {
        let message = |n: u32| Message::new(&format!("plant/{}", n % TOPICS), n.to_string(), 1);
        device.publish_all((next..next + 50).map(message), 50).unwrap();
        next += 50;
    }
    next
}

#[test]
fn a_changed_list_touches_only_the_links_of_the_brokers_that_have_changed() {
    // One broker plays all parts: the links have names of their own there.
    let center = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(center.address()).unwrap();
    reader.subscribe("plant/#", 1).unwrap();
    let [a, b, c, elsewhere] = [(); 4].map(|()| Proxy::to(center.address()).unwrap());
    let gateway = GatewayOptions::new().config(&ring(&[("a", &a, 1), ("b", &b, 1)])).start();
    await_up(&gateway, 2);
    let before = (a.connections(), b.connections());
    let is_over = AtomicBool::new(false);
    let count = std::thread::scope(|scope| {
        let device = scope.spawn(|| publish(&gateway, &is_over));
        let changes = [
            (vec![("a", &a, 1), ("b", &b, 1), ("c", &c, 1)], "dc/c\" is added"),
            (vec![("a", &a, 1), ("b", &b, 3), ("c", &c, 1)], "dc/b\" is changed"),
            (vec![("a", &a, 1), ("b", &b, 3), ("c", &elsewhere, 1)], "dc/c\" is changed"),
            (vec![("a", &a, 1), ("b", &b, 3)], "dc/c\" is removed"),
        ];
        for (list, change) in changes {
            // Once a broker is out, another one takes what is left for it, over one more connection.
            assert_eq!((a.connections(), b.connections()), before, "before {change}");
            let said = reload(&gateway, &ring(&list), 0);
            assert!(said.contains(change) && said.matches("bridge \"").count() == 1, "{said}");
            if list.len() == 3 {
                await_up(&gateway, 3);
            }
        }
        is_over.store(true, Ordering::SeqCst);
        device.join().unwrap()
    });
    // In order on each topic, whichever way they came.
    let mut next: BTreeMap<String, u32> = BTreeMap::new();
    while next.values().map(|next| next / TOPICS).sum::<u32>() < count {
        let message = reader.message().unwrap();
        let number = message.text().parse::<u32>().unwrap();
        let topic = message.topic.clone();
        let expected = next.entry(message.topic).or_insert(number % TOPICS);
        assert!(number <= *expected, "{topic}: {number} has overtaken {expected}");
        *expected = (*expected).max(number + TOPICS);
    }
    let links = gateway.status()["links"].clone();
    for name in ["dc/a", "dc/b"] {
        let link = links.as_array().unwrap().iter().find(|link| link["name"] == name).unwrap();
        assert_eq!((&link["reconnects"], &link["resent"]), (&0.into(), &0.into()), "{link}");
    }
    assert!(c.connections() > 0 && elsewhere.connections() > 0);
}
