//! Every way by which a message reaches a client. A new way gets a line in [`WAYS`].

use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::pack::{self, MessageToPack, PackHead, Writer};
use tidegate_model::selector::Selector;
use tidegate_model::{Durability, QueueDef, TopicRule};

use super::*;
use crate::DurableName;
use crate::tests::queues::{QUEUE, consumer};

const ALLOWED: &str = "allow everything";
const DENIED: &str = "deny read secret/#\ndeny read $SYS/#\ndeny read $queue/jobs\nallow everything";
const PAYLOAD: &str = "classified";
const ONE: Qos = Qos::AtLeastOnce;

/// A reader that may read everything until [`Scene::reload`], and a publisher.
struct Scene {
    rig: Rig,
    reader: ConnId,
    writer: ConnId,
    new_rules: &'static str,
}

type Way = fn(&mut Scene);

const WAYS: &[(&str, Way)] = &[
    ("live with QoS 0", |scene| scene.live("#", Qos::AtMostOnce)),
    ("live with QoS 1", |scene| scene.live("#", ONE)),
    ("live with QoS 2", |scene| scene.live("#", Qos::ExactlyOnce)),
    ("shared with QoS 0", |scene| scene.live("$share/g/#", Qos::AtMostOnce)),
    ("shared with QoS 1", |scene| scene.live("$share/g/#", ONE)),
    ("shared with QoS 2", |scene| scene.live("$share/g/#", Qos::ExactlyOnce)),
    ("retained with QoS 0", |scene| scene.retained(Qos::AtMostOnce)),
    ("retained with QoS 1", |scene| scene.retained(ONE)),
    ("queued", |scene| scene.queued("#", "secret/a")),
    ("queued in memory", |scene| scene.queued("#", "secret/memory")),
    ("queued for a shared subscription", |scene| scene.queued("$share/g/#", "secret/a")),
    ("queued in a named queue", |scene| scene.queued(QUEUE, QUEUE)),
    ("queued by a subscription that has ended", Scene::queued_and_unsubscribed),
    ("resent", Scene::resent),
    ("delayed in a named queue", |scene| scene.delayed(QUEUE, QUEUE)),
    ("delayed in a durable subscription", |scene| scene.delayed("#", "secret/a")),
    ("delayed in memory", |scene| scene.delayed("#", "secret/memory")),
    ("$SYS for a new subscription", |scene| scene.sys("$SYS/#", false)),
    ("$SYS at the interval", |scene| scene.sys("$SYS/#", true)),
    ("$SYS for a shared subscription", |scene| scene.sys("$share/g/$SYS/#", true)),
    ("a consumer", |scene| scene.consumed(consumer(1))),
    ("a consumer with a selector", |scene| scene.consumed(selecting(QUEUE))),
    ("a browser", Scene::browsed),
    ("a dead letter", |scene| scene.dead_letter(ConsumeRequest { queue: DEAD.into(), ..consumer(1) })),
    ("a dead letter by a selector", |scene| scene.dead_letter(selecting(DEAD))),
    ("a will", Scene::will),
    ("a transaction", Scene::committed),
    ("unpacked", Scene::unpacked),
];

const DEAD: &str = "$queue/dead-letters";

#[test]
fn no_way_brings_a_client_a_message_that_the_acl_denies() {
    for (name, way) in WAYS {
        assert!(arrives(*way, ALLOWED), "{name}: the message does not arrive although it is allowed");
        assert!(!arrives(*way, DENIED), "{name}: the message arrives although it is denied");
    }
}

#[test]
fn the_right_to_a_dead_letter_queue_is_enough_where_no_earlier_rule_denies_the_topic() {
    let way: Way = |scene| scene.dead_letter(ConsumeRequest { queue: DEAD.into(), ..consumer(1) });
    assert!(arrives(way, "allow read $queue/dead-letters\ndeny everything"));
}

fn arrives(way: Way, new_rules: &'static str) -> bool {
    let in_memory = TopicRule {
        filter: "secret/memory".into(),
        durability: Durability::Memory(1000),
        disk_part: WHOLE_DISK,
    };
    let limits = BrokerConfig {
        topic_rules: vec![in_memory],
        queue_defs: vec![QueueDef { redelivery_delay_millis: 1000, ..QueueDef::default() }],
        unpack: vec!["secret/pack".into()],
        ..BrokerConfig::default()
    };
    let mut rig = Rig::with(limits);
    rig.broker.enable_sys();
    rig.set_rules(ALLOWED);
    let reader = log_in_reader(&mut rig);
    let writer = rig.login(Some("bob"), "writer", false);
    let mut scene = Scene { rig, reader, writer, new_rules };
    way(&mut scene);
    scene.rig.turn();
    scene.rig.payloads(scene.reader).iter().any(|payload| payload == PAYLOAD)
}

/// It takes one message at a time, so that a second one has to wait.
fn log_in_reader(rig: &mut Rig) -> ConnId {
    rig.login_with(Some("ann"), "reader", true, |request| request.receive_max = 1)
}

fn selecting(queue: &str) -> ConsumeRequest {
    let selector = Selector::parse("colour IS NULL").unwrap();
    ConsumeRequest { queue: queue.into(), selector: Some(Arc::new(selector)), ..consumer(1) }
}

impl Scene {
    fn reload(&mut self) {
        self.rig.set_rules(self.new_rules);
    }

    fn publish(&mut self, topic: &str, qos: Qos) {
        self.rig.publish(self.writer, topic, PAYLOAD, qos, 1);
    }

    fn live(&mut self, filter: &str, qos: Qos) {
        self.rig.subscribe(self.reader, filter, qos);
        self.reload();
        self.publish("secret/a", qos);
    }

    fn retained(&mut self, qos: Qos) {
        self.rig.retain(self.writer, "secret/a", PAYLOAD, qos);
        self.reload();
        self.rig.subscribe(self.reader, "#", qos);
    }

    fn queued(&mut self, filter: &str, topic: &str) {
        self.rig.subscribe(self.reader, filter, ONE);
        self.rig.lose(self.reader);
        self.publish(topic, ONE);
        self.reload();
        self.reader = log_in_reader(&mut self.rig);
    }

    fn queued_and_unsubscribed(&mut self) {
        self.rig.subscribe(self.reader, "#", ONE);
        self.rig.publish(self.writer, "open", "fills the window", ONE, 2);
        self.publish("secret/a", ONE);
        self.rig
            .send(self.reader, ClientCommand::Unsubscribe { tag: ReplyTag(1), filters: vec!["#".into()] });
        self.reload();
        let first = self.rig.deliveries(self.reader).remove(0);
        self.rig.ack(self.reader, first.id.unwrap());
    }

    fn resent(&mut self) {
        self.rig.subscribe(self.reader, "#", ONE);
        self.publish("secret/a", ONE);
        self.rig.lose(self.reader);
        self.reload();
        self.reader = log_in_reader(&mut self.rig);
    }

    fn delayed(&mut self, filter: &str, topic: &str) {
        self.reader = ConnId(1000);
        let name = DurableName { client_id: "".into(), name: "s".into(), filter: Some(filter.into()) };
        let now = self.rig.now();
        self.rig
            .broker
            .open_durable_subscription(self.reader, name, None, identity(Some("ann")), now)
            .unwrap();
        self.rig.turn();
        self.rig.subscribe(self.reader, filter, ONE);

        self.publish(topic, ONE);
        let failed = self.rig.deliveries(self.reader).remove(0);
        self.rig.reject(self.reader, failed.id.unwrap(), true);
        self.reload();
        self.rig.advance_secs(1);
    }

    fn sys(&mut self, filter: &str, at_the_interval: bool) {
        self.rig.subscribe(self.reader, filter, Qos::AtMostOnce);
        if at_the_interval {
            self.rig.broker.publish_sys(std::iter::empty(), false, self.rig.now());
        }
        self.reload();
        let values = [("$SYS/broker/version", PAYLOAD)];
        self.rig.broker.publish_sys(values.into_iter(), at_the_interval, self.rig.now());
    }

    fn consumed(&mut self, request: ConsumeRequest) {
        assert_eq!(self.rig.consume(self.reader, request), ConsumeOutcome::Started);
        self.reload();
        self.publish(QUEUE, ONE);
    }

    /// The browser starts when the creation of its queue is durable, which is after the reload.
    fn browsed(&mut self) {
        self.rig.auto = false;
        self.publish(QUEUE, ONE);
        let browser = ConsumeRequest { browse: true, ..consumer(1) };
        self.rig.send(self.reader, ClientCommand::Consume(Box::new(browser)));
        self.reload();
        self.rig.settle_store();
    }

    fn dead_letter(&mut self, request: ConsumeRequest) {
        assert_eq!(self.rig.consume(self.reader, request), ConsumeOutcome::Started);
        assert_eq!(self.rig.consume(self.writer, consumer(1)), ConsumeOutcome::Started);
        self.publish(QUEUE, ONE);
        self.reload();
        let unwanted = self.rig.deliveries(self.writer).remove(0);
        self.rig.reject(self.writer, unwanted.id.unwrap(), false);
    }

    fn will(&mut self) {
        self.rig.subscribe(self.reader, "#", ONE);
        let last_words = Will { payload: PAYLOAD.as_bytes().into(), ..will("secret/a", 0) };
        let device =
            self.rig.login_with(Some("bob"), "device", false, |request| request.will = Some(last_words));
        self.reload();
        self.rig.lose(device);
    }

    fn committed(&mut self) {
        let transaction = TransactionId(1);
        self.rig.subscribe(self.reader, "#", ONE);
        self.rig.begin(self.writer, transaction);
        self.rig.act_publish(self.writer, transaction, "secret/a", PAYLOAD);
        self.reload();
        assert_eq!(self.rig.commit_transaction(self.writer, transaction), TransactOutcome::Done);
    }

    fn unpacked(&mut self) {
        self.rig.subscribe(self.reader, "#", ONE);
        self.reload();
        let mut writer = Writer::new(&PackHead::default());
        writer
            .push(&MessageToPack {
                topic: "secret/a",
                payload: PAYLOAD.as_bytes(),
                qos: ONE,
                ..MessageToPack::default()
            })
            .unwrap();
        let packed = writer.finish(pack::PACK_BYTES_MAX).unwrap().bytes;
        let head = MessageHead { qos: ONE, published: self.rig.now().wall, ..MessageHead::default() };
        let message = Message::new("secret/pack", &packed, head);
        self.rig.send(self.writer, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
    }
}
