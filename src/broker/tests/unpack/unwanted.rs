//! Packs of which nobody would get anything, and the time that a pack with receipts was in transit.

use tidegate_model::pack::ReceiptOutcome;

use super::receipts::{head_at, one, taken};
use super::*;
use crate::entry::operate::OperateError;

const WAIT_SECS: u64 = 30;

impl Rig {
    /// An unpacker without subscribers, and the bridge that brings its packs.
    fn without_subscribers(limits: BrokerConfig) -> (Self, ConnId) {
        let mut rig = Self::with(BrokerConfig { unpack_wait_millis: Some(WAIT_SECS * 1000), ..limits });
        let bridge = rig.bridge();
        (rig, bridge)
    }

    fn consumer(&mut self, filter: &str) -> ConnId {
        let consumer = self.transient("consumer");
        self.subscribe(consumer, filter, Qos::AtLeastOnce);
        consumer
    }

    fn is_put_off(&mut self, bridge: ConnId, bytes: &[u8]) -> bool {
        matches!(&self.ask(bridge, bytes)[..], [ReceiptOutcome::NotNow(why)] if why.contains("no subscriber"))
    }
}

/// The first pack of a new stream, as a gateway sends it after `later`.
fn attempt(stream: u64) -> PackHead {
    head_at(stream, 0, true)
}

#[test]
fn the_gateway_keeps_a_pack_until_a_consumer_comes_and_other_sites_go_on() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    let other = rig.consumer("sites/18/#");
    assert!(rig.is_put_off(bridge, &one(&attempt(1), 1)));
    assert!(rig.failing()[0].reason.contains("sites/17/a"));
    rig.send(
        bridge,
        rig.pack_command("sites/18/pack", &pack_of(&attempt(1), &[item(1, "sites/18/a", b"18")])),
    );
    assert_eq!(rig.receipts(bridge)[0].outcome, taken());
    assert_eq!(rig.drain(other), ["18"]);

    rig.advance_secs(WAIT_SECS - 1);
    assert!(rig.is_put_off(bridge, &one(&attempt(2), 1)));
    let consumer = rig.consumer("sites/#");
    assert_eq!(rig.ask(bridge, &one(&attempt(3), 1)), [taken()]);
    assert_eq!((rig.drain(consumer), rig.failing()), (texts(1..=1), vec![]));

    rig.lose(consumer);
    rig.advance_secs(2);
    assert!(rig.is_put_off(bridge, &one(&attempt(4), 2)), "the next absence has a wait of its own");
}

#[test]
fn after_the_wait_packs_are_dead_letters_that_stay_until_a_move_finds_a_consumer() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    assert!(rig.is_put_off(bridge, &one(&attempt(1), 1)));
    rig.advance_secs(WAIT_SECS);
    assert_eq!(rig.ask(bridge, &one(&attempt(2), 1)), [taken()]);
    assert_eq!(rig.ask(bridge, &one(&head_at(2, 1, false), 2)), [taken()]);
    assert_eq!(rig.ask(bridge, &one(&attempt(3), 2)), [taken()], "a receipt was lost");
    assert_eq!(rig.failing().len(), 1);

    rig.kill_and_restart(1);
    assert_eq!(rig.retry_dead(), Err(OperateError::UnwantedPack));
    assert_eq!(rig.dead_packs().len(), 3);
    let consumer = rig.consumer("sites/#");
    assert_eq!((rig.retry_dead(), rig.drain(consumer)), (Ok(()), texts(1..=2)));
}

#[test]
fn the_shorter_wait_of_the_two_sides_counts() {
    for (gateway_secs, secs) in [(5, 5), (3_600, WAIT_SECS)] {
        let (mut rig, bridge) = Rig::without_subscribers(limits());
        let pack = |stream| {
            one(&PackHead { subscriber_wait_millis: Some(gateway_secs * 1000), ..attempt(stream) }, 1)
        };
        assert!(rig.is_put_off(bridge, &pack(1)));
        rig.advance_secs(secs - 1);
        assert!(rig.is_put_off(bridge, &pack(2)));
        rig.advance_secs(1);
        assert_eq!(rig.ask(bridge, &pack(3)), [taken()]);
        assert_eq!(rig.ask(bridge, &one(&head_at(3, 1, false), 2)), [taken()], "the wait stays over");
    }
}

#[test]
fn a_pack_is_taken_if_all_its_messages_are_retained_or_dropped_anyway() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    let value = MessageToPack { retain: true, ..item(1, "sites/17/state", b"on") };
    let replaced = item(MessageId::RESENT_ABOVE + 1, "sites/17/state", b"off");
    assert_eq!(rig.ask(bridge, &pack_of(&attempt(1), &[value])), [taken()]);
    assert_eq!(rig.ask(bridge, &pack_of(&attempt(2), &[value, replaced])), [taken()]);
    assert_eq!(rig.ask(bridge, &Writer::new(&attempt(3)).finish_whole()), [taken()]);
    assert!(rig.is_put_off(bridge, &pack_of(&attempt(4), &[value, item(3, "sites/17/a", b"3")])));
}

#[test]
fn a_retained_value_confirms_the_rest_of_its_pack_only_if_somebody_subscribes_to_it() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    let items =
        [MessageToPack { retain: true, ..item(1, "sites/17/state", b"on") }, item(2, "sites/17/a", b"2")];
    assert!(rig.is_put_off(bridge, &pack_of(&attempt(1), &items)));
    assert!(rig.failing()[0].reason.contains("sites/17/a"));
    let consumer = rig.consumer("sites/17/state");
    assert_eq!(rig.ask(bridge, &pack_of(&attempt(2), &items)), [taken()]);
    assert_eq!(rig.drain(consumer), ["on"]);
}

#[test]
fn the_retained_values_of_a_dead_letter_take_effect_and_its_retry_replaces_no_newer_one() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    let items =
        [MessageToPack { retain: true, ..item(1, "sites/17/state", b"on") }, item(2, "sites/17/a", b"2")];
    assert!(rig.is_put_off(bridge, &pack_of(&attempt(1), &items)));
    rig.advance_secs(WAIT_SECS);
    assert_eq!(rig.ask(bridge, &pack_of(&attempt(2), &items)), [taken()]);
    let consumer = rig.consumer("sites/#");
    assert_eq!(rig.drain(consumer), ["on"]);

    let newer = MessageToPack { retain: true, ..item(3, "sites/17/state", b"off") };
    assert_eq!(rig.ask(bridge, &pack_of(&attempt(3), &[newer])), [taken()]);
    assert_eq!(rig.retry_dead(), Ok(()));
    assert_eq!(rig.drain(consumer), ["off", "2"]);
}

#[test]
fn without_receipts_a_pack_is_a_dead_letter_at_once() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    let gateway = rig.transient("gateway");
    assert_eq!(rig.send_pack(bridge, &numbered("dc", 1..=2)), [ACCEPTED]);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", [3])), [ACCEPTED]);
    assert_eq!((rig.dead_packs().len(), rig.failing().len()), (2, 1));
    let consumer = rig.consumer("sites/#");
    assert_eq!((rig.retry_dead(), rig.drain(consumer), rig.failing()), (Ok(()), texts(1..=3), vec![]));
}

#[test]
fn without_room_for_the_dead_letter_a_gateway_keeps_its_pack_and_a_bridge_holds_none() {
    let (mut rig, bridge) = Rig::without_subscribers(BrokerConfig { named_queues_max: 0, ..limits() });
    let gateway = rig.transient("gateway");
    assert_eq!(rig.send_pack(gateway, &numbered("dc", [1])), [FULL]);
    assert_eq!(
        (rig.send_pack(bridge, &numbered("dc", [1])), rig.unpacked().dropped_packs),
        (vec![ACCEPTED], 1)
    );
    assert!(rig.is_put_off(bridge, &one(&attempt(1), 1)));
    rig.advance_secs(WAIT_SECS);
    let answer = rig.ask(bridge, &one(&attempt(2), 1));
    assert!(matches!(&answer[..], [ReceiptOutcome::NotNow(why)] if why.contains("is full")), "{answer:?}");
}

#[test]
fn all_of_a_large_message_becomes_dead_letters_though_its_consumer_left_only_before_the_last_piece() {
    let (mut rig, bridge) = Rig::without_subscribers(limits());
    let consumer = rig.consumer("sites/#");
    let photo = pieces::photo(600_000);
    let pieces = pieces::pieces(1, &photo, 100_000);
    let (last, others) = pieces.split_last().unwrap();
    for piece in others {
        assert_eq!(rig.send_pack(bridge, piece), [ACCEPTED]);
    }
    rig.lose(consumer);
    assert_eq!(rig.send_pack(bridge, last), [ACCEPTED]);
    assert_eq!(rig.retry_dead(), Err(OperateError::UnwantedPack));
    assert_eq!((rig.dead_packs().len(), rig.unpacked().incomplete_messages), (3, 0));

    let consumer = rig.consumer("sites/#");
    assert_eq!(rig.retry_dead(), Ok(()));
    assert!(rig.photos(consumer) == [photo]);
}

#[test]
fn with_receipts_the_expiry_interval_of_the_pack_gives_the_time_in_transit_and_no_date_does() {
    let (mut rig, _, app) = Rig::datacenter(limits());
    let bridge = rig.bridge();
    let now = rig.now().wall;
    // Without an interval the pack has come over MQTT 3.1.1.
    let cases = [(Some(1_800), vec![60, 600]), (Some(1_700), vec![500]), (None, vec![60, 600])];
    for (stream, (interval_secs, expected)) in (1..).zip(cases) {
        let expiring = |id, secs| MessageToPack { expiry_secs: Some(secs), ..item(id, "sites/17/a", b"x") };
        let head = PackHead { time: Some(Wall(now.0 - 7_200_000)), ..attempt(stream) };
        let bytes = pack_of(&head, &[expiring(2 * stream, 60), expiring(2 * stream + 1, 600)]);
        let expires = interval_secs.map(|secs| now.plus_secs(secs));
        let head = MessageHead { qos: Qos::AtLeastOnce, published: now, expires, ..MessageHead::default() };
        let request = PublishRequest { tag: ReplyTag(1), message: Message::new(TOPIC, &bytes, head) };
        rig.send(bridge, ClientCommand::Publish(request));
        let deliveries = rig.deliveries(app);
        let secs_left = deliveries.iter().map(|it| it.message.expires().unwrap().millis_since(now) / 1000);
        assert_eq!(secs_left.collect::<Vec<_>>(), expected);
    }
}
