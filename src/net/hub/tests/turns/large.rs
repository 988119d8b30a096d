//! Large messages of each protocol: their reads, and their memory when many arrive at once.

use tidegate_model::{Overflow, QueueLimits};

use super::reading::{read, read_through_layers};
use super::*;

const BODY_BYTES: usize = 300_000;
const BUFFERS: u64 = 8 << 20;

type Reader = fn(&mut Rig, ConnId, &[u8]) -> (usize, ReadOutcome);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Mqtt,
    StompWithLength,
    OpenEnded,
}

struct Sender {
    id: ConnId,
    sent: usize,
    reads: usize,
}

fn rig() -> Rig {
    Rig::new(BrokerConfig { read_buffers_bytes_max: BUFFERS, ..BrokerConfig::default() })
}

fn log_in(rig: &mut Rig, form: Form) -> ConnId {
    if form == Form::Mqtt {
        return rig.connect("");
    }
    let id = rig.hub.open(Protocol::Stomp, ConnectionOrigin::plain(PeerAddress::Local), rig.now()).unwrap();
    rig.receive(id, b"STOMP\naccept-version:1.2\nhost:h\n\n\0");
    rig.commit();
    assert!(rig.take(id).starts_with(b"CONNECTED"));
    id
}

fn message(form: Form, body_bytes: usize) -> Vec<u8> {
    let body = "x".repeat(body_bytes);
    let header = match form {
        Form::Mqtt => return publish("t", body.as_bytes(), 0, 0),
        Form::StompWithLength => format!("content-length:{body_bytes}\n"),
        Form::OpenEnded => String::new(),
    };
    format!("SEND\ndestination:/topic/t\n{header}\n{body}\0").into_bytes()
}

/// Reads `bytes` from each of the connections in turn. Returns the most reads that one of them took.
fn send_from_all(rig: &mut Rig, ids: &[ConnId], bytes: &[u8], reader: Reader) -> usize {
    let mut senders: Vec<_> = ids.iter().map(|&id| Sender { id, sent: 0, reads: 0 }).collect();
    for _ in 0..ROUNDS_MAX {
        for sender in &mut senders {
            if sender.sent < bytes.len() && !rig.hub.is_blocked(sender.id) {
                let (taken, turn) = reader(rig, sender.id, &bytes[sender.sent..]);
                assert_ne!(turn, ReadOutcome::End);
                assert!(rig.hub.buffered().1 <= BUFFERS);
                sender.sent += taken;
                sender.reads += usize::from(taken > 0);
            }
        }
        if senders.iter().all(|sender| sender.sent == bytes.len()) {
            return senders.iter().map(|sender| sender.reads).max().unwrap();
        }
        rig.pass(1);
    }
    panic!("the messages do not arrive");
}

#[test]
fn large_messages_take_few_reads_also_if_they_do_not_fit_into_the_buffers_together() {
    for form in [Form::Mqtt, Form::StompWithLength, Form::OpenEnded] {
        for reader in [read as Reader, read_through_layers] {
            for count in [1, 100] {
                println!("{count} of {form:?}");
                let mut rig = rig();
                let ids: Vec<_> = (0..count).map(|_| log_in(&mut rig, form)).collect();
                let bytes = message(form, BODY_BYTES).repeat(2);

                let reads = send_from_all(&mut rig, &ids, &bytes, reader);
                assert!(reads <= bytes.len().div_ceil(16 << 10), "{form:?}, {count}: {reads}");
                assert!(ids.iter().all(|id| !rig.hub.is_ending(*id)), "{form:?}, {count}");
                assert_eq!((rig.hub.buffered(), rig.hub.buffers.reserved_bytes()), ((0, 0), 0));
            }
        }
    }
}

#[test]
fn open_ended_frames_of_any_length_arrive_whole() {
    let mut rig = rig();
    let subscriber = rig.connect("subscriber");
    rig.receive(subscriber, &subscribe("t", 0));
    rig.take(subscriber);
    let sender = log_in(&mut rig, Form::OpenEnded);

    let lengths = [70_000, 70_000, 70_000, 9, 1_000_000, 20_000, 65_500, 0, 300_000];
    let all_as = |form| lengths.map(|length| message(form, length)).concat();
    send_from_all(&mut rig, &[sender], &all_as(Form::OpenEnded), read);
    assert!(rig.take(subscriber) == all_as(Form::Mqtt));
}

#[test]
fn senders_that_stall_within_open_ended_frames_hold_up_large_messages_for_ten_seconds() {
    let mut rig = rig();
    let large = message(Form::OpenEnded, BODY_BYTES);
    let stalled: Vec<_> = (0..3).map(|_| log_in(&mut rig, Form::OpenEnded)).collect();
    send_from_all(&mut rig, &stalled, &large[..100_000], read);

    let other = log_in(&mut rig, Form::OpenEnded);
    send_from_all(&mut rig, &[other], &message(Form::OpenEnded, 60_000), read);
    assert_eq!(rig.receive(other, &large[..70_000]), ReadOutcome::Blocked);

    rig.pass(10_000);
    send_from_all(&mut rig, &[other], &large[70_000..], read);
    assert!(stalled.iter().all(|id| rig.hub.is_ending(*id)));
}

/// A queue for the topics `t/#` that is full, with its consumer.
fn with_full_queue(limits: BrokerConfig) -> (Rig, ConnId) {
    let queue = QueueLimits { messages_max: Some(1), overflow: Overflow::Block, ..QueueLimits::default() };
    let mut rig = Rig::new(BrokerConfig { queue, ..limits });
    let consumer = rig.connect("consumer");
    rig.receive(consumer, &subscribe("t/#", 1));
    let first = rig.connect("first");
    rig.receive(first, &publish("t", b"first", 1, 1));
    (rig, consumer)
}

/// A message with QoS 1.
fn job(form: Form, topic: &str, body_bytes: usize) -> Vec<u8> {
    let body = "x".repeat(body_bytes);
    let header = match form {
        Form::Mqtt => return publish(topic, body.as_bytes(), 1, 1),
        Form::StompWithLength => format!("content-length:{body_bytes}\n"),
        Form::OpenEnded => String::new(),
    };
    format!("SEND\ndestination:/topic/{topic}\nreceipt:r\n{header}\n{body}\0").into_bytes()
}

/// Reads `bytes` from the connection for as long as the hub allows that. Returns how many were read.
fn send_until_blocked(rig: &mut Rig, id: ConnId, bytes: &[u8]) -> usize {
    let mut sent = 0;
    while sent < bytes.len() && !rig.hub.is_blocked(id) {
        sent += read(rig, id, &bytes[sent..]).0;
        assert!(rig.hub.buffered().1 <= rig.hub.limits.read_buffers_bytes_max && !rig.hub.is_ending(id));
    }
    sent
}

#[test]
fn an_open_ended_frame_that_waits_for_room_reserves_only_its_length() {
    let (mut rig, _) = with_full_queue(BrokerConfig::default());
    let bytes = job(Form::OpenEnded, "t", 100_000);
    for _ in 0..14 {
        let producer = log_in(&mut rig, Form::OpenEnded);
        assert_eq!(send_until_blocked(&mut rig, producer, &bytes), bytes.len());
        assert_eq!(rig.hub.waits_for(producer), Some(ReadPauseReason::Room));
    }
    assert!(rig.hub.buffers.reserved_bytes() < 14 * 101_000);
}

#[test]
fn a_large_message_that_could_not_wait_for_room_is_not_read() {
    for (form, body_bytes, count) in [
        (Form::Mqtt, 500_000, 6),
        (Form::StompWithLength, 500_000, 6),
        (Form::OpenEnded, 500_000, 6),
        // Thirty such packets fit into half of the buffers, but their messages take a little more.
        (Form::Mqtt, 69_880, 32),
    ] {
        println!("{count} of {body_bytes} bytes as {form:?}");
        let limits = BrokerConfig { read_buffers_bytes_max: 4 << 20, ..BrokerConfig::default() };
        let (mut rig, _) = with_full_queue(limits);
        let bytes = job(form, "t", body_bytes);
        for number in 0..count {
            let producer = log_in(&mut rig, form);
            send_until_blocked(&mut rig, producer, &bytes);
            assert!(rig.hub.waits_for(producer).is_some(), "producer {number} is rejected");
        }
    }
}

#[test]
fn no_large_packet_passes_those_that_wait_for_the_store() {
    let mut rig = Rig::new(one_at_a_time());
    let archive = rig.open();
    rig.receive(archive, &[connect("archive", false, 0), subscribe("#", 1)].concat());
    rig.commit();
    let [first, second] = ["first", "second"].map(|name| rig.connect(name));
    let picture = |topic| job(Form::Mqtt, topic, 450_000);

    rig.hub.set_store_backlog(rig.hub.limits.store_queue_bytes_max / 2 + 1);
    send_until_blocked(&mut rig, first, &picture("a"));
    let sent = send_until_blocked(&mut rig, second, &picture("b"));
    let waits = [ReadPauseReason::Store, ReadPauseReason::ReadBuffers];
    assert_eq!([first, second].map(|id| rig.hub.waits_for(id)), waits.map(Some));
    assert_eq!(rig.hub.broker().stats().enqueued, 0);

    rig.hub.set_store_backlog(0);
    rig.write();
    send_until_blocked(&mut rig, second, &picture("b")[sent..]);
    assert_eq!(rig.hub.broker().stats().enqueued, 2);
}

/// Limits under which only one of the largest messages fits into the read buffers.
fn one_at_a_time() -> BrokerConfig {
    BrokerConfig { packet_bytes_max: 640 << 10, read_buffers_bytes_max: 1 << 20, ..BrokerConfig::default() }
}

#[test]
fn the_largest_result_passes_producers_that_wait_for_its_worker() {
    let forms = [Form::Mqtt, Form::StompWithLength, Form::OpenEnded];
    for (of_jobs, of_result) in forms.into_iter().flat_map(|one| forms.map(|other| (one, other))) {
        println!("jobs as {of_jobs:?}, results as {of_result:?}");
        let (mut rig, consumer) = with_full_queue(one_at_a_time());
        let jobs = ["t/a", "t/a", "t/b"].map(|topic| job(of_jobs, topic, 450_000));
        let producers = [(); 3].map(|()| log_in(&mut rig, of_jobs));
        let mut sent = [0, 1, 2].map(|at| send_until_blocked(&mut rig, producers[at], &jobs[at]));
        let waits = [ReadPauseReason::Room, ReadPauseReason::ReadBuffers, ReadPauseReason::ReadBuffers];
        assert_eq!(producers.map(|id| rig.hub.waits_for(id)), waits.map(Some));

        let worker = log_in(&mut rig, of_result);
        let result = job(of_result, "results", 600_000);
        for id in 1..=3 {
            assert_eq!(send_until_blocked(&mut rig, worker, &result), result.len());
            rig.receive(consumer, &[0x40, 2, 0, id]);
            for (at, sent) in sent.iter_mut().enumerate() {
                *sent += send_until_blocked(&mut rig, producers[at], &jobs[at][*sent..]);
            }
        }

        assert_eq!(rig.take(consumer).len() / 450_000, 3, "no producer was rejected");
        assert_eq!((rig.hub.buffered().1, rig.hub.buffers.reserved_bytes()), (0, 0));
    }
}

#[test]
fn producers_that_fill_the_buffers_while_they_wait_do_not_cost_the_worker_its_connection() {
    let (mut rig, _) = with_full_queue(one_at_a_time());
    let worker = rig.connect("worker");
    let result = job(Form::Mqtt, "results", 60_000);
    rig.receive(worker, &result[..50_000]);

    let bytes = job(Form::Mqtt, "t", 450_000);
    let first = log_in(&mut rig, Form::Mqtt);
    send_until_blocked(&mut rig, first, &bytes);
    let producers: Vec<_> = (0..70).map(|_| log_in(&mut rig, Form::Mqtt)).collect();
    for producer in &producers {
        rig.receive(*producer, &bytes[..16 << 10]);
    }
    assert!(rig.hub.traffic().read_buffer_limit > 0);

    assert_eq!(rig.receive(worker, &result[50_000..]), ReadOutcome::Continue);
    rig.commit();
    assert!(rig.take(worker).starts_with(&[0x40]), "a PUBACK");
}

#[test]
fn a_producer_waits_no_longer_behind_one_that_has_left() {
    let (mut rig, _) = with_full_queue(one_at_a_time());
    let bytes = job(Form::OpenEnded, "t", 450_000);
    let [first, second] = [(); 2].map(|()| log_in(&mut rig, Form::OpenEnded));
    let [_, sent] = [first, second].map(|id| send_until_blocked(&mut rig, id, &bytes));
    rig.hub.closed(first, rig.now());
    assert_eq!(sent + send_until_blocked(&mut rig, second, &bytes[sent..]), bytes.len());
}
