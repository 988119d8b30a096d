//! Named queues that a bridge forwards.

use super::*;

fn overview(gateway: &Gateway) -> Value {
    serde_json::from_str(&gateway.get("/api/v1/overview").1).unwrap()
}

fn forwarding(central: std::net::SocketAddr) -> String {
    link(central, &["orders"]) + "local_prefix = '$queue/'\n"
}

fn publish(gateway: &Gateway, topic: &str, payload: &str) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new(topic, payload, 1)).unwrap();
}

#[test]
fn the_manuals_rule_forwards_a_queue_and_a_wildcard_does_not() {
    let central = Gateway::start();
    let mut consumer = Login::fresh(Version::V5, "consumer").open(central.address()).unwrap();
    consumer.subscribe("#", 1).unwrap();
    let rule = crate::harness::manual_block("docs/queues.md", "local_prefix").replace("%g", "site-7");
    let gateway = GatewayOptions::new().config(&(link(central.address(), &["#"]) + &rule)).start();
    publish(&gateway, "$queue/other", "stays");
    publish(&gateway, "$queue/orders", "job");
    let job = consumer.message().unwrap();
    assert_eq!((job.topic.as_str(), &job.payload[..]), ("site-7/orders", &b"job"[..]));
}

#[test]
fn jobs_that_wait_for_two_bridges_count_once() {
    let second = forwarding(nowhere()).replace("central", "second");
    let gateway = GatewayOptions::new().config(&(forwarding(nowhere()) + &second)).start();
    for job in ["1", "2", "3"] {
        publish(&gateway, "$queue/orders", job);
    }
    assert_eq!(overview(&gateway)["flow"]["waiting"], 3);
    let status = gateway.status();
    let bytes = &status["bridges"][0]["named_queues"][0]["bytes"];
    assert_eq!(overview(&gateway)["flow"]["waiting_bytes"], *bytes);
    for link in [&status["links"][0], &status["links"][1]] {
        assert_eq!(link["queue_messages"], 3);
        assert_eq!(link["queue_bytes"], *bytes);
        assert!(link["queue_oldest_ms"].is_u64(), "{link}");
    }
}

#[test]
fn no_remedy_advises_to_exclude_a_job() {
    let central = Gateway::with(&["limits.topic_levels_max=8"]);
    let too_deep = "remote_prefix = 'a/b/c/d/e/f/g/h/'\n";
    let gateway = GatewayOptions::new().config(&(forwarding(central.address()) + too_deep)).start();
    publish(&gateway, "$queue/orders", "job");
    let problems = eventually("the rejection", PATIENCE, || {
        let problems = overview(&gateway)["health"]["problems"].to_string();
        if problems.contains("link_refused") { Ok(problems) } else { Err(problems) }
    });
    assert!(!problems.contains("exclude"), "{problems}");
}
