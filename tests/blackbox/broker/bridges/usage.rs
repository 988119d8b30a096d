//! What a bridge counts of its uplink, and where that shows.

use serde_json::Value;

use super::{link, nowhere};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};

const MESSAGES: u64 = 100;

/// IP bytes of this period: sent, and received.
fn counted(status: &Value) -> (u64, u64) {
    let bytes = |key: &str| status["links"][0]["usage"][key].as_u64().unwrap();
    (bytes("period_bytes") - bytes("period_received_bytes"), bytes("period_received_bytes"))
}

/// Each message and each PUBACK is a segment of its own. TCP may add an acknowledgement for each.
#[test]
#[ignore = "slow"]
fn the_count_is_what_the_central_broker_has_read_and_written_with_the_headers_of_each_segment() {
    let central = Gateway::start();
    let gateway = GatewayOptions::new().config(&link(central.address(), &["plant/#"])).start();
    gateway.await_status("the link", |status| (status["links"][0]["state"] == "up").then_some(()));
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for sent in 1..=MESSAGES {
        device.publish(&Message::new("plant/level", "x".repeat(200), 1)).unwrap();
        gateway.await_status("the PUBACK", |status| (status["links"][0]["acked"] == sent).then_some(()));
    }
    let traffic = central.status()["traffic"].clone();
    let [up, down] = ["socket_bytes_in", "socket_bytes_out"].map(|key| traffic[key].as_u64().unwrap());
    let least = |payload| payload + MESSAGES * 40;
    let (sent, received) = gateway.await_status("the count", |status| {
        Some(counted(status)).filter(|(sent, received)| *sent >= least(up) && *received >= least(down))
    });
    let most = |payload| payload + (2 * MESSAGES + 30) * 52;
    assert!(sent <= most(up) && received <= most(down), "{sent} for {up}, {received} for {down}");

    let text = gateway.run(&["status"]).output;
    assert!(text.contains(" kB in this billing period") && text.contains("other programs"), "{text}");
    let metrics = gateway.get("/metrics").1;
    let period = metrics.lines().find_map(|line| {
        line.strip_prefix("tidegate_bridge_data_period_bytes{bridge=\"central\"} ")?.parse::<u64>().ok()
    });
    assert!(
        period >= Some(sent + received) && !metrics.contains("tidegate_bridge_budget_bytes{"),
        "{metrics}"
    );
}

#[test]
fn attempts_that_fail_count() {
    let gateway = GatewayOptions::new().config(&link(nowhere(), &["plant/#"])).start();
    gateway.await_status("three SYNs and their resets", |status| {
        Some(counted(status)).filter(|(sent, received)| *sent >= 3 * 60 && *received >= 3 * 40)
    });
}
