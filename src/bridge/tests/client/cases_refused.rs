//! One message that the central broker does not take, over real sockets, for each way to refuse it.

use std::time::Duration;

use super::upstream::{Peer, Upstream};
use super::*;

/// What the central broker does when it gets `up/bad`.
#[derive(Clone, Copy, Debug)]
enum Way {
    /// Closes the connection, after so many milliseconds.
    Close(u64),
    /// Sends DISCONNECT with this reason first.
    Disconnect(u8),
    /// Answers with this reason.
    PubAck(u8),
}

const WAYS: [(MqttVersion, Way); 9] = [
    (MqttVersion::V4, Way::Close(0)),
    (MqttVersion::V5, Way::Close(0)),
    (MqttVersion::V4, Way::Close(100)),
    (MqttVersion::V5, Way::Disconnect(0x90)),
    (MqttVersion::V5, Way::Disconnect(0x95)),
    (MqttVersion::V5, Way::Disconnect(0x9a)),
    (MqttVersion::V5, Way::Disconnect(0x80)),
    (MqttVersion::V5, Way::PubAck(0x87)),
    (MqttVersion::V5, Way::PubAck(0x83)),
];

/// Serves a connection until the central broker ends it or nothing comes any more. Returns whether the bridge
/// is done.
async fn serve(peer: &mut Peer, way: Way, taken: &mut Vec<String>, tries: &mut u32) -> bool {
    while let Some(packet) = peer.read_within(Duration::from_millis(1_500)).await {
        if packet.kind != 3 {
            continue;
        }
        let published = peer.parse(&packet);
        if published.topic != "up/bad" {
            peer.puback(published.id).await;
            // The end of the connection may have cost its acknowledgement; then it comes again.
            if !taken.contains(&published.topic) {
                taken.push(published.topic);
            }
            continue;
        }
        *tries += 1;
        match way {
            Way::PubAck(reason) => peer.puback_reason(published.id, reason).await,
            Way::Disconnect(reason) => {
                peer.packet(0xe0, &[reason, 0]).await;
                return false;
            }
            Way::Close(millis) => {
                tokio::time::sleep(Duration::from_millis(millis)).await;
                return false;
            }
        }
    }
    true
}

#[tokio::test]
async fn the_message_that_is_refused_becomes_a_dead_letter_and_the_others_arrive_in_order() {
    for (protocol, way) in WAYS {
        let upstream = Upstream::start(protocol).await;
        let link = Running::start(config(protocol, upstream.port()));
        link.broker.enqueue_numbers(0..30);
        link.broker.enqueue("out/bad", b"bad!");
        link.broker.enqueue_numbers(30..60);
        let mut taken = Vec::new();
        let mut tries = 0;
        loop {
            let mut peer = upstream.login().await;
            if serve(&mut peer, way, &mut taken, &mut tries).await {
                break;
            }
        }
        let expected: Vec<String> = (0..60).map(|n| format!("up/{n}")).collect();
        assert_eq!(taken, expected, "{protocol:?} {way:?}");
        assert!(tries <= 6, "{protocol:?} {way:?}: {tries} tries");
        link.broker.until_settled(61).await;
        link.broker.with(|b| {
            let refused: Vec<_> = b.settled.iter().filter(|(_, accepted)| !accepted).collect();
            assert_eq!(refused, [&("out/bad".to_owned(), false)], "{protocol:?} {way:?}");
        });
        let snapshot = link.status.snapshot();
        assert_eq!((snapshot.counters.parked, snapshot.alarm), (1, false), "{protocol:?} {way:?}");
        link.stop().await;
    }
}
