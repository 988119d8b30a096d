//! Text on the wire: what is no UTF-8 ends the connection, and what is travels as it is.

use tidegate_mqtt::packet::{Connect, Subscribe, SubscribeFilter, SubscribeOptions, Unsubscribe, Will};
use tidegate_mqtt::{Encode, PacketId, Property, Qos, Version};

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, for_all_versions};

/// Stands for the bytes that are no text.
const HOLE: &str = "@@@";

/// A surrogate, bytes that occur in no text, an overlong form, and the character that is forbidden.
const NO_TEXT: [[u8; 3]; 5] =
    [[0xed, 0xa0, 0x80], [0xff, 0xfe, 0xfd], [0xc0, 0x80, b'a'], [0xe2, 0x82, b'a'], [b'a', 0, b'b']];

/// The packet with the hole filled; it has exactly one.
fn filled(mut packet: Vec<u8>, bytes: [u8; 3]) -> Vec<u8> {
    let at: Vec<usize> =
        (0..packet.len() - 2).filter(|at| packet[*at..*at + 3] == *HOLE.as_bytes()).collect();
    assert_eq!(at.len(), 1, "one hole in {packet:?}");
    packet[at[0]..at[0] + 3].copy_from_slice(&bytes);
    packet
}

/// CONNECT packets with a hole in each of their texts.
fn connects(version: Version) -> Vec<Vec<u8>> {
    let plain = Connect {
        version,
        bridge: false,
        clean_start: true,
        keep_alive: 0,
        client_id: "client",
        will: None,
        user_name: None,
        password: None,
        properties: &[][..],
    };
    let will =
        |topic| Will { qos: Qos::AtMostOnce, retain: false, topic, payload: b"x", properties: &[][..] };
    let pair = [Property::UserProperty(("name", HOLE))];
    let encode = |connect: &Connect<'_, &[Property<'_>]>| {
        let mut out = Vec::new();
        connect.encode(version, &mut out).unwrap();
        out
    };
    let mut packets = vec![
        encode(&Connect { client_id: HOLE, ..plain }),
        encode(&Connect { will: Some(will(HOLE)), ..plain }),
        encode(&Connect { user_name: Some(HOLE), ..plain }),
    ];
    if version.is_v5() {
        packets.push(encode(&Connect { properties: &pair, ..plain }));
    }
    packets
}

/// Packets of an open connection with a hole in each of their texts.
fn others(version: Version) -> Vec<Vec<u8>> {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let id = PacketId::new(1).unwrap();
    let mut packets = vec![Message::new(HOLE, "x", 0).encode(version)];
    let mut out = Vec::new();
    let filters = [SubscribeFilter { filter: HOLE, options: SubscribeOptions::default() }];
    Subscribe { packet_id: id, properties: (), filters: filters.into_iter() }
        .encode(version, &mut out)
        .unwrap();
    packets.push(std::mem::take(&mut out));
    Unsubscribe { packet_id: id, properties: (), filters: [HOLE].into_iter() }
        .encode(version, &mut out)
        .unwrap();
    packets.push(out);
    if version.is_v5() {
        let plain = Message::new("a", "x", 0);
        packets.push(Message { content_type: Some(HOLE.into()), ..plain.clone() }.encode(version));
        packets.push(Message { response_topic: Some(HOLE.into()), ..plain.clone() }.encode(version));
        packets.push(Message { user: vec![pair(HOLE, "value")], ..plain.clone() }.encode(version));
        packets.push(Message { user: vec![pair("name", HOLE)], ..plain }.encode(version));
    }
    packets
}

#[test]
fn what_is_no_text_ends_the_connection_wherever_it_stands() {
    for_all_versions(|version| {
        let gateway = Gateway::start();
        for bytes in NO_TEXT {
            for packet in connects(version) {
                let mut client = Client::dial(gateway.address(), version, None).unwrap();
                client.raw(&filled(packet, bytes)).unwrap();
                let answer = client.closed().unwrap();
                let accepted = |p: &crate::harness::Packet| matches!(p, crate::harness::Packet::Connack(connack) if connack.reason == 0);
                assert!(!answer.iter().any(accepted), "{bytes:x?}: {answer:?}");
            }
            for packet in others(version) {
                let mut client = Login::fresh(version, "client").open(gateway.address()).unwrap();
                client.raw(&filled(packet, bytes)).unwrap();
                let reason = client.closed_because().unwrap();
                if version.is_v5() {
                    let expected = [0x81, 0x82, 0x8f, 0x90].map(Some);
                    assert!(expected.contains(&reason), "{bytes:x?}: {reason:x?}");
                }
            }
        }
        gateway.assert_serves();
    });
}

#[test]
fn a_byte_order_mark_is_a_character_like_any_other() {
    for_all_versions(|version| {
        let gateway = Gateway::start();
        let mut marked = Login::fresh(version, "\u{feff}client").open(gateway.address()).unwrap();
        let mut plain = Login::fresh(version, "client").open(gateway.address()).unwrap();
        marked.subscribe("\u{feff}a/b", 1).unwrap();
        plain.subscribe("a/b", 1).unwrap();
        for topic in ["\u{feff}a/b", "a/b"] {
            plain.publish(&Message::new(topic, topic, 1)).unwrap();
        }
        marked.publish(&Message::new("\u{feff}a/b", "end", 1)).unwrap();
        plain.publish(&Message::new("a/b", "end", 1)).unwrap();
        let got = marked.messages_until("end").unwrap();
        assert_eq!(got.iter().map(|m| m.topic.as_str()).collect::<Vec<_>>(), ["\u{feff}a/b"]);
        let got = plain.messages_until("end").unwrap();
        assert_eq!(got.iter().map(|m| m.topic.as_str()).collect::<Vec<_>>(), ["a/b"]);
    });
}

#[test]
fn names_are_compared_byte_by_byte() {
    for_all_versions(|version| {
        let gateway = Gateway::start();
        let mut client = Login::fresh(version, "client").open(gateway.address()).unwrap();
        // The same letter, composed and decomposed; upper and lower case; with and without a slash.
        for filter in ["\u{c5}", "acc", "/fin", "a//b"] {
            client.subscribe(filter, 1).unwrap();
        }
        for topic in ["A\u{30a}", "ACC", "fin", "/fin/", "a/b", "a//b/", " acc"] {
            client.publish(&Message::new(topic, topic, 1)).unwrap();
        }
        client.publish(&Message::new("acc", "end", 1)).unwrap();
        assert_eq!(client.messages_until("end").unwrap(), []);
    });
}

const REJECTING: &str = "[mqtt]\nreject_control_characters = true\n";

#[test]
fn a_topic_with_a_control_character_is_rejected_wherever_it_enters() {
    let gateway = GatewayOptions::new().config(REJECTING).start();
    let mut reader = Login::fresh(Version::V5, "reader").open(gateway.address()).unwrap();
    reader.subscribe("#", 1).unwrap();
    let device = Login::fresh(Version::V5, "device");
    for topic in ["hall\r", "a\tb", "\u{7f}", "a/\u{85}", "\u{fdd0}", "\u{1ffff}"] {
        let will = crate::harness::Will::new(topic, "gone", 1);
        assert_eq!(device.clone().will(will).ask(gateway.address()).unwrap().connack.reason, 0x90);
        let mut client = device.open(gateway.address()).unwrap();
        assert_eq!(client.publish(&Message::retained(topic, "x", 1)).unwrap(), 0x90, "{topic:?}");
        let request = Message { response_topic: Some(topic.into()), ..Message::new("ask", "x", 1) };
        assert_eq!(client.publish(&request).unwrap(), 0x90, "{topic:?}");
        assert!(client.subscribe(topic, 1).is_err(), "{topic:?}");
    }
    gateway.await_line(&["device", "mqtt.reject_control_characters"]);
    reader.publish(&Message::new("küche/°C ~", "end", 1)).unwrap();
    assert_eq!(reader.messages_until("end").unwrap(), []);
}

#[test]
fn only_what_mqtt_3_acknowledges_on_an_invalid_topic_is_kept_as_a_dead_letter() {
    let mut gateway =
        GatewayOptions::new().config(&format!("{REJECTING}[access]\nacl_file = 'acl'\n")).prepare();
    std::fs::write(gateway.folder().join("acl"), "deny all secret/#\nallow everything\n").unwrap();
    gateway.restart();
    let mut told = Login::fresh(Version::V5, "told").open(gateway.address()).unwrap();
    assert_eq!(told.publish(&Message::new("hall\r", "told", 1)).unwrap(), 0x90);
    let mut device = Login::fresh(Version::V311, "device").open(gateway.address()).unwrap();
    let long = "x".repeat(60_000);
    let deep = "x/".repeat(1_000);
    for (topic, payload, qos) in [
        ("hall\r", "unacknowledged", 0),
        ("secret/hall\r", "denied", 1),
        ("$SYS/hall\r", "reserved", 1),
        ("hall\r", "line end", 1),
        (&long, "long", 2),
        (&deep, "deep", 1),
    ] {
        device.publish(&Message::new(topic, payload, qos)).unwrap();
    }
    assert_eq!(gateway.status()["traffic"]["dropped"]["refused_topic"], 7);

    gateway.kill();
    gateway.restart();
    let mut reader = Login::fresh(Version::V5, "reader").open(gateway.address()).unwrap();
    reader.subscribe("$queue/dead-letters", 1).unwrap();
    for (topic, payload) in [(r"hall\r", "line end"), (&long, "long"), (&deep, "deep")] {
        let letter = reader.message().unwrap();
        assert_eq!((&*letter.topic, &*letter.text()), (topic, payload));
        assert!(letter.user.contains(&("dead-letter-reason".into(), "topic".into())), "{:?}", letter.user);
    }
}

#[test]
fn a_retained_topic_with_a_control_character_goes_only_to_a_filter_that_has_one() {
    let gateway = GatewayOptions::new().config("[mqtt]\n").start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for (topic, payload) in [("hall\r/a", "stray"), ("yard", "end")] {
        device.publish(&Message::retained(topic, payload, 1)).unwrap();
    }

    let mut logger = Login::fresh(Version::V311, "logger").open(gateway.address()).unwrap();
    logger.subscribe("#", 1).unwrap();
    assert_eq!(logger.messages_until("end").unwrap(), []);
    for filter in ["hall\r/a", "hall\r/+"] {
        let mut decoder = Login::fresh(Version::V311, "decoder").open(gateway.address()).unwrap();
        decoder.subscribe(filter, 1).unwrap();
        assert_eq!(decoder.message().unwrap().text(), "stray");
    }

    device.publish(&Message::new("hall\r/a", "live", 1)).unwrap();
    assert_eq!(logger.message().unwrap().text(), "live");
}

#[test]
fn a_retained_value_from_before_control_characters_were_rejected_is_withheld_and_can_be_deleted() {
    let mut gateway = GatewayOptions::new().config("[mqtt]\n").start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    assert!(device.publish(&Message::retained("hall\r", "x", 1)).unwrap() < 0x80, "the default accepts it");
    device.publish(&Message::retained("yard", "end", 1)).unwrap();
    gateway.stop();
    gateway.use_config(REJECTING);
    gateway.restart();
    let mut reader = Login::fresh(Version::V5, "reader").open(gateway.address()).unwrap();
    reader.subscribe("#", 1).unwrap();
    assert_eq!(reader.messages_until("end").unwrap(), []);
    let done = gateway.run(&["retained", "delete", "hall\r"]);
    assert!(done.status.success(), "{}", done.output);
    assert!(!gateway.get("/api/v1/retained").1.contains("hall"));
}
