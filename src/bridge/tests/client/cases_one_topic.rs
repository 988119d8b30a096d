//! Rules that send many topics to one at the central broker.

use super::upstream::Upstream;
use super::*;
use crate::config::template::TopicTemplate;
use crate::status::LinkState;

fn to(protocol: MqttVersion, port: u16, topic: &str) -> LinkConfig {
    let remote_topic = Some(TopicTemplate::parse(topic).unwrap());
    LinkConfig { out: vec![Rule { remote_topic, ..Rule::default() }], ..config(protocol, port) }
}

#[tokio::test]
async fn a_message_whose_topic_becomes_too_long_becomes_a_dead_letter_and_the_others_flow() {
    for protocol in BOTH {
        let upstream = Upstream::start(protocol).await;
        let link = Running::start(to(protocol, upstream.port(), "devices/gw/topic=%t"));
        let long = "ö".repeat(12_000);
        link.broker.enqueue("a/1", b"1");
        link.broker.enqueue(&long, b"2");
        link.broker.enqueue("a/3", b"3");
        let mut peer = upstream.login().await;
        let topics: Vec<String> = peer.serve(2).await.into_iter().map(|published| published.topic).collect();
        assert_eq!(topics, ["devices/gw/topic=a%2F1", "devices/gw/topic=a%2F3"]);
        link.broker.until_settled(3).await;
        let refused =
            link.broker.with(|b| b.settled.iter().filter(|(_, taken)| !taken).cloned().collect::<Vec<_>>());
        assert_eq!(refused, [(long, false)]);
        link.stop().await;
    }
}

#[tokio::test]
async fn a_topic_that_ends_the_connection_does_not_silence_others_that_share_its_name_at_the_upstream() {
    let upstream = Upstream::start(MqttVersion::V4).await;
    let link = Running::start(to(MqttVersion::V4, upstream.port(), "devices/gw/events/"));
    for connects in 1..=8 {
        let mut peer = upstream.login().await;
        link.until("up", |s| s.counters.connects == connects && s.state == LinkState::Up).await;
        assert!(link.broker.send_qos0("bad"));
        peer.publish().await;
    }
    let mut peer = upstream.login().await;
    link.until("up", |s| s.counters.connects == 9 && s.state == LinkState::Up).await;
    assert!(link.broker.send_qos0("bad"));
    link.until("one dropped", |s| s.counters.qos0_dropped == 1).await;
    assert!(link.broker.send_qos0("good"));
    assert_eq!(peer.publish().await.topic, "devices/gw/events/");
    link.stop().await;
}
