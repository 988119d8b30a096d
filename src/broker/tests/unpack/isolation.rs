//! What one site sends does not stop the others; and dead packs can be retried.

use tidegate_model::Properties;

use super::*;
use crate::entry::operate::OperateError;

impl Rig {
    /// `tidegate queue move dead-letters`.
    pub(super) fn retry_dead(&mut self) -> Result<(), OperateError> {
        self.move_all("dead-letters", None).map(drop)
    }
}

#[test]
fn a_value_that_cannot_be_retained_comes_out_and_so_does_its_resent_deletion_after_a_restart() {
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig { retained_bytes_max: 1_000, ..limits() });
    let large = "x".repeat(2_000);
    let value = |id, payload| MessageToPack { retain: true, ..item(id, "sites/17/state", payload) };
    let values = [value(1, b"small"), value(2, large.as_bytes())];
    assert_eq!(rig.send_pack(gateway, &pack_of(&head("dc"), &values)), [ACCEPTED]);
    assert_eq!(rig.drain(app), ["small", &large]);
    assert_eq!((rig.unpacked().not_retained, rig.broker.gauges().retained), (1, 0), "none is outdated");
    let (gateway, app) = rig.restart_datacenter();
    rig.send_pack(gateway, &pack_of(&head("dc"), &[value(MessageId::RESENT_ABOVE + 1, b"")]));
    assert_eq!(rig.drain(app), [""]);
}

#[test]
fn texts_that_other_brokers_disconnect_at_reach_no_bridge() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    let properties = Properties { user: vec![("note".into(), "a\nb".into())], ..Properties::default() };
    let odd = |id| MessageToPack { properties: Some(&properties), ..item(id, "sites/17/a", b"property") };
    let topics =
        ["sites/17/a\r", "sites/17/\u{85}", "sites/17/\u{fdd0}", "sites/17/\u{1ffff}", "sites/17/ü €"];
    let mut items: Vec<_> = (1..).zip(topics).map(|(id, topic)| item(id, topic, b"topic")).collect();
    items.push(odd(8));
    rig.send_pack(gateway, &pack_of(&head("dc"), &items));
    assert_eq!(rig.drain(app), ["topic", "property"]);
    let bridge = rig.bridge();
    rig.subscribe(bridge, "sites/#", Qos::AtLeastOnce);
    assert_eq!(rig.send_pack(gateway, &pack_of(&head("dc"), &[odd(9)])), [PublishOutcome::PackRejected]);
    assert!(rig.deliveries(bridge).is_empty());
}

#[test]
fn dead_packs_never_take_the_reserve_and_a_bridge_does_not_hold_a_damaged_one() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let bridge = rig.bridge();
    let letters = rig.transient("letters");
    rig.subscribe(letters, "$queue/dead-letters", Qos::AtLeastOnce);
    rig.fill_disk(100);
    assert_eq!(rig.send_pack(gateway, b"damaged"), [FULL]);
    assert_eq!(rig.send_pack(bridge, b"damaged"), [ACCEPTED]);
    let forbidden = pack_of(&head("dc"), &[item(1, "sites/18/a", b"")]);
    assert_eq!(rig.send_pack(bridge, &forbidden), [FULL], "nobody else has its messages");
    assert_eq!((rig.unpacked().dead_letters, rig.unpacked().dropped_packs), (0, 1));
}

#[test]
fn with_receipts_only_a_bridge_holds_no_pack() {
    let small = with_small_queue(Overflow::Reject, "app");
    let (mut rig, gateway, app) =
        Rig::datacenter(BrokerConfig { unpack_receipts_only: limits().unpack, named_queues_max: 0, ..small });
    let bridge = rig.bridge();
    let forbidden = pack_of(&head("dc"), &[item(9, "sites/18/a", b"")]);
    for pack in [forbidden, numbered("dc", 1..=3), numbered("dc", 4..=5)] {
        assert_eq!(rig.send_pack(bridge, &pack), [ACCEPTED]);
    }
    assert_eq!(rig.unpacked().dropped_packs, 2);
    assert_eq!(rig.send_pack(gateway, &numbered("dc", 4..=5)), [FULL], "a client keeps its pack");
    assert_eq!(rig.drain(app), texts(1..=3));
}

#[test]
fn a_move_unpacks_dead_packs_under_the_present_acl_of_their_publisher() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    rig.set_acl("deny write sites/17/secret\n");
    let items = [item(1, "sites/17/a", b"good"), item(2, "sites/17/secret", b"secret")];
    rig.send_pack(gateway, &pack_of(&head("dc"), &items));
    assert_eq!((rig.retry_dead(), rig.drain(app)), (Err(OperateError::BadPack), vec!["good".into()]));
    rig.lose(gateway);
    assert_eq!(rig.retry_dead(), Err(OperateError::PublisherOffline));
    rig.set_acl("");
    rig.transient("gateway");
    assert_eq!((rig.retry_dead(), rig.drain(app)), (Ok(()), vec!["secret".into()]));
}

#[test]
fn a_move_joins_dead_pieces_once_the_limit_is_raised() {
    let (mut rig, _, _) = Rig::datacenter(BrokerConfig { packet_bytes_max: 6_000, ..limits() });
    let bridge = rig.bridge();
    let photo = pieces::photo(9_000);
    for it in &pieces::pieces(1, &photo, 2_000) {
        assert_eq!(rig.send_pack(bridge, it), [ACCEPTED]);
    }
    rig.limits.packet_bytes_max = 9_000;
    let (_, app) = rig.restart_datacenter();
    assert_eq!(rig.retry_dead(), Ok(()));
    assert!(rig.photos(app) == [photo] && rig.dead_packs().is_empty());
}
