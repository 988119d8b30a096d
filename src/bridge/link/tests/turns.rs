//! Unqueued QoS 0 and queued messages on a full uplink.

use tidegate_model::Priority::{High, Live, Low, Normal};

use super::*;
use crate::config::pack::PackConfig;

/// The topics of unqueued and of queued messages. Each has one letter, so that an order reads as a word.
const QOS0: &str = "0";
const QUEUED: &str = "q";
const ALARM: &str = "a";

struct Site {
    link: Link,
    now: u64,
    last_id: u16,
}

impl Site {
    fn new() -> Self {
        Self::with(config(1, false))
    }

    fn with(config: LinkConfig) -> Self {
        let mut link = attached(config);
        bring_up(&mut link, 0);
        Self { link, now: 0, last_id: 0 }
    }

    /// Publishes `count` messages of `bytes`, topic included, a millisecond after the last ones.
    fn publish(&mut self, topic: &str, priority: Priority, count: usize, bytes: usize) {
        self.now += 1000;
        for _ in 0..count {
            self.last_id += 1;
            let head = MessageHead { published: at(self.now).wall, ..MessageHead::default() };
            let message = Message::new(topic, &vec![0; bytes - topic.len()], head);
            let delivery = delivery(if topic == QOS0 { 0 } else { self.last_id }, message);
            self.link.handle_event(priority, ClientEvent::Deliver(delivery), at(self.now)).unwrap();
        }
    }

    /// The topics of the next `count` messages, each of which is acknowledged at once.
    fn carry(&mut self, count: usize) -> String {
        let mut topics = String::new();
        for _ in 0..count {
            self.now += SECOND;
            let Some(UpstreamRequest::Send(out)) = self.link.poll_send(at(self.now)) else { break };
            self.link.handle_sent();
            if let Some(tag) = out.tag {
                self.link.handle_outcome(UpstreamOutcome::Acknowledged(tag), at(self.now));
            }
            topics.push_str(&out.topic);
        }
        topics
    }
}

#[test]
fn a_backlog_gets_half_of_the_uplink_or_a_sixteenth_if_its_priority_is_lower() {
    for flood in [High, Normal, Low] {
        for backlog in [High, Normal, Low] {
            let mut site = Site::new();
            site.publish(QUEUED, backlog, 100, 150);
            site.publish(QOS0, flood, 200, 150);
            let share = if flood < backlog { 10 } else { 80 };
            assert_eq!(site.carry(160).matches(QUEUED).count(), share, "{backlog:?} beside {flood:?}");
            assert_eq!(site.carry(200).len(), 140, "the rest follows");
        }
    }
}

#[test]
fn turns_go_by_bytes_and_under_a_rate_limit_by_count() {
    for (rate_max, queued_bytes, qos0_bytes, request) in [
        (None, 400, 100, "0q0000q0000q"),
        (None, 100, 400, "0qqqq0qqqq0q"),
        (Some(100_000), 400, 100, "0q0q0q0q0q0q"),
        (Some(100_000), 100, 400, "0q0q0q0q0q0q"),
    ] {
        let mut site = Site::with(LinkConfig { bytes_per_second_max: rate_max, ..config(1, false) });
        site.publish(QUEUED, Normal, 20, queued_bytes);
        site.publish(QOS0, Normal, 20, qos0_bytes);
        assert_eq!(site.carry(12), request, "{rate_max:?}");
    }
}

#[test]
fn neither_kind_saves_up_its_share() {
    for (first, second, request) in [(QOS0, QUEUED, "q0q0q0"), (QUEUED, QOS0, "00q0q0")] {
        let priority = |topic| if topic == QOS0 { Low } else { Normal };
        let mut site = Site::new();
        site.publish(first, priority(first), 60, 100);
        site.carry(50);
        site.publish(second, priority(second), 10, 100);
        assert_eq!(site.carry(6), request);
    }
}

#[test]
fn a_queued_message_waits_only_for_older_qos_0_of_its_priority_and_not_under_a_rate_limit() {
    for (rate_max, priority, request) in [
        (None, Normal, "0000q00"),
        (None, Live, "0000q00"),
        (None, High, "0q00000"),
        (Some(100_000), Normal, "0q00000"),
    ] {
        let mut site = Site::with(LinkConfig { bytes_per_second_max: rate_max, ..config(1, false) });
        site.publish(QOS0, Normal, 4, 100);
        site.publish(QUEUED, priority, 1, 100);
        site.publish(QOS0, Normal, 2, 100);
        assert_eq!(site.carry(10), request, "{priority:?}, {rate_max:?}");
    }
}

#[test]
fn a_message_that_waits_for_older_qos_0_keeps_its_place_beside_alarms_and_holds_none_up() {
    let mut site = Site::new();
    site.publish(QOS0, Low, 50, 100);
    site.publish(QUEUED, Low, 1, 100);
    site.publish(ALARM, High, 40, 100);
    assert_eq!(site.carry(100), "0a".repeat(40) + "0000000000q");
}

#[test]
fn resends_keep_their_share_on_a_new_connection() {
    let mut site = Site::new();
    site.publish(QUEUED, Low, 4, 150);
    assert_eq!(sends(&mut site.link, site.now).len(), 4);
    // After a close they would be suspected of causing it, and QoS 0 would wait for them.
    site.link.handle_outcome(UpstreamOutcome::over(DisconnectCause::Unrelated, "renewed"), at(site.now));
    assert_eq!(site.link.poll_transport(), Some(TransportCommand::Close));
    site.now = site.link.next_deadline().unwrap().0;
    site.link.handle_timeout(at(site.now));
    bring_up(&mut site.link, site.now);
    site.publish(QOS0, Normal, 100, 150);
    assert_eq!(site.carry(48).matches(QUEUED).count(), 3);
}

#[test]
fn a_pack_leaves_beside_qos_0_that_travels_singly() {
    let pack = PackConfig { topic: "site/pack".into(), receipts: false, ..PackConfig::default() };
    let mut site = Site::with(LinkConfig { pack: Some(pack), ..config(1, false) });
    site.publish(QOS0, Normal, 100, 100);
    site.publish("site/alarm", High, 1, 100);
    assert_eq!(site.carry(3), "0site/pack0");
}
