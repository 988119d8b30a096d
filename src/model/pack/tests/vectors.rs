//! Version 1 is frozen: these files never change. The `gzip` program compressed them.

use std::io::Read as _;

use crate::message::{MessageId, Properties, Qos};
use crate::pack::*;
use crate::time::Wall;

pub(super) const MESSAGES: &str = include_str!("../../../../tests/data/packs/messages.jsonl");
const MESSAGES_PACK: &[u8] = include_bytes!("../../../../tests/data/packs/messages.jsonl.gz");
const PIECE_PACKS: [&[u8]; 2] = [
    include_bytes!("../../../../tests/data/packs/piece-1.jsonl.gz"),
    include_bytes!("../../../../tests/data/packs/piece-2.jsonl.gz"),
];

fn inflated(bytes: &[u8]) -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(bytes).read_to_string(&mut text).unwrap();
    text
}

fn all_properties() -> Properties {
    Properties {
        payload_is_bytes: true,
        content_type: Some("image/png".into()),
        response_topic: Some("sites/17/answers".into()),
        correlation_data: Some([0, 1].into()),
        user: [("unit", "°C"), ("unit", "")].map(|(name, value)| (name.into(), value.into())).into(),
        ..Properties::default()
    }
}

#[test]
fn the_vector_of_messages_is_read_and_written_as_ever() {
    let properties = all_properties();
    let id = MessageId::parse;
    let at = |ms: u64| Some(Wall(1_798_104_902_000 + ms));
    let text = Properties { payload_is_text: true, ..Properties::default() };
    let plain = MessageToPack {
        topic: "sites/17/a",
        payload: b"21.5",
        qos: Qos::AtLeastOnce,
        ..MessageToPack::default()
    };
    let expected = [
        MessageToPack { id: id("4xq0m7c2ktb9e-1207"), time: at(7), ..plain },
        MessageToPack {
            id: id("4xq0m7c2ktb9e-1208"),
            time: at(105),
            payload: "{\"ü\":\n1}".as_bytes(),
            ..plain
        },
        MessageToPack {
            id: id("4xq0m7c2ktb9e-1211"),
            time: at(102),
            qos: Qos::AtMostOnce,
            retain: true,
            expiry_secs: Some(60),
            properties: Some(&properties),
            topic: "sites/17/b",
            payload: b"\xff\0",
        },
        MessageToPack { retain: true, payload: b"", ..plain },
        MessageToPack { time: at(102), qos: Qos::ExactlyOnce, properties: Some(&text), ..plain },
        MessageToPack { id: id("0000000000001-1"), ..plain },
    ];
    let head =
        PackHead { queue: "datacenter:high".into(), via: Some("gateway-17".into()), ..PackHead::default() };
    let pack = read(MESSAGES_PACK).unwrap();
    assert_eq!(pack.head, head);
    assert_eq!(pack.entries.iter().map(UnpackedMessage::as_item).collect::<Vec<_>>(), expected);

    let mut writer = Writer::new(&head);
    for item in &expected {
        writer.push(item).unwrap();
    }
    assert_eq!(inflated(&writer.finish(usize::MAX).unwrap().bytes), MESSAGES);
    assert_eq!(inflated(MESSAGES_PACK), MESSAGES);
}

#[test]
fn the_vectors_of_pieces_are_read_and_written_as_ever() {
    let [first, last] = PIECE_PACKS.map(|bytes| read(bytes).unwrap());
    let payload = [&first.entries[0].payload[..], &last.entries[0].payload].concat();
    assert_eq!(payload, b"\x89PNG and so on");
    let crc32 = checksum(&payload);
    assert_eq!([first.piece, last.piece], [0, 4].map(|offset| Some(Piece { offset, size: 14, crc32 })));
    assert_eq!(last.entries[0].properties.as_deref(), Some(&all_properties()));

    let whole = MessageToPack { payload: &payload, ..last.entries[0].as_item() };
    let written = write_piece(&last.head, &whole, crc32, 4, 1000).unwrap();
    assert_eq!(inflated(&written.bytes), inflated(PIECE_PACKS[1]));
}
