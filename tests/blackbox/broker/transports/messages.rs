//! Each WebSocket message of the gateway holds one STOMP frame or one MQTT packet.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::World;
use super::websocket::{ASKS, frame, head};
use crate::harness::{Login, Message, PATIENCE, Version};

const TEXT: u8 = 1;
const BINARY: u8 = 2;

/// A WebSocket message as it arrived.
struct Received {
    opcode: u8,
    frames: usize,
    payload: Vec<u8>,
}

fn open(world: &World, sub_protocol: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", world.ws)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "{ASKS}Sec-WebSocket-Protocol: {sub_protocol}\r\n\r\n").unwrap();
    head(&mut stream);
    stream
}

fn read<const N: usize>(stream: &mut TcpStream) -> [u8; N] {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).unwrap();
    bytes
}

fn receive(stream: &mut TcpStream) -> Received {
    let mut message = Received { opcode: 0, frames: 0, payload: Vec::new() };
    loop {
        let [first, length] = read(stream);
        let length = match length {
            126 => u16::from_be_bytes(read(stream)).into(),
            127 => u64::from_be_bytes(read(stream)),
            short => short.into(),
        };
        let opcode = first & 0x0f;
        assert_eq!(opcode == 0, message.frames > 0, "only later frames are continuations");
        message.opcode |= opcode;
        message.frames += 1;
        Read::take(&mut *stream, length).read_to_end(&mut message.payload).unwrap();
        if first & 0x80 != 0 {
            return message;
        }
    }
}

/// Fills a queue with payloads that are small, large, binary, or look like the end of a frame.
fn backlog(world: &World) -> Vec<Vec<u8>> {
    let mut payloads: Vec<Vec<u8>> = (0..300).map(|n| format!("reading {n}").into_bytes()).collect();
    payloads.extend([Vec::new(), b"\n\n\0MESSAGE\ncontent-length:1\n\n".to_vec(), vec![0xff; 3]]);
    payloads.extend((0..40).map(|n| vec![b'x'; 4090 + n]));
    payloads.push("€".repeat(100_000).into_bytes());
    payloads.push([vec![b'x'; 40_000], vec![0xff]].concat());
    let mut meter = Login::fresh(Version::V311, "meter").open(world.gateway.address()).unwrap();
    for payload in &payloads {
        meter.publish(&Message { payload: payload.clone(), ..Message::new("$queue/q", "", 1) }).unwrap();
    }
    payloads
}

#[test]
fn each_stomp_frame_is_one_message_which_is_text_if_all_of_it_is_utf_8() {
    let world = World::new();
    let payloads = backlog(&world);
    let mut page = open(&world, "v12.stomp");
    page.write_all(&frame(0x81, b"CONNECT\naccept-version:1.2\nhost:h\nheart-beat:0,1000\n\n\0")).unwrap();
    assert!(receive(&mut page).payload.starts_with(b"CONNECTED\n"));
    assert_eq!(receive(&mut page).payload, b"\n", "a heart-beat is a message of its own");
    page.write_all(&frame(0x81, b"SUBSCRIBE\nid:1\ndestination:/queue/q\nreceipt:r\n\n\0")).unwrap();
    let mut messages =
        std::iter::repeat_with(|| receive(&mut page)).filter(|message| message.payload != b"\n");
    assert_eq!(messages.next().unwrap().payload, b"RECEIPT\nreceipt-id:r\n\n\0");
    for (payload, message) in payloads.iter().zip(messages) {
        let head_end = message.payload.windows(2).position(|pair| pair == b"\n\n").unwrap() + 2;
        assert!(message.payload.starts_with(b"MESSAGE\n"));
        assert!(message.payload[head_end..] == [payload, &b"\0"[..]].concat(), "{} bytes", payload.len());
        assert_eq!(message.opcode, if std::str::from_utf8(payload).is_ok() { TEXT } else { BINARY });
        assert_eq!(message.frames, message.payload.len().div_ceil(16 << 10));
    }
}

#[test]
fn each_mqtt_packet_is_one_message_without_continuation_frames() {
    let world = World::new();
    let payloads = backlog(&world);
    let mut device = open(&world, "mqtt");
    let subscribe = b"\x82\x0d\0\x01\0\x08$queue/q\0";
    let login = Login::fresh(Version::V311, "device").encode();
    device.write_all(&frame(0x82, &[&login[..], subscribe].concat())).unwrap();
    assert_eq!(receive(&mut device).payload, [0x20, 2, 0, 0]);
    assert_eq!(receive(&mut device).payload, [0x90, 3, 0, 1, 0]);
    for payload in payloads {
        let message = receive(&mut device);
        assert_eq!((message.opcode, message.frames), (BINARY, 1));
        let expected = Message { payload, ..Message::new("$queue/q", "", 0) };
        assert!(message.payload == expected.encode(Version::V311), "{} bytes", expected.payload.len());
    }
}
