//! A server that ignores acknowledgements for the messages of other connections.

use crate::support::{Peer, SESSION, after};
use tidegate_stomp::Version::{V10, V11, V12};
use tidegate_stomp::{Event, ReceiveOutcome, Version, Violation};

/// A client with one message that it has to acknowledge, and an open transaction.
fn worker(version: Version) -> Peer {
    let frames = "SUBSCRIBE\nid:jobs\ndestination:a\nack:client\n\n\0SEND\ndestination:a\n\n\0\
                  BEGIN\ntransaction:t\n\n\0";
    let mut peer = after(version, frames.as_bytes());
    assert_eq!(peer.messages().len(), 1);
    peer
}

/// In `head`, `JOB` stands for the name of the worker's message, and `OLD` for the same of another session.
fn frame(head: &str) -> Vec<u8> {
    let head = head.replace("OLD", "00000000000000a6-1-1").replace("JOB", &format!("{SESSION}-1-1"));
    format!("{head}\n\n\0").into_bytes()
}

#[test]
fn a_stale_acknowledgement_is_a_violation_unless_the_server_asks() {
    let mut peer = worker(V12);
    peer.feed(&frame("ACK\nid:OLD"));
    assert_eq!(peer.violation, Some(Violation::DeliveryUnknown));
}

#[test]
fn a_stale_acknowledgement_is_reported_and_settles_nothing() {
    for (version, head) in [
        (V10, "ACK\nmessage-id:OLD"),
        (V11, "ACK\nmessage-id:OLD\nsubscription:jobs"),
        (V11, "NACK\nmessage-id:OLD\nsubscription:earlier"),
        (V12, "ACK\nid:OLD-u"),
        (V12, "NACK\nid:OLD"),
    ] {
        let mut connection = worker(version).connection;
        connection.ignore_stale_acks();
        let input = frame(head);
        let received = connection.receive(&input, 0);
        assert_eq!(
            received,
            Ok(ReceiveOutcome::Event { consumed: input.len(), event: Event::HeartBeat }),
            "{head}"
        );
        assert!(connection.take_ignored_ack().unwrap().is_stale, "{head}");
        assert_eq!(connection.deliveries(), 1, "{head}");
    }
}

#[test]
fn a_stale_acknowledgement_whose_sender_would_rely_on_it_stays_a_violation() {
    for head in ["ACK\nid:OLD\nreceipt:r", "ACK\nid:OLD\ntransaction:t", "ACK\nid:OLD\nmessage-id:JOB"] {
        let mut peer = worker(V12);
        peer.connection.ignore_stale_acks();
        peer.connection.ignore_needless_acks();
        peer.feed(&frame(head));
        peer.error();
        assert!(peer.settled.is_empty(), "{head}");
    }
}
