//! A consumer that chooses leaves holes in a long backlog: they cost no memory, also after a kill.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use crate::harness::{GatewayOptions, PATIENCE};
use crate::soak::wire::Wire;
use crate::soak::{mib, parameter};

const CONFIG: &str = "[[queue_def]]\nname = \"readings\"\nbind = [\"plant/+\"]\n";
const TOPICS: [&str; 2] = ["plant/even", "plant/odd"];
const PAYLOAD_BYTES: usize = 64;
const RSS_MAX: u64 = 32 << 20;
/// Messages between two readings of the memory.
const CHUNK: u64 = 10_000;

/// A STOMP consumer of the queue that settles whatever it has read.
struct Consumer {
    socket: TcpStream,
    unread: Vec<u8>,
}

impl Consumer {
    fn open(address: SocketAddr, headers: &str) -> Self {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let subscribe =
            format!("SUBSCRIBE\nid:1\ndestination:/queue/readings\nprefetch-count:1000\n{headers}\n\0");
        socket.write_all(format!("STOMP\naccept-version:1.2\nhost:h\n\n\0{subscribe}").as_bytes()).unwrap();
        Self { socket, unread: Vec::new() }
    }

    /// The numbers of the next `count` messages.
    fn take(&mut self, count: usize) -> Vec<u64> {
        let mut numbers = Vec::with_capacity(count);
        let mut at = 0;
        while numbers.len() < count {
            if let Some((number, end)) = frame(&self.unread[at..]) {
                numbers.extend(number);
                at += end;
                continue;
            }
            self.unread.drain(..at);
            at = 0;
            let before = self.unread.len();
            self.unread.resize(before + (256 << 10), 0);
            let got = self.socket.read(&mut self.unread[before..]).unwrap();
            assert!(got > 0, "the gateway has closed the connection");
            self.unread.truncate(before + got);
        }
        self.unread.drain(..at);
        numbers
    }

    /// Ends when everything that was read is settled.
    fn close(mut self) {
        self.socket.write_all(b"DISCONNECT\nreceipt:end\n\n\0").unwrap();
        self.socket.read_to_end(&mut self.unread).unwrap();
    }
}

/// The number in the first frame's body, if it is a message, and where the frame ends.
fn frame(bytes: &[u8]) -> Option<(Option<u64>, usize)> {
    let start = bytes.iter().position(|byte| *byte != b'\n')?;
    let head = bytes[start..].windows(2).position(|pair| pair == b"\n\n")?;
    let text = std::str::from_utf8(&bytes[start..start + head]).unwrap();
    let length = text.lines().find_map(|line| line.strip_prefix("content-length:"));
    let length: usize = length.map_or(0, |length| length.parse().unwrap());
    let body = start + head + 2;
    let end = body + length + 1;
    if bytes.len() < end {
        return None;
    }
    assert!(!text.starts_with("ERROR"), "{text}");
    let number = text.starts_with("MESSAGE").then(|| bytes[body..body + 8].try_into().unwrap());
    Some((number.map(u64::from_be_bytes), end))
}

#[test]
#[ignore = "slow"]
fn whoever_takes_every_second_message_of_a_long_backlog_leaves_no_memory_of_each() {
    let count = parameter("TIDEGATE_SOAK_MESSAGES").unwrap_or(20_000) / 2 * 2;
    let mut gateway = GatewayOptions::new().config(CONFIG).start();
    let mut publisher = Wire::open(gateway.address(), "soak-publisher", true).unwrap();
    publisher.publish_in_turn(&TOPICS, 0..count, PAYLOAD_BYTES, 1000).unwrap();
    drop(publisher);

    let begun = Instant::now();
    let mut choosy = Consumer::open(gateway.stomp_address(), "selector:topic = 'plant/even'\n");
    let mut next = 0;
    let mut most = gateway.rss();
    while next < count {
        for number in choosy.take(((count - next) / 2).min(CHUNK) as usize) {
            assert_eq!(number, next, "every second message, in order");
            next += 2;
        }
        most = most.max(gateway.rss());
    }
    choosy.close();
    println!(
        "every second of {count}: {:.0} messages/s, RSS at most {:.1} MiB",
        (count / 2) as f64 / begun.elapsed().as_secs_f64(),
        mib(most)
    );
    gateway.kill();

    gateway.restart();
    most = most.max(gateway.peak_rss());
    let mut rest = Consumer::open(gateway.stomp_address(), "");
    next = 1;
    while next < count {
        for number in rest.take(((count + 1 - next) / 2).min(CHUNK) as usize) {
            assert_eq!(number, next, "what was left, in order and once");
            next += 2;
        }
        most = most.max(gateway.rss());
    }
    rest.close();
    println!("after a kill and the rest: RSS at most {:.1} MiB", mib(most));
    assert!(most <= RSS_MAX, "RSS {} MiB", mib(most));
    let listed: serde_json::Value = serde_json::from_str(&gateway.get("/queues").1).unwrap();
    let queue = &listed["queues"][0];
    assert!(queue["name"] == "readings" && queue["messages"] == 0, "{listed}");
}
