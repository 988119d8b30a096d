//! Who is read when many publish at once, and packets that are read to where they are to lie.

use super::*;

/// What a driver does with a socket in which `bytes` wait: one read. Says how many bytes that took.
pub(super) fn read(rig: &mut Rig, id: ConnId, bytes: &[u8]) -> (usize, ReadOutcome) {
    let now = rig.now();
    let (taken, turn) = match rig.hub.lend_buffer(id) {
        Some((buffer, _)) if bytes.is_empty() => {
            rig.hub.return_buffer(id, buffer);
            (0, ReadOutcome::Continue)
        }
        Some((mut buffer, missing)) => {
            let taken = missing.min(bytes.len());
            buffer.extend_from_slice(&bytes[..taken]);
            (taken, rig.hub.received_in_place(id, buffer, taken, now))
        }
        None => return read_through_layers(rig, id, bytes),
    };
    rig.write();
    (taken, turn)
}

/// The same with TLS or WebSocket, where no packet is read in place.
pub(super) fn read_through_layers(rig: &mut Rig, id: ConnId, bytes: &[u8]) -> (usize, ReadOutcome) {
    let now = rig.now();
    if rig.hub.queue_for_reading(id, || now) {
        rig.write();
        return (0, ReadOutcome::Blocked);
    }
    let taken = bytes.len().min(rig.hub.read_bytes_max(id));
    (taken, rig.receive(id, &bytes[..taken]))
}

#[test]
fn packets_of_one_length_are_read_in_place_at_once() {
    let mut rig = Rig::new(BrokerConfig::default());
    let publisher = rig.connect("publisher");
    let message = publish("t", &[7; 70_000], 0, 0);
    let reads = |rig: &mut Rig| {
        let mut at = 0;
        let mut reads = 0;
        while at < message.len() {
            at += read(rig, publisher, &message[at..]).0;
            reads += 1;
        }
        reads
    };
    assert_eq!([(); 4].map(|()| reads(&mut rig)), [2, 2, 1, 1]);
    assert_eq!(rig.hub.buffered(), (0, 0));
    // While it sends nothing, it costs nothing.
    assert_eq!(read(&mut rig, publisher, &[]), (0, ReadOutcome::Continue));
    assert_eq!(rig.hub.buffered(), (0, 0));
}

#[test]
fn whatever_follows_packets_of_one_length_arrives_whole_and_in_order() {
    let mut rig = Rig::new(BrokerConfig::default());
    let subscriber = rig.connect("subscriber");
    rig.receive(subscriber, &subscribe("t", 0));
    rig.take(subscriber);
    let publisher = rig.connect("publisher");
    let mut bytes = Vec::new();
    for (number, len) in [70_000, 9, 70_000, 20_000, 100_000, 300_000, 16_384, 0].into_iter().enumerate() {
        for _ in 0..4 {
            bytes.extend(publish("t", &vec![number as u8; len], 0, 0));
        }
    }
    for arriving in [5_000, 16 << 10, 70_000, 80_000, usize::MAX] {
        let mut at = 0;
        while at < bytes.len() {
            let end = at.saturating_add(arriving).min(bytes.len());
            at += read(&mut rig, publisher, &bytes[at..end]).0;
        }
        assert!(rig.take(subscriber) == bytes, "{arriving} at a time");
        assert_eq!((rig.hub.buffered(), rig.hub.buffers.reserved_bytes()), ((0, 0), 0));
    }
}

struct Publisher {
    id: ConnId,
    /// What is still in its socket.
    left: Vec<u8>,
    waits: bool,
    served: usize,
}

#[test]
fn many_publishers_are_served_in_turn_and_from_memory() {
    const BUFFERS: u64 = 1 << 20;
    let mut rig = Rig::new(BrokerConfig {
        read_buffers_bytes_max: BUFFERS,
        queue_memory_bytes_max: 2 << 20,
        inflight_bytes_max: 64 << 10,
        ..BrokerConfig::default()
    });
    let subscriber = rig.connect("subscriber");
    rig.receive(subscriber, &subscribe("t", 1));
    rig.take(subscriber);
    let message = publish("t", &[7; 16 << 10], 1, 1);
    let mut publishers: Vec<_> = (0..200)
        .map(|number| {
            let id = rig.connect(&format!("publisher-{number}"));
            Publisher { id, left: message.clone(), waits: false, served: 0 }
        })
        .collect();
    let mut arrived = Vec::new();
    for _ in 0..1000 {
        for publisher in publishers.iter_mut().filter(|publisher| !publisher.waits) {
            let (taken, turn) = read(&mut rig, publisher.id, &publisher.left);
            publisher.left.drain(..taken);
            publisher.waits = turn == ReadOutcome::Blocked;
            assert!(rig.hub.buffered().1 + rig.hub.blocked.bytes_for_consumers() <= BUFFERS);
        }
        // The subscriber takes a few in each round.
        arrived.extend(rig.take(subscriber));
        let taken = arrived.len().min(10 * message.len()) / message.len();
        let rest = arrived.split_off(taken * message.len());
        for delivery in std::mem::replace(&mut arrived, rest).chunks(message.len()) {
            rig.receive(subscriber, &[0x40, 2, delivery[7], delivery[8]]);
        }
        rig.pass(1);
        for publisher in &mut publishers {
            if !rig.take(publisher.id).is_empty() {
                publisher.left = message.clone();
                publisher.served += 1;
            }
        }
        for id in rig.hub.take_unblocked().collect::<Vec<_>>() {
            for one in publishers.iter_mut().filter(|publisher| publisher.id == id) {
                one.waits = false;
            }
        }
    }
    assert!(rig.hub.broker().queues().all(|queue| queue.id.is_none()), "nothing is written");
    let served = || publishers.iter().map(|publisher| publisher.served);
    let least = served().min().unwrap();
    let most = served().max().unwrap();
    assert!(least > 10 && most - least <= 5, "{least} to {most}");
}
