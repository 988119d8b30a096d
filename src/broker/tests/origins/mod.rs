//! What becomes of a message without room, by where it comes from.

mod transactions;

use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::limits::{DEAD_LETTERS, QueueRule, WHOLE_DISK};
use tidegate_model::pack::{self, MessageToPack, PackHead, Writer};
use tidegate_model::storage::MessageSpace;
use tidegate_model::{Capacity, Durability, Overflow, QueueLimits, TopicRule};

use super::*;
use crate::features::bridges::LinkSessionConfig;

const T: TransactionId = TransactionId(1);
const TAG: ReplyTag = ReplyTag(1);
/// The session whose queue is watched. It is offline, and subscribes to `site/app/#`.
const APP: &str = "app";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender {
    Client,
    Bridge,
    Will,
    Transaction,
    /// All its messages wait in the store.
    LargeTransaction,
    Prepared,
    PackOfClient,
    PackOfBridge,
}

/// The order of the letters that [`fates`] returns.
const SENDERS: [Sender; 8] = [
    Sender::Client,
    Sender::Bridge,
    Sender::Will,
    Sender::Transaction,
    Sender::LargeTransaction,
    Sender::Prepared,
    Sender::PackOfClient,
    Sender::PackOfBridge,
];

struct Scene {
    rig: Rig,
    sender: Sender,
    /// The watched queue.
    queue: &'static str,
}

impl Scene {
    fn new(sender: Sender, mut limits: BrokerConfig) -> Self {
        limits.unpack = vec!["site/pack".into()];
        if sender == Sender::LargeTransaction {
            limits.transaction_bytes_max = 1;
        }
        let mut rig = Rig::with(limits);
        let (app, _) = rig.durable(APP);
        rig.subscribe(app, "site/app/#", Qos::AtLeastOnce);
        rig.lose(app);
        Self { rig, sender, queue: APP }
    }

    /// Watches the queue of an offline bridge that keeps QoS 0 of `site/kept/#` instead.
    fn watch_bridge(&mut self) {
        self.queue = links::UP;
        let keep_qos0 = TopicFlagRules::new([("site/kept/#", true)]);
        self.rig.prepare(&[LinkSessionConfig { keep_qos0, ..links::session(links::UP, &["site/kept/#"]) }]);
    }

    fn message(&self, topic: &str, bytes: usize) -> Message {
        self.rig.message(topic, &"x".repeat(bytes), Qos::AtLeastOnce, false)
    }

    /// Another client publishes messages of these sizes.
    fn put(&mut self, topic: &str, sizes: &[usize]) {
        let conn = self.rig.transient("filler");
        for bytes in sizes {
            self.rig.publish(conn, topic, &"x".repeat(*bytes), Qos::AtLeastOnce, 1);
        }
    }

    /// Does all that the sender does before the messages are published, and returns its last command.
    fn ready(&mut self, client: &str, messages: &[Message]) -> (ConnId, ClientCommand) {
        let sender = self.sender;
        let first = &messages[0];
        let is_bridge = matches!(sender, Sender::Bridge | Sender::PackOfBridge);
        let conn = self.rig.connect_with(if is_bridge { "$bridge/in" } else { client }, |request| {
            if is_bridge {
                request.kind = SessionKind::Bridge;
            } else if sender == Sender::Will {
                let payload = first.payload().into();
                request.will = Some(Will {
                    payload,
                    qos: first.qos(),
                    retain: first.retain(),
                    ..will(first.topic(), 0)
                });
            }
        });

        let publish = |message| ClientCommand::Publish(PublishRequest { tag: TAG, message });
        let command = match sender {
            Sender::Client | Sender::Bridge => publish(first.clone()),
            Sender::Will => ClientCommand::Lost,
            Sender::PackOfClient | Sender::PackOfBridge => publish(pack_of(messages)),
            Sender::Transaction | Sender::LargeTransaction | Sender::Prepared => {
                self.rig.begin(conn, T);
                for message in messages {
                    self.rig.act(conn, T, TransactionAction::Publish(message.clone()));
                }
                ClientCommand::Commit { tag: TAG, transaction: T }
            }
        };
        if sender != Sender::Prepared {
            return (conn, command);
        }

        self.rig.transact(conn, ClientCommand::Prepare { tag: TAG, transaction: T, xid: client.into() });
        (conn, ClientCommand::Decide { tag: TAG, xid: client.into(), commit: true })
    }

    fn send(&mut self, messages: &[Message]) {
        let (conn, command) = self.ready("sender", messages);
        self.rig.send(conn, command);
    }

    /// The messages in the watched queue, and the new and the old ones that it has dropped.
    fn counts(&self) -> (u64, u64, u64) {
        let queue = self.rig.queue(self.queue);
        (queue.messages, queue.counters.dropped_new, queue.counters.dropped_oldest)
    }

    /// Runs a sender's last command. The message is `A`ccepted, `D`ropped or `R`ejected, or the `O`ldest are dropped.
    fn fate(&mut self, (conn, command): (ConnId, ClientCommand)) -> char {
        let (messages, dropped_new, dropped_oldest) = self.counts();
        self.rig.send(conn, command);
        match self.counts() {
            (.., oldest) if oldest > dropped_oldest => 'O',
            (_, new, _) if new > dropped_new => 'D',
            (now, ..) if now > messages => 'A',
            _ => 'R',
        }
    }

    fn store_event(&mut self, event: StoreEvent) {
        self.rig.broker.store_event(event, self.rig.now());
        self.rig.turn();
    }

    fn fill_disk(&mut self, percent: u64) {
        self.store_event(StoreEvent::Room(None, Some(room(percent))));
    }

    fn fill_store(&mut self) {
        self.store_event(StoreEvent::Capacity(Capacity::Full));
    }

    fn retained(&self, topic: &str) -> Option<usize> {
        self.rig.broker.dispatcher.view().retained.get(topic).map(|message| message.payload().len())
    }
}

fn pack_of(messages: &[Message]) -> Message {
    let mut writer = Writer::new(&PackHead { queue: "dc".into(), ..PackHead::default() });
    for message in messages {
        let item = MessageToPack {
            topic: message.topic(),
            payload: message.payload(),
            qos: message.qos(),
            retain: message.retain(),
            ..MessageToPack::default()
        };
        writer.push(&item).unwrap();
    }
    let bytes = writer.finish(pack::PACK_BYTES_MAX).unwrap().bytes;
    let head = MessageHead { qos: Qos::AtLeastOnce, published: START, ..MessageHead::default() };
    Message::new("site/pack", &bytes, head)
}

/// The queues of [`APP`] and of bridges take 1,000 bytes.
fn small_queue(overflow: Overflow) -> BrokerConfig {
    with_queue(QueueLimits { bytes_max: Some(1000), overflow, ..QueueLimits::default() })
}

fn with_queue(limits: QueueLimits) -> BrokerConfig {
    let rule = |client: &str| QueueRule { client_pattern: client.into(), limits };
    BrokerConfig { queue_rules: vec![rule(APP), rule(links::UP)], ..BrokerConfig::default() }
}

/// One letter of [`Scene::fate`] for each of the [`SENDERS`]. The `obstacle` comes just before the last command.
fn fates(limits: &BrokerConfig, bytes: usize, obstacle: impl Fn(&mut Scene)) -> String {
    let fate = |sender| {
        let mut scene = Scene::new(sender, limits.clone());
        let last = scene.ready("sender", &[scene.message("site/app/new", bytes)]);
        obstacle(&mut scene);
        scene.fate(last)
    };
    SENDERS.into_iter().map(fate).collect()
}

/// As [`fates`], for a message of QoS 0 that a bridge keeps.
fn fates_of_kept(limits: &BrokerConfig, obstacle: impl Fn(&mut Scene)) -> String {
    let fate = |sender| {
        let mut scene = Scene::new(sender, limits.clone());
        scene.watch_bridge();
        let message = scene.rig.message("site/kept/new", &"x".repeat(400), Qos::AtMostOnce, false);
        let last = scene.ready("sender", &[message]);
        obstacle(&mut scene);
        scene.fate(last)
    };
    SENDERS.into_iter().map(fate).collect()
}

/// For each sender, whether a retained message is `A`ccepted, `R`ejected, or delivered and `N`ot retained.
fn fates_of_retained(limits: &BrokerConfig, qos: Qos, obstacle: impl Fn(&mut Scene)) -> String {
    let fate = |sender| {
        let mut scene = Scene::new(sender, limits.clone());
        let screen = scene.rig.transient("screen");
        scene.rig.subscribe(screen, "site/state/new", Qos::AtMostOnce);
        let (conn, command) = scene.ready("sender", &[scene.rig.message("site/state/new", "x", qos, true)]);
        obstacle(&mut scene);
        scene.rig.send(conn, command);

        match (scene.retained("site/state/new"), scene.rig.payloads(screen).len()) {
            (Some(_), _) => 'A',
            (None, 0) => 'R',
            (None, _) => 'N',
        }
    };
    SENDERS.into_iter().map(fate).collect()
}

fn fill_retained(scene: &mut Scene) {
    let conn = scene.rig.transient("filler");
    scene.rig.retain(conn, "site/state/old", "x", Qos::AtLeastOnce);
}

#[test]
fn at_the_limit_of_a_queue() {
    let fill = |scene: &mut Scene| scene.put("site/app/old", &[400, 400]);
    assert_eq!(fates(&small_queue(Overflow::Reject), 400, fill), "RRDRRARR");
    assert_eq!(fates(&small_queue(Overflow::Block), 400, fill), "RRDRRARR");
    assert_eq!(fates(&small_queue(Overflow::DropTail), 400, fill), "DDDDDDDD");
    assert_eq!(fates(&small_queue(Overflow::DropHead), 400, fill), "OOOOOOOO");
}

#[test]
fn above_the_bytes_max_of_a_queue() {
    let one = |scene: &mut Scene| scene.put("site/app/old", &[400]);
    assert_eq!(fates(&small_queue(Overflow::Reject), 2000, one), "RDDRRRAA");
    assert_eq!(fates(&small_queue(Overflow::DropTail), 2000, one), "DDDDDDDD");
    assert_eq!(fates(&small_queue(Overflow::DropHead), 2000, one), "DDDDDDDD");
}

#[test]
fn an_oversize_message_in_the_middle_of_a_commit_displaces_nothing() {
    for sender in &SENDERS[3..] {
        let mut scene = Scene::new(*sender, small_queue(Overflow::DropHead));
        scene.send(&[100, 2000, 100].map(|bytes| scene.message("site/app/new", bytes)));
        assert_eq!(scene.counts(), (2, 1, 0), "{sender:?}");
    }
}

#[test]
fn a_consumer_that_keeps_up_gets_an_oversize_message_from_a_drop_head_queue() {
    for sender in SENDERS {
        let mut scene = Scene::new(sender, small_queue(Overflow::DropHead));
        let (app, _) = scene.rig.durable(APP);
        scene.send(&[scene.message("site/app/new", 2000)]);
        assert_eq!(scene.rig.drain(app), ["x".repeat(2000)], "{sender:?}");
    }
}

#[test]
fn an_oversize_message_in_a_pack_waits_until_its_queue_is_within_its_limits() {
    let mut scene = Scene::new(Sender::PackOfBridge, small_queue(Overflow::Reject));
    for _ in 0..2 {
        scene.send(&[scene.message("site/app/new", 2000)]);
    }
    assert_eq!(scene.counts(), (1, 0, 0));
}

#[test]
fn under_keep_qos0() {
    let fill = |scene: &mut Scene| scene.put("site/kept/old", &[400, 400]);
    assert_eq!(fates_of_kept(&small_queue(Overflow::Reject), fill), "DDDDDAAA");
    // While the store is full, the messages of a large transaction stay where they are.
    assert_eq!(fates_of_kept(&BrokerConfig::default(), Scene::fill_store), "DDDDRAAA");
}

#[test]
fn qos_0_in_a_transaction_fills_the_queue_of_a_bridge_only_to_its_limit() {
    for overflow in [Overflow::Reject, Overflow::Block, Overflow::DropTail] {
        for sender in [Sender::Transaction, Sender::LargeTransaction] {
            let mut scene = Scene::new(sender, small_queue(overflow));
            scene.watch_bridge();
            scene
                .send(&vec![scene.rig.message("site/kept/new", &"x".repeat(400), Qos::AtMostOnce, false); 5]);
            assert_eq!(scene.counts(), (2, 3, 0), "{sender:?}, {overflow:?}");
        }
    }
}

#[test]
fn at_the_disk_part_of_a_topic() {
    let rule = |filter: &str, disk_part| TopicRule {
        filter: filter.into(),
        durability: Durability::Hold,
        disk_part,
    };
    let limits = BrokerConfig {
        topic_rules: vec![rule("site/app/#", 60), rule("#", WHOLE_DISK)],
        ..BrokerConfig::default()
    };
    assert_eq!(fates(&limits, 400, |scene| scene.fill_disk(70)), "RRDRRARR");
}

#[test]
fn on_a_full_disk() {
    let fill = |scene: &mut Scene| scene.fill_disk(100);
    assert_eq!(fates(&BrokerConfig::default(), 400, fill), "RRARRARR");
    let drop_tail = with_queue(QueueLimits { overflow: Overflow::DropTail, ..QueueLimits::default() });
    assert_eq!(fates(&drop_tail, 400, fill), "DDADDADD");
}

#[test]
fn a_pack_that_an_operator_retries_may_use_the_reserve() {
    let drop_tail = QueueLimits { overflow: Overflow::DropTail, ..QueueLimits::default() };
    let mut scene = Scene::new(Sender::PackOfBridge, with_queue(drop_tail));
    scene.send(&[scene.message("site/unwanted", 400)]);
    let (app, _) = scene.rig.durable(APP);
    scene.rig.subscribe(app, "site/unwanted", Qos::AtLeastOnce);
    scene.rig.lose(app);

    scene.fill_disk(100);
    assert_eq!(scene.rig.move_all(DEAD_LETTERS, None), Ok(1));
    assert_eq!(scene.counts(), (1, 0, 0));
}

#[test]
fn in_a_full_store() {
    assert_eq!(fates(&BrokerConfig::default(), 400, Scene::fill_store), "RRRRRRRR");
}

#[test]
fn if_only_a_stalled_session_would_get_it() {
    let limits = BrokerConfig { stalled_sessions_give_way: true, ..BrokerConfig::default() };
    let stall = |scene: &mut Scene| {
        scene.put("site/app/old", &[20_000; 200]);
        let room = MessageSpace { used: 58 << 20, total: 60 << 20, reserve: 2 << 20 };
        scene.store_event(StoreEvent::Room(None, Some(room)));
        scene.rig.advance_secs(1);
    };
    assert_eq!(fates(&limits, 400, stall), "RDDRRDRR");
}

#[test]
fn at_the_limit_of_retained_messages() {
    let limits = BrokerConfig { retained_messages_max: 1, ..BrokerConfig::default() };
    assert_eq!(fates_of_retained(&limits, Qos::AtLeastOnce, fill_retained), "RNNRRNNN");
    assert_eq!(fates_of_retained(&limits, Qos::AtMostOnce, fill_retained), "NNNNNNNN");
}

#[test]
fn retained_in_a_full_store() {
    assert_eq!(fates_of_retained(&BrokerConfig::default(), Qos::AtLeastOnce, Scene::fill_store), "RRARRARR");
}

#[test]
fn a_commit_that_has_room_for_each_message_alone_is_accepted_whole() {
    for sender in &SENDERS[3..] {
        let mut scene = Scene::new(*sender, small_queue(Overflow::Reject));
        scene.send(&vec![scene.message("site/app/new", 400); 5]);
        assert_eq!(scene.counts(), (5, 0, 0), "{sender:?}");
    }
}

#[test]
fn a_drop_tail_queue_that_has_begun_to_take_a_commit_takes_the_rest() {
    for sender in [Sender::Prepared, Sender::PackOfClient] {
        let mut scene = Scene::new(sender, small_queue(Overflow::DropTail));
        scene.put("site/app/old", &[400]);
        scene.send(&vec![scene.message("site/app/new", 400); 3]);
        assert_eq!(scene.counts(), (4, 0, 0), "{sender:?}");
    }
}

#[test]
fn a_commit_that_fills_the_disk_is_accepted_whole() {
    for overflow in [Overflow::Reject, Overflow::DropTail] {
        for sender in [Sender::Transaction, Sender::PackOfClient] {
            let mut scene =
                Scene::new(sender, with_queue(QueueLimits { overflow, ..QueueLimits::default() }));
            let room = MessageSpace { used: 990_000, total: 1_000_000, reserve: 1 << 20 };
            scene.store_event(StoreEvent::Room(None, Some(room)));
            scene.send(&vec![scene.message("site/app/new", 900); 30]);
            assert_eq!(scene.counts(), (30, 0, 0), "{sender:?}, {overflow:?}");
        }
    }
}
