//! What the codec makes of whole, cut and damaged packets.

use tidegate_model::{Message, MessageHead};

use super::*;

fn codec(protocol: MqttVersion) -> Codec {
    Codec::new(&LinkConfig { client_id: "gw".into(), ..LinkConfig::default() }, protocol)
}

const ID: Option<NonZeroU16> = NonZeroU16::new(7);

fn publish(properties: Option<Box<Properties>>) -> OutMessage {
    let message = Message::new("t", b"payload", MessageHead { properties, ..MessageHead::default() });
    let topic = "up/t".into();
    OutMessage {
        tag: None,
        stamps: Default::default(),
        duplicate: true,
        retain: true,
        topic,
        message,
        expiry_secs: Some(9),
    }
}

#[test]
fn properties_come_back_as_they_went() {
    let own = Properties {
        payload_is_text: true,
        payload_is_bytes: false,
        id: None,
        source: None,
        content_type: Some("text/plain".into()),
        response_topic: Some("answers".into()),
        correlation_data: Some(b"\x00\xff"[..].into()),
        user: vec![("a".into(), "1".into()), ("a".into(), "2".into())],
    };
    let mut bytes = BytesMut::new();
    let mut codec = codec(MqttVersion::V5);
    codec.publish(&publish(Some(Box::new(own.clone()))), ID, 1024, &mut bytes).unwrap();
    let Some(IncomingPacket::Publish(back)) = codec.decode(&mut bytes).unwrap() else { panic!("no PUBLISH") };
    let mut user = own.user.clone();
    user.push((VIA_PROPERTY.into(), path::mark("gw", "t", "up/t", b"payload").into()));
    assert_eq!(back.properties, Properties { user, ..own });
    assert_eq!((back.ack_handle, back.retain, back.expiry_secs), (Some(AckHandle(7)), true, Some(9)));
    assert_eq!(back.topic, "up/t");
    assert!(bytes.is_empty());
}

#[test]
fn a_packet_over_the_bound_or_with_an_overlong_text_leaves_the_buffer_untouched() {
    let long = Properties { user: vec![("n".into(), "v".repeat(70_000).into())], ..Properties::default() };
    for protocol in [MqttVersion::V4, MqttVersion::V5] {
        let mut bytes = BytesMut::new();
        assert!(codec(protocol).publish(&publish(None), ID, 10, &mut bytes).is_err());
        assert!(bytes.is_empty());
    }
    let mut bytes = BytesMut::new();
    let message = publish(Some(Box::new(long)));
    assert!(codec(MqttVersion::V5).publish(&message, ID, 1 << 20, &mut bytes).is_err());
    assert!(bytes.is_empty());
}

#[test]
fn acknowledgements_with_any_reason_code_are_read() {
    let mut codec = codec(MqttVersion::V5);
    for (bytes, expected) in [
        (&[0x40, 2, 0, 7][..], IncomingPacket::PubAck { id: 7, reason: 0 }),
        (&[0x40, 3, 0, 7, 0xee], IncomingPacket::PubAck { id: 7, reason: 0xee }),
        (&[0x40, 4, 0, 7, 0x97, 0], IncomingPacket::PubAck { id: 7, reason: 0x97 }),
        (&[0xe0, 0], IncomingPacket::Disconnect { reason: 0 }),
        (&[0x62, 2, 0, 9], IncomingPacket::PubRel { id: 9 }),
        (&[0x50, 2, 0, 9], IncomingPacket::Stray),
        (&[0xd0, 0], IncomingPacket::Pong),
        (&[0x90, 5, 0, 1, 0, 1, 0x87], IncomingPacket::SubAck { id: 1, codes: vec![1, 0x87] }),
    ] {
        let mut input = BytesMut::from(bytes);
        assert_eq!(codec.decode(&mut input), Ok(Some(expected)));
        assert!(input.is_empty());
    }
}

#[test]
fn cut_packets_wait_and_damaged_ones_are_errors() {
    for protocol in [MqttVersion::V4, MqttVersion::V5] {
        let mut codec = codec(protocol);
        for waiting in
            [&[][..], &[0x40], &[0x40, 2], &[0x40, 2, 0], &[0x30, 0x80], &[0x30, 0xff, 0xff, 0x3f, 1]]
        {
            let limit = codec.decode(&mut BytesMut::from(waiting));
            assert!(limit == Ok(None) || waiting.len() == 5, "{waiting:?}");
        }
        for bad in [
            &[0x40, 0][..],
            &[0x10, 0],
            &[0x20, 1, 0],
            &[0x30, 1, 0],
            &[0x32, 4, 0, 1, b'a', 0],
            &[0x30, 0xff, 0xff, 0xff, 0xff, 1],
            &[0x15, 0x03, 0x03, 0, 2],
        ] {
            assert!(codec.decode(&mut BytesMut::from(bad)).is_err(), "{bad:?}");
        }
    }
}

#[test]
fn a_message_that_is_too_large_or_damaged_is_passed_over_and_what_follows_is_read() {
    let pong = [0xd0, 0];
    for protocol in [MqttVersion::V4, MqttVersion::V5] {
        let config = LinkConfig { packet_bytes_max: 50, ..LinkConfig::default() };
        let mut codec = Codec::new(&config, protocol);
        let large = [&[0x32, 200, 1, 0, 1, b'a', 0, 9][..], &[0; 195], &pong].concat();
        let damaged = [&[0x32, 6, 0, 1, 0xff, 0, 9, 0x80][..], &pong].concat();
        for (bytes, topic) in [(large, "a"), (damaged, "\u{fffd}")] {
            // In pieces of any size.
            for size in 1..bytes.len() {
                let mut input = BytesMut::new();
                let mut found = vec![];
                for piece in bytes.chunks(size) {
                    input.put_slice(piece);
                    while let Some(packet) = codec.decode(&mut input).unwrap() {
                        found.push(packet);
                    }
                }
                let [IncomingPacket::Unfit { ack_handle, topic: named, .. }, IncomingPacket::Pong] =
                    &found[..]
                else {
                    panic!("{protocol:?}, {size}: {found:?}");
                };
                assert_eq!((*ack_handle, named.as_str()), (Some(AckHandle(9)), topic));
            }
        }
    }
}

#[test]
fn random_bytes_never_panic() {
    let mut jitter = tidegate_model::Random(11);
    for protocol in [MqttVersion::V4, MqttVersion::V5] {
        for _ in 0..20_000 {
            let length = jitter.between(0, 40);
            let bytes: Vec<u8> = (0..length).map(|_| jitter.between(0, 255) as u8).collect();
            let mut input = BytesMut::from(&bytes[..]);
            if let Some(second) = input.get_mut(1) {
                *second = (length as u8).saturating_sub(2);
            }
            let mut codec = codec(protocol);
            while let Ok(Some(_)) = codec.decode(&mut input) {}
        }
    }
}

#[test]
fn subscription_identifiers_leave_the_payload_and_the_properties_behind_them_whole() {
    const EXPIRY_AND_FORMAT: [u8; 7] = [0x02, 0, 0, 0, 9, 0x01, 1];
    for (count, is_followed) in (1..=20).flat_map(|count| [(count, false), (count, true)]) {
        let mut properties = [0x0b, 0x81, 0x01].repeat(count);
        if is_followed {
            properties.extend(EXPIRY_AND_FORMAT);
        }
        let body = [&b"\0\x01t\0\x07"[..], &[properties.len() as u8], &properties, b"open"].concat();
        let mut bytes = BytesMut::from(&[&[0x32, body.len() as u8][..], &body].concat()[..]);

        let Ok(Some(IncomingPacket::Publish(message))) = codec(MqttVersion::V5).decode(&mut bytes) else {
            panic!("no PUBLISH with {count} identifiers")
        };
        assert_eq!(message.payload, "open", "{count}");
        assert_eq!(message.subscription_id, (count == 1).then_some(129));
        assert_eq!(message.expiry_secs, is_followed.then_some(9), "{count}");
        assert_eq!(message.properties.payload_is_text, is_followed, "{count}");
    }
}
