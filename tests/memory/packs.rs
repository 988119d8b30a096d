//! What packs make an unpacker keep, several times beyond its limits.

use tidegate_model::Protocol::Mqtt;
use tidegate_model::message::MessageId;
use tidegate_model::pack::{self, MessageToPack, PackHead, Writer};
use tidegate_model::{BrokerConfig, Random};

use crate::packets::{QOS_1, connect, publish};
use crate::rig::Rig;
use crate::{SUBSCRIPTIONS_BYTES, assert_within, limits};

/// Sends a pack for each of so many sites, whose topics begin with `parent`.
fn unpacker_after(parent: &str, sites: usize, mut pack: impl FnMut(&str) -> Vec<u8>) -> Rig {
    let mut rig = Rig::new(&limits());
    rig.hub
        .broker_mut()
        .set_unpack(&BrokerConfig { unpack: vec!["+/+/pack".into()], ..BrokerConfig::default() });
    let conn = rig.open(Mqtt, &connect("gateway", &[])).expect("there is room");
    for site in 0..sites {
        let bytes = pack(&format!("{parent}/{site}/a"));
        assert!(rig.send(conn, &publish(QOS_1, 1, &format!("{parent}/{site}/pack"), &[], &bytes)));
    }
    rig
}

#[test]
#[ignore = "slow"]
fn notes_of_what_was_seen_stay_within_their_part() {
    let mut random = Random::for_test("notes of packs");
    let head = PackHead { queue: "q".repeat(pack::NAME_BYTES_MAX), via: None, ..PackHead::default() };
    let rig = unpacker_after("sites", 1_500, |topic| {
        let mut writer = Writer::new(&head);
        for _ in 0..32 {
            let id = Some(MessageId { run: random.number(), number: 1 });
            // A deletion is taken without a subscriber, and leaves nothing but its note.
            writer
                .push(&MessageToPack { topic, id, retain: true, ..MessageToPack::default() })
                .expect("it fits");
        }
        writer.finish(pack::PACK_BYTES_MAX).expect("it fits").bytes
    });
    assert_within(rig, limits().seen_bytes_max() + SUBSCRIPTIONS_BYTES / 8);
}

#[test]
#[ignore = "slow"]
fn incomplete_messages_stay_within_their_part() {
    let payload = Random::for_test("pieces").bytes(100_000);
    let rig = unpacker_after(&"s".repeat(2_000), 1_500, |topic| {
        let item = MessageToPack { topic, payload: &payload, ..MessageToPack::default() };
        pack::write_piece(&PackHead::default(), &item, 0, 0, 3_000).expect("it fits").bytes
    });
    let stats = rig.hub.broker().unpack_stats().expect("it unpacks");
    assert!(stats.incomplete_messages > 500 && stats.refused > 500, "{stats:?}");
    assert_within(
        rig,
        limits().incomplete_index_bytes_max() + limits().piece_cache_bytes_max() + SUBSCRIPTIONS_BYTES / 8,
    );
}
