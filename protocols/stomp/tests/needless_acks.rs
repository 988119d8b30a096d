//! A server that ignores needless acknowledgements.

use crate::support::{Peer, SESSION, after};
use tidegate_stomp::Version::{V10, V11, V12};
use tidegate_stomp::{Event, ReceiveOutcome, Version};

/// A client with one message under `ack:auto`, and one that it has to acknowledge.
fn worker(version: Version) -> Peer {
    let frames = "SUBSCRIBE\nid:auto\ndestination:a\n\n\0SUBSCRIBE\nid:jobs\ndestination:a\nack:client\n\n\0\
                  SEND\ndestination:a\n\n\0BEGIN\ntransaction:t\n\n\0";
    let mut peer = after(version, frames.as_bytes());
    assert_eq!(peer.messages().len(), 2);
    peer.connection.ignore_needless_acks();
    peer
}

/// A frame with a receipt. In `head`, `AUTO` and `JOB` stand for the names of the worker's messages.
fn frame(head: &str) -> Vec<u8> {
    let head = head.replace("AUTO", &format!("{SESSION}-1-1")).replace("JOB", &format!("{SESSION}-2-2"));
    format!("{head}\nreceipt:r\n\n\0").into_bytes()
}

#[test]
fn a_needless_acknowledgement_gets_its_receipt_and_settles_nothing() {
    for (version, head) in [
        (V10, "ACK\nmessage-id:AUTO"),
        (V11, "ACK\nmessage-id:AUTO\nsubscription:auto"),
        (V11, "NACK\nmessage-id:AUTO"),
        (V12, "ACK\nid:undefined"),
        (V12, "ACK\nmessage-id:AUTO"),
        (V12, "NACK\nid:AUTO"),
        (V12, "ACK"),
    ] {
        let mut peer = worker(version);
        peer.feed(&frame(head));
        assert_eq!(peer.receipts(), ["r"], "{head}");
        assert_eq!(peer.connection.deliveries(), 1, "{head}");
        peer.feed(&frame("ACK\nid:JOB\nmessage-id:JOB\nsubscription:jobs"));
        assert_eq!((peer.violation, peer.settled), (None, vec![2]), "{head}");
    }
}

#[test]
fn a_needless_acknowledgement_is_no_ack_event_and_is_reported_once() {
    let mut connection = worker(V12).connection;
    let input = frame("ACK\nid:AUTO");
    let received = connection.receive(&input, 0);
    assert_eq!(received, Ok(ReceiveOutcome::Event { consumed: input.len(), event: Event::HeartBeat }));
    assert!(connection.take_ignored_ack().is_some());
    assert_eq!(connection.take_ignored_ack(), None);
}

#[test]
fn a_wrong_acknowledgement_of_an_unsettled_message_or_in_a_transaction_stays_a_violation() {
    for (version, head) in [
        (V10, "ACK\nid:JOB"),
        (V11, "ACK\nmessage-id:JOB"),
        (V11, "ACK\nmessage-id:JOB\nsubscription:auto"),
        (V12, "NACK\nmessage-id:JOB"),
        (V12, "ACK\nack:JOB"),
        (V12, "ACK\nid:AUTO\ntransaction:t"),
    ] {
        let mut peer = worker(version);
        peer.feed(&frame(head));
        assert_eq!(peer.error().get("receipt-id"), Some("r"), "{head}");
        assert!(peer.settled.is_empty(), "{head}");
    }
}
