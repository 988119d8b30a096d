//! Packs: what comes out, what is dropped as seen, rights, full destinations, and pieces.

mod isolation;
mod pieces;
mod receipts;
mod unwanted;

use std::ops::RangeInclusive;
use std::sync::Arc;

use tidegate_access::RuleSet;
use tidegate_access::policy::AccessRules;
use tidegate_model::bridge::VIA_PROPERTY;
use tidegate_model::limits::QueueRule;
use tidegate_model::message::MessageId;
use tidegate_model::message::dead_letter::{DETAIL, REASON};
use tidegate_model::pack::{self, MessageToPack, PackHead, Writer};
use tidegate_model::status::{FailingSite, UnpackStatus};
use tidegate_model::{Overflow, QueueLimits};

use super::*;
use crate::CommandOutcome;

const TOPIC: &str = "sites/17/pack";
const ACCEPTED: PublishOutcome = PublishOutcome::Accepted;
const FULL: PublishOutcome = PublishOutcome::QuotaExceeded;

fn limits() -> BrokerConfig {
    BrokerConfig { unpack: vec!["sites/+/pack".into(), "+/pack".into()], ..BrokerConfig::default() }
}

fn with_small_queue(overflow: Overflow, client: &str) -> BrokerConfig {
    let small = QueueLimits { messages_max: Some(2), overflow, ..QueueLimits::default() };
    BrokerConfig { queue_rules: vec![QueueRule { client_pattern: client.into(), limits: small }], ..limits() }
}

fn head(queue: &str) -> PackHead {
    PackHead { queue: queue.into(), via: None, ..PackHead::default() }
}

/// The number 0 stands for no id.
fn item<'a>(number: u64, topic: &'a str, payload: &'a [u8]) -> MessageToPack<'a> {
    let id = (number > 0).then_some(MessageId { run: 7, number });
    MessageToPack { topic, payload, qos: Qos::AtLeastOnce, id, ..MessageToPack::default() }
}

fn pack_of(head: &PackHead, items: &[MessageToPack<'_>]) -> Vec<u8> {
    let mut writer = Writer::new(head);
    for item in items {
        writer.push(item).unwrap();
    }
    writer.finish(pack::PACK_BYTES_MAX).filter(|packed| packed.messages == items.len()).unwrap().bytes
}

/// Messages whose payloads are their numbers.
fn numbered(queue: &str, numbers: impl IntoIterator<Item = u64>) -> Vec<u8> {
    let texts: Vec<_> = numbers.into_iter().map(|number| (number, number.to_string())).collect();
    let items: Vec<_> =
        texts.iter().map(|(number, text)| item(*number, "sites/17/a", text.as_bytes())).collect();
    pack_of(&head(queue), &items)
}

fn texts(numbers: RangeInclusive<u64>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

fn property(message: &Message, name: &str) -> Option<String> {
    message.properties()?.user.iter().find(|(known, _)| &**known == name).map(|(_, value)| value.to_string())
}

impl Rig {
    /// A gateway, and a persistent session that gets all sites.
    fn datacenter(limits: BrokerConfig) -> (Self, ConnId, ConnId) {
        let mut rig = Self::with(limits);
        let (app, _) = rig.durable("app");
        rig.subscribe(app, "sites/#", Qos::AtLeastOnce);
        let gateway = rig.transient("gateway");
        (rig, gateway, app)
    }

    fn restart_datacenter(&mut self) -> (ConnId, ConnId) {
        self.kill_and_restart(1);
        (self.transient("gateway"), self.durable("app").0)
    }

    fn bridge(&mut self) -> ConnId {
        self.connect_with("$bridge/central", |request| request.kind = SessionKind::Bridge)
    }

    fn set_acl(&mut self, text: &str) {
        let rules = Some(Arc::new(RuleSet::parse("acl", text, true).unwrap()));
        self.broker.set_access(AccessRules { rules, ..AccessRules::default() }, &[], self.now());
    }

    fn failing(&self) -> Vec<FailingSite> {
        self.broker.unpack_status(self.now()).unwrap().failing
    }

    fn pack_command(&self, topic: &str, bytes: &[u8]) -> ClientCommand {
        let head =
            MessageHead { qos: Qos::AtLeastOnce, published: self.now().wall, ..MessageHead::default() };
        ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message: Message::new(topic, bytes, head) })
    }

    fn outcomes(&mut self, conn: ConnId) -> Vec<PublishOutcome> {
        let outcome = |event| match event {
            ClientEvent::Published { outcome, .. } => Some(outcome),
            _ => None,
        };
        self.heard(conn).into_iter().filter_map(outcome).collect()
    }

    fn send_pack(&mut self, conn: ConnId, bytes: &[u8]) -> Vec<PublishOutcome> {
        self.send(conn, self.pack_command(TOPIC, bytes));
        self.outcomes(conn)
    }

    /// Offers the pack as the hub does: again only when room was made. Returns how often it had to wait.
    fn send_pack_patiently(&mut self, conn: ConnId, bytes: &[u8]) -> usize {
        for waits in 0..1000 {
            let handled =
                self.broker.handle_or_wait(conn, self.pack_command(TOPIC, bytes), false, self.now());
            let room = self.broker.room_made();
            self.turn();
            if handled.not_now().is_none() {
                return waits;
            }
            assert_ne!(self.broker.room_made(), room, "the pack is woken");
        }
        panic!("the pack gets on");
    }

    fn unpacked(&self) -> UnpackStatus {
        self.broker.unpack_stats().unwrap()
    }

    /// The dead letters, each with why it is one.
    fn dead_packs(&self) -> Vec<(Message, String)> {
        let queue = &self.store.durable.queues[&self.queue("$queue/dead-letters").id.unwrap()];
        let explained = |(letter, _): &(Message, _)| {
            assert_eq!(property(letter, REASON).as_deref(), Some("pack"));
            (letter.clone(), property(letter, DETAIL).unwrap())
        };
        queue.entries.values().map(explained).collect()
    }
}

#[test]
fn a_pack_is_replaced_by_its_messages_and_nothing_leaves_before_the_commit() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    let live = rig.transient("live");
    rig.subscribe(live, "#", Qos::AtMostOnce);
    rig.auto = false;
    assert_eq!(rig.send_pack(gateway, &numbered("dc", 1..=90)), []);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", 1..=2)), [], "a repeat waits for the original");
    assert!(rig.heard(app).is_empty() && rig.heard(live).is_empty());
    assert_eq!(rig.store.uncommitted(), 1);
    rig.settle_store();
    assert_eq!(rig.outcomes(gateway), [ACCEPTED; 2]);
    assert_eq!((rig.payloads(app), rig.payloads(live)), (texts(1..=90), texts(1..=90)));
    let UnpackStatus { packs, messages, duplicates, topics, .. } = rig.unpacked();
    assert_eq!((packs, messages, duplicates, topics), (2, 90, 2, 1));
}

#[test]
fn only_what_was_seen_on_the_same_topic_and_queue_is_dropped_after_a_restart_too() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    rig.send_pack(gateway, &numbered("dc", [1, 2, 5]));
    rig.drain(app);
    let (gateway, app) = rig.restart_datacenter();
    assert_eq!(rig.send_pack(gateway, &numbered("dc", [2, 5, 6, 3])), [ACCEPTED]);
    rig.send_pack(gateway, &numbered("dc:high", [1]));
    let other_run =
        MessageToPack { id: Some(MessageId { run: 8, number: 1 }), ..item(0, "sites/17/a", b"run") };
    let without_id = item(0, "sites/17/a", b"no id");
    for _ in 0..2 {
        _ = rig.send_pack(gateway, &pack_of(&head("dc"), &[other_run, without_id]));
    }
    rig.send(
        gateway,
        rig.pack_command("sites/18/pack", &pack_of(&head("dc"), &[item(1, "sites/18/a", b"18")])),
    );
    assert_eq!(rig.drain(app), ["6", "3", "1", "run", "no id", "no id", "18"]);
}

#[test]
fn a_resent_value_comes_out_whatever_is_retained_here_unless_the_gateway_has_a_newer_one() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    let value = |number: u64, payload: &'static str| MessageToPack {
        retain: true,
        ..item(number, "sites/17/state", payload.as_bytes())
    };
    let resent = |number: u64, payload| value(MessageId::RESENT_ABOVE + number, payload);
    let expiring = |number: u64| MessageToPack { expiry_secs: Some(60), ..resent(number, "on") };
    let packs: [&[MessageToPack<'_>]; 8] = [
        &[value(1, "on"), value(2, "on")],
        &[resent(1, "on"), value(3, "off")],
        // The same after a lost acknowledgement. The copy must not replace the newer value.
        &[resent(1, "on"), value(3, "off")],
        &[resent(2, "on")],
        &[expiring(3), expiring(4)],
        &[resent(5, "")],
        &[resent(6, "")],
        // The gateway has had a newer value before it sent this copy.
        &[MessageToPack { retain: false, ..resent(7, "off") }],
    ];
    for items in packs {
        assert_eq!(rig.send_pack(gateway, &pack_of(&head("dc"), items)), [ACCEPTED]);
    }
    assert_eq!(rig.drain(app), ["on", "on", "on", "off", "on", "on", "on", "", ""]);
    assert_eq!(rig.unpacked().duplicates, 3);
}

#[test]
fn a_message_comes_out_as_if_bridged_and_is_never_unpacked_again() {
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig {
        unpack: vec!["sites/+/pack".into(), "sites/+/+/pack".into()],
        ..limits()
    });
    let inner = numbered("dc", [9]);
    let state = MessageToPack { retain: true, expiry_secs: Some(60), ..item(1, "sites/17/state", b"on") };
    let head = PackHead { via: Some("gateway-17".into()), ..head("dc") };
    rig.send_pack(gateway, &pack_of(&head, &[state, item(2, "sites/17/x/pack", &inner)]));
    let [state, nested] = &rig.deliveries(app)[..] else { panic!("two messages") };
    assert_eq!(property(&state.message, VIA_PROPERTY).as_deref(), Some("gateway-17"));
    assert_eq!((state.message.id(), state.message.expires()), (None, Some(rig.now().wall.plus_secs(60))));
    assert_eq!((nested.message.payload(), rig.broker.gauges().retained), (&inner[..], 1));
}

#[test]
fn a_pack_has_no_more_rights_than_its_topic_and_its_publisher() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    rig.set_acl("deny write sites/17/secret\n");
    let topics = ["sites/18/a", "sites/170/a", "$queue/jobs", "$SYS/x", TOPIC, "sites/17/secret"];
    for (number, topic) in (1..).zip(topics) {
        let items = [item(2 * number, topic, b"bad"), item(2 * number + 1, "sites/17/a", b"good")];
        assert_eq!(rig.send_pack(gateway, &pack_of(&head("dc"), &items)), [ACCEPTED]);
    }
    rig.send(gateway, rig.pack_command("/pack", &pack_of(&head("dc"), &[item(1, "/a", b"bad")])));
    assert_eq!(rig.outcomes(gateway), [PublishOutcome::PackRejected], "nothing of it may come out");
    assert_eq!(rig.drain(app), ["good"; 6]);
    let letters = rig.dead_packs();
    for ((letter, why), topic) in letters.iter().zip(topics) {
        assert!(letter.topic() == TOPIC && why.starts_with("1 of 2") && why.contains(topic), "{why}");
    }
    assert!(letters.len() == 6 && rig.failing().iter().any(|site| site.reason.contains("no parent")));
    rig.set_acl("");
    rig.send_pack(gateway, letters[5].0.payload());
    assert_eq!(rig.drain(app), ["bad"], "the dead letter brings the rest");
}

#[test]
fn a_damaged_pack_is_a_dead_letter_before_it_is_acknowledged_and_the_next_one_is_served() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    let whole = numbered("dc", 1..=3);
    rig.auto = false;
    assert_eq!(rig.send_pack(gateway, &whole[..whole.len() - 1]), []);
    rig.auto = true;
    assert_eq!(rig.send_pack(gateway, &whole), [ACCEPTED; 2]);
    assert_eq!(rig.drain(app), texts(1..=3));
    let why = pack::read(&whole[..whole.len() - 1]).err().unwrap().to_string();
    assert_eq!(rig.dead_packs().into_iter().map(|(_, why)| why).collect::<Vec<_>>(), [why]);
}

#[test]
fn a_pack_that_the_dead_letters_cannot_take_is_refused_and_its_messages_come_out_once() {
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig { named_queues_max: 0, ..limits() });
    let bytes = pack_of(&head("dc"), &[item(0, "sites/17/a", b"good"), item(0, "other", b"bad")]);
    for _ in 0..2 {
        assert_eq!(rig.send_pack(gateway, &bytes), [FULL]);
    }
    assert_eq!(rig.drain(app), ["good"]);
}

#[test]
fn a_full_destination_refuses_the_whole_pack_and_no_later_one_of_its_queue_overtakes_it() {
    let (mut rig, gateway, app) = Rig::datacenter(with_small_queue(Overflow::Reject, "app"));
    assert_eq!(rig.send_pack(gateway, &numbered("dc", 1..=3)), [ACCEPTED]);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", 4..=5)), [FULL]);
    assert_eq!(rig.drain(app), texts(1..=3));
    assert_eq!(rig.send_pack(gateway, &numbered("dc", [6])), [FULL]);
    assert_eq!(rig.send_pack(gateway, &numbered("dc:high", [9])), [ACCEPTED]);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", 4..=6)), [ACCEPTED]);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", [7])), [FULL]);
    assert_eq!(rig.drain(app), ["9", "4", "5", "6"]);
    rig.advance_secs(60);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", [8])), [ACCEPTED], "7 has expired at the gateway");
    assert_eq!(rig.unpacked().refused, 3);
}

#[test]
fn a_pack_waits_for_a_queue_that_blocks() {
    let (mut rig, gateway, app) = Rig::datacenter(with_small_queue(Overflow::Block, "app"));
    rig.send_pack(gateway, &numbered("dc", 1..=2));
    let next = numbered("dc", [3]);
    let handled = rig.broker.handle_or_wait(gateway, rig.pack_command(TOPIC, &next), false, rig.now());
    assert!(matches!(handled, CommandOutcome::NotNow(_)));
    assert_eq!(rig.drain(app), texts(1..=2));
    assert_eq!((rig.send_pack_patiently(gateway, &next), rig.drain(app)), (0, texts(3..=3)));
}

#[test]
fn a_bridge_takes_back_what_it_brought_in_a_pack_and_a_client_with_no_local_does_not() {
    let mut rig = Rig::with(with_small_queue(Overflow::Reject, "$bridge/*"));
    rig.broker.bridge_services_mut().set_gateway("unpacker");
    let bridge = rig.bridge();
    let gateway = rig.transient("gateway");
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, no_local: true, ..SubscribeOptions::default() };
    for conn in [bridge, gateway] {
        rig.subscribe_with(conn, "sites/#", options, None);
    }
    let head = PackHead { via: Some("unpacker".into()), ..head("dc") };
    rig.send(gateway, rig.pack_command(TOPIC, &numbered("dc", [1])));
    rig.send(bridge, rig.pack_command(TOPIC, &pack_of(&head, &[item(2, "sites/17/a", b"2")])));
    assert_eq!(rig.payloads(gateway), ["2"]);
    let taken = rig.deliveries(bridge);
    assert_eq!(taken.iter().map(payload).collect::<Vec<_>>(), ["1", "2"]);
    assert_eq!(property(&taken[1].message, VIA_PROPERTY), None);
    assert_eq!(rig.send_pack(bridge, &numbered("dc", [3])), [FULL], "its own queue counts");
}

#[test]
fn a_pack_that_takes_much_memory_comes_out_in_steps_even_without_ids_and_without_a_write() {
    let texts = texts(1..=2000);
    let items: Vec<_> = texts.iter().map(|text| item(0, "sites/17/a", text.as_bytes())).collect();
    // With the second filter the subscriber gets none of them, but the one message before.
    let items = [&[item(0, "sites/17/first", b"first")], &items[..]].concat();
    for (filter, count) in [("#", 2001), ("sites/17/first", 1)] {
        let mut rig = Rig::with(BrokerConfig { store_queue_bytes_max: 64 << 10, ..limits() });
        let gateway = rig.transient("gateway");
        let live = rig.transient("live");
        rig.subscribe(live, filter, Qos::AtMostOnce);
        assert!(rig.send_pack_patiently(gateway, &pack_of(&head("dc"), &items)) > 1);
        assert_eq!((rig.outcomes(gateway), rig.unpacked().messages), (vec![ACCEPTED], 2001));
        assert_eq!(rig.payloads(live)[1..], texts[..count - 1]);
    }
}

#[test]
fn packs_wait_while_the_disk_is_behind() {
    let (mut rig, gateway, _) = Rig::datacenter(BrokerConfig { store_queue_bytes_max: 64 << 10, ..limits() });
    rig.auto = false;
    let waits_at = (0..100).find(|n| {
        let command = rig.pack_command(TOPIC, &numbered("dc", n * 50 + 1..=n * 50 + 50));
        let handled = rig.broker.handle_or_wait(gateway, command, false, rig.now());
        rig.turn();
        handled.not_now().is_some()
    });
    assert!(waits_at.is_some_and(|n| (2..20).contains(&n)), "{waits_at:?}");
    let room = rig.broker.room_made();
    rig.settle_store();
    assert_ne!(rig.broker.room_made(), room);
}

#[test]
fn filters_change_while_the_broker_runs() {
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig::default());
    rig.send_pack(gateway, &numbered("dc", [1]));
    assert_eq!((rig.deliveries(app)[0].message.topic(), rig.broker.unpack_stats()), (TOPIC, None));
    rig.broker.set_unpack(&limits());
    rig.send_pack(gateway, &numbered("dc", [1]));
    assert_eq!(rig.payloads(app), ["1"]);
}

#[test]
fn packs_that_cannot_wait_are_refused_while_the_disk_is_behind() {
    let (mut rig, gateway, app) =
        Rig::datacenter(BrokerConfig { store_queue_bytes_max: 64 << 10, ..limits() });
    rig.auto = false;
    let mut outcomes = Vec::new();
    for n in 0..20 {
        outcomes.extend(rig.send_pack(gateway, &numbered("dc", n * 50 + 1..=n * 50 + 50)));
    }
    rig.auto = true;
    rig.turn();
    outcomes.extend(rig.outcomes(gateway));

    assert!(outcomes.contains(&FULL), "{outcomes:?}");
    let accepted = outcomes.iter().take_while(|outcome| **outcome == ACCEPTED).count();
    assert_eq!(rig.drain(app), texts(1..=50 * accepted as u64));
}

#[test]
fn a_damaged_pack_waits_while_the_disk_is_behind_and_then_is_one_dead_letter() {
    let (mut rig, gateway, _) = Rig::datacenter(BrokerConfig { store_queue_bytes_max: 64 << 10, ..limits() });
    let waits = |rig: &mut Rig, bytes: &[u8]| {
        let handled = rig.broker.handle_or_wait(gateway, rig.pack_command(TOPIC, bytes), false, rig.now());
        rig.turn();
        handled.not_now().is_some()
    };
    let whole = numbered("other", 1..=3);
    let damaged = &whole[..whole.len() - 1];
    rig.auto = false;
    assert!((0..20).any(|n| waits(&mut rig, &numbered("dc", n * 50 + 1..=n * 50 + 50))));
    assert!(waits(&mut rig, damaged));

    rig.auto = true;
    rig.turn();
    assert!(!waits(&mut rig, damaged));
    assert_eq!(rig.dead_packs().len(), 1);
}

#[test]
fn a_message_above_a_queues_bytes_max_joins_once_the_queue_is_within_its_limits() {
    let small = QueueLimits { bytes_max: Some(1000), ..QueueLimits::default() };
    let queue_rules = vec![QueueRule { client_pattern: "app".into(), limits: small }];
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig { queue_rules, ..limits() });
    let [first, second] = [1, 2].map(|n| pack_of(&head("q"), &[item(n, "sites/17/a", &[b'x'; 5000])]));

    assert_eq!(rig.send_pack(gateway, &first), [ACCEPTED]);
    assert_eq!(rig.send_pack(gateway, &second), [FULL]);
    assert_eq!(rig.drain(app).len(), 1);
    assert_eq!(rig.send_pack(gateway, &second), [ACCEPTED]);
    assert_eq!(rig.drain(app).len(), 1);
}

#[test]
fn a_pack_cannot_publish_a_delivery_report() {
    let rule = tidegate_model::delivery_report::DeliveryReportRule {
        filter: "a".into(),
        topic: "sites/17/reports".into(),
    };
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig { delivery_reports: vec![rule], ..limits() });
    let items = [item(1, "sites/17/reports/delivered", b"made up"), item(2, "sites/17/a", b"reading")];
    rig.send(gateway, rig.pack_command(TOPIC, &pack_of(&head("q"), &items)));
    assert_eq!(rig.drain(app), ["reading"]);
    assert!(rig.failing()[0].reason.contains("reserved for delivery reports"), "{:?}", rig.failing());
}
