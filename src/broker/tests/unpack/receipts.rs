//! Packs that ask for a receipt.

use tidegate_model::pack::{PackSequence, Receipt, ReceiptOutcome};

use super::*;

const RECEIPTS: &str = "sites/17/pack/receipt";

pub(super) fn taken() -> ReceiptOutcome {
    ReceiptOutcome::Taken(Vec::new())
}

pub(super) fn head_at(stream: u64, number: u64, first: bool) -> PackHead {
    PackHead { sequence: Some(PackSequence { stream, number, first, last: false }), ..head("dc") }
}

/// One message, whose payload is its id.
pub(super) fn one(head: &PackHead, id: u64) -> Vec<u8> {
    pack_of(head, &[item(id, "sites/17/a", id.to_string().as_bytes())])
}

impl Rig {
    /// What the bridge is to send since the last call. Its packs were all acknowledged.
    pub(super) fn receipts(&mut self, bridge: ConnId) -> Vec<Receipt> {
        let receipt = |event| match event {
            ClientEvent::PackReceipt(message) => Receipt::decode(message.payload()),
            ClientEvent::Published { outcome, .. } if outcome != ACCEPTED => panic!("{outcome:?}"),
            _ => None,
        };
        self.heard(bridge).into_iter().filter_map(receipt).collect()
    }

    pub(super) fn ask(&mut self, bridge: ConnId, bytes: &[u8]) -> Vec<ReceiptOutcome> {
        self.send(bridge, self.pack_command(TOPIC, bytes));
        self.receipts(bridge).into_iter().map(|receipt| receipt.outcome).collect()
    }
}

#[test]
fn a_pack_is_taken_if_it_is_first_or_next_and_each_gets_one_receipt_after_the_commit() {
    let (mut rig, _, app) = Rig::datacenter(limits());
    let bridge = rig.bridge();
    rig.auto = false;
    assert_eq!(rig.ask(bridge, &one(&head_at(5, 0, true), 1)), []);
    assert_eq!(rig.ask(bridge, &one(&head_at(6, 0, true), 1)), [], "a duplicate waits for the original");
    rig.auto = true;
    rig.settle_store();
    let expected = [5, 6].map(|stream| Receipt { stream, number: 0, outcome: taken() });
    assert_eq!(rig.receipts(bridge), expected);

    assert_eq!(rig.ask(bridge, &one(&head_at(6, 2, false), 3)), [ReceiptOutcome::OutOfSequence]);
    assert_eq!(rig.ask(bridge, &one(&head_at(6, 1, false), 2)), [taken()]);
    assert_eq!(rig.ask(bridge, &one(&head_at(6, 1, true), 9)), [], "a repeated number");
    assert_eq!(rig.ask(bridge, &one(&head_at(6, 7, true), 3)), [taken()]);
    assert_eq!(rig.drain(app), texts(1..=3));

    rig.restart_datacenter();
    let bridge = rig.bridge();
    assert_eq!(rig.ask(bridge, &one(&head_at(6, 8, false), 4)), [ReceiptOutcome::OutOfSequence]);
}

#[test]
fn a_site_whose_destination_is_full_is_told_so_and_named_while_the_others_go_on() {
    let mut rig = Rig::with(with_small_queue(Overflow::Block, "app"));
    let app = rig.durable("app").0;
    let bridge = rig.bridge();
    rig.subscribe(app, "sites/17/#", Qos::AtLeastOnce);
    for n in 0..2 {
        assert_eq!(rig.ask(bridge, &one(&head_at(1, n, n == 0), n + 1)), [taken()]);
    }
    let answer = rig.ask(bridge, &one(&head_at(1, 2, false), 3));
    assert!(
        matches!(&answer[..], [ReceiptOutcome::NotNow(why)] if why.contains("app is full")),
        "{answer:?}"
    );
    let live = rig.transient("live");
    rig.subscribe(live, "sites/18/#", Qos::AtMostOnce);
    let other = pack_of(&head_at(1, 0, true), &[item(1, "sites/18/a", b"")]);
    rig.send(bridge, rig.pack_command("sites/18/pack", &other));
    assert_eq!(rig.receipts(bridge)[0].outcome, taken());
    assert_eq!(rig.drain(app), texts(1..=2));
    assert_eq!(rig.ask(bridge, &one(&head_at(1, 3, false), 4)), [ReceiptOutcome::OutOfSequence]);

    let high = PackHead { queue: "dc:high".into(), ..head_at(2, 0, true) };
    assert_eq!(rig.ask(bridge, &one(&high, 9)), [taken()]);
    assert_eq!(rig.failing().iter().map(|site| &*site.topic).collect::<Vec<_>>(), [TOPIC]);
    assert_eq!(rig.ask(bridge, &one(&head_at(3, 0, true), 3)), [taken()]);
    assert_eq!((rig.drain(app), rig.failing()), (vec!["9".into(), "3".into()], vec![]));
}

#[test]
fn rejected_messages_are_named_in_the_receipt_and_make_no_dead_letter() {
    let (mut rig, _, app) = Rig::datacenter(limits());
    let bridge = rig.bridge();
    let topics = ["sites/18/a", "sites/17/a", RECEIPTS, "sites/19/b"];
    let items: Vec<_> = (1..).zip(topics).map(|(id, topic)| item(id, topic, b"x")).collect();
    for stream in [1, 2] {
        let answer = rig.ask(bridge, &pack_of(&head_at(stream, 0, true), &items));
        let [ReceiptOutcome::Taken(rejected)] = &answer[..] else { panic!("{answer:?}") };
        let places: Vec<_> = rejected.iter().map(|one| one.messages.clone()).collect();
        assert_eq!(places, [vec![0, 3], vec![2]], "a lost receipt is given again");
    }
    assert_eq!(rig.drain(app), ["x"]);
    assert_eq!((rig.unpacked().dead_letters, rig.unpacked().rejected_messages), (0, 6));
}

#[test]
fn a_piece_without_its_beginning_is_to_start_again_and_one_above_the_limit_is_rejected() {
    let (mut rig, _, _) = Rig::datacenter(BrokerConfig { packet_bytes_max: 6_000, ..limits() });
    let bridge = rig.bridge();
    let piece = |stream, len, offset| {
        let payload = pieces::photo(len);
        let head = head_at(stream, 0, true);
        let item = item(1, "sites/17/photo", &payload);
        pack::write_piece(&head, &item, pack::checksum(&payload), offset, 2_000).unwrap().bytes
    };
    assert_eq!(rig.ask(bridge, &piece(1, 5_000, 1_000)), [ReceiptOutcome::StartAgain]);
    assert_eq!(rig.ask(bridge, &piece(2, 5_000, 0)), [taken()]);
    let answer = rig.ask(bridge, &piece(3, 6_001, 0));
    assert!(
        matches!(&answer[..], [ReceiptOutcome::Taken(all)] if all[0].reason.contains("limits.packet_max"))
    );
    assert_eq!(rig.unpacked().dead_letters, 0);
}

#[test]
fn a_connected_gateway_gets_its_receipt_after_the_commit_no_bridge_does_and_no_client_can_publish_one() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let bridge = rig.bridge();
    rig.subscribe(bridge, "sites/#", Qos::AtLeastOnce);
    rig.subscribe(gateway, RECEIPTS, Qos::AtMostOnce);
    rig.auto = false;
    rig.send(gateway, rig.pack_command(TOPIC, &one(&head_at(1, 0, true), 1)));
    assert!(rig.heard(gateway).is_empty());
    rig.auto = true;
    rig.settle_store();
    let receipts: Vec<_> =
        rig.deliveries(gateway).iter().map(|it| Receipt::decode(it.message.payload())).collect();
    assert_eq!(receipts, [Some(Receipt { stream: 1, number: 0, outcome: taken() })]);
    assert_eq!(rig.payloads(bridge), ["1"]);

    let device = rig.transient("device");
    rig.publish(device, RECEIPTS, "{}", Qos::AtLeastOnce, 1);
    rig.publish(device, "sites/17/a\r", "{}", Qos::AtLeastOnce, 2);
    assert_eq!(rig.outcomes(device), [PublishOutcome::TopicInvalid; 2]);
    let forger = rig.connect_with("forger", |request| request.will = Some(will(RECEIPTS, 0)));
    rig.lose(forger);
    assert!(rig.heard(gateway).is_empty());
}
