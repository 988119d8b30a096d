//! Which queue is reported as blocked, from when and until when.

use tidegate_model::limits::QueueRule;
use tidegate_model::pack::{MessageToPack, PACK_BYTES_MAX, PackHead, Writer};
use tidegate_model::storage::MessageSpace;
use tidegate_model::{Overflow, QueueLimits};

use super::queues::QUEUE;
use super::*;

const TAG: ReplyTag = ReplyTag(1);
const TRANSACTION: TransactionId = TransactionId(1);

/// A gateway and one publisher.
struct Site {
    rig: Rig,
    device: ConnId,
}

impl Site {
    /// Each queue takes two messages and 100 bytes, except those of clients called `large…`.
    fn config(overflow: Overflow) -> BrokerConfig {
        let unlimited = QueueLimits::default();
        BrokerConfig {
            queue: QueueLimits { messages_max: Some(2), bytes_max: Some(100), overflow, ..unlimited },
            queue_rules: vec![QueueRule { client_pattern: "large*".into(), limits: unlimited }],
            unpack: vec!["site/pack".into()],
            ..BrokerConfig::default()
        }
    }

    fn new(config: BrokerConfig) -> Self {
        let mut rig = Rig::with(config);
        let device = rig.transient("device");
        Self { rig, device }
    }

    /// The offline subscriber `logger` has no room for `site/level`, and `large` has.
    fn with_full_logger(overflow: Overflow) -> Self {
        let mut site = Self::new(Self::config(overflow));
        site.offline("large", "site/level");
        site.offline("logger", "site/level");
        site.fill("site/level");
        site
    }

    fn offline(&mut self, client: &str, filter: &str) {
        let (conn, _) = self.rig.durable(client);
        self.rig.subscribe(conn, filter, Qos::AtLeastOnce);
        self.rig.lose(conn);
    }

    fn publish(&mut self, topic: &str, bytes: usize) {
        self.rig.publish(self.device, topic, &"x".repeat(bytes), Qos::AtLeastOnce, 1);
    }

    fn fill(&mut self, topic: &str) {
        self.publish(topic, 1);
        self.publish(topic, 1);
    }

    /// Lets the offline subscriber of `topic` fill the disk, so that it counts as stalled.
    fn fill_disk(&mut self, topic: &str) {
        for _ in 0..40 {
            self.publish(topic, 200_000);
        }
        let room = MessageSpace { used: 9_600_000, total: 10_000_000, reserve: 1_000_000 };
        self.rig.broker.store_event(StoreEvent::Room(None, Some(room)), self.rig.now());
        self.rig.turn();
        self.rig.advance_secs(1);
        assert_eq!(
            self.rig.broker.disk_shares(self.rig.now().mono).filter(|(_, share)| share.is_stalled).count(),
            1
        );
    }

    /// Publishes now, and again after `seconds`.
    fn publish_for(&mut self, topic: &str, seconds: u64) {
        self.publish(topic, 1);
        self.rig.advance_secs(seconds);
        self.publish(topic, 1);
    }

    fn blocked(&self) -> Option<&str> {
        self.rig.broker.blocked_queue(self.rig.now()).map(|queue| queue.name)
    }

    fn reading(&mut self) -> ClientCommand {
        let message = self.rig.message("site/level", "x", Qos::AtLeastOnce, false);
        ClientCommand::Publish(PublishRequest { tag: TAG, message })
    }

    fn bridged(&mut self) -> ClientCommand {
        self.device = self.rig.connect_with("$bridge/dc", |request| request.kind = SessionKind::Bridge);
        self.reading()
    }

    fn pack(&mut self) -> ClientCommand {
        let mut writer = Writer::new(&PackHead { queue: "dc".into(), ..PackHead::default() });
        let qos = Qos::AtLeastOnce;
        writer
            .push(&MessageToPack { topic: "site/level", payload: b"x", qos, ..MessageToPack::default() })
            .unwrap();
        let head = MessageHead { qos, published: self.rig.now().wall, ..MessageHead::default() };
        let message = Message::new("site/pack", &writer.finish(PACK_BYTES_MAX).unwrap().bytes, head);
        ClientCommand::Publish(PublishRequest { tag: TAG, message })
    }

    fn begin(&mut self) {
        self.rig.heard(self.device);
        self.rig.begin(self.device, TRANSACTION);
        self.rig.act_publish(self.device, TRANSACTION, "other", "x");
        self.rig.act_publish(self.device, TRANSACTION, "site/level", "x");
    }

    fn commit(&mut self) -> ClientCommand {
        self.begin();
        ClientCommand::Commit { tag: TAG, transaction: TRANSACTION }
    }

    fn prepare(&mut self) -> ClientCommand {
        self.begin();
        ClientCommand::Prepare { tag: TAG, transaction: TRANSACTION, xid: "x".into() }
    }
}

#[test]
fn an_offline_subscriber_is_reported_after_ten_seconds_of_any_rejections_and_until_it_has_room() {
    let ways = [Site::reading, Site::bridged, Site::pack, Site::commit, Site::prepare];
    for (number, way) in ways.into_iter().enumerate() {
        let mut site = Site::with_full_logger(Overflow::Reject);
        for (seconds, expected) in [(0, None), (9, None), (1, Some("logger"))] {
            site.rig.advance_secs(seconds);
            let command = way(&mut site);
            site.rig.send(site.device, command);
            assert_eq!(site.blocked(), expected, "way {number}");
        }
        site.rig.advance_secs(3600);
        assert_eq!(site.blocked(), Some("logger"), "way {number}");
        let (logger, _) = site.rig.durable("logger");
        assert_eq!(site.rig.drain(logger).len(), 2);
        site.rig.lose(logger);
        assert_eq!(site.blocked(), None, "way {number}");
    }
}

#[test]
fn a_publisher_that_waits_is_reported_without_a_second_try() {
    for (overflow, always_waits) in [(Overflow::Block, false), (Overflow::Reject, true)] {
        for (number, way) in [Site::reading, Site::pack, Site::commit].into_iter().enumerate() {
            let mut site = Site::with_full_logger(overflow);
            let command = way(&mut site);
            let handled = site.rig.broker.handle_or_wait(site.device, command, always_waits, site.rig.now());
            assert!(handled.not_now().is_some(), "{overflow:?}, way {number}");
            for (seconds, expected) in [(9, None), (1, Some("logger"))] {
                site.rig.advance_secs(seconds);
                assert_eq!(site.blocked(), expected, "{overflow:?}, way {number}");
            }
        }
    }
}

#[test]
fn one_burst_of_rejections_is_not_reported() {
    let mut site = Site::with_full_logger(Overflow::Reject);
    site.publish_for("site/level", 1);
    site.rig.advance_secs(3600);
    assert_eq!(site.blocked(), None);
}

#[test]
fn a_worker_has_ten_minutes_for_each_job() {
    let mut site = Site::new(Site::config(Overflow::Reject));
    let worker = site.rig.worker("worker");
    site.fill(QUEUE);
    for job in site.rig.deliveries(worker) {
        site.publish_for(QUEUE, 599);
        assert_eq!(site.blocked(), None);
        site.rig.ack(worker, job.id.unwrap());
        site.publish(QUEUE, 1);
    }
    site.publish_for(QUEUE, 600);
    assert_eq!(site.blocked(), Some(QUEUE));
}

#[test]
fn a_queue_that_fills_again_after_a_purge_gets_its_whole_time() {
    let mut site = Site::new(Site::config(Overflow::Reject));
    for _ in 0..2 {
        site.fill(QUEUE);
        site.publish_for(QUEUE, 599);
        assert_eq!(site.blocked(), None);
        site.publish_for(QUEUE, 1);
        assert_eq!(site.blocked(), Some(QUEUE));
        site.rig.purge_all("jobs");
        assert_eq!(site.blocked(), None);
    }
}

#[test]
fn a_blockage_ends_with_its_queue_and_the_next_one_is_named_at_once() {
    let mut site = Site::with_full_logger(Overflow::Reject);
    site.offline("second", "site/#");
    site.fill("site/x");
    site.publish_for("site/level", 10);
    for client in ["logger", "second"] {
        assert_eq!(site.blocked(), Some(client));
        let clean = site.rig.connect_with(client, |request| {
            request.clean_start = true;
            request.expiry = SessionExpiry::WithConnection;
        });
        site.rig.lose(clean);
    }
    site.offline("successor", "site/level");
    site.fill("site/level");
    assert_eq!(site.blocked(), None);
}

#[test]
fn a_full_queue_is_not_blamed_for_a_message_that_would_not_join_it() {
    let mut site = Site::with_full_logger(Overflow::Reject);
    let (logger, _) = site.rig.durable("logger");
    site.rig.subscribe(logger, "t", Qos::AtMostOnce);
    site.rig.lose(logger);
    site.offline("smaller", "t");
    site.fill("t");
    site.publish_for("t", 10);
    assert_eq!(site.blocked(), Some("smaller"));
}

#[test]
fn a_message_that_could_never_fit_blocks_no_queue() {
    let mut site = Site::new(Site::config(Overflow::Reject));
    site.offline("logger", "t");
    for bytes in [1, 200, 200] {
        site.publish("t", bytes);
        site.rig.advance_secs(10);
    }
    assert_eq!((site.rig.broker.stats().rejected_quota, site.blocked()), (2, None));
}

#[test]
fn a_queue_without_disk_space_is_reported_until_the_disk_has_room() {
    for stalled_sessions_give_way in [false, true] {
        let mut site =
            Site::new(BrokerConfig { stalled_sessions_give_way, ..Site::config(Overflow::Reject) });
        site.offline("large", "t");
        site.fill_disk("t");
        site.publish_for("t", 10);
        assert_eq!(site.blocked(), Some("large"));
        site.rig.fill_disk(40);
        assert_eq!(site.blocked(), None);
    }
}

#[test]
fn a_session_that_gives_way_is_not_blamed_for_the_rejections_of_another() {
    let config = BrokerConfig { stalled_sessions_give_way: true, ..Site::config(Overflow::Reject) };
    let mut site = Site::new(config);
    site.offline("large", "#");
    site.offline("logger", "t");
    site.fill("t");
    site.fill_disk("pictures");
    site.publish_for("t", 10);
    assert_eq!(site.blocked(), Some("logger"));
}
