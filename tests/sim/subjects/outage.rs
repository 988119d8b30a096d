//! An uplink that is offline for three days while its topics are kept in memory alone.

use std::sync::atomic::Ordering;

use tidegate_model::api::{ClientCommand, PublishRequest, ReplyTag, SessionExpiry};
use tidegate_model::limits::{Durability, Limits, TopicRule, WHOLE_DISK};
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::time::Mono;

use super::expiry::Rig;

const HOURS: u64 = 72;
/// Seconds between two messages.
const PAUSE_SECS: u64 = 10;
const MEMORY_BYTES_MAX: u64 = 256 << 10;
const UPLINK: u64 = 1;
const DEVICE: u64 = 2;

impl Rig {
    /// Bytes that the store has written, whatever for.
    fn written(&self) -> u64 {
        let counters = self.store.counters();
        let all =
            [&counters.ring_bytes, &counters.cold_bytes, &counters.header_bytes, &counters.scratch_bytes];
        all.into_iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    fn pass(&mut self, secs: u64) {
        self.now.mono = Mono(self.now.mono.0 + secs * 1_000_000);
        self.now.wall = self.now.wall.plus_secs(secs);
        self.broker.tick(self.now);
        self.turn();
    }

    fn say(&mut self, number: u64) {
        let head = MessageHead { qos: Qos::AtLeastOnce, published: self.now.wall, ..MessageHead::default() };
        let message = Message::new("telemetry/a", number.to_string().as_bytes(), head);
        self.send(DEVICE, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
        self.turn();
    }
}

#[test]
fn three_days_without_an_uplink_write_nothing_of_what_is_kept_in_memory_and_keep_within_its_bound() {
    let rule = TopicRule {
        filter: "telemetry/#".into(),
        durability: Durability::Memory(1000),
        disk_part: WHOLE_DISK,
    };
    let limits =
        Limits { topic_rules: vec![rule], queue_memory_bytes_max: MEMORY_BYTES_MAX, ..Limits::default() };
    let mut rig = Rig::with(limits);
    rig.leave_subscribed(UPLINK, "uplink", "telemetry/#");
    rig.connect(DEVICE, "device", SessionExpiry::WithConnection);
    // That the uplink has gone is written a moment later.
    rig.pass(60);
    let (before, count) = (rig.written(), HOURS * 3600 / PAUSE_SECS);
    let mut most = 0;
    for number in 0..count {
        rig.pass(PAUSE_SECS);
        rig.say(number);
        rig.store.check_disk();
        rig.store.idle();
        most = most.max(rig.broker.gauges().queue_memory as u64);
    }
    assert_eq!(rig.written(), before, "nothing is written");
    assert!(most <= MEMORY_BYTES_MAX, "{most} bytes of memory");
    let waiting = rig.broker.gauges().queued;
    println!(
        "{waiting} of {count} messages wait in {most} bytes, {} were dropped",
        rig.broker.stats().dropped_oldest
    );
    assert!(waiting > 100 && waiting + rig.broker.stats().dropped_oldest == count);
    rig.connect(UPLINK, "uplink", SessionExpiry::Never);
    let mut numbers: Vec<u64> = vec![];
    while !rig.delivered.is_empty() {
        for delivery in std::mem::take(&mut rig.delivered) {
            numbers.push(std::str::from_utf8(delivery.message.payload()).unwrap().parse().unwrap());
            let delivery = delivery.id.expect("it is to be settled");
            rig.send(UPLINK, ClientCommand::Settle { delivery, accepted: true });
        }
        rig.turn();
    }
    assert!(numbers.iter().copied().eq(count - waiting..count), "the newest ones, in order: {numbers:?}");
}
