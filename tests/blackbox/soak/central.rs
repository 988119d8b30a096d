//! A central broker that refuses some messages, over real sockets and written by hand.

use std::collections::{BTreeMap, HashSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// What it does not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dislike {
    /// Topics that hold the level `bad`.
    Topic,
    /// Payloads over 50,000 bytes.
    Size,
    /// The RETAIN flag.
    Retain,
}

/// What it does then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Closes the connection.
    Close,
    /// Says why before it closes the connection (MQTT 5.0).
    Disconnect(u8),
    /// Answers with a reason (MQTT 5.0).
    PubAck(u8),
}

#[derive(Clone, Copy, Debug)]
pub struct Habits {
    /// Level of MQTT: 4 or 5.
    pub version: u8,
    pub dislike: Dislike,
    pub refusal: Refusal,
    /// Between a bad message and the end of the connection.
    pub close_millis: u64,
    /// Acknowledgements are late by so much, and leave together.
    pub ack_millis: u64,
    /// Messages that it takes in each second; it never answers for the others.
    pub limit: Option<u32>,
}

/// What has arrived.
#[derive(Default)]
pub struct Seen {
    /// Numbers in the order in which they were taken first, and when.
    pub taken: Vec<(u32, Instant)>,
    /// When each number came first, and how often it came.
    pub arrivals: BTreeMap<u32, (Instant, u32)>,
    /// Bytes of every kind.
    pub bytes: u64,
    numbers: HashSet<u32>,
    second: u64,
    in_second: u32,
}

pub struct Central {
    address: SocketAddr,
    seen: Arc<Mutex<Seen>>,
    is_over: Arc<AtomicBool>,
}

impl Central {
    /// Listens; answers nobody before [`Self::open`].
    pub fn bind() -> (Self, TcpListener) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        (Self { address, seen: Arc::default(), is_over: Arc::default() }, listener)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn open(&self, listener: TcpListener, habits: Habits) {
        let seen = self.seen.clone();
        let is_over = self.is_over.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
                let seen = seen.clone();
                // The link hangs up, or the test ends.
                std::thread::spawn(move || drop(serve(stream.unwrap(), habits, &seen)));
            }
        });
    }

    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap()
    }
}

impl Drop for Central {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        // Wakes the thread that accepts.
        drop(TcpStream::connect(self.address));
    }
}

/// Serves one connection until it ends.
fn serve(mut stream: TcpStream, habits: Habits, seen: &Mutex<Seen>) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut input = Vec::new();
    let mut chunk = vec![0; 64 << 10];
    loop {
        let read = stream.read(&mut chunk)?;
        if read == 0 {
            return Ok(());
        }
        seen.lock().unwrap().bytes += read as u64;
        input.extend_from_slice(&chunk[..read]);
        let mut answers = Vec::new();
        let mut acks = Vec::new();
        let mut used = 0;
        let mut is_refused = false;
        while let Some((first, body, length)) = packet(&input[used..]) {
            used += length;
            match first >> 4 {
                1 if habits.version == 5 => answers.extend([0x20, 3, 0, 0, 0]),
                1 => answers.extend([0x20, 2, 0, 0]),
                3 => is_refused = !take(first, body, habits, &mut seen.lock().unwrap(), &mut acks),
                12 => answers.extend([0xd0, 0]),
                14 => return Ok(()),
                _ => {}
            }
            if is_refused {
                break;
            }
        }
        input.drain(..used);
        if !acks.is_empty() {
            std::thread::sleep(Duration::from_millis(habits.ack_millis));
        }
        answers.extend(acks);
        stream.write_all(&answers)?;
        if is_refused {
            std::thread::sleep(Duration::from_millis(habits.close_millis));
            if let Refusal::Disconnect(reason) = habits.refusal {
                stream.write_all(&[0xe0, 2, reason, 0])?;
            }
            return Ok(());
        }
    }
}

/// Takes a PUBLISH. `false`: the connection must end.
fn take(first: u8, body: &[u8], habits: Habits, seen: &mut Seen, acks: &mut Vec<u8>) -> bool {
    let topic_end = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
    let topic = &body[2..topic_end];
    let id = &body[topic_end..topic_end + 2];
    let mut payload = &body[topic_end + 2..];
    if habits.version == 5 {
        let (length, width) = variable(payload).unwrap();
        payload = &payload[length + width..];
    }
    let number = std::str::from_utf8(&payload[..8]).unwrap().parse().unwrap();
    let now = Instant::now();
    seen.arrivals.entry(number).or_insert((now, 0)).1 += 1;
    let is_bad = match habits.dislike {
        Dislike::Topic => topic.split(|byte| *byte == b'/').any(|level| level == b"bad"),
        Dislike::Size => payload.len() > 50_000,
        Dislike::Retain => first & 1 == 1,
    };
    if is_bad {
        let Refusal::PubAck(reason) = habits.refusal else { return false };
        acks.extend([0x40, 3, id[0], id[1], reason]);
        return true;
    }
    if habits.limit.is_some_and(|limit| seen.is_over(limit)) {
        return true;
    }
    if seen.numbers.insert(number) {
        seen.taken.push((number, now));
    }
    acks.extend([0x40, 2, id[0], id[1]]);
    true
}

impl Seen {
    fn is_over(&mut self, limit: u32) -> bool {
        let second = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        if second != self.second {
            self.second = second;
            self.in_second = 0;
        }
        self.in_second += 1;
        self.in_second > limit
    }
}

/// The whole packet at the front: first byte, body, and its length with the header.
fn packet(input: &[u8]) -> Option<(u8, &[u8], usize)> {
    let (length, width) = variable(input.get(1..)?)?;
    let end = 1 + width + length;
    Some((input[0], input.get(1 + width..end)?, end))
}

/// A variable byte integer and its width.
fn variable(bytes: &[u8]) -> Option<(usize, usize)> {
    let width = bytes.iter().position(|byte| *byte < 0x80)? + 1;
    let value = bytes[..width].iter().rev().fold(0, |value, byte| value << 7 | usize::from(byte & 0x7f));
    Some((value, width))
}
