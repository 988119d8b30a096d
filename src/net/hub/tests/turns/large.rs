//! Large messages of each protocol: their reads, and their memory when many arrive at once.

use super::reading::{read, read_through_layers};
use super::*;

const BODY_BYTES: usize = 300_000;
const BUFFERS: u64 = 8 << 20;

type Reader = fn(&mut Rig, ConnId, &[u8]) -> (usize, Turn);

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
    let id = rig.hub.open(Protocol::Stomp, Origin::plain(PeerAddress::Local), rig.now()).unwrap();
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
                assert_ne!(turn, Turn::End);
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
    let stalled: Vec<_> = (0..5).map(|_| log_in(&mut rig, Form::OpenEnded)).collect();
    send_from_all(&mut rig, &stalled, &large[..100_000], read);

    let other = log_in(&mut rig, Form::OpenEnded);
    send_from_all(&mut rig, &[other], &message(Form::OpenEnded, 60_000), read);
    assert_eq!(rig.receive(other, &large[..70_000]), Turn::Blocked);

    rig.pass(10_000);
    send_from_all(&mut rig, &[other], &large[70_000..], read);
    assert!(stalled.iter().all(|id| rig.hub.is_ending(*id)));
}
