//! The recipe of a store with everything that a gateway can hold, and the check that finds all of it again.
//!
//! The first half is in the cold tier by the kill, because the gateway was stopped in between; the second
//! half is in the WAL.

use std::collections::BTreeSet;

use tidegate_mqtt::{PacketType, ReasonCode};

use crate::harness::{Client, Filter, Gateway, Login, Message, PATIENCE, SHORT, Version, Will, eventually};
use crate::stomp::client::{Stomp, drain};

/// Readings for the absent reader and for the link: so many before the stop, so many in all.
const READINGS: [u32; 2] = [30, 50];
const JOBS: u32 = 10;
/// Longer than a page of the store.
const LARGE: usize = 7000;
const XID: &str = "order-17";

fn persistent(gateway: &Gateway, version: Version, id: &str) -> Client {
    Login::persistent(version, id).open(gateway.address()).unwrap()
}

/// Comes back to a session that must be there.
fn resume(gateway: &Gateway, version: Version, id: &str) -> Client {
    let client = persistent(gateway, version, id);
    // MQTT 3.1 does not say it.
    assert!(client.connack.session_present || version == Version::V31, "the session of {id} is gone");
    client
}

fn publisher(gateway: &Gateway) -> Client {
    Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap()
}

fn numbers(topic: &str, range: std::ops::Range<u32>) -> impl Iterator<Item = Message> {
    range.map(move |n| Message::new(topic, n.to_string(), 1))
}

/// A session that subscribes and leaves.
fn absent(gateway: &Gateway, version: Version, id: &str, filter: &str, qos: u8) {
    let mut client = persistent(gateway, version, id);
    client.subscribe(filter, qos).unwrap();
    client.disconnect().unwrap();
}

pub fn fill_before_stop(gateway: &Gateway) {
    let mut reader = persistent(gateway, Version::V5, "reader");
    reader.subscribe_all(Some(7), &[Filter::new("plant/+", 1)]).unwrap();
    reader.disconnect().unwrap();
    absent(gateway, Version::V31, "old-reader", "plant/+", 1);
    absent(gateway, Version::V311, "exact-out", "exact/out", 2);
    absent(gateway, Version::V5, "exact-witness", "exact/in", 2);
    absent(gateway, Version::V5, "mourner", "wills/#", 1);
    absent(gateway, Version::V5, "worker-1", "$share/team/jobs/#", 1);
    absent(gateway, Version::V311, "worker-2", "$share/team/jobs/#", 1);
    let mut publisher = publisher(gateway);
    publisher.publish_all(numbers("plant/a", 0..READINGS[0]), 10).unwrap();
    publisher.publish_all(numbers("jobs/a", 0..JOBS / 2), 10).unwrap();
    publisher.publish_all(numbers("factory/7/orders", 0..3), 10).unwrap();
    let described =
        Message { content_type: Some("text/plain".into()), ..Message::retained("state/one", "on", 1) };
    publisher.publish(&described).unwrap();
    publisher.publish(&Message::retained("state/gone", "x", 1)).unwrap();
    publisher.publish(&Message::retained("state/large", vec![b'l'; LARGE], 1)).unwrap();
    let mut program = Stomp::open(gateway.stomp_address());
    for body in &["1", "2", "3"] {
        program.put("parts", body);
    }
}

/// Returns who is connected when the process is killed.
pub fn fill_before_kill(gateway: &Gateway) -> (Vec<Client>, Stomp) {
    let mut publisher = publisher(gateway);
    publisher.publish_all(numbers("plant/a", READINGS[0]..READINGS[1]), 10).unwrap();
    publisher.publish_all(numbers("jobs/a", JOBS / 2..JOBS), 10).unwrap();
    publisher.publish_all(numbers("factory/7/orders", 3..5), 10).unwrap();
    publisher.publish(&Message::retained("state/gone", "", 1)).unwrap();
    publisher.publish(&Message::retained("state/two", "2", 2)).unwrap();
    let exact = half_delivered(gateway, &mut publisher);
    let sender = half_published(gateway);
    let doomed = [("doomed-5", Version::V5), ("doomed-3", Version::V311)].map(|(id, version)| {
        let will = Will::new(&format!("wills/{id}"), "gone", 1);
        Login::persistent(version, id).will(will).open(gateway.address()).unwrap()
    });
    publisher.publish_all(numbers("$queue/picky", 0..2), 2).unwrap();
    let mut picky = Login::fresh(Version::V5, "picky").open(gateway.address()).unwrap();
    picky.subscribe("$queue/picky", 1).unwrap();
    for _ in 0..2 {
        let message = picky.take().unwrap();
        picky.ack_with(PacketType::Puback, message.id, ReasonCode::UnspecifiedError).unwrap();
    }
    let program = prepare(gateway);
    // What nobody waits for (the refusals) is durable with what is acknowledged after it.
    picky.publish(&Message::new("$queue/parts", "4", 1)).unwrap();
    ([exact, sender, picky].into_iter().chain(doomed).collect(), program)
}

/// Three messages of QoS 2: one is released and not completed, one is sent, one waits.
fn half_delivered(gateway: &Gateway, publisher: &mut Client) -> Client {
    for body in ["released", "sent", "waiting"] {
        publisher.publish(&Message::new("exact/out", body, 2)).unwrap();
    }
    let mut exact = Login::persistent(Version::V311, "exact-out").open(gateway.address()).unwrap();
    let first = exact.take().unwrap();
    assert_eq!((first.text().as_str(), first.id), ("released", 1));
    assert_eq!(exact.take().unwrap().id, 2);
    exact.ack(PacketType::Pubrec, first.id).unwrap();
    exact.await_pubrel(first.id).unwrap();
    exact
}

/// A message of QoS 2 that the broker has taken and whose publisher has not released it.
fn half_published(gateway: &Gateway) -> Client {
    let mut sender = persistent(gateway, Version::V5, "exact-in");
    sender.send(&Message { id: 9, ..Message::new("exact/in", "once", 2) }).unwrap();
    assert_eq!(sender.await_pubrec(9).unwrap(), 0);
    sender
}

/// A prepared transaction takes the first of the parts and sends an invoice.
fn prepare(gateway: &Gateway) -> Stomp {
    let mut program = Stomp::open(gateway.stomp_address());
    program.subscribe("s", "parts", "client-individual");
    let part = program.message();
    assert_eq!(part.text(), "1");
    program.send(format!(
        "BEGIN\ntransaction:t\nxid:{XID}\n\n\0ACK\nid:{}\ntransaction:t\n\n\0\
         SEND\ndestination:/queue/invoices\ntransaction:t\n\ninvoice\0\
         COMMIT\ntransaction:t\nphase:prepare\nreceipt:r\n\n\0",
        part.header("ack")
    ));
    program.await_receipt("r");
    program
}

/// Finds everything in a gateway that was started on the store; `central` has subscribed to `plant/#` at its
/// upstream.
pub fn check(gateway: &Gateway, central: &mut Client) {
    readings(gateway, central);
    exactly_once(gateway);
    retained(gateway);
    let mut mourner = resume(gateway, Version::V5, "mourner");
    let wills: BTreeSet<_> = (0..2).map(|_| mourner.message().unwrap().topic).collect();
    assert_eq!(wills, BTreeSet::from(["wills/doomed-3".to_owned(), "wills/doomed-5".to_owned()]));
    team(gateway);
    work(gateway);
}

fn readings(gateway: &Gateway, central: &mut Client) {
    for n in 0..READINGS[1] {
        assert_eq!(central.message().unwrap().text(), n.to_string(), "what waited for the link");
    }
    let absent = [("reader", Version::V5, vec![7]), ("old-reader", Version::V31, vec![])];
    let mut readers = absent.map(|(id, version, identifiers)| (resume(gateway, version, id), identifiers));
    for (reader, identifiers) in &mut readers {
        for n in 0..READINGS[1] {
            let message = reader.message().unwrap();
            assert_eq!((message.topic.as_str(), message.text()), ("plant/a", n.to_string()));
            assert_eq!(message.subscription_ids, *identifiers);
        }
    }
    // The subscriptions are there, too.
    publisher(gateway).publish(&Message::new("plant/new", "new", 1)).unwrap();
    for (reader, _) in &mut readers {
        assert_eq!(reader.message().unwrap().text(), "new");
    }
}

fn exactly_once(gateway: &Gateway) {
    let mut exact = resume(gateway, Version::V311, "exact-out");
    exact.await_pubrel(1).unwrap();
    exact.ack(PacketType::Pubcomp, 1).unwrap();
    let sent = exact.message().unwrap();
    assert_eq!((sent.text().as_str(), sent.id, sent.dup), ("sent", 2, true));
    assert_eq!(exact.message().unwrap().text(), "waiting");
    let mut sender = resume(gateway, Version::V5, "exact-in");
    sender.send(&Message { id: 9, dup: true, ..Message::new("exact/in", "once", 2) }).unwrap();
    sender.finish(2, 9).unwrap();
    sender.publish(&Message::new("exact/in", "end", 2)).unwrap();
    let mut witness = resume(gateway, Version::V5, "exact-witness");
    let seen: Vec<_> = witness.messages_until("end").unwrap().iter().map(Message::text).collect();
    assert_eq!(seen, ["once"]);
}

fn retained(gateway: &Gateway) {
    let mut client = publisher(gateway);
    client.subscribe("state/#", 1).unwrap();
    let mut found: Vec<_> = (0..3).map(|_| client.message().unwrap()).collect();
    found.sort_by(|a, b| a.topic.cmp(&b.topic));
    let seen: Vec<_> = found.iter().map(|message| (message.topic.as_str(), message.payload.len())).collect();
    assert_eq!(seen, [("state/large", LARGE), ("state/one", 2), ("state/two", 1)]);
    assert_eq!(found[1].content_type.as_deref(), Some("text/plain"));
    assert!(client.message_within(SHORT).unwrap().is_none(), "what was removed stays so");
}

fn team(gateway: &Gateway) {
    let mut workers = [resume(gateway, Version::V5, "worker-1"), resume(gateway, Version::V311, "worker-2")];
    let mut seen = BTreeSet::new();
    eventually("all jobs", PATIENCE, || {
        for worker in &mut workers {
            while let Some(message) = worker.message_within(SHORT).unwrap() {
                assert!(seen.insert(message.text()), "{} came twice", message.text());
            }
        }
        if seen.len() == JOBS as usize { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}

fn work(gateway: &Gateway) {
    let stomp = gateway.stomp_address();
    assert_eq!(drain(stomp, "orders"), ["0", "1", "2", "3", "4"]);
    assert_eq!(drain(stomp, "dead-letters"), ["0", "1"]);
    let list = gateway.run(&["txn", "list"]).output;
    assert!(list.contains(XID), "{list}");
    assert_eq!(
        (drain(stomp, "parts"), drain(stomp, "invoices")),
        (["2", "3", "4"].map(str::to_owned).to_vec(), vec![])
    );
    let decided = gateway.run(&["txn", "commit", XID]);
    assert!(decided.status.success(), "{}", decided.output);
    assert_eq!((drain(stomp, "parts"), drain(stomp, "invoices")), (vec![], vec!["invoice".to_owned()]));
}
