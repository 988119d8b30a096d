//! Large messages in pieces.

use tidegate_model::limits::unpack::{INCOMPLETE_EXPIRY_MILLIS, INCOMPLETE_PER_TOPIC_MAX};
use tidegate_model::storage::RowSpace;

use super::*;

const RESTART: PublishOutcome = PublishOutcome::TopicInvalid;

/// Bytes that do not compress.
pub(super) fn photo(len: usize) -> Vec<u8> {
    tidegate_model::Random(1).bytes(len)
}

fn cut(item: &MessageToPack<'_>, crc32: u32, bytes_max: usize) -> Vec<Vec<u8>> {
    let mut pieces = Vec::new();
    let mut offset = 0;
    while offset < item.payload.len() {
        let piece = pack::write_piece(&head("dc"), item, crc32, offset, bytes_max).unwrap();
        offset = piece.end;
        pieces.push(piece.bytes);
    }
    pieces
}

pub(super) fn pieces(number: u64, payload: &[u8], bytes_max: usize) -> Vec<Vec<u8>> {
    cut(&item(number, "sites/17/photo", payload), pack::checksum(payload), bytes_max)
}

impl Rig {
    pub(super) fn photos(&mut self, app: ConnId) -> Vec<Vec<u8>> {
        self.deliveries(app).iter().map(|delivery| delivery.message.payload().to_vec()).collect()
    }

    fn piece_rows(&self) -> usize {
        let is_of_pieces = |(space, key): &&(RowSpace, Box<[u8]>)| {
            *space == RowSpace::Broker && key.starts_with(b"unpack/pieces/")
        };
        self.store.durable.rows.keys().filter(is_of_pieces).count()
    }
}

#[test]
fn a_piece_is_durable_before_it_is_acknowledged_and_the_message_continues_after_a_kill() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let photo = photo(300_000);
    let pieces = pieces(1, &photo, 32 << 10);
    let (last, others) = pieces.split_last().unwrap();
    rig.auto = false;
    for piece in others {
        assert_eq!(rig.send_pack(gateway, piece), []);
    }
    rig.auto = true;
    rig.turn();
    assert_eq!(rig.outcomes(gateway), vec![ACCEPTED; others.len()]);
    let before = rig.unpacked().incomplete_bytes;
    let (gateway, app) = rig.restart_datacenter();
    assert_eq!((rig.unpacked().incomplete_bytes, rig.piece_rows()), (before, 1));
    assert_eq!(rig.send_pack_patiently(gateway, last), 1, "the others are loaded");
    assert_eq!((rig.outcomes(gateway), rig.piece_rows()), (vec![ACCEPTED], 0));
    for piece in &pieces {
        assert_eq!(rig.send_pack(gateway, piece), [ACCEPTED]);
    }
    assert!(rig.photos(app) == [photo] && rig.unpacked().incomplete_messages == 0);
}

#[test]
fn pieces_may_repeat_and_change_their_size_and_an_alarm_passes_between_them() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    let photo = photo(20_000);
    for piece in &pieces(1, &photo, 5_000)[..3] {
        _ = rig.send_pack(gateway, piece);
    }
    rig.send_pack(gateway, &numbered("dc:high", [2]));
    for piece in &pieces(1, &photo, 1_900) {
        assert_eq!(rig.send_pack(gateway, piece), [ACCEPTED]);
    }
    assert!(rig.photos(app) == [b"2".to_vec(), photo]);
    assert_eq!(rig.read, 0, "the cache has served");
}

#[test]
fn pieces_expire_and_their_sender_is_told_to_start_again() {
    let (mut rig, gateway, app) = Rig::datacenter(limits());
    let photo = photo(5_000);
    let pieces = pieces(1, &photo, 2_000);
    rig.send_pack(gateway, &pieces[0]);
    rig.advance_secs(INCOMPLETE_EXPIRY_MILLIS / 1000 - 60);
    assert_eq!(rig.piece_rows(), 1);
    rig.advance_secs(60);
    assert_eq!((rig.piece_rows(), rig.unpacked().incomplete_dropped), (0, 1));
    assert_eq!(rig.send_pack(gateway, &pieces[1]), [RESTART]);
    assert!(rig.dead_packs()[0].1.contains("expired"));
    for piece in &pieces {
        rig.send_pack(gateway, piece);
    }
    assert!(rig.photos(app) == [photo]);
}

#[test]
fn a_wrong_checksum_a_foreign_topic_and_a_message_above_the_limit_publish_nothing() {
    let (mut rig, gateway, app) = Rig::datacenter(BrokerConfig { packet_bytes_max: 6_000, ..limits() });
    let small = photo(3_000);
    let large = photo(6_001);
    let wrong = cut(&item(1, "sites/17/photo", &small), 1, 2_000);
    let outcomes: Vec<_> = wrong.iter().flat_map(|piece| rig.send_pack(gateway, piece)).collect();
    assert_eq!(outcomes.last(), Some(&RESTART));
    let bridge = rig.bridge();
    rig.send_pack(bridge, &cut(&item(2, "sites/18/photo", &small), pack::checksum(&small), 2_000)[0]);
    rig.send_pack(bridge, &pieces(3, &large, 2_000)[0]);
    assert_eq!(rig.send_pack(gateway, &pieces(3, &large, 2_000)[0]), [ACCEPTED], "it stops no queue");
    let letters = rig.dead_packs();
    for (at, said) in ["checksum", "not below sites/17/", "limits.packet_max"].into_iter().enumerate() {
        assert!(letters[at].1.contains(said), "{}", letters[at].1);
    }
    assert!(rig.photos(app).is_empty() && rig.piece_rows() == 0);
}

#[test]
fn incomplete_messages_are_bounded_and_a_full_disk_refuses_pieces() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let photo = photo(3_000);
    for number in 1..=20 {
        _ = rig.send_pack(gateway, &pieces(number, &photo, 1_000)[0]);
    }
    assert_eq!((rig.piece_rows(), rig.unpacked().incomplete_dropped), (INCOMPLETE_PER_TOPIC_MAX, 4));
    rig.fill_disk(100);
    assert_eq!(rig.send_pack(gateway, &pieces(20, &photo, 1_000)[1]), [FULL]);
}

#[test]
fn pieces_that_an_earlier_release_has_deleted_are_asked_for_again() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let pieces = pieces(1, &photo(5_000), 2_000);
    rig.send_pack(gateway, &pieces[0]);
    rig.store.durable.queues.pop_last();
    let (gateway, _) = rig.restart_datacenter();
    assert_eq!((rig.send_pack(gateway, &pieces[1]), rig.piece_rows()), (vec![RESTART], 0));
}

#[test]
fn pieces_do_not_expire_while_the_last_one_waits_for_room() {
    let (mut rig, gateway, app) = Rig::datacenter(with_small_queue(Overflow::Reject, "app"));
    rig.send_pack(gateway, &numbered("dc", 2..=3));
    let photo = photo(5_000);
    let pieces = pieces(1, &photo, 2_000);
    let (last, others) = pieces.split_last().unwrap();
    for piece in others {
        assert_eq!(rig.send_pack(gateway, piece), [ACCEPTED]);
    }
    for _ in 0..3 {
        assert_eq!(rig.send_pack(gateway, last), [FULL]);
        rig.advance_secs(INCOMPLETE_EXPIRY_MILLIS / 2000);
    }
    assert_eq!(rig.drain(app), texts(2..=3));
    assert_eq!(rig.send_pack(gateway, last), [ACCEPTED]);
    assert!(rig.photos(app) == [photo]);
}

#[test]
fn a_message_that_has_lost_a_stored_piece_is_asked_for_again() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let photo = photo(5_000);
    let pieces = pieces(1, &photo, 2_000);
    for piece in &pieces[..2] {
        rig.send_pack(gateway, piece);
    }
    rig.store.durable.queues.values_mut().next_back().unwrap().entries.pop_first();

    let (gateway, app) = rig.restart_datacenter();
    assert_eq!((rig.send_pack(gateway, &pieces[2]), rig.piece_rows()), (vec![RESTART], 0));
    for piece in &pieces {
        assert_eq!(rig.send_pack(gateway, piece), [ACCEPTED]);
    }
    assert!(rig.photos(app) == [photo]);
}

#[test]
fn a_message_whose_pieces_are_not_all_read_back_is_asked_for_again() {
    let (mut rig, gateway, _) = Rig::datacenter(limits());
    let photo = Vec::from_iter((0..5_000u16).flat_map(u16::to_le_bytes));
    let pieces = pieces(1, &photo, 2_000);
    let (last, others) = pieces.split_last().unwrap();
    for piece in others {
        assert_eq!(rig.send_pack(gateway, piece), [ACCEPTED]);
    }
    let (gateway, app) = rig.restart_datacenter();
    rig.store.applied.queues.values_mut().next_back().unwrap().entries.pop_first();

    assert_eq!(rig.send_pack_patiently(gateway, last), 1, "the others are loaded");
    assert_eq!((rig.outcomes(gateway), rig.piece_rows()), (vec![RESTART], 0));
    for piece in &pieces {
        assert_eq!(rig.send_pack(gateway, piece), [ACCEPTED]);
    }
    assert!(rig.photos(app) == [photo]);
}
