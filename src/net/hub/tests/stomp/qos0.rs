//! Subscribers that have to acknowledge, and fall far behind a topic with QoS 0.

use super::*;

/// More messages than a connection records.
const MANY: usize = 1_100;
const DURABLE: &str = "SUBSCRIBE\nid:s\ndestination:/topic/t\ndurable:true\nack:";

fn subscriber(rig: &mut Rig, subscribe: &str) -> ConnId {
    let id = rig.connect();
    rig.say(id, &[&format!("{subscribe}\n\n")]);
    id
}

/// Publishes `count` messages with QoS 0, and returns the names under which `subscriber` gets them.
fn flood(rig: &mut Rig, subscriber: ConnId, count: usize) -> Vec<String> {
    let device = rig.connect();
    let mut got = Vec::new();
    for _ in 0..count / 100 {
        rig.say(device, &["SEND\ndestination:/topic/t\nqos:0\n\n21.5"; 100]);
        got.extend(names(&rig.receive(subscriber)).into_iter().map(str::to_owned));
    }
    assert_eq!(got.len(), count);
    got
}

/// Publishes a message with QoS 1, and returns the name under which `subscriber` gets it.
fn alarm(rig: &mut Rig, subscriber: ConnId) -> String {
    let device = rig.connect();
    rig.say(device, &["SEND\ndestination:/topic/t\n\nalarm"]);
    let frames = rig.receive(subscriber);
    assert_eq!(bodies(&frames, "s"), ["alarm"]);
    names(&frames)[0].to_owned()
}

#[track_caller]
fn assert_receipt(frames: &[String]) {
    assert_eq!(frames, ["RECEIPT\nreceipt-id:r\n\n"]);
}

#[test]
fn a_listener_that_never_acknowledges_gets_every_message() {
    let mut rig = Rig::new();
    let listener = subscriber(&mut rig, "SUBSCRIBE\nid:s\ndestination:/topic/t\nack:client");
    flood(&mut rig, listener, 17_000);
    alarm(&mut rig, listener);
}

#[test]
fn listeners_that_never_acknowledge_leave_memory_for_new_subscriptions() {
    let mut rig = Rig::with(BrokerConfig { subscriptions_bytes_max: 256 << 10, ..BrokerConfig::default() });
    let subscribe = "SUBSCRIBE\nid:s\ndestination:/topic/t\nack:client";
    let listeners = [(); 4].map(|()| subscriber(&mut rig, subscribe));
    flood(&mut rig, listeners[0], MANY);
    assert!(listeners.iter().all(|id| !rig.hub.is_ending(*id)));

    let newcomer = subscriber(&mut rig, subscribe);
    alarm(&mut rig, newcomer);
}

#[test]
fn each_message_can_be_acknowledged_even_after_unsubscribe() {
    let mut rig = Rig::new();
    let id = subscriber(&mut rig, "SUBSCRIBE\nid:s\ndestination:/topic/t\nack:client-individual");
    let got = flood(&mut rig, id, MANY);
    rig.say(id, &["UNSUBSCRIBE\nid:s\n\n"]);
    for name in got {
        assert_receipt(&rig.say(id, &[&format!("ACK\nid:{name}\nreceipt:r\n\n")]));
    }
}

#[test]
fn the_ack_of_the_last_message_settles_an_earlier_one_only_if_it_is_cumulative() {
    for (mode, lines, settled) in
        [("client", "", 1), ("client", "transaction:t\n", 1), ("client-individual", "", 0)]
    {
        let mut rig = Rig::new();
        let id = subscriber(&mut rig, &format!("{DURABLE}{mode}"));
        alarm(&mut rig, id);
        let last = flood(&mut rig, id, MANY).pop().unwrap();

        let ack = format!("ACK\nid:{last}\n{lines}\n");
        assert_receipt(
            &rig.say(id, &["BEGIN\ntransaction:t\n\n", &ack, "COMMIT\ntransaction:t\nreceipt:r\n\n"]),
        );
        assert_eq!(rig.settled(), settled, "{mode} {lines}");
    }
}

#[test]
fn a_rejected_message_cannot_be_acknowledged_among_unrecorded_ones() {
    for lines in ["receipt:r", "transaction:t"] {
        let mut rig = Rig::new();
        let id = subscriber(&mut rig, &format!("{DURABLE}client-individual"));
        let rejected = alarm(&mut rig, id);
        flood(&mut rig, id, MANY);
        rig.say(id, &[&format!("NACK\nid:{rejected}\n\n"), "BEGIN\ntransaction:t\n\n"]);

        let heard = rig.say(id, &[&format!("ACK\nid:{rejected}\n{lines}\n\n")]);
        assert!(heard[0].starts_with("ERROR"), "{heard:?}");
    }
}
