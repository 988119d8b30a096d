//! Messages of which the connection keeps no record.

use crate::support::{Peer, SESSION};
use tidegate_stomp::Version::{V11, V12};
use tidegate_stomp::connection::{Delivery, UNRECORDED_TAG};
use tidegate_stomp::{ConnectionLimits, Event, ReceiveOutcome, Version, Violation};

/// The tag of the recorded message.
const RECORDED: u64 = 7;

/// A client with a recorded message, which fills its window, and then an unrecorded one. Returns their names.
fn subscriber(version: Version, mode: &str) -> (Peer, [String; 2]) {
    let mut peer =
        Peer::open_with(version, ConnectionLimits { deliveries_max: 1, ..ConnectionLimits::default() });
    let subscribe = format!("SUBSCRIBE\nid:s\ndestination:a\nack:{mode}\n\n\0");
    let Ok(ReceiveOutcome::Event { event: Event::Subscribe(subscribe), .. }) =
        peer.connection.receive(subscribe.as_bytes(), 0)
    else {
        panic!("SUBSCRIBE is taken");
    };

    let delivery = Delivery { subscription: subscribe.subscription, destination: "a", tag: RECORDED };
    peer.connection.message(&mut peer.out, &delivery, [("x", "1")], b"").unwrap();
    peer.connection.unrecorded_message_head(&mut peer.out, &delivery, [("x", "2")], 0).unwrap();
    peer.connection.end_message(&mut peer.out);
    assert_eq!(peer.connection.deliveries(), 1);

    let messages = peer.messages();
    (peer, [0, 1].map(|at| messages[at].get("message-id").unwrap().to_owned()))
}

/// Acknowledges a message in the way of every version. Returns the tags that this covers.
fn acknowledge(peer: &mut Peer, name: &str) -> Result<Vec<u64>, Violation> {
    let frame = format!("ACK\nid:{name}\nmessage-id:{name}\nsubscription:s\n\n\0");
    let received = peer.connection.receive(frame.as_bytes(), 0)?;
    assert!(matches!(received, ReceiveOutcome::Event { event: Event::Ack(_), .. }), "{received:?}");
    Ok(peer.connection.settled().to_vec())
}

#[test]
fn the_acknowledgement_of_an_unrecorded_message_covers_earlier_ones_as_its_mode_says() {
    for version in Version::ALL {
        let (mut peer, [_, unrecorded]) = subscriber(version, "client");
        assert_eq!(acknowledge(&mut peer, &unrecorded), Ok(vec![RECORDED, UNRECORDED_TAG]));

        let (mut peer, [_, unrecorded]) = subscriber(version, "client-individual");
        assert_eq!(acknowledge(&mut peer, &unrecorded), Ok(vec![UNRECORDED_TAG]));
    }
}

#[test]
fn an_unrecorded_message_can_be_acknowledged_when_its_subscription_is_forgotten() {
    let (mut peer, [recorded, unrecorded]) = subscriber(V11, "client-individual");
    acknowledge(&mut peer, &recorded).unwrap();
    peer.connection.receive(b"UNSUBSCRIBE\nid:s\n\n\0", 0).unwrap();
    assert_eq!(peer.connection.subscriptions(), 0);
    assert_eq!(acknowledge(&mut peer, &unrecorded), Ok(vec![UNRECORDED_TAG]));
}

#[test]
fn a_settled_message_does_not_pass_for_an_unrecorded_one() {
    let (mut peer, [recorded, _]) = subscriber(V12, "client-individual");
    assert_eq!(acknowledge(&mut peer, &recorded), Ok(vec![RECORDED]));
    assert_eq!(acknowledge(&mut peer, &recorded), Err(Violation::DeliveryUnknown));
}

#[test]
fn an_unrecorded_message_that_was_never_sent_is_unknown() {
    for place in ["1-3", "2-2"] {
        let (mut peer, _) = subscriber(V12, "client");
        assert_eq!(acknowledge(&mut peer, &format!("{SESSION}-{place}-u")), Err(Violation::DeliveryUnknown));
    }
}
