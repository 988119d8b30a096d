//! Empties a queue of a central broker over STOMP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tidegate_stomp::client::{Client, Login};
use tidegate_stomp::{AckMode, Command, DecodeLimits, DecodeOutcome, HeartBeat, Version};

use crate::harness::{Deadline, PATIENCE};

/// After so long without another message the queue is empty.
const QUIET: Duration = Duration::from_secs(2);

/// The numbers that the messages hold, in their order. Waits until there are `count` at least.
pub fn read(address: SocketAddr, destination: &str, count: u64) -> Vec<u64> {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(QUIET)).unwrap();
    let mut client = Client::new(DecodeLimits::default());
    let mut out = Vec::new();
    let login = Login {
        versions: &[Version::V12],
        host: "/",
        login: Some(("operator", "secret")),
        heart_beat: HeartBeat::default(),
    };
    client.connect(&mut out, &login).unwrap();
    socket.write_all(&out).unwrap();
    let mut input = Vec::new();
    let mut numbers = Vec::new();
    let mut deadline = Deadline::after(PATIENCE);
    loop {
        let mut chunk = [0; 64 << 10];
        match socket.read(&mut chunk) {
            Ok(0) => panic!("the broker closed the connection: {}", String::from_utf8_lossy(&input)),
            Ok(size) => input.extend_from_slice(&chunk[..size]),
            Err(_) if numbers.len() as u64 >= count || deadline.is_over() => return numbers,
            Err(_) => continue,
        }
        deadline = Deadline::after(PATIENCE);
        let mut at = 0;
        loop {
            let (frame, consumed) = match client.receive(&input[at..]).unwrap() {
                DecodeOutcome::Incomplete { .. } => break,
                DecodeOutcome::Gap { consumed } => (None, consumed),
                DecodeOutcome::Frame { frame, consumed } => (Some(frame), consumed),
            };
            at += consumed;
            match frame.map(|frame| (frame.command, frame)) {
                Some((Command::Connected, _)) => {
                    out.clear();
                    client.subscribe(&mut out, "0", destination, AckMode::Auto, &[]).unwrap();
                    socket.write_all(&out).unwrap();
                }
                Some((Command::Message, frame)) => {
                    assert_eq!(frame.headers.get("topic").as_deref(), Some("plant/hall/a"));
                    numbers.push(std::str::from_utf8(frame.body).unwrap().parse().unwrap());
                }
                Some((_, frame)) => panic!("{frame:?}: {}", String::from_utf8_lossy(frame.body)),
                None => {}
            }
        }
        input.drain(..at);
    }
}
