//! What the log says about subscribers that send no ACK, in virtual time.

use std::fmt::Debug;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::*;

const WINDOW: u16 = 4;
const WINDOW_BYTES: u32 = 10_000;
const WARNINGS_MAX: usize = 16;

/// Passes on the text of each warning.
struct Warnings(SyncSender<String>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                self.0.try_send(format!("{value:?}")).unwrap();
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

fn rig() -> Rig {
    Rig::with(BrokerConfig {
        inflight_messages_max: WINDOW,
        inflight_bytes_max: WINDOW_BYTES,
        ..BrokerConfig::default()
    })
}

fn subscriber(rig: &mut Rig, destination: &str, lines: &str) -> ConnId {
    let id = rig.connect();
    rig.say(id, &[&format!("SUBSCRIBE\nid:s\ndestination:{destination}\n{lines}\n\n")]);
    id
}

fn send(rig: &mut Rig, destination: &str, count: u16, bytes: u32) {
    let sender = rig.connect();
    let frame = format!("SEND\ndestination:{destination}\n\n{}", "x".repeat(bytes as usize));
    rig.say(sender, &vec![&*frame; count.into()]);
}

/// Acknowledges all that has arrived, and returns how much that was.
fn acknowledge(rig: &mut Rig, id: ConnId) -> usize {
    let frames = rig.receive(id);
    let ack = format!("ACK\nid:{}\n\n\0", names(&frames).last().unwrap());
    rig.hub.received(id, ack.as_bytes(), rig.now());
    frames.len()
}

/// Lets the time pass, and counts the warnings that advise `ack:auto`.
fn warnings_in(rig: &mut Rig, seconds: u64) -> usize {
    let (sender, warnings) = sync_channel(WARNINGS_MAX);
    tracing::subscriber::with_default(Warnings(sender), || {
        for _ in 0..seconds {
            rig.mono = rig.mono + Duration::from_secs(1);
            rig.hub.tick(rig.now());
            rig.settle();
        }
    });
    warnings.try_iter().filter(|text| text.contains("no ACK") && text.contains("ack:auto")).count()
}

#[test]
fn a_subscriber_that_never_acknowledges_is_named_once_and_goes_on_with_its_first_ack() {
    for (lines, count, bytes, seconds) in [
        ("ack:client", WINDOW + 1, 1, 60),
        ("ack:client-individual", 2, WINDOW_BYTES, 60),
        ("ack:client\ndurable:true", WINDOW + 1, 1, 60),
        // The first minute ends the prefetch.
        ("ack:client\ndurable:true\nprefetch-count:1", WINDOW + 1, 1, 125),
    ] {
        let mut rig = rig();
        let silent = subscriber(&mut rig, "/topic/t", lines);
        let other = subscriber(&mut rig, "/topic/t", "ack:auto");
        send(&mut rig, "/topic/t", count, bytes);
        assert_eq!([seconds, 10, 200].map(|seconds| warnings_in(&mut rig, seconds)), [0, 1, 0], "{lines}");
        assert_eq!(rig.receive(other).len(), usize::from(count), "{lines}");
        assert_eq!(acknowledge(&mut rig, silent), usize::from(count - 1), "{lines}");
        assert_eq!(rig.receive(silent).len(), 1, "{lines}");
    }
}

#[test]
fn a_slow_subscriber_an_open_batch_and_long_jobs_get_no_warning() {
    let mut rig = rig();
    let slow = subscriber(&mut rig, "/topic/slow", "ack:client");
    send(&mut rig, "/topic/slow", 5 * WINDOW, 1);
    subscriber(&mut rig, "/topic/batch", "ack:client");
    send(&mut rig, "/topic/batch", WINDOW, 1);
    let worker = subscriber(&mut rig, "/topic/news", "ack:client");
    rig.say(worker, &["SUBSCRIBE\nid:jobs\ndestination:/queue/jobs\nack:client\n\n"]);
    send(&mut rig, "/queue/jobs", 2 * WINDOW, 1);
    send(&mut rig, "/topic/news", 1, 1);
    for _ in 0..4 {
        assert_eq!(warnings_in(&mut rig, 55), 0);
        assert_eq!(acknowledge(&mut rig, slow), usize::from(WINDOW));
    }
}
