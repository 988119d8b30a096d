//! Writer and reader against each other, and the reader against bad input.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::Random;
use crate::message::{MessageId, Properties, Qos};
use crate::pack::*;
use crate::time::Wall;

const HEAD: &str = "{\"pack\":1,\"queue\":\"dc\"}\n";

fn head() -> PackHead {
    PackHead { queue: "dc".into(), via: Some("gateway-17".into()), ..PackHead::default() }
}

fn gzip(text: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_ref()).unwrap();
    encoder.finish().unwrap()
}

fn noise(len: usize) -> Vec<u8> {
    let mut random = Random(7);
    (0..len).map(|_| random.number() as u8).collect()
}

fn properties() -> impl Strategy<Value = Option<Box<Properties>>> {
    let text = || "[^\\x00]{0,6}".prop_map(String::into_boxed_str);
    let parts = (0..3, option::of(text()), option::of("[a-z/]{1,6}"), option::of(vec(any::<u8>(), 0..6)));
    (parts, vec((text(), text()), 0..3)).prop_map(|((format, content_type, response, correlation), user)| {
        let properties = Properties {
            payload_is_text: format == 1,
            payload_is_bytes: format == 2,
            content_type,
            response_topic: response.map(Into::into),
            correlation_data: correlation.map(Into::into),
            user,
            id: None,
            source: None,
        };
        (!properties.is_empty()).then(|| Box::new(properties))
    })
}

fn entry() -> impl Strategy<Value = UnpackedMessage> {
    let number = || prop_oneof![0..6u64, any::<u64>(), Just(u64::MAX)];
    let id =
        (prop_oneof![Just(1), any::<u64>()], number()).prop_map(|(run, number)| MessageId { run, number });
    let payload = prop_oneof![vec(any::<u8>(), 0..200), "(?s).{0,50}".prop_map(String::into_bytes)];
    let flags = (0..3u8, any::<bool>(), option::of(any::<u32>()));
    ("[^\\x00+#]{1,12}", payload, flags, properties(), option::of(number()), option::of(id)).prop_map(
        |(topic, payload, (qos, retain, expiry_secs), properties, time, id)| {
            let qos = Qos::from_bits(qos).unwrap();
            let time = time.map(Wall);
            UnpackedMessage { topic, payload, qos, retain, expiry_secs, properties, time, id }
        },
    )
}

fn writer_of(entries: &[UnpackedMessage]) -> Writer {
    let mut writer = Writer::new(&head());
    for entry in entries {
        writer.push(&entry.as_item()).unwrap();
    }
    writer
}

/// Sends `entry` in pieces. Returns what they add up to, and the bytes that they took.
fn through_pieces(entry: &UnpackedMessage, bytes_max: usize) -> (UnpackedMessage, usize) {
    let crc32 = checksum(&entry.payload);
    let size = entry.payload.len();
    let mut payload = Vec::new();
    let mut spent = 0;
    loop {
        let piece = write_piece(&head(), &entry.as_item(), crc32, payload.len(), bytes_max).unwrap();
        assert!(piece.bytes.len() <= bytes_max);
        spent += piece.bytes.len();
        let mut pack = read(&piece.bytes).unwrap();
        assert_eq!(pack.piece, Some(Piece { offset: payload.len() as u32, size: size as u32, crc32 }));
        let part = pack.entries.pop().unwrap();
        payload.extend_from_slice(&part.payload);
        assert_eq!((piece.end, part.id, &part.topic), (payload.len(), entry.id, &entry.topic));
        if piece.end == size {
            return (UnpackedMessage { payload, ..part }, spent);
        }
        assert_eq!(part.properties, None);
    }
}

proptest! {
    #![proptest_config(crate::testing::proptest_config())]

    #[test]
    fn the_first_messages_that_fit_are_read_as_they_were_written(
        entries in vec(entry(), 1..12),
        bytes_max in prop_oneof![800..2000usize, Just(usize::MAX)],
    ) {
        let packed = writer_of(&entries).finish(bytes_max).unwrap();
        prop_assert!(packed.bytes.len() <= bytes_max);
        prop_assert!(bytes_max < usize::MAX || packed.messages == entries.len());
        let pack = read(&packed.bytes).unwrap();
        prop_assert_eq!((pack.head, pack.piece), (head(), None));
        prop_assert_eq!(&pack.entries[..], &entries[..packed.messages]);
    }

    #[test]
    fn pieces_add_up_to_their_message(entry in entry(), more in 1..1500usize, bytes_max in 600..900usize) {
        let entry = UnpackedMessage { payload: [entry.payload, noise(more)].concat(), ..entry };
        prop_assert_eq!(through_pieces(&entry, bytes_max).0, entry);
    }

    #[test]
    fn a_damaged_pack_is_refused_or_unchanged(entries in vec(entry(), 1..4), at in any::<usize>(), bit in 0..8u8) {
        let mut bytes = writer_of(&entries).finish(usize::MAX).unwrap().bytes;
        let at: usize = at % bytes.len();
        prop_assert_eq!(read(&bytes[..at]), Err(ReadError::NotGzip));
        bytes[at] ^= 1u8 << bit;
        prop_assert!(read(&bytes).map_or(true, |pack| pack.entries == entries));
    }

    #[test]
    fn whatever_is_accepted_can_be_written_again(changes in vec((any::<usize>(), 0x20..0x7fu8), 1..3)) {
        let mut text = super::vectors::MESSAGES.as_bytes().to_vec();
        for (at, byte) in changes {
            let at = at % text.len();
            text[at] = byte;
        }
        fuzz::read_anything(&text);
    }
}

#[test]
fn pieces_of_random_bytes_cost_less_than_a_tenth_more() {
    let item = MessageToPack { topic: "sites/17/camera", payload: b"-", ..MessageToPack::default() };
    let mut writer = Writer::new(&head());
    writer.push(&item).unwrap();
    let small = read(&writer.finish(1000).unwrap().bytes).unwrap().entries.remove(0);
    let (_, spent) = through_pieces(&UnpackedMessage { payload: noise(100_000), ..small.clone() }, 4096);
    assert!(spent < 110_000, "{spent}");
    // Each of these bytes takes six as text.
    let zeros = UnpackedMessage { payload: vec![0; 300_000], ..small };
    assert_eq!(through_pieces(&zeros, usize::MAX).0, zeros);
}

#[test]
fn the_writer_stops_at_the_limits_of_the_reader() {
    let small = MessageToPack { topic: "a/b", ..MessageToPack::default() };
    let mut writer =
        Writer::new(&PackHead { queue: "ü".repeat(200), via: Some("a\0b".into()), ..PackHead::default() });
    for payload in [vec![b'a'; TEXT_BYTES_MAX], vec![0; TEXT_BYTES_MAX / 5]] {
        assert_eq!(writer.push(&MessageToPack { payload: &payload, ..small }), Err(WriteError::Full));
    }
    assert_eq!(writer.push(&MessageToPack { topic: "a/#", ..small }), Err(WriteError::Unfit));
    assert!(writer.is_empty() && writer.finish(1000).is_none());
    while writer.push(&small).is_ok() {}
    assert!(writer.finish(20).is_none());
    assert_eq!(read(&writer.finish(usize::MAX).unwrap().bytes).unwrap().entries.len(), MESSAGES_MAX);

    let many = |count| Properties { user: vec![("".into(), "".into()); count], ..Properties::default() };
    let mut writer = Writer::new(&head());
    assert_eq!(writer.push(&MessageToPack { properties: Some(&many(257)), ..small }), Err(WriteError::Unfit));
    while writer.push(&MessageToPack { properties: Some(&many(256)), ..small }).is_ok() {}
    assert_eq!(read(&writer.finish(usize::MAX).unwrap().bytes).unwrap().entries.len(), 128);

    let properties = Properties { correlation_data: Some(noise(2000).into()), ..Properties::default() };
    let large = MessageToPack { payload: b"x", properties: Some(&properties), ..small };
    assert_eq!(write_piece(&head(), &large, 0, 0, 1000).unwrap_err(), WriteError::Full);
}

#[test]
fn a_pack_past_a_limit_is_refused() {
    let line = "{\"topic\":\"a/b\",\"text\":\"\"}\n";
    let marked = format!("{{\"topic\":\"a/b\",\"text\":\"\",\"user\":{:?}}}\n", [["", ""]; 256]);
    let padded = |len: usize| format!("{}{}", HEAD.trim_end(), " ".repeat(len - HEAD.trim_end().len()));
    assert!(read(&gzip(padded(TEXT_BYTES_MAX))).is_ok());
    for (bytes, expected) in [
        (gzip(padded(TEXT_BYTES_MAX + 1)), ReadError::InflatesTooFar),
        (gzip(noise(PACK_BYTES_MAX)), ReadError::TooLarge),
        (gzip(format!("{HEAD}{}", line.repeat(MESSAGES_MAX + 1))), ReadError::TooManyMessages),
        (gzip(format!("{HEAD}{}", marked.repeat(129))), ReadError::TooManyProperties),
        (gzip("{\"pack\":2,\"queue\":[]}\n"), ReadError::UnknownVersion(2)),
        ([gzip(HEAD), gzip(line)].concat(), ReadError::NotGzip),
        (HEAD.into(), ReadError::NotGzip),
    ] {
        assert_eq!(read(&bytes), Err(expected));
    }
}

#[test]
fn empty_deflate_blocks_are_bounded() {
    let text = gzip(HEAD);
    // Four empty blocks with fixed codes, behind gzip's header of ten bytes.
    let padded = |times| [&text[..10], &[0x02, 0x08, 0x20, 0x80, 0x00].repeat(times), &text[10..]].concat();
    assert!(read(&padded(255)).is_ok());
    assert_eq!(read(&padded(50_000)), Err(ReadError::TooManyBlocks));
}

#[test]
fn a_malformed_line_is_named() {
    let deep = format!(r#""text":"","user":{}"#, "[".repeat(100_000));
    for (fields, expected) in [
        (r#""retain":true"#, "either `text` or `base64`"),
        (r#""text":"","base64":"""#, "either `text` or `base64`"),
        (r#""base64":"?""#, "not Base64"),
        (r#""text":"","qos":4"#, "`qos`"),
        (r#""text":"","qos":"\u0007ü""#, "invalid type"),
        (r#""text":"","format":2"#, "`format`"),
        (r#""text":"","id":"7""#, "`id`"),
        (r#""text":"","skip":1"#, "`skip`"),
        (r#""text":"","dt":1"#, "`dt`"),
        (r#""text":"","response_topic":"a/+""#, "`response_topic`"),
        (r#""text":"","user":[["a","\u0000"]]"#, "U+0000"),
        (r#""text":"","topic":"a/c""#, "duplicate field"),
        (r#""text":"ab","piece":{"offset":4294967295,"size":4294967295,"crc32":0}"#, "ends after"),
        (&deep, "invalid type"),
    ] {
        let error = read(&gzip(format!("{HEAD}{{\"topic\":\"a/b\",{fields}}}\n"))).unwrap_err().to_string();
        assert!(error.starts_with("line 2 ") && error.contains(expected) && error.is_ascii(), "{error}");
    }
    let piece = r#"{"topic":"a/b","text":"a","piece":{"offset":0,"size":2,"crc32":0}}"#;
    let error = read(&gzip(format!("{HEAD}{piece}\n{piece}\n"))).unwrap_err();
    assert!(error.to_string().contains("alone"), "{error}");
}

#[test]
fn a_pack_holds_only_topics_below_its_parent() {
    assert_eq!(["a/b/pack", "pack", "/pack", "$a/pack"].map(parent), [Some("a/b/"), None, None, None]);
    let topics = ["a/b/c", "a/b/pack/c", "a/b/pack", "a/b", "a/bc/d", "$a/b/c"];
    assert_eq!(topics.map(|topic| may_contain("a/b/pack", topic)), [true, true, false, false, false, false]);
}
