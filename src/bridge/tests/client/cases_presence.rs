//! What a central broker is told about the gateway, over real sockets.

use std::time::Duration;

use super::upstream::{Peer, Upstream};
use super::*;
use crate::presence::PresenceConfig;
use crate::status::LinkState;

const ONLINE: &str = "tidegate/gw/online";
const HEALTH: &str = "tidegate/gw/health";

fn telling(protocol: MqttVersion, port: u16) -> LinkConfig {
    let presence =
        PresenceConfig { online: ONLINE.into(), health: Some(HEALTH.into()), ..PresenceConfig::default() };
    LinkConfig { presence: Some(presence), ..config(protocol, port) }
}

/// Takes the next login. `true`: it has a will.
async fn login(upstream: &Upstream) -> (Peer, bool) {
    let mut peer = upstream.accept().await;
    let connect = peer.expect(1).await;
    let has_will = connect.body[7] & 4 != 0;
    assert_eq!(has_will, connect.body.windows(ONLINE.len()).any(|part| part == ONLINE.as_bytes()));
    peer.connack(0, &[], false).await;
    (peer, has_will)
}

#[tokio::test]
async fn the_upstream_hears_of_the_gateway_before_the_backlog_and_at_its_end() {
    for protocol in BOTH {
        let upstream = Upstream::start(protocol).await;
        let link = Running::start(telling(protocol, upstream.port()));
        link.broker.enqueue_numbers(0..30);
        link.status.report("old".into());
        link.status.report("well".into());
        let (mut peer, has_will) = login(&upstream).await;
        assert!(has_will);
        let first = peer.publishes(2).await;
        let told: Vec<_> = first.iter().map(|p| (&*p.topic, &p.payload[..], p.retain)).collect();
        assert_eq!(told, [(ONLINE, &b"1"[..], true), (HEALTH, b"well", true)], "{protocol:?}");
        assert_eq!(peer.read_within(Duration::from_millis(50)).await, None, "messages wait for the answers");
        for published in first {
            peer.puback(published.id).await;
        }
        assert_eq!(peer.serve(30).await.len(), 30);
        link.status.report("ill".into());
        let news = peer.publishes(2).await;
        assert_eq!((&news[1].payload[..], news[1].id), (&b"ill"[..], 0), "{protocol:?}");
        link.broker.until_settled(30).await;
        link.stop().await;
        let last = peer.publish().await;
        assert_eq!((&*last.topic, &last.payload[..], last.retain), (ONLINE, &b"0"[..], true));
        peer.expect(14).await;
    }
}

#[tokio::test]
async fn after_an_accepted_online_state_it_takes_four_closes_to_leave_it_out_and_messages_flow_either_way() {
    for (closes, says_online) in [(3, true), (4, false)] {
        let upstream = Upstream::start(MqttVersion::V4).await;
        let link = Running::start(telling(MqttVersion::V4, upstream.port()));
        let (mut peer, _) = login(&upstream).await;
        let online = peer.publish().await;
        peer.puback(online.id).await;
        link.until("the connection", |link| link.state == LinkState::Up).await;
        drop(peer);
        for _ in 0..closes {
            let (mut peer, _) = login(&upstream).await;
            assert_eq!(peer.publish().await.topic, ONLINE);
        }
        let (mut peer, has_will) = login(&upstream).await;
        assert_eq!(has_will, says_online);
        if says_online {
            let online = peer.publish().await;
            assert_eq!((&*online.topic, &online.payload[..]), (ONLINE, &b"1"[..]));
            peer.puback(online.id).await;
        }
        link.broker.enqueue_numbers(0..10);
        peer.serve(10).await;
        link.broker.until_settled(10).await;
        link.stop().await;
    }
}

/// Ways to refuse the topics.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    /// The login with the will is refused.
    Login(u8),
    /// The connection is closed at the login with the will.
    Silent,
    /// The connection is closed at the first message on the topics.
    Close,
    /// The online state is accepted, and the connection is closed at the health.
    CloseAtHealth,
    /// The messages on the topics are refused.
    PubAck,
}

#[tokio::test]
async fn an_upstream_that_forbids_the_topics_gets_every_message_without_them_and_it_is_said() {
    let ways = [
        (MqttVersion::V4, Way::Login(5)),
        (MqttVersion::V5, Way::Login(0x9a)),
        (MqttVersion::V5, Way::Login(0x87)),
        (MqttVersion::V4, Way::Silent),
        (MqttVersion::V4, Way::Close),
        (MqttVersion::V5, Way::Close),
        (MqttVersion::V4, Way::CloseAtHealth),
        (MqttVersion::V5, Way::PubAck),
    ];
    for (protocol, way) in ways {
        let upstream = Upstream::start(protocol).await;
        let link = Running::start(telling(protocol, upstream.port()));
        link.status.report("well".into());
        link.broker.enqueue_numbers(0..10);
        let mut logins = 0;
        let mut peer = loop {
            logins += 1;
            assert!(logins < 8, "{protocol:?} {way:?}");
            let mut peer = upstream.accept().await;
            let has_will = peer.expect(1).await.body[7] & 4 != 0;
            match way {
                Way::Login(code) if has_will => peer.connack(code, &[], false).await,
                Way::Silent if has_will => {}
                Way::Close if has_will => {
                    peer.connack(0, &[], false).await;
                    peer.publish().await;
                }
                Way::CloseAtHealth if has_will => {
                    peer.connack(0, &[], false).await;
                    let online = peer.publishes(2).await[0].id;
                    peer.puback(online).await;
                }
                Way::PubAck => {
                    peer.connack(0, &[], false).await;
                    for published in peer.publishes(2).await {
                        peer.puback_reason(published.id, 0x87).await;
                    }
                    break peer;
                }
                _ => {
                    peer.connack(0, &[], false).await;
                    // A bridge that tries the wanted login once more closes this one.
                    if let Some(packet) = peer.read_within(Duration::from_millis(300)).await {
                        let first = peer.parse(&packet);
                        peer.puback(first.id).await;
                        break peer;
                    }
                }
            }
        };
        peer.serve(if way == Way::PubAck { 10 } else { 9 }).await;
        link.broker.until_settled(10).await;
        let said = link.until("a remark", |link| !link.remarks.is_empty()).await;
        assert!(said.remarks.iter().any(|remark| remark.contains(ONLINE)), "{way:?} {:?}", said.remarks);
        assert_eq!((said.state, said.counters.parked), (LinkState::Up, 0), "{protocol:?} {way:?}");
        link.stop().await;
    }
}
